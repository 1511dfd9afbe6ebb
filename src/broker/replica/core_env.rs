//! The environment of a shard: the runtime, clocks and log of its core, and the identity of its
//! node.

use std::path::PathBuf;

use corelog_base::{
    CoreId, GroupId, GroupTableKey, LogIndex, LogStart, Monotonic, NodeId, Offset, TimestampMs,
};
use corelog_log::{
    BatchRead, DiskFill, Error, LocalRetention, Log, RetentionTimes, TieredRetention,
};
use corelog_rt::Runtime;
use corelog_tier::{PrefixUse, TierOptions};

use crate::replica::{ReadRange, ReplicaEnv, SteadyClock};

/// The runtime, clocks and log of one core, with the fixed properties of its node.
pub(crate) struct CoreEnv {
    pub(crate) rt: Runtime,
    pub(crate) clock: SteadyClock,
    pub(crate) log: Log,
    /// The id of the local node.
    pub(crate) node: NodeId,
    /// The number of cores of this node.
    pub(crate) cores: u16,
    /// The node's data directory.
    pub(crate) dir: PathBuf,
    /// The disk space that new records must leave free in the data directory's file system.
    pub(crate) disk_reserve_bytes: u64,
    pub(crate) tier_options: TierOptions,
    /// A copy of the metadata core's conclusion, which is renewed every second.
    pub(crate) prefix_use: PrefixUse,
}

impl CoreEnv {
    pub(crate) fn core(&self) -> CoreId {
        self.rt.core()
    }

    /// Returns the wall-clock time without recent forward jumps, against which ages are measured.
    pub(crate) fn steady_time(&self) -> TimestampMs {
        self.clock.local_time(self.rt.now(), self.rt.wall())
    }

    /// Samples the wall clock, and passes the time for new timestamps to the log. Must be called
    /// once per second, and after other nodes have reported their clocks.
    pub(crate) fn update_clock(&mut self) {
        self.clock.observe_wall_clock(self.rt.now(), self.rt.wall());
        self.log.set_timestamp_min(self.wall());
    }

    /// Returns whether the node's replica of `group` belongs to this core.
    pub(crate) fn owns(&self, group: GroupId) -> bool {
        corelog_cluster::core_of(group, self.cores) == self.core()
    }
}

impl ReplicaEnv for CoreEnv {
    fn now(&self) -> Monotonic {
        self.rt.now()
    }

    fn wall(&self) -> TimestampMs {
        self.clock.timestamp(self.rt.now(), self.rt.wall())
    }

    fn admit(&self, log: GroupTableKey, bytes: u64) -> Result<(), Error> {
        self.log.admit(log, bytes)
    }

    fn unsettled_bytes_free(&self) -> u64 {
        self.log.unsettled_bytes_free()
    }

    fn read(&self, group: GroupId, range: ReadRange) -> Result<BatchRead, Error> {
        let ReadRange { from, end, bytes_max, min_one_batch } = range;
        self.log.read(group, from, end, bytes_max, min_one_batch)
    }

    fn commit(&self, log: GroupTableKey, index: LogIndex) {
        self.log.commit(log, index);
    }

    fn start_at(&self, group: GroupId, offset: Offset, index_max: LogIndex) -> Option<LogStart> {
        self.log.log_start_for(group, offset, index_max)
    }

    fn set_start(&self, group: GroupId, start: LogStart) {
        self.log.advance_log_start(group, start);
    }

    fn flushed_start(&self, group: GroupId) -> Offset {
        self.log.flushed_start(group)
    }

    fn retention_start(&self, group: GroupId, ages: &RetentionTimes) -> Option<LogStart> {
        self.log.check_retention(group, ages)
    }

    fn tiered_retention(
        &self,
        group: GroupId,
        times: &RetentionTimes,
        limits: LocalRetention,
        uploaded_end: Offset,
    ) -> TieredRetention {
        self.log.check_tiered_retention(group, times, limits, uploaded_end)
    }

    fn roll_for(&self, group: GroupId, limits: LocalRetention, now: TimestampMs) {
        self.log.roll_for_local_retention(group, limits, now);
    }

    fn written_before(&self, group: GroupId, end: Offset) -> Option<TimestampMs> {
        self.log.written_before(group, end)
    }

    fn tier_options(&self) -> TierOptions {
        self.tier_options
    }

    fn prefix_use(&self) -> PrefixUse {
        self.prefix_use
    }

    fn compact(&self, group: GroupId, now: TimestampMs, end: Offset) -> Option<LogStart> {
        self.log.request_compaction(group, now, end)
    }

    fn shorten_segment_pin(&self, group: GroupId) {
        self.log.shorten_compaction_delay(group);
    }

    fn intact_closed_end(&self, group: GroupId, limit: Offset) -> Option<Offset> {
        self.log.intact_closed_end(group, limit)
    }

    fn compacted_end(&self, group: GroupId) -> Offset {
        self.log.compacted_end(group)
    }

    fn log_end(&self, group: GroupId) -> Offset {
        self.log.last_position(group).map_or(Offset(0), |last| last.next_offset)
    }

    fn settled_end(&self, group: GroupId) -> Offset {
        self.log.settled_end(group)
    }

    fn disk_fill(&self) -> DiskFill {
        self.log.disk_fill()
    }

    fn bytes_below(&self, group: GroupId, offset: Offset) -> u64 {
        self.log.bytes_below(group, offset)
    }

    fn free_disk_percent(&self) -> u64 {
        self.log.free_disk_percent()
    }

    fn is_disk_space_low(&self) -> bool {
        self.log.is_short_of_space()
    }
}
