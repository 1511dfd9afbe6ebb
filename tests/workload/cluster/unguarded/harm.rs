//! What the nemesis does to machines, disks, clocks and the network. Each fault that passes ends by a timer of its own,
//! so the next ones come on top of it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use corelog_base::{Monotonic, NodeId, TopicId};
use corelog_sim::{Simulated, Snapshot};

use super::audit;
use super::ledger::{Ledger, Nodes};
use super::machine::Machine;
use super::marks::topic_folder;
use super::scene::Scene;
use super::topics::{DAY_MS, Topic};
use crate::placement::DIR;

/// No fault that passes lasts longer.
pub(super) const FAULT_MS_MAX: u64 = 6_000;

/// A data directory as it was.
pub(super) struct Backup {
    pub machine: Machine,
    snapshot: Snapshot,

    disk: u64,
    taken: Monotonic,
    /// Members that have certainly heard a later start of the node, with their disks.
    witnesses: Vec<(NodeId, u64)>,
}

fn later(scene: &Scene, after: Duration, what: impl FnOnce(&Scene) + 'static) {
    let scene = scene.clone();
    scene.rt.clone().spawn(async move {
        scene.rt.sleep(after).await;
        what(&scene);
    });
}

/// Half of the faults last for seconds, longer than an election.
fn lasting(scene: &Scene) -> Duration {
    match scene.chance(500) {
        true => scene.any_time(FAULT_MS_MAX),
        false => Duration::from_millis(scene.below(FAULT_MS_MAX)),
    }
}

pub(super) fn start(scene: &Scene, machine: &Machine) {
    if machine.is_running() {
        return;
    }
    let cores = scene.chance(100).then(|| 1 + scene.below(3) as u16);
    machine
        .state
        .with(|state| state.cores = cores.unwrap_or(state.cores));
    scene.tell(format!("start {}", machine.id));
    scene.ledger.with(|ledger| {
        for partition in &mut ledger.partitions {
            partition.unlinked.remove(&machine.id);
        }
    });
    machine.start(&scene.machines_that(|other| other.id != machine.id));
}

pub(super) fn start_later(scene: &Scene, machine: &Machine) {
    let (machine, turn) = (machine.clone(), machine.state.with(|state| state.turn));
    later(scene, lasting(scene), move |scene| {
        if machine.state.with(|state| state.turn) == turn {
            start(scene, &machine);
        }
    });
}

/// By a kill, a power loss or a planned stop.
pub(super) async fn end(scene: &Scene, machine: &Machine) {
    let node = machine.id;
    match scene.below(4) {
        0 => {
            scene.tell(format!("power loss of {node}"));
            scene.notes.with(|notes| notes.power_losses += 1);
            // After other losses, the only copy of a record may be one that is not flushed yet.
            match scene.ledger.with(|ledger| ledger.wounded.is_empty()) {
                true => machine.lose_power(),
                false => audit::destroy(scene, machine, || machine.lose_power()),
            }
        }
        1 => {
            scene.tell(format!("stop {node}"));
            machine.stop(&scene.rt).await;
        }
        _ => kill(scene, machine),
    }
}

pub(super) fn kill(scene: &Scene, machine: &Machine) {
    scene.tell(format!("kill {}", machine.id));
    scene.notes.with(|notes| notes.kills += 1);
    machine.kill();
}

pub(super) fn cut_off(scene: &Scene, side: &[Machine]) {
    let side: Vec<usize> = side.iter().map(|machine| machine.host.index()).collect();
    scene.tell(format!("cut off {side:?}"));
    let count = scene.machines.len();
    scene.rt.sim().links(|links| links.split(count, &side));
}

pub(super) fn heal_network(scene: &Scene) {
    scene.tell("heal the network");
    scene.rt.sim().links(|links| links.heal());
}

/// Cuts these machines off from the others for a while.
pub(super) fn isolate(scene: &Scene, side: &[Machine]) {
    cut_off(scene, side);
    later(scene, lasting(scene), heal_network);
}

pub(super) fn pause(scene: &Scene, machine: &Machine) {
    let time = lasting(scene);
    scene.tell(format!("pause {} for {time:.3?}", machine.id));
    machine.host.pause(time);
}

