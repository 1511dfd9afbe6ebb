//! The faults that a cluster must survive without a command, and the guard that keeps the nemesis to them.

use std::ops::Deref;
use std::time::Duration;

use corelog_history::History;
use corelog_rt::Shared;

use super::nemesis::{self, Checker, Damage, Fault, inflict};
use super::node::Node;
use super::operator;
use super::testbed::Testbed;
use super::topics::{End, Topic, note_end};

/// Each start draws its number of cores.
pub(super) const RESIZES: u64 = 1000;

pub(super) struct Guard {
    pub bed: Testbed,
    pub keeps_disks: bool,
    pub rots: bool,
    /// So many nodes may lack what they have acknowledged at a time.
    pub wounded_max: usize,
    pub topics: Vec<Topic>,
    pub history: Shared<History>,
    /// How many are under way.
    pub stops: Shared<u32>,
}

impl Deref for Guard {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.bed
    }
}

impl Checker for Guard {
    fn damage(&self, node: &Node, damage: Damage<'_>, inflict: &dyn Fn()) {
        let wounded = self.nodes_that(|other| other.id != node.id && other.is_wounded());
        let may_wound = wounded.len() < self.wounded_max;
        // Once in a run: the others have the only replicas until this node is repaired.
        let may_lose_disk = !self.keeps_disks
            && self.harm.with(|harm| harm.lost_disks == 0)
            && self.nodes.len() > 2;
        let end = match damage {
            Damage::Bit(..) => return inflict(),
            _ if !node.is_member() => return,
            Damage::Process => End::Kill,
            Damage::Unflushed if may_wound => End::PowerLoss,
            Damage::Disk if may_wound && may_lose_disk => End::PowerLoss,
            _ => return,
        };
        inflict();
        self.note(end);
        self.count_majority_crash();
        // Most nodes come back at once. The others wait until all are started.
        if self.chance(700) {
            operator::start(self, node, RESIZES);
        }
    }
}

impl Guard {
    /// Does harm until the time is up, then heals everything.
    pub(super) async fn rage(self, duration: Duration) {
        let end = self.rt.now() + duration;
        while self.rt.now() < end {
            self.sleep_ms(50 + self.below(1500)).await;
            if self.wounded_max < self.nodes.len() && self.chance(200) {
                self.leave_one().await
            } else {
                self.step(self.any_node()).await
            }
            if self.rots {
                inflict(&self, &self.nodes[0], Fault::Rot);
            }
        }
        nemesis::heal(&self);
        self.start_all();
        while self.stops.with(|stops| *stops > 0) {
            self.sleep_ms(10).await;
            self.start_all();
        }
    }

    async fn step(&self, node: &Node) {
        let fault = match self.below(16) {
            0..=1 => Fault::Kill,
            2..=3 => Fault::PowerLoss,
            4 => {
                return self
                    .nodes
                    .iter()
                    .for_each(|node| inflict(self, node, Fault::PowerLoss));
            }
            5 => self.one_of([
                Fault::Split,
                Fault::Split,
                Fault::Reset,
                Fault::LinkCutOneWay,
            ]),
            6 => return nemesis::heal_links(self),
            7 => Fault::Weather,
            8 => Fault::Pause(100, 4100),
            9 => Fault::SlowDisk(1, 40),
            10 => return self.stop(node.clone()).await,
            11..=12 => Fault::Clock { days_max: 10 },
            13 => Fault::LoseDisk,
            _ => return self.start_all(),
        };
        inflict(self, node, fault);
    }

    /// One node alone has all that was acknowledged, and is away: of the others, some were cut off, and the
    /// rest has lost its power since. They have a majority.
    async fn leave_one(&self) {
        let mut order = self.nodes.to_vec();
        order.rotate_left(self.below(self.nodes.len() as u64) as usize);
        let (cut_off, left) = order.split_at(self.wounded_max);
        nemesis::cut_off(self, cut_off);
        self.sleep_ms(100 + self.below(2000)).await;
        inflict(&&self.bed, &left[0], Fault::Kill);
        self.count_majority_crash();
        left[1..]
            .iter()
            .for_each(|node| inflict(self, node, Fault::PowerLoss));
        nemesis::heal_links(self);
    }

    /// By SIGTERM. In a cluster the harm goes on meanwhile, because a node that hands over depends on the others.
    async fn stop(&self, node: Node) {
        if !node.may_stop() {
            return;
        }
        self.tell(format!("stop {}", node.id));
        self.harm.with(|harm| harm.stops += 1);
        self.stops.with(|stops| *stops += 1);
        let bed = self.bed.clone();
        let stops = self.stops.clone();
        let stopping = async move {
            let is_stopped = node.stop(&bed.rt).await;
            if is_stopped && bed.chance(300) {
                node.host.power_loss();
            }
            if is_stopped && bed.chance(700) {
                operator::start(&bed, &node, RESIZES);
            }
            stops.with(|stops| *stops -= 1);
        };
        match self.nodes.len() {
            1 => stopping.await,
            _ => self.rt.spawn(stopping),
        }
        self.note(End::Stop);
    }

    /// Only a single node may lose records with its process.
    fn note(&self, end: End) {
        if self.nodes.len() == 1 {
            let now = self.rt.now();
            self.history
                .with(|history| note_end(&self.topics, end, now, history));
        }
    }

    /// To be called right after a kill or a power loss.
    fn count_majority_crash(&self) {
        let affected = self.nodes_that(|node| !node.is_serving() || node.lacks_state());
        if affected.len() > self.nodes.len() / 2 {
            self.harm.with(|harm| harm.majority_crashes += 1);
        }
    }

    fn start_all(&self) {
        self.nodes
            .iter()
            .for_each(|node| operator::start(self, node, RESIZES));
    }
}
