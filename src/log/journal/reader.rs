//! Reads the frames of one journal file through a window of bounded size.

use std::path::{Path, PathBuf};

use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::frame::{FrameHeader, Parsed, parse_frame, parse_header};
use crate::codec::{count, index, round_down, round_up};
use crate::disk::bad_blocks::read_around;
use crate::scheduler::{DiskJob, read_for};
use crate::{Error, JournalId};

/// Frames are looked for at multiples of this, whatever the file's alignment is: it may have been
/// another one when they were written.
pub(crate) const STEP_BYTES: u64 = 4096;

/// A window over a file.
pub(crate) struct Window {
    file: File,
    path: PathBuf,
    bytes: u64,
    start: u64,
    buf: AlignedBuf,
    /// Read at once.
    window_bytes: u64,
    /// Blocks that the disk has lost; None if the first of them is an error.
    lost: Option<Vec<u64>>,
    /// The job whose turns its reads take. None if they are no background work.
    job: Option<DiskJob>,
}

impl Window {
    pub(crate) async fn open(rt: &Runtime, path: &Path, window_bytes: u64) -> Result<Self, Error> {
        let file = rt
            .open(path, OpenMode::Read)
            .await
            .map_err(|e| Error::io("open journal file", path, e))?;
        let bytes = file
            .bytes()
            .await
            .map_err(|e| Error::io("measure journal file", path, e))?;
        Ok(Self {
            file,
            path: path.to_path_buf(),
            bytes,
            start: 0,
            buf: AlignedBuf::with_capacity(1),
            window_bytes,
            lost: None,
            job: None,
        })
    }

    /// Makes its reads part of a job of the scheduler.
    pub(crate) fn set_job(&mut self, job: DiskJob) {
        self.job = Some(job);
    }

    /// From now on zeros stand for what the disk has lost.
    pub(crate) fn around(self) -> Self {
        Self {
            lost: Some(Vec::new()),
            ..self
        }
    }

    /// The good frame of a journal that begins at a position, if one does.
    pub(crate) async fn frame(
        &mut self,
        at: u64,
        id: JournalId,
    ) -> Result<Option<(FrameHeader, Vec<Parsed<'_>>)>, Error> {
        let end = round_down(self.bytes, STEP_BYTES);
        // Whoever asks may know the file as longer than it is now.
        if at + STEP_BYTES > end {
            return Ok(None);
        }
        let header = parse_header(self.get(at, STEP_BYTES).await?).filter(|h| {
            let length = u64::from(h.bytes);
            h.journal == id && length.is_multiple_of(STEP_BYTES) && at + length <= end
        });
        let Some(header) = header else {
            return Ok(None);
        };
        let length = u64::from(header.bytes);
        let frame = self.get(at, length).await?;
        let is_whole = count(frame.len()) == length;
        let entries = is_whole.then(|| parse_frame(frame, &header)).flatten();
        Ok(entries.map(|entries| (header, entries)))
    }

    /// The bytes `from..from + length`, which lie in the file.
    pub(crate) async fn get(&mut self, from: u64, length: u64) -> Result<&[u8], Error> {
        let end = self.start + count(self.buf.len());
        if from < self.start || from + length > end {
            let block = u64::from(self.file.alignment());
            let start = round_down(from, block);
            let want = round_up(length + (from - start), block).max(self.window_bytes);
            let room = index(want.min(round_up(self.bytes - start, block)));
            let mut buf = std::mem::replace(&mut self.buf, AlignedBuf::with_capacity(1));
            if buf.capacity() != room {
                buf = AlignedBuf::with_capacity(room);
            }
            let (result, buf) = match &mut self.lost {
                Some(lost) => read_around(&self.file, buf, start, lost).await,
                None => read_for(self.job.as_ref(), &self.file, buf, start).await,
            };
            self.buf = buf;
            self.start = start;
            result.map_err(|e| Error::io("read journal file", &self.path, e))?;
        }
        let at = index(from - self.start);
        let have = self.buf.get(at..).unwrap_or_default();
        Ok(have.get(..index(length)).unwrap_or(have))
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn alignment(&self) -> u32 {
        self.file.alignment()
    }

    /// The positions of the blocks that the disk has lost.
    pub(crate) fn into_lost(self) -> Vec<u64> {
        self.lost.unwrap_or_default()
    }
}
