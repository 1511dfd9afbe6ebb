//! Chooses and takes the steps of a run.
//!
//! Each seed enables only a few kinds of steps. So it reaches states that need several steps of one
//! kind, which an even mix of all kinds would seldom do.

use std::time::Duration;

use corelog_simkafka::{DesiredNodeState, OperatorCommand};

use super::backup::Backup;
use super::marks::RecordId;
use super::procedures::{
    HEALTH_WAIT_MAX, SLOW_DISK, SLOW_NETWORK, add_node, change_retention, damage_file,
    edit_config_file, end_process, lose_nodes_and_recover, power_off_permanently, reassign,
    restart, restart_all, set_replicas, skew_clock, stop_if_allowed,
};
use super::scenario::{FAULT_MS_MAX, REQUEST_TIMEOUT, UnguardedScenario};
use super::tiering::TierStep;
use super::topics::{NodeConfigFile, WorkloadTopic};
use super::{audit, client, groups, quiet_recovery, recovery, retention, split_brain};
use crate::cluster::nemesis::{self, Fault, inject_fault};
use crate::cluster::node::ClusterNode;
use crate::cluster::operator;

/// A kind of fault or operator action. `sim --with` selects seeds by these names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StepKind {
    /// Ends one node's process, and starts it again later.
    Restart,
    /// Ends the processes of all members, and starts them one by one.
    RestartAll,
    /// Inflicts a temporary fault, which a timer ends.
    Passing(Fault),
    /// Powers a machine off until the final checks.
    Death,
    /// Shrinks a node's disk, and sends a burst of large batches.
    SmallDisk,
    /// Makes a node's wall clock jump.
    Clock,
    /// Flips bits in segments or maps.
    Flip,
    /// Restarts one node with an empty disk.
    LoseDisk,
    /// Empties the disks of up to three nodes at once.
    LoseDisks,
    /// Replaces all disks one after the other, as an orchestrator does.
    ReplaceAllDisks,
    /// Deletes a file of a log, or a journal.
    LoseFile,
    /// Takes or restores backups of data directories.
    Restore,
    AddNode,
    RemoveNode,
    /// Changes the replica count of one or all topics.
    Replicas,
    /// Reassigns a partition, or drains or reactivates a node.
    Move,
    /// Lowers a topic's retention or enables its compaction, and reverts that.
    Retention,
    /// Restarts a node with another configuration file.
    EditFile,
    /// Deletes a topic's records below a random offset.
    Trim,
    /// Deletes a topic, and creates it again.
    Renew,
    /// Finalizes an upgrade, or postpones that.
    Finalize,
    /// Stops a node if `cluster may-stop` allows it.
    MayStop,
    /// Takes nodes down, and declares them lost with `cluster recover`.
    Recover,
    /// Rebuilds the cluster from one node with `log recover`.
    RecoverAlone,
    /// Recovers, and lets retention and a trim follow while the producers pause.
    QuietRecovery,
    /// Acts on the bucket or a tiered topic.
    Tier(TierStep),
}

/// Each kind of step, with the number of seeds per thousand that enable it.
const KINDS_PER_MILLE: &[(StepKind, u64)] = &[
    (StepKind::Restart, 450),
    (StepKind::RestartAll, 200),
    (StepKind::Passing(Fault::Split), 300),
    (StepKind::Passing(Fault::Pause(1, FAULT_MS_MAX)), 100),
    (StepKind::Passing(SLOW_DISK), 80),
    (StepKind::Passing(SLOW_NETWORK), 80),
    (StepKind::Passing(Fault::Lag), 150),
    (StepKind::Passing(Fault::FullDisk(0, 0)), 100),
    (StepKind::Passing(Fault::FullDisk(1, 2)), 80),
    (StepKind::Passing(Fault::NameServer), 80),
    (StepKind::Death, 100),
    (StepKind::SmallDisk, 80),
    (StepKind::Flip, 150),
    (StepKind::LoseDisks, 80),
    (StepKind::Renew, 150),
    (StepKind::Finalize, 120),
    (StepKind::MayStop, 60),
    (StepKind::Clock, 150),
    (StepKind::LoseDisk, 400),
    (StepKind::ReplaceAllDisks, 80),
    (StepKind::LoseFile, 250),
    (StepKind::Restore, 150),
    (StepKind::AddNode, 250),
    (StepKind::RemoveNode, 200),
    (StepKind::Replicas, 250),
    (StepKind::Move, 200),
    (StepKind::Retention, 250),
    (StepKind::EditFile, 100),
    (StepKind::Trim, 80),
    (StepKind::Recover, 150),
    (StepKind::RecoverAlone, 50),
];

