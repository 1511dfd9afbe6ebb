//! Puts a compacted segment in the place of those that it was made of.

use corelog_base::GroupId;

use super::plan::Plan;
use super::time_slice::TimeSlice;
use crate::segment::map::SegmentMap;
use crate::segment::map_file::{put_in_place, write_beside};
use crate::segment::meta::SegmentMeta;
use crate::settle::deletion::SegmentDeletion;
use crate::state::core::Core;
use crate::{Error, Kind, Log};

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
            pace.away(log.unlink(&map)).await;
        }
        let segment = plan.folder.segment(part.base_offset, part.generation);
        pace.away(deletion.delete(&segment, part.bytes)).await;
    }
    Ok(())
}

impl Core {
    /// Whether these are neighbours in the group's list, as they were. A group that
    /// was created again has others of the same name.
    pub(super) fn still_there(&self, group: GroupId, parts: &[SegmentMeta]) -> Result<(), Error> {
        let state = self.group(group)?;
        let list = state.segments.list();
        let first = parts.first().map(|p| p.base_offset);
        let at = list.iter().position(|s| Some(s.base_offset) == first);
        // The newest is never among them.
        let there = at.is_some_and(|at| {
            let found = list.get(at..at + parts.len()).unwrap_or_default();
            at + parts.len() < list.len() && found == parts
        });
        if there {
            Ok(())
        } else {
            Err(Error::new(Kind::OutOfRange, "replace segments").group(group))
        }
    }

    /// The new one counts from now on. A read of an old one that is under way is repeated.
    fn apply_compacted(&mut self, group: GroupId, parts: &[SegmentMeta], map: SegmentMap) {
        for part in parts {
            self.cache.forget(part.id(group));
        }
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        state.segments.compacted(&map);
        // What was removed must not be served from memory: the transactions that were aborted
        // are forgotten with their records.
        self.evict_group(group, map.settled.index);
        self.cache.put_map(map.id(), std::sync::Arc::new(map));
    }
}
