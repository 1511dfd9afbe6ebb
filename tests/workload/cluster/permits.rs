//! Scenarios in which a node could delete records because of an outdated setting or a wrong clock.
//!
//! Property: no record is deleted that the committed settings and a majority of the clocks would
//! keep. All other records are deleted.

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
/// The pause between two batches. A leader checks the age of a segment once per second, so each
/// batch goes into a new segment.
const WRITE_EVERY/*>WRITE_INTERVAL*/: Duration = Duration::from_secs(2);
/// The time for retention and compaction to finish their work.
const UPKEEP/*>CLEANUP_WAIT*/: Duration = Duration::from_secs(20);
/// The time from a start until retention by age has certainly run. Its first check comes after
/// `log.retention.check.interval.ms`, or up to a quarter later.
const FRESH/*>FIRST_RETENTION_CHECK_WAIT*/: Duration = Duration::from_secs(400);
const PATIENCE/*>REQUEST_TIMEOUT*/: Duration = Duration::from_secs(10);
const DAY_MS: i64 = 86_400_000;
/// The disk space that other programs must use for a node to be low on space.
const FOREIGN_BYTES: u64 = 1 << 44;

/// A situation in which a node could delete too much.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delusion/*>DeletionHazard*/ {
    /// Two of three replicas are cut off from the controller quorum while a limit is lifted.
    CutOff(Cleanup),
    /// Two of three replicas start before the controller quorum, some time after a limit was
    /// lifted.
    EarlyStart(Cleanup),
    /// The leader starts with its clock eight days ahead.
    Clock/*>ClockAhead*/,
}

/// The mechanism that deletes records in a scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cleanup/*>CleanupKind*/ {
    Retention,
    Compaction,
}

/// The event that makes compaction stop waiting for an absent replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitEnds/*>CompactionWaitEnd*/ {
    /// `delete.retention.ms` has passed.
    ByTime/*>Timeout*/,
    /// `delete.retention.ms` has passed under a new leader, which has had no contact with the
    /// absent replica.
    ByTimeAfterElection/*>TimeoutAfterElection*/,
    ByRoom/*>LowDiskSpace*/,
}

/// Runs the scenario of `hazard`, and checks that the nodes delete only what the cluster permits.
///
/// # Panics
/// If a record is deleted too early, or not at all.
pub fn permits/*>check_deletion_permits*/(seed: u64, hazard: Delusion) {
    match hazard {
        Delusion::CutOff(cleanup) => run(seed, 5, async move |cluster| cut_off(cluster, cleanup).await),
        Delusion::EarlyStart(cleanup) => {
            run(seed, 5, async move |cluster| early_start(cluster, cleanup).await)
        }
        Delusion::Clock => run(seed, 3, wrong_clock),
    }
}

/// Checks that two replicas delete nothing while they are cut off from the controller quorum, which
/// lifts the topic's limit.
async fn cut_off/*>check_cut_off_replicas*/(cluster: &Cluster, cleanup: Cleanup) {
    let topic = Topic::limited(cluster, cleanup).await;
    cluster.rt.sim().links(|links| {
        for (isolated, other) in (0..2).flat_map(|isolated| (2..5).map(move |other| (isolated, other))) {
            links.cut(isolated, other);
            links.cut(other, isolated);
        }
    });
    topic.alter(&cluster.nodes[3], cleanup.lifted()).await;
    let deleted_before = topic.deleted().await;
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
    assert_eq!(topic.deleted().await, deleted_before);
}

/// Checks that two replicas that start before the controller quorum don't apply a limit that was
/// lifted.
async fn early_start/*>check_early_start*/(cluster: &Cluster, cleanup: Cleanup) {
    let topic = Topic::limited(cluster, cleanup).await;
    // A start replays the metadata as far as an earlier process has settled it. So restart each
    // node while the limit is set.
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
    for nodes in [&cluster.nodes[..2], &cluster.nodes[2..]] {
        nodes.iter().for_each(|node| node.start(2, &cluster.rt));
        cluster.rt.sleep(UPKEEP).await;
    }
    let compacted = 0;
    assert_eq!(topic.deleted().await, Deleted { start, compacted });
}

