//! Makes repairs yield to producers, by adapting the size of the send window to each node.
//!
//! Each node classifies its own flush times ([`StrainGauge`]), and reports the result in its
//! responses to leaders. A sending core shrinks its window to a node while producers are slowed
//! down at either end, and grows it otherwise. So any number of senders share a receiver's
//! capacity, as in TCP with explicit congestion notification. Only the sender can determine whether
//! producers wait for a replica, so the receiver never delays anything.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic, NodeId};
use corelog_consensus::Strain;
use corelog_log::{DiskLoad, DiskUsers};

use super::strain::StrainGauge;
use super::window::WINDOW_BYTES_MIN;

/// The time between two adjustments of the repair windows. It is long enough for tens of flushes,
/// and for the senders to react.
const INTERVAL/*>ADJUST_INTERVAL*/: Duration = Duration::from_millis(100);
/// The number of intervals for which producers and repairs count as active after their last record.
const LINGERS/*>LINGER_INTERVALS*/: u8 = 10;
/// The rate that sizes the guaranteed window, so that no repair starves. The senders to one node
/// may together always have in flight what this rate writes in one baseline flush time. Even a slow
/// disk is twice as fast, so a lower rate would not help the producers.
const FLOOR_BYTES_PER_SECOND/*>GUARANTEED_BYTES_PER_SECOND*/: u64 = 48 << 20;
/// The lower bound of the window that repairs to a node always get. It applies to a sender without
/// producers, which has no baseline flush time.
const FLOOR_BYTES_MIN/*>GUARANTEED_WINDOW_BYTES_MIN*/: u64 = 64 << 10;
/// The upper bound of the window that repairs to a node always get.
const FLOOR_BYTES_MAX/*>GUARANTEED_WINDOW_BYTES_MAX*/: u64 = 512 << 10;
/// The initial size of a window that yields to producers. A start at full speed would slow them
/// down before the first measurement.
const START_BYTES/*>INITIAL_WINDOW_BYTES*/: u64 = 128 << 10;

/// A repair window grows by its size divided by this number in each interval with normal flushes.
const GROWTH_DIVISOR: u64 = 8;

/// A repair window shrinks by its size divided by this number in each interval with slow flushes.
const SHRINK_DIVISOR: u64 = 4;

/// A countdown that shows whether something happened within the last [`LINGERS`] intervals.
#[derive(Clone, Copy, Default)]
struct Recent/*>RecentActivity*/(u8);

impl Recent {
    /// An activity in the current interval.
    const NOW: Self = Self(LINGERS);

    /// Counts down one interval, and returns whether the activity was still recent in it.
    fn age/*>tick*/(&mut self) -> bool {
        let is_recent = self.0 > 0;
        self.0 = self.0.saturating_sub(1);
        is_recent
    }
}

/// The size of the repair window to one node while there are producers at either end.
struct Pace/*>YieldingWindow*/ {
    bytes: u64,
    /// Whether a repair has used the window recently. An unused window is dropped.
    used: Recent,
}

/// Sizes one core's repair windows by the flush times at both ends, so that repairs yield to
/// producers.
#[derive(Default)]
pub(crate) struct Yielding/*>RepairPacer*/ {
    interval_began/*>interval_start*/: Monotonic,
    /// Whether this core has recently received new records, as leader or as follower.
    producers: Recent,
    /// Whether this core has recently received records of a repair.
    repair_in: Recent,
    gauge: StrainGauge,
    /// This node's producer load in the last interval.
    own/*>local_load*/: Strain,
    /// The producer load that each other node last reported.
    heard/*>peer_loads*/: BTreeMap<NodeId, Strain>,
    paces/*>windows*/: BTreeMap<NodeId, Pace>,
    /// The partitions for which this core has recently sent repair traffic.
    repaired/*>groups_in_repair*/: BTreeMap<GroupId, Recent>,
    /// The total bytes produced to partitions while this core was repairing them.
    chased_bytes/*>produced_during_repair_bytes*/: u64,
}

impl Yielding {
    /// Records that a batch of `bytes` has arrived for a partition that this core leads.
    pub(crate) fn note_produced/*>record_produce*/(&mut self, group: GroupId, bytes: u64) {
        self.producers = Recent::NOW;
        if self.repaired.contains_key(&group) {
            self.chased_bytes += bytes;
        }
    }

    /// Records that a leader has sent uncommitted entries, which count as producer activity.
    pub(super) fn note_followed/*>record_follower_append*/(&mut self) {
        self.producers = Recent::NOW;
    }

    /// Records the arrival of records that were committed without this node.
    pub(crate) fn note_repair_in/*>record_repair_received*/(&mut self) {
        self.repair_in = Recent::NOW;
    }

    /// Records that this core is sending repair traffic for `group`.
    pub(super) fn note_repair_out/*>record_repair_sent*/(&mut self, group: GroupId) {
        self.repaired.insert(group, Recent::NOW);
    }

    /// Records the producer load that `node` has reported.
    pub(super) fn hear/*>record_peer_load*/(&mut self, node: NodeId, load: Strain) {
        self.heard.insert(node, load);
    }

    /// Returns this node's producer load in the last interval.
    pub(crate) fn own_strain/*>local_load*/(&self) -> Strain {
        self.own
    }

