//! Where a shard lives: the clocks and the log of its core, and which node that is.

use std::path::PathBuf;

use corelog_base::{
    CoreId, GroupId, Key, LogIndex, LogStart, Monotonic, NodeId, Offset, TimestampMs,
};
use corelog_log::{Ages, Error, Fill, Log, Read};
use corelog_rt::Runtime;

use crate::replica::{Outside, ReadRange, SteadyClock};

pub(crate) struct Site {
    pub(crate) rt: Runtime,
    pub(crate) clock: SteadyClock,
    pub(crate) log: Log,
    pub(crate) node: NodeId,
    /// How many cores this node has.
    pub(crate) cores: u16,
    /// Where this node's data are.
    pub(crate) dir: PathBuf,
    /// The free space of the data directory's disk that records must leave.
    pub(crate) disk_reserve_bytes: u64,
}

impl Site {
    pub(crate) fn core(&self) -> CoreId {
        self.rt.core()
    }

    /// The wall clock without its jumps ahead.
    pub(crate) fn steady(&self) -> TimestampMs {
        self.clock.read(self.rt.now(), self.rt.wall())
    }

    /// To be called once a second, and when the clock has heard of others.
    pub(crate) fn look_at_clock(&mut self) {
        self.clock.look(self.rt.now(), self.rt.wall());
        self.log.stamp_from(self.wall());
    }

    /// Whether this core owns a group of its node.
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
            upto,
            bytes_max,
            first_whole,
        } = range;
        self.log.read(group, from, upto, bytes_max, first_whole)
    }

    fn commit(&self, log: Key, index: LogIndex) {
        self.log.commit(log, index);
    }

    fn start_at(&self, group: GroupId, offset: Offset, upto: LogIndex) -> Option<LogStart> {
        self.log.start_at(group, offset, upto)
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

    fn compact(&self, group: GroupId, now: TimestampMs, upto: Offset) -> Option<LogStart> {
        self.log.compact(group, now, upto)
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