/// The further kinds of steps of the seeds with a bucket, as in [`KINDS_PER_MILLE`].
const TIER_KINDS_PER_MILLE: &[(StepKind, u64)] = &[
    (StepKind::Tier(TierStep::Bucket), 1000),
    (StepKind::Tier(TierStep::LoseObject), 100),
    (StepKind::Tier(TierStep::Reconfigure), 300),
    (StepKind::Tier(TierStep::Claim), 100),
    (StepKind::Trim, 500),
];

/// How long a careful step waits in a healthy cluster: just longer than the ledger needs to rely on
/// its health.
const HEALTHY_WAIT_MS: u64 = 2600;

/// Chooses and takes the random faults and operator actions of one seed.
pub(super) struct StepRunner {
    scenario: UnguardedScenario,
    /// The kinds of steps that this seed has enabled.
    pub kinds: Vec<StepKind>,
    /// The kinds whose turn has not come in this round.
    remaining_kinds: Vec<StepKind>,
    /// Whether joining nodes may have another configuration file than the initial ones.
    may_configs_differ: bool,
    /// The share of destructive steps that first wait for a healthy cluster.
    careful_per_mille: u64,
    /// The backups that were taken and not yet restored, the latest last.
    backups: Vec<Backup>,
    /// The number of nodes that formed the cluster.
    initial_count: usize,
}

impl StepRunner {
    /// Creates a runner with a random choice of at least two kinds of steps.
    pub(super) fn random(scenario: &UnguardedScenario, initial_count: usize) -> Self {
        let mut kinds = Vec::new();
        while kinds.len() < 2 {
            let drawn = KINDS_PER_MILLE.iter().filter(|(_, per_mille)| scenario.chance(*per_mille));
            kinds = drawn.map(|(kind, _)| *kind).collect();
        }

        if scenario.notes.with(|notes| notes.has_recoveries) {
            // Recoveries, mirrors and tiering run only at the latest feature level.
            kinds.retain(|kind| *kind != StepKind::Finalize);
            kinds.extend([StepKind::QuietRecovery; 3]);
            kinds.extend([StepKind::Recover, StepKind::Replicas]);
        }

        if scenario.mirror.is_some() {
            // A move after a trim starts with a snapshot.
            kinds.retain(|kind| *kind != StepKind::Finalize);
            kinds.extend([StepKind::Trim, StepKind::Move]);
        }

        if scenario.tiering.is_some() {
            kinds.retain(|kind| *kind != StepKind::Finalize);
            let drawn =
                TIER_KINDS_PER_MILLE.iter().filter(|(_, per_mille)| scenario.chance(*per_mille));
            kinds.extend(drawn.map(|(kind, _)| *kind));
        }

        Self {
            scenario: scenario.clone(),
            kinds,
            remaining_kinds: Vec::new(),
            may_configs_differ: scenario.chance(500),
            careful_per_mille: scenario.pick(&[0, 500, 1000]).unwrap_or(0),
            backups: Vec::new(),
            initial_count,
        }
    }

