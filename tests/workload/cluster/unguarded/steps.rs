//! The steps of a run. Each seed draws a few kinds, and takes only these: so what needs several steps of the same kind
//! comes about, which an even mix of all kinds would seldom give.

use std::time::Duration;

use corelog_cluster::NodeState;

use super::harm::{self, Backup};
use super::ledger::Nodes;
use super::machine::{Machine, PATIENCE};
use super::marks::RecordId;
use super::scene::Scene;
use super::topics::{File, Topic};
use super::{audit, operator, recovery};

/// A careful operator waits at most so long for good health, and an orchestrator for `/ready`.
const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Restart,
    RestartAll,
    Split,
    Pause,
    Slowness,
    FullDisk,
    Clock,
    LoseDisk,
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
    /// Nodes go down, and `cluster recover` gives them up.
    Recover,
    RecoverAlone,
}

/// Each kind, and in how many of a thousand seeds it occurs.
const KINDS: [(Kind, u64); 20] = [
    (Kind::Restart, 450),
    (Kind::RestartAll, 200),
    (Kind::Split, 300),
    (Kind::Pause, 100),
    (Kind::Slowness, 150),
    (Kind::FullDisk, 120),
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
    /// Machines that join may have another file than the founders.
    do_files_differ: bool,
    /// Of a thousand destructive steps, so many wait for good health first.
    care: u64,
    backup: Option<Backup>,
    restored: Nodes,
}

impl Steps {
    pub(super) fn draw(scene: &Scene) -> Self {
        let mut kinds = Vec::new();
        while kinds.len() < 2 {
            let drawn = KINDS.iter().filter(|(_, share)| scene.chance(*share));
            kinds = drawn.map(|(kind, _)| *kind).collect();
        }
        Self {
            scene: scene.clone(),
            kinds,
            do_files_differ: scene.chance(150),
            care: scene.pick(&[0, 500, 1000]).unwrap_or(0),
            backup: None,
            restored: Nodes::new(),
        }
    }

    /// Adds nodes until there are so many. Most topics get up to three replicas then.
    pub(super) async fn grow(&self, count: usize) {
        let scene = &self.scene;
        for _ in scene.members().len()..count {
            let file = scene.pick(&File::ALL).filter(|_| self.do_files_differ);
            operator::add_node(scene, file.unwrap_or(File::Keeps)).await;
        }
        let topics: Vec<Topic> = Topic::ALL
            .into_iter()
            .filter(|_| scene.chance(900))
            .collect();
        operator::set_replicas(scene, &topics, scene.members().len().min(3)).await;
    }

    /// The first node is hit more often than the others: in a cluster that has grown, it was once the only voter.
    fn victim(&self) -> Machine {
        let (scene, members) = (&self.scene, self.scene.members());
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
        let scene = &self.scene.clone();
        let kind = scene.pick(&self.kinds).expect("two were drawn");
        let topic = scene.pick(&Topic::ALL).expect("there are five");
        let machine = &self.victim();
        match kind {
            Kind::Restart => restart(scene, machine).await,
            Kind::RestartAll => restart_all(scene).await,
            Kind::Split => harm::isolate(scene, &scene.machines_that(|_| scene.chance(400))),
            Kind::Pause => harm::pause(scene, machine),
            Kind::Slowness if scene.chance(500) => harm::slow_disk(scene, machine),
            Kind::Slowness => harm::slow_network(scene, machine),
            Kind::FullDisk => harm::fill_disk(scene, machine),
            Kind::Clock => {
                harm::set_clock(scene, machine);
                if scene.chance(700) {
                    restart(scene, machine).await;
                }
            }
            Kind::LoseDisk => self.lose_disk(machine).await,
            Kind::ReplaceAllDisks => self.replace_all_disks().await,
            Kind::LoseFile => {
                let is_stopped = scene.chance(600);
                if is_stopped {
                    restart(scene, machine).await;
                }
                harm::lose_file(scene, machine);
            }
            Kind::Restore => self.restore(machine).await,
            Kind::AddNode => self.grow(scene.members().len() + 1).await,
            Kind::RemoveNode => operator::remove_node(scene, machine.id).await,
            Kind::Replicas => {
                let count = 1 + scene.below(scene.members().len() as u64) as usize;
                let topics = if scene.chance(500) {
                    &Topic::ALL[..]
                } else {
                    &[topic]
                };
                operator::set_replicas(scene, topics, count).await;
            }
            Kind::Move if scene.chance(600) => operator::reassign(scene, topic).await,
            Kind::Move => {
                let state = if scene.chance(600) {
                    NodeState::Draining
                } else {
                    NodeState::Active
                };
                operator::set_state(scene, machine.id, state).await;
            }
            Kind::Retention => change_retention(scene).await,
            Kind::EditFile => {
                let file = scene.pick(&File::ALL).expect("there are four");
                operator::edit_file(scene, machine, file).await;
            }
            Kind::Trim => operator::trim(scene, topic).await,
            Kind::Recover => recover(scene, machine).await,
            Kind::RecoverAlone => {
                if scene.members().len() > 1 && recovery::recover_alone(scene).await {
                    scene
                        .wait_until(PATIENCE, || scene.any_serving().is_some())
                        .await;
                    self.grow(3).await;
                }
            }
        }
    }

