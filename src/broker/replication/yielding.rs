//! Makes repairs yield to producers, by adapting the size of the send window to each node.
//!
//! Each node classifies its own flush times ([`ProducerLoadGauge`]), and reports the result in its
//! responses to leaders. A sending core shrinks its window to a node while producers are slowed
//! down at either end, and grows it otherwise. So any number of senders share a receiver's
//! capacity, as in TCP with explicit congestion notification. Only the sender can determine whether
//! producers wait for a replica, so the receiver never delays anything.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic, NodeId};
use corelog_consensus::ProducerLoad;
use corelog_log::{DiskLoad, DiskUsers};

use super::load_gauge::ProducerLoadGauge;
use super::window::BACKGROUND_WINDOW_BYTES;

/// The time between two adjustments of the repair windows. It is long enough for tens of flushes,
/// and for the senders to react.
const ADJUST_INTERVAL: Duration = Duration::from_millis(100);
/// The number of intervals for which producers and repairs count as active after their last record.
const LINGER_INTERVALS: u8 = 10;
/// The bytes for which an append counts once more, so that a few large batches are no trickle.
const BYTES_PER_APPEND: u64 = 64 << 10;
/// The rate that sizes the guaranteed window, so that no repair starves. The senders to one node
/// may together always have in flight what this rate writes in one baseline flush time. Even a slow
/// disk is twice as fast, so a lower rate would not help the producers.
const GUARANTEED_BYTES_PER_SECOND: u64 = 48 << 20;
/// The lower bound of the window that repairs to a node always get. It applies to a sender without
/// producers, which has no baseline flush time.
const GUARANTEED_WINDOW_BYTES_MIN: u64 = 64 << 10;
/// The upper bound of the window that repairs to a node always get.
const GUARANTEED_WINDOW_BYTES_MAX: u64 = 512 << 10;
/// The initial size of a window that yields to producers. A start at full speed would slow them
/// down before the first measurement.
const INITIAL_WINDOW_BYTES: u64 = 128 << 10;

/// A repair window grows by its size divided by this number in each interval with normal flushes.
const GROWTH_DIVISOR: u64 = 8;

/// A repair window shrinks by its size divided by this number in each interval with slow flushes.
const SHRINK_DIVISOR: u64 = 4;

/// A countdown that shows whether something happened within the last [`LINGER_INTERVALS`]
/// intervals.
#[derive(Clone, Copy, Default)]
struct RecentActivity(u8);

impl RecentActivity {
    /// An activity in the current interval.
    const NOW: Self = Self(LINGER_INTERVALS);

    /// Counts down one interval, and returns whether the activity was still recent in it.
    fn tick(&mut self) -> bool {
        let is_recent = self.0 > 0;
        self.0 = self.0.saturating_sub(1);
        is_recent
    }
}

/// The number of appends in each of the last [`LINGER_INTERVALS`] intervals, with the current one
/// first. Together they cover a second.
#[derive(Default)]
struct RecentAppends([u16; LINGER_INTERVALS as usize]);

impl RecentAppends {
    fn add(&mut self, bytes: u64) {
        let count = u16::try_from(1 + bytes / BYTES_PER_APPEND).unwrap_or(u16::MAX);
        self.0[0] = self.0[0].saturating_add(count);
    }

    /// Ends the current interval, and returns the appends of the last second.
    fn tick(&mut self) -> u16 {
        let total = self.0.into_iter().fold(0, u16::saturating_add);
        self.0.rotate_right(1);
        self.0[0] = 0;
        total
    }
}

/// The size of the repair window to one node while there are producers at either end.
struct YieldingWindow {
    bytes: u64,
    /// Whether a repair has used the window recently. An unused window is dropped.
    used: RecentActivity,
}

