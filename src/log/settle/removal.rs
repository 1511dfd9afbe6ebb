//! Removes a group: writes its final record to the journal, and then deletes its files.

use std::path::PathBuf;

use corelog_base::{GroupId, PartitionIndex, TopicId};

use super::deletion::delete_group_dir;
use crate::disk::dirs::remove_unused_dir;
use crate::disk::layout::{former_log_path, next_log_path, partition_dir_path};
use crate::state::holds::GroupHold;
use crate::{Error, ErrorKind, Log};

/// Removes a held group from the journal, the disk and memory. Its final record stays live in the
/// journal until the directory is durably deleted.
pub(crate) async fn remove_held_group(
    log: &Log,
    hold: &GroupHold,
    topic: TopicId,
    partition: PartitionIndex,
) -> Result<(), Error> {
    let group = hold.group();
    // A new group may reuse the id, and must not receive the results of this group's bulk writes.
    log.leave_bulk_and_wait(group).await;
    if !write_removal_record(log, group).await {
        return Err(Error::new(ErrorKind::Fenced, "remove group").with_group(group));
    }

    let dir: PathBuf = log.with(|state| {
        state.cache.evict_group(group);
        partition_dir_path(&state.options.dir, topic, partition)
    });

    // Remove the staging directory of a snapshot, and the log from before the last one.
    remove_unused_dir(&log.rt, &next_log_path(&dir)).await?;
    remove_unused_dir(&log.rt, &former_log_path(&dir)).await?;
    delete_group_dir(log, &dir).await?;

    log.with(|state| {
        state.remove_group(group);
        state.compaction.cancel(group);
    });
    Ok(())
}

/// Flushes a group record that invalidates all of the group's earlier entries. Returns false if the
/// log stops before that. An unknown group counts as success.
///
/// The record follows all entries of the group, so the journal never releases it before them.
pub(crate) async fn write_removal_record(log: &Log, group: GroupId) -> bool {
    let is_known = log.with(|state| {
        let Some(group_state) = state.groups.get_mut(&group) else {
            return false;
        };
        group_state.mark_removed();
        // The record overtakes writes that wait for journal space, because the release that frees
        // the space may be waiting for this group.
        state.queue_group_record(group);
        true
    });
    if !is_known {
        log.wake.write.notify();
        return true;
    }

    let barrier = log.with(|state| state.carry_barrier());
    log.wake.write.notify();
    match barrier {
        Some(flushed) => flushed.await.is_some(),
        None => false,
    }
}
