//! Sealed segments of one replica's log, copied to another one as files.
//!
//! A replica without a log gets whole segments, with one flush for each. Compacted ones can't be sent as entries at all.
//! They are written beside the group's folder, where [`Log::install_snapshot`] takes them over.

use bytes::Bytes;
use corelog_base::{GroupId, LogIndex, LogStart, Offset, Term, TimestampMs};
use corelog_rt::{AlignedBuf, File};

use crate::codec::{count, index};
use crate::disk::files::{open_or_create, seal};
use crate::disk::folders::make_folder;
use crate::disk::layout::beside;
use crate::read::segment_reader::Segment;
use crate::scheduler::{DiskJob, Urgency, WorkKind};
use crate::segment::files::Folder;
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_codec::parse_map;
use crate::segment::map_file::replace_map;
use crate::segment::meta::{SegmentEnd, SegmentMeta};
use crate::settle::job::SettleJob;
use crate::state::core::Core;
use crate::state::group::Group;
use crate::state::segments::Copied;
use crate::{Error, Fill, Kind, Log, Position};

/// What a copied map is padded to.
const MAP_BLOCK: u32 = 4096;
/// The active segment is sealed for a copy if it has the bytes of so many settle cycles, and more than all others.
const ROLL_CYCLES: u64 = 16;

/// A sealed segment that another replica may copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentFile {
    /// The first offset that it covers.
    pub base_offset: Offset,
    /// Where it ends.
    pub last: Position,
    pub bytes: u64,
    /// Which file it is: compaction replaces it by one of another generation.
    pub generation: u32,
    pub begun: TimestampMs,
}

impl SegmentFile {
    fn of(meta: &SegmentMeta) -> Option<Self> {
        let end = meta.end?;
        Some(Self {
            base_offset: meta.base_offset,
            last: end.last,
            bytes: meta.bytes,
            generation: meta.generation,
            begun: end.begun,
        })
    }
}

impl Group {
    /// Sealed segments with records that are still to be read. Compaction may merge those from the start's index on.
    fn to_copy(&self, id: GroupId) -> Vec<SegmentFile> {
        let has_entries = self.may_copy_entries(id);
        let is_final = |last: Position| has_entries || last.index < self.start.index;
        let files = self.segments.older().iter().filter_map(SegmentFile::of);
        files
            .filter(|file| is_final(file.last) && file.last.next_offset > self.start.offset)
            .collect()
    }

    fn may_copy_entries(&self, id: GroupId) -> bool {
        // A trim into a segment may have given up corrupt bytes, with which no copy of that file succeeds.
        let is_cut = |end: SegmentEnd| {
            end.base_index < self.start.index && self.start.index <= end.last.index
        };
        id != GroupId::METADATA
            && self.config.compaction.is_none()
            && self.corruption.is_empty()
            && self
                .repair
                .corrupt
                .iter()
                .all(|base| self.segments.find(*base).is_none())
            && self.first_gap().is_none()
            && !self.has_lost_aside()
            && !self
                .segments
                .list()
                .iter()
                .filter_map(|s| s.end)
                .any(is_cut)
    }
}

impl Core {
    /// Adds a segment that is written and flushed behind those that are.
    fn copied(&mut self, map: &SegmentMap) -> Result<(), Error> {
        let refused = |kind| Error::new(kind, "copy segment").group(map.group);
        let state = self.groups.get_mut(&map.group);
        let state = state.ok_or_else(|| refused(Kind::NoSuchGroup))?;
        let copied = state.repair.copied.as_mut();
        let copied = copied.ok_or_else(|| refused(Kind::OutOfRange))?;
        let before = copied.list.last().and_then(|last| last.end);
        if before.is_some_and(|before| before.last.next_offset != map.base_offset) {
            return Err(refused(Kind::OutOfRange));
        }
        if before.is_none() {
            copied.term_before = match map.base_index.0 {
                0 | 1 => Some(Term(0)),
                first => map.term_at(LogIndex(first - 1)),
            };
        }
        copied.list.push(SegmentMeta::of(map));
        copied.terms.clone_from(&map.terms);
        copied.clean = copied.clean.max(map.clean);
        Ok(())
    }
}

