//! Retention: where the log start may move. `trim.rs` deletes the segments below it.

use corelog_base::{GroupId, LogStart, Offset, TimestampMs};

use super::rollover::before;
use crate::Position;
use crate::segment::framing::{Framing, is_bare, max_timestamp};
use crate::state::group::Group;

/// What the leader knows of the time when it asks for retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ages {
    /// A wall clock that does not jump ahead.
    pub now: TimestampMs,
    /// Records from here on were written a moment ago: none of them goes by its age.
    pub fresh: Offset,
    /// Nothing was written after this.
    pub quiet: TimestampMs,
}

/// Applies a group's limits on size and age to its segments.
pub(crate) struct RetentionPolicy<'a> {
    state: &'a Group,
}

impl<'a> RetentionPolicy<'a> {
    pub(crate) fn new(state: &'a Group) -> Self {
        Self { state }
    }

    /// Returns the log start that the limits call for, if it lies beyond the present one.
    pub(crate) fn next_start(&self, id: GroupId, ages: &Ages) -> Option<LogStart> {
        let by_size = self.retention_by_size();
        let by_age = self.retention_by_age(id, ages);
        let position = match (by_size, by_age) {
            (Some(a), Some(b)) if a.index < b.index => b,
            (a, b) => a.or(b)?,
        };
        (position.next_offset > self.state.start.offset).then_some(LogStart {
            index: position.index.next(),
            term_before: position.term,
            offset: position.next_offset,
        })
    }

    /// Whole segments go while what is left is still enough; the newest stays.
    fn retention_by_size(&self) -> Option<Position> {
        let keep = self.state.config.retention_bytes?;
        let mut left = self.state.segments.bytes() + self.state.settleable_bytes;
        let mut found = None;
        for segment in self.state.segments.older() {
            left -= segment.bytes;
            if left < keep {
                break;
            }
            found = segment.end.map(|end| end.last).or(found);
        }
        found
    }

    /// Whole segments go when their youngest record is too old; the newest too, together with
    /// what is committed behind it.
    fn retention_by_age(&self, id: GroupId, ages: &Ages) -> Option<Position> {
        let old = before(ages.now, self.state.config.retention_age?);
        let goes = |time: TimestampMs, end: Offset| time < old && end <= ages.fresh;
        let mut found = None;
        for (at, segment) in self.state.segments.list().iter().enumerate() {
            // Without its map, nobody knows how old it is.
            let Some(end) = segment.end else {
                return found;
            };

            let time = match end.max_timestamp {
                TimestampMs::NONE => self.written_before(at, ages),
                time => time,
            };
            // An emptied log has one without offsets, behind which others may be old. One of which
            // compaction has left nothing is another matter: a consumer may stand in it.
            let has_offsets = end.last.next_offset > segment.base_offset;
            if has_offsets && !goes(time, end.last.next_offset) {
                return found;
            }
            found = Some(end.last);
        }
        let from = self.state.place(self.state.settled.index.next());
        let to = self.state.place(self.state.committed.next());
        let last = self
            .state
            .tail
            .range(from..to)
            .next_back()
            .map(|t| &t.entry);
        let Some(last) = last.filter(|last| last.next_offset <= ages.fresh) else {
            return found;
        };
        let framing = Framing::of(id);
        for t in self
            .state
            .tail
            .range(from..to)
            .filter(|t| !is_bare(&t.entry))
        {
            let time = match max_timestamp(framing, &t.entry) {
                TimestampMs::NONE => ages.quiet,
                time => time,
            };
            if !goes(time, t.entry.next_offset) {
                return found;
            }
        }
        Some(Position::of(last))
    }

    /// Of records without a time: when the last one in a segment was written, at the latest.
    fn written_before(&self, at: usize, ages: &Ages) -> TimestampMs {
        let next = self
            .state
            .segments
            .list()
            .get(at + 1)
            .and_then(|next| next.end);
        next.map_or(ages.quiet, |next| next.begun)
    }
}

#[cfg(test)]
#[path = "retention_test.rs"]
mod tests;