    /// Describes the cluster's size and the enabled kinds of steps. `sim --with` searches this
    /// text.
    pub(super) fn describe_plan(&self) -> String {
        let initial_count = self.initial_count;
        let machine_count = self.scenario.nodes.len();
        let kinds = &self.kinds;
        format!("{initial_count} of {machine_count} machines form the cluster; {kinds:?}")
    }

    /// Takes the first backups, if the seed restores any. Usually grows a cluster of fewer than
    /// three nodes, at once or after a few steps.
    pub(super) async fn take_initial_steps(&mut self) {
        let scenario = &self.scenario.clone();
        if self.kinds.contains(&StepKind::Restore) {
            let chosen = scenario.nodes_where(|_| scenario.chance(500));
            self.backups.extend(chosen.iter().filter_map(|node| Backup::take(scenario, node)));
        }

        if self.initial_count < 3 && scenario.chance(900) {
            while scenario.chance(200) {
                self.take_random_step().await;
            }
            self.start_overlapping_faults();
            self.grow_cluster(3.max(scenario.nodes.len() - scenario.below(2) as usize)).await;
        }
    }

    /// Starts some of the seed's temporary faults, so that they overlap the next step. Otherwise
    /// the two would seldom coincide.
    fn start_overlapping_faults(&self) {
        if let Some(tiering) = &self.scenario.tiering
            && self.scenario.chance(150)
        {
            tiering.disturb_bucket(&self.scenario);
        }
        for kind in &self.kinds {
            if let StepKind::Passing(fault) = kind
                && self.scenario.chance(350)
            {
                self.scenario.inflict_for_max_time(&self.choose_victim(), *fault);
            }
        }
    }

    /// Chooses the kind of the next step, and may start faults that overlap it. Each kind has at
    /// least one turn per round.
    fn next_kind(&mut self) -> StepKind {
        if self.remaining_kinds.is_empty() {
            self.remaining_kinds.clone_from(&self.kinds);
        }

        let index = self.scenario.below(self.remaining_kinds.len() as u64) as usize;
        let kind = if self.scenario.chance(700) {
            self.remaining_kinds.remove(index)
        } else {
            self.remaining_kinds[index]
        };

        if !matches!(kind, StepKind::Passing(_)) {
            self.start_overlapping_faults();
        }
        kind
    }

    /// Adds nodes until the cluster has `node_count`. Then gives most topics up to three replicas.
    async fn grow_cluster(&self, node_count: usize) {
        let scenario = &self.scenario;
        for _ in scenario.members().len()..node_count {
            let file = scenario.pick(&NodeConfigFile::ALL).filter(|_| self.may_configs_differ);
            add_node(scenario, file.unwrap_or(NodeConfigFile::KeepsAll)).await;
        }

        let topics: Vec<WorkloadTopic> =
            WorkloadTopic::ALL.into_iter().filter(|_| scenario.chance(900)).collect();
        set_replicas(scenario, &topics, scenario.members().len().min(3)).await;
    }

    /// Returns a random member. The first one is preferred, because in a cluster that has grown it
    /// was once the only voter.
    fn choose_victim(&self) -> ClusterNode {
        let scenario = &self.scenario;
        let members = self.scenario.members();
        let first = members.first().filter(|_| scenario.chance(300)).cloned();
        let victim = first.or_else(|| scenario.pick(&members));
        victim.expect("a cluster has a member")
    }

    /// Waits for a healthy cluster before a destructive step, as often as this seed is careful.
    async fn maybe_wait_until_healthy(&self) {
        if self.scenario.chance(self.careful_per_mille) {
            let scenario = &self.scenario;
            scenario.wait_until(HEALTH_WAIT_MAX, || scenario.is_healthy()).await;
            scenario.sleep_ms(HEALTHY_WAIT_MS).await;
        }
    }

    pub(super) async fn take_random_step(&mut self) {
        let kind = self.next_kind();
        self.take_step(kind).await;
    }

