//! Files of a newest segment that are gone: others take their place, so that the group goes on.
//!
//! If only the map is gone, nothing is lost. If the segment is, an empty file stands for it: what was settled there
//! counts as corrupt, and other replicas fill it. What is settled next goes to another segment.

use std::io;
use std::path::Path;

use corelog_rt::OpenMode;

use crate::codec::round_up;
use crate::disk::files::open_or_create;
use crate::disk::folders::{list, make_folder};
use crate::segment::map::SegmentMap;
use crate::segment::map_file::replace_map;
use crate::state::holds::Hold;
use crate::{Error, Log};

/// Puts files in the place of those of the group's newest segment that are gone; `error` says that one is. The
/// caller may try again. A segment shorter than `placed_end` lacks large batches, which are written again from memory.
///
/// # Errors
/// The same error if all of the disk is gone; `DiskFull`; `Io`.
pub(crate) async fn replace_missing(
    log: &Log,
    hold: &Hold,
    error: Error,
    placed_end: u64,
) -> Result<(), Error> {
    let group = hold.group();
    // Its task has the file open that is gone.
    log.end_bulk(group).await;
    let found = log.with(|c| {
        let state = c.groups.get(&group)?;
        let folder = state.segments.folder();
        Some((folder, state.segments.newest().cloned()?, c.block))
    });
    let Some((folder, map, block)) = found else {
        return Err(error);
    };
    // Where the disk is not mounted any more, there is no journal either.
    let journal = log.with(|c| c.journal.dir().to_path_buf());
    if list(&log.rt, &journal).await?.is_empty() {
        return Err(error);
    }
    make_folder(&log.rt, &folder).await?;
    let segment = folder.segment_of(&map);
    // The map first: where it finds no room, the segment is still missing when this is tried again.
    let mut map = SegmentMap::clone(&map);
    let path = folder.map(map.base_offset);
    let written = replace_map(&log.rt, &mut map, &path, block).await;
    written.map_err(|e| Error::io("replace missing segment map", &path, e))?;
    log.with(|c| c.apply_replaced(map.clone(), false));
    let replaced = replace_segment(log, &map, &segment).await;
    let found = replaced.map_err(|e| Error::io("replace missing segment", &segment, e))?;
    tracing::warn!(
        "files of {} are gone and were created again: {error}",
        folder.display()
    );
    if found.is_none_or(|bytes| bytes < placed_end.max(map.bytes)) {
        log.with(|c| c.apply_replaced(map.clone(), true));
    }
    let lost = match found {
        None if map.bytes > 0 => map.base_offset..map.settled.next_offset,
        Some(bytes) if bytes < map.bytes => map.offsets_in(bytes, map.bytes),
        _ => return Ok(()),
    };
    log.report_unreadable(&map, lost);
    Ok(())
}

/// The length of the file, or None if it was gone. The new one is as long as the old one was, and empty.
async fn replace_segment(log: &Log, map: &SegmentMap, path: &Path) -> io::Result<Option<u64>> {
    match log.rt.open(path, OpenMode::Read).await {
        Ok(file) => return file.bytes().await.map(Some),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Err(_) => {}
    }
    let file = open_or_create(&log.rt, path, true).await?;
    let bytes = if map.sealed {
        map.bytes
    } else {
        round_up(map.bytes, u64::from(file.alignment()))
    };
    let made = match file.set_len(bytes).await {
        Ok(()) => file.sync_all().await,
        failed => failed,
    };
    if made.is_err() {
        // The next try would take it for the segment.
        drop(log.rt.remove_file(path).await);
    }
    made.map(|()| None)
}
