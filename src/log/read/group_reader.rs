//! The entry point for reads of one group, and the only place that opens its segments for reading.

use std::sync::Arc;

use corelog_base::{GroupId, LogIndex, LogStart, Offset};
use corelog_rt::{File, OpenMode};

use super::segment_reader::Segment;
use crate::error::is_lost;
use crate::scheduler::Urgency;
use crate::segment::fillers::Fillers;
use crate::segment::map::SegmentMap;
use crate::segment::map_file::read_map;
use crate::{Entries, EntriesPlan, Error, Kind, Log, Read, ReadPlan};

/// Reads one group's log, and opens its segments through the core's caches.
///
/// A reader doesn't hold the group. The group may be trimmed, compacted, replaced or removed during
/// any await, so each step looks it up again.
pub(crate) struct GroupReader<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> GroupReader<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// Returns batches from memory, or a plan to read them from disk. See [`Log::read`].
    pub(crate) fn batches(
        &self,
        from: Offset,
        upto: Offset,
        bytes_max: u32,
        first_whole: bool,
    ) -> Result<Read, Error> {
        let group = self.group;
        self.log.with(|c| {
            let state = c.group(group)?;
            // Corruption at the end reaches further than what the log holds.
            if let Some(range) = state.corruption_at(from)
                && (state.start.offset..upto).contains(&from)
            {
                return Err(Error::corrupt("read", group, range));
            }
            if from < state.start.offset || from > state.last().next_offset {
                return Err(Error::new(Kind::OutOfRange, "read").group(group));
            }
            let upto = state.corruption_after(from).map_or(upto, |d| upto.min(d));
            let upto = upto.min(state.last().next_offset);
            if from >= upto {
                return Ok(Read::Ready(Vec::new()));
            }
            let tail = state.read_tail(from, upto, bytes_max.into(), first_whole, Fillers::Last);
            if let Some(parts) = tail {
                return Ok(Read::Ready(parts));
            }
            Ok(Read::Disk(ReadPlan {
                group,
                from,
                upto,
                bytes_max,
                first_whole,
            }))
        })
    }

    /// Returns entries from memory, or a plan to read them from disk. See [`Log::entries`].
    pub(crate) fn entries(
        &self,
        from: LogIndex,
        to: LogIndex,
        bytes_max: u32,
    ) -> Result<Entries, Error> {
        let group = self.group;
        self.log.with(|c| {
            let state = c.group(group)?;
            if from < state.start.index || from > state.last().index {
                return Err(Error::new(Kind::OutOfRange, "read entries").group(group));
            }
            if let Some(corruption) = state
                .corruption
                .iter()
                .find(|d| d.first <= from && from <= d.last)
            {
                let range = corruption.base_offset..corruption.next_offset;
                return Err(Error::corrupt("read entries", group, range));
            }
            if let Some(entries) = state.entries_tail(from, to, u64::from(bytes_max)) {
                return Ok(Entries::Ready(entries));
            }
            Ok(Entries::Disk(EntriesPlan {
                group,
                from,
                to,
                bytes_max,
                urgency: Urgency::Awaited,
            }))
        })
    }

    /// Returns the log start, and the base offset of the entry there. See [`Log::offset_at_start`].
    pub(crate) async fn offset_at_start(&self) -> Result<(LogStart, Offset), Error> {
        let group = self.group;
        loop {
            let (start, last) = self
                .log
                .with(|c| c.group(group).map(|g| (g.start, g.last())))?;
            if start.index > last.index {
                return Ok((start, last.next_offset));
            }
            let found = match self.entries(start.index, start.index.next(), 1) {
                Ok(Entries::Ready(entries)) => Ok(entries),
                Ok(Entries::Disk(plan)) => plan.run(self.log).await,
                Err(error) => Err(error),
            };
            if self.log.with(|c| c.group(group).map(|g| g.start.index))? != start.index {
                continue;
            }
            let lost = || Error::new(Kind::OutOfRange, "find log start").group(group);
            let first = found?.into_iter().next().ok_or_else(lost)?;
            return Ok((start, first.base_offset));
        }
    }

    /// The segment that begins at `base_offset`.
    pub(crate) async fn segment(&self, base_offset: Offset) -> Result<Segment, Error> {
        let map = self.segment_map(base_offset).await?;
        let mut file = None;
        if map.bytes > 0 {
            file = Some(self.segment_file(&map).await?);
        }
        Ok(Segment::new(self.log, map, file))
    }

    pub(crate) async fn segment_map(&self, base_offset: Offset) -> Result<Arc<SegmentMap>, Error> {
        let group = self.group;
        let (known, folder) = self.log.with(|c| {
            let state = c.group(group)?;
            let newest = state.segments.newest();
            let newest = newest.filter(|map| map.base_offset == base_offset).cloned();
            let folder = state.segments.folder();
            let meta = state.segments.find(base_offset);
            let id = meta
                .map(|meta| meta.id(group))
                .ok_or_else(|| Error::new(Kind::OutOfRange, "find segment").group(group))?;
            Ok((newest.or_else(|| c.cache.map(id)), folder))
        })?;
        if let Some(map) = known {
            return Ok(map);
        }
        self.log.with(|c| c.stats.disk_reads += 1);
        let map = match read_map(&self.log.rt, &folder, base_offset).await {
            Ok(Some(map)) => map,
            lost => {
                let corrupt = self.log.lost_map(group, base_offset);
                return Err(lost.err().unwrap_or(corrupt).at(&folder.map(base_offset)));
            }
        };
        let map = Arc::new(map);
        let missing = self.log.with(|c| {
            let state = c.groups.get_mut(&group)?;
            let found = state.segments.map_read(&map)?;
            c.cache.put_map(map.id(), map.clone());
            // So long was the file when the log was opened.
            let is_short = found.end.is_none() && found.bytes < map.bytes;
            is_short.then(|| map.offsets_in(found.bytes, map.bytes))
        });
        if let Some(range) = missing {
            self.log.report_unreadable(&map, range);
        }
        Ok(map)
    }

    /// The segment of a map that was just read, past the caches, which are for readers.
    pub(crate) async fn open_segment(&self, map: Arc<SegmentMap>) -> Result<Segment, Error> {
        let mut file = None;
        if map.bytes > 0 {
            file = Some(self.open_segment_file(&map).await?);
        }
        Ok(Segment::new(self.log, map, file))
    }

    async fn segment_file(&self, map: &SegmentMap) -> Result<File, Error> {
        let id = map.id();
        let known = self.log.with(|c| {
            c.group(map.group)?;
            Ok(c.cache.file(id))
        })?;
        if let Some(file) = known {
            return Ok(file);
        }
        let file = self.open_segment_file(map).await?;
        self.log.with(|c| c.cache.put_file(id, file.clone()));
        Ok(file)
    }

    pub(crate) async fn open_segment_file(&self, map: &SegmentMap) -> Result<File, Error> {
        let id = map.id();
        let group = map.group;
        let path = self.log.with(|c| {
            let state = c.group(group)?;
            let folder = state.segments.folder();
            Ok(folder.segment(id.base_offset, id.generation))
        })?;
        let file = self.log.rt.open(&path, OpenMode::Read).await.map_err(|e| {
            if is_lost(&e) {
                // Whoever reads or writes there may have it open without a name, and has to look for it.
                self.log.with(|c| c.cache.forget(id));
                self.log.leave_bulk(group);
                self.log
                    .report_unreadable(map, map.base_offset..map.settled.next_offset);
            }
            Error::io("open segment", &path, e).group(group)
        })?;
        // If a snapshot was installed meanwhile, this may be another segment of the same name.
        if self.log.with(|c| c.has(map)) {
            Ok(file)
        } else {
            Err(Error::new(Kind::OutOfRange, "open segment").group(group))
        }
    }

    /// What `read` gives if no file of the group was replaced by a compacted one meanwhile; what it
    /// says otherwise does not count, and it runs again. A replacement is seldom, and each repeats
    /// a read once.
    pub(crate) async fn settled_read<T>(
        &self,
        read: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            let replaced = self
                .log
                .with(|c| c.group(self.group).map(|g| g.segments.replaced()))?;
            let found = read().await;
            if self
                .log
                .with(|c| c.group(self.group).map(|g| g.segments.replaced()))?
                == replaced
            {
                return found;
            }
        }
    }

    /// Reads the ends of segments in the background, unless that is under way: whoever asks, asks again later.
    pub(crate) fn learn_ends(&self) {
        let group = self.group;
        let begins = self.log.with(|c| {
            let state = c.groups.get_mut(&group);
            state.is_some_and(|g| g.reads.begin_loading_ends())
        });
        if !begins {
            return;
        }
        let log = self.log.clone();
        self.log.start(async move {
            if let Err(error) = GroupReader::new(&log, group).load_ends().await {
                tracing::warn!(partition = log.name(group), "look at old segments: {error}");
            }
            log.with(|c| {
                if let Some(state) = c.groups.get_mut(&group) {
                    state.reads.finish_loading_ends();
                }
            });
        });
    }

    /// Reads the maps of segments whose end is not known. One that fails keeps no other from being read.
    ///
    /// Only its map records where a segment ends, and startup reads only the newest map.
    pub(crate) async fn load_ends(&self) -> Result<(), Error> {
        let unknown = self.log.with(|c| {
            let state = c.group(self.group)?;
            let list = state.segments.list().iter().filter(|s| s.end.is_none());
            Ok(list.map(|s| s.base_offset).collect::<Vec<_>>())
        })?;
        let mut result = Ok(());
        for base_offset in unknown {
            let loaded = self.segment_map(base_offset).await;
            if self.log.has_segment(self.group, base_offset) {
                result = result.and(loaded.map(drop));
            }
        }
        result
    }
}