    /// Takes one step of this kind, on a random member or topic.
    pub(super) async fn take_step(&mut self, kind: StepKind) {
        let scenario = &self.scenario.clone();
        let topic = scenario.random_topic();
        let node = &self.choose_victim();
        let members = scenario.members();

        match kind {
            StepKind::Restart => restart(scenario, node).await,
            StepKind::RestartAll => restart_all(scenario).await,
            StepKind::Passing(fault) => scenario.inflict_temporarily(node, fault),
            StepKind::Death => power_off_permanently(scenario, node),
            StepKind::SmallDisk => {
                inject_fault(scenario, node, Fault::SmallDisk(1100, 2000));
                client::send_burst(scenario, WorkloadTopic::Renewed).await;
            }
            StepKind::Clock => skew_clock(scenario, node).await,
            StepKind::Flip => self.flip_bits(topic).await,
            StepKind::LoseDisk => self.lose_disk(node).await,
            StepKind::LoseDisks => {
                self.maybe_wait_until_healthy().await;
                let count = members.len().min(scenario.one_of([1, 2, 2, 3]));
                split_brain::lose_disks(scenario, &members[..count], self.initial_count).await;
            }
            StepKind::ReplaceAllDisks => self.replace_all_disks().await,
            StepKind::LoseFile => damage_file(scenario, node, Fault::LoseFile).await,
            StepKind::Restore => self.back_up_or_restore(node).await,
            StepKind::AddNode => self.grow_cluster(members.len() + 1).await,
            StepKind::RemoveNode => operator::remove_node(scenario, node, members.len() - 1).await,
            StepKind::Replicas => {
                let topics =
                    scenario.one_of([&WorkloadTopic::ALL[..], std::slice::from_ref(&topic)]);
                let count = 1 + scenario.below(members.len() as u64) as usize;
                set_replicas(scenario, topics, count).await;
            }
            StepKind::Move if scenario.chance(600) => reassign(scenario, topic).await,
            StepKind::Move => {
                let state = scenario.one_of([
                    DesiredNodeState::Drained,
                    DesiredNodeState::Drained,
                    DesiredNodeState::Active,
                ]);
                operator::run_command(scenario, OperatorCommand::SetNode(node.id, state)).await;
            }
            StepKind::Retention => change_retention(scenario).await,
            StepKind::EditFile => edit_config_file(scenario, node).await,
            StepKind::Trim => retention::trim(scenario, topic).await,
            StepKind::Renew => {
                for _ in 0..=scenario.below(3) {
                    retention::recreate_topic(scenario).await;
                    groups::try_commit(scenario, WorkloadTopic::Renewed).await;
                    scenario.sleep_ms(scenario.below(1500)).await;
                    groups::check_offsets(scenario, WorkloadTopic::Renewed).await;
                }
            }
            StepKind::Finalize => super::run::consider_finalizing(scenario).await,
            StepKind::MayStop => stop_if_allowed(scenario, node).await,
            StepKind::Recover => lose_nodes_and_recover(scenario, node).await,
            StepKind::RecoverAlone => self.recover_alone().await,
            StepKind::QuietRecovery => quiet_recovery::take_step(scenario, node).await,
            StepKind::Tier(step) => step.take(scenario).await,
        }
    }

    /// Reduces the cluster to one node with `log recover`, and grows it to three again.
    async fn recover_alone(&self) {
        let scenario = &self.scenario;
        if scenario.members().len() > 1 && recovery::recover_alone(scenario).await {
            scenario.wait_until(REQUEST_TIMEOUT, || scenario.random_serving_node().is_some()).await;
            self.grow_cluster(3).await;
        }
    }

    /// Flips bits on up to three nodes, often after a burst of large batches for `topic`.
    async fn flip_bits(&self, topic: WorkloadTopic) {
        if !topic.is_internal() && self.scenario.chance(600) {
            client::send_burst(&self.scenario, topic).await;
        }
        for _ in 0..=self.scenario.below(3) {
            damage_file(&self.scenario, &self.choose_victim(), Fault::Flip).await;
        }
    }

