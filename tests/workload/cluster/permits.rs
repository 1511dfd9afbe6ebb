//! Scenarios in which a node could delete records because of an outdated setting or a wrong clock.
//!
//! Property: no record is deleted that the committed settings and a majority of the clocks would
//! keep. All other records are deleted.

use std::time::Duration;

use corelog_base::{NodeId, Offset};
use corelog_broker::{AdminReply, Error, Isolation, OffsetQuery, PartitionKey, TrimPart};
use corelog_cluster::ConfigResource;
use corelog_history::Value;
use corelog_record::BatchProducer;
use corelog_rt::timeout;
use corelog_sim::{Sim, Simulated};
use corelog_simkafka::{
    assigned_topic, list_offset, produce_batch, produce_part, set_config_request,
};

use super::node::{BrokerHandle, ClusterNode};
use super::retry::RetryPolicy;
use super::run::{ClusterRunOptions, RECOVERY_TIMEOUT, SimCluster};
use crate::batch::{BatchOptions, value_batch};

const TOPIC: &str = "kept";
/// The pause between two batches. A leader checks the age of a segment once per second, so each
/// batch goes into a new segment.
const WRITE_INTERVAL: Duration = Duration::from_secs(2);
/// The time for retention and compaction to finish their work.
const CLEANUP_WAIT: Duration = Duration::from_secs(20);
/// The time from a start until retention by age has certainly run. Its first check comes after
/// `log.retention.check.interval.ms`, or up to a quarter later.
const FIRST_RETENTION_CHECK_WAIT: Duration = Duration::from_secs(400);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const DAY_MS: i64 = 86_400_000;
/// The disk space that other programs must use for a node to be low on space.
const FOREIGN_BYTES: u64 = 1 << 44;

/// A situation in which a node could delete too much.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeletionHazard {
    /// Two of three replicas are cut off from the controller quorum while a limit is lifted.
    CutOff(CleanupKind),
    /// Two of three replicas start before the controller quorum, some time after a limit was
    /// lifted.
    EarlyStart(CleanupKind),
    /// The leader starts with its clock eight days ahead.
    ClockAhead,
}

/// The mechanism that deletes records in a scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CleanupKind {
    Retention,
    Compaction,
}

/// The event that makes compaction stop waiting for an absent replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CompactionWaitEnd {
    /// `delete.retention.ms` has passed.
    Timeout,
    /// `delete.retention.ms` has passed under a new leader, which has had no contact with the
    /// absent replica.
    TimeoutAfterElection,
    LowDiskSpace,
}

/// Runs the scenario of `hazard`, and checks that the nodes delete only what the cluster permits.
///
/// # Panics
/// If a record is deleted too early, or not at all.
pub fn check_deletion_permits(seed: u64, hazard: DeletionHazard) {
    match hazard {
        DeletionHazard::CutOff(cleanup) => run_scenario(seed, 5, async move |cluster| {
            check_cut_off_replicas(cluster, cleanup).await
        }),
        DeletionHazard::EarlyStart(cleanup) => {
            run_scenario(seed, 5, async move |cluster| check_early_start(cluster, cleanup).await)
        }
        DeletionHazard::ClockAhead => run_scenario(seed, 3, check_clock_ahead),
    }
}

/// Checks that two replicas delete nothing while they are cut off from the controller quorum, which
/// lifts the topic's limit.
async fn check_cut_off_replicas(cluster: &SimCluster, cleanup: CleanupKind) {
    let topic = ScenarioTopic::create_with_cleanup(cluster, cleanup).await;

    cluster.rt.sim().links(|links| {
        for (isolated, other) in
            (0..2).flat_map(|isolated| (2..5).map(move |other| (isolated, other)))
        {
            links.cut(isolated, other);
            links.cut(other, isolated);
        }
    });
    topic.alter_config(&cluster.nodes[3], cleanup.disabling_config()).await;

    let deleted_before = topic.deletion_progress().await;
    topic.write_batches(5).await;

    let part = TrimPart { key: topic.key, before: None };
    let trim =
        |broker: BrokerHandle| async move { broker.delete_records(vec![part]).await.remove(0) };
    let trimmed = cluster.nodes[0].call(&cluster.rt, REQUEST_TIMEOUT, trim).await;
    assert_eq!(trimmed, Some(Err(Error::TimedOut)));

    cluster.rt.sleep(CLEANUP_WAIT).await;
    cluster.rt.sim().links(|links| links.heal());
    cluster.rt.sleep(CLEANUP_WAIT).await;
    assert_eq!(topic.deletion_progress().await, deleted_before);
}

