//! Removes old records: the log start, retention and compaction.

use corelog_base::{GroupId, LogStart, Offset, TimestampMs};

use crate::compact::compactor::Compactor;
use crate::read::group_reader::GroupReader;
use crate::segment::meta::SegmentMeta;
use crate::settle::retention::RetentionPolicy;
use crate::settle::rollover::roll_if_due;
use crate::{Ages, Log};

impl Log {
    /// After the LogStart entry committed: reads below are refused at once; whole segments below
    /// are deleted once the new start is flushed. One that does not go on is ignored.
    pub fn set_start(&self, group: GroupId, start: LogStart) {
        let flushed = self.with(|c| {
            if !c.move_start(group, start) {
                return None;
            }
            c.group_barrier(group)
        });
        let Some(receiver) = flushed else {
            return;
        };
        self.wake.write.notify();
        let log = self.clone();
        self.start(async move {
            if receiver.await.is_some() {
                log.with(|c| c.apply_flushed_start(group, start));
                log.wake.settle.notify();
            }
        });
    }

    /// Where the log starts after a crash, too; 0 if the group is unknown.
    pub fn flushed_start(&self, group: GroupId) -> Offset {
        self.with(|c| {
            let state = c.groups.get(&group);
            state.map_or(Offset(0), |g| g.flushed_start.offset)
        })
    }

    /// The size of the segments that end at or below `offset`.
    pub fn bytes_below(&self, group: GroupId, offset: Offset) -> u64 {
        let is_below = |segment: &&SegmentMeta| {
            segment
                .end
                .is_some_and(|end| end.last.next_offset <= offset)
        };
        self.with(|c| {
            let segments = c
                .groups
                .get(&group)
                .into_iter()
                .flat_map(|state| state.segments.list());
            segments.filter(is_below).map(|segment| segment.bytes).sum()
        })
    }

    /// The start that retention asks for, if it differs from the present one: the leader proposes
    /// it. A newest segment that is due is closed on the way, for the next time.
    pub fn retention(&self, group: GroupId, ages: &Ages) -> Option<LogStart> {
        roll_if_due(self, group, ages.now);
        let (found, loads, trims) = self.with(|c| {
            let state = c.groups.get(&group)?;
            let found = RetentionPolicy::new(state).next_start(group, ages);
            let loads = state.has_unknown_ends();
            let trims = state.segments.is_trim_due();
            if trims {
                c.ask(group);
            }
            Some((found, loads, trims))
        })?;
        if trims {
            // What could not be unlinked is tried again.
            self.wake.settle.notify();
        }
        if loads {
            // Known when retention asks again.
            GroupReader::new(self, group).learn_ends();
        }
        found
    }

    /// Compacts a group if it is due for it, in the background. `now` is as for retention; records
    /// at or above `upto` may belong to open transactions. If there is a start, the leader moves
    /// the log's index there first, for consensus could still ask for what lies before it: with
    /// [`Log::set_start`], and asks again later.
    /// None while the pass waits for another replica that copies the log's segments.
    pub fn compact(&self, group: GroupId, now: TimestampMs, upto: Offset) -> Option<LogStart> {
        Compactor::new(self).request_pass(group, now, upto)
    }

    /// The end of the segments that are compacted, from the first on: of transactions that were
    /// aborted and ended below, no record is left.
    pub fn compacted_upto(&self, group: GroupId) -> Offset {
        self.with(|c| {
            c.groups
                .get(&group)
                .map_or(Offset(0), |g| g.segments.compacted_upto())
        })
    }
}
