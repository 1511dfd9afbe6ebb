//! Repairs corrupt blocks of a segment with another replica's bytes.
//!
//! All replicas have the same batches, so the bytes of segments are the same wherever compaction has left
//! them alone. A segment's map says what is right: nothing is written that its sums do not know. A piece is
//! written in its place. After a kill it is either corrupt as before or repaired.

use std::ops::Range;

use bytes::Bytes;
use corelog_base::{GroupId, Offset, TimestampMs};
use corelog_record::batches;
use corelog_rt::{AlignedBuf, oneshot};

use super::unmapped::{ByteRange, read_unmapped};
use crate::codec::{count, count_u32, index};
use crate::disk::files::{open_or_create, seal};
use crate::disk::layout::former;
use crate::read::group_reader::GroupReader;
use crate::read::segment_reader::Segment;
use crate::segment::fillers::Fillers;
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::meta::SegmentId;
use crate::state::group::Group;
use crate::state::holds::Hold;
use crate::{Error, Kind, Log, ReadPlan};

/// Of a segment, read at once; no hole is larger.
const PIECE_BYTES: u64 = 1 << 20;
/// Read at once for another replica.
const READ_BYTES: u32 = 1 << 20;

/// A piece of a segment that is not what was written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hole {
    /// Of the records that have bytes in it.
    pub offsets: Range<Offset>,
    /// So many bytes of the batch with the first of these records, and of those behind it, lie before the hole.
    pub skip: u64,
    /// At most 1 MiB.
    pub bytes: u32,
    /// False if clients have deleted all its records, and no other replica needs them: compaction alone reads there.
    pub is_needed: bool,
    segment: SegmentId,
    begun: TimestampMs,
    position: u64,
}

impl Hole {
    /// Of chunks from `first` (inclusive) to `last` (exclusive).
    fn new(map: &SegmentMap, first: u64, last: u64) -> Self {
        let from = first * CHUNK_BYTES;
        let to = map.bytes.min(last * CHUNK_BYTES);
        let offsets = map.offsets_in(from, to);
        let begin = map.mark_for_offset(offsets.start);
        Self {
            skip: from - begin.map_or(0, |mark| mark.position),
            bytes: count_u32(index(to - from)),
            is_needed: true,
            segment: map.id(),
            begun: map.begun,
            position: from,
            offsets,
        }
    }

    /// The segment may have been replaced since, or its last chunk may have grown.
    fn is_in(&self, map: &SegmentMap) -> bool {
        let end = self.position + u64::from(self.bytes);
        let is_whole = end == map.bytes || end < map.bytes && end.is_multiple_of(CHUNK_BYTES);
        (map.id(), map.begun) == (self.segment, self.begun) && is_whole
    }

    fn is_filled_by(&self, map: &SegmentMap, bytes: &[u8]) -> bool {
        let first = self.position / CHUNK_BYTES;
        let mut chunks = (first..).zip(bytes.chunks(index(CHUNK_BYTES)));
        bytes.len() == self.bytes as usize && chunks.all(|(at, chunk)| map.is_sound(at, chunk))
    }

    /// The holes among the chunks from `first` (inclusive) to `last` (exclusive).
    async fn find_in(segment: &Segment, first: u64, last: u64) -> Result<Vec<Self>, Error> {
        let mut holes = Vec::new();
        let mut at = first;
        while at < last {
            let start = at;
            let end = last.min(at + PIECE_BYTES / CHUNK_BYTES);
            let position = start * CHUNK_BYTES;
            let length = segment.map().bytes.min(end * CHUNK_BYTES) - position;
            let read = match segment.read_file(position, length).await {
                // A disk that knows of its corruption gives nothing.
                Err(error) if error.kind == Kind::Io => Bytes::new(),
                read => read?,
            };
            let is_sound = |number: u64| {
                let from = index((number - start) * CHUNK_BYTES);
                let chunk = read.get(from..from + index(segment.map().chunk_bytes(number)));
                chunk.is_some_and(|chunk| segment.map().is_sound(number, chunk))
            };
            while at < end {
                let begin = at;
                while at < end && !is_sound(at) {
                    at += 1;
                }
                if begin < at {
                    holes.push(Self::new(segment.map(), begin, at));
                }
                at += u64::from(begin == at);
            }
        }
        Ok(holes)
    }

