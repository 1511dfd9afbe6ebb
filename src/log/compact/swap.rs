//! Replaces segments with the compacted segment that was made from them.

use super::plan::CompactionPlan;
use super::time_slice::TimeSlice;
use crate::disk::files::remove_unused_file;
use crate::segment::map::SegmentMap;
use crate::segment::map_file::{install_replacement_map, write_replacement_map};
use crate::segment::meta::SegmentMeta;
use crate::settle::deletion::SegmentDeletion;
use crate::{Error, Log};

/// Replaces `old_segments` with the compacted segment that `map` describes, and deletes their
/// files. The new segment's file must be durable.
///
/// Reads that have a replaced file open go on. A failure fences the log only if the map's rename
/// may have taken effect.
///
/// # Errors
/// After an error the old segments remain valid, unless the log is fenced. In that case it is
/// unknown which segments a power loss would leave.
pub(super) async fn replace_segments(
    log: &Log,
    plan: &CompactionPlan,
    old_segments: &[SegmentMeta],
    map: SegmentMap,
    time_slice: &mut TimeSlice,
) -> Result<(), Error> {
    let hold = time_slice.wait_for(log.hold_in_background(plan.group)).await;
    let replaced = replace_segments_held(log, plan, old_segments, map, time_slice).await;
    log.release_hold(hold);
    replaced
}

/// Performs the steps of [`replace_segments`] while the caller holds the group.
async fn replace_segments_held(
    log: &Log,
    plan: &CompactionPlan,
    old_segments: &[SegmentMeta],
    mut map: SegmentMap,
    time_slice: &mut TimeSlice,
) -> Result<(), Error> {
    log.with(|state| state.check_segments_unchanged(plan.group, old_segments))?;

    let path = plan.dir.map_path(map.base_offset);
    // The new file's name must be durable before a map refers to it.
    let synced = time_slice.wait_for(log.rt.sync_dir(&plan.dir)).await;
    synced.map_err(|e| Error::io("flush directory", &plan.dir, e))?;

    let block_bytes = log.with(|state| state.block_bytes);
    let written =
        time_slice.wait_for(write_replacement_map(&log.rt, &mut map, &path, block_bytes)).await;
    written.map_err(|e| Error::io("write compacted map", &path, e))?;

    if let Err(failure) = time_slice.wait_for(install_replacement_map(&log.rt, &path)).await {
        let error = Error::io(failure.operation, &path, failure.source);
        if failure.is_in_doubt {
            log.with(|state| state.fence(error.to_string()));
            log.wake.events.notify();
        }
        return Err(error);
    }

    log.with(|state| state.apply_compacted(plan.group, old_segments, map));
    let deletion = SegmentDeletion::begin(log, plan.group, old_segments);
    for (segment_index, old_segment) in old_segments.iter().enumerate() {
        // The rename has already replaced the first segment's map.
        if segment_index > 0 {
            let map_path = plan.dir.map_path(old_segment.base_offset);
            time_slice.wait_for(remove_unused_file(&log.rt, &map_path)).await;
        }

        let segment_path = plan.dir.segment_path(old_segment.base_offset, old_segment.generation);
        time_slice.wait_for(deletion.delete_file(&segment_path, old_segment.bytes)).await;
    }
    Ok(())
}
