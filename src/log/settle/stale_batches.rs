//! Rewrites placed batches from memory, when the newest segment's file has different bytes.

use std::io;
use std::ops::Range;

use corelog_rt::{AlignedBuf, File, OpenMode};

use crate::codec::{count, index, round_down, round_up};
use crate::disk::bad_blocks::read_around;
use crate::journal::reference::Stored;
use crate::state::group::Group;
use crate::state::holds::Hold;
use crate::state::placed::Placed;
use crate::{Error, Log};

/// Rewrites a group's placed batches from memory, if any of them differs in the file. Rewriting the
/// same bytes is harmless even if the write is torn.
pub(super) async fn rewrite_stale/*>rewrite_stale_batches*/(log: &Log, hold: &Hold) -> Result<(), Error> {
    let group = hold.group();
    if !log.with(|core| core.group(group).is_ok_and(Group::has_stale_batches)) {
        return Ok(());
    }
    // The bulk writer has the file open, and must be its only writer while it runs.
    log.end_bulk(group).await;
    let Some(placed) = log.with(|core| core.placed(group)) else {
        return Ok(());
    };
    // A cached open file may have been unlinked, so close it.
    log.with(|core| drop(core.cache.written.take(placed.map.id())));
    let written = write_pieces(log, &placed).await;
    written.map_err(|e| Error::io("repair segment", &placed.path(), e))?;
    tracing::info!("{} was corrupt and is repaired", placed.path().display());
    log.with(|core| {
        core.stats.scrub.repaired += 1;
        core.note_stored(&placed, Stored::Sound);
    });
    Ok(())
}

/// Writes the placed bytes that memory has into the segment's file, and flushes it. Other bytes in
/// the same blocks are preserved.
pub(crate) async fn write_pieces/*>write_placed_from_memory*/(log: &Log, placed: &Placed) -> io::Result<()> {
    let file = log.rt.open(&placed.path(), OpenMode::ReadWrite).await?;
    for (range, parts) in placed.pieces() {
        let (mut buf, range_in_buf) = read_blocks(&file, range.clone()).await?;
        let position = range.start - count(range_in_buf.start);
        buf[range_in_buf].copy_from_slice(&parts.concat());
        file.write(buf, position).await.0?;
    }
    file.sync_data().await
}

/// Reads the aligned blocks that enclose `range`, with zeros for what the file lacks. Returns them
/// with the location of `range` in the buffer.
pub(crate) async fn read_blocks/*>read_enclosing_blocks*/(
    file: &File,
    range: Range<u64>,
) -> io::Result<(AlignedBuf, Range<usize>)> {
    let block_bytes = u64::from(file.alignment());
    let from = round_down(range.start, block_bytes);
    let length = index(round_up(range.end, block_bytes) - from);
    let (read, mut buf) =
        read_around(file, AlignedBuf::uncleared(length), from, &mut Vec::new()).await;
    read?;
    buf.set_len(buf.len().min(length));
    buf.extend_zeros(length - buf.len());
    Ok((buf, index(range.start - from)..index(range.end - from)))
}