/// Sizes one core's repair windows by the flush times at both ends, so that repairs yield to
/// producers.
#[derive(Default)]
pub(crate) struct RepairPacer {
    interval_start: Monotonic,
    /// The appends of new records to this core, as leader or as follower.
    appends: RecentAppends,
    /// Whether this core has recently received records of a repair.
    repair_in: RecentActivity,
    gauge: ProducerLoadGauge,
    /// This node's producer load in the last interval.
    local_load: ProducerLoad,
    /// The producer load that each other node last reported.
    peer_loads: BTreeMap<NodeId, ProducerLoad>,
    windows: BTreeMap<NodeId, YieldingWindow>,
    /// The partitions for which this core has recently sent repair traffic.
    groups_in_repair: BTreeMap<GroupId, RecentActivity>,
    /// The total bytes produced to partitions while this core was repairing them.
    produced_during_repair_bytes: u64,
}

impl RepairPacer {
    /// Records that a batch of `bytes` has arrived for a partition that this core leads.
    pub(crate) fn record_produce(&mut self, group: GroupId, bytes: u64) {
        self.appends.add(bytes);
        if self.groups_in_repair.contains_key(&group) {
            self.produced_during_repair_bytes += bytes;
        }
    }

    /// Records that a leader has sent uncommitted entries, which count as producer activity.
    pub(super) fn record_follower_append(&mut self, bytes: u64) {
        self.appends.add(bytes);
    }

    /// Records the arrival of records that were committed without this node.
    pub(crate) fn record_repair_received(&mut self) {
        self.repair_in = RecentActivity::NOW;
    }

    /// Records that this core is sending repair traffic for `group`.
    pub(super) fn record_repair_sent(&mut self, group: GroupId) {
        self.groups_in_repair.insert(group, RecentActivity::NOW);
    }

    /// Records the producer load that `node` has reported.
    pub(super) fn record_peer_load(&mut self, node: NodeId, load: ProducerLoad) {
        self.peer_loads.insert(node, load);
    }

    /// Returns this node's producer load in the last interval.
    pub(crate) fn local_load(&self) -> ProducerLoad {
        self.local_load
    }

    /// Returns the total bytes produced to partitions while this core was repairing them.
    pub(super) fn produced_during_repair_bytes(&self) -> u64 {
        self.produced_during_repair_bytes
    }

    /// Returns the size of the repair window to `node`, and marks the window as used. `None` if
    /// neither end has producers.
    pub(super) fn window_bytes_to(&mut self, node: NodeId) -> Option<u64> {
        if self.combined_load(node) == ProducerLoad::Idle {
            return None;
        }

        let window = self
            .windows
            .entry(node)
            .or_insert(YieldingWindow { bytes: INITIAL_WINDOW_BYTES, used: RecentActivity::NOW });
        window.used = RecentActivity::NOW;
        Some(window.bytes)
    }

    /// Returns the nodes whose repair is slowed down in favour of producers.
    pub(crate) fn slowed_nodes(&self) -> impl Iterator<Item = NodeId> {
        // While this node has producers, the disk scheduler paces the reads regardless of the
        // window.
        let has_producers = self.local_load != ProducerLoad::Idle;

        self.windows
            .iter()
            .filter(move |(_, window)| has_producers || window.bytes < BACKGROUND_WINDOW_BYTES)
            .map(|(node, _)| *node)
    }

    /// Ends the current interval if it has elapsed, and returns which kinds of work used the disk
    /// on this core. [`RepairPacer::adjust_windows`] must then follow.
    pub(super) fn end_interval(&mut self, now: Monotonic) -> Option<DiskUsers> {
        if now.since(self.interval_start) < ADJUST_INTERVAL {
            return None;
        }

        self.interval_start = now;
        self.groups_in_repair.retain(|_, recent| recent.tick());

        Some(DiskUsers {
            appends_per_second: self.appends.tick(),
            repair_in: self.repair_in.tick(),
            repair_out: !self.groups_in_repair.is_empty(),
        })
    }

