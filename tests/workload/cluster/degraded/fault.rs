//! What can be wrong with one node for a long time.

use std::fmt;
use std::time::Duration;

use corelog_base::Random;
use corelog_rt::{Runtime, Shared};
use corelog_sim::Simulated;

use crate::cluster::node::Node;

/// A node that stutters stands still for the first time, once in each period of the second.
const STUTTER: (Duration, Duration) = (Duration::from_millis(300), Duration::from_millis(400));

const FILL_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Its process is gone, and its kernel says so.
    Killed,
    /// Its machine says nothing.
    PoweredOff,
    /// Each operation of its disk takes 100 to 2,000 times as long.
    SlowDisk,
    /// Its connections to other nodes carry less than producers write.
    SlowNetwork,
    /// Its process stands still for three quarters of the time.
    Stutters,
    /// Another program takes all free space of its disk, or all but half of the reserve, again and again.
    FullDisk,
    /// It and one other node don't hear each other.
    LinkCut,
    /// One direction between it and one other node is cut.
    LinkCutOneWay,
    /// One direction between it and all other nodes is cut.
    CutOffOneWay,
    /// Only clients reach it.
    CutOff,
}

impl Fault {
    pub const ALL: [Self; 10] = [
        Self::Killed,
        Self::PoweredOff,
        Self::SlowDisk,
        Self::SlowNetwork,
        Self::Stutters,
        Self::FullDisk,
        Self::LinkCut,
        Self::LinkCutOneWay,
        Self::CutOffOneWay,
        Self::CutOff,
    ];

    /// Seeds take the faults in turn, so any ten in a row have all of them.
    pub(super) fn of(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }
}

/// A fault, and the node that has it.
pub(super) struct Victim {
    pub(super) node: Node,
    pub(super) fault: Fault,
    /// The hosts of the nodes that the fault of a link concerns.
    peers: Vec<usize>,
    is_faulty: Shared<bool>,
}

impl Victim {
    pub(super) fn choose(fault: Fault, nodes: &[Node], random: &mut Random) -> Self {
        let mut others = nodes.to_vec();
        let node = others.remove(random.below(nodes.len() as u64) as usize);
        if matches!(fault, Fault::LinkCut | Fault::LinkCutOneWay) {
            others = vec![others.remove(random.below(others.len() as u64) as usize)];
        }
        Self {
            node,
            fault,
            peers: others.iter().map(|other| other.host.index()).collect(),
            is_faulty: Shared::new(false),
        }
    }

    /// Whether this node has the fault now.
    pub(super) fn is(&self, node: &Node) -> bool {
        node.id == self.node.id && self.is_faulty.with(|is| *is)
    }

    pub(super) fn strike(&self, rt: &Runtime, random: &mut Random) {
        self.is_faulty.with(|is| *is = true);
        let host = &self.node.host;
        let out = self.peers.iter().map(|peer| (host.index(), *peer));
        let back = self.peers.iter().map(|peer| (*peer, host.index()));
        let both = out.clone().chain(back.clone());
        let cut = |(from, to)| rt.sim().links(|links| links.cut(from, to));
        match self.fault {
            Fault::Killed => self.node.kill(),
            Fault::PoweredOff => self.node.lose_power(),
            Fault::SlowDisk => {
                let slowness = 100 + random.below(1_900) as u32;
                host.disk(|disk| disk.faults.slowness = slowness);
            }
            Fault::SlowNetwork => {
                let pace = (64 << 10) + random.below(128 << 10);
                both.for_each(|(from, to)| rt.sim().links(|links| links.slow(from, to, pace)));
            }
            Fault::Stutters => rt.spawn(stutter(
                rt.clone(),
                self.node.clone(),
                self.is_faulty.clone(),
            )),
            Fault::FullDisk => {
                let left = [0, 512 << 10][random.below(2) as usize];
                rt.spawn(fill(
                    rt.clone(),
                    self.node.clone(),
                    left,
                    self.is_faulty.clone(),
                ));
            }
            Fault::LinkCut | Fault::CutOff => both.for_each(cut),
            Fault::LinkCutOneWay | Fault::CutOffOneWay => match random.chance(500) {
                true => out.for_each(cut),
                false => back.for_each(cut),
            },
        }
    }

    /// Ends the fault. The caller starts the node if it is down.
    pub(super) fn heal(&self, rt: &Runtime) {
        self.is_faulty.with(|is| *is = false);
        rt.sim().links(|links| links.heal());
        let host = &self.node.host;
        host.disk(|disk| disk.faults = corelog_sim::DiskFaults::default());
    }
}

impl fmt::Display for Victim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} is {:?}", self.node.id, self.fault)?;
        match self.peers[..] {
            [peer] => write!(f, " from node {peer}"),
            _ => Ok(()),
        }
    }
}

async fn fill(rt: Runtime, node: Node, left_bytes: u64, is_faulty: Shared<bool>) {
    while is_faulty.with(|is| *is) {
        node.host.disk(|disk| {
            let used: u64 = disk.files().iter().map(|(_, bytes)| bytes).sum();
            let before = disk.faults.capacity_bytes.unwrap_or(u64::MAX);
            disk.faults.capacity_bytes = Some(before.min(used + left_bytes));
        });
        rt.sleep(FILL_EVERY).await;
    }
}

async fn stutter(rt: Runtime, node: Node, is_faulty: Shared<bool>) {
    let (still, period) = STUTTER;
    while is_faulty.with(|is| *is) {
        node.host.pause(still);
        rt.sleep(period).await;
    }
}
