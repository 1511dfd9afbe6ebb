//! Segments tile a log from its start: each one begins where the one before it ends.
//!
//! Compaction keeps that so, because a compacted segment covers all offsets of its parts. So offsets that no segment
//! covers are corruption. Only the maps say where segments end, and a start reads them in the background. Reads and
//! compaction don't wait for that check: each finds a gap by itself.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use corelog_base::{GroupId, Offset};

use super::placed::PlacedBatchRepair;
use crate::aside_files::AsideFiles;
use crate::disk::folders::list;
use crate::read::group_reader::GroupReader;
use crate::state::group::Group;
use crate::{Error, Kind, Log};

/// Checks that no file of one group is missing or too short, and reports those that are.
pub(crate) struct FileCheck<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> FileCheck<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// Looks whether each group has all of its files. The broker hears of those that are lost or too short.
    pub(super) async fn check_all_groups(log: &Log) {
        let mut groups: Vec<GroupId> = log.with(|c| {
            // A group with lost entries is known to be corrupt, and may not know its log start.
            let sound = c.groups.iter().filter(|(_, g)| g.corruption.is_empty());
            let has_files = sound.filter(|(_, g)| !g.segments.list().is_empty());
            has_files.map(|(id, _)| *id).collect()
        });
        groups.sort_unstable();
        for group in groups {
            let check = FileCheck::new(log, group);
            let older_files = check.check_maps_and_aside_files().await;
            match older_files.and(check.check_newest_file().await) {
                Ok(()) => {}
                Err(error) if error.kind == Kind::Closed => return,
                // The broker was told, or the group has gone meanwhile.
                Err(error) if matches!(error.kind, Kind::Corrupt | Kind::NoSuchGroup) => {}
                Err(error) => tracing::warn!("check the files of a log: {error}"),
            }
        }
    }

    /// The newest segment's map was read with the journal, and nobody has compared it with the file yet.
    async fn check_newest_file(&self) -> Result<(), Error> {
        let newest = self.log.with(|c| {
            if c.disk.is_closing() {
                return Err(Error::new(Kind::Closed, "check files"));
            }
            let state = c.group(self.group)?;
            let newest = state.segments.newest().cloned();
            Ok(newest.filter(|map| map.bytes > 0 && map.settled.next_offset > state.start.offset))
        })?;
        // The broker hears of a file that is lost.
        if let Some(map) = newest
            && let Ok(file) = self.reader().open_segment_file(&map).await
            && let Ok(length) = file.bytes().await
            && length < map.bytes
        {
            self.log
                .report_unreadable(&map, map.offsets_in(length, map.bytes));
        }
        Ok(())
    }

    /// Whether each file of the group is on disk with its full length. See [`Log::has_all_files`].
    pub(crate) async fn has_all_files(&self) -> bool {
        if self.check_maps_and_aside_files().await.is_err() || self.check_tiling().is_err() {
            return false;
        }
        // Settling, compaction and retention change the folder and the list of segments one after the other.
        let hold = self.log.hold(self.group).await;
        let has_all = self.has_segment_files().await;
        self.log.release_hold(hold);
        let placed_batches = PlacedBatchRepair::new(self.log, self.group);
        has_all.unwrap_or(false) && placed_batches.scrub().await.is_ok()
    }

    async fn has_segment_files(&self) -> Result<bool, Error> {
        let group = self.group;
        let (folder, segments) = self.log.with(|c| {
            let state = c.group(group)?;
            let folder = state.segments.folder();
            let is_needed = |end: Offset| end > state.start.offset;
            let needed = state.segments.list().iter().filter_map(|segment| {
                let end = segment.end?.last.next_offset;
                // What doesn't fill a block of the newest segment is in its map, and not in its file.
                let newest = state
                    .segments
                    .newest()
                    .filter(|map| map.base_offset == segment.base_offset);
                let file_bytes = newest.map_or(segment.bytes, |map| map.bytes);
                (end > segment.base_offset && is_needed(end)).then_some((*segment, end, file_bytes))
            });
            Ok::<_, Error>((folder, needed.collect::<Vec<_>>()))
        })?;
        let files = list(&self.log.rt, &folder).await?.into_iter();
        let lengths: BTreeMap<PathBuf, u64> = files
            .map(|file| (folder.join(file.name), file.bytes))
            .collect();
        let mut has_all = true;
        for (segment, end, file_bytes) in segments {
            let base = segment.base_offset;
            let length = lengths.get(&folder.segment(base, segment.generation));
            let is_short = length.copied().unwrap_or(0) < file_bytes;
            if is_short || !lengths.contains_key(&folder.map(base)) {
                has_all = false;
                // Otherwise the repair would read the file that is still open, and find nothing wrong.
                self.log.with(|c| c.cache.forget(segment.id(group)));
                // The map of the newest segment is in memory, and the next cycle writes it again.
                if is_short || self.reader().segment_map(base).await.is_err() {
                    self.log
                        .report_corruption(&Error::corrupt("find segment", group, base..end));
                }
            }
        }
        Ok(has_all)
    }

    async fn check_maps_and_aside_files(&self) -> Result<(), Error> {
        let group = self.group;
        let unknown: Vec<Offset> = self.log.with(|c| {
            let list = c.group(group)?.segments.list().iter();
            let unknown = list.filter(|s| s.end.is_none());
            Ok(unknown.map(|s| s.base_offset).collect())
        })?;
        for base_offset in unknown {
            if self.log.with(|c| c.disk.is_closing()) {
                return Err(Error::new(Kind::Closed, "check files"));
            }
            // The broker hears of a map that can't be read, and of a file that is shorter than its map says.
            drop(self.reader().segment_map(base_offset).await);
        }
        let gaps: Vec<Range<Offset>> = self
            .log
            .with(|c| c.group(group).map(|g| g.gaps().collect()))?;
        for gap in gaps {
            self.log
                .report_corruption(&Error::corrupt("find segment", group, gap));
        }
        AsideFiles::new(self.log, group)
            .check(Offset(0)..Offset(i64::MAX))
            .await
    }

    /// Whether the segments of a group tile its log. Their ends must be known.
    ///
    /// # Errors
    /// `Corrupt` with the first gap, of which the broker is told; `NoSuchGroup`.
    pub(super) fn check_tiling(&self) -> Result<(), Error> {
        let Some(gap) = self
            .log
            .with(|c| c.group(self.group).map(Group::first_gap))?
        else {
            return Ok(());
        };
        let error = Error::corrupt("find segment", self.group, gap);
        self.log.report_corruption(&error);
        Err(error)
    }

    fn reader(&self) -> GroupReader<'a> {
        GroupReader::new(self.log, self.group)
    }
}