/// Checks that two replicas that start before the controller quorum don't apply a limit that was
/// lifted.
async fn check_early_start(cluster: &SimCluster, cleanup: CleanupKind) {
    let topic = ScenarioTopic::create_with_cleanup(cluster, cleanup).await;

    // A start replays the metadata as far as an earlier process has settled it. So restart each
    // node while the limit is set.
    for node in &cluster.nodes {
        assert!(node.stop(&cluster.rt).await);
        node.start(2, &cluster.rt);
        cluster.wait_until_all_ready().await;
    }

    topic.alter_config(&cluster.nodes[3], cleanup.disabling_config()).await;
    cluster.rt.sleep(CLEANUP_WAIT).await;
    topic.write_batches(5).await;
    let start = topic.deletion_progress().await.log_start;

    for node in &cluster.nodes {
        assert!(node.stop(&cluster.rt).await);
    }
    for nodes in [&cluster.nodes[..2], &cluster.nodes[2..]] {
        nodes.iter().for_each(|node| node.start(2, &cluster.rt));
        cluster.rt.sleep(CLEANUP_WAIT).await;
    }

    let compacted = 0;
    assert_eq!(
        topic.deletion_progress().await,
        DeletionProgress { log_start: start, compacted_records: compacted }
    );
}

/// Checks that compaction waits for an absent replica until `delete.retention.ms` has passed or
/// disk space is low, and that the replica is rebuilt afterwards.
///
/// # Panics
/// If that does not hold.
pub fn compaction_without_a_replica(seed: u64, wait_end: CompactionWaitEnd) {
    run_scenario(seed, 3, async move |cluster| {
        let topic = ScenarioTopic::create_with_cleanup(cluster, CleanupKind::Compaction).await;
        let leader = &cluster.nodes[0];
        let absent_node = &cluster.nodes[2];
        topic.alter_config(leader, ("delete.retention.ms", "60000")).await;

        assert!(absent_node.stop(&cluster.rt).await);
        if wait_end == CompactionWaitEnd::TimeoutAfterElection {
            assert!(leader.stop(&cluster.rt).await);
            leader.start(2, &cluster.rt);
            while leader.brokers().is_empty() {
                cluster.rt.sleep(Duration::from_millis(100)).await;
            }
        }

        let before: Vec<u64> = cluster.nodes[..2].iter().map(compacted_record_count).collect();
        let have_compacted =
            || [0, 1].map(|index| compacted_record_count(&cluster.nodes[index]) > before[index]);
        topic.write_batches(5).await;
        cluster.rt.sleep(CLEANUP_WAIT).await;
        assert_eq!(have_compacted(), [false; 2]);

        match wait_end {
            // One wait and a few rounds of the cleaner. Two waits would take 120 s.
            CompactionWaitEnd::Timeout | CompactionWaitEnd::TimeoutAfterElection => {
                cluster.rt.sleep(Duration::from_secs(85)).await
            }
            CompactionWaitEnd::LowDiskSpace => {
                for node in &cluster.nodes {
                    node.host.disk(|disk| disk.faults.foreign_bytes = FOREIGN_BYTES);
                }
                topic.write_batches(1).await;
                cluster.rt.sleep(CLEANUP_WAIT).await;
            }
        }
        assert_eq!(have_compacted(), [true; 2]);

        absent_node.start(2, &cluster.rt);
        cluster.wait_until_all_ready().await;
        let repaired = leader.wait_for_healthy_cluster(&cluster.rt);
        assert_eq!(timeout(&cluster.rt, RECOVERY_TIMEOUT, repaired).await, Ok(()));
    });
}

