//! Rolls the newest segment of a group that does not fill it, so that retention and compaction can
//! take what is in it.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{GroupId, Offset, TimestampMs};

use crate::Log;
use crate::scheduler::WorkKind;
use crate::segment::framing::{Framing, is_bare, max_timestamp};
use crate::state::group::Group;

/// One that keeps less is closed at this size: each closing costs some ten flushes.
const KEPT_BYTES_MIN: u64 = 1 << 20;
/// No group is closed while so many wait to be settled: those that were created together grow old
/// together. While settling is paced, the scheduler spreads them instead.
const DUE_MAX: usize = 128;

impl Group {
    /// Whether the newest segment is as old as one may get, or holds all that the group is to keep.
    /// What is in no segment yet counts as part of it. One that is sealed is due as well: it stays the
    /// newest until another one begins.
    fn is_due_to_roll(&self, id: GroupId, now: TimestampMs) -> bool {
        let usable =
            Framing::of(id) == Framing::Kafka && self.corruption.is_empty() && !self.removed;
        if !usable {
            return false;
        }
        let open = self.segments.active();
        let bytes = open.map_or(0, |map| map.whole) + self.settleable_bytes;
        let kept = self.config.retention_bytes;
        if kept.is_some_and(|kept| bytes >= kept.max(KEPT_BYTES_MIN)) {
            return true;
        }
        let lag = self.config.compaction.and_then(|config| config.lag_max);
        let age = self.config.segment_age_max;
        let old = before(now, lag.map_or(age, |lag| lag.min(age)));
        match self.segments.newest() {
            Some(map) if map.whole > 0 => map.begun <= old,
            // Old records that come late do not close a segment each time somebody looks.
            Some(map) if map.begun > old => false,
            _ => self.waits_since(id).is_some_and(|time| time <= old),
        }
    }

    /// The time of the first committed batch that is in no segment; -1 if it has none.
    fn waits_since(&self, id: GroupId) -> Option<TimestampMs> {
        let from = self.place(self.settled.index.next());
        let to = self.place(self.committed.next());
        let mut waiting = self.tail.range(from..to).map(|t| &t.entry);
        let first = waiting.find(|entry| !is_bare(entry))?;
        Some(max_timestamp(Framing::of(id), first))
    }
}

impl Log {
    /// Has the newest segment closed and the next one begun, if it is time for that.
    pub(crate) fn roll_if_due(&self, group: GroupId, now: TimestampMs) {
        let asks = self.with(|c| {
            // A held group is rolled too: under a steady load, a paced job may hold it nearly always.
            let busy = c.due_count() >= DUE_MAX && !self.scheduler.is_paced(WorkKind::Settling);
            let state = c.groups.get_mut(&group).filter(|_| !busy);
            let Some(state) = state.filter(|state| state.is_due_to_roll(group, now)) else {
                return false;
            };
            state.segments.roll();
            c.ask(group);
            true
        });
        if asks {
            self.wake.settle.notify();
        }
    }
}

impl Log {
    /// Has the newest segment closed if some of these offsets are corrupt in it. A chunk's sum goes on from the bytes
    /// that it should have, so whatever is added to a corrupt one can't be read either.
    pub fn roll_corrupt(&self, group: GroupId, corrupt: &Range<Offset>) {
        let closes = self.with(|c| {
            let state = c.groups.get_mut(&group);
            let Some(state) = state.filter(|state| state.corruption.is_empty()) else {
                return false;
            };
            state.repair.corrupt.extend(
                state
                    .segments
                    .holding(corrupt.start)
                    .map(|segment| segment.base_offset),
            );
            let closes = state.segments.roll_if(|map| map.base_offset < corrupt.end);
            if closes {
                c.ask(group);
            }
            closes
        });
        if closes {
            self.wake.settle.notify();
        }
    }
}

/// The time that is `age` before `now`.
pub(crate) fn before(now: TimestampMs, age: Duration) -> TimestampMs {
    let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    TimestampMs(now.0.saturating_sub(age))
}