    /// Restarts a node with an empty disk. Other faults often follow while it catches up.
    async fn lose_disk(&self, node: &ClusterNode) {
        let scenario = &self.scenario;
        self.maybe_wait_until_healthy().await;
        inject_fault(scenario, node, Fault::LoseDisk);
        if scenario.chance(250) {
            return scenario.start_later(node);
        }

        let has_large_data = scenario.notes.with(|notes| notes.has_large_data);
        if has_large_data {
            scenario.inflict_temporarily(node, SLOW_NETWORK);
        } else if scenario.chance(400) {
            scenario.inflict_temporarily(node, SLOW_DISK);
        }

        scenario.start(node);
        scenario.wait_until(HEALTH_WAIT_MAX, || !node.brokers().is_empty()).await;
        if scenario.chance(500) {
            scenario.wait_until(REQUEST_TIMEOUT, || node.is_serving()).await;
        }

        for _ in 0..scenario.below(3) {
            let extra_ms = if has_large_data { scenario.below(2000) } else { 0 };
            scenario
                .rt
                .sleep(scenario.random_duration(300) + Duration::from_millis(extra_ms))
                .await;

            let other = if scenario.chance(500) { node.clone() } else { self.choose_victim() };
            if scenario.chance(750) {
                restart(scenario, &other).await
            } else {
                scenario.inflict_temporarily(&other, Fault::CutOff)
            }
        }
    }

    /// Replaces the disk of each member as soon as the previous one is ready, and checks that a
    /// ready node has its records. Gives up if one isn't ready in time.
    async fn replace_all_disks(&self) {
        let scenario = &self.scenario;
        self.maybe_wait_until_healthy().await;
        for node in scenario.members() {
            inject_fault(scenario, &node, Fault::LoseDisk);
            if scenario.chance(500) {
                scenario.inflict_temporarily(&node, SLOW_DISK);
            }

            let sent_count = scenario.ledger.with(|ledger| ledger.records.len() as RecordId);
            scenario.start(&node);

            let deadline = scenario.rt.now() + HEALTH_WAIT_MAX;
            while node.unready_reason().is_some() {
                if scenario.rt.now() >= deadline {
                    return;
                }
                scenario.sleep_ms(10).await;
            }

            audit::check_ready(scenario, &node, sent_count);
        }
    }

    /// Backs up `node`, restores the latest backup or all of them, or does both. During a restore,
    /// the other nodes may lag or be down.
    async fn back_up_or_restore(&mut self, node: &ClusterNode) {
        let scenario = &self.scenario.clone();
        if self.backups.is_empty() || scenario.chance(400) {
            let is_stopped = scenario.chance(700);
            if is_stopped {
                end_process(scenario, node).await;
            }
            self.backups.extend(Backup::take(scenario, node));
            if !is_stopped && scenario.chance(700) {
                end_process(scenario, node).await;
            }

            scenario.start(node);
            scenario.wait_until(REQUEST_TIMEOUT, || node.is_serving()).await;
            scenario.sleep_ms(scenario.below(3000)).await;
            if scenario.chance(500) {
                return;
            }
        }

        let Some(backup) = self.backups.pop() else {
            return;
        };
        self.maybe_wait_until_healthy().await;

        let mut others = scenario.members();
        others.retain(|other| other.id != backup.node.id);
        if let Some(lagging) = scenario.pick(&others).filter(|_| scenario.chance(600)) {
            others.retain(|other| other.id != lagging.id);
            nemesis::cut_off(scenario, &[lagging]);
            scenario.sleep_ms(scenario.below(3000)).await;
            for other in others.iter().filter(|_| scenario.chance(800)) {
                restart(scenario, other).await;
            }
            nemesis::heal_links(scenario);
        }

        let kept_count = scenario.one_of([0, self.backups.len()]);
        for backup in self.backups.drain(kept_count..).chain([backup]) {
            backup.restore(scenario);
            scenario.start(&backup.node);
        }
    }
}
