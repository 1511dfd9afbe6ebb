//! Where the log begins if an offset is the first to be kept.

use corelog_base::{GroupId, LogIndex, LogStart, Offset};

use crate::segment::map::SegmentMap;
use crate::state::group::Group;
use crate::{Entries, Error, Kind, Log, Position};

impl Log {
    /// The start at which `offset` is the first that may be read. Its index is at most `upto`, because
    /// other replicas may need what follows. It is at or before the entry that holds the offset, as near as is known without reading from disk: exact in
    /// memory, a mark of the newest or a corrupt segment, or the begin of an older one. None for an unknown
    /// group or an offset outside of the log.
    pub fn start_at(&self, group: GroupId, offset: Offset, upto: LogIndex) -> Option<LogStart> {
        self.with(|c| {
            let state = c.groups.get(&group)?;
            // New replicas are sent all from the start's index on, so it has to pass corrupt bytes that were trimmed.
            let corrupt = state
                .segments
                .holding(offset)
                .filter(|s| state.repair.corrupt.contains(&s.base_offset));
            let map = corrupt
                .and_then(|segment| c.cache.map(segment.id(group)))
                .filter(|map| map.generation == 0);
            state.start_at(
                offset,
                upto,
                map.as_deref().or(state.segments.newest().map(|map| &**map)),
            )
        })
    }

    /// The log's start, and the offset before the entry at its index: with these another log may
    /// [`begin`](Log::install_snapshot) as this one does.
    ///
    /// # Errors
    /// `NoSuchGroup`; `Corrupt` or `Io` if that entry cannot be read.
    pub async fn offset_at_start(&self, group: GroupId) -> Result<(LogStart, Offset), Error> {
        loop {
            let (start, last) = self.with(|c| c.group(group).map(|g| (g.start, g.last())))?;
            if start.index > last.index {
                return Ok((start, last.next_offset));
            }
            let found = match self.entries(group, start.index, start.index.next(), 1) {
                Ok(Entries::Ready(entries)) => Ok(entries),
                Ok(Entries::Disk(plan)) => plan.run(self).await,
                Err(error) => Err(error),
            };
            if self.with(|c| c.group(group).map(|g| g.start.index))? != start.index {
                continue;
            }
            let lost = || Error::new(Kind::OutOfRange, "find log start").group(group);
            let first = found?.into_iter().next().ok_or_else(lost)?;
            return Ok((start, first.base_offset));
        }
    }
}

impl Group {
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
