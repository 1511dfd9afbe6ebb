//! Reads the batches of segments whose maps may be lost.
//!
//! Without a map there are no chunk checksums. The replica that requests these bytes verifies them
//! against its own map.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{Offset, Term, TimestampMs};
use corelog_record::BatchHeader;
use corelog_rt::{AlignedBuf, File, OpenMode, timeout};

use crate::codec::{round_down, round_up, to_u64, to_usize};
use crate::disk::dirs::list_dir;
use crate::disk::layout::{newest_generations, segment_path};
use crate::segment::framing::{SegmentFraming, parse_valid_batch};
use crate::segment::map::SegmentMap;
use crate::segment::map_file::read_map;
use crate::segment::positions::PositionsByOffset;
use crate::{Error, ErrorKind, Log, LogEnd};

/// The number of bytes that each read loads beyond those that are needed. It is also the least
/// distance between two remembered batch positions.
const WINDOW_BYTES: u64 = 1 << 20;

/// The time limit for scanning one segment.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);

/// Fills `collector` with the batches in `dir`, beginning with the one that contains offset `from`.
/// This works even if the maps are lost.
///
/// # Errors
/// `Io`. `Corrupt` if a segment is missing, or has bytes that are not a valid batch.
pub(super) async fn read_unmapped(
    log: &Log,
    dir: &Path,
    from: Offset,
    collector: &mut ByteRangeCollector,
) -> Result<(), Error> {
    let files = newest_generations(&list_dir(&log.rt, dir).await?);
    let first_base = match files.range(..=from).next_back() {
        Some((base_offset, _)) => *base_offset,
        None => from,
    };

    let mut next_offset = from;
    for (base_offset, generation) in files.range(first_base..) {
        if collector.is_full() {
            break;
        }
        if *base_offset > next_offset {
            return Err(Error::new(ErrorKind::Corrupt, "find segment").with_path(dir));
        }

        let path = segment_path(dir, *base_offset, *generation);
        // If a part of the map is readable, its index saves scanning the segment from its start.
        let map = match read_map(&log.rt, dir, *base_offset).await {
            Err(error) if error.is_data_loss() => None,
            read => read?,
        };
        let map = map.filter(|map| map.generation == *generation);
        let opened = log.rt.open(&path, OpenMode::Read).await;
        let file = opened.map_err(|e| Error::io("open segment", &path, e))?;

        let known_position =
            log.with(|state| state.positions.position_at_or_before(&path, next_offset));
        let bytes_max = log.with(|state| state.options.journal.entry_bytes_max());
        let scanned = match UnmappedScanner::new(file, map, bytes_max).await {
            Ok(mut scanner) => {
                let scan = scanner.collect_batches(known_position, &mut next_offset, collector);
                let scanned = timeout(&log.rt, SCAN_TIMEOUT, scan).await;
                // Remember the positions even after a timeout, so that a retry gets further.
                log.with(|state| state.positions.insert(&path, scanner.marks));
                scanned.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            }
            Err(error) => Err(error),
        };

        let is_valid = scanned.map_err(|e| Error::io("read segment", &path, e))?;
        if !is_valid {
            return Err(Error::new(ErrorKind::Corrupt, "read segment").with_path(&path));
        }
    }
    Ok(())
}

/// The summary of one or more consecutive batches, from their headers.
#[derive(Clone, Copy)]
pub(super) struct ScannedBatches {
    pub(super) end: LogEnd,
    pub(super) max_timestamp: TimestampMs,
}

impl ScannedBatches {
    /// Returns the summary of the `earlier` batches and the next one, which has this header.
    fn extend(earlier: Option<Self>, header: &BatchHeader) -> Self {
        let earlier_timestamp = earlier.map_or(TimestampMs::NONE, |batches| batches.max_timestamp);
        Self {
            end: LogEnd {
                offset: header.next_offset(),
                term: Term(u64::try_from(header.leader_epoch.0).unwrap_or(0)),
            },
            max_timestamp: earlier_timestamp.max(header.max_timestamp),
        }
    }
}

