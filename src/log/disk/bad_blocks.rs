//! Reads a file that has unreadable blocks, so that a bad sector costs only its own block.

use std::future::Future;
use std::io;
use std::ops::Range;
use std::path::Path;

use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use crate::Error;
use crate::codec::{round_down, round_up, to_u64, to_usize};
use crate::error::is_data_loss;

/// The number of failed reads after which a block counts as unreadable. Some errors are transient.
const READ_ATTEMPTS_MAX: usize = 3;
/// The most unreadable blocks per file that are treated as bad sectors. With more, the disk has
/// failed or is unreachable, and its data may come back.
const BAD_BLOCKS_MAX: usize = 64;
/// The size of one read of [`read_file_lossy`].
const WINDOW_BYTES: u64 = 4 << 20;

/// Reads a segment's file at `positions`, with zeros for the parts that the disk has lost. The
/// result ends where the file does, and is empty if the file is missing.
///
/// # Errors
/// `Io`, for a failure that says nothing about the data.
pub(crate) async fn read_file_lossy(
    rt: &Runtime,
    path: &Path,
    positions: Range<u64>,
) -> Result<Vec<u8>, Error> {
    let file = match rt.open(path, OpenMode::Read).await {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Error::io("open segment", path, error)),
    };

    let read_error = |error| Error::io("read segment", path, error);
    let end = file.bytes().await.map_err(read_error)?.min(positions.end);
    let block_bytes = u64::from(file.alignment());
    let start = round_down(positions.start, block_bytes);

    let mut bytes = Vec::new();
    let mut position = start;
    while position < end {
        let read_bytes = round_up(WINDOW_BYTES.min(end - position), block_bytes);
        let buf = AlignedBuf::uninitialised(to_usize(read_bytes));
        let (result, buf) = read_zeroing_bad_blocks(&file, buf, position, &mut Vec::new()).await;
        match result {
            Ok(()) if buf.is_empty() => break,
            Ok(()) => bytes.extend_from_slice(&buf),
            // Continue, because later parts may be readable.
            Err(error) if is_data_loss(&error) => {
                bytes.resize(bytes.len() + to_usize(read_bytes), 0)
            }
            Err(error) => return Err(read_error(error)),
        }
        position += read_bytes;
    }

    bytes.truncate(to_usize(end.saturating_sub(start)));
    bytes.drain(..bytes.len().min(to_usize(positions.start - start)));
    Ok(bytes)
}

/// Reads like [`File::read`], but fills unreadable blocks with zeros and adds their positions to
/// `bad_blocks`.
///
/// # Errors
/// If an error does not indicate a bad block, or if the file has too many bad blocks.
// Not an async function: the simulator identifies a read by the caller's source line.
#[track_caller]
pub(crate) fn read_zeroing_bad_blocks(
    file: &File,
    buf: AlignedBuf,
    position: u64,
    bad_blocks: &mut Vec<u64>,
) -> impl Future<Output = (io::Result<()>, AlignedBuf)> {
    let reading = file.read(buf, position);
    async move {
        let (result, mut buf) = reading.await;
        match result {
            Err(error) if is_data_loss(&error) => {
                buf.set_len(0);
                let result = read_block_by_block(file, &mut buf, position, bad_blocks).await;
                (result, buf)
            }
            result => (result.map(drop), buf),
        }
    }
}

/// Fills `buf` one block at a time. Retries a failed read, and uses zeros for a block that stays
/// unreadable.
async fn read_block_by_block(
    file: &File,
    buf: &mut AlignedBuf,
    position: u64,
    bad_blocks: &mut Vec<u64>,
) -> io::Result<()> {
    let end = file.bytes().await?.min(position + to_u64(buf.capacity()));
    let mut block = AlignedBuf::uninitialised(file.alignment() as usize);
    let mut block_position = position;

    while block_position < end {
        let mut attempts = 0;
        let read = loop {
            let (result, returned_block) = file.read(block, block_position).await;
            block = returned_block;
            attempts += 1;
            match result {
                Err(error) if is_data_loss(&error) && attempts < READ_ATTEMPTS_MAX => {}
                result => break result,
            }
        };

        match read {
            // The file was truncated after its length was read.
            Ok(0) => break,
            Ok(_) => buf.extend_from_slice(&block),
            Err(error) if is_data_loss(&error) => {
                if !bad_blocks.contains(&block_position) {
                    if bad_blocks.len() >= BAD_BLOCKS_MAX {
                        return Err(error);
                    }
                    bad_blocks.push(block_position);
                }
                buf.extend_zeros(block.capacity().min((end - block_position) as usize));
            }
            Err(error) => return Err(error),
        }

        block_position += to_u64(block.capacity());
    }
    Ok(())
}

#[cfg(test)]
#[path = "bad_blocks_test.rs"]
mod tests;
