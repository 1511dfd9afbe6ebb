//! Each fault of processes, disks, clocks and the network. A workload lists those that it permits, and has a [`Checker`].

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corelog_sim::{DiskFaults, Simulated, Weather};

use super::node::Node;
use super::testbed::Testbed;

pub(super) const DAY_MS: i64 = 24 * 3_600_000;

/// What happens to one node. A pair of numbers is the least and the most of what is drawn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Its process is gone, and its kernel says so.
    Kill,
    /// Its machine says nothing, and what was not flushed may be gone.
    PowerLoss,
    /// Its process stands still once, for so many milliseconds.
    Pause(u64, u64),
    /// Its process stands still for three quarters of the time.
    Stutter,
    /// Its wall clock jumps: by a little, by days, or back to the right time.
    Clock {
        days_max: i64,
    },
    /// Each operation of its disk takes so many times as long.
    SlowDisk(u64, u64),
    /// Another program takes all free space of its disk but so many halves of the reserve, again and again.
    FullDisk(u64, u64),
    /// Its disk has room for so many KiB more.
    SmallDisk(u64, u64),
    LoseDisk,
    /// A file of a log, or the folder of a journal.
    LoseFile,
    /// One bit of a segment or a map.
    Flip,
    /// One bit in each fifth segment.
    Rot,
    /// Its connections to other nodes carry so many KiB per second.
    SlowNetwork(u64, u64),
    /// It hears one other node, or all, up to a second late.
    Lag,
    /// Its connections to one other node are reset.
    Reset,
    /// It and one other node don't hear each other.
    LinkCut,
    /// One direction between it and one other node is cut.
    LinkCutOneWay,
    /// One direction between it and all other nodes is cut.
    CutOffOneWay,
    /// Only clients reach it.
    CutOff,
    /// Of all nodes: any of them are cut off from the rest.
    Split,
    /// Of all nodes: packets are lost and late.
    Weather,
    /// Of all nodes: no name is resolved.
    NameServer,
}

