//! Fixed steps under the workload's clients and checkers. Most plant a bug just outside an excuse,
//! to show that the checkers find it.

use std::path::Path;

use corelog_base::{Offset, OffsetNumbering};
use corelog_rt::Shared;
use corelog_sim::{Sim, SimOptions};
use corelog_simkafka::{DATA_DIR, OperatorCommand};

use super::marks::topic_dir;
use super::procedures::{HEALTH_WAIT_MAX, set_replicas};
use super::scenario::UnguardedScenario;
use super::topics::WorkloadTopic;
use super::{recovery, run, verdict};
use crate::cluster::nemesis::{Damage, Fault, FaultModel, inject_fault};
use crate::cluster::{logging, operator};

const NODE_COUNT: usize = 3;

/// The steps of a scripted run on three nodes.
#[derive(Clone, Copy, Debug)]
pub enum UnguardedScript {
    /// `log recover` on a node that lacks an abort marker, and records that a group has read.
    Recovery,
    /// The same, with a bug: later commits are acknowledged, and aborted.
    RecoveryAbortsLaterCommits,
    /// The same, and then this function plants a bug.
    RecoveryThen(fn()),
    /// `cluster recover` with a bug: new records get the lost offsets.
    RecoveryKeepsOffsets,
    /// All nodes lose power, and a bug then deletes the oldest records of the `written` topic.
    PowerLossTakesOldRecords,
    /// A bit flips in a topic's segment, and a bug then makes the node's next start fail.
    FlippedBitFailsStart,
}

/// The bugs that a script has planted in the operator and the clients, unknown to the ledger.
#[derive(Default)]
pub(super) struct PlantedBugs {
    keeps_offsets: bool,
    pub aborts_commits: bool,
}

impl PlantedBugs {
    /// Returns the numbering that recoveries request.
    pub(super) fn numbering(&self) -> OffsetNumbering {
        if self.keeps_offsets { OffsetNumbering::Keep } else { OffsetNumbering::Jump }
    }
}

/// Runs a script with the machines and clients of a seed.
///
/// # Panics
/// If a property of the workload does not hold.
pub fn unguarded_script(seed: u64, script: UnguardedScript) {
    let sim = Sim::new(seed, SimOptions::default());
    let _logging = logging::init_from_env(&sim);
    let (scenario, _) = run::set_up(&sim, seed);

    let watched = scenario.clone();
    let steps = async move {
        run::form_cluster(&scenario, NODE_COUNT, run::InitialLevel::Latest).await;
        scenario.rt.spawn(scenario.clone().monitor());
        set_replicas(&scenario, &WorkloadTopic::ALL, NODE_COUNT).await;
        let is_ending = Shared::new(false);
        run::spawn_clients(&scenario, &is_ending);
        scenario.sleep_ms(5000).await;

        script.take_steps(&scenario).await;

        scenario.sleep_ms(10_000).await;
        is_ending.with(|is_ending| *is_ending = true);
        verdict::run_final_checks(&scenario).await;
    };
    run::with_checked_deletions(&watched, || watched.run(steps));
}

impl UnguardedScript {
    async fn take_steps(self, scenario: &UnguardedScenario) {
        match self {
            Self::Recovery => recover_lagging_node(scenario).await,
            Self::RecoveryKeepsOffsets => {
                scenario.notes.with(|notes| notes.planted.keeps_offsets = true);
                recover_lost_partition(scenario).await;
            }
            Self::RecoveryAbortsLaterCommits => {
                recover_lagging_node(scenario).await;
                scenario.notes.with(|notes| notes.planted.aborts_commits = true);
            }
            Self::RecoveryThen(plant) => {
                recover_lagging_node(scenario).await;
                plant();
            }
            Self::PowerLossTakesOldRecords => lose_power_and_old_records(scenario).await,
            Self::FlippedBitFailsStart => flip_bit_and_fail_start(scenario).await,
        }
    }
}

/// Kills a node before an abort, and recovers the cluster from it before a later commit.
async fn recover_lagging_node(scenario: &UnguardedScenario) {
    let node = &scenario.nodes[0];
    let pending_commit = || scenario.notes.with(|notes| notes.pending_commit);
    scenario.wait_until(HEALTH_WAIT_MAX, || pending_commit() == Some(false)).await;
    inject_fault(scenario, node, Fault::Kill);
    scenario.wait_until(HEALTH_WAIT_MAX, || pending_commit() == Some(true)).await;

    let preview = node.recover(None, OffsetNumbering::Jump).await;
    recovery::restart_as_single_node(scenario, node, preview.expect("the directory is intact"))
        .await;
}

/// Loses the only replica of a topic, and recovers it. The group's committed offset survives.
async fn recover_lost_partition(scenario: &UnguardedScenario) {
    let node = &scenario.nodes[0];
    let command = OperatorCommand::Reassign(WorkloadTopic::Kept.name(), 0, Some(vec![node.id]));
    operator::run_command(scenario, command).await;
    scenario.sleep_ms(3000).await;

    inject_fault(scenario, node, Fault::LoseDisk);
    scenario.sleep_ms(5000).await;
    recovery::recover_partitions(scenario).await;
}

/// Cuts the power of all nodes, and then trims the `written` topic without an entry in the ledger.
async fn lose_power_and_old_records(scenario: &UnguardedScenario) {
    for node in scenario.members() {
        inject_fault(scenario, &node, Fault::PowerLoss);
        scenario.start(&node);
    }
    scenario.sleep_ms(5000).await;

    // A trim inside the first batch would hide nothing, because a fetch returns whole batches.
    let topic = WorkloadTopic::Written;
    let second_batch = scenario.ledger.with(|ledger| {
        let records = || ledger.records.iter().filter(|record| record.topic == topic);
        let first = records().find(|record| record.offset == Some(Offset(0)))?;
        let later = records().filter(|record| record.sent_at != first.sent_at);
        later.filter_map(|record| record.offset).min()
    });
    let before = second_batch.expect("two batches are acknowledged");
    operator::run_command(scenario, OperatorCommand::Trim(topic.name(), before)).await;
}

/// Flips a bit in a topic's segment. Then breaks one start without an entry in the ledger.
async fn flip_bit_and_fail_start(scenario: &UnguardedScenario) {
    let node = &scenario.nodes[0];
    let flip = |path: &Path| node.host.disk(|disk| disk.flip_bits(path, 0, 1));
    operator::stop_node(scenario, node).await;

    let dir = topic_dir(scenario.partition_key(WorkloadTopic::Kept).topic);
    let mut segments = node.files_with_extension("log").into_iter();
    let (segment, _) =
        segments.find(|(path, _)| path.starts_with(&dir)).expect("the topic has a segment");
    scenario.apply_damage(node, Damage::Bit(&segment, 0), &|| flip(&segment));

    let placement = Path::new(DATA_DIR).join("placement");
    flip(&placement);
    scenario.start(node);
    scenario.wait_until(HEALTH_WAIT_MAX, || !node.is_running()).await;
    flip(&placement);
    scenario.start(node);
}