/// Scans the batches of a segment without a map. Returns `None` if the segment has no batch, or has
/// bytes that are not a batch.
pub(super) async fn scan_batches(log: &Log, path: &Path) -> Result<Option<ScannedBatches>, Error> {
    let io_error = |e| Error::io("read segment", path, e);
    let opened = log.rt.open(path, OpenMode::Read).await.map_err(io_error)?;
    let bytes_max = log.with(|state| state.options.journal.entry_bytes_max());
    let mut scanner = UnmappedScanner::new(opened, None, bytes_max).await.map_err(io_error)?;

    let mut position = 0;
    let mut scanned = None;
    let header_bytes = to_u64(SegmentFraming::Kafka.header_bytes());
    while let Some(header) = scanner.read_at(position, header_bytes).await.map_err(io_error)? {
        let Ok(header) = BatchHeader::parse(&header) else {
            // Only zeros follow the last batch. Anything else is corruption.
            let is_padding = scanner.is_zero_from(position).await.map_err(io_error)?;
            return Ok(if is_padding { scanned } else { None });
        };

        position += u64::from(header.batch_bytes);
        scanned = Some(ScannedBatches::extend(scanned, &header));
    }
    Ok(scanned)
}

/// Scans the bulk batches that follow the bytes which `map` covers. Returns `None` if there is no
/// such batch.
pub(super) async fn scan_batches_after_map(
    log: &Log,
    path: &Path,
    map: &SegmentMap,
) -> Result<Option<ScannedBatches>, Error> {
    let io_error = |e| Error::io("read segment", path, e);
    let opened = log.rt.open(path, OpenMode::Read).await.map_err(io_error)?;
    let bytes_max = log.with(|state| state.options.journal.entry_bytes_max());
    let mut scanner = UnmappedScanner::new(opened, None, bytes_max).await.map_err(io_error)?;

    let mut position = map.settled_bytes;
    let mut next_offset = map.settled.next_offset;
    let mut scanned = None;
    while let Some(header) =
        scanner.read_at(position, to_u64(BatchHeader::BYTES)).await.map_err(io_error)?
        && let Ok(header) = BatchHeader::parse(&header)
        && header.base_offset == next_offset
    {
        position += u64::from(header.batch_bytes);
        next_offset = header.next_offset();
        scanned = Some(ScannedBatches::extend(scanned, &header));
    }
    Ok(scanned)
}

/// Reads a segment's file sequentially, without verifying chunk checksums.
struct UnmappedScanner {
    file: File,
    /// The number of bytes in the file that belong to the segment.
    file_bytes: u64,
    /// The segment's map, if it is readable.
    map: Option<SegmentMap>,
    /// The bytes that were read last.
    window: Bytes,
    /// The position of the window's first byte in the segment.
    window_position: u64,
    /// The largest possible size of a batch. A header with a larger length is corrupt.
    batch_bytes_max: u64,
    /// The positions of some scanned batches by base offset, from which later scans can begin.
    marks: PositionsByOffset,
}

impl UnmappedScanner {
    async fn new(file: File, map: Option<SegmentMap>, batch_bytes_max: u64) -> io::Result<Self> {
        let file_bytes = match &map {
            Some(map) => map.file_bytes,
            None => file.bytes().await?,
        };
        Ok(Self {
            file,
            file_bytes,
            map,
            window: Bytes::new(),
            window_position: 0,
            batch_bytes_max,
            marks: PositionsByOffset::new(),
        })
    }

