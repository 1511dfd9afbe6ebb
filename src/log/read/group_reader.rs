//! The entry point for reads of one group, and the only place that opens its segments for reading.

use std::sync::Arc;

use corelog_base::{GroupId, LogIndex, LogStart, Offset};
use corelog_rt::{File, OpenMode};

use super::segment_reader::SegmentReader;
use crate::error::is_data_loss;
use crate::scheduler::Urgency;
use crate::segment::fillers::FillerPolicy;
use crate::segment::map::SegmentMap;
use crate::segment::map_file::read_map;
use crate::{BatchRead, EntryRead, EntryReadPlan, Error, ErrorKind, Log, ReadPlan};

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
    pub(crate) fn read_batches(
        &self,
        from: Offset,
        end: Offset,
        bytes_max: u32,
        at_least_one: bool,
    ) -> Result<BatchRead, Error> {
        let group = self.group;
        self.log.with(|state| {
            let group_state = state.group(group)?;

            // Check this before the range, because corruption may extend beyond the last entry in
            // the log.
            if let Some(range) = group_state.corruption_at(from)
                && (group_state.start.offset..end).contains(&from)
            {
                return Err(Error::corrupt("read", group, range));
            }
            if from < group_state.start.offset || from > group_state.last().next_offset {
                return Err(Error::new(ErrorKind::OutOfRange, "read").with_group(group));
            }

            let mut end = end.min(group_state.last().next_offset);
            if let Some(corrupt_start) = group_state.corruption_after(from) {
                end = end.min(corrupt_start);
            }
            if from >= end {
                return Ok(BatchRead::Ready(Vec::new()));
            }

            let tail = group_state.batches_from_tail(
                from,
                end,
                bytes_max.into(),
                at_least_one,
                FillerPolicy::Last,
            );
            if let Some(parts) = tail {
                return Ok(BatchRead::Ready(parts));
            }

            Ok(BatchRead::Disk(ReadPlan { group, from, end, bytes_max, at_least_one }))
        })
    }

    /// Returns entries from memory, or a plan to read them from disk. See [`Log::read_entries`].
    pub(crate) fn read_entries(
        &self,
        from: LogIndex,
        to: LogIndex,
        bytes_max: u32,
    ) -> Result<EntryRead, Error> {
        let group = self.group;
        self.log.with(|state| {
            let group_state = state.group(group)?;
            if from < group_state.start.index || from > group_state.last().index {
                return Err(Error::new(ErrorKind::OutOfRange, "read entries").with_group(group));
            }
            if let Some(corruption) = group_state
                .corruption
                .iter()
                .find(|range| range.first <= from && from <= range.last)
            {
                let range = corruption.base_offset..corruption.next_offset;
                return Err(Error::corrupt("read entries", group, range));
            }

            if let Some(entries) = group_state.entries_from_tail(from, to, u64::from(bytes_max)) {
                return Ok(EntryRead::Ready(entries));
            }
            Ok(EntryRead::Disk(EntryReadPlan {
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
            let (start, last) = self.log.with(|state| {
                state.group(group).map(|group_state| (group_state.start, group_state.last()))
            })?;
            if start.index > last.index {
                return Ok((start, last.next_offset));
            }

            let result = match self.read_entries(start.index, start.index.next(), 1) {
                Ok(EntryRead::Ready(entries)) => Ok(entries),
                Ok(EntryRead::Disk(plan)) => plan.run(self.log).await,
                Err(error) => Err(error),
            };

            // The start may have moved during the read, which makes the result or the error
            // obsolete.
            let current_start =
                self.log.with(|state| state.group(group).map(|group_state| group_state.start))?;
            if current_start.index != start.index {
                continue;
            }

            return match result?.first() {
                Some(first) => Ok((start, first.base_offset)),
                None => Err(Error::new(ErrorKind::OutOfRange, "find log start").with_group(group)),
            };
        }
    }

    /// Opens the segment that begins at `base_offset`, using the caches of maps and files.
    pub(crate) async fn open_segment(&self, base_offset: Offset) -> Result<SegmentReader, Error> {
        let map = self.segment_map(base_offset).await?;
        let mut file = None;
        if map.file_bytes > 0 {
            file = Some(self.cached_segment_file(&map).await?);
        }
        Ok(SegmentReader::new(self.log, map, file))
    }

    /// Returns the map of the segment that begins at `base_offset`, from memory or else from disk.
    /// A failed read, a lost map or a truncated segment file is reported to the broker.
    pub(crate) async fn segment_map(&self, base_offset: Offset) -> Result<Arc<SegmentMap>, Error> {
        let group = self.group;
        let (cached, dir) = self.log.with(|state| {
            let group_state = state.group(group)?;
            let dir = group_state.segments.dir();
            let Some(meta) = group_state.segments.find(base_offset) else {
                return Err(Error::new(ErrorKind::OutOfRange, "find segment").with_group(group));
            };
            let id = meta.id(group);

            match group_state.segments.newest_map() {
                Some(newest) if newest.base_offset == base_offset => {
                    Ok((Some(newest.clone()), dir))
                }
                _ => Ok((state.cache.map(id), dir)),
            }
        })?;
        if let Some(map) = cached {
            return Ok(map);
        }

        self.log.with(|state| state.stats.disk_reads += 1);
        let map = match read_map(&self.log.rt, &dir, base_offset).await {
            Ok(Some(map)) => Arc::new(map),
            Err(error) if error.is_transient() => {
                self.log.report_failed_read(group, base_offset..base_offset.plus(1), &error);
                return Err(error.with_group(group));
            }
            failure => {
                let corrupt = self.log.report_lost_map(group, base_offset);
                let error = failure.err().unwrap_or(corrupt);
                return Err(error.with_path(&dir.map_path(base_offset)));
            }
        };

        let missing_offsets = self.log.with(|state| {
            let group_state = state.groups.get_mut(&group)?;
            let previous_meta = group_state.segments.on_map_read(&map)?;
            state.cache.put_map(map.id(), map.clone());

            // Until its map is read, a segment's size is the length that its file had at startup.
            if previous_meta.summary.is_some() || previous_meta.bytes >= map.file_bytes {
                return None;
            }
            Some(map.offsets_in(previous_meta.bytes, map.file_bytes))
        });
        if let Some(range) = missing_offsets {
            self.log.report_unreadable(&map, range);
        }
        Ok(map)
    }

    /// Opens the segment that `map` describes. It bypasses the file cache, which is meant for
    /// readers.
    pub(crate) async fn open_segment_uncached(
        &self,
        map: Arc<SegmentMap>,
    ) -> Result<SegmentReader, Error> {
        let mut file = None;
        if map.file_bytes > 0 {
            file = Some(self.open_segment_file(&map).await?);
        }
        Ok(SegmentReader::new(self.log, map, file))
    }

    /// Returns a segment's file from the cache, or opens and caches it.
    async fn cached_segment_file(&self, map: &SegmentMap) -> Result<File, Error> {
        let id = map.id();
        let cached = self.log.with(|state| {
            state.group(map.group)?;
            Ok(state.cache.file(id))
        })?;
        if let Some(file) = cached {
            return Ok(file);
        }

        let file = self.open_segment_file(map).await?;
        self.log.with(|state| state.cache.put_file(id, file.clone()));
        Ok(file)
    }

    /// Opens a segment's file for reading. A failure is reported to the broker.
    pub(crate) async fn open_segment_file(&self, map: &SegmentMap) -> Result<File, Error> {
        let id = map.id();
        let group = map.group;
        let path = self.log.with(|state| {
            let group_state = state.group(group)?;
            let dir = group_state.segments.dir();
            Ok(dir.segment_path(id.base_offset, id.generation))
        })?;

        let file = self.log.rt.open(&path, OpenMode::Read).await.map_err(|e| {
            if is_data_loss(&e) {
                // A reader or the bulk writer may still have the unlinked file open. Make them open
                // it by its name again.
                self.log.with(|state| state.cache.evict_segment(id));
                self.log.leave_bulk(group);
                self.log.report_unreadable(map, map.base_offset..map.settled.next_offset);
            }

            let error = Error::io("open segment", &path, e).with_group(group);
            let first_offset = map.base_offset..map.base_offset.plus(1);
            self.log.report_failed_read(group, first_offset, &error);
            error
        })?;

        // If a snapshot was installed meanwhile, this may be another segment of the same name.
        if self.log.with(|state| state.has_segment_of(map)) {
            Ok(file)
        } else {
            Err(Error::new(ErrorKind::OutOfRange, "open segment").with_group(group))
        }
    }

    /// Runs `read`, and repeats it if segments of the group were replaced meanwhile, as compaction
    /// does. The result of such an attempt is discarded. Replacements are rare, and each costs one
    /// retry. A failed attempt is also repeated after a trim, because a search may have opened an
    /// older segment than the one that it needs.
    pub(crate) async fn retry_if_replaced<T>(
        &self,
        read: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            let count_before = self.replacement_count()?;
            let oldest_before = self.oldest_base_offset()?;
            let result = read().await;

            let has_failed_by_trim = result.is_err() && self.oldest_base_offset()? != oldest_before;
            if self.replacement_count()? == count_before && !has_failed_by_trim {
                return result;
            }
        }
    }

    /// Returns the base offset of the group's oldest segment, if it has one.
    fn oldest_base_offset(&self) -> Result<Option<Offset>, Error> {
        self.log.with(|state| {
            let oldest = state.group(self.group)?.segments.list().first();
            Ok(oldest.map(|segment| segment.base_offset))
        })
    }

    /// Returns how often segments of the group were replaced.
    fn replacement_count(&self) -> Result<u64, Error> {
        self.log.with(|state| Ok(state.group(self.group)?.segments.replacement_count()))
    }

    /// Starts a task that reads where the group's segments end, unless one is running. The caller
    /// must check again later.
    pub(crate) fn load_ends_in_background(&self) {
        let group = self.group;
        let is_claimed = self.log.with(|state| match state.groups.get_mut(&group) {
            Some(group_state) => group_state.reads.begin_loading_ends(),
            None => false,
        });
        if !is_claimed {
            return;
        }

        let log = self.log.clone();
        self.log.spawn(async move {
            if let Err(error) = GroupReader::new(&log, group).load_segment_ends().await {
                tracing::warn!(
                    partition = log.group_name(group),
                    "cannot read the maps of older segments: {error}"
                );
            }

            log.with(|state| {
                if let Some(group_state) = state.groups.get_mut(&group) {
                    group_state.reads.finish_loading_ends();
                }
            });
        });
    }

    /// Reads the maps of the segments whose end is not known. It continues after a failure, and
    /// returns the first error.
    ///
    /// Only its map records where a segment ends, and startup reads only the newest map.
    pub(crate) async fn load_segment_ends(&self) -> Result<(), Error> {
        let base_offsets = self.log.with(|state| {
            let group_state = state.group(self.group)?;
            let list =
                group_state.segments.list().iter().filter(|segment| segment.summary.is_none());
            Ok(list.map(|segment| segment.base_offset).collect::<Vec<_>>())
        })?;

        let mut result = Ok(());
        for base_offset in base_offsets {
            let loaded = self.segment_map(base_offset).await;
            // An error doesn't count if the segment was deleted meanwhile.
            if self.log.has_segment(self.group, base_offset) {
                result = result.and(loaded.map(drop));
            }
        }
        result
    }
}
