//! The commands that a simulated operator types. Each makes the calls of the command line's client, once.

use std::net::SocketAddr;
use std::time::Duration;

use corelog_base::{MirrorTarget, NodeId, Offset, PartitionIndex, Role, TopicId};
use corelog_client::{
    Client, ClusterHealth, ConfigChange, ConfigResource, Election, Error, LostMajority, NewTopic,
    NodeWish, Prospect, TopicFilter, TopicPartition,
};
use corelog_rt::{Runtime, timeout};
use corelog_wire::kafka as wire;

use crate::Task;
use crate::commands::{REQUEST_TIMEOUT, command};

/// A command that changes the cluster.
#[derive(Clone, Debug)]
pub enum Command {
    /// `topic delete`.
    Delete(&'static str),
    /// `topic alter --set`.
    Alter(&'static str, Vec<(&'static str, String)>),
    /// `topic alter --replicas`.
    SetReplicas(Vec<String>, u16),
    /// `topic trim`, of the first partition.
    Trim(&'static str, Offset),
    /// `kafka-reassign-partitions.sh`. Without nodes it cancels the move.
    Reassign(&'static str, i32, Option<Vec<NodeId>>),
    /// `cluster drain`, `undrain` and `remove`.
    SetNode(NodeId, NodeWish),
    /// `cluster upgrade finalize`, to this level.
    Finalize(u16),
    /// The last step of `mirror promote`, `failover` and `failback`, for all mirrored topics.
    SetRole(Role),
}

/// Commands with one bootstrap server. An error is why the command has failed, or that the operator has interrupted it.
pub struct Terminal {
    rt: Runtime,
    bootstrap: SocketAddr,
}

type Outcome<T> = Task<Result<T, String>>;

impl Terminal {
    pub fn new(rt: &Runtime, bootstrap: SocketAddr) -> Self {
        Self {
            rt: rt.clone(),
            bootstrap,
        }
    }

    pub fn run(&self, command: Command) -> Outcome<()> {
        let running = self.enter(async |client| change(&client, command).await);
        Box::pin(async { running.await?.map_or(Ok(()), Err) })
    }

    /// `topic create`.
    pub fn create(&self, topic: NewTopic) -> Outcome<TopicId> {
        self.enter(async |client| Ok(client.create_topics(&[topic], false).await?.remove(0).1?.id))
    }

    /// What `mirror run` does for a new topic. It must be the only mirrored one.
    pub fn create_mirror(&self, topic: NewTopic, source: TopicId) -> Outcome<TopicId> {
        let target = MirrorTarget {
            revision: 0,
            role: Role::Mirror,
            generation: 0,
            source,
            reverse: false,
            note: bytes::Bytes::new(),
        };
        self.enter(async move |client| {
            client.create_mirrors(&[(topic, target)]).await?.remove(0)?;
            Ok(client.mirrored_topics().await?.remove(0).id)
        })
    }

    /// `topic list` and `cluster moves`: the topics that have more replicas than this, or are to get more.
    pub fn topics_above(&self, replicas: usize) -> Outcome<Vec<String>> {
        self.enter(async move |client| {
            let mut topics = client.metadata(TopicFilter::All).await?.topics;
            let moves = client.moves().await?;
            topics.retain(|name, topic| {
                topic.partitions.iter().any(|(index, one)| {
                    let partition = TopicPartition::new(name, *index);
                    let moving = moves.iter().find(|moving| moving.partition == partition);
                    let added = moving.map_or(0, |moving| {
                        moving.adding.len().saturating_sub(moving.removing.len())
                    });
                    one.replicas.len() + added > replicas
                })
            });
            Ok(topics.into_keys().collect())
        })
    }

    /// `cluster health`.
    pub fn health(&self) -> Outcome<ClusterHealth> {
        self.enter(async |client| client.health().await)
    }

    /// Whether `cluster may-stop` says yes.
    pub fn may_stop(&self, node: NodeId) -> Outcome<Option<bool>> {
        self.enter(async move |client| {
            Ok(client.stop_obstacles(node).await?.map(|all| all.is_empty()))
        })
    }

    /// `cluster recover`, which only lists.
    pub fn offline_partitions(&self) -> Outcome<Vec<LostMajority>> {
        self.enter(async |client| client.lost_majorities().await)
    }

    /// One request of `cluster recover --lost`. False if the command lists again, and repeats it.
    pub fn elect(&self, left: LostMajority) -> Outcome<bool> {
        self.enter(async move |client| {
            let election = match left.prospect {
                Prospect::NoReplica => client.start_empty(&left.partition).await?,
                _ => client.elect_unclean(&left.partition).await?,
            };
            Ok(election == Election::Done)
        })
    }

    fn enter<T: 'static>(
        &self,
        body: impl AsyncFnOnce(Client) -> Result<T, Error> + 'static,
    ) -> Outcome<T> {
        let body = |client| async { body(client).await.map_err(|error| error.to_string()) };
        let rt = self.rt.clone();
        let running = command(self.rt.clone(), self.bootstrap, body);
        Box::pin(async move {
            let ended = timeout(&rt, 2 * REQUEST_TIMEOUT, running).await;
            ended.map_err(|_| "interrupted")?
        })
    }
}

/// Gives a refusal that is no error of the client.
async fn change(client: &Client, command: Command) -> Result<Option<String>, Error> {
    let controller = async || {
        let metadata = client.metadata(TopicFilter::All).await?;
        Ok::<_, Error>(metadata.controller.unwrap_or(NodeId(-1)))
    };
    match command {
        Command::Delete(topic) => client.delete_topics(&[topic]).await?.remove(0).1?,
        Command::Alter(topic, values) => {
            let set = |(name, value): (&str, String)| ConfigChange::Set(name.into(), value);
            let changes = Vec::from_iter(values.into_iter().map(set));
            client
                .alter_configs(&ConfigResource::Topic(topic.into()), &changes, false)
                .await?;
        }
        Command::SetReplicas(topics, count) => {
            let mut all = Ok(());
            for topic in topics {
                all = all.and(client.set_replicas(&topic, count).await);
            }
            all?;
        }
        Command::Trim(topic, before) => {
            let asked = vec![(TopicPartition::new(topic, PartitionIndex(0)), Some(before))];
            client.delete_records(asked).await.remove(0).1?;
        }
        Command::Reassign(name, partition_index, nodes) => {
            let partition = wire::ReassignablePartition {
                partition_index,
                replicas: nodes.map(|nodes| nodes.iter().map(|node| node.0).collect()),
            };
            let topic = wire::ReassignableTopic {
                name,
                partitions: vec![partition].into(),
                ..Default::default()
            };
            let request = wire::AlterPartitionReassignmentsRequest {
                timeout_ms: REQUEST_TIMEOUT.as_millis() as i32,
                topics: vec![topic].into(),
                ..Default::default()
            };
            let reply = client
                .call_node(controller().await?, 0..=1, &request, Duration::ZERO)
                .await?;
            let told: wire::AlterPartitionReassignmentsResponse<'_> = reply.read()?;
            let partition = told
                .responses
                .first()
                .and_then(|topic| topic.partitions.first());
            let code = partition.map_or(told.error_code, |told| told.error_code);
            return Ok((!code.is_none()).then(|| format!("{code:?}")));
        }
        Command::SetNode(node, wish) => client.set_node(node, wish).await?,
        Command::SetRole(role) => set_role(client, role).await?,
        Command::Finalize(level) => {
            let level = level as i16;
            client
                .finalize_feature(controller().await?, "corelog.version", level, false)
                .await?;
        }
    }
    Ok(None)
}

async fn set_role(client: &Client, role: Role) -> Result<(), Error> {
    for mut topic in client.mirrored_topics().await? {
        topic.target.role = role;
        client.alter_mirror(topic.id, &topic.target).await?;
    }
    Ok(())
}
