//! Fixed steps that reach a limit which the manual admits, and which random seeds seldom reach.
//!
//! No clients run beside these steps, so each script is cheap. The workload's checkers judge it.

use std::path::Path;

use corelog_base::{NodeId, OffsetNumbering};
use corelog_record::BatchProducer;
use corelog_sim::{Sim, SimOptions};
use corelog_simkafka::{DATA_DIR, OperatorCommand};

use super::backup::Backup;
use super::marks::topic_dir;
use super::procedures::{HEALTH_WAIT_MAX, add_node, power_off_permanently, set_replicas};
use super::run::InitialLevel;
use super::scenario::UnguardedScenario;
use super::topics::{NodeConfigFile, WorkloadTopic};
use super::{
    client, groups, quiet_recovery, recovery, run, split_brain, tier_scripts, transactions, verdict,
};
use crate::cluster::nemesis::{DAY_MS, Damage, Fault, FaultModel, inject_fault};
use crate::cluster::node::ClusterNode;
use crate::cluster::{logging, operator};

const MACHINE_COUNT: usize = 5;

/// The steps of a scripted run of `unguarded` that must pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitScript {
    /// All disks are lost, and a group commits offsets in the second cluster.
    CommitInSecondCluster,
    /// Two of three nodes are restored from before the replacement of the third one's disk.
    RestoreBeforeReplacement,
    /// A node joins a restored single node, whose cluster then returns.
    JoinRestoredNode,
    /// A single node starts without a stored time, and with a clock that is days ahead.
    StartWithWrongClock,
    /// A single node writes large batches to a deleted segment, and is killed.
    WriteToDeletedSegment,
    /// A single node starts without its journal.
    StartWithoutJournal,
    /// The coordinator of an open transaction loses its segments.
    LoseTransactionState,
    /// A partition moves to a replica that has lost its segments. The sound node is removed.
    MoveToCorruptReplica,
    /// `log recover` runs on a node that was down during a `cluster recover`.
    RecoverTwice,
    /// `log recover` runs on a backup from before a `cluster recover`.
    RecoverFromBackup,
    /// One of five nodes loses its disk while another one is dead.
    ReplaceBesideDeadNode,
    /// `log recover` runs on a full node that has dropped records by its leader's local start.
    RecoverFullReplica,
    /// `cluster recover` chooses a replica that has received only a snapshot.
    RecoverFromSnapshot,
    /// `cluster recover` gives up records that the bucket has.
    GiveUpUploadedRecords,
    /// The bucket loses an object with fewer offsets than there are open transactions.
    LoseObjectInTransactions,
    /// Two objects are corrupt while a node is dead, and the first one hides the second.
    CorruptObjectsBesideDeadNode,
    /// Readers fill the cache of downloads, and leave.
    AbandonDownloads,
    /// A topic that was left compacted must upload its records.
    UploadAfterCompaction,
}

impl LimitScript {
    /// Runs the script with the machines of a seed.
    ///
    /// # Panics
    /// If a property of the workload does not hold.
    pub fn run(self, seed: u64) {
        let sim = Sim::new(seed, SimOptions::default());
        let _logging = logging::init_from_env(&sim);
        let mut scenario = run::create_machines(&sim, seed, sim.fork_random(), MACHINE_COUNT);
        if self.has_bucket() {
            scenario.tiering = Some(tier_scripts::provide_bucket(&scenario));
        }
        run::watch_machines(&scenario);

        scenario.clone().run(async move {
            run::form_cluster(&scenario, self.node_count(), InitialLevel::Latest).await;
            scenario.rt.spawn(scenario.clone().monitor());
            self.take_steps(&scenario).await;
            verdict::run_final_checks(&scenario).await;
            if self.has_bucket() {
                quiet_recovery::check_left_behind_objects_are_named(&scenario).await;
            }
        });
    }

    fn has_bucket(self) -> bool {
        matches!(
            self,
            Self::RecoverFullReplica
                | Self::RecoverFromSnapshot
                | Self::GiveUpUploadedRecords
                | Self::LoseObjectInTransactions
                | Self::CorruptObjectsBesideDeadNode
                | Self::AbandonDownloads
                | Self::UploadAfterCompaction
        )
    }

    /// Returns the number of nodes that form the cluster.
    fn node_count(self) -> usize {
        match self {
            Self::ReplaceBesideDeadNode => 5,
            Self::RestoreBeforeReplacement
            | Self::RecoverTwice
            | Self::RecoverFromBackup
            | Self::CorruptObjectsBesideDeadNode
            | Self::RecoverFromSnapshot
            | Self::GiveUpUploadedRecords
            | Self::RecoverFullReplica => 3,
            Self::CommitInSecondCluster | Self::MoveToCorruptReplica => 2,
            _ => 1,
        }
    }

