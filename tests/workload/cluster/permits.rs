//! Nodes that would delete by what only they believe: a setting that was lifted, or a wrong clock.
//!
//! Property: no record goes that the committed settings and a majority of the clocks would keep. Records that these
//! don't keep do go.

use std::time::Duration;

use corelog_base::{NodeId, Offset, PartitionIndex};
use corelog_broker::{
    Acks, AdminReply, AdminRequest, Error, Isolation, OffsetPart, OffsetQuery, PartitionKey,
    ProducePart, ProduceRequest, TrimPart, Verified,
};
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigResource, TopicSpec};
use corelog_history::Value;
use corelog_record::{BatchHeader, ProducerState};
use corelog_rt::timeout;
use corelog_sim::{Sim, Simulated};

use super::node::{Handle, Node};
use super::run::{Cluster, HEALED_WITHIN, Setting};
use crate::batch::{Kind, value_batch};

const TOPIC: &str = "kept";
/// A leader looks once a second whether a segment is old. So each batch comes into a segment of its own.
const WRITE_EVERY: Duration = Duration::from_secs(2);
/// Until upkeep has done what it does.
const UPKEEP: Duration = Duration::from_secs(20);
/// No record goes by its age within `log.retention.check.interval.ms` of a start, or a quarter longer.
const FRESH: Duration = Duration::from_secs(400);
const PATIENCE: Duration = Duration::from_secs(10);
const DAY_MS: i64 = 86_400_000;

/// Why a node could delete too much.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delusion {
    /// Two of three replicas are cut off from the controller quorum while a limit is lifted.
    CutOff(Cleanup),
    /// They start before the controller quorum, some time after a limit was lifted.
    EarlyStart(Cleanup),
    /// The leader starts with its clock eight days ahead.
    Clock,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cleanup {
    Retention,
    Compaction,
}

/// What ends the wait of compaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitEnds {
    ByTime,
    /// The same under a leader that has never heard of the absent replica.
    ByTimeAfterElection,
    ByRoom,
}

/// # Panics
/// If the property does not hold.
pub fn permits(seed: u64, delusion: Delusion) {
    match delusion {
        Delusion::CutOff(cleanup) => run(seed, 5, async move |all| cut_off(all, cleanup).await),
        Delusion::EarlyStart(cleanup) => {
            run(seed, 5, async move |all| early_start(all, cleanup).await)
        }
        Delusion::Clock => run(seed, 3, wrong_clock),
    }
}

async fn cut_off(cluster: &Cluster, cleanup: Cleanup) {
    let topic = Topic::limited(cluster, cleanup).await;
    cluster.rt.sim().links(|links| {
        for (one, other) in (0..2).flat_map(|one| (2..5).map(move |other| (one, other))) {
            links.cut(one, other);
            links.cut(other, one);
        }
    });
    topic.alter(&cluster.nodes[3], cleanup.lifted()).await;
    let before = topic.deleted().await;
    topic.write(5).await;
    let part = TrimPart {
        key: topic.key,
        before: None,
    };
    let trim = |broker: Handle| async move { broker.trim(vec![part]).await.remove(0) };
    let trimmed = cluster.nodes[0].call(&cluster.rt, PATIENCE, trim).await;
    assert_eq!(trimmed, Some(Err(Error::TimedOut)));
    cluster.rt.sleep(UPKEEP).await;
    cluster.rt.sim().links(|links| links.heal());
    cluster.rt.sleep(UPKEEP).await;
    assert_eq!(topic.deleted().await, before);
}

async fn early_start(cluster: &Cluster, cleanup: Cleanup) {
    let topic = Topic::limited(cluster, cleanup).await;
    // A start replays the metadata up to where an earlier one has settled it.
    for node in &cluster.nodes {
        assert!(node.stop(&cluster.rt).await);
        node.start(2, &cluster.rt);
        cluster.all_ready().await;
    }
    topic.alter(&cluster.nodes[3], cleanup.lifted()).await;
    cluster.rt.sleep(UPKEEP).await;
    topic.write(5).await;
    let start = topic.deleted().await.start;
    for node in &cluster.nodes {
        assert!(node.stop(&cluster.rt).await);
    }
    for some in [&cluster.nodes[..2], &cluster.nodes[2..]] {
        some.iter().for_each(|node| node.start(2, &cluster.rt));
        cluster.rt.sleep(UPKEEP).await;
    }
    let compacted = 0;
    assert_eq!(topic.deleted().await, Deleted { start, compacted });
}