    /// Passes the batches from `next_offset` on to `collector`, and advances `next_offset`. Returns
    /// false at bytes that are not a valid batch.
    ///
    /// Without an index in the map, the scan begins at `known_position`, where a batch must begin.
    async fn collect_batches(
        &mut self,
        known_position: u64,
        next_offset: &mut Offset,
        collector: &mut ByteRangeCollector,
    ) -> io::Result<bool> {
        let mark = self.map.as_ref().and_then(|map| map.mark_for_offset(*next_offset));
        let mut position = mark.map_or(known_position, |mark| mark.position);
        let framing = SegmentFraming::Kafka;

        while !collector.is_full() {
            let Some(header) = self.read_at(position, to_u64(framing.header_bytes())).await? else {
                break;
            };
            let Some(unit) = framing.parse(&header) else {
                // Without a map, the length of an unsealed segment is not known, so zeros count as
                // its end.
                return Ok(self.map.is_none() && header.iter().all(|byte| *byte == 0));
            };
            if unit.bytes > self.batch_bytes_max {
                return Ok(false);
            }

            let last = self.marks.last_key_value();
            if last.is_none_or(|(_, marked)| position >= marked + WINDOW_BYTES) {
                self.marks.insert(unit.base_offset, position);
            }

            if unit.next_offset > *next_offset && collector.skip_bytes >= unit.bytes {
                // The whole batch is skipped, so it doesn't matter if its records are corrupt.
                collector.skip_bytes -= unit.bytes;
                *next_offset = unit.next_offset;
            } else if unit.next_offset > *next_offset {
                let batch = self.read_at(position, unit.bytes).await?;
                let Some(batch) = batch.filter(|batch| parse_valid_batch(batch).is_some()) else {
                    return Ok(false);
                };
                collector.push_batch(&batch);
                *next_offset = unit.next_offset;
            }
            position += unit.bytes;
        }

        if let Some(map) = &self.map
            && !collector.is_full()
        {
            // Compaction may have removed the segment's last batches.
            *next_offset = map.settled.next_offset.max(*next_offset);
        }
        Ok(true)
    }

    /// Returns whether the file has only zeros from position `from` to its end.
    async fn is_zero_from(&mut self, mut from: u64) -> io::Result<bool> {
        while from < self.file_bytes {
            let length = WINDOW_BYTES.min(self.file_bytes - from);
            let bytes = self.read_at(from, length).await?;
            if !bytes.is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0)) {
                return Ok(false);
            }
            from += length;
        }
        Ok(true)
    }

    /// Returns `length` bytes at position `from`, including those in the map's tail. Returns `None`
    /// if they extend beyond the segment's end.
    async fn read_at(&mut self, from: u64, length: u64) -> io::Result<Option<Bytes>> {
        let tail = self.map.as_ref().map_or_else(Bytes::new, |map| map.tail.clone());
        let to = from + length;
        if to > self.file_bytes + to_u64(tail.len()) {
            return Ok(None);
        }

        if from < self.window_position || to > self.window_position + to_u64(self.window.len()) {
            let block_bytes = u64::from(self.file.alignment());
            let start = round_down(from.min(self.file_bytes), block_bytes);
            let capacity = round_up(to - start + WINDOW_BYTES, block_bytes);
            let (result, buf) =
                self.file.read(AlignedBuf::uninitialised(to_usize(capacity)), start).await;
            result?;

            let mut window = buf.into_bytes();
            window.truncate(to_usize(self.file_bytes - start));
            if start + to_u64(window.len()) == self.file_bytes && !tail.is_empty() {
                window = [window, tail].concat().into();
            }
            self.window = window;
            self.window_position = start;
        }

        let from = to_usize(from - self.window_position);
        let range = from..from + to_usize(length);
        if range.end > self.window.len() {
            return Ok(None);
        }
        Ok(Some(self.window.slice(range)))
    }
}

/// Extracts a range of bytes from a sequence of batches, as if they were stored back to back.
#[derive(Clone)]
pub(super) struct ByteRangeCollector {
    /// The number of bytes that are still to be skipped before the range begins.
    skip_bytes: u64,
    /// The length of the range.
    pub(super) bytes_max: usize,
    /// The bytes of the range that were collected so far.
    pub(super) collected: BytesMut,
}

impl ByteRangeCollector {
    pub(super) fn new(skip_bytes: u64, bytes_max: usize) -> Self {
        Self { skip_bytes, bytes_max, collected: BytesMut::new() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.collected.len() >= self.bytes_max
    }

    /// Appends the part of the next batch that lies within the range.
    pub(super) fn push_batch(&mut self, batch: &[u8]) {
        let skipped = self.skip_bytes.min(to_u64(batch.len()));
        self.skip_bytes -= skipped;

        let rest = &batch[to_usize(skipped)..];
        let missing_bytes = self.bytes_max - self.collected.len();
        self.collected.extend_from_slice(&rest[..rest.len().min(missing_bytes)]);
    }
}
