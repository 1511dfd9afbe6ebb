//! A steady load on three nodes, and what its producer feels.

use std::time::Duration;

use corelog_base::{NodeId, PartitionIndex};
use corelog_broker::{
    Acks, AdminReply, AdminRequest, Error, PartitionKey, ProducePart, ProduceRequest, Verified,
};
use corelog_cluster::TopicSpec;
use corelog_history::Value;
use corelog_record::{BatchHeader, ProducerState};
use corelog_rt::{Gate, Runtime, Shared};
use corelog_sim::Sim;

use super::node::{Handle, Node};
use super::run::{Cluster, Setting};
use crate::batch::{Kind, value_batch};

pub(super) const RECORD_EVERY: Duration = Duration::from_millis(5);
/// Until all lead what they should.
pub(super) const CALM: Duration = Duration::from_secs(60);
/// The producer asks again after this: nothing else tells it that a node hangs.
const ANSWER_WITHIN: Duration = Duration::from_millis(250);

/// How long records took to be acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Felt {
    pub longest: Duration,
    pub p50: Duration,
    pub p99: Duration,
    /// Requests that got no answer, so that their records were in doubt.
    pub unanswered: u64,
}

/// Runs a scene on three nodes of one core that have founded their topics. No core stands still by chance.
pub(super) fn on_three_nodes<T: 'static>(
    seed: u64,
    scene: impl AsyncFnOnce(Cluster, Vec<PartitionKey>) -> T + 'static,
) -> T {
    on_three_nodes_with(seed, |_| {}, scene)
}

/// The same on nodes that are equipped before their first start.
pub(super) fn on_three_nodes_with<T: 'static>(
    seed: u64,
    equip: impl Fn(&mut Node),
    scene: impl AsyncFnOnce(Cluster, Vec<PartitionKey>) -> T + 'static,
) -> T {
    let options = corelog_sim::Options {
        stalls_ppm: 0,
        ..corelog_sim::Options::default()
    };
    let sim = Sim::new(seed, options);
    let (mut cluster, driver) = Cluster::new(&sim, &Setting::of(3));
    cluster.nodes.iter_mut().for_each(equip);
    let out = sim.block_on(&driver, async move {
        for node in &cluster.nodes {
            node.start(1, &cluster.rt);
        }
        let keys = cluster.found().await;
        cluster.rt.sleep(CALM).await;
        scene(cluster, keys).await
    });
    sim.shut_down();
    out
}

/// Creates a flushed topic, with one partition for each list of replicas.
pub(super) async fn create_topic(
    cluster: &Cluster,
    name: &str,
    replicas: impl IntoIterator<Item = Vec<NodeId>>,
    configs: &[(&str, &str)],
) -> Vec<PartitionKey> {
    let assignments = Vec::from_iter((0..).map(PartitionIndex).zip(replicas));
    let partitions = (0..).map(PartitionIndex).take(assignments.len());
    let configs = configs.iter().chain([&("durability", "disk")]);
    let topic = TopicSpec {
        name: name.into(),
        partitions: -1,
        replication: -1,
        assignments,
        configs: configs.map(|&(k, v)| (k.into(), Some(v.into()))).collect(),
    };
    let request = AdminRequest::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    };
    let AdminReply::Created(mut created) = cluster.admin(request).await else {
        panic!("a creation is answered by what was created")
    };
    let topic = created.remove(0).expect("the topic is created").id;
    let key = |partition| PartitionKey { topic, partition };
    partitions.map(key).collect()
}

/// Writes records at a fixed interval, to its partitions by turns, whether earlier ones are acknowledged or not.
#[derive(Clone)]
pub(super) struct Load {
    rt: Runtime,
    nodes: Vec<Node>,
    keys: Vec<PartitionKey>,
    /// Of a record's value.
    bytes: usize,
    /// Compaction removes none of its records.
    pub(super) has_unique_keys: bool,
    /// The time between two records.
    pub(super) every: Duration,
    took: Shared<Vec<Duration>>,
    unanswered: Shared<u64>,
}

impl Load {
    pub(super) fn new(cluster: &Cluster, keys: &[PartitionKey], bytes: usize) -> Self {
        Self {
            rt: cluster.rt.clone(),
            nodes: cluster.nodes.clone(),
            keys: keys.to_vec(),
            bytes,
            has_unique_keys: false,
            every: RECORD_EVERY,
            took: Shared::new(Vec::new()),
            unanswered: Shared::new(0),
        }
    }

    /// Writes while something else happens, and waits for the last acknowledgement.
    ///
    /// # Panics
    /// If a record is refused.
    pub(super) async fn during(&self, work: impl Future<Output = ()>) {
        let writes = Gate::new();
        let load = self.clone();
        let gate = writes.clone();
        self.rt.spawn(async move {
            for key in load.keys.iter().copied().cycle() {
                let Some(pass) = gate.enter() else { return };
                let writer = load.clone();
                load.rt.spawn(async move {
                    writer.write(key).await;
                    drop(pass);
                });
                load.rt.sleep(load.every).await;
            }
        });
        work.await;
        writes.close().await;
    }

    /// How many records were acknowledged.
    pub(super) fn count(&self) -> u64 {
        self.took.with(|took| took.len() as u64)
    }

    pub(super) fn felt(&self) -> Felt {
        let mut took = self.took.with(|took| took.clone());
        assert!(took.len() >= 500, "too few records for a percentile");
        took.sort_unstable();
        Felt {
            longest: took[took.len() - 1],
            p50: took[took.len() / 2],
            p99: took[took.len() * 99 / 100],
            unanswered: self.unanswered.with(|count| *count),
        }
    }

    /// Writes one record through the partition's leader.
    async fn write(&self, key: PartitionKey) {
        let since = self.rt.now();
        loop {
            if let Some(leader) = self.leader(key) {
                let request = self.request(key);
                let ask = |broker: Handle| async move { broker.produce(request).await };
                let answers = leader.call(&self.rt, ANSWER_WITHIN, ask).await;
                match answers.and_then(|mut answers| answers.pop()) {
                    Some(Ok(_)) => break,
                    Some(Err(Error::NotLeader { .. })) => {}
                    None => self.unanswered.with(|count| *count += 1),
                    Some(Err(error)) => panic!("a record is not written: {error:?}"),
                }
            }
            self.rt.sleep(RECORD_EVERY).await;
        }
        let took = self.rt.now().since(since);
        self.took.with(|all| all.push(took));
    }

    /// Of the nodes that say that they lead, the one with the latest epoch.
    pub(super) fn leader(&self, key: PartitionKey) -> Option<&Node> {
        let leading = self.nodes.iter().filter_map(|node| {
            let known = node.broker(0)?.leadership(key);
            (known.leader == Some(node.id)).then_some((known.epoch, node))
        });
        let latest = leading.max_by_key(|(epoch, _)| *epoch);
        latest.map(|(_, node)| node)
    }

    fn request(&self, key: PartitionKey) -> ProduceRequest {
        let kind = Kind {
            producer: ProducerState::NONE,
            is_transactional: false,
            has_keys: true,
        };
        let value = if self.has_unique_keys {
            Value(3 * (self.rt.random() >> 8))
        } else {
            Value(self.count())
        };
        let padding = self.bytes - size_of::<Value>();
        let batch = value_batch(&[value], &kind, self.rt.wall(), padding);
        let part = ProducePart {
            key,
            verified: Verified::No,
            header: BatchHeader::parse(&batch).expect("a sound batch"),
            batch,
        };
        ProduceRequest {
            acks: Acks::InSync,
            timeout: 2 * ANSWER_WITHIN,
            parts: vec![part],
        }
    }
}