/// Compaction waits for a replica that is away until `delete.retention.ms` is over, or room is short. The replica is
/// rebuilt afterwards.
///
/// # Panics
/// If that does not hold.
pub fn compaction_without_a_replica(seed: u64, end: WaitEnds) {
    run(seed, 3, async move |cluster| {
        let topic = Topic::limited(cluster, Cleanup::Compaction).await;
        let leader = &cluster.nodes[0];
        let away = &cluster.nodes[2];
        topic.alter(leader, ("delete.retention.ms", "60000")).await;
        assert!(away.stop(&cluster.rt).await);
        if end == WaitEnds::ByTimeAfterElection {
            assert!(leader.stop(&cluster.rt).await);
            leader.start(2, &cluster.rt);
            while leader.brokers().is_empty() {
                cluster.rt.sleep(Duration::from_millis(100)).await;
            }
        }
        let before: Vec<u64> = cluster.nodes[..2].iter().map(compacted).collect();
        let have_compacted = || [0, 1].map(|at| compacted(&cluster.nodes[at]) > before[at]);
        topic.write(5).await;
        cluster.rt.sleep(UPKEEP).await;
        assert_eq!(have_compacted(), [false; 2]);
        match end {
            // One wait and a few rounds of the cleaner. Two waits would take 120 s.
            WaitEnds::ByTime | WaitEnds::ByTimeAfterElection => {
                cluster.rt.sleep(Duration::from_secs(85)).await
            }
            WaitEnds::ByRoom => {
                for node in &cluster.nodes {
                    node.host.disk(|disk| disk.faults.foreign_bytes = 1 << 44);
                }
                topic.write(1).await;
                cluster.rt.sleep(UPKEEP).await;
            }
        }
        assert_eq!(have_compacted(), [true; 2]);
        away.start(2, &cluster.rt);
        cluster.all_ready().await;
        let repaired = leader.hears_that_all_is_well(&cluster.rt);
        assert_eq!(timeout(&cluster.rt, HEALED_WITHIN, repaired).await, Ok(()));
    });
}

fn run(seed: u64, nodes: usize, scenario: impl AsyncFnOnce(&Cluster) + 'static) {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let (cluster, driver) = Cluster::new(&sim, &Setting::of(nodes));
    sim.block_on(&driver, async move {
        for node in &cluster.nodes {
            node.start(2, &cluster.rt);
        }
        cluster.all_ready().await;
        scenario(&cluster).await;
    });
    sim.shut_down();
}

async fn wrong_clock(cluster: &Cluster) {
    let topic = Topic::create(cluster, ("retention.ms", "604800000")).await;
    topic.write(2).await;
    let leader = &cluster.nodes[0];
    assert!(leader.stop(&cluster.rt).await);
    leader.host.set_wall_skew(8 * DAY_MS);
    leader.start(2, &cluster.rt);
    cluster.rt.sleep(FRESH).await;
    assert_eq!(topic.deleted().await.start, Offset(0));
    let is_warned = |node: &Node| {
        let findings = node.brokers()[0].findings();
        findings.iter().any(|finding| finding.kind == "clock")
    };
    let warned: Vec<bool> = cluster.nodes.iter().map(is_warned).collect();
    assert_eq!(warned, [true, false, false]);
    topic.alter(leader, ("retention.ms", "60000")).await;
    cluster.rt.sleep(UPKEEP).await;
    assert_eq!(topic.deleted().await.start, Offset(2));
}

impl Cleanup {
    fn limit(self) -> (&'static str, &'static str) {
        match self {
            Self::Retention => ("retention.bytes", "1"),
            Self::Compaction => ("cleanup.policy", "compact"),
        }
    }

    fn lifted(self) -> (&'static str, &'static str) {
        match self {
            Self::Retention => ("retention.bytes", "-1"),
            Self::Compaction => ("cleanup.policy", "delete"),
        }
    }
}

/// One partition on the nodes 0, 1 and 2. Node 0 is its preferred leader.
struct Topic<'a> {
    cluster: &'a Cluster,
    key: PartitionKey,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Deleted {
    start: Offset,
    /// Records that compaction has removed on all nodes since they were started.
    compacted: u64,
}