/// Catching up takes long enough for other faults to come in between.
pub(super) fn slow_disk(scene: &Scene, machine: &Machine) {
    let (host, slowness) = (machine.host.clone(), 10 + scene.below(200) as u32);
    scene.tell(format!(
        "the disk of {} is {slowness} times slower",
        machine.id
    ));
    host.disk(|disk| disk.faults.slowness = slowness);
    later(scene, lasting(scene), move |_| {
        host.disk(|disk| disk.faults.slowness = 1)
    });
}

pub(super) fn slow_network(scene: &Scene, machine: &Machine) {
    let (to, bytes_per_second) = (machine.host.index(), (1 << 19) << scene.below(4));
    scene.tell(format!(
        "node {to} gets {bytes_per_second} bytes per second"
    ));
    scene.rt.sim().links(|links| {
        (0..scene.machines.len()).for_each(|from| links.slow(from, to, bytes_per_second));
    });
    later(scene, Duration::from_millis(FAULT_MS_MAX), heal_network);
}

pub(super) fn fill_disk(scene: &Scene, machine: &Machine) {
    let (host, node, free_bytes) = (machine.host.clone(), machine.id, scene.below(3) << 19);
    scene.tell(format!("the disk of {node} has {free_bytes} bytes free"));
    host.disk(|disk| {
        let used = disk
            .files()
            .into_iter()
            .map(|(_, bytes)| bytes.next_multiple_of(4096));
        disk.faults.capacity_bytes = Some(used.sum::<u64>() + free_bytes);
    });
    later(scene, lasting(scene), move |scene| {
        scene.tell(format!("the disk of {node} has room"));
        host.disk(|disk| disk.faults.capacity_bytes = None);
    });
}

pub(super) fn set_clock(scene: &Scene, machine: &Machine) {
    let skews = [
        0,
        8 * DAY_MS,
        8 * DAY_MS,
        400 * DAY_MS,
        -8 * DAY_MS,
        DAY_MS / 24,
    ];
    let skew_ms = scene.pick(&skews).unwrap_or(0);
    scene.tell(format!(
        "the clock of {} is {} h ahead",
        machine.id,
        skew_ms / 3_600_000
    ));
    machine.host.set_wall_skew(skew_ms);
    machine.state.with(|state| state.skew_ms = skew_ms);
    scene.look();
}

pub(super) fn lose_disk(scene: &Scene, machine: &Machine) {
    scene.tell(format!("node {} loses its disk", machine.id));
    audit::destroy(scene, machine, || {
        machine.wipe();
        scene.ledger.with(|ledger| {
            ledger.wound(machine.id);
            ledger.forget_disk(machine.id);
        });
    });
}

/// A file of some partition or of the metadata, or the folder of a journal. The node may be running.
pub(super) fn lose_file(scene: &Scene, machine: &Machine) {
    let files = machine.host.disk(|disk| disk.files());
    let ending = scene.pick(&["log", "log", "log", "map", "map", "map", "journal"]);
    let with = |ending: Option<&str>| -> Vec<PathBuf> {
        let paths = files.iter().map(|(path, _)| path.clone());
        paths
            .filter(|path| path.extension().and_then(|e| e.to_str()) == ending)
            .collect()
    };
    let aside = scene
        .pick(&with(Some("aside")))
        .filter(|_| scene.chance(700));
    let Some(mut path) = aside.or_else(|| scene.pick(&with(ending))) else {
        return;
    };
    let is_journal = path.starts_with(Path::new(DIR).join("journal"));
    if is_journal {
        kill(scene, machine);
        start_later(scene, machine);
        path.pop();
    }
    let is_later = |other: &PathBuf| other.parent() == path.parent() && *other > path;
    let logs = with(Some("log"));
    let is_open = machine.is_running() && logs.contains(&path) && !logs.iter().any(is_later);
    let is_hit = |topic: TopicId| is_journal || path.starts_with(topic_folder(topic));
    let hit: Vec<Topic> = Topic::ALL
        .into_iter()
        .filter(|t| is_hit(scene.key(*t).topic))
        .collect();
    scene.tell(format!(
        "node {} loses {} of {hit:?}",
        machine.id,
        path.display()
    ));
    audit::destroy(scene, machine, || {
        // The kill may have ended a removal of the same file.
        drop(machine.host.disk(|disk| disk.delete(&path)));
        scene.ledger.with(|ledger| {
            for topic in &hit {
                let partition = ledger.of(*topic);
                partition.quorum.corrupt.insert(machine.id);
                partition.unlinked.extend(is_open.then_some(machine.id));
            }
            if is_journal || hit.is_empty() {
                ledger.metadata.corrupt.insert(machine.id);
            }
        });
    });
}

