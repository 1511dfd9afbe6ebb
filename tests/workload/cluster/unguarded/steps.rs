//! Chooses and takes the steps of a run.
//!
//! Each seed enables only a few kinds of steps. So it reaches states that need several steps of one
//! kind, which an even mix of all kinds would seldom do.

use std::time::Duration;

use corelog_simkafka::{Command, NodeWish};

use super::backup::Backup;
use super::marks::RecordId;
use super::procedures::{
    SLOW_DISK, SLOW_NETWORK, WAIT_MAX, add_node, change_retention, damage_file, die, edit_file,
    end, reassign, recover, restart, restart_all, set_clock, set_replicas, stop_if_allowed,
};
use super::scene::{FAULT_MS_MAX, PATIENCE, Scene};
use super::topics::{File, Topic};
use super::{audit, client, groups, recovery, retention, rivals};
use crate::cluster::nemesis::{self, Fault, inflict};
use crate::cluster::node::Node;
use crate::cluster::operator;

/// A kind of fault or operator action. `sim --with` selects seeds by these names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind/*>StepKind*/ {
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
}

/// Each kind of step, with the number of seeds per thousand that enable it.
const KINDS/*>KINDS_PER_MILLE*/: &[(Kind, u64)] = &[
    (Kind::Restart, 450),
    (Kind::RestartAll, 200),
    (Kind::Passing(Fault::Split), 300),
    (Kind::Passing(Fault::Pause(1, FAULT_MS_MAX)), 100),
    (Kind::Passing(SLOW_DISK), 80),
    (Kind::Passing(SLOW_NETWORK), 80),
    (Kind::Passing(Fault::Lag), 150),
    (Kind::Passing(Fault::FullDisk(0, 0)), 100),
    (Kind::Passing(Fault::FullDisk(1, 2)), 80),
    (Kind::Passing(Fault::NameServer), 80),
    (Kind::Death, 100),
    (Kind::SmallDisk, 80),
    (Kind::Flip, 150),
    (Kind::LoseDisks, 80),
    (Kind::Renew, 150),
    (Kind::Finalize, 120),
    (Kind::MayStop, 60),
    (Kind::Clock, 150),
    (Kind::LoseDisk, 400),
    (Kind::ReplaceAllDisks, 80),
    (Kind::LoseFile, 250),
    (Kind::Restore, 150),
    (Kind::AddNode, 250),
    (Kind::RemoveNode, 200),
    (Kind::Replicas, 250),
    (Kind::Move, 200),
    (Kind::Retention, 250),
    (Kind::EditFile, 100),
    (Kind::Trim, 80),
    (Kind::Recover, 150),
    (Kind::RecoverAlone, 50),
];

/// How long a careful step waits in a healthy cluster: just longer than the ledger needs to rely on
/// its health.
const HEALTHY_WAIT_MS: u64 = 2600;

/// Chooses and takes the random faults and operator actions of one seed.
pub(super) struct Steps/*>StepRunner*/ {
    scenario: Scene,
    /// The kinds of steps that this seed has enabled.
    pub kinds: Vec<Kind>,
    /// The kinds whose turn has not come in this round.
    due/*>remaining_kinds*/: Vec<Kind>,
    /// Whether joining nodes may have another configuration file than the initial ones.
    do_files_differ/*>may_configs_differ*/: bool,
    /// The share of destructive steps that first wait for a healthy cluster.
    care/*>careful_per_mille*/: u64,
    /// The backups that were taken and not yet restored, the latest last.
    backups: Vec<Backup>,
    /// The number of nodes that formed the cluster.
    founders/*>initial_count*/: usize,
}

impl Steps {
    /// Creates a runner with a random choice of at least two kinds of steps.
    pub(super) fn draw/*>random*/(scenario: &Scene, initial_count: usize) -> Self {
        let mut kinds = Vec::new();
        while kinds.len() < 2 {
            let drawn = KINDS.iter().filter(|(_, per_mille)| scenario.chance(*per_mille));
            kinds = drawn.map(|(kind, _)| *kind).collect();
        }
        if scenario.mirror.is_some() {
            // Roles need the latest feature level. A move after a trim starts with a snapshot.
            kinds.retain(|kind| *kind != Kind::Finalize);
            kinds.extend([Kind::Trim, Kind::Move]);
        }
        Self {
            scenario: scenario.clone(),
            kinds,
            due: Vec::new(),
            do_files_differ: scenario.chance(500),
            care: scenario.pick(&[0, 500, 1000]).unwrap_or(0),
            backups: Vec::new(),
            founders: initial_count,
        }
    }

    /// Describes the cluster's size and the enabled kinds of steps. `sim --with` searches this
    /// text.
    pub(super) fn plan/*>describe_plan*/(&self) -> String {
        let initial_count = self.founders;
        let machine_count = self.scenario.nodes.len();
        let kinds = &self.kinds;
        format!("{initial_count} of {machine_count} machines form the cluster; {kinds:?}")
    }