impl Log {
    /// As [`Log::offset_at_start`], but behind the sealed segments. None if a replica without a log is better sent entries.
    pub async fn behind_sealed(&self, group: GroupId) -> Option<(LogStart, Offset)> {
        let bytes_min = self.with(|c| c.options.settle_bytes);
        let is_worth_it =
            |state: &Group| state.segments.bytes() >= bytes_min && state.may_copy_entries(group);
        let rolls = self.with(|c| {
            let files = &mut c
                .groups
                .get_mut(&group)
                .filter(|state| is_worth_it(state))?
                .segments;
            let least = (ROLL_CYCLES * bytes_min).max(files.bytes() / 2);
            Some(files.roll_if(|map| map.whole > least))
        })?;
        if rolls && self.fill() == Fill::Free && !self.with(|c| c.disk.is_stopping()) {
            let hold = self.hold(group).await;
            SettleJob::awaited(self).settle(&hold).await;
            self.release_hold(hold);
        }
        self.load_ends(group).await.ok()?;
        self.with(|c| {
            let state = c.group(group).ok().filter(|state| is_worth_it(state))?;
            let last = state.to_copy(group).pop()?.last;
            let start = LogStart {
                index: last.index.next(),
                term_before: last.term,
                ..state.start
            };
            (start.index > state.start.index).then_some((start, last.next_offset))
        })
    }

    /// The segments that a snapshot may name, ascending.
    ///
    /// # Errors
    /// `NoSuchGroup`; `Corrupt` or `Io` if a map cannot be read; `Corrupt` if a segment is missing.
    pub async fn segments_to_copy(&self, group: GroupId) -> Result<Vec<SegmentFile>, Error> {
        self.lend(group);
        self.load_ends(group).await?;
        self.check_tiling(group)?;
        self.with(|c| c.group(group).map(|state| state.to_copy(group)))
    }

    /// What the other replica needs to know of a segment: for [`Log::copy_segment`].
    ///
    /// # Errors
    /// `OutOfRange` if the segment was replaced or trimmed: the copy starts over. `Corrupt`, `Io`.
    pub async fn segment_to_copy(&self, group: GroupId, file: SegmentFile) -> Result<Bytes, Error> {
        let segment = self.find_to_copy(group, file).await?;
        // The other log has its own, as of its start.
        let map = SegmentMap {
            checkpoint: None,
            ..SegmentMap::clone(&segment.map)
        };
        let both = map.encode_whole(MAP_BLOCK).buf.into_bytes();
        Ok(both.slice(..both.len() / 2))
    }

    /// Bytes of a segment from `position` on, a multiple of 64 KiB or the end: about `bytes_max`, in whole
    /// pieces of that size but for the last. Empty at the end. They are what was written.
    ///
    /// # Errors
    /// As [`Log::segment_to_copy`].
    pub async fn read_to_copy(
        &self,
        group: GroupId,
        file: SegmentFile,
        position: u64,
        bytes_max: u32,
        urgency: Urgency,
    ) -> Result<Bytes, Error> {
        let job = self.scheduler.job(WorkKind::Repair, None, urgency);
        let segment = self.find_to_copy(group, file).await?.with_job(Some(&job));
        if position == segment.map.bytes {
            return Ok(Bytes::new());
        }
        if !position.is_multiple_of(CHUNK_BYTES) || position > segment.map.bytes {
            return Err(Error::new(Kind::OutOfRange, "read segment to copy").group(group));
        }
        let most = u64::from(bytes_max.max(1)).next_multiple_of(CHUNK_BYTES);
        let length = most.min(segment.map.bytes - position);
        let bytes = segment.read_file(position, length).await?;
        segment.sound(position / CHUNK_BYTES, &bytes)
    }

    async fn find_to_copy(&self, group: GroupId, file: SegmentFile) -> Result<Segment, Error> {
        let is_it = |c: &mut Core| {
            let state = c.group(group)?;
            let found = state.segments.find(file.base_offset);
            if found.and_then(SegmentFile::of) == Some(file) {
                Ok(())
            } else {
                Err(Error::new(Kind::OutOfRange, "find segment to copy").group(group))
            }
        };
        self.with(is_it)?;
        self.lend(group);
        let segment = self.segment(group, file.base_offset).await;
        self.with(is_it)?;
        segment
    }

