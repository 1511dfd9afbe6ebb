//! The commands of a simulated operator. Each makes the same client calls as the command line,
//! without retries.

use std::net::SocketAddr;
use std::time::Duration;

use corelog_base::{
    MirrorRole, MirrorTarget, NodeId, Offset, OffsetNumbering, PartitionIndex, RecoveryConsent,
    TopicId,
};
use corelog_client::{
    Client, ClusterHealth, ConfigChange, ConfigResource, DesiredNodeState, Error, NewTopic,
    OfflinePartitionReport, RecoveryProspect, TopicFilter, TopicPartition, UncleanElectionStatus,
};
use corelog_rt::{Runtime, timeout};
use corelog_wire::kafka as wire;

use crate::Task;
use crate::commands::{REQUEST_TIMEOUT, run_with_client};

/// A command-line operation that changes the cluster.
#[derive(Clone, Debug)]
pub enum OperatorCommand {
    /// `topic delete`.
    DeleteTopic(&'static str),
    /// `topic alter --set`: sets these configs of a topic.
    AlterTopic(&'static str, Vec<(&'static str, String)>),
    /// `topic alter --replicas`: sets the replication factor of these topics.
    SetReplicas(Vec<String>, u16),
    /// `topic trim`: deletes the records of partition 0 below the offset.
    Trim(&'static str, Offset),
    /// `kafka-reassign-partitions.sh`: moves a partition to these nodes. `None` cancels the
    /// reassignment.
    Reassign(&'static str, i32, Option<Vec<NodeId>>),
    /// `cluster drain`, `undrain` or `remove`: sets the target state of a node.
    SetNode(NodeId, DesiredNodeState),
    /// `cluster upgrade finalize`: raises the cluster to this feature level.
    Finalize(u16),
    /// `cluster confirm moved`.
    ConfirmMoved,
    /// `cluster confirm restored`.
    ConfirmRestored,
    /// Sets the role of all mirrored topics, as the last step of `mirror promote`, `failover` and
    /// `failback` does.
    SetRole(MirrorRole),
}

/// Runs an operator's commands against one bootstrap server. A command fails with its error
/// message, or with `interrupted` if it takes too long.
pub struct Terminal {
    rt: Runtime,
    bootstrap: SocketAddr,
}

/// A running command, which resolves to its output or its error message.
type CommandFuture<T> = Task<Result<T, String>>;

impl Terminal {
    pub fn new(rt: &Runtime, bootstrap: SocketAddr) -> Self {
        Self { rt: rt.clone(), bootstrap }
    }

    /// Runs a command that changes the cluster.
    pub fn run(&self, command: OperatorCommand) -> CommandFuture<()> {
        let running = self.execute(async |client| apply_command(&client, command).await);
        Box::pin(async { running.await?.map_or(Ok(()), Err) })
    }

    /// Runs `topic create`, and returns the id of the new topic.
    pub fn create_topic(&self, topic: NewTopic) -> CommandFuture<TopicId> {
        self.execute(async |client| {
            Ok(client.create_topics(&[topic], false).await?.remove(0).1?.id)
        })
    }

    /// Creates a mirror of the topic `source`, as `mirror run` does, and returns its id. It must be
    /// the only mirrored topic.
    pub fn create_mirror(&self, topic: NewTopic, source: TopicId) -> CommandFuture<TopicId> {
        let target = MirrorTarget {
            revision: 0,
            role: MirrorRole::Mirror,
            generation: 0,
            source,
            reverse: false,
            note: bytes::Bytes::new(),
        };

        self.execute(async move |client| {
            client.create_mirrors(&[(topic, target)]).await?.remove(0)?;
            Ok(client.mirrored_topics().await?.remove(0).id)
        })
    }

    /// Returns the topics with a partition that has more than `replicas` replicas, or is being
    /// reassigned to more. Uses `topic list` and `cluster moves`.
    pub fn topics_with_more_replicas(&self, replicas: usize) -> CommandFuture<Vec<String>> {
        self.execute(async move |client| {
            let mut topics = client.metadata(TopicFilter::All).await?.topics;
            let moves = client.list_moves().await?;

            topics.retain(|name, topic| {
                topic.partitions.iter().any(|(index, metadata)| {
                    let partition = TopicPartition::new(name, *index);
                    let moving = moves.iter().find(|moving| moving.partition == partition);
                    let added = moving.map_or(0, |moving| {
                        moving.adding.len().saturating_sub(moving.removing.len())
                    });
                    metadata.replicas.len() + added > replicas
                })
            });

            Ok(topics.into_keys().collect())
        })
    }

    /// Runs `cluster health`.
    pub fn health(&self) -> CommandFuture<ClusterHealth> {
        self.execute(async |client| client.health().await)
    }

    /// Returns whether `cluster may-stop` allows stopping `node`, or `None` if the broker can't
    /// determine that.
    pub fn may_stop(&self, node: NodeId) -> CommandFuture<Option<bool>> {
        self.execute(async move |client| {
            Ok(client.stop_obstacles(&[node]).await?.map(|obstacles| obstacles.is_empty()))
        })
    }

    /// Lists the partitions that have lost their quorum, as `cluster recover` does without
    /// `--lost`.
    pub fn offline_partitions(&self) -> CommandFuture<Vec<OfflinePartitionReport>> {
        self.execute(async |client| client.offline_partitions().await)
    }

    /// Forces a leader for one offline partition, as `cluster recover --lost --start-empty` does.
    /// Returns false if the command would have to list the partitions again and retry.
    pub fn force_election(
        &self,
        offline: OfflinePartitionReport,
        numbering: OffsetNumbering,
    ) -> CommandFuture<bool> {
        self.execute(async move |client| {
            let consent = RecoveryConsent {
                lost_nodes: Some(offline.lost_nodes),
                numbering,
                allows_empty_start: true,
                ..RecoveryConsent::default()
            };
            let election = match offline.prospect {
                RecoveryProspect::NoReplica => {
                    client.restart_partition_empty(&offline.partition, &consent).await?
                }
                _ => client.elect_unclean(&offline.partition, &consent).await?,
            };
            Ok(election == UncleanElectionStatus::Done)
        })
    }

    /// Runs `body` with a new client, and interrupts it after twice the request timeout.
    pub fn execute<T: 'static>(
        &self,
        body: impl AsyncFnOnce(Client) -> Result<T, Error> + 'static,
    ) -> CommandFuture<T> {
        let body = |client| async { body(client).await.map_err(|error| error.to_string()) };
        let rt = self.rt.clone();
        let running = run_with_client(self.rt.clone(), self.bootstrap, body);
        Box::pin(async move {
            let result = timeout(&rt, 2 * REQUEST_TIMEOUT, running).await;
            result.map_err(|_| "interrupted")?
        })
    }
}

/// Sends the requests of a command. Returns the error code as text if the broker rejects a
/// reassignment, which the client does not treat as an error.
async fn apply_command(client: &Client, command: OperatorCommand) -> Result<Option<String>, Error> {
    let controller = async || {
        let metadata = client.metadata(TopicFilter::All).await?;
        Ok::<_, Error>(metadata.controller.unwrap_or(NodeId(-1)))
    };

    match command {
        OperatorCommand::DeleteTopic(topic) => client.delete_topics(&[topic]).await?.remove(0).1?,
        OperatorCommand::AlterTopic(topic, values) => {
            let set = |(name, value): (&str, String)| ConfigChange::Set(name.into(), value);
            let changes = Vec::from_iter(values.into_iter().map(set));
            client.alter_configs(&ConfigResource::Topic(topic.into()), &changes, false).await?;
        }
        OperatorCommand::SetReplicas(topics, count) => {
            // Try every topic, and report the first error.
            let mut result = Ok(());
            for topic in topics {
                result = result.and(client.set_replication_factor(&topic, count).await);
            }
            result?;
        }
        OperatorCommand::Trim(topic, before) => {
            let partitions = vec![(TopicPartition::new(topic, PartitionIndex(0)), Some(before))];
            client.delete_records(partitions).await.remove(0).1?;
        }
        OperatorCommand::Reassign(name, partition_index, nodes) => {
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

            let reply =
                client.call_node(controller().await?, 0..=1, &request, Duration::ZERO).await?;
            let response: wire::AlterPartitionReassignmentsResponse<'_> = reply.decode()?;

            let partition = response.responses.first().and_then(|topic| topic.partitions.first());
            let code = partition.map_or(response.error_code, |entry| entry.error_code);
            return Ok((!code.is_none()).then(|| format!("{code:?}")));
        }
        OperatorCommand::SetNode(node, target) => client.set_node_state(node, target).await?,
        OperatorCommand::ConfirmMoved => client.confirm_moved().await?,
        OperatorCommand::ConfirmRestored => client.confirm_restored().await?,
        OperatorCommand::SetRole(role) => set_role(client, role).await?,
        OperatorCommand::Finalize(level) => {
            let level = level as i16;
            client.finalize_feature(controller().await?, "corelog.version", level, false).await?;
        }
    }

    Ok(None)
}

/// Sets the role of every mirrored topic.
async fn set_role(client: &Client, role: MirrorRole) -> Result<(), Error> {
    for mut topic in client.mirrored_topics().await? {
        topic.target.role = role;
        client.alter_mirror(topic.id, &topic.target).await?;
    }
    Ok(())
}