/// What a fault is about to destroy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Damage<'a> {
    Process,
    Unflushed,
    Disk,
    File(&'a Path),
    /// A bit of the byte at this position.
    Bit(&'a Path, u64),
}

pub(super) trait Checker: Deref<Target = Testbed> {
    /// Calls `inflict`, unless the workload's fault model forbids it, and notes what is not owed any more.
    fn damage(&self, node: &Node, damage: Damage<'_>, inflict: &dyn Fn());
}

/// A workload in which all is owed, whatever its faults destroy.
impl Checker for &Testbed {
    fn damage(&self, _: &Node, _: Damage<'_>, inflict: &dyn Fn()) {
        inflict();
    }
}

/// The fault lasts until [`cure`] or [`heal`]. Neither starts a node.
pub(super) fn inflict(bed: &dyn Checker, node: &Node, fault: Fault) {
    let draw = |least: u64, most: u64| {
        let drawn = least + bed.below(most - least + 1);
        bed.tell(format!("{fault:?} of {}: {drawn}", node.id));
        drawn
    };
    match fault {
        Fault::Kill => destroy(bed, node, Damage::Process),
        Fault::PowerLoss => destroy(bed, node, Damage::Unflushed),
        Fault::LoseDisk => destroy(bed, node, Damage::Disk),
        Fault::LoseFile => lose_file(bed, node),
        Fault::Flip => flip(bed, node),
        Fault::Rot => {
            for (path, bytes) in files(node, "log") {
                if bytes > 0 && bed.chance(200) {
                    destroy(bed, node, Damage::Bit(&path, bed.below(bytes)));
                }
            }
        }
        Fault::Pause(least, most) => {
            bed.harm.with(|harm| harm.pauses += 1);
            node.host.pause(Duration::from_millis(draw(least, most)));
        }
        Fault::Stutter => {
            bed.tell(format!("Stutter of {}", node.id));
            repeat(bed, node, 400, |node| {
                node.host.pause(Duration::from_millis(300))
            });
        }
        Fault::Clock { days_max } => set_clock(bed, node, days_max),
        Fault::SlowDisk(least, most) => {
            let slowness = draw(least, most) as u32;
            node.host.disk(|disk| disk.faults.slowness = slowness);
        }
        Fault::FullDisk(least, most) => {
            let free_bytes = draw(least, most) << 19;
            repeat(bed, node, 1000, move |node| take_space(node, free_bytes));
        }
        Fault::SmallDisk(least, most) => {
            let free_bytes = draw(least, most) << 10;
            take_space(node, free_bytes);
        }
        Fault::SlowNetwork(least, most) => {
            let pace = draw(least, most) << 10;
            let own = node.host.index();
            for other in bed.others(node).iter().map(|other| other.host.index()) {
                bed.links(|links| links.slow(own, other, pace));
                bed.links(|links| links.slow(other, own, pace));
            }
        }
        Fault::Split => cut_off(bed, &bed.nodes_that(|_| bed.chance(400))),
        Fault::Weather => change_weather(bed),
        Fault::NameServer => {
            let timeout = Duration::from_millis(draw(0, 2000));
            bed.rt.sim().names(|names| names.outage = Some(timeout));
        }
        Fault::Lag
        | Fault::Reset
        | Fault::LinkCut
        | Fault::LinkCutOneWay
        | Fault::CutOffOneWay
        | Fault::CutOff => harm_links(bed, node, fault),
    }
}

/// Another program takes all but so many bytes. With its files, the file system is large enough for a node.
fn take_space(node: &Node, free_bytes: u64) {
    node.host.disk(|disk| {
        disk.shrink(free_bytes);
        disk.faults.foreign_bytes = disk.faults.foreign_bytes.max(2 << 20);
    });
}

/// Ends a fault that lasts. That of a link heals all links.
pub(super) fn cure(bed: &Testbed, node: &Node, fault: Fault) {
    match fault {
        Fault::SlowDisk(..) => node.host.disk(|disk| disk.faults.slowness = 1),
        Fault::FullDisk(..) | Fault::SmallDisk(..) | Fault::Stutter => {
            bed.tell(format!("the disk of {} has room", node.id));
            node.setup.with(|setup| setup.cures += 1);
            node.host.disk(|disk| disk.faults.capacity_bytes = None);
        }
        Fault::Clock { .. } => skew_clock(bed, node, 0),
        Fault::Weather => bed.links(|links| links.weather = Weather::default()),
        Fault::NameServer => bed.rt.sim().names(|names| names.outage = None),
        Fault::SlowNetwork(..)
        | Fault::Lag
        | Fault::LinkCut
        | Fault::LinkCutOneWay
        | Fault::CutOffOneWay
        | Fault::CutOff
        | Fault::Split => heal_links(bed),
        _ => {}
    }
}

pub(super) fn heal_links(bed: &Testbed) {
    bed.tell("heal the network");
    bed.links(|links| links.heal());
}

/// Ends all faults that last, but for wrong clocks.
pub(super) fn heal(bed: &Testbed) {
    heal_links(bed);
    bed.links(|links| links.weather = Weather::default());
    bed.rt.sim().names(|names| names.outage = None);
    for node in bed.nodes.iter() {
        node.setup.with(|setup| setup.cures += 1);
        node.host.disk(|disk| {
            disk.faults = DiskFaults {
                forgets_flushes: disk.faults.forgets_flushes,
                ..DiskFaults::default()
            };
        });
    }
}

pub(super) fn cut_off(bed: &Testbed, side: &[Node]) {
    let side: Vec<usize> = side.iter().map(|node| node.host.index()).collect();
    bed.tell(format!("cut off {side:?}"));
    bed.harm.with(|harm| harm.cuts += 1);
    bed.links(|links| links.split(bed.nodes.len(), &side));
}

fn destroy(bed: &dyn Checker, node: &Node, damage: Damage<'_>) {
    bed.damage(node, damage, &|| {
        bed.tell(format!("node {} loses: {damage:?}", node.id));
        match damage {
            Damage::Process => {
                bed.harm.with(|harm| harm.kills += 1);
                node.kill();
            }
            Damage::Unflushed => {
                bed.harm.with(|harm| harm.power_losses += 1);
                node.lose_power();
            }
            Damage::Disk => {
                bed.harm.with(|harm| harm.lost_disks += 1);
                node.kill();
                node.replace_disk();
            }
            // A kill may have ended a removal of the same file.
            Damage::File(path) => drop(node.host.disk(|disk| disk.delete(path))),
            Damage::Bit(path, position) => {
                bed.harm.with(|harm| harm.flips += 1);
                let mask = 1 << bed.below(8);
                node.host.disk(|disk| disk.flip(path, position, mask));
            }
        }
    });
}

/// With their lengths, sorted by path.
pub(super) fn files(node: &Node, ending: &str) -> Vec<(PathBuf, u64)> {
    let mut files = node.host.disk(|disk| disk.files());
    files.retain(|(path, _)| path.extension().is_some_and(|its| its == ending));
    files
}

/// The node may go on running, unless it is a journal.
fn lose_file(bed: &dyn Checker, node: &Node) {
    let ending = bed.one_of(["log", "log", "log", "map", "map", "map", "journal"]);
    let aside = bed.pick(&files(node, "aside")).filter(|_| bed.chance(700));
    let Some((mut path, _)) = aside.or_else(|| bed.pick(&files(node, ending))) else {
        return;
    };
    if path.extension().is_some_and(|its| its == "journal") {
        destroy(bed, node, Damage::Process);
        path.pop();
    }
    destroy(bed, node, Damage::File(&path));
}

/// Half of the flips hit the newest segment of a log, where the journal and the segment meet.
fn flip(bed: &dyn Checker, node: &Node) {
    let mut files = files(node, bed.one_of(["log", "log", "log", "log", "map"]));
    files.retain(|(_, bytes)| *bytes > 0);
    if bed.chance(500) {
        files.reverse();
        files.dedup_by(|one, other| one.0.parent() == other.0.parent());
    }
    // Each byte is as likely.
    let mut position = bed.below(files.iter().map(|(_, bytes)| bytes).sum::<u64>().max(1));
    for (path, bytes) in files {
        if position < bytes {
            return destroy(bed, node, Damage::Bit(&path, position));
        }
        position -= bytes;
    }
}

fn set_clock(bed: &Testbed, node: &Node, days_max: i64) {
    let any = |most: i64| bed.below(2 * most as u64) as i64 - most;
    let week = 8 * DAY_MS;
    let far = any(days_max * DAY_MS);
    let skew_ms = bed.one_of([
        0,
        any(10_000),
        any(DAY_MS / 24),
        far,
        week,
        week,
        -week,
        -week,
    ]);
    skew_clock(bed, node, skew_ms);
}

fn skew_clock(bed: &Testbed, node: &Node, skew_ms: i64) {
    let side = if skew_ms < 0 { "behind" } else { "ahead" };
    bed.tell(format!(
        "the clock of {} is {} h {side}",
        node.id,
        skew_ms.abs() / 3_600_000
    ));
    bed.harm.with(|harm| harm.jumps += 1);
    node.host.set_wall_skew(skew_ms);
    node.setup.with(|setup| setup.skew_ms = skew_ms);
}

fn repeat(bed: &Testbed, node: &Node, every_ms: u64, what: impl Fn(&Node) + 'static) {
    let cures = |node: &Node| node.setup.with(|setup| setup.cures);
    let (bed, node, before) = (bed.clone(), node.clone(), cures(node));
    bed.rt.clone().spawn(async move {
        while cures(&node) == before {
            what(&node);
            bed.sleep_ms(every_ms).await;
        }
    });
}

fn harm_links(bed: &Testbed, node: &Node, fault: Fault) {
    let mut peers = Vec::from_iter(bed.others(node).iter().map(|other| other.host.index()));
    let is_of_all = matches!(fault, Fault::CutOff | Fault::CutOffOneWay)
        || fault == Fault::Lag && bed.chance(300);
    if !is_of_all {
        peers = Vec::from_iter(bed.pick(&peers));
    }
    let own = node.host.index();
    let is_outwards = bed.chance(500);
    let lag = Duration::from_millis(100 + bed.below(900));
    bed.tell(format!("{fault:?} of {own} and {peers:?}"));
    bed.harm.with(|harm| harm.cuts += 1);
    let cut = |from, to| bed.links(|links| links.cut(from, to));
    for peer in peers {
        match fault {
            Fault::Reset => bed.rt.sim().reset_streams(own, peer),
            Fault::Lag => bed.links(|links| links.lag(peer, own, lag)),
            Fault::LinkCut | Fault::CutOff => {
                cut(own, peer);
                cut(peer, own);
            }
            _ if is_outwards => cut(own, peer),
            _ => cut(peer, own),
        }
    }
}

fn change_weather(bed: &Testbed) {
    let weather = Weather {
        lost: bed.one_of([0, 10, 50, 200]),
        doubled: bed.one_of([0, 10, 100]),
        late: bed.one_of([0, 20, 100]),
        delay_us_max: bed.one_of([300, 3_000, 30_000]),
    };
    bed.tell(format!("{weather:?}"));
    bed.links(|links| links.weather = weather);
}
