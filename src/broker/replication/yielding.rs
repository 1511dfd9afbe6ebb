//! Repair yields to producers: how much of it may be on its way to each node.
//!
//! Each node judges its own flush times (`strain.rs`), and says the verdict in its answers to leaders. A sending core
//! shrinks its window to a node while either end is strained, and lets it grow otherwise. So any number of senders share
//! what a receiver can take, as TCP does with explicit congestion notification. Only the sender knows whether producers wait
//! for a replica, so the receiver never delays anything.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic, NodeId};
use corelog_consensus::Strain;
use corelog_log::{DiskLoad, DiskUsers};

use super::strain::StrainGauge;
use super::window::WINDOW_BYTES_MIN;

/// The length of an interval: long enough for tens of flushes, and for the senders to react.
const INTERVAL: Duration = Duration::from_millis(100);
/// Producers and repairs count for so many intervals after their last record.
const LINGERS: u8 = 10;
/// The floor: the senders to one node together may always have so much on its way, so no repair starves. It is what this
/// rate writes in a usual flush time. Even a slow disk is twice as fast, so less would not help the producers.
const FLOOR_BYTES_PER_SECOND: u64 = 48 << 20;
/// The floor's bounds. A sender without producers knows no usual flush time, and has the lower one.
const FLOOR_BYTES_MIN: u64 = 64 << 10;
const FLOOR_BYTES_MAX: u64 = 512 << 10;
/// A start at full speed would be felt before the first verdict.
const START_BYTES: u64 = 128 << 10;

/// Something that has happened within the last [`LINGERS`] intervals.
#[derive(Clone, Copy, Default)]
struct Recent(u8);

impl Recent {
    const NOW: Self = Self(LINGERS);

    /// Ends an interval. False if it was too long ago.
    fn age(&mut self) -> bool {
        let counts = self.0 > 0;
        self.0 = self.0.saturating_sub(1);
        counts
    }
}

/// The window to a node while there are producers at either end.
struct Pace {
    bytes: u64,
    used: Recent,
}

/// Of one core.
#[derive(Default)]
pub(crate) struct Yielding {
    interval_began: Monotonic,
    producers: Recent,
    repair_in: Recent,
    gauge: StrainGauge,
    /// This node's verdict, and the last one that each other node has said.
    own: Strain,
    heard: BTreeMap<NodeId, Strain>,
    paces: BTreeMap<NodeId, Pace>,
    /// The partitions whose replicas get a repair from this core.
    repaired: BTreeMap<GroupId, Recent>,
    /// All that was produced to partitions while they were among these.
    chased_bytes: u64,
}

impl Yielding {
    /// A batch has come for a partition that this core leads.
    pub(crate) fn note_produced(&mut self, group: GroupId, bytes: u64) {
        self.producers = Recent::NOW;
        if self.repaired.contains_key(&group) {
            self.chased_bytes += bytes;
        }
    }

    /// A leader has sent entries that it wants to commit.
    pub(super) fn note_followed(&mut self) {
        self.producers = Recent::NOW;
    }

    /// Records have come that were committed without this node.
    pub(crate) fn note_repair_in(&mut self) {
        self.repair_in = Recent::NOW;
    }

    pub(super) fn note_repair_out(&mut self, group: GroupId) {
        self.repaired.insert(group, Recent::NOW);
    }

    pub(super) fn hear(&mut self, node: NodeId, strain: Strain) {
        self.heard.insert(node, strain);
    }

    pub(crate) fn own_strain(&self) -> Strain {
        self.own
    }

    pub(super) fn chased_bytes(&self) -> u64 {
        self.chased_bytes
    }

    /// The window for a repair that goes to this node now. None if nobody produces at either end.
    pub(super) fn window_to(&mut self, node: NodeId) -> Option<u64> {
        if self.strain_with(node) == Strain::Idle {
            return None;
        }
        let pace = self.paces.entry(node).or_insert(Pace {
            bytes: START_BYTES,
            used: Recent::NOW,
        });
        pace.used = Recent::NOW;
        Some(pace.bytes)
    }

