//! Steps on single files that the journal and the segments share.

use std::io;
use std::path::Path;

use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::bad_blocks::read_around;
use crate::codec::{count, index, round_down, round_up};

/// A new segment's file may have been left by a cycle that was cut short.
pub(crate) async fn open_or_create(rt: &Runtime, path: &Path, is_new: bool) -> io::Result<File> {
    if !is_new {
        return rt.open(path, OpenMode::ReadWrite).await;
    }
    create_or_empty(rt, path, async { Ok(()) }).await
}

/// `before_emptying` runs only if the file exists.
pub(crate) async fn create_or_empty(
    rt: &Runtime,
    path: &Path,
    before_emptying: impl Future<Output = io::Result<()>>,
) -> io::Result<File> {
    match rt.open(path, OpenMode::CreateNew).await {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            before_emptying.await?;
            let file = rt.open(path, OpenMode::ReadWrite).await?;
            file.set_len(0).await?;
            Ok(file)
        }
        other => other,
    }
}

/// Opens a segment whose batches end at `end`. A failed write may have left a greater length that is not durable. Writes
/// within it don't change it, so their flushes would not cover it either: it is set and flushed again.
pub(crate) async fn open_to_append(rt: &Runtime, path: &Path, end: u64) -> io::Result<File> {
    let file = rt.open(path, OpenMode::ReadWrite).await?;
    let bytes = file.bytes().await?;
    if bytes > round_up(end, u64::from(file.alignment())) {
        file.set_len(bytes).await?;
        file.sync_all().await?;
    }
    Ok(file)
}

/// The padding of the last block goes once everything before it is durable.
pub(crate) async fn seal(file: &File, bytes: u64) -> io::Result<()> {
    file.sync_data().await?;
    file.set_len(bytes).await?;
    file.sync_all().await
}

/// What became of bytes that were to be written again.
#[must_use]
pub(crate) enum Rewritten {
    Written,
    /// The disk does not give them any more.
    Lost,
}

/// Reads `bytes` of a file and commits them again, with all of the blocks that they lie in.
///
/// # Errors
/// What reading and writing say; `UnexpectedEof` if the file is shorter.
pub(crate) async fn write_again(file: &File, at: u64, bytes: u64) -> io::Result<Rewritten> {
    let block = u64::from(file.alignment());
    let from = round_down(at, block);
    let buf = AlignedBuf::with_capacity(index(round_up(at + bytes, block) - from));
    let mut lost = Vec::new();
    let (result, mut buf) = read_around(file, buf, from, &mut lost).await;
    result?;
    if !lost.is_empty() {
        return Ok(Rewritten::Lost);
    }
    if from + count(buf.len()) < at + bytes {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    buf.pad_to(index(block));
    file.commit(buf, from).await.0.map(|()| Rewritten::Written)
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
