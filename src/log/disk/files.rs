//! File operations that the journal and the segments share.
//!
//! A file's *block* is its alignment when it was opened: what statx reports for direct I/O, or the
//! physical block if that is larger and at most 16 KiB. It may differ at the next start, if the
//! file was copied or shares its blocks with a backup. If a segment then ends within a block, the
//! next write begins with the bytes that the file has of that block. If a map does, it is
//! rewritten.

use std::io;
use std::path::Path;

use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::bad_blocks::read_zeroing_bad_blocks;
use crate::codec::{round_down, round_up, to_u64, to_usize};

/// Opens a file for writing. If `is_new`, creates the file, or truncates one that an interrupted
/// settle cycle has left.
pub(crate) async fn open_or_create(rt: &Runtime, path: &Path, is_new: bool) -> io::Result<File> {
    if !is_new {
        return rt.open(path, OpenMode::ReadWrite).await;
    }
    create_or_truncate(rt, path, async { Ok(()) }).await
}

/// Creates a file for writing. If it exists, awaits `before_truncating` and then truncates it to
/// zero bytes.
pub(crate) async fn create_or_truncate(
    rt: &Runtime,
    path: &Path,
    before_truncating: impl Future<Output = io::Result<()>>,
) -> io::Result<File> {
    match rt.open(path, OpenMode::CreateNew).await {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            before_truncating.await?;
            let file = rt.open(path, OpenMode::ReadWrite).await?;
            file.set_len(0).await?;
            Ok(file)
        }
        other => other,
    }
}

/// Opens a segment for appending. Its batches end at the position `end`.
///
/// A failed write may have left a greater file length that is not durable. Writes within that
/// length don't change it, so their flushes would not cover it either. So the length is set and
/// flushed again.
pub(crate) async fn open_to_append(rt: &Runtime, path: &Path, end: u64) -> io::Result<File> {
    let file = rt.open(path, OpenMode::ReadWrite).await?;
    let bytes = file.bytes().await?;
    if bytes > round_up(end, u64::from(file.alignment())) {
        file.set_len(bytes).await?;
        file.sync_all().await?;
    }
    Ok(file)
}

/// Flushes a segment, then durably truncates it to `bytes`. This removes the padding of its last
/// block.
pub(crate) async fn seal_segment_file(file: &File, bytes: u64) -> io::Result<()> {
    file.sync_data().await?;
    file.set_len(bytes).await?;
    file.sync_all().await
}

/// The outcome of writing a range of a file again to make it durable.
#[must_use]
pub(crate) enum RewriteOutcome {
    /// The range was written and flushed.
    Written,
    /// The range has an unreadable block, so nothing was written.
    Unreadable,
}

/// Reads a range of a file, extended to whole blocks, and writes and flushes it again in place.
///
/// # Errors
/// If the read or the write fails. `UnexpectedEof` if the file ends before the range does.
pub(crate) async fn rewrite_range(
    file: &File,
    position: u64,
    bytes: u64,
) -> io::Result<RewriteOutcome> {
    let block_bytes = u64::from(file.alignment());
    let aligned_start = round_down(position, block_bytes);
    let aligned_end = round_up(position + bytes, block_bytes);
    let buf = AlignedBuf::with_capacity(to_usize(aligned_end - aligned_start));

    let mut bad_blocks = Vec::new();
    let (result, mut buf) =
        read_zeroing_bad_blocks(file, buf, aligned_start, &mut bad_blocks).await;
    result?;
    if !bad_blocks.is_empty() {
        return Ok(RewriteOutcome::Unreadable);
    }
    if aligned_start + to_u64(buf.len()) < position + bytes {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    buf.pad_to(to_usize(block_bytes));
    let (result, _) = file.commit(buf, aligned_start).await;
    result.map(|()| RewriteOutcome::Written)
}

/// Removes a file that nothing refers to any more. A failure is only logged, because the next
/// start removes the file.
pub(crate) async fn remove_unused_file(rt: &Runtime, path: &Path) {
    if let Err(error) = rt.remove_file(path).await
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!("remove {}: {error}", path.display());
    }
}