    /// The nodes that get a repair slower than they would without producers.
    pub(crate) fn held_back(&self) -> impl Iterator<Item = NodeId> {
        let paces = self.paces.iter();
        // Beside this node's own producers, the disk's scheduler paces the reads whatever the window is.
        let is_slower = |pace: &Pace| pace.bytes < WINDOW_BYTES_MIN || self.own != Strain::Idle;
        paces.filter_map(move |(node, pace)| is_slower(pace).then_some(*node))
    }

    /// Gives this core's users of the disk if an interval is over. [`Yielding::adjust`] must follow then.
    pub(super) fn end_interval(&mut self, now: Monotonic) -> Option<DiskUsers> {
        if now.since(self.interval_began) < INTERVAL {
            return None;
        }
        self.interval_began = now;
        self.repaired.retain(|_, recent| recent.age());
        Some(DiskUsers {
            producers: self.producers.age(),
            repair_in: self.repair_in.age(),
            repair_out: !self.repaired.is_empty(),
        })
    }

    /// Judges the node's interval, and moves each window. `senders` counts the cores that send a repair to a node.
    pub(super) fn adjust(&mut self, load: DiskLoad, mut senders: impl FnMut(NodeId) -> u64) {
        self.own = self.gauge.judge(load);
        let mut paces = std::mem::take(&mut self.paces);
        paces.retain(|node, pace| {
            pace.bytes = match self.strain_with(*node) {
                Strain::Idle => return false,
                Strain::Calm => WINDOW_BYTES_MIN.min(pace.bytes + pace.bytes.div_ceil(8)),
                Strain::Strained => {
                    let floor = floor_bytes(self.gauge.usual().unwrap_or_default());
                    (pace.bytes / 4 * 3).max(floor.div_ceil(senders(*node)))
                }
            };
            pace.used.age()
        });
        self.paces = paces;
    }

    /// The worse of both ends. A node of an older version says nothing.
    fn strain_with(&self, node: NodeId) -> Strain {
        let theirs = self.heard.get(&node).copied().unwrap_or_default();
        self.own.max(theirs)
    }
}

fn floor_bytes(usual_flush: Duration) -> u64 {
    let bytes = (FLOOR_BYTES_PER_SECOND as f64 * usual_flush.as_secs_f64()) as u64;
    bytes.clamp(FLOOR_BYTES_MIN, FLOOR_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    /// The receiver says this for so many intervals, to one of four senders. Gives the window in KiB.
    fn after(yielding: &mut Yielding, strain: Strain, intervals: usize) -> Option<u64> {
        yielding.hear(NODE, strain);
        for _ in 0..intervals {
            yielding.window_to(NODE);
            yielding.adjust(DiskLoad::default(), |_| 4);
        }
        yielding.window_to(NODE).map(|bytes| bytes >> 10)
    }

    #[test]
    fn a_window_shrinks_to_its_share_of_the_floor_and_grows_back() {
        let yielding = &mut Yielding::default();
        assert_eq!(after(yielding, Strain::Idle, 1), None);
        assert_eq!(after(yielding, Strain::Calm, 0), Some(128));
        assert_eq!(after(yielding, Strain::Strained, 1), Some(96));
        assert_eq!(after(yielding, Strain::Strained, 100), Some(16));
        assert_eq!(Vec::from_iter(yielding.held_back()), [NODE]);
        assert_eq!(after(yielding, Strain::Calm, 40), Some(1024));
        assert_eq!(yielding.held_back().count(), 0);
        after(yielding, Strain::Strained, 100);
        assert_eq!(after(yielding, Strain::Idle, 1), None);
        assert_eq!(yielding.held_back().count(), 0);
    }

    #[test]
    fn the_floor_is_higher_where_flushes_are_slow_anyway() {
        let kib = |ms| floor_bytes(Duration::from_millis(ms)) >> 10;
        assert_eq!([kib(1), kib(4), kib(1_000)], [64, 196, 512]);
    }

    #[test]
    fn a_repair_only_has_to_gain_on_the_producers_of_its_own_partitions() {
        let mut yielding = Yielding::default();
        yielding.note_repair_out(GroupId(1));
        yielding.note_produced(GroupId(1), 10);
        yielding.note_produced(GroupId(2), 1_000);
        assert_eq!(yielding.chased_bytes(), 10);
    }
}