/// Checks that a short `delete.retention.ms` doesn't let compaction pass a replica at once. That
/// replica has just counted as in sync, and would need a snapshot.
///
/// # Panics
/// If that does not hold.
pub fn compaction_beside_a_short_absence(seed: u64) {
    run_scenario(seed, 3, async move |cluster| {
        let topic = ScenarioTopic::create_with_cleanup(cluster, CleanupKind::Compaction).await;
        let leader = &cluster.nodes[0];
        topic.alter_config(leader, ("delete.retention.ms", "0")).await;

        let time_to_compact = async |stopped: Option<&ClusterNode>| {
            cluster.rt.sleep(CLEANUP_WAIT).await;
            let before = compacted_record_count(leader);
            let began = cluster.rt.now();
            if let Some(node) = stopped {
                assert!(node.stop(&cluster.rt).await);
            }

            // All replicas have the first few records that go, so those need no wait.
            while compacted_record_count(leader) < before + 5 {
                assert!(cluster.rt.now().since(began) < CLEANUP_WAIT, "nothing is compacted");
                topic.write_batch().await;
                cluster.rt.sleep(Duration::from_millis(100)).await;
            }
            cluster.rt.now().since(began)
        };

        let with_all = time_to_compact(None).await;
        let without_one = time_to_compact(Some(&cluster.nodes[2])).await;
        let wait = Duration::from_secs(5);
        assert!(with_all < wait && wait <= without_one, "{with_all:?}, {without_one:?}");
    });
}

/// Starts a cluster with two cores per node, and runs `scenario` on it.
fn run_scenario(seed: u64, node_count: usize, scenario: impl AsyncFnOnce(&SimCluster) + 'static) {
    let sim = Sim::new(seed, corelog_sim::SimOptions::default());
    let (cluster, driver) = SimCluster::new(&sim, &ClusterRunOptions::new(node_count));

    sim.block_on(&driver, async move {
        for node in &cluster.nodes {
            node.start(2, &cluster.rt);
        }
        cluster.wait_until_all_ready().await;
        scenario(&cluster).await;
    });

    sim.shut_down();
}

/// Checks that a leader whose clock is eight days ahead warns about it, and deletes only the
/// records that have really expired.
async fn check_clock_ahead(cluster: &SimCluster) {
    let topic = ScenarioTopic::create(cluster, ("retention.ms", "604800000")).await;
    topic.write_batches(2).await;

    let leader = &cluster.nodes[0];
    assert!(leader.stop(&cluster.rt).await);
    leader.host.set_wall_skew(8 * DAY_MS);
    leader.start(2, &cluster.rt);

    cluster.rt.sleep(FIRST_RETENTION_CHECK_WAIT).await;
    assert_eq!(topic.deletion_progress().await.log_start, Offset(0));

    let is_warned = |node: &ClusterNode| {
        let findings = node.brokers()[0].findings();
        findings.iter().any(|finding| finding.kind == "clock")
    };
    let warned: Vec<bool> = cluster.nodes.iter().map(is_warned).collect();
    assert_eq!(warned, [true, false, false]);

    topic.alter_config(leader, ("retention.ms", "60000")).await;
    cluster.rt.sleep(CLEANUP_WAIT).await;
    assert_eq!(topic.deletion_progress().await.log_start, Offset(2));
}

impl CleanupKind {
    /// Returns the name and the value of the topic setting that makes this cleanup delete records.
    fn enabling_config(self) -> (&'static str, &'static str) {
        match self {
            Self::Retention => ("retention.bytes", "1"),
            Self::Compaction => ("cleanup.policy", "compact"),
        }
    }

    /// Returns the name and the value of the topic setting that turns this cleanup off.
    fn disabling_config(self) -> (&'static str, &'static str) {
        match self {
            Self::Retention => ("retention.bytes", "-1"),
            Self::Compaction => ("cleanup.policy", "delete"),
        }
    }
}

/// A topic with one partition on the nodes 0, 1 and 2. Node 0 is its preferred leader.
struct ScenarioTopic<'a> {
    cluster: &'a SimCluster,
    key: PartitionKey,
}