impl Backup {
    /// Of a running node, this is the snapshot of a virtual machine's disk.
    pub(super) fn take(scene: &Scene, machine: &Machine) -> Option<Self> {
        if machine.is_blank() {
            return None;
        }
        scene.tell(format!("back up {}", machine.id));
        Some(Self {
            machine: machine.clone(),
            snapshot: machine.host.disk(|disk| disk.snapshot()),
            disk: machine.state.with(|state| state.disk),
            taken: scene.rt.now(),
            witnesses: Vec::new(),
        })
    }

    /// Waits until the node, which was started again after the backup, has been heard by the others for a while.
    pub(super) async fn find_witnesses(&mut self, scene: &Scene) {
        let machine = self.machine.clone();
        let hearing = || -> Vec<(NodeId, u64, u64)> {
            let hears = |other: &Machine| {
                let hears = |one: &Machine, node| one.broker().is_some_and(|b| b.can_reach(node));
                hears(other, machine.id) && hears(&machine, other.id)
            };
            let is_cut = |other: &Machine| {
                let (one, other) = (machine.host.index(), other.host.index());
                scene
                    .rt
                    .sim()
                    .links(|links| links.is_cut(one, other) || links.is_cut(other, one))
            };
            let others = scene
                .machines
                .iter()
                .filter(|other| other.id != machine.id && !is_cut(other) && hears(other));
            others
                .map(|o| o.state.with(|s| (o.id, s.disk, o.life())))
                .collect()
        };
        scene
            .wait_until(Duration::from_secs(5), || machine.is_serving())
            .await;
        let mut always = hearing();
        for _ in 0..30 {
            scene.sleep_ms(50).await;
            let now = hearing();
            always.retain(|witness| now.contains(witness));
        }
        self.witnesses = always
            .into_iter()
            .map(|(node, disk, _)| (node, disk))
            .collect();
    }

    /// Puts it in the place of the node's data directory, unless the cluster knows the node by another one since.
    /// `restored`: nodes that were restored before, and have forgotten what they had heard.
    pub(super) fn put_back(&self, scene: &Scene, restored: &Nodes) {
        let machine = &self.machine;
        if machine.state.with(|state| state.disk) != self.disk {
            return;
        }
        let has_heard = |other: &Machine| {
            let witness = (other.id, other.state.with(|state| state.disk));
            self.witnesses.contains(&witness) && !restored.contains(&other.id)
        };
        let mut others = scene.members();
        others.retain(|other| other.id != machine.id);
        // An old directory is noticed only by peers that have heard a later start.
        let is_noticed = !others.is_empty() && others.iter().all(has_heard);
        scene.tell(format!(
            "restore {}; certain to be noticed: {is_noticed}",
            machine.id
        ));
        audit::destroy(scene, machine, || {
            machine.kill();
            machine.host.disk(|disk| disk.restore(&self.snapshot));

            scene.ledger.with(|ledger| ledger.wound(machine.id));
        });
        if !is_noticed {
            scene.ledger.with(|ledger| self.excuse(ledger));
            super::recovery::metadata_went_back(scene);
        }
    }

    /// The node takes part with what it had. So all that was decided since may be decided otherwise.
    fn excuse(&self, ledger: &mut Ledger) {
        ledger.release(|record| record.sent + Duration::from_secs(2) >= self.taken);
        ledger.metadata.may_wait = true;
    }
}