    /// Returns the group whose segment has the hole.
    pub(crate) fn group(&self) -> GroupId {
        self.segment.group
    }
}

/// Finds and fills the corrupt pieces of one group's segments, and reads such pieces for other
/// replicas.
pub(crate) struct BlockRepair<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> BlockRepair<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// Returns the corrupt pieces among these offsets, within one segment. See [`Log::holes`].
    pub(crate) async fn find_holes(&self, offsets: Range<Offset>) -> Result<Vec<Hole>, Error> {
        let group = self.group;
        let base = self.log.with(|c| {
            c.group(group)
                .map(|state| state.segments.holding(offsets.start))
        })?;
        let Some(base) = base else {
            let first = self
                .log
                .with(|c| c.group(group).map(Group::missing_first))?;
            return match first {
                Some(range) => Err(Error::corrupt("find segment", group, range)),
                None => Ok(Vec::new()),
            };
        };
        let segment = GroupReader::new(self.log, group)
            .segment(base.base_offset)
            .await?;
        let map = segment.map();
        let next = self
            .log
            .with(|c| c.group(group).map(|g| g.segments.after(base.base_offset)))?;
        if let Some(next) = next.filter(|_| offsets.start >= map.settled.next_offset) {
            // A start has found no segment between these two.
            return Err(Error::corrupt("find segment", group, offsets.start..next));
        }
        let position = |offset| map.mark_for_offset(offset).map_or(0, |mark| mark.position);
        let last = if offsets.end < map.settled.next_offset {
            position(offsets.end) / CHUNK_BYTES + 1
        } else {
            map.bytes.div_ceil(CHUNK_BYTES)
        };
        let last = last.min(map.bytes.div_ceil(CHUNK_BYTES));
        let first = position(offsets.start) / CHUNK_BYTES;
        let mut holes = Hole::find_in(&segment, first, last).await?;
        let start = self.log.with(|c| c.group(group).map(|state| state.start))?;
        for hole in &mut holes {
            let behind = map.mark_for_offset(hole.offsets.end);
            let is_replicas = behind
                .is_none_or(|mark| mark.offset < hole.offsets.end || mark.index > start.index);
            hole.is_needed = hole.offsets.end > start.offset || is_replicas;
        }
        Ok(holes)
    }

    /// Returns the bytes that fill another replica's hole. See [`Log::read_for_repair`].
    pub(crate) async fn read_for_peer(
        &self,
        from: Offset,
        skip: u64,
        bytes_max: u32,
    ) -> Result<Bytes, Error> {
        let cut = ByteRange::new(skip, bytes_max as usize);
        let found = self.read_present(from, cut.clone()).await;
        if found
            .as_ref()
            .is_ok_and(|found| found.len() >= cut.bytes_max)
        {
            return found;
        }
        let (present, former) = self.log.with(|c| {
            let state = c.group(self.group)?;
            let folder = state.segments.folder();
            let former = state.repair.may_have_former().then(|| former(&folder));
            Ok((folder.to_path_buf(), former))
        })?;
        // The map may be all that is lost.
        let is_corrupt = found
            .as_ref()
            .is_err_and(|error| error.kind == Kind::Corrupt);
        for folder in is_corrupt.then_some(present).into_iter().chain(former) {
            let mut cut = cut.clone();
            let read = read_unmapped(self.log, &folder, from, &mut cut).await;
            if read.is_ok() && cut.is_full() {
                return Ok(cut.found.freeze());
            }
        }
        found
    }

    async fn read_present(&self, from: Offset, mut cut: ByteRange) -> Result<Bytes, Error> {
        let group = self.group;
        let last = self.log.with(|c| c.groups.get(&group).map(Group::last));
        if last.is_none_or(|last| from >= last.next_offset) {
            return Err(Error::new(Kind::OutOfRange, "read for repair").group(group));
        }
        let mut from = from;
        while !cut.is_full() {
            let parts = self.read_below_start(from).await?;
            if parts.is_empty() {
                break;
            }
            for batch in parts.iter().flat_map(|part| batches(part)) {
                let Ok((header, batch)) = batch else {
                    return Err(Error::corrupt("read for repair", group, from..from.plus(1)));
                };
                from = header.next_offset();
                cut.take(batch);
            }
        }
        Ok(cut.found.freeze())
    }

    /// Whole batches from this offset on, wherever the log starts. None behind its end, and where it has no segment
    /// any more.
    async fn read_below_start(&self, from: Offset) -> Result<Vec<Bytes>, Error> {
        let group = self.group;
        let (upto, found) = self.log.with(|c| {
            let state = c.group(group)?;
            let upto = state.last().next_offset;
            let found = if from < upto {
                state.read_tail(from, upto, u64::from(READ_BYTES), true, Fillers::All)
            } else {
                Some(Vec::new())
            };
            let is_gone = state.segments.holding(from).is_none();
            Ok((upto, found.or(is_gone.then(Vec::new))))
        })?;
        if let Some(found) = found {
            return Ok(found);
        }
        let plan = ReadPlan {
            group,
            from,
            upto,
            bytes_max: READ_BYTES,
            first_whole: true,
        };
        GroupReader::new(self.log, group)
            .settled_read(async || plan.read(self.log, Fillers::All, None).await)
            .await
    }

    /// Fills a hole durably, in a task that goes on if the caller is dropped. See
    /// [`Log::repair_hole`].
    pub(crate) async fn repair_hole(&self, hole: Hole, bytes: Bytes) -> Result<(), Error> {
        let group = self.group;
        let closed = || Error::new(Kind::Closed, "repair segment").group(group);
        if self.log.with(|c| c.disk.is_closing()) {
            return Err(closed());
        }
        let (sender, receiver) = oneshot();
        let log = self.log.clone();
        self.log.start(async move {
            // Nobody settles to the segment, replaces it or removes it meanwhile.
            let hold = log.hold(group).await;
            let repaired = BlockRepair::new(&log, group)
                .fill(&hold, &hole, &bytes)
                .await;
            log.release_hold(hold);
            // Nobody may wait any more.
            let _ = sender.send(repaired);
        });
        receiver.await.unwrap_or_else(|| Err(closed()))
    }

    /// Verifies `bytes` against the segment's map, writes them into the hole, and flushes them.
    async fn fill(&self, hold: &Hold, hole: &Hole, bytes: &[u8]) -> Result<(), Error> {
        let Self { log, group } = *self;
        assert_eq!(hold.group(), hole.group(), "only the holder writes");
        let refused = |kind| Error::new(kind, "repair segment").group(group);
        let map = GroupReader::new(log, group)
            .segment(hole.segment.base_offset)
            .await?
            .map()
            .clone();
        if !hole.is_in(&map) {
            return Err(refused(Kind::OutOfRange));
        }
        if !hole.is_filled_by(&map, bytes) {
            return Err(refused(Kind::Corrupt));
        }
        if !map.sealed {
            // Its task has the file open, and nobody else may write to it.
            log.end_bulk(group).await;
        }
        let (path, known) = log.with(|c| {
            let state = c.group(group)?;
            let folder = state.segments.folder();
            let path = folder.segment_of(&map);
            Ok((path, c.cache.written.use_segment(map.id())))
        })?;
        let failed = |error| Error::io("repair segment", &path, error).group(group);
        let file = match known {
            Some(file) => file,
            None => open_or_create(&log.rt, &path, false)
                .await
                .map_err(failed)?,
        };
        let block = file.alignment() as usize;
        if !map.sealed && !bytes.len().is_multiple_of(block) {
            // What is settled next goes to the same block.
            return Err(refused(Kind::OutOfRange));
        }
        let mut buf = AlignedBuf::with_capacity(bytes.len().next_multiple_of(block));
        buf.extend_from_slice(bytes);
        buf.pad_to(block);
        file.write(buf, hole.position).await.0.map_err(failed)?;
        let flushed = if map.sealed {
            seal(&file, map.bytes).await
        } else {
            file.sync_data().await
        };
        if let Err(error) = flushed {
            if map.sealed {
                // Nothing else is written to this file, and each read compares the sums.
                return Err(failed(error));
            }
            log.with(|c| {
                c.fence(format!(
                    "flush repaired segment {}: {error}",
                    path.display()
                ))
            });
            log.wake.events.notify();
            return Err(refused(Kind::Fenced));
        }
        let chunks = count(bytes.len()).div_ceil(CHUNK_BYTES);
        log.with(|c| c.stats.scrub.repaired += chunks);
        Ok(())
    }
}
