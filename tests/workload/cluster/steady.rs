//! A steady produce load on three nodes, and the measurement of its latency.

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

/// The default time between two records of a load, and the pause before a retry.
pub(super) const RECORD_EVERY/*>RECORD_INTERVAL*/: Duration = Duration::from_millis(5);
/// The time for all partitions to return to their preferred leaders.
pub(super) const CALM/*>LEADER_BALANCE_WAIT*/: Duration = Duration::from_secs(60);
/// The time after which the producer retries. It has no other way to detect a node that hangs.
const ANSWER_WITHIN/*>REQUEST_TIMEOUT*/: Duration = Duration::from_millis(250);
/// The number of latencies that a meaningful 99th percentile needs.
const SAMPLES_MIN: usize = 500;

/// The distribution of the time from a record's first send to its acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct Felt/*>ProduceLatency*/ {
    pub longest: Duration,
    pub p50: Duration,
    pub p99: Duration,
    /// The number of requests without a response, which left their records in doubt.
    pub unanswered: u64,
}

/// Runs `scenario` on three single-core nodes, after their topics are created and their leaders are
/// balanced. The simulator injects no random stalls.
pub(super) fn on_three_nodes<T: 'static>(
    seed: u64,
    scenario: impl AsyncFnOnce(Cluster, Vec<PartitionKey>) -> T + 'static,
) -> T {
    on_three_nodes_with(seed, |_| {}, scenario)
}

/// Like [`on_three_nodes`], but calls `configure` on each node before its first start.
pub(super) fn on_three_nodes_with<T: 'static>(
    seed: u64,
    configure: impl Fn(&mut Node),
    scenario: impl AsyncFnOnce(Cluster, Vec<PartitionKey>) -> T + 'static,
) -> T {
    let options = corelog_sim::Options {
        stalls_ppm: 0,
        ..corelog_sim::Options::default()
    };
    let sim = Sim::new(seed, options);
    let (mut cluster, driver) = Cluster::new(&sim, &Setting::of(3));
    cluster.nodes.iter_mut().for_each(configure);
    let output = sim.block_on(&driver, async move {
        for node in &cluster.nodes {
            node.start(1, &cluster.rt);
        }
        let keys = cluster.found().await;
        cluster.rt.sleep(CALM).await;
        scenario(cluster, keys).await
    });
    sim.shut_down();
    output
}

/// Creates a topic with the durability `disk` and one partition per list of replicas. Returns its
/// partitions.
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
        configs: configs.map(|&(config, value)| (config.into(), Some(value.into()))).collect(),
    };
    let request = AdminRequest::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    };
    let AdminReply::Created(mut created) = cluster.admin(request).await else {
        panic!("unexpected reply to CreateTopics")
    };
    let topic = created.remove(0).expect("the topic is created").id;
    let key = |partition| PartitionKey { topic, partition };
    partitions.map(key).collect()
}

/// An open-loop producer: it writes to its partitions in turn at a fixed interval, without waiting
/// for earlier acknowledgements.
#[derive(Clone)]
pub(super) struct Load/*>SteadyLoad*/ {
    rt: Runtime,
    nodes: Vec<Node>,
    keys: Vec<PartitionKey>,
    /// The size of each record's value.
    bytes/*>value_bytes*/: usize,
    /// Whether each record has its own key, so that compaction removes none.
    pub(super) has_unique_keys: bool,
    /// The time between two records.
    pub(super) every/*>interval*/: Duration,
    /// The latency of each acknowledged record.
    took/*>latencies*/: Shared<Vec<Duration>>,
    /// The number of requests without a response.
    unanswered: Shared<u64>,
}

impl Load {
    /// Creates a load for the partitions `keys`. [`Load::during`] runs it.
    pub(super) fn new(cluster: &Cluster, keys: &[PartitionKey], value_bytes: usize) -> Self {
        Self {
            rt: cluster.rt.clone(),
            nodes: cluster.nodes.clone(),
            keys: keys.to_vec(),
            bytes: value_bytes,
            has_unique_keys: false,
            every: RECORD_EVERY,
            took: Shared::new(Vec::new()),
            unanswered: Shared::new(0),
        }
    }

    /// Produces until `work` completes, and then waits for the last acknowledgement.
    ///
    /// # Panics
    /// If a record is refused.
    pub(super) async fn during/*>produce_during*/(&self, work: impl Future<Output = ()>) {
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

    /// Returns the number of acknowledged records.
    pub(super) fn count/*>acknowledged_count*/(&self) -> u64 {
        self.took.with(|latencies| latencies.len() as u64)
    }

    /// Returns the latency of the records so far. Panics if there are fewer than [`SAMPLES_MIN`].
    pub(super) fn felt/*>latency*/(&self) -> Felt {
        let mut latencies = self.took.with(|latencies| latencies.clone());
        assert!(latencies.len() >= SAMPLES_MIN, "too few records for a percentile");
        latencies.sort_unstable();
        Felt {
            longest: latencies[latencies.len() - 1],
            p50: latencies[latencies.len() / 2],
            p99: latencies[latencies.len() * 99 / 100],
            unanswered: self.unanswered.with(|count| *count),
        }
    }

    /// Sends one record to the partition's leader until it is acknowledged, and stores its latency.
    async fn write/*>write_record*/(&self, key: PartitionKey) {
        let started_at = self.rt.now();
        loop {
            if let Some(leader) = self.leader(key) {
                let request = self.request(key);
                let produce = |broker: Handle| async move { broker.produce(request).await };
                let results = leader.call(&self.rt, ANSWER_WITHIN, produce).await;
                match results.and_then(|mut results| results.pop()) {
                    Some(Ok(_)) => break,
                    Some(Err(Error::NotLeader { .. })) => {}
                    None => self.unanswered.with(|count| *count += 1),
                    Some(Err(error)) => panic!("a record is not written: {error:?}"),
                }
            }
            self.rt.sleep(RECORD_EVERY).await;
        }
        let latency = self.rt.now().since(started_at);
        self.took.with(|latencies| latencies.push(latency));
    }

    /// Returns the partition's leader. If several nodes claim to lead, the one with the latest
    /// epoch counts.
    pub(super) fn leader(&self, key: PartitionKey) -> Option<&Node> {
        let leading = self.nodes.iter().filter_map(|node| {
            let leadership = node.broker(0)?.leadership(key);
            (leadership.leader == Some(node.id)).then_some((leadership.epoch, node))
        });
        let latest = leading.max_by_key(|(epoch, _)| *epoch);
        latest.map(|(_, node)| node)
    }

    /// Builds a produce request with one record for the partition.
    fn request/*>build_request*/(&self, key: PartitionKey) -> ProduceRequest {
        let options = Kind {
            producer: ProducerState::NONE,
            is_transactional: false,
            has_keys: true,
        };
        let value = if self.has_unique_keys {
            // A multiple of 3 has a key of its own. The shift keeps the product from overflowing.
            Value(3 * (self.rt.random() >> 8))
        } else {
            Value(self.count())
        };
        let padding_bytes = self.bytes - size_of::<Value>();
        let batch = value_batch(&[value], &options, self.rt.wall(), padding_bytes);
        let part = ProducePart {
            key,
            verified: Verified::No,
            header: BatchHeader::parse(&batch).expect("a valid batch"),
            batch,
        };
        ProduceRequest {
            acks: Acks::InSync,
            timeout: 2 * ANSWER_WITHIN,
            parts: vec![part],
        }
    }
}
