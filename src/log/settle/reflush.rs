//! Rewrites and flushes data that startup has found, and that may not be durable.
//!
//! The previous process may have died between a write and its flush, or after a flush that failed.
//! Such bytes can be read, but may not survive a power loss. A successful flush now proves nothing,
//! because the kernel or the disk may have dropped the failed write. So the bytes are rewritten in
//! place, and flushed. Rewriting the same bytes is harmless even if the write is torn.

use std::io;
use std::path::Path;
use std::sync::Arc;

use corelog_base::GroupId;
use corelog_rt::{AlignedBuf, File, OpenMode, Runtime};

use super::missing_files::recreate_missing_files;
use super::stale_batches::rewrite_stale_batches;
use crate::codec::{round_down, round_up, to_u64, to_usize};
use crate::disk::bad_blocks::read_zeroing_bad_blocks;
use crate::disk::files::seal_segment_file;
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_file::replace_map;
use crate::state::holds::GroupHold;
use crate::{Error, Log, LogPosition};

/// The size of each read and write while a segment is rewritten.
const REWRITE_STEP_BYTES: u64 = 1 << 20;

/// A group's newest segment as startup has found it, whose last entries may not be durable.
struct UnflushedSegment {
    map: Arc<SegmentMap>,
    /// The last entry that is known to be durable.
    durable_through: LogPosition,
    segment_path: std::path::PathBuf,
    map_path: std::path::PathBuf,
}

/// Takes a group's hold, and rewrites and flushes its newest segment and map where they may not be
/// durable. The caller may then release the journal files with those entries.
pub(crate) async fn hold_and_reflush(log: &Log, group: GroupId) -> Result<(), Error> {
    let hold = log.hold(group).await;
    let result = reflush(log, &hold).await;
    log.release_hold(hold);
    result
}

/// Rewrites and flushes the parts of a held group's newest segment and map that are stale or may
/// not be durable. Missing files are recreated.
///
/// This must happen before the next cycle appends to these files, because the flushes of that cycle
/// prove nothing about earlier bytes.
pub(crate) async fn reflush(log: &Log, hold: &GroupHold) -> Result<(), Error> {
    let flush_all = async || {
        reflush_if_needed(log, hold.group()).await?;
        rewrite_stale_batches(log, hold).await
    };

    match flush_all().await {
        Err(error) if error.is_missing() => {
            recreate_missing_files(log, hold, error, 0).await?;
            flush_all().await
        }
        flushed => flushed,
    }
}

/// Rewrites the newest segment and map, if startup has found more in them than the journal records
/// as settled.
///
/// A segment in which nothing is settled yet is rewritten too. The map is written as a new file.
/// Each cycle queues a group record, so there is little to rewrite.
async fn reflush_if_needed(log: &Log, group: GroupId) -> Result<(), Error> {
    let candidate = log.with(|state| {
        let group_state = state.groups.get(&group)?;
        let durable_through = group_state.segments.flushed_through()?;
        let map = group_state.segments.newest_map().cloned()?;
        let dir = group_state.segments.dir();
        Some(UnflushedSegment {
            durable_through,
            segment_path: dir.segment_path_for(&map),
            map_path: dir.map_path(map.base_offset),
            map,
        })
    });

    match candidate {
        Some(unflushed) => rewrite_segment_and_map(log, group, unflushed).await,
        None => Ok(()),
    }
}

/// Rewrites and flushes a segment's uncertain bytes and its map. Unreadable blocks are reported,
/// and the segment is then rolled.
async fn rewrite_segment_and_map(
    log: &Log,
    group: GroupId,
    unflushed: UnflushedSegment,
) -> Result<(), Error> {
    let path = &unflushed.segment_path;
    let lost_blocks = rewrite_segment(&log.rt, &unflushed, path)
        .await
        .map_err(|e| Error::io("rewrite segment", path, e))?;

    let has_lost_blocks = !lost_blocks.is_empty();
    for position in lost_blocks {
        let range = unflushed.map.offsets_in(position, position + 1);
        log.report_unreadable(&unflushed.map, range);
    }

    let block_bytes = log.with(|state| state.block_bytes);
    let path = &unflushed.map_path;
    let mut map = SegmentMap::clone(&unflushed.map);
    replace_map(&log.rt, &mut map, path, block_bytes)
        .await
        .map_err(|e| Error::io("rewrite segment map", path, e))?;

    log.with(|state| {
        if let Some(group_state) = state.groups.get_mut(&group) {
            group_state.segments.on_reflushed(map);
            if has_lost_blocks {
                group_state.segments.request_roll_after_corruption();
            }
        }
    });
    Ok(())
}

/// Rewrites the bytes of a segment that may not be durable, and flushes the file. Returns the
/// positions of unreadable blocks, which are left untouched.
async fn rewrite_segment(
    rt: &Runtime,
    unflushed: &UnflushedSegment,
    path: &Path,
) -> io::Result<Vec<u64>> {
    let map = &unflushed.map;
    let file = match rt.open(path, OpenMode::ReadWrite).await {
        // The file has no settled bytes yet. A crash may have lost its name and kept that of the
        // map.
        Err(error) if error.kind() == io::ErrorKind::NotFound && map.file_bytes == 0 => {
            rt.open(path, OpenMode::CreateNew).await?
        }
        other => other?,
    };

    let block_bytes = u64::from(file.alignment());
    let from = map
        .mark_for_index(unflushed.durable_through.index)
        .map_or(0, |mark| round_down(mark.position, CHUNK_BYTES));
    let mut position = from;
    let mut lost_blocks = Vec::new();
    while position < map.file_bytes {
        let bytes = REWRITE_STEP_BYTES.min(round_up(map.file_bytes - position, block_bytes));
        let buf = AlignedBuf::with_capacity(to_usize(bytes));
        let lost_before = lost_blocks.len();
        let (result, mut buf) =
            read_zeroing_bad_blocks(&file, buf, position, &mut lost_blocks).await;
        result?;

        // The end of a sealed segment lies within a block.
        buf.pad_to(to_usize(block_bytes));
        match &lost_blocks[lost_before..] {
            [] => file.write(buf, position).await.0?,
            lost_blocks => write_readable_blocks(&file, &buf, position, lost_blocks).await?,
        }
        position += bytes;
    }

    if map.sealed {
        seal_segment_file(&file, map.file_bytes).await?
    } else {
        file.sync_all().await?
    }
    Ok(lost_blocks)
}

/// Writes `bytes` at `position` block by block, and skips the positions in `lost_blocks`.
async fn write_readable_blocks(
    file: &File,
    bytes: &[u8],
    position: u64,
    lost_blocks: &[u64],
) -> io::Result<()> {
    let block_bytes = to_usize(u64::from(file.alignment()));
    for (block_index, bytes) in (0..).zip(bytes.chunks(block_bytes)) {
        let position = position + block_index * to_u64(block_bytes);
        if !lost_blocks.contains(&position) {
            let mut buf = AlignedBuf::uninitialised(block_bytes);
            buf.extend_from_slice(bytes);
            file.write(buf, position).await.0?;
        }
    }
    Ok(())
}