/// How much retention and compaction have deleted of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct DeletionProgress {
    log_start: Offset,
    /// The number of records that compaction has removed on all nodes since their start.
    compacted_records: u64,
}

impl<'a> ScenarioTopic<'a> {
    /// Creates the topic with a short `segment.ms` and one more setting, given as name and value.
    async fn create(cluster: &'a SimCluster, config: (&str, &str)) -> Self {
        let configs = [("segment.ms", "300"), ("durability", "disk"), config];
        let spec = assigned_topic(TOPIC, [[0, 1, 2].map(NodeId).into()], &configs);
        Self { cluster, key: cluster.create_topics(vec![spec]).await[0] }
    }

    /// Creates the topic with `cleanup` enabled, writes to it, and asserts that records get
    /// deleted.
    async fn create_with_cleanup(cluster: &'a SimCluster, cleanup: CleanupKind) -> Self {
        let topic = Self::create(cluster, cleanup.enabling_config()).await;
        topic.write_batches(5).await;
        cluster.rt.sleep(CLEANUP_WAIT).await;

        let has_deleted = match cleanup {
            CleanupKind::Retention => topic.deletion_progress().await.log_start > Offset(0),
            CleanupKind::Compaction => {
                cluster.nodes[..3].iter().all(|node| compacted_record_count(node) > 0)
            }
        };
        assert!(has_deleted, "{cleanup:?} deletes nothing");

        topic
    }

    /// Changes one setting of the topic through `node`. `config` is its name and value.
    async fn alter_config(&self, node: &ClusterNode, config: (&str, &str)) {
        let (name, value) = config;
        let request = set_config_request([ConfigResource::Topic(TOPIC.into())], name, value);

        let alter = |broker: BrokerHandle| {
            let request = request.clone();
            async move { broker.admin(request, REQUEST_TIMEOUT).await }
        };
        let reply = self.call_until_ok(node, alter).await;
        assert_eq!(reply, AdminReply::Done(vec![Ok(())]));
    }

    /// Writes `count` batches of one record, each into its own segment. All records have the same
    /// key.
    async fn write_batches(&self, count: u32) {
        for _ in 0..count {
            self.write_batch().await;
            self.cluster.rt.sleep(WRITE_INTERVAL).await;
        }
    }

    async fn write_batch(&self) {
        let key = self.key;
        let send = |broker: BrokerHandle| async move {
            let options = BatchOptions {
                producer: BatchProducer::NONE,
                is_transactional: false,
                has_keys: true,
            };
            let batch = value_batch(&[Value(1)], &options, broker.runtime().wall(), 50);
            produce_batch(broker, produce_part(key, batch), REQUEST_TIMEOUT).await
        };

        self.call_until_ok(&self.cluster.nodes[0], send).await;
    }

    /// Returns the log start offset and the number of records that compaction has removed.
    async fn deletion_progress(&self) -> DeletionProgress {
        let request =
            |broker| list_offset(broker, self.key, Isolation::Uncommitted, OffsetQuery::Earliest);

        DeletionProgress {
            log_start: self.call_until_ok(&self.cluster.nodes[0], request).await,
            compacted_records: self.cluster.nodes.iter().map(compacted_record_count).sum(),
        }
    }

    /// Retries `request` on `node` until it succeeds. Panics after [`RECOVERY_TIMEOUT`].
    async fn call_until_ok<T: 'static, F>(
        &self,
        node: &ClusterNode,
        request: impl Fn(BrokerHandle) -> F,
    ) -> T
    where
        F: Future<Output = Result<T, Error>> + 'static,
    {
        let rt = &self.cluster.rt;
        let attempt =
            async || node.call(rt, REQUEST_TIMEOUT, &request).await.unwrap_or(Err(Error::TimedOut));
        let retries =
            RetryPolicy { time_limit: RECOVERY_TIMEOUT, pause: Duration::from_millis(100) };
        retries.run(rt, attempt).await
    }
}

/// Returns how many records compaction has removed on the node since its start.
fn compacted_record_count(node: &ClusterNode) -> u64 {
    let removed = |broker: &BrokerHandle| broker.stats().log.compaction.removed_records;
    node.brokers().iter().map(removed).sum()
}