    /// Takes the first backups, if the seed restores any. Usually grows a cluster of fewer than
    /// three nodes, at once or after a few steps.
    pub(super) async fn begin/*>take_initial_steps*/(&mut self) {
        let scenario = &self.scenario.clone();
        if self.kinds.contains(&Kind::Restore) {
            let chosen = scenario.nodes_that(|_| scenario.chance(500));
            self.backups
                .extend(chosen.iter().filter_map(|node| Backup::take(scenario, node)));
        }
        if self.founders < 3 && scenario.chance(900) {
            while scenario.chance(200) {
                self.take_one().await;
            }
            self.disturb();
            self.grow(3.max(scenario.nodes.len() - scenario.below(2) as usize))
                .await;
        }
    }

    /// Starts some of the seed's temporary faults, so that they overlap the next step. Otherwise
    /// the two would seldom coincide.
    fn disturb/*>start_overlapping_faults*/(&self) {
        for kind in &self.kinds {
            if let Kind::Passing(fault) = kind
                && self.scenario.chance(350)
            {
                self.scenario.for_long(&self.victim(), *fault);
            }
        }
    }

    /// Chooses the kind of the next step, and may start faults that overlap it. Each kind has at
    /// least one turn per round.
    fn next/*>next_kind*/(&mut self) -> Kind {
        if self.due.is_empty() {
            self.due.clone_from(&self.kinds);
        }
        let index = self.scenario.below(self.due.len() as u64) as usize;
        let kind = if self.scenario.chance(700) {
            self.due.remove(index)
        } else {
            self.due[index]
        };
        if !matches!(kind, Kind::Passing(_)) {
            self.disturb();
        }
        kind
    }

    /// Adds nodes until the cluster has `node_count`. Then gives most topics up to three replicas.
    async fn grow/*>grow_cluster*/(&self, node_count: usize) {
        let scenario = &self.scenario;
        for _ in scenario.members().len()..node_count {
            let file = scenario.pick(&File::ALL).filter(|_| self.do_files_differ);
            add_node(scenario, file.unwrap_or(File::Keeps)).await;
        }
        let topics: Vec<Topic> = Topic::ALL
            .into_iter()
            .filter(|_| scenario.chance(900))
            .collect();
        set_replicas(scenario, &topics, scenario.members().len().min(3)).await;
    }

    /// Returns a random member. The first one is preferred, because in a cluster that has grown it
    /// was once the only voter.
    fn victim/*>choose_victim*/(&self) -> Node {
        let scenario = &self.scenario;
        let members = self.scenario.members();
        let first = members.first().filter(|_| scenario.chance(300)).cloned();
        let victim = first.or_else(|| scenario.pick(&members));
        victim.expect("a cluster has a member")
    }

    /// Waits for a healthy cluster before a destructive step, as often as this seed is careful.
    async fn take_care/*>maybe_wait_until_healthy*/(&self) {
        if self.scenario.chance(self.care) {
            let scenario = &self.scenario;
            scenario.wait_until(WAIT_MAX, || scenario.is_well()).await;
            scenario.sleep_ms(HEALTHY_WAIT_MS).await;
        }
    }

    pub(super) async fn take_one/*>take_random_step*/(&mut self) {
        let kind = self.next();
        self.take(kind).await;
    }

    /// Takes one step of this kind, on a random member or topic.
    pub(super) async fn take/*>take_step*/(&mut self, kind: Kind) {
        let scenario = &self.scenario.clone();
        let topic = scenario.any_topic();
        let node = &self.victim();
        let members = scenario.members();
        match kind {
            Kind::Restart => restart(scenario, node).await,
            Kind::RestartAll => restart_all(scenario).await,
            Kind::Passing(fault) => scenario.for_a_while(node, fault),
            Kind::Death => die(scenario, node),
            Kind::SmallDisk => {
                inflict(scenario, node, Fault::SmallDisk(1100, 2000));
                client::burst(scenario, Topic::Renewed).await;
            }
            Kind::Clock => set_clock(scenario, node).await,
            Kind::Flip => self.flip(topic).await,
            Kind::LoseDisk => self.lose_disk(node).await,
            Kind::LoseDisks => {
                self.take_care().await;
                let count = members.len().min(scenario.one_of([1, 2, 2, 3]));
                rivals::lose_disks(scenario, &members[..count], self.founders).await;
            }
            Kind::ReplaceAllDisks => self.replace_all_disks().await,
            Kind::LoseFile => damage_file(scenario, node, Fault::LoseFile).await,
            Kind::Restore => self.restore(node).await,
            Kind::AddNode => self.grow(members.len() + 1).await,
            Kind::RemoveNode => operator::remove_node(scenario, node, members.len() - 1).await,
            Kind::Replicas => {
                let topics = scenario.one_of([&Topic::ALL[..], std::slice::from_ref(&topic)]);
                let count = 1 + scenario.below(members.len() as u64) as usize;
                set_replicas(scenario, topics, count).await;
            }
            Kind::Move if scenario.chance(600) => reassign(scenario, topic).await,
            Kind::Move => {
                let state = scenario.one_of([NodeWish::Drained, NodeWish::Drained, NodeWish::Active]);
                operator::run(scenario, Command::SetNode(node.id, state)).await;
            }
            Kind::Retention => change_retention(scenario).await,
            Kind::EditFile => edit_file(scenario, node).await,
            Kind::Trim => retention::trim(scenario, topic).await,
            Kind::Renew => {
                for _ in 0..=scenario.below(3) {
                    retention::renew(scenario).await;
                    groups::commit(scenario, Topic::Renewed).await;
                    scenario.sleep_ms(scenario.below(1500)).await;
                    groups::check(scenario, Topic::Renewed).await;
                }
            }
            Kind::Finalize => retention::consider_finalizing(scenario).await,
            Kind::MayStop => stop_if_allowed(scenario, node).await,
            Kind::Recover => recover(scenario, node).await,
            Kind::RecoverAlone => self.recover_alone().await,
        }
    }

