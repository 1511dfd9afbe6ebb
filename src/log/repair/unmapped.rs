//! Reads the batches of segments whose maps may be lost.
//!
//! Without a map there are no sums of chunks. The replica that asks for these bytes checks them against its own.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{Offset, Term};
use corelog_record::BatchHeader;
use corelog_rt::{AlignedBuf, File, OpenMode, timeout};

use crate::codec::{count, index, round_down, round_up};
use crate::disk::folders::list;
use crate::disk::layout::{newest, segment_path};
use crate::segment::framing::{Framing, sound_batch};
use crate::segment::map::SegmentMap;
use crate::segment::map_file::read_map;
use crate::segment::positions::Marks;
use crate::{Error, Kind, Log, LogEnd};

/// Read at once.
const WINDOW_BYTES: u64 = 1 << 20;

/// Nobody waits longer for a walk through a segment.
const WALK_MAX: Duration = Duration::from_secs(5);

/// Batches from the one with the offset `from` on, whatever has become of the maps of this folder.
///
/// # Errors
/// `Io`; `Corrupt` where something is missing or is no batch.
pub(super) async fn read_unmapped(
    log: &Log,
    folder: &Path,
    from: Offset,
    cut: &mut ByteRange,
) -> Result<(), Error> {
    let files = newest(&list(&log.rt, folder).await?);
    let first = files.range(..=from).next_back();
    let first = first.map_or(from, |(base, _)| *base);
    let mut next = from;
    for (base, generation) in files.range(first..) {
        if cut.is_full() {
            break;
        }
        if *base > next {
            return Err(Error::new(Kind::Corrupt, "find segment").at(folder));
        }
        let path = segment_path(folder, *base, *generation);
        // With what is left of it, nobody has to walk through all of the segment.
        let map = read_map(&log.rt, folder, *base).await.ok().flatten();
        let map = map.filter(|map| map.generation == *generation);
        let opened = log.rt.open(&path, OpenMode::Read).await;
        let opened = opened.map_err(|e| Error::io("open segment", &path, e))?;
        let known = log.with(|c| c.positions.before(&path, next));
        let bytes_max = log.with(|c| c.options.journal.entry_bytes_max());
        let walked = match Walk::new(opened, map, bytes_max).await {
            Ok(mut walk) => {
                let taking = walk.take(known, &mut next, cut);
                let walked = timeout(&log.rt, WALK_MAX, taking).await;
                log.with(|c| c.positions.note(&path, walk.marks));
                walked.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            }
            Err(error) => Err(error),
        };
        let is_whole = walked.map_err(|e| Error::io("read segment", &path, e))?;
        if !is_whole {
            return Err(Error::new(Kind::Corrupt, "read segment").at(&path));
        }
    }
    Ok(())
}

/// The last record of a segment without a map. None if something in it is no batch, or it has none.
pub(super) async fn end_of_batches(log: &Log, path: &Path) -> Result<Option<LogEnd>, Error> {
    let failed = |e| Error::io("read segment", path, e);
    let opened = log.rt.open(path, OpenMode::Read).await.map_err(failed)?;
    let bytes_max = log.with(|c| c.options.journal.entry_bytes_max());
    let mut walk = Walk::new(opened, None, bytes_max).await.map_err(failed)?;
    let mut at = 0;
    let mut end = None;
    let header_bytes = count(Framing::Kafka.header_bytes());
    while let Some(header) = walk.bytes(at, header_bytes).await.map_err(failed)? {
        let Ok(header) = BatchHeader::parse(&header) else {
            return Ok(end.filter(|_| header.iter().all(|byte| *byte == 0)));
        };
        at += u64::from(header.batch_bytes);
        end = Some(end_of(&header));
    }
    Ok(end)
}

/// The last of the large batches that lie behind the end of their segment's map. None if there is none.
pub(super) async fn end_behind_map(
    log: &Log,
    path: &Path,
    map: &SegmentMap,
) -> Result<Option<LogEnd>, Error> {
    let failed = |e| Error::io("read segment", path, e);
    let opened = log.rt.open(path, OpenMode::Read).await.map_err(failed)?;
    let bytes_max = log.with(|c| c.options.journal.entry_bytes_max());
    let mut walk = Walk::new(opened, None, bytes_max).await.map_err(failed)?;
    let mut at = map.whole;
    let mut next = map.settled.next_offset;
    let mut end = None;
    while let Some(header) = walk
        .bytes(at, count(BatchHeader::BYTES))
        .await
        .map_err(failed)?
        && let Ok(header) = BatchHeader::parse(&header)
        && header.base_offset == next
    {
        at += u64::from(header.batch_bytes);
        (next, end) = (header.next_offset(), Some(end_of(&header)));
    }
    Ok(end)
}

