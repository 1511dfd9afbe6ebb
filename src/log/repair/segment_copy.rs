//! Sealed segments of one replica's log, copied to another one as files.
//!
//! A replica without a log gets whole segments, with one flush for each. Compacted ones can't be sent as entries at all.
//! They are written beside the group's folder, where [`Log::install_snapshot`] takes them over.

use bytes::Bytes;
use corelog_base::{GroupId, LogStart, Offset, TimestampMs};
use corelog_rt::{AlignedBuf, File};

use super::file_check::FileCheck;
use crate::codec::{count, index};
use crate::disk::files::{open_or_create, seal};
use crate::disk::folders::{make_folder, remove_unused_dir};
use crate::disk::layout::beside;
use crate::read::group_reader::GroupReader;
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

/// Serves one group's sealed segments to a replica that copies them.
pub(crate) struct SegmentSender<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> SegmentSender<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// Returns the start of a snapshot that includes the sealed segments. See
    /// [`Log::behind_sealed`].
    pub(crate) async fn start_after_sealed(&self) -> Option<(LogStart, Offset)> {
        let group = self.group;
        let bytes_min = self.log.with(|c| c.options.settle_bytes);
        let is_worth_it =
            |state: &Group| state.segments.bytes() >= bytes_min && may_copy_entries(state, group);
        let rolls = self.log.with(|c| {
            let files = &mut c
                .groups
                .get_mut(&group)
                .filter(|state| is_worth_it(state))?
                .segments;
            let least = (ROLL_CYCLES * bytes_min).max(files.bytes() / 2);
            Some(files.roll_if(|map| map.whole > least))
        })?;
        if rolls
            && self.log.with(|c| c.disk.fill()) == Fill::Free
            && !self.log.with(|c| c.disk.is_stopping())
        {
            let hold = self.log.hold(group).await;
            SettleJob::awaited(self.log).settle(&hold).await;
            self.log.release_hold(hold);
        }
        GroupReader::new(self.log, group).load_ends().await.ok()?;
        self.log.with(|c| {
            let state = c.group(group).ok().filter(|state| is_worth_it(state))?;
            let last = copyable_segments(state, group).pop()?.last;
            let start = LogStart {
                index: last.index.next(),
                term_before: last.term,
                ..state.start
            };
            (start.index > state.start.index).then_some((start, last.next_offset))
        })
    }

    /// Returns the segments that may be copied, ascending. See [`Log::segments_to_copy`].
    pub(crate) async fn list_segments(&self) -> Result<Vec<SegmentFile>, Error> {
        let group = self.group;
        self.renew_loan();
        GroupReader::new(self.log, group).load_ends().await?;
        FileCheck::new(self.log, group).check_tiling()?;
        self.log
            .with(|c| c.group(group).map(|state| copyable_segments(state, group)))
    }

    /// Returns a segment's map without its checkpoint. See [`Log::segment_to_copy`].
    pub(crate) async fn encoded_map(&self, file: SegmentFile) -> Result<Bytes, Error> {
        let segment = self.find_to_copy(file).await?;
        // The other log has its own, as of its start.
        let map = SegmentMap {
            checkpoint: None,
            ..SegmentMap::clone(segment.map())
        };
        let both = map.encode_whole(MAP_BLOCK).buf.into_bytes();
        Ok(both.slice(..both.len() / 2))
    }

    /// Returns verified bytes of a segment. See [`Log::read_to_copy`].
    pub(crate) async fn read(
        &self,
        file: SegmentFile,
        position: u64,
        bytes_max: u32,
        urgency: Urgency,
    ) -> Result<Bytes, Error> {
        let job = self.log.scheduler.job(WorkKind::Repair, None, urgency);
        let segment = self.find_to_copy(file).await?.with_job(Some(&job));
        if position == segment.map().bytes {
            return Ok(Bytes::new());
        }
        if !position.is_multiple_of(CHUNK_BYTES) || position > segment.map().bytes {
            return Err(Error::new(Kind::OutOfRange, "read segment to copy").group(self.group));
        }
        let most = u64::from(bytes_max.max(1)).next_multiple_of(CHUNK_BYTES);
        let length = most.min(segment.map().bytes - position);
        let bytes = segment.read_file(position, length).await?;
        segment.sound(position / CHUNK_BYTES, &bytes)
    }

    async fn find_to_copy(&self, file: SegmentFile) -> Result<Segment, Error> {
        let group = self.group;
        let is_it = |c: &mut Core| {
            let state = c.group(group)?;
            let found = state.segments.find(file.base_offset);
            if found.and_then(SegmentFile::of) == Some(file) {
                Ok(())
            } else {
                Err(Error::new(Kind::OutOfRange, "find segment to copy").group(group))
            }
        };
        self.log.with(is_it)?;
        self.renew_loan();
        let segment = GroupReader::new(self.log, group)
            .segment(file.base_offset)
            .await;
        self.log.with(is_it)?;
        segment
    }

    /// Delays compaction, which would restart the copy. See [`Log::lend`].
    pub(crate) fn renew_loan(&self) {
        let now = self.log.rt.now();
        self.log.with(|c| {
            if let Some(state) = c.groups.get_mut(&self.group) {
                state.loan.renew(now);
            }
        });
    }

    /// Lets compaction resume soon. See [`Log::shorten_loan`].
    pub(crate) fn shorten_loan(&self) {
        self.log.with(|c| {
            if let Some(state) = c.groups.get_mut(&self.group) {
                state.loan.shorten();
            }
        });
    }
}