/// Checks that compaction waits for an absent replica until `delete.retention.ms` has passed or
/// disk space is low, and that the replica is rebuilt afterwards.
///
/// # Panics
/// If that does not hold.
pub fn compaction_without_a_replica(seed: u64, wait_end: WaitEnds) {
    run(seed, 3, async move |cluster| {
        let topic = Topic::limited(cluster, Cleanup::Compaction).await;
        let leader = &cluster.nodes[0];
        let absent_node = &cluster.nodes[2];
        topic.alter(leader, ("delete.retention.ms", "60000")).await;
        assert!(absent_node.stop(&cluster.rt).await);
        if wait_end == WaitEnds::ByTimeAfterElection {
            assert!(leader.stop(&cluster.rt).await);
            leader.start(2, &cluster.rt);
            while leader.brokers().is_empty() {
                cluster.rt.sleep(Duration::from_millis(100)).await;
            }
        }
        let before: Vec<u64> = cluster.nodes[..2].iter().map(compacted).collect();
        let have_compacted = || [0, 1].map(|index| compacted(&cluster.nodes[index]) > before[index]);
        topic.write(5).await;
        cluster.rt.sleep(UPKEEP).await;
        assert_eq!(have_compacted(), [false; 2]);
        match wait_end {
            // One wait and a few rounds of the cleaner. Two waits would take 120 s.
            WaitEnds::ByTime | WaitEnds::ByTimeAfterElection => {
                cluster.rt.sleep(Duration::from_secs(85)).await
            }
            WaitEnds::ByRoom => {
                for node in &cluster.nodes {
                    node.host.disk(|disk| disk.faults.foreign_bytes = FOREIGN_BYTES);
                }
                topic.write(1).await;
                cluster.rt.sleep(UPKEEP).await;
            }
        }
        assert_eq!(have_compacted(), [true; 2]);
        absent_node.start(2, &cluster.rt);
        cluster.all_ready().await;
        let repaired = leader.hears_that_all_is_well(&cluster.rt);
        assert_eq!(timeout(&cluster.rt, HEALED_WITHIN, repaired).await, Ok(()));
    });
}

/// Starts a cluster with two cores per node, and runs `scenario` on it.
fn run/*>run_scenario*/(seed: u64, node_count: usize, scenario: impl AsyncFnOnce(&Cluster) + 'static) {
    let sim = Sim::new(seed, corelog_sim::Options::default());
    let (cluster, driver) = Cluster::new(&sim, &Setting::of(node_count));
    sim.block_on(&driver, async move {
        for node in &cluster.nodes {
            node.start(2, &cluster.rt);
        }
        cluster.all_ready().await;
        scenario(&cluster).await;
    });
    sim.shut_down();
}

/// Checks that a leader whose clock is eight days ahead warns about it, and deletes only the
/// records that have really expired.
async fn wrong_clock/*>check_clock_ahead*/(cluster: &Cluster) {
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
    /// Returns the name and the value of the topic setting that makes this cleanup delete records.
    fn limit/*>enabling_config*/(self) -> (&'static str, &'static str) {
        match self {
            Self::Retention => ("retention.bytes", "1"),
            Self::Compaction => ("cleanup.policy", "compact"),
        }
    }

    /// Returns the name and the value of the topic setting that turns this cleanup off.
    fn lifted/*>disabling_config*/(self) -> (&'static str, &'static str) {
        match self {
            Self::Retention => ("retention.bytes", "-1"),
            Self::Compaction => ("cleanup.policy", "delete"),
        }
    }
}

/// A topic with one partition on the nodes 0, 1 and 2. Node 0 is its preferred leader.
struct Topic/*>ScenarioTopic*/<'a> {
    cluster: &'a Cluster,
    key: PartitionKey,
}

/// How much retention and compaction have deleted of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Deleted/*>DeletionProgress*/ {
    start/*>log_start*/: Offset,
    /// The number of records that compaction has removed on all nodes since their start.
    compacted/*>compacted_records*/: u64,
}