    /// Classifies the node's disk load in the last interval, and grows or shrinks each window.
    /// `count_senders` returns the number of cores that send repair traffic to a node.
    pub(super) fn adjust_windows(
        &mut self,
        load: DiskLoad,
        mut count_senders: impl FnMut(NodeId) -> u64,
    ) {
        self.local_load = self.gauge.classify(load);

        let mut windows = std::mem::take(&mut self.windows);
        windows.retain(|node, window| {
            window.bytes = match self.combined_load(*node) {
                ProducerLoad::Idle => return false,
                ProducerLoad::Normal => BACKGROUND_WINDOW_BYTES
                    .min(window.bytes + window.bytes.div_ceil(GROWTH_DIVISOR)),
                ProducerLoad::Overloaded => {
                    let guaranteed =
                        guaranteed_window_bytes(self.gauge.baseline().unwrap_or_default());
                    let shrunk = window.bytes / SHRINK_DIVISOR * (SHRINK_DIVISOR - 1);
                    shrunk.max(guaranteed.div_ceil(count_senders(*node)))
                }
            };

            window.used.tick()
        });
        self.windows = windows;
    }

    /// Returns the higher producer load of this node and `node`. A node that has not reported
    /// counts as idle.
    fn combined_load(&self, node: NodeId) -> ProducerLoad {
        let peer_load = self.peer_loads.get(&node).copied().unwrap_or_default();
        self.local_load.max(peer_load)
    }
}

/// Returns the bytes that all senders to one node may together always have in flight.
fn guaranteed_window_bytes(baseline_flush: Duration) -> u64 {
    let bytes = (GUARANTEED_BYTES_PER_SECOND as f64 * baseline_flush.as_secs_f64()) as u64;
    bytes.clamp(GUARANTEED_WINDOW_BYTES_MIN, GUARANTEED_WINDOW_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    /// Returns the window of one of four senders in KiB, after the receiver has reported `load` for
    /// `intervals`.
    fn window_kib_after(
        pacer: &mut RepairPacer,
        load: ProducerLoad,
        intervals: usize,
    ) -> Option<u64> {
        pacer.record_peer_load(NODE, load);
        for _ in 0..intervals {
            pacer.window_bytes_to(NODE);
            pacer.adjust_windows(DiskLoad::default(), |_| 4);
        }

        pacer.window_bytes_to(NODE).map(|bytes| bytes >> 10)
    }

    #[test]
    fn a_window_shrinks_to_its_guaranteed_share_and_grows_back() {
        let pacer = &mut RepairPacer::default();
        assert_eq!(window_kib_after(pacer, ProducerLoad::Idle, 1), None);
        assert_eq!(window_kib_after(pacer, ProducerLoad::Normal, 0), Some(128));

        assert_eq!(window_kib_after(pacer, ProducerLoad::Overloaded, 1), Some(96));
        assert_eq!(window_kib_after(pacer, ProducerLoad::Overloaded, 100), Some(16));
        assert_eq!(Vec::from_iter(pacer.slowed_nodes()), [NODE]);

        assert_eq!(window_kib_after(pacer, ProducerLoad::Normal, 40), Some(1024));
        assert_eq!(pacer.slowed_nodes().count(), 0);

        window_kib_after(pacer, ProducerLoad::Overloaded, 100);
        assert_eq!(window_kib_after(pacer, ProducerLoad::Idle, 1), None);
        assert_eq!(pacer.slowed_nodes().count(), 0);
    }

    #[test]
    fn appends_count_for_a_second_and_large_ones_count_as_several() {
        let mut appends = RecentAppends::default();
        appends.add(100);
        appends.add(1 << 20);

        assert_eq!([(); 10].map(|()| appends.tick()), [18; 10]);
        assert_eq!(appends.tick(), 0);
    }

    #[test]
    fn the_guaranteed_window_is_larger_where_flushes_are_slow_anyway() {
        let kib = |ms| guaranteed_window_bytes(Duration::from_millis(ms)) >> 10;
        assert_eq!([kib(1), kib(4), kib(1_000)], [64, 196, 512]);
    }

    #[test]
    fn a_repair_only_has_to_gain_on_the_producers_of_its_own_partitions() {
        let mut pacer = RepairPacer::default();
        pacer.record_repair_sent(GroupId(1));
        pacer.record_produce(GroupId(1), 10);
        pacer.record_produce(GroupId(2), 1_000);

        assert_eq!(pacer.produced_during_repair_bytes(), 10);
    }
}
