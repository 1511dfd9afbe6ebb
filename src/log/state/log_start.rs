//! A group's log start: where it can be put, how it moves, and which segments lie below it.

use corelog_base::{GroupId, LogIndex, LogStart, Offset};

use super::core::Core;
use super::group::GroupState;
use crate::LogPosition;
use crate::journal::queues::JournalItem;
use crate::segment::map::{SegmentMap, prune_terms};
use crate::segment::meta::SegmentMeta;

impl Core {
    /// Returns the log start at which `offset` is the first readable record. See
    /// [`crate::Log::log_start_for`].
    pub(crate) fn log_start_for(
        &mut self,
        group: GroupId,
        offset: Offset,
        index_max: LogIndex,
    ) -> Option<LogStart> {
        let state = self.groups.get(&group)?;
        // New replicas are sent all entries from the start's index on, so that index must skip
        // deleted corrupt bytes. The corrupt segment's map gives a closer index.
        let corrupt = state
            .segments
            .containing(offset)
            .filter(|s| state.repair.corrupt_segments().contains(&s.base_offset));
        let map = corrupt
            .and_then(|segment| self.cache.map(segment.id(group)))
            .filter(|map| map.generation == 0);
        state.log_start_for(
            offset,
            index_max,
            map.as_deref()
                .or(state.segments.newest_map().map(|map| &**map)),
        )
    }

    /// Advances a group's log start in memory, and queues its record. Returns false if the group is
    /// unknown or the start does not advance.
    pub(crate) fn advance_log_start(&mut self, group: GroupId, start: LogStart) -> bool {
        let Some(state) = self.groups.get_mut(&group) else {
            return false;
        };
        let goes_back = start.offset < state.start.offset || start.index < state.start.index;
        if goes_back || start == state.start {
            return false;
        }

        state.start = start;

        // A group record limits its log start to the framed entries. Entries of a `memory` topic
        // commit before their run, so send them to the journal first.
        if start.index > state.last_written().index
            || start.offset > state.last_written().next_offset
        {
            self.leave_bulk(group);
        }

        self.journal.enqueue(JournalItem::GroupRecord {
            group,
            reports_hard_state: false,
        });
        true
    }

    /// Records that a log start is durable, and queues the deletion of the segments below it.
    pub(crate) fn apply_flushed_start(&mut self, group: GroupId, start: LogStart) {
        // The group may have been removed meanwhile, and created again. Or a snapshot may have
        // moved its start further on.
        let is_current = |g: &&mut GroupState| {
            let indexes = g.flushed_start.index..=g.start.index;
            let offsets = g.flushed_start.offset..=g.start.offset;
            indexes.contains(&start.index) && offsets.contains(&start.offset)
        };
        if let Some(state) = self.groups.get_mut(&group).filter(is_current) {
            state.flushed_start = start;
            state.segments.request_trim();
            prune_terms(&mut state.terms, start);
        }

        self.request_settle(group);
    }

    /// Returns whether deleting the newest segment justifies a loan of journal headroom. The
    /// segment must lie entirely below the log start, and be larger than the loan.
    pub(crate) fn is_worth_a_loan(&self, group: GroupId) -> bool {
        let (Ok(state), Some(bytes)) = (self.group(group), self.journal.loan_bytes()) else {
            return false;
        };
        let mut placed = state.tail.iter().filter(|t| t.location.is_some());
        let end = placed.next_back().map(|t| t.entry.next_offset);
        let newest = state.segments.newest_map();
        end <= Some(state.flushed_start.offset)
            && newest
                .is_some_and(|map| map.settled_bytes > bytes && state.is_below_start(map.settled))
    }
}

impl GroupState {
    /// Returns whether all entries through `last` lie below the flushed log start.
    pub(crate) fn is_below_start(&self, last: LogPosition) -> bool {
        let start = self.flushed_start;
        last.index < start.index && last.next_offset <= start.offset
    }

    /// Returns whether an earlier process may have left undeleted segments below the log start.
    pub(crate) fn may_have_segments_below_start(&self) -> bool {
        let second = self.segments.list().get(1);
        let newest = self.segments.newest_map();
        second.is_some_and(|s| s.base_offset <= self.flushed_start.offset)
            || newest.is_some_and(|map| map.settled_bytes > 0 && self.is_below_start(map.settled))
    }

    /// Returns the segments that lie entirely below the flushed log start, and may be deleted.
    ///
    /// The newest segment is always kept. So is the one before it, if a power loss could still
    /// remove the newest.
    pub(crate) fn segments_below_start(&self) -> Vec<SegmentMeta> {
        let kept_count = 1 + usize::from(self.segments.needs_reflush());
        let older_count = self.segments.list().len().saturating_sub(kept_count);
        let list = self.segments.list();
        let start = self.flushed_start;
        let begins_below = |next: &SegmentMeta| {
            next.base_offset <= start.offset
                && next
                    .summary
                    .is_some_and(|summary| summary.base_index <= start.index)
        };
        let is_below = |segment_index: &usize| match list[*segment_index].summary {
            Some(summary) => self.is_below_start(summary.last),
            // The segment's end is not known, but the beginning of any later segment bounds it.
            None => list[segment_index + 1..].iter().any(begins_below),
        };
        (0..older_count)
            .take_while(is_below)
            .map(|segment_index| list[segment_index])
            .collect()
    }

    /// Computes the log start at which `offset` is the first readable record. The marks of `map`
    /// give a closer index within its segment. See [`crate::Log::log_start_for`].
    fn log_start_for(
        &self,
        offset: Offset,
        index_max: LogIndex,
        map: Option<&SegmentMap>,
    ) -> Option<LogStart> {
        let last = self.last();
        if offset < self.start.offset || offset > last.next_offset {
            return None;
        }

        let index = if offset == last.next_offset {
            last.index.next()
        } else {
            self.index_at_or_before(offset, map)
        };
        let index = index.min(index_max);
        if index <= self.start.index {
            return Some(LogStart {
                offset,
                ..self.start
            });
        }
        let Some(term_before) = self.term_at(LogIndex(index.0 - 1)) else {
            return Some(LogStart {
                offset,
                ..self.start
            });
        };
        Some(LogStart {
            index,
            term_before,
            offset,
        })
    }

    /// Returns an index at or before the entry that contains `offset`, as close as is known without
    /// a disk read.
    fn index_at_or_before(&self, offset: Offset, map: Option<&SegmentMap>) -> LogIndex {
        let in_memory = self
            .tail
            .front()
            .is_some_and(|t| t.entry.base_offset <= offset);
        if in_memory {
            let tail_index = self.tail.partition_point(|t| t.entry.next_offset <= offset);
            return self
                .tail
                .get(tail_index)
                .map_or(self.start.index, |t| t.entry.index);
        }

        if let Some(map) = map
            && map.base_offset <= offset
        {
            return map
                .mark_for_offset(offset)
                .map_or(map.base_index, |mark| mark.index);
        }

        let list = self.segments.list();
        let older = list.partition_point(|s| s.base_offset <= offset);
        if let Some(bounds) = self
            .segments
            .containing(offset)
            .and_then(|segment| segment.summary)
        {
            return bounds.base_index;
        }
        let ends = list.iter().take(older.saturating_sub(1));

        let mut ends = ends.filter_map(|s| s.summary).map(|e| e.last);
        ends.next_back()
            .map_or(self.start.index, |last: LogPosition| last.index.next())
    }
}