impl<'a> Topic<'a> {
    /// Creates the topic with a short `segment.ms` and one more setting, given as name and value.
    async fn create(cluster: &'a Cluster, config: (&str, &str)) -> Self {
        let configs = [("segment.ms", "300"), ("durability", "disk"), config];
        let partition = PartitionIndex(0);
        let spec = TopicSpec {
            name: TOPIC.into(),
            partitions: -1,
            replication: -1,
            assignments: vec![(partition, [0, 1, 2].map(NodeId).into())],
            configs: configs
                .map(|(name, value)| (name.into(), Some(value.into())))
                .into(),
        };
        let request = AdminRequest::CreateTopics {
            topics: vec![spec],
            validate_only: false,
        };
        let AdminReply::Created(mut created) = cluster.admin(request).await else {
            panic!("unexpected reply to CreateTopics")
        };
        let topic = created.remove(0).expect("the topic is created").id;
        let key = PartitionKey { topic, partition };
        Self { cluster, key }
    }

    /// Creates the topic with `cleanup` enabled, writes to it, and asserts that records get
    /// deleted.
    async fn limited/*>create_with_cleanup*/(cluster: &'a Cluster, cleanup: Cleanup) -> Self {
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

        /// Changes one setting of the topic through `node`. `config` is its name and value.
        async fn alter/*>alter_config*/(&self, node: &Node, config: (&str, &str)) {
            let (name, value) = config;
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
        let reply = self.insist(node, alter).await;
        assert_eq!(reply, AdminReply::Done(vec![Ok(())]));
    }

    /// Writes `count` batches of one record, each into its own segment. All records have the same
    /// key.
    async fn write/*>write_batches*/(&self, count: u32) {
        let key = self.key;
        let send = |broker: Handle| async move {
            let options = Kind {
                producer: ProducerState::NONE,
                is_transactional: false,
                has_keys: true,
            };
            let batch = value_batch(&[Value(1)], &options, broker.runtime().wall(), 50);
            let part = ProducePart {
                key,
                verified: Verified::No,
                header: BatchHeader::parse(&batch).expect("a valid batch"),
                batch,
            };
            let request = ProduceRequest {
                acks: Acks::InSync,
                timeout: PATIENCE,
                parts: vec![part],
            };
            broker.produce(request).await.remove(0)
        };
        for _ in 0..count {
            self.insist(&self.cluster.nodes[0], send).await;
            self.cluster.rt.sleep(WRITE_EVERY).await;
        }
    }

    /// Returns the log start offset and the number of records that compaction has removed.
    async fn deleted/*>deletion_progress*/(&self) -> Deleted {
        let part = OffsetPart {
            key: self.key,
            isolation: Isolation::Uncommitted,
            leader_epoch: None,
            query: OffsetQuery::Earliest,
        };
        let request = |broker: Handle| async move { broker.list_offsets(vec![part]).await.remove(0) };
        Deleted {
            start: self.insist(&self.cluster.nodes[0], request).await.offset,
            compacted: self.cluster.nodes.iter().map(compacted).sum(),
        }
    }

    /// Retries `request` on `node` until it succeeds. Panics after [`HEALED_WITHIN`].
    async fn insist/*>call_until_ok*/<T: 'static, F>(&self, node: &Node, request: impl Fn(Handle) -> F) -> T
    where
        F: Future<Output = Result<T, Error>> + 'static,
    {
        let rt = &self.cluster.rt;
        let deadline = rt.now() + HEALED_WITHIN;
        loop {
            match node.call(rt, PATIENCE, &request).await {
                Some(Ok(response)) => return response,
                failed => assert!(rt.now() < deadline, "{:?}", failed.map(Result::err)),
            }
            rt.sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Returns how many records compaction has removed on the node since its start.
fn compacted/*>compacted_record_count*/(node: &Node) -> u64 {
    let removed = |broker: &Handle| broker.stats().log.compaction.removed_records;
    node.brokers().iter().map(removed).sum()
}
