//! Replaces segments with the compacted segment that was made from them.

use super::plan::Plan;
use super::time_slice::TimeSlice;
use crate::disk::files::remove_unused_file;
use crate::segment::map::SegmentMap;
use crate::segment::map_file::{put_in_place, write_beside};
use crate::segment::meta::SegmentMeta;
use crate::settle::deletion::SegmentDeletion;
use crate::{Error, Log};

/// Replaces `old_segments` with the compacted segment that `map` describes, and deletes their
/// files. The new segment's file must be durable.
///
/// # Errors
/// After an error the old segments remain valid, unless the log is fenced. In that case it is
/// unknown which segments a power loss would leave.
pub(super) async fn replace/*>replace_segments*/(
    log: &Log,
    plan: &Plan,
    old_segments: &[SegmentMeta],
    map: SegmentMap,
    time_slice: &mut TimeSlice,
) -> Result<(), Error> {
    let hold = time_slice.away(log.hold_in_background(plan.group)).await;
    let replaced = replace_held(log, plan, old_segments, map, time_slice).await;
    log.release_hold(hold);
    replaced
}

/// Performs the steps of [`replace`] while the caller holds the group.
async fn replace_held/*>replace_segments_held*/(
    log: &Log,
    plan: &Plan,
    old_segments: &[SegmentMeta],
    mut map: SegmentMap,
    time_slice: &mut TimeSlice,
) -> Result<(), Error> {
    log.with(|core| core.still_there(plan.group, old_segments))?;
    let path = plan.folder.map(map.base_offset);
    // The new file's name must be durable before a map refers to it.
    let synced = time_slice.away(log.rt.sync_dir(&plan.folder)).await;
    synced.map_err(|e| Error::io("flush directory", &plan.folder, e))?;
    let block_bytes = log.with(|core| core.block);
    let written = time_slice
        .away(write_beside(&log.rt, &mut map, &path, block_bytes))
        .await;
    written.map_err(|e| Error::io("write compacted map", &path, e))?;
    if let Err(error) = time_slice.away(put_in_place(&log.rt, &path)).await {
        let error = Error::io("replace segments", &path, error);
        log.with(|core| core.fence(error.to_string()));
        log.wake.events.notify();
        return Err(error);
    }
    log.with(|core| core.apply_compacted(plan.group, old_segments, map));
    let deletion = SegmentDeletion::begin(log, plan.group, old_segments);
    for (segment_index, old_segment) in old_segments.iter().enumerate() {
        // The rename has already replaced the first segment's map.
        if segment_index > 0 {
            let map_path = plan.folder.map(old_segment.base_offset);
            time_slice.away(remove_unused_file(&log.rt, &map_path)).await;
        }
        let segment_path = plan.folder.segment(old_segment.base_offset, old_segment.generation);
        time_slice.away(deletion.delete(&segment_path, old_segment.bytes)).await;
    }
    Ok(())
}
