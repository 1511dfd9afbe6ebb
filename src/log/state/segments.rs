//! What a group's list of segments lacks, and how the results of tasks are applied to that list.

use std::ops::Range;
use std::sync::Arc;

use corelog_base::{GroupId, Offset};

use super::core::Core;
use super::group::Group;
use crate::journal::reference::{Place, Stored};
use crate::segment::map::SegmentMap;
use crate::segment::meta::SegmentMeta;
use crate::{Error, Kind};

impl Group {
    /// Offsets from the log's start on that no segment has any more, though the next one is there.
    pub(crate) fn missing_first(&self) -> Option<Range<Offset>> {
        let first = self.segments.list().first()?.base_offset;
        (self.start.offset < first).then_some(self.start.offset..first)
    }

    /// Offsets from the log start on that lie between two segments. A gap is known once the map before it was read.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = Range<Offset>> + '_ {
        let list = self.segments.list();
        let neighbours = list.iter().zip(list.iter().skip(1));
        neighbours.filter_map(|(before, next)| {
            let from = before.end?.last.next_offset.max(self.start.offset);
            (from < next.base_offset).then_some(from..next.base_offset)
        })
    }

    /// The first offsets from the log start on that no segment covers, though a later segment is there.
    pub(crate) fn first_gap(&self) -> Option<Range<Offset>> {
        self.missing_first().or_else(|| self.gaps().next())
    }

    /// Files with lower names tell only of records that are gone.
    pub(crate) fn aside_needed_from(&self) -> Offset {
        self.start.offset.max(self.segments.compacted_upto())
    }

    /// Whether a file is known to be missing or corrupt, and is still needed.
    pub(crate) fn has_lost_aside(&self) -> bool {
        self.repair.has_lost_aside_from(self.aside_needed_from())
    }

    /// Whether the map of some segment was not read since startup.
    pub(crate) fn has_unknown_ends(&self) -> bool {
        self.segments.list().iter().any(|s| s.end.is_none())
    }
}

impl Core {
    /// A cycle is durable.
    pub(crate) fn apply_cycle(&mut self, group: GroupId, map: SegmentMap) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        let settled = map.settled;
        state.segments.settled(map);
        self.settled(group, settled);
        // The next frame says so: what a start need not make sure of again.
        self.queue_record(group);
    }

    /// The newest segment has other files now. `is_lost`: its own was empty until now.
    pub(crate) fn apply_replaced(&mut self, map: SegmentMap, is_lost: bool) {
        // Readers may still have the old file open. Others see what is there now.
        self.cache.forget(map.id());
        let Some(state) = self.groups.get_mut(&map.group) else {
            return;
        };
        if is_lost {
            let from = state.place(state.settled.index.next());
            let is_corrupt = state.has_corrupt_batches();
            for entry in state.tail.range_mut(from..).filter(|t| !t.is_lost()) {
                // Its data were in the file that is gone, too.
                // Beside a corrupt batch it keeps its place, because the placed entries are the first.
                let place = entry.place.filter(|_| is_corrupt);
                let stored = Stored::Stale;
                (entry.place, entry.sums) = (place.map(|place| Place { stored, ..place }), None);
            }
            state.segments.roll_corrupt();
        }
        state.segments.map_rewritten(Arc::new(map));
    }

    /// Marks the segment with the first of these offsets as corrupt. Returns true if the offsets
    /// reach into the active segment, which is then queued to be sealed.
    pub(crate) fn roll_corrupt(&mut self, group: GroupId, corrupt: &Range<Offset>) -> bool {
        let state = self.groups.get_mut(&group);
        let Some(state) = state.filter(|state| state.corruption.is_empty()) else {
            return false;
        };
        if let Some(segment) = state.segments.holding(corrupt.start) {
            state.repair.mark_segment_corrupt(segment.base_offset);
        }
        let closes = state.segments.roll_if(|map| map.base_offset < corrupt.end);
        if closes {
            self.ask(group);
        }
        closes
    }

    /// Whether these are neighbours in the group's list, as they were. A group that
    /// was created again has others of the same name.
    pub(crate) fn still_there(&self, group: GroupId, parts: &[SegmentMeta]) -> Result<(), Error> {
        let state = self.group(group)?;
        let list = state.segments.list();
        let first = parts.first().map(|p| p.base_offset);
        let at = list.iter().position(|s| Some(s.base_offset) == first);
        // The newest is never among them.
        let there = at.is_some_and(|at| {
            let found = list.get(at..at + parts.len()).unwrap_or_default();
            at + parts.len() < list.len() && found == parts
        });
        if there {
            Ok(())
        } else {
            Err(Error::new(Kind::OutOfRange, "replace segments").group(group))
        }
    }

    /// The new one counts from now on. A read of an old one that is under way is repeated.
    pub(crate) fn apply_compacted(
        &mut self,
        group: GroupId,
        parts: &[SegmentMeta],
        map: SegmentMap,
    ) {
        assert!(self.is_held(group), "only the holder replaces segments");
        assert!(map.sealed && map.generation > 0, "the map is compacted");
        for part in parts {
            self.cache.forget(part.id(group));
        }
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        state.segments.compacted(&map);
        // What was removed must not be served from memory: the transactions that were aborted
        // are forgotten with their records.
        self.evict_group(group, map.settled.index);
        self.cache.put_map(map.id(), Arc::new(map));
    }

    /// The first segment behind an offset, or the first of all.
    pub(crate) fn next_segment(&self, group: GroupId, after: Option<Offset>) -> Option<Offset> {
        let state = self.group(group).ok()?;
        match after {
            Some(after) => state.segments.after(after),
            None => state.segments.list().first().map(|first| first.base_offset),
        }
    }

    pub(crate) fn last_segment(&self, group: GroupId) -> Option<Offset> {
        let list = self.groups.get(&group)?.segments.list();
        list.last().map(|last| last.base_offset)
    }
}
