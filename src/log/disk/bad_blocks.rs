//! Reading a file of which the disk has lost some blocks: the others are still there.

use std::future::Future;
use std::io;

use corelog_rt::{AlignedBuf, File};

use crate::codec::count;
use crate::error::is_lost;

/// How often a block is asked for before it counts as lost: some errors pass.
const TRIES: usize = 3;
/// If more blocks of a file are lost, that is no bad sector: the disk has failed, or nobody can reach it. What is on
/// it may come back.
const LOST_MAX: usize = 64;

/// Reads like [`File::read`], but with zeros for blocks that the disk has lost. Their positions are added to `lost`.
///
/// # Errors
/// Those that say nothing of single blocks, and any if too much is lost.
// Not an async function: the simulator knows a read by the line that asks for it.
#[track_caller]
pub(crate) fn read_around(
    file: &File,
    buf: AlignedBuf,
    position: u64,
    lost: &mut Vec<u64>,
) -> impl Future<Output = (io::Result<()>, AlignedBuf)> {
    let reading = file.read(buf, position);
    async move {
        let (result, mut buf) = reading.await;
        match result {
            Err(error) if is_lost(&error) => {
                buf.set_len(0);
                (read_blocks(file, &mut buf, position, lost).await, buf)
            }
            result => (result.map(drop), buf),
        }
    }
}

async fn read_blocks(
    file: &File,
    buf: &mut AlignedBuf,
    position: u64,
    lost: &mut Vec<u64>,
) -> io::Result<()> {
    let end = file.bytes().await?.min(position + count(buf.capacity()));
    let mut block = AlignedBuf::uncleared(file.alignment() as usize);
    let mut at = position;
    while at < end {
        let mut tries = 0;
        let read = loop {
            let (result, back) = file.read(block, at).await;
            block = back;
            tries += 1;
            match result {
                Err(error) if is_lost(&error) && tries < TRIES => {}
                result => break result,
            }
        };
        match read {
            // Somebody has cut the file meanwhile.
            Ok(0) => break,
            Ok(_) => buf.extend_from_slice(&block),
            Err(error) if is_lost(&error) && (lost.contains(&at) || lost.len() < LOST_MAX) => {
                if !lost.contains(&at) {
                    lost.push(at);
                }
                buf.extend_zeros(block.capacity().min((end - at) as usize));
            }
            Err(error) => return Err(error),
        }
        at += count(block.capacity());
    }
    Ok(())
}

#[cfg(test)]
#[path = "bad_blocks_test.rs"]
mod tests;