    async fn take_steps(self, scenario: &UnguardedScenario) {
        match self {
            Self::CommitInSecondCluster => commit_in_second_cluster(scenario).await,
            Self::RestoreBeforeReplacement => restore_before_replacement(scenario).await,
            Self::JoinRestoredNode => join_restored_node(scenario).await,
            Self::StartWithWrongClock => start_with_wrong_clock(scenario).await,
            Self::WriteToDeletedSegment => write_to_deleted_segment(scenario).await,
            Self::StartWithoutJournal => lose_journal(scenario),
            Self::LoseTransactionState => lose_transaction_state(scenario).await,
            Self::MoveToCorruptReplica => move_to_corrupt_replica(scenario).await,
            Self::RecoverTwice => {
                recover_without_node_2(scenario).await;
                recover_alone_on(scenario, &scenario.nodes[2]).await;
            }
            Self::RecoverFromBackup => recover_from_backup(scenario).await,
            Self::ReplaceBesideDeadNode => replace_beside_dead_node(scenario).await,
            Self::RecoverFullReplica => tier_scripts::recover_full_replica(scenario).await,
            Self::RecoverFromSnapshot => tier_scripts::recover_from_snapshot(scenario).await,
            Self::GiveUpUploadedRecords => tier_scripts::give_up_uploaded_records(scenario).await,
            Self::LoseObjectInTransactions => tier_scripts::lose_small_object(scenario).await,
            Self::CorruptObjectsBesideDeadNode => tier_scripts::corrupt_objects(scenario).await,
            Self::AbandonDownloads => tier_scripts::abandon_downloads(scenario).await,
            Self::UploadAfterCompaction => tier_scripts::upload_after_compaction(scenario).await,
        }
    }
}

/// Tries to write five batches per second to a topic.
pub(super) async fn write_for(scenario: &UnguardedScenario, topic: WorkloadTopic, seconds: u32) {
    for _ in 0..5 * seconds {
        client::try_write(scenario, topic).await;
        scenario.sleep_ms(200).await;
    }
}

/// Starts to move [`WorkloadTopic::Kept`] to these nodes.
pub(super) async fn start_move(scenario: &UnguardedScenario, nodes: &[i32]) {
    let nodes = nodes.iter().copied().map(NodeId).collect();
    let command = OperatorCommand::Reassign(WorkloadTopic::Kept.name(), 0, Some(nodes));
    assert!(operator::run_command(scenario, command).await);
}

/// Kills a node, and makes it a cluster of one with `log recover`.
pub(super) async fn recover_alone_on(scenario: &UnguardedScenario, node: &ClusterNode) {
    inject_fault(scenario, node, Fault::Kill);
    let preview = node.recover(None, OffsetNumbering::Jump).await;
    recovery::restart_as_single_node(scenario, node, preview.expect("the directory is intact"))
        .await;
}

/// Deletes a file or a directory, and enters that in the ledger.
fn delete(scenario: &UnguardedScenario, node: &ClusterNode, path: &Path) {
    let inflict = || drop(node.host.disk(|disk| disk.delete(path)));
    scenario.apply_damage(node, Damage::File(path), &inflict);
}

/// Deletes all segments of a topic on node 0.
fn delete_segments(scenario: &UnguardedScenario, topic: WorkloadTopic) {
    let node = &scenario.nodes[0];
    let dir = topic_dir(scenario.partition_key(topic).topic);
    for (path, _) in node.files_with_extension("log") {
        if path.starts_with(&dir) {
            delete(scenario, node, &path);
        }
    }
}

async fn commit_in_second_cluster(scenario: &UnguardedScenario) {
    for node in scenario.nodes.iter() {
        node.setup.with(|setup| setup.settles_late = false);
    }

    let committer = scenario.clone();
    scenario.rt.spawn(async move {
        // The second cluster has the topic for a second. So many commits leave the journal.
        while !groups::try_commit(&committer, WorkloadTopic::Kept).await {
            committer.sleep_ms(200).await;
        }
        for _ in 0..200 {
            groups::try_commit(&committer, WorkloadTopic::Kept).await;
        }
    });

    split_brain::lose_disks(scenario, &scenario.nodes[..2], 2).await;
}

async fn restore_before_replacement(scenario: &UnguardedScenario) {
    start_move(scenario, &[0, 1, 2]).await;
    write_for(scenario, WorkloadTopic::Kept, 1).await;
    let backups = [0, 1].map(|index| Backup::take(scenario, &scenario.nodes[index]));

    inject_fault(scenario, &scenario.nodes[2], Fault::LoseDisk);
    scenario.start(&scenario.nodes[2]);
    write_for(scenario, WorkloadTopic::Kept, 12).await;

    for backup in backups.iter().flatten() {
        backup.restore(scenario);
        scenario.start(&backup.node);
    }
    write_for(scenario, WorkloadTopic::Kept, 3).await;
}