    /// Reduces the cluster to one node with `log recover`, and grows it to three again.
    async fn recover_alone(&self) {
        let scenario = &self.scenario;
        if scenario.members().len() > 1 && recovery::recover_alone(scenario).await {
            scenario
                .wait_until(PATIENCE, || scenario.any_serving().is_some())
                .await;
            self.grow(3).await;
        }
    }

    /// Flips bits on up to three nodes, often after a burst of large batches for `topic`.
    async fn flip/*>flip_bits*/(&self, topic: Topic) {
        if !topic.is_internal() && self.scenario.chance(600) {
            client::burst(&self.scenario, topic).await;
        }
        for _ in 0..=self.scenario.below(3) {
            damage_file(&self.scenario, &self.victim(), Fault::Flip).await;
        }
    }

    /// Restarts a node with an empty disk. Other faults often follow while it catches up.
    async fn lose_disk(&self, node: &Node) {
        let scenario = &self.scenario;
        self.take_care().await;
        inflict(scenario, node, Fault::LoseDisk);
        if scenario.chance(250) {
            return scenario.start_later(node);
        }
        let has_large_data = scenario.notes.with(|notes| notes.is_heavy);
        if has_large_data {
            scenario.for_a_while(node, SLOW_NETWORK);
        } else if scenario.chance(400) {
            scenario.for_a_while(node, SLOW_DISK);
        }
        scenario.start(node);
        scenario
            .wait_until(WAIT_MAX, || !node.brokers().is_empty())
            .await;
        if scenario.chance(500) {
            scenario.wait_until(PATIENCE, || node.is_serving()).await;
        }
        for _ in 0..scenario.below(3) {
            let extra_ms = if has_large_data { scenario.below(2000) } else { 0 };
            scenario
                .rt
                .sleep(scenario.any_time(300) + Duration::from_millis(extra_ms))
                .await;
            let other = if scenario.chance(500) {
                node.clone()
            } else {
                self.victim()
            };
            if scenario.chance(750) {
                restart(scenario, &other).await
            } else {
                scenario.for_a_while(&other, Fault::CutOff)
            }
        }
    }

    /// Replaces the disk of each member as soon as the previous one is ready, and checks that a
    /// ready node has its records. Gives up if one isn't ready in time.
    async fn replace_all_disks(&self) {
        let scenario = &self.scenario;
        self.take_care().await;
        for node in scenario.members() {
            inflict(scenario, &node, Fault::LoseDisk);
            if scenario.chance(500) {
                scenario.for_a_while(&node, SLOW_DISK);
            }
            let sent_count = scenario.ledger.with(|ledger| ledger.records.len() as RecordId);
            scenario.start(&node);
            let deadline = scenario.rt.now() + WAIT_MAX;
            while node.unready().is_some() {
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
    async fn restore/*>back_up_or_restore*/(&mut self, node: &Node) {
        let scenario = &self.scenario.clone();
        if self.backups.is_empty() || scenario.chance(400) {
            let is_stopped = scenario.chance(700);
            if is_stopped {
                end(scenario, node).await;
            }
            self.backups.extend(Backup::take(scenario, node));
            if !is_stopped && scenario.chance(700) {
                end(scenario, node).await;
            }
            scenario.start(node);
            scenario.wait_until(PATIENCE, || node.is_serving()).await;
            scenario.sleep_ms(scenario.below(3000)).await;
            if scenario.chance(500) {
                return;
            }
        }
        let Some(backup) = self.backups.pop() else {
            return;
        };
        self.take_care().await;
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
            backup.put_back(scenario);
            scenario.start(&backup.node);
        }
    }
}