fn end_of(header: &BatchHeader) -> LogEnd {
    LogEnd {
        offset: header.next_offset(),
        term: Term(u64::try_from(header.leader_epoch.0).unwrap_or(0)),
    }
}

/// A segment's bytes, without their sums.
struct Walk {
    file: File,
    /// Bytes of the file that are the segment's.
    end: u64,
    map: Option<SegmentMap>,
    /// What was read last, and where it lies.
    held: Bytes,
    position: u64,
    /// No batch is larger. What seems to be is corrupt.
    bytes_max: u64,
    marks: Marks,
}

impl Walk {
    async fn new(file: File, map: Option<SegmentMap>, bytes_max: u64) -> io::Result<Self> {
        let end = match &map {
            Some(map) => map.bytes,
            None => file.bytes().await?,
        };
        Ok(Self {
            file,
            end,
            map,
            held: Bytes::new(),
            position: 0,
            bytes_max,
            marks: Marks::new(),
        })
    }

    /// Takes the batches from `next` on, which moves on; one begins at `known`. False at something that is no batch.
    async fn take(
        &mut self,
        known: u64,
        next: &mut Offset,
        cut: &mut ByteRange,
    ) -> io::Result<bool> {
        let mark = self.map.as_ref().and_then(|map| map.mark_for_offset(*next));
        let mut at = mark.map_or(known, |mark| mark.position);
        let framing = Framing::Kafka;
        while !cut.is_full() {
            let Some(header) = self.bytes(at, count(framing.header_bytes())).await? else {
                break;
            };
            let Some(unit) = framing.parse(&header) else {
                // Without a map, nobody knows where a segment ends that was still written to.
                return Ok(self.map.is_none() && header.iter().all(|byte| *byte == 0));
            };
            if unit.bytes > self.bytes_max {
                return Ok(false);
            }
            let last = self.marks.last_key_value();
            if last.is_none_or(|(_, last)| at >= last + WINDOW_BYTES) {
                self.marks.insert(unit.base_offset, at);
            }
            if unit.next_offset > *next && cut.skip >= unit.bytes {
                // Nothing of it is given, so its records may be corrupt.
                cut.skip -= unit.bytes;
                *next = unit.next_offset;
            } else if unit.next_offset > *next {
                let batch = self.bytes(at, unit.bytes).await?;
                let Some(batch) = batch.filter(|batch| sound_batch(batch).is_some()) else {
                    return Ok(false);
                };
                cut.take(&batch);
                *next = unit.next_offset;
            }
            at += unit.bytes;
        }
        if let Some(map) = self.map.as_ref().filter(|_| !cut.is_full()) {
            // Compaction may have removed the last ones.
            *next = map.settled.next_offset.max(*next);
        }
        Ok(true)
    }

    /// So many bytes from there on; None behind the end.
    async fn bytes(&mut self, from: u64, length: u64) -> io::Result<Option<Bytes>> {
        let tail = self
            .map
            .as_ref()
            .map_or_else(Bytes::new, |map| map.tail.clone());
        let to = from + length;
        if to > self.end + count(tail.len()) {
            return Ok(None);
        }
        if from < self.position || to > self.position + count(self.held.len()) {
            let block = u64::from(self.file.alignment());
            let start = round_down(from.min(self.end), block);
            let room = round_up(to - start + WINDOW_BYTES, block);
            let (result, buf) = self
                .file
                .read(AlignedBuf::uncleared(index(room)), start)
                .await;
            result?;
            let mut held = buf.into_bytes();
            held.truncate(index(self.end - start));
            if start + count(held.len()) == self.end && !tail.is_empty() {
                held = [held, tail].concat().into();
            }
            (self.held, self.position) = (held, start);
        }
        let from = index(from - self.position);
        let found = from..from + index(length);
        Ok((found.end <= self.held.len()).then(|| self.held.slice(found)))
    }
}

/// A piece of what batches would be if they lay back to back.
#[derive(Clone)]
pub(super) struct ByteRange {
    /// Still to be left out.
    skip: u64,
    pub(super) bytes_max: usize,
    pub(super) found: BytesMut,
}

impl ByteRange {
    pub(super) fn new(skip: u64, bytes_max: usize) -> Self {
        Self {
            skip,
            bytes_max,
            found: BytesMut::new(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.found.len() >= self.bytes_max
    }

    pub(super) fn take(&mut self, batch: &[u8]) {
        let skipped = self.skip.min(count(batch.len()));
        self.skip -= skipped;
        let rest = &batch[index(skipped)..];
        let room = self.bytes_max - self.found.len();
        self.found.extend_from_slice(&rest[..rest.len().min(room)]);
    }
}
