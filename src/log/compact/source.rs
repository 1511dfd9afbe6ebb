//! Reads the batches of a sealed segment in order. It bypasses the block cache, because each phase
//! of a pass reads a batch only once.

use bytes::Bytes;
use corelog_base::Offset;
use corelog_record::BatchHeader;

use super::time_slice::TimeSlice;
use crate::codec::{count, index, round_up};
use crate::read::segment_reader::Segment;
use crate::segment::framing::Framing;
use crate::segment::map::CHUNK_BYTES;
use crate::{Error, Kind, Log};

/// The size of one read, unless a batch is larger. Verifying this much is part of one time slice.
const WINDOW_BYTES: u64 = 512 << 10;

/// Iterates over the batches of a sealed segment for compaction, and verifies the checksums.
pub(super) struct Source/*>UncachedBatchReader*/ {
    log: Log,
    pub segment: Segment,
    /// The verified bytes that were read last.
    held/*>window*/: Bytes,
    /// The position of the window's first byte in the segment.
    at/*>window_position*/: u64,
    /// The position of the next batch in the segment.
    position/*>next_position*/: u64,
}

impl Source {
    pub(super) fn new(log: &Log, segment: Segment) -> Self {
        Self {
            log: log.clone(),
            segment,
            held: Bytes::new(),
            at: 0,
            position: 0,
        }
    }

    /// Skips ahead to the batch that contains `offset`, or to a batch shortly before it.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        if let Some(mark) = self.segment.map().mark_for_offset(offset) {
            self.position = self.position.max(mark.position);
        }
    }

    /// Returns the next batch with its header, or `None` at the end of the segment.
    ///
    /// # Errors
    /// `Corrupt`, `Io`; `Closed` if the log closes meanwhile.
    pub(super) async fn next/*>next_batch*/(
        &mut self,
        time_slice: &mut TimeSlice,
    ) -> Result<Option<(BatchHeader, Bytes)>, Error> {
        let segment_bytes = self.segment.map().whole;
        if self.position >= segment_bytes {
            return Ok(None);
        }
        let header_bytes = count(Framing::Kafka.header_bytes());
        self.hold(header_bytes, time_slice).await?;
        let head = self.slice(header_bytes);
        let Some(header) = head.and_then(|head| BatchHeader::parse(&head).ok()) else {
            return Err(self.segment.corrupt_at(self.position));
        };
        let batch_bytes = u64::from(header.batch_bytes);
        self.hold(batch_bytes, time_slice).await?;
        let Some(batch) = self.slice(batch_bytes) else {
            return Err(self.segment.corrupt_at(self.position));
        };
        self.position += batch_bytes;
        Ok(Some((header, batch)))
    }

    /// Returns the next `length` bytes without advancing, or `None` if the window lacks some.
    fn slice/*>peek*/(&self, length: u64) -> Option<Bytes> {
        let from = index(self.position.checked_sub(self.at)?);
        let to = from.checked_add(index(length))?;
        (to <= self.held.len()).then(|| self.held.slice(from..to))
    }

    /// Reads a new window, unless the current one has the next `bytes_min` bytes.
    async fn hold/*>fill_window*/(&mut self, bytes_min: u64, time_slice: &mut TimeSlice) -> Result<(), Error> {
        if self.slice(bytes_min).is_some() {
            return Ok(());
        }
        if self.log.with(|core| core.disk.is_stopping()) {
            return Err(Error::new(Kind::Closed, "compact"));
        }
        let first_chunk = self.position / CHUNK_BYTES;
        let start = first_chunk * CHUNK_BYTES;
        let wanted_bytes = (self.position - start).saturating_add(bytes_min);
        let length = round_up(wanted_bytes.max(WINDOW_BYTES), CHUNK_BYTES);
        let length = length.min(self.segment.map().bytes.saturating_sub(start));
        // Free the old window before the new one is allocated.
        self.held = Bytes::new();
        let data = time_slice.away(self.segment.read_file(start, length)).await?;
        self.log
            .with(|core| core.stats.compaction.read_bytes += count(data.len()));
        self.held = self.segment.sound(first_chunk, &data)?;
        self.at = start;
        match self.slice(bytes_min) {
            Some(_) => Ok(()),
            None => Err(self.segment.corrupt_at(start + count(self.held.len()))),
        }
    }
}
