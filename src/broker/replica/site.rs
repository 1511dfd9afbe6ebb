//! The environment of a shard: the runtime, clocks and log of its core, and the identity of its
//! node.

use std::path::PathBuf;

use corelog_base::{
    CoreId, GroupId, Key, LogIndex, LogStart, Monotonic, NodeId, Offset, TimestampMs,
};
use corelog_log::{Ages, Error, Fill, Log, Read};
use corelog_rt::Runtime;

use crate::replica::{Outside, ReadRange, SteadyClock};

/// The runtime, clocks and log of one core, with the fixed properties of its node.
pub(crate) struct Site/*>CoreEnv*/ {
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
}

impl Site {
    pub(crate) fn core(&self) -> CoreId {
        self.rt.core()
    }

    /// Returns the wall-clock time without recent forward jumps, against which ages are measured.
    pub(crate) fn steady/*>steady_time*/(&self) -> TimestampMs {
        self.clock.read(self.rt.now(), self.rt.wall())
    }

    /// Samples the wall clock, and passes the time for new timestamps to the log. Must be called
    /// once per second, and after other nodes have reported their clocks.
    pub(crate) fn look_at_clock/*>update_clock*/(&mut self) {
        self.clock.look(self.rt.now(), self.rt.wall());
        self.log.stamp_from(self.wall());
    }

    /// Returns whether the node's replica of `group` belongs to this core.
    pub(crate) fn owns(&self, group: GroupId) -> bool {
        corelog_cluster::core_of(group, self.cores) == self.core()
    }
}

impl Outside for Site {
    fn now(&self) -> Monotonic {
        self.rt.now()
    }

    fn wall(&self) -> TimestampMs {
        self.clock.stamp(self.rt.now(), self.rt.wall())
    }

    fn admit(&self, log: Key, bytes: u64) -> Result<(), Error> {
        self.log.admit(log, bytes)
    }

    fn unsettled_bytes_free(&self) -> u64 {
        self.log.unsettled_bytes_free()
    }

    fn read(&self, group: GroupId, range: ReadRange) -> Result<Read, Error> {
        let ReadRange {
            from,
            upto: end,
            bytes_max,
            first_whole: min_one_batch,
        } = range;
        self.log.read(group, from, end, bytes_max, min_one_batch)
    }

    fn commit(&self, log: Key, index: LogIndex) {
        self.log.commit(log, index);
    }

    fn start_at(&self, group: GroupId, offset: Offset, index_max: LogIndex) -> Option<LogStart> {
        self.log.start_at(group, offset, index_max)
    }

    fn set_start(&self, group: GroupId, start: LogStart) {
        self.log.set_start(group, start);
    }

    fn flushed_start(&self, group: GroupId) -> Offset {
        self.log.flushed_start(group)
    }

    fn retention(&self, group: GroupId, ages: &Ages) -> Option<LogStart> {
        self.log.retention(group, ages)
    }

    fn compact(&self, group: GroupId, now: TimestampMs, end: Offset) -> Option<LogStart> {
        self.log.compact(group, now, end)
    }

    fn shorten_loan(&self, group: GroupId) {
        self.log.shorten_loan(group);
    }

    fn compacted_upto(&self, group: GroupId) -> Offset {
        self.log.compacted_upto(group)
    }

    fn settled_upto(&self, group: GroupId) -> Offset {
        self.log.settled_upto(group)
    }

    fn fill(&self) -> Fill {
        self.log.fill()
    }

    fn bytes_below(&self, group: GroupId, offset: Offset) -> u64 {
        self.log.bytes_below(group, offset)
    }

    fn free_disk_percent(&self) -> u64 {
        self.log.free_disk_percent()
    }

    fn is_short(&self) -> bool {
        self.log.is_short()
    }
}
