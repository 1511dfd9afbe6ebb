//! Writes a compacted segment and builds its map, up to the point where it can replace the original
//! segments.

use std::io;
use std::path::PathBuf;

use corelog_rt::{AlignedBuf, File};

use super::time_slice::TimeSlice;
use crate::codec::{count, index};
use crate::disk::files::seal;
use crate::scheduler::DiskJob;
use crate::segment::framing::Framing;
use crate::segment::map::SegmentMap;
use crate::{Error, Log};

/// The size of one write. Copying and checksumming this much is part of one time slice.
const PIECE_BYTES/*>WRITE_BUFFER_BYTES*/: usize = 256 << 10;

/// Buffers the retained batches, writes them to a new segment file, and builds that segment's map.
pub(super) struct Sink/*>CompactedSegmentWriter*/ {
    log: Log,
    job: DiskJob,
    path: PathBuf,
    file: File,
    map: SegmentMap,
    /// The bytes that are not written yet. They belong at position `written_bytes`.
    buf: AlignedBuf,
    written/*>written_bytes*/: u64,
}

impl Sink {
    /// Creates a writer for an empty `file`, whose `map` has no batch yet.
    pub(super) fn new(log: &Log, job: DiskJob, map: SegmentMap, file: File, path: PathBuf) -> Self {
        Self {
            log: log.clone(),
            job,
            path,
            file,
            map,
            buf: AlignedBuf::with_capacity(PIECE_BYTES),
            written: 0,
        }
    }

    /// Appends the next retained batch, and writes the buffer each time it is full.
    pub(super) async fn put/*>append*/(&mut self, batch: &[u8], time_slice: &mut TimeSlice) -> Result<(), Error> {
        if let Some(unit) = Framing::Kafka.parse(batch) {
            self.map.add_left(&unit);
        }
        let mut rest = batch;
        while !rest.is_empty() {
            let free_bytes = PIECE_BYTES - self.buf.len();
            let (fitting, overflow) = rest.split_at(rest.len().min(free_bytes));
            self.buf.extend_from_slice(fitting);
            rest = overflow;
            if self.buf.len() == PIECE_BYTES {
                self.write(time_slice).await?;
            }
        }
        Ok(())
    }

    /// Adds the checksums of the full buffer to the map, and writes the buffer.
    async fn write/*>write_full_buffer*/(&mut self, time_slice: &mut TimeSlice) -> Result<(), Error> {
        self.map.extend(&self.buf);
        let buf = std::mem::replace(&mut self.buf, AlignedBuf::with_capacity(1));
        self.write_out(buf, time_slice).await
    }

    /// Writes `buf` at the end of the file, and then reuses it as the empty buffer.
    async fn write_out/*>write_buffer*/(&mut self, buf: AlignedBuf, time_slice: &mut TimeSlice) -> Result<(), Error> {
        let bytes = count(buf.len());
        let (result, mut buf) = time_slice
            .away(self.job.write(&self.file, buf, self.written))
            .await;
        result.map_err(|e| self.failed(e))?;
        self.written += bytes;
        self.log.with(|core| core.stats.compaction.written_bytes += bytes);
        buf.set_len(0);
        self.buf = buf;
        Ok(())
    }

    /// Adds the path and the group to an I/O error.
    fn failed/*>write_error*/(&self, error: io::Error) -> Error {
        Error::io("write compacted segment", &self.path, error).group(self.map.group)
    }

    /// Writes the remaining bytes, seals the file, and returns its map. The data are durable then,
    /// and no map on disk refers to them yet.
    pub(super) async fn finish(
        mut self,
        block_bytes: u32,
        time_slice: &mut TimeSlice,
    ) -> Result<SegmentMap, Error> {
        let mut buf = std::mem::replace(&mut self.buf, AlignedBuf::with_capacity(1));
        self.map.extend(&buf);
        buf.pad_to(index(u64::from(block_bytes)));
        if !buf.is_empty() {
            self.write_out(buf, time_slice).await?;
        }
        assert_eq!(self.map.bytes, self.map.whole, "all retained batches are written");
        #[cfg(debug_assertions)]
        if crate::planted::is_awake(crate::planted::Bug::ReplacesEarly) {
            let truncation = self.file.set_len(self.map.bytes);
            time_slice.away(truncation).await.map_err(|e| self.failed(e))?;
            return Ok(self.map);
        }
        let sealed = time_slice.away(seal(&self.file, self.map.bytes)).await;
        sealed.map_err(|e| self.failed(e))?;
        Ok(self.map)
    }
}