impl<'a> Topic<'a> {
    async fn create(cluster: &'a Cluster, config: (&str, &str)) -> Self {
        let configs = [("segment.ms", "300"), ("durability", "disk"), config];
        let partition = PartitionIndex(0);
        let spec = TopicSpec {
            name: TOPIC.into(),
            partitions: -1,
            replication: -1,
            assignments: vec![(partition, [0, 1, 2].map(NodeId).into())],
            configs: configs
                .map(|(name, to)| (name.into(), Some(to.into())))
                .into(),
        };
        let request = AdminRequest::CreateTopics {
            topics: vec![spec],
            validate_only: false,
        };
        let AdminReply::Created(mut created) = cluster.admin(request).await else {
            panic!("a creation is answered by what was created")
        };
        let topic = created.remove(0).expect("the topic is created").id;
        let key = PartitionKey { topic, partition };
        Self { cluster, key }
    }

    /// A topic of which all replicas have deleted something.
    async fn limited(cluster: &'a Cluster, cleanup: Cleanup) -> Self {
        let topic = Self::create(cluster, cleanup.limit()).await;
        topic.write(5).await;
        cluster.rt.sleep(UPKEEP).await;
        let has_deleted = match cleanup {
            Cleanup::Retention => topic.deleted().await.start > Offset(0),
            Cleanup::Compaction => cluster.nodes[..3].iter().all(|node| compacted(node) > 0),
        };
        assert!(has_deleted, "{cleanup:?} deletes nothing");
        topic
    }

    async fn alter(&self, node: &Node, (name, value): (&str, &str)) {
        let change = ConfigChange {
            name: name.into(),
            operation: ConfigOperation::Set,
            value: Some(value.into()),
        };
        let request = AdminRequest::AlterConfigs {
            resources: vec![(ConfigResource::Topic(TOPIC.into()), vec![change])],
            replace: false,
            validate_only: false,
        };
        let alter = |broker: Handle| {
            let request = request.clone();
            async move { broker.admin(request, PATIENCE).await }
        };
        let done = self.insist(node, alter).await;
        assert_eq!(done, AdminReply::Done(vec![Ok(())]));
    }

    /// So many batches of one record, all with the same key.
    async fn write(&self, batches: u32) {
        let key = self.key;
        let send = |broker: Handle| async move {
            let kind = Kind {
                producer: ProducerState::NONE,
                is_transactional: false,
                has_keys: true,
            };
            let batch = value_batch(&[Value(1)], &kind, broker.runtime().wall(), 50);
            let part = ProducePart {
                key,
                verified: Verified::No,
                header: BatchHeader::parse(&batch).expect("a sound batch"),
                batch,
            };
            let request = ProduceRequest {
                acks: Acks::InSync,
                timeout: PATIENCE,
                parts: vec![part],
            };
            broker.produce(request).await.remove(0)
        };
        for _ in 0..batches {
            self.insist(&self.cluster.nodes[0], send).await;
            self.cluster.rt.sleep(WRITE_EVERY).await;
        }
    }

    async fn deleted(&self) -> Deleted {
        let part = OffsetPart {
            key: self.key,
            isolation: Isolation::Uncommitted,
            leader_epoch: None,
            query: OffsetQuery::Earliest,
        };
        let ask = |broker: Handle| async move { broker.list_offsets(vec![part]).await.remove(0) };
        Deleted {
            start: self.insist(&self.cluster.nodes[0], ask).await.offset,
            compacted: self.cluster.nodes.iter().map(compacted).sum(),
        }
    }

    /// Asks a node until it has done what is asked.
    async fn insist<T: 'static, F>(&self, node: &Node, ask: impl Fn(Handle) -> F) -> T
    where
        F: Future<Output = Result<T, Error>> + 'static,
    {
        let rt = &self.cluster.rt;
        let until = rt.now() + HEALED_WITHIN;
        loop {
            match node.call(rt, PATIENCE, &ask).await {
                Some(Ok(done)) => return done,
                failed => assert!(rt.now() < until, "{:?}", failed.map(Result::err)),
            }
            rt.sleep(Duration::from_millis(100)).await;
        }
    }
}

fn compacted(node: &Node) -> u64 {
    let removed = |broker: &Handle| broker.stats().log.compaction.removed_records;
    node.brokers().iter().map(removed).sum()
}
