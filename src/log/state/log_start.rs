//! A group's log start: where it can be put, how it moves, and which segments lie below it.

use corelog_base::{GroupId, LogIndex, LogStart, Offset};

use super::core::Core;
use super::group::Group;
use crate::Position;
use crate::journal::intake::Item;
use crate::segment::map::{SegmentMap, prune_terms};
use crate::segment::meta::SegmentMeta;

impl Core {
    /// Returns the log start at which `offset` is the first readable record. See
    /// [`crate::Log::start_at`].
    pub(crate) fn start_at(
        &mut self,
        group: GroupId,
        offset: Offset,
        upto: LogIndex,
    ) -> Option<LogStart> {
        let state = self.groups.get(&group)?;
        // New replicas are sent all from the start's index on, so it has to pass corrupt bytes that were trimmed.
        let corrupt = state
            .segments
            .holding(offset)
            .filter(|s| state.repair.corrupt_segments().contains(&s.base_offset));
        let map = corrupt
            .and_then(|segment| self.cache.map(segment.id(group)))
            .filter(|map| map.generation == 0);
        state.start_at(
            offset,
            upto,
            map.as_deref().or(state.segments.newest().map(|map| &**map)),
        )
    }

    /// Moves the start of a group in memory.
    pub(crate) fn move_start(&mut self, group: GroupId, start: LogStart) -> bool {
        let Some(state) = self.groups.get_mut(&group) else {
            return false;
        };
        let goes_back = start.offset < state.start.offset || start.index < state.start.index;
        if goes_back || start == state.start {
            return false;
        }
        state.start = start;
        // A record names no start beyond the entries in frames, and those of a `memory` topic commit before their run.
        if start.index > state.written().index || start.offset > state.written().next_offset {
            self.leave_bulk(group);
        }

        self.journal.enqueue(Item::Record {
            group,
            answer: false,
        });
        true
    }

    /// Records that a log start is durable, and queues the deletion of the segments below it.
    pub(crate) fn apply_flushed_start(&mut self, group: GroupId, start: LogStart) {
        // The group may have been removed meanwhile, and created again. Or a snapshot may have
        // moved its start further on.
        let is_it = |g: &&mut Group| {
            let between = g.flushed_start.index..=g.start.index;
            let offsets = g.flushed_start.offset..=g.start.offset;
            between.contains(&start.index) && offsets.contains(&start.offset)
        };
        if let Some(state) = self.groups.get_mut(&group).filter(is_it) {
            state.flushed_start = start;
            state.segments.ask_to_trim();
            prune_terms(&mut state.terms, start);
        }
        self.ask(group);
    }

    /// Whether all of a group's newest segment lies below its start, and frees more than a loan costs.
    pub(crate) fn is_worth_a_loan(&self, group: GroupId) -> bool {
        let (Ok(state), Some(bytes)) = (self.group(group), self.journal.loan_bytes()) else {
            return false;
        };
        let mut placed = state.tail.iter().filter(|t| t.place.is_some());
        let end = placed.next_back().map(|t| t.entry.next_offset);
        let newest = state.segments.newest();
        end <= Some(state.flushed_start.offset)
            && newest.is_some_and(|map| map.whole > bytes && state.is_below_start(map.settled))
    }
}

impl Group {
    pub(crate) fn is_below_start(&self, last: Position) -> bool {
        let start = self.flushed_start;
        last.index < start.index && last.next_offset <= start.offset
    }

    /// Whether a process that ended may have left something below the start.
    pub(crate) fn has_below_start(&self) -> bool {
        let second = self.segments.list().get(1);
        let newest = self.segments.newest();
        second.is_some_and(|s| s.base_offset <= self.flushed_start.offset)
            || newest.is_some_and(|map| map.whole > 0 && self.is_below_start(map.settled))
    }

    /// Segments that lie wholly below the start, but for the newest; and for the one before, if a
    /// power loss may take the newest.
    pub(crate) fn below_start(&self) -> Vec<SegmentMeta> {
        let kept = 1 + usize::from(self.segments.is_unsure());
        let older = self.segments.list().len().saturating_sub(kept);
        let list = self.segments.list();
        let start = self.flushed_start;
        let begins_below = |next: &SegmentMeta| {
            next.base_offset <= start.offset
                && next.end.is_some_and(|end| end.base_index <= start.index)
        };
        let is_below = |at: &usize| match list[*at].end {
            Some(end) => self.is_below_start(end.last),
            None => list[at + 1..].iter().any(begins_below),
        };
        (0..older).take_while(is_below).map(|at| list[at]).collect()
    }

    fn start_at(
        &self,
        offset: Offset,
        upto: LogIndex,
        map: Option<&SegmentMap>,
    ) -> Option<LogStart> {
        let last = self.last();
        if offset < self.start.offset || offset > last.next_offset {
            return None;
        }
        let index = if offset == last.next_offset {
            last.index.next()
        } else {
            self.index_before(offset, map)
        };
        let index = index.min(upto);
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

    /// An index at or before that of the entry with the record `offset`.
    fn index_before(&self, offset: Offset, map: Option<&SegmentMap>) -> LogIndex {
        let in_memory = self
            .tail
            .front()
            .is_some_and(|t| t.entry.base_offset <= offset);
        if in_memory {
            let at = self.tail.partition_point(|t| t.entry.next_offset <= offset);
            return self
                .tail
                .get(at)
                .map_or(self.start.index, |t| t.entry.index);
        }
        if let Some(map) = map
            && map.base_offset <= offset
        {
            return map
                .mark_for_offset(offset)
                .map_or(map.base_index, |m| m.index);
        }
        let list = self.segments.list();
        let older = list.partition_point(|s| s.base_offset <= offset);
        if let Some(own) = self
            .segments
            .holding(offset)
            .and_then(|segment| segment.end)
        {
            return own.base_index;
        }
        let ends = list.iter().take(older.saturating_sub(1));

        let mut ends = ends.filter_map(|s| s.end).map(|e| e.last);
        ends.next_back()
            .map_or(self.start.index, |last: Position| last.index.next())
    }
}