/// Sealed segments with records that are still to be read. Compaction may merge those from the start's index on.
fn copyable_segments(state: &Group, id: GroupId) -> Vec<SegmentFile> {
    let has_entries = may_copy_entries(state, id);
    let is_final = |last: Position| has_entries || last.index < state.start.index;
    let files = state.segments.older().iter().filter_map(SegmentFile::of);
    files
        .filter(|file| is_final(file.last) && file.last.next_offset > state.start.offset)
        .collect()
}

/// Whether segments may be copied that hold entries from the log start's index on.
fn may_copy_entries(state: &Group, id: GroupId) -> bool {
    // A trim into a segment may have given up corrupt bytes, with which no copy of that file succeeds.
    let is_cut =
        |end: SegmentEnd| end.base_index < state.start.index && state.start.index <= end.last.index;
    id != GroupId::METADATA
        && state.config.compaction.is_none()
        && state.corruption.is_empty()
        && state
            .repair
            .corrupt_segments()
            .iter()
            .all(|base| state.segments.find(*base).is_none())
        && state.first_gap().is_none()
        && !state.has_lost_aside()
        && !state
            .segments
            .list()
            .iter()
            .filter_map(|s| s.end)
            .any(is_cut)
}

/// Stores another replica's segments beside one group's log, for a snapshot to take over.
pub(crate) struct SegmentReceiver<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> SegmentReceiver<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// Discards any earlier copy, and creates an empty directory for the next. See
    /// [`Log::begin_copy`].
    pub(crate) async fn begin_copy(&self) -> Result<(), Error> {
        let group = self.group;
        let folder = self.log.with(|c| {
            c.group(group)?;
            let state = c.groups.get_mut(&group);
            let found = state.map(|state| {
                state.repair.discard_copy();
                state.segments.folder()
            });
            found.ok_or_else(|| Error::new(Kind::NoSuchGroup, "begin copy").group(group))
        })?;
        let next = beside(&folder);
        remove_unused_dir(&self.log.rt, &next).await?;
        make_folder(&self.log.rt, &next).await?;
        self.log.with(|c| {
            if let Some(state) = c.groups.get_mut(&group) {
                state.repair.begin_copy();
            }
        });
        Ok(())
    }

    /// Whether exactly these segments were received. See [`Log::has_copied`].
    pub(crate) fn has_copied(&self, files: &[SegmentFile]) -> bool {
        self.log.with(|c| {
            let state = c.groups.get(&self.group);
            let copied = state.map_or(&[][..], |state| state.repair.copied_segments());
            let is_same = |(meta, file): (&SegmentMeta, &SegmentFile)| {
                let last = meta.end.map(|end| end.last);
                meta.base_offset == file.base_offset && last == Some(file.last)
            };
            copied.len() == files.len() && copied.iter().zip(files).all(is_same)
        })
    }

    /// Creates the file for the segment that an encoded map describes. See [`Log::copy_segment`].
    pub(crate) async fn begin_segment(&self, map: &[u8]) -> Result<SegmentCopy, Error> {
        let group = self.group;
        let parsed = parse_map(map).map;
        let is_it = |map: &SegmentMap| map.group == group && map.sealed && map.tail.is_empty();
        let mut map = parsed
            .filter(is_it)
            .ok_or_else(|| Error::new(Kind::Corrupt, "read copied map").group(group))?;
        let folder = self.log.with(|c| {
            let state = c.group(group)?;
            // Readers of the old log tell segments of one name apart by this.
            let same = state.segments.find(map.base_offset);
            if same.is_some_and(|same| same.end.is_none_or(|end| end.begun == map.begun)) {
                map.begun.0 += 1;
            }
            Ok(Folder::new(beside(&state.segments.folder())))
        })?;
        let path = folder.segment_of(&map);
        let made = open_or_create(&self.log.rt, &path, true).await;
        // Only the sender can tell whether a quorum waits for this replica, so it sets the pace.
        let job = self
            .log
            .scheduler
            .job(WorkKind::Repair, None, Urgency::Awaited);
        job.raise_backlog_to(map.bytes);
        Ok(SegmentCopy {
            job,
            log: self.log.clone(),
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
        let group = self.map.group;
        self.log.with(|c| match c.groups.get_mut(&group) {
            Some(state) => state.repair.add_copied(&self.map),
            None => Err(Error::new(Kind::NoSuchGroup, "copy segment").group(group)),
        })
    }
}