    /// Keeps a group's compacted segments as they are for a while: another replica is about to ask for them.
    pub fn lend(&self, group: GroupId) {
        let now = self.rt.now();
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.repair.loan.renew(now);
            }
        });
    }

    /// No replica is being rebuilt from this one, so compaction need not wait for its next question.
    pub fn shorten_loan(&self, group: GroupId) {
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.repair.loan.shorten();
            }
        });
    }

    /// Makes room beside a group's log for segments of another replica's. What was copied before and not taken
    /// over is removed. The group's log goes on as it is until [`Log::install_snapshot`].
    ///
    /// # Errors
    /// `NoSuchGroup`, `DiskFull`, `Io`.
    pub async fn begin_copy(&self, group: GroupId) -> Result<(), Error> {
        let folder = self.with(|c| {
            c.group(group)?;
            let state = c.groups.get_mut(&group);
            let found = state.map(|state| {
                state.repair.copied = None;
                state.segments.folder()
            });
            found.ok_or_else(|| Error::new(Kind::NoSuchGroup, "begin copy").group(group))
        })?;
        let next = beside(&folder);
        self.clear(&next).await?;
        make_folder(&self.rt, &next).await?;
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.repair.copied = Some(Copied::default());
            }
        });
        Ok(())
    }

    /// Whether just these segments were copied, and are there to be taken over.
    pub fn has_copied(&self, group: GroupId, files: &[SegmentFile]) -> bool {
        self.with(|c| {
            let state = c.groups.get(&group);
            let copied = state.and_then(|state| state.repair.copied.as_ref());
            let copied = copied.map_or(&[][..], |copied| &copied.list);
            let is_same = |(meta, file): (&SegmentMeta, &SegmentFile)| {
                let last = meta.end.map(|end| end.last);
                meta.base_offset == file.base_offset && last == Some(file.last)
            };
            copied.len() == files.len() && copied.iter().zip(files).all(is_same)
        })
    }

    /// Begins to write a segment beside the group's log. `map` is what [`Log::segment_to_copy`] gave. In
    /// ascending order, one at a time.
    ///
    /// # Errors
    /// `Corrupt` if `map` is none of a sealed segment of this group; `NoSuchGroup`, `DiskFull`, `Io`.
    pub async fn copy_segment(&self, group: GroupId, map: &[u8]) -> Result<SegmentCopy, Error> {
        let parsed = parse_map(map).map;
        let is_it = |map: &SegmentMap| map.group == group && map.sealed && map.tail.is_empty();
        let mut map = parsed
            .filter(is_it)
            .ok_or_else(|| Error::new(Kind::Corrupt, "read copied map").group(group))?;
        let folder = self.with(|c| {
            let state = c.group(group)?;
            // Readers of the old log tell segments of one name apart by this.
            let same = state.segments.find(map.base_offset);
            if same.is_some_and(|same| same.end.is_none_or(|end| end.begun == map.begun)) {
                map.begun.0 += 1;
            }
            Ok(Folder::new(beside(&state.segments.folder())))
        })?;
        let path = folder.segment_of(&map);
        let made = open_or_create(&self.rt, &path, true).await;
        // Only the sender can tell whether a quorum waits for this replica, so it sets the pace.
        let job = self.scheduler.job(WorkKind::Repair, None, Urgency::Awaited);
        job.raise_backlog_to(map.bytes);
        Ok(SegmentCopy {
            job,
            log: self.clone(),
            file: made.map_err(|e| Error::io("create copied segment", &path, e))?,
            folder,
            map,
            written: 0,
        })
    }
}

/// A segment that is being copied.
pub struct SegmentCopy {
    job: DiskJob,
    log: Log,
    file: File,
    folder: Folder,
    map: SegmentMap,
    written: u64,
}

impl SegmentCopy {
    /// Where the next bytes belong.
    pub fn position(&self) -> u64 {
        self.written
    }

    /// Writes what [`Log::read_to_copy`] gave for this position.
    ///
    /// # Errors
    /// `Corrupt` if they are not what the map says: nothing was written. `DiskFull`, `Io`.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if bytes.is_empty() {
            return Ok(());
        }
        let first = self.written / CHUNK_BYTES;
        let chunks = (first..).zip(bytes.chunks(index(CHUNK_BYTES)));
        let mut unsound = chunks.filter(|(number, chunk)| !self.map.is_sound(*number, chunk));
        if unsound.next().is_some() {
            return Err(Error::new(Kind::Corrupt, "write copied segment").group(self.map.group));
        }
        let block = index(u64::from(self.file.alignment()));
        let mut buf = AlignedBuf::with_capacity(bytes.len().next_multiple_of(block));
        buf.extend_from_slice(bytes);
        buf.pad_to(block);

        let written = self.job.write(&self.file, buf, self.written).await.0;
        written.map_err(|e| Error::io("write copied segment", &self.folder, e))?;
        self.written += count(bytes.len());
        Ok(())
    }

    /// Flushes it, with its map.
    ///
    /// # Errors
    /// `OutOfRange` if bytes are missing, or if it does not follow the one before; `DiskFull`, `Io`.
    pub async fn finish(mut self) -> Result<(), Error> {
        if self.written != self.map.bytes {
            return Err(Error::new(Kind::OutOfRange, "end copied segment").group(self.map.group));
        }
        let failed = |e| Error::io("flush copied segment", &self.folder, e);
        seal(&self.file, self.written).await.map_err(failed)?;
        let path = self.folder.map(self.map.base_offset);
        let block = self.log.with(|c| c.block);
        let written = replace_map(&self.log.rt, &mut self.map, &path, block).await;
        written.map_err(|e| Error::io("write copied map", &path, e))?;
        self.log.with(|c| c.copied(&self.map))
    }
}
