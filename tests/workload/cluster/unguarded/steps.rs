//! The steps of a run. Each seed draws a few kinds, and takes only these: so what needs several steps of the same kind
//! comes about, which an even mix of all kinds would seldom give.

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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Restart,
    RestartAll,
    /// It ends by itself.
    Passing(Fault),
    /// A machine is gone until the verdict.
    Death,
    SmallDisk,
    Clock,
    Flip,
    LoseDisk,
    /// At once.
    LoseDisks,
    /// One after the other, as an orchestrator does.
    ReplaceAllDisks,
    LoseFile,
    Restore,
    AddNode,
    RemoveNode,
    Replicas,
    Move,
    Retention,
    EditFile,
    Trim,
    Renew,
    Finalize,
    MayStop,
    /// Nodes go down, and `cluster recover` gives them up.
    Recover,
    RecoverAlone,
}

/// Each kind, and in how many of a thousand seeds it occurs.
const KINDS: &[(Kind, u64)] = &[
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

pub(super) struct Steps {
    scene: Scene,
    pub kinds: Vec<Kind>,
    /// The kinds whose turn has not come in this round.
    due: Vec<Kind>,
    /// Machines that join may have another file than the founders.
    do_files_differ: bool,
    /// Of a thousand destructive steps, so many wait for good health first.
    care: u64,
    backups: Vec<Backup>,
    founders: usize,
}

impl Steps {
    pub(super) fn draw(scene: &Scene, founders: usize) -> Self {
        let mut kinds = Vec::new();
        while kinds.len() < 2 {
            let drawn = KINDS.iter().filter(|(_, share)| scene.chance(*share));
            kinds = drawn.map(|(kind, _)| *kind).collect();
        }
        if scene.mirror.is_some() {
            // Roles need the latest feature level. A move after a trim starts with a snapshot.
            kinds.retain(|kind| *kind != Kind::Finalize);
            kinds.extend([Kind::Trim, Kind::Move]);
        }
        Self {
            scene: scene.clone(),
            kinds,
            due: Vec::new(),
            do_files_differ: scene.chance(500),
            care: scene.pick(&[0, 500, 1000]).unwrap_or(0),
            backups: Vec::new(),
            founders,
        }
    }

    pub(super) fn plan(&self) -> String {
        let founders = self.founders;
        let count = self.scene.nodes.len();
        let kinds = &self.kinds;
        format!("{founders} of {count} machines form the cluster; {kinds:?}")
    }

    /// The founders may be backed up, and a small cluster mostly grows, at once or after a few steps.
    pub(super) async fn begin(&mut self) {
        let scene = &self.scene.clone();
        if self.kinds.contains(&Kind::Restore) {
            let chosen = scene.nodes_that(|_| scene.chance(500));
            self.backups
                .extend(chosen.iter().filter_map(|node| Backup::take(scene, node)));
        }
        if self.founders < 3 && scene.chance(900) {
            while scene.chance(200) {
                self.take_one().await;
            }
            self.disturb();
            self.grow(3.max(scene.nodes.len() - scene.below(2) as usize))
                .await;
        }
    }

    /// Each passing fault of this seed may last through the next step. Otherwise the two would seldom meet.
    fn disturb(&self) {
        for kind in &self.kinds {
            if let Kind::Passing(fault) = kind
                && self.scene.chance(350)
            {
                self.scene.for_long(&self.victim(), *fault);
            }
        }
    }

    /// Each kind has its turn, and may have it several times.
    fn next(&mut self) -> Kind {
        if self.due.is_empty() {
            self.due.clone_from(&self.kinds);
        }
        let at = self.scene.below(self.due.len() as u64) as usize;
        let kind = if self.scene.chance(700) {
            self.due.remove(at)
        } else {
            self.due[at]
        };
        if !matches!(kind, Kind::Passing(_)) {
            self.disturb();
        }
        kind
    }

    /// Adds nodes until there are so many. Most topics get up to three replicas then.
    async fn grow(&self, count: usize) {
        let scene = &self.scene;
        for _ in scene.members().len()..count {
            let file = scene.pick(&File::ALL).filter(|_| self.do_files_differ);
            add_node(scene, file.unwrap_or(File::Keeps)).await;
        }
        let topics: Vec<Topic> = Topic::ALL
            .into_iter()
            .filter(|_| scene.chance(900))
            .collect();
        set_replicas(scene, &topics, scene.members().len().min(3)).await;
    }

    /// The first node is hit more often than the others: in a cluster that has grown, it was once the only voter.
    fn victim(&self) -> Node {
        let scene = &self.scene;
        let members = self.scene.members();
        let first = members.first().filter(|_| scene.chance(300)).cloned();
        let victim = first.or_else(|| scene.pick(&members));
        victim.expect("a cluster has a member")
    }

    async fn take_care(&self) {
        if self.scene.chance(self.care) {
            let scene = &self.scene;
            scene.wait_until(WAIT_MAX, || scene.is_well()).await;
            // The ledger believes good health only after a while.
            scene.sleep_ms(2600).await;
        }
    }

    pub(super) async fn take_one(&mut self) {
        let kind = self.next();
        self.take(kind).await;
    }

    pub(super) async fn take(&mut self, kind: Kind) {
        let scene = &self.scene.clone();
        let topic = scene.any_topic();
        let machine = &self.victim();
        let members = scene.members();
        match kind {
            Kind::Restart => restart(scene, machine).await,
            Kind::RestartAll => restart_all(scene).await,
            Kind::Passing(fault) => scene.for_a_while(machine, fault),
            Kind::Death => die(scene, machine),
            Kind::SmallDisk => {
                inflict(scene, machine, Fault::SmallDisk(1100, 2000));
                client::burst(scene, Topic::Renewed).await;
            }
            Kind::Clock => set_clock(scene, machine).await,
            Kind::Flip => self.flip(topic).await,
            Kind::LoseDisk => self.lose_disk(machine).await,
            Kind::LoseDisks => {
                self.take_care().await;
                rivals::lose_disks(
                    scene,
                    &members[..members.len().min(scene.one_of([1, 2, 2, 3]))],
                    self.founders,
                )
                .await;
            }
            Kind::ReplaceAllDisks => self.replace_all_disks().await,
            Kind::LoseFile => damage_file(scene, machine, Fault::LoseFile).await,
            Kind::Restore => self.restore(machine).await,
            Kind::AddNode => self.grow(members.len() + 1).await,
            Kind::RemoveNode => operator::remove_node(scene, machine, members.len() - 1).await,
            Kind::Replicas => {
                let topics = scene.one_of([&Topic::ALL[..], std::slice::from_ref(&topic)]);
                set_replicas(
                    scene,
                    topics,
                    1 + scene.below(members.len() as u64) as usize,
                )
                .await;
            }
            Kind::Move if scene.chance(600) => reassign(scene, topic).await,
            Kind::Move => {
                let wish = scene.one_of([NodeWish::Drained, NodeWish::Drained, NodeWish::Active]);
                operator::run(scene, Command::SetNode(machine.id, wish)).await;
            }
            Kind::Retention => change_retention(scene).await,
            Kind::EditFile => edit_file(scene, machine).await,
            Kind::Trim => retention::trim(scene, topic).await,
            Kind::Renew => {
                for _ in 0..=scene.below(3) {
                    retention::renew(scene).await;
                    groups::commit(scene, Topic::Renewed).await;
                    scene.sleep_ms(scene.below(1500)).await;
                    groups::check(scene, Topic::Renewed).await;
                }
            }
            Kind::Finalize => retention::consider_finalizing(scene).await,
            Kind::MayStop => stop_if_allowed(scene, machine).await,
            Kind::Recover => recover(scene, machine).await,
            Kind::RecoverAlone => self.recover_alone().await,
        }
    }

    async fn recover_alone(&self) {
        let scene = &self.scene;
        if scene.members().len() > 1 && recovery::recover_alone(scene).await {
            scene
                .wait_until(PATIENCE, || scene.any_serving().is_some())
                .await;
            self.grow(3).await;
        }
    }

    /// Bits flip on up to three nodes, often while the newest batches are large.
    async fn flip(&self, topic: Topic) {
        if !topic.is_internal() && self.scene.chance(600) {
            client::burst(&self.scene, topic).await;
        }
        for _ in 0..=self.scene.below(3) {
            damage_file(&self.scene, &self.victim(), Fault::Flip).await;
        }
    }

    /// Mostly something else happens while the node catches up.
    async fn lose_disk(&self, machine: &Node) {
        let scene = &self.scene;
        self.take_care().await;
        inflict(scene, machine, Fault::LoseDisk);
        if scene.chance(250) {
            return scene.start_later(machine);
        }
        let is_heavy = scene.notes.with(|notes| notes.is_heavy);
        if is_heavy {
            scene.for_a_while(machine, SLOW_NETWORK);
        } else if scene.chance(400) {
            scene.for_a_while(machine, SLOW_DISK);
        }
        scene.start(machine);
        scene
            .wait_until(WAIT_MAX, || !machine.brokers().is_empty())
            .await;
        if scene.chance(500) {
            scene.wait_until(PATIENCE, || machine.is_serving()).await;
        }
        for _ in 0..scene.below(3) {
            let longer_ms = if is_heavy { scene.below(2000) } else { 0 };
            scene
                .rt
                .sleep(scene.any_time(300) + Duration::from_millis(longer_ms))
                .await;
            let other = if scene.chance(500) {
                machine.clone()
            } else {
                self.victim()
            };
            if scene.chance(750) {
                restart(scene, &other).await
            } else {
                scene.for_a_while(&other, Fault::CutOff)
            }
        }
    }

    async fn replace_all_disks(&self) {
        let scene = &self.scene;
        self.take_care().await;
        for machine in scene.members() {
            inflict(scene, &machine, Fault::LoseDisk);
            if scene.chance(500) {
                scene.for_a_while(&machine, SLOW_DISK);
            }
            let sent = scene.ledger.with(|ledger| ledger.records.len() as RecordId);
            scene.start(&machine);
            let end = scene.rt.now() + WAIT_MAX;
            while machine.unready().is_some() {
                if scene.rt.now() >= end {
                    return;
                }
                scene.sleep_ms(10).await;
            }
            audit::check_ready(scene, &machine, sent);
        }
    }

    /// Takes a backup, or puts one back, or all. Then the other nodes may lag or be away.
    async fn restore(&mut self, machine: &Node) {
        let scene = &self.scene.clone();
        if self.backups.is_empty() || scene.chance(400) {
            let is_stopped = scene.chance(700);
            if is_stopped {
                end(scene, machine).await;
            }
            self.backups.extend(Backup::take(scene, machine));
            if !is_stopped && scene.chance(700) {
                end(scene, machine).await;
            }
            scene.start(machine);
            scene.wait_until(PATIENCE, || machine.is_serving()).await;
            scene.sleep_ms(scene.below(3000)).await;
            if scene.chance(500) {
                return;
            }
        }
        let Some(backup) = self.backups.pop() else {
            return;
        };
        self.take_care().await;
        let mut others = scene.members();
        others.retain(|other| other.id != backup.node.id);
        if let Some(lagging) = scene.pick(&others).filter(|_| scene.chance(600)) {
            others.retain(|other| other.id != lagging.id);
            nemesis::cut_off(scene, &[lagging]);
            scene.sleep_ms(scene.below(3000)).await;
            for other in others.iter().filter(|_| scene.chance(800)) {
                restart(scene, other).await;
            }
            nemesis::heal_links(scene);
        }
        let kept = scene.one_of([0, self.backups.len()]);
        for backup in self.backups.drain(kept..).chain([backup]) {
            backup.put_back(scene);
            scene.start(&backup.node);
        }
    }
}