    /// Returns the total bytes produced to partitions while this core was repairing them.
    pub(super) fn chased_bytes/*>produced_during_repair_bytes*/(&self) -> u64 {
        self.chased_bytes
    }

    /// Returns the size of the repair window to `node`, and marks the window as used. `None` if
    /// neither end has producers.
    pub(super) fn window_to/*>window_bytes_to*/(&mut self, node: NodeId) -> Option<u64> {
        if self.strain_with(node) == Strain::Idle {
            return None;
        }
        let window = self.paces.entry(node).or_insert(Pace {
            bytes: START_BYTES,
            used: Recent::NOW,
        });
        window.used = Recent::NOW;
        Some(window.bytes)
    }

    /// Returns the nodes whose repair is slowed down in favour of producers.
    pub(crate) fn held_back/*>slowed_nodes*/(&self) -> impl Iterator<Item = NodeId> {
        let windows = self.paces.iter();
        // While this node has producers, the disk scheduler paces the reads regardless of the
        // window.
        let is_slower = |window: &Pace| window.bytes < WINDOW_BYTES_MIN || self.own != Strain::Idle;
        windows.filter_map(move |(node, window)| is_slower(window).then_some(*node))
    }

    /// Ends the current interval if it has elapsed, and returns which kinds of work used the disk
    /// on this core. [`Yielding::adjust`] must then follow.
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

    /// Classifies the node's disk load in the last interval, and grows or shrinks each window.
    /// `count_senders` returns the number of cores that send repair traffic to a node.
    pub(super) fn adjust/*>adjust_windows*/(&mut self, load: DiskLoad, mut count_senders: impl FnMut(NodeId) -> u64) {
        self.own = self.gauge.judge(load);
        let mut windows = std::mem::take(&mut self.paces);
        windows.retain(|node, window| {
            window.bytes = match self.strain_with(*node) {
                Strain::Idle => return false,
                Strain::Calm => WINDOW_BYTES_MIN.min(window.bytes + window.bytes.div_ceil(GROWTH_DIVISOR)),
                Strain::Strained => {
                    let guaranteed = floor_bytes(self.gauge.usual().unwrap_or_default());
                    let shrunk = window.bytes / SHRINK_DIVISOR * (SHRINK_DIVISOR - 1);
                    shrunk.max(guaranteed.div_ceil(count_senders(*node)))
                }
            };
            window.used.age()
        });
        self.paces = windows;
    }

    /// Returns the higher producer load of this node and `node`. A node of an older version reports
    /// none, and counts as idle.
    fn strain_with/*>combined_load*/(&self, node: NodeId) -> Strain {
        let peer_load = self.heard.get(&node).copied().unwrap_or_default();
        self.own.max(peer_load)
    }
}

/// Returns the bytes that all senders to one node may together always have in flight.
fn floor_bytes/*>guaranteed_window_bytes*/(baseline_flush: Duration) -> u64 {
    let bytes = (FLOOR_BYTES_PER_SECOND as f64 * baseline_flush.as_secs_f64()) as u64;
    bytes.clamp(FLOOR_BYTES_MIN, FLOOR_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    /// Returns the window of one of four senders in KiB, after the receiver has reported `load` for
    /// `intervals`.
    fn after/*>window_kib_after*/(pacer: &mut Yielding, load: Strain, intervals: usize) -> Option<u64> {
        pacer.hear(NODE, load);
        for _ in 0..intervals {
            pacer.window_to(NODE);
            pacer.adjust(DiskLoad::default(), |_| 4);
        }
        pacer.window_to(NODE).map(|bytes| bytes >> 10)
    }

    #[test]
    fn a_window_shrinks_to_its_share_of_the_floor_and_grows_back/*>a_window_shrinks_to_its_guaranteed_share_and_grows_back*/() {
        let pacer = &mut Yielding::default();
        assert_eq!(after(pacer, Strain::Idle, 1), None);
        assert_eq!(after(pacer, Strain::Calm, 0), Some(128));
        assert_eq!(after(pacer, Strain::Strained, 1), Some(96));
        assert_eq!(after(pacer, Strain::Strained, 100), Some(16));
        assert_eq!(Vec::from_iter(pacer.held_back()), [NODE]);
        assert_eq!(after(pacer, Strain::Calm, 40), Some(1024));
        assert_eq!(pacer.held_back().count(), 0);
        after(pacer, Strain::Strained, 100);
        assert_eq!(after(pacer, Strain::Idle, 1), None);
        assert_eq!(pacer.held_back().count(), 0);
    }

    #[test]
    fn the_floor_is_higher_where_flushes_are_slow_anyway/*>the_guaranteed_window_is_larger_where_flushes_are_slow_anyway*/() {
        let kib = |ms| floor_bytes(Duration::from_millis(ms)) >> 10;
        assert_eq!([kib(1), kib(4), kib(1_000)], [64, 196, 512]);
    }

    #[test]
    fn a_repair_only_has_to_gain_on_the_producers_of_its_own_partitions() {
        let mut pacer = Yielding::default();
        pacer.note_repair_out(GroupId(1));
        pacer.note_produced(GroupId(1), 10);
        pacer.note_produced(GroupId(2), 1_000);
        assert_eq!(pacer.chased_bytes(), 10);
    }
}
