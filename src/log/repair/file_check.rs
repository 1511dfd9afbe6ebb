//! Segments tile a log from its start: each one begins where the one before it ends.
//!
//! Compaction keeps that so, because a compacted segment covers all offsets of its parts. So offsets that no segment
//! covers are corruption. Only the maps say where segments end, and a start reads them in the background. Reads and
//! compaction don't wait for that check: each finds a gap by itself.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use corelog_base::{GroupId, Offset};

use crate::disk::folders::list;
use crate::state::group::Group;
use crate::{Error, Kind, Log};

impl Log {
    /// Looks whether each group has all of its files. The broker hears of those that are lost or too short.
    pub(crate) async fn check_files(&self) {
        let mut groups: Vec<GroupId> = self.with(|c| {
            // A group with lost entries is known to be corrupt, and may not know its log start.
            let sound = c.groups.iter().filter(|(_, g)| g.corruption.is_empty());
            let has_files = sound.filter(|(_, g)| !g.segments.list().is_empty());
            has_files.map(|(id, _)| *id).collect()
        });
        groups.sort_unstable();
        for group in groups {
            match self
                .check_files_of(group)
                .await
                .and(self.check_newest_file(group).await)
            {
                Ok(()) => {}
                Err(error) if error.kind == Kind::Closed => return,
                // The broker was told, or the group has gone meanwhile.
                Err(error) if matches!(error.kind, Kind::Corrupt | Kind::NoSuchGroup) => {}
                Err(error) => tracing::warn!("check the files of a log: {error}"),
            }
        }
    }

    /// The newest segment's map was read with the journal, and nobody has compared it with the file yet.
    async fn check_newest_file(&self, group: GroupId) -> Result<(), Error> {
        let newest = self.with(|c| {
            if c.disk.is_closing() {
                return Err(Error::new(Kind::Closed, "check files"));
            }
            let state = c.group(group)?;
            let newest = state.segments.newest().cloned();
            Ok(newest.filter(|map| map.bytes > 0 && map.settled.next_offset > state.start.offset))
        })?;
        // The broker hears of a file that is lost.
        if let Some(map) = newest
            && let Ok(file) = self.open_segment_file(&map).await
            && let Ok(length) = file.bytes().await
            && length < map.bytes
        {
            self.report_unreadable(&map, map.offsets_in(length, map.bytes));
        }
        Ok(())
    }

    /// Whether the disk has all files of a group now, each as long as it must be. An open file or a cached map outlives
    /// its name, so this looks at the folder. The broker hears of segments that are lost or too short.
    pub async fn has_all_files(&self, group: GroupId) -> bool {
        if self.check_files_of(group).await.is_err() || self.check_tiling(group).is_err() {
            return false;
        }
        // Settling, compaction and retention change the folder and the list of segments one after the other.
        let hold = self.hold(group).await;
        let has_all = self.has_segment_files(group).await;
        self.release_hold(hold);
        has_all.unwrap_or(false) && self.scrub_placed(group).await.is_ok()
    }

    async fn has_segment_files(&self, group: GroupId) -> Result<bool, Error> {
        let (folder, segments) = self.with(|c| {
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
        let files = list(&self.rt, &folder).await?.into_iter();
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
                self.with(|c| c.cache.forget(segment.id(group)));
                // The map of the newest segment is in memory, and the next cycle writes it again.
                if is_short || self.segment_map(group, base).await.is_err() {
                    self.report_corruption(&Error::corrupt("find segment", group, base..end));
                }
            }
        }
        Ok(has_all)
    }

    async fn check_files_of(&self, group: GroupId) -> Result<(), Error> {
        let unknown: Vec<Offset> = self.with(|c| {
            let list = c.group(group)?.segments.list().iter();
            let unknown = list.filter(|s| s.end.is_none());
            Ok(unknown.map(|s| s.base_offset).collect())
        })?;
        for base_offset in unknown {
            if self.with(|c| c.disk.is_closing()) {
                return Err(Error::new(Kind::Closed, "check files"));
            }
            // The broker hears of a map that can't be read, and of a file that is shorter than its map says.
            drop(self.segment_map(group, base_offset).await);
        }
        let gaps: Vec<Range<Offset>> = self.with(|c| c.group(group).map(|g| g.gaps().collect()))?;
        for gap in gaps {
            self.report_corruption(&Error::corrupt("find segment", group, gap));
        }
        self.check_aside(group, Offset(0)..Offset(i64::MAX)).await
    }

    /// Whether the segments of a group tile its log. Their ends must be known.
    ///
    /// # Errors
    /// `Corrupt` with the first gap, of which the broker is told; `NoSuchGroup`.
    pub(crate) fn check_tiling(&self, group: GroupId) -> Result<(), Error> {
        let Some(gap) = self.with(|c| c.group(group).map(Group::first_gap))? else {
            return Ok(());
        };
        let error = Error::corrupt("find segment", group, gap);
        self.report_corruption(&error);
        Err(error)
    }
}
