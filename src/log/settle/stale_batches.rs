//! Writes placed batches again from memory, where the newest segment's file has other bytes.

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

/// Writes a group's placed batches again, if any is stale. The same bytes harm nothing if that is torn.
pub(super) async fn rewrite_stale(log: &Log, hold: &Hold) -> Result<(), Error> {
    let group = hold.group();
    if !log.with(|c| c.group(group).is_ok_and(Group::has_stale_batches)) {
        return Ok(());
    }
    // Its task has the file open, and nobody else may write to it.
    log.end_bulk(group).await;
    let Some(placed) = log.with(|c| c.placed(group)) else {
        return Ok(());
    };
    // A file that is still open may have lost its name.
    log.with(|c| drop(c.cache.written.take(placed.map.id())));
    let written = write_pieces(log, &placed).await;
    written.map_err(|e| Error::io("repair segment", &placed.path(), e))?;
    tracing::info!("{} was corrupt and is repaired", placed.path().display());
    log.with(|c| {
        c.stats.scrub.repaired += 1;
        c.note_stored(&placed, Stored::Sound);
    });
    Ok(())
}

pub(crate) async fn write_pieces(log: &Log, placed: &Placed) -> io::Result<()> {
    let file = log.rt.open(&placed.path(), OpenMode::ReadWrite).await?;
    for (range, parts) in placed.pieces() {
        let (mut buf, within) = read_blocks(&file, range.clone()).await?;
        let position = range.start - count(within.start);
        buf[within].copy_from_slice(&parts.concat());
        file.write(buf, position).await.0?;
    }
    file.sync_data().await
}

/// The whole blocks around some bytes, with zeros for what the file lacks; and where in them these bytes are.
pub(crate) async fn read_blocks(
    file: &File,
    bytes: Range<u64>,
) -> io::Result<(AlignedBuf, Range<usize>)> {
    let block = u64::from(file.alignment());
    let from = round_down(bytes.start, block);
    let length = index(round_up(bytes.end, block) - from);
    let (read, mut buf) =
        read_around(file, AlignedBuf::uncleared(length), from, &mut Vec::new()).await;
    read?;
    buf.set_len(buf.len().min(length));
    buf.extend_zeros(length - buf.len());
    Ok((buf, index(bytes.start - from)..index(bytes.end - from)))
}
