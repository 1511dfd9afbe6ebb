//! Puts a compacted segment in the place of those that it was made of.

use super::plan::Plan;
use super::time_slice::TimeSlice;
use crate::disk::files::remove_unused_file;
use crate::segment::map::SegmentMap;
use crate::segment::map_file::{put_in_place, write_beside};
use crate::segment::meta::SegmentMeta;
use crate::settle::deletion::SegmentDeletion;
use crate::{Error, Log};

/// The new segment's file is durable; `map` says what it holds. On an error the old ones count,
/// unless the log is fenced: then nobody knows what a power loss would leave.
pub(super) async fn replace(
    log: &Log,
    plan: &Plan,
    parts: &[SegmentMeta],
    map: SegmentMap,
    pace: &mut TimeSlice,
) -> Result<(), Error> {
    let hold = pace.away(log.hold_in_background(plan.group)).await;
    let replaced = replace_held(log, plan, parts, map, pace).await;
    log.release_hold(hold);
    replaced
}

async fn replace_held(
    log: &Log,
    plan: &Plan,
    parts: &[SegmentMeta],
    mut map: SegmentMap,
    pace: &mut TimeSlice,
) -> Result<(), Error> {
    log.with(|c| c.still_there(plan.group, parts))?;
    let path = plan.folder.map(map.base_offset);
    let folder = pace.away(log.rt.sync_dir(&plan.folder)).await;
    folder.map_err(|e| Error::io("flush folder", &plan.folder, e))?;
    let block = log.with(|c| c.block);
    let beside = pace
        .away(write_beside(&log.rt, &mut map, &path, block))
        .await;
    beside.map_err(|e| Error::io("write compacted map", &path, e))?;
    if let Err(error) = pace.away(put_in_place(&log.rt, &path)).await {
        let error = Error::io("replace segments", &path, error);
        log.with(|c| c.fence(error.to_string()));
        log.wake.events.notify();
        return Err(error);
    }
    log.with(|c| c.apply_compacted(plan.group, parts, map));
    let deletion = SegmentDeletion::begin(log, plan.group, parts);
    for (at, part) in parts.iter().enumerate() {
        if at > 0 {
            let map = plan.folder.map(part.base_offset);
            pace.away(remove_unused_file(&log.rt, &map)).await;
        }
        let segment = plan.folder.segment(part.base_offset, part.generation);
        pace.away(deletion.delete(&segment, part.bytes)).await;
    }
    Ok(())
}