async fn join_restored_node(scenario: &UnguardedScenario) {
    let backup = Backup::take(scenario, &scenario.nodes[0]).expect("the node is a member");
    add_node(scenario, NodeConfigFile::KeepsAll).await;
    add_node(scenario, NodeConfigFile::KeepsAll).await;
    scenario.sleep_ms(6000).await;

    for node in &scenario.nodes[1..3] {
        inject_fault(scenario, node, Fault::Kill);
    }
    backup.restore(scenario);
    scenario.start(&backup.node);
    add_node(scenario, NodeConfigFile::KeepsAll).await;

    for node in &scenario.nodes[1..3] {
        scenario.start(node);
    }
    scenario.sleep_ms(10_000).await;
}

async fn start_with_wrong_clock(scenario: &UnguardedScenario) {
    const SKEW_MS: i64 = 8 * DAY_MS;

    let node = &scenario.nodes[0];
    write_for(scenario, WorkloadTopic::Aged, 1).await;
    operator::stop_node(scenario, node).await;

    let stored_time = Path::new(DATA_DIR).join("clock");
    drop(node.host.disk(|disk| disk.delete(&stored_time)));
    node.host.set_wall_skew(SKEW_MS);
    node.setup.with(|setup| setup.skew_ms = SKEW_MS);
    scenario.update_ledger();

    scenario.start(node);
    scenario.sleep_ms(3000).await;
}

async fn write_to_deleted_segment(scenario: &UnguardedScenario) {
    client::send_burst(scenario, WorkloadTopic::Kept).await;
    scenario.sleep_ms(100).await;

    delete_segments(scenario, WorkloadTopic::Kept);
    client::send_as_producer(scenario, WorkloadTopic::Kept, BatchProducer::NONE, 100_000).await;
    inject_fault(scenario, &scenario.nodes[0], Fault::Kill);
}

fn lose_journal(scenario: &UnguardedScenario) {
    let node = &scenario.nodes[0];
    inject_fault(scenario, node, Fault::Kill);

    let (mut journal, _) = node.files_with_extension("journal").remove(0);
    journal.pop();
    delete(scenario, node, &journal);
}

async fn lose_transaction_state(scenario: &UnguardedScenario) {
    transactions::begin(scenario).await.expect("the node is healthy");
    // Further transactions push the first one's state from the map into the segment.
    for _ in 0..30 {
        transactions::begin(scenario).await;
    }

    operator::stop_node(scenario, &scenario.nodes[0]).await;
    delete_segments(scenario, WorkloadTopic::Transactions);
}

async fn move_to_corrupt_replica(scenario: &UnguardedScenario) {
    start_move(scenario, &[0, 1]).await;
    client::send_burst(scenario, WorkloadTopic::Kept).await;
    write_for(scenario, WorkloadTopic::Kept, 4).await;

    start_move(scenario, &[0]).await;
    delete_segments(scenario, WorkloadTopic::Kept);

    let sound = &scenario.nodes[1];
    operator::remove_node(scenario, sound, 1).await;
    scenario.wait_until(HEALTH_WAIT_MAX, || !sound.is_member()).await;
}

/// Kills the only replica of a topic, recovers its partition, and writes to it.
pub(super) async fn recover_without_node_2(scenario: &UnguardedScenario) {
    start_move(scenario, &[2]).await;
    write_for(scenario, WorkloadTopic::Kept, 2).await;

    inject_fault(scenario, &scenario.nodes[2], Fault::Kill);
    scenario.sleep_ms(5000).await;
    recovery::recover_partitions(scenario).await;
    write_for(scenario, WorkloadTopic::Kept, 4).await;
}

/// Restores a node that has seen a recovery to the time before it, and then recovers from it alone.
async fn recover_from_backup(scenario: &UnguardedScenario) {
    let backup = Backup::take(scenario, &scenario.nodes[0]).expect("the node is a member");
    recover_without_node_2(scenario).await;

    // Node 1 reveals the restore. After its restart, it is no leader that could repair the backup.
    inject_fault(scenario, &scenario.nodes[1], Fault::Kill);
    backup.restore(scenario);
    scenario.nodes[..2].iter().for_each(|node| scenario.start(node));
    scenario.sleep_ms(3000).await;

    recover_alone_on(scenario, &backup.node).await;
}

async fn replace_beside_dead_node(scenario: &UnguardedScenario) {
    set_replicas(scenario, &WorkloadTopic::ALL, 3).await;
    start_move(scenario, &[0, 1, 2]).await;
    scenario.sleep_ms(6000).await;

    power_off_permanently(scenario, &scenario.nodes[4]);
    inject_fault(scenario, &scenario.nodes[0], Fault::LoseDisk);
}
