//! Writes a frame, and creates journal files. Files are filled with zeros ahead of small frames, so their flushes
//! change no metadata of the file system.

use std::io;
use std::ops::Range;
use std::path::Path;

use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::state::{Frame, JournalFile};
use crate::codec::index;
use crate::scheduler::{DiskJob, Operation};

/// The most zeros that are written at a time. Larger writes are no faster.
const ZEROS_BYTES_MAX: u64 = 1 << 20;

pub(crate) async fn write_once(frame: &Frame, buf: AlignedBuf) -> (io::Result<()>, AlignedBuf) {
    if !frame.attached.flush {
        return frame.file.write(buf, frame.position).await;
    }
    match &frame.unflushed {
        None => frame.file.commit(buf, frame.position).await,
        Some(others) => write_and_sync(frame, others, buf).await,
    }
}

/// A commit makes nothing else durable, so frames that were only written need a flush of their
/// files after this one is written.
async fn write_and_sync(
    frame: &Frame,
    others: &[File],
    buf: AlignedBuf,
) -> (io::Result<()>, AlignedBuf) {
    let (mut result, buf) = frame.file.write(buf, frame.position).await;
    for file in others.iter().chain([&frame.file]) {
        if result.is_ok() {
            // Whatever it says, earlier frames may be gone: nothing that is repeated brings them back.
            let flushed = file.sync_data().await;
            result = flushed.map_err(|e| io::Error::other(format!("flush: {e}")));
        }
    }
    (result, buf)
}

/// Creates a journal file and writes its first bytes with zeros; durable when Ok, with its name. One
/// that does not get its room is removed.
pub(crate) async fn create(
    rt: &Runtime,
    path: &Path,
    number: u32,
    bytes: u64,
    job: &DiskJob,
) -> io::Result<JournalFile> {
    let file = match rt.open(path, OpenMode::CreateNew).await {
        // Left by an attempt that ran out of space: it was never used.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            rt.open(path, OpenMode::ReadWrite).await?
        }
        other => other?,
    };
    if let Err(error) = write_zeros(&file, 0..bytes, job).await {
        drop(file);
        // It was never used. If it stays, the next attempt takes it.
        drop(rt.remove_file(path).await);
        return Err(error);
    }
    if let Some(folder) = path.parent() {
        rt.sync_dir(folder).await?;
    }
    Ok(JournalFile {
        number,
        file,
        prewritten: bytes,
        used: 0,
        first_sequence: 0,
        last_sequence: 0,
    })
}

/// Writes one piece at a time, and flushes the file.
pub(crate) async fn write_zeros(file: &File, range: Range<u64>, job: &DiskJob) -> io::Result<()> {
    job.raise_backlog_to(range.end - range.start);
    let mut buf = AlignedBuf::uncleared(index(ZEROS_BYTES_MAX.min(range.end - range.start)));
    let mut at = range.start;
    while at < range.end {
        let turn = job
            .turn(Operation::Write, ZEROS_BYTES_MAX.min(range.end - at))
            .await;
        let bytes = turn.bytes();
        buf.extend_zeros(index(bytes).saturating_sub(buf.len()));
        buf.set_len(index(bytes));
        let (result, back) = turn.run(file.write(buf, at)).await;
        result?;
        buf = back;
        at += bytes;
    }
    job.turn(Operation::Metadata, 0)
        .await
        .run(file.sync_all())
        .await
}
