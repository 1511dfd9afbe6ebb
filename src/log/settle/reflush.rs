//! Writes and flushes again what a start has found and that may not be durable.
//!
//! A process may have died after a write and before its flush, or after a flush that failed. What
//! is read then need not be what a power loss leaves, and a flush that succeeds now does not say
//! that it is: the kernel or the disk may have dropped what it could not write. So the bytes are
//! written again, at the same place, and flushed. The same bytes harm nothing if that is torn.

use std::io;
use std::path::Path;
use std::sync::Arc;

use corelog_base::GroupId;
use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::missing_files::replace_missing;
use super::stale_batches::rewrite_stale;
use crate::codec::{count, index, round_down, round_up};
use crate::disk::bad_blocks::read_around;
use crate::disk::files::seal;
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_file::replace_map;
use crate::state::holds::Hold;
use crate::{Error, Log, Position};

/// Segments are read and written in pieces of this.
const PIECE_BYTES: u64 = 1 << 20;

/// What the files hold beyond this may not be durable.
struct Unsure {
    map: Arc<SegmentMap>,
    sure: Position,
    segment: std::path::PathBuf,
    map_path: std::path::PathBuf,
}

/// Writes and flushes the newest segment and map of a group again, if they were found at the start
/// and hold more than the journal knows to be settled. The caller may then release that journal.
pub(crate) async fn flush_newest(log: &Log, group: GroupId) -> Result<(), Error> {
    let hold = log.hold(group).await;
    let result = reflush(log, &hold).await;
    log.release_hold(hold);
    result
}

/// The same for a caller that holds the group. It must happen before the next cycle adds to these files, because its
/// flushes say nothing of what was there.
pub(crate) async fn reflush(log: &Log, hold: &Hold) -> Result<(), Error> {
    let flush_all = async || {
        flush_unsure(log, hold.group()).await?;
        rewrite_stale(log, hold).await
    };
    match flush_all().await {
        Err(error) if error.is_missing() => {
            replace_missing(log, hold, error, 0).await?;
            flush_all().await
        }
        flushed => flushed,
    }
}

async fn flush_unsure(log: &Log, group: GroupId) -> Result<(), Error> {
    let found = log.with(|c| {
        let state = c.groups.get(&group)?;
        let sure = state.segments.flushed_upto()?;
        let map = state.segments.newest().cloned()?;
        let folder = state.segments.folder();
        Some(Unsure {
            sure,
            segment: folder.segment_of(&map),
            map_path: folder.map(map.base_offset),
            map,
        })
    });
    match found {
        Some(unsure) => flush(log, group, unsure).await,
        None => Ok(()),
    }
}

async fn flush(log: &Log, group: GroupId, unsure: Unsure) -> Result<(), Error> {
    let path = &unsure.segment;
    let lost = rewrite_segment(&log.rt, &unsure, path)
        .await
        .map_err(|e| Error::io("write segment again", path, e))?;
    let has_lost = !lost.is_empty();
    for at in lost {
        let range = unsure.map.offsets_in(at, at + 1);
        log.report_unreadable(&unsure.map, range);
    }
    let block = log.with(|c| c.block);
    let path = &unsure.map_path;
    let mut map = SegmentMap::clone(&unsure.map);
    replace_map(&log.rt, &mut map, path, block)
        .await
        .map_err(|e| Error::io("write segment map again", path, e))?;
    log.with(|c| {
        if let Some(state) = c.groups.get_mut(&group) {
            state.segments.reflushed(map);
            if has_lost {
                state.segments.roll_corrupt();
            }
        }
    });
    Ok(())
}

/// Positions of blocks that the disk has lost: they stay as they are.
async fn rewrite_segment(rt: &Runtime, unsure: &Unsure, path: &Path) -> io::Result<Vec<u64>> {
    let map = &unsure.map;
    let file = match rt.open(path, OpenMode::ReadWrite).await {
        // Nothing is settled in it, and its name may be lost where its map's is not.
        Err(error) if error.kind() == io::ErrorKind::NotFound && map.bytes == 0 => {
            rt.open(path, OpenMode::CreateNew).await?
        }
        other => other?,
    };
    let block = u64::from(file.alignment());
    let from = map
        .mark_for_index(unsure.sure.index)
        .map_or(0, |mark| round_down(mark.position, CHUNK_BYTES));
    let mut at = from;
    let mut lost = Vec::new();
    while at < map.bytes {
        let bytes = PIECE_BYTES.min(round_up(map.bytes - at, block));
        let buf = AlignedBuf::with_capacity(index(bytes));
        let known = lost.len();
        let (result, mut buf) = read_around(&file, buf, at, &mut lost).await;
        result?;
        // The end of a sealed segment lies within a block.
        buf.pad_to(index(block));
        match &lost[known..] {
            [] => file.write(buf, at).await.0?,
            lost => write_others(&file, &buf, at, lost).await?,
        }
        at += bytes;
    }
    if map.sealed {
        seal(&file, map.bytes).await?
    } else {
        file.sync_all().await?
    }
    Ok(lost)
}

/// Writes all blocks but those that are lost.
async fn write_others(file: &File, bytes: &[u8], at: u64, lost: &[u64]) -> io::Result<()> {
    let block = index(u64::from(file.alignment()));
    for (number, bytes) in (0..).zip(bytes.chunks(block)) {
        let at = at + number * count(block);
        if !lost.contains(&at) {
            let mut buf = AlignedBuf::uncleared(block);
            buf.extend_from_slice(bytes);
            file.write(buf, at).await.0?;
        }
    }
    Ok(())
}