    /// Mostly something else happens while the node catches up.
    async fn lose_disk(&self, machine: &Machine) {
        let scene = &self.scene;
        self.take_care().await;
        harm::lose_disk(scene, machine);
        if scene.chance(250) {
            return harm::start_later(scene, machine);
        }
        let is_heavy = scene.notes.with(|notes| notes.is_heavy);
        if is_heavy {
            harm::slow_network(scene, machine);
        } else if scene.chance(400) {
            harm::slow_disk(scene, machine);
        }
        harm::start(scene, machine);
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
            match scene.chance(750) {
                true => restart(scene, &other).await,
                false => harm::isolate(scene, &[other]),
            }
        }
    }

    async fn replace_all_disks(&self) {
        let scene = &self.scene;
        self.take_care().await;
        for machine in scene.members() {
            harm::lose_disk(scene, &machine);
            if scene.chance(500) {
                harm::slow_disk(scene, &machine);
            }
            let sent = scene.ledger.with(|ledger| ledger.records.len() as RecordId);
            harm::start(scene, &machine);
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

    /// Takes a backup, or puts the last one back. Then the other nodes may lag or be away.
    async fn restore(&mut self, machine: &Machine) {
        let scene = &self.scene.clone();
        if self.backup.is_none() || scene.chance(300) {
            let is_stopped = scene.chance(700);
            if is_stopped {
                harm::end(scene, machine).await;
            }
            self.backup = Backup::take(scene, machine);
            if !is_stopped && scene.chance(700) {
                harm::end(scene, machine).await;
            }
            let is_restarted = !machine.is_running();
            harm::start(scene, machine);
            if let Some(backup) = self.backup.as_mut().filter(|_| is_restarted) {
                backup.find_witnesses(scene).await;
            }
        }
        let Some(backup) = self.backup.take_if(|_| scene.chance(700)) else {
            return;
        };
        self.take_care().await;
        let mut others = scene.members();
        others.retain(|other| other.id != backup.machine.id);
        if let Some(lagging) = scene.pick(&others).filter(|_| scene.chance(600)) {
            others.retain(|other| other.id != lagging.id);
            harm::cut_off(scene, &[lagging]);
            scene.sleep_ms(scene.below(3000)).await;
            for other in others.iter().filter(|_| scene.chance(800)) {
                restart(scene, other).await;
            }
            harm::heal_network(scene);
        }
        backup.put_back(scene, &self.restored);
        self.restored.insert(backup.machine.id);
        harm::start(scene, &backup.machine);
    }
}

async fn restart(scene: &Scene, machine: &Machine) {
    harm::end(scene, machine).await;
    harm::start_later(scene, machine);
}

/// The nodes come back one by one, so the first ones run without a quorum.
async fn restart_all(scene: &Scene) {
    let members = scene.members();
    for machine in &members {
        harm::end(scene, machine).await;
    }
    for machine in &members {
        harm::start_later(scene, machine);
    }
}

/// A retention is lowered and lifted again. Some nodes may not hear of the latter, or start before a quorum is there.
async fn change_retention(scene: &Scene) {
    if scene.chance(300) {
        operator::reassign(scene, Topic::Altered).await;
    }
    operator::lower_retention(scene).await;
    scene.sleep_ms(scene.below(2000)).await;
    let replicas = scene
        .ledger
        .with(|l| l.of(Topic::Altered).assignment.replicas.clone());
    let mut majority = scene.machines_that(|machine| replicas.contains(&machine.id));
    majority.truncate(replicas.len() / 2 + 1);
    let is_cut = scene.chance(400);
    if is_cut {
        harm::cut_off(scene, &majority);
    } else if scene.chance(500) {
        // A start settles the metadata, with the lower retention in it.
        for machine in &majority {
            harm::end(scene, machine).await;
            harm::start(scene, machine);
            scene.wait_until(PATIENCE, || machine.is_serving()).await;
        }
    }
    for _ in 0..3 {
        if operator::lift_retention(scene).await {
            break;
        }
    }
    scene.sleep_ms(scene.below(5000)).await;
    if is_cut {
        harm::heal_network(scene);
    } else if scene.chance(500) {
        restart_all(scene).await;
    }
}

async fn recover(scene: &Scene, first: &Machine) {
    let mut others = scene.members();
    others.retain(|other| other.id != first.id);
    let lagging = scene.pick(&others).filter(|_| scene.chance(500));
    if let Some(lagging) = &lagging {
        others.retain(|other| other.id != lagging.id);
        harm::kill(scene, lagging);
        scene.sleep_ms(scene.below(3000)).await;
    }
    let lost = scene.machines_that(|m| m.id == first.id || m.is_running() && scene.chance(200));
    for machine in &lost {
        match scene.chance(400) {
            true => harm::lose_disk(scene, machine),
            false => harm::kill(scene, machine),
        }
        // No timer of an earlier fault starts it meanwhile.
        machine.state.with(|state| state.turn += 1);
    }
    // The replica that has most may be corrupt.
    if let Some(corrupt) = scene.pick(&others).filter(|_| scene.chance(400)) {
        harm::end(scene, &corrupt).await;
        (0..3).for_each(|_| harm::lose_file(scene, &corrupt));
        harm::start(scene, &corrupt);
    }
    lagging.inspect(|lagging| harm::start(scene, lagging));
    scene.sleep_ms(2000 + scene.below(2000)).await;
    if recovery::has_controller(scene).await {
        for topic in Topic::ALL {
            recovery::recover_partition(scene, topic).await;
        }
    }
    for machine in &lost {
        if scene.chance(300) {
            operator::remove_node(scene, machine.id).await;
        }
        harm::start_later(scene, machine);
    }
}
