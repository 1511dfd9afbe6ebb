//! Removes a group: writes its final record to the journal, and then deletes its files.

use std::path::PathBuf;

use corelog_base::{GroupId, PartitionIndex, TopicId};

use super::deletion::delete_folder;
use crate::disk::folders::remove_unused_dir;
use crate::disk::layout::{beside, folder, former};
use crate::state::holds::Hold;
use crate::{Error, Kind, Log};

/// Removes a held group from the journal, the disk and memory. Its final record stays live in the
/// journal until the directory is durably deleted.
pub(crate) async fn remove_held_group(
    log: &Log,
    hold: &Hold,
    topic: TopicId,
    partition: PartitionIndex,
) -> Result<(), Error> {
    let group = hold.group();
    // A new group may reuse the id, and must not receive the results of this group's bulk writes.
    log.end_bulk(group).await;
    if !write_last_record(log, group).await {
        return Err(Error::new(Kind::Fenced, "remove group").group(group));
    }
    let dir: PathBuf = log.with(|core| {
        core.cache.forget_group(group);
        folder(&core.options.dir, topic, partition)
    });
    // Remove the staging directory of a snapshot, and the log from before the last one.
    remove_unused_dir(&log.rt, &beside(&dir)).await?;
    remove_unused_dir(&log.rt, &former(&dir)).await?;
    delete_folder(log, &dir).await?;
    log.with(|core| {
        core.remove(group);
        core.compaction.forget(group);
    });
    Ok(())
}

/// Flushes a group record that invalidates all of the group's earlier entries. Returns false if the
/// log stops before that. An unknown group counts as success.
pub(crate) async fn write_last_record/*>write_removal_record*/(log: &Log, group: GroupId) -> bool {
    let flushed = log.with(|core| {
        let Some(state) = core.groups.get_mut(&group) else {
            return Some(None);
        };
        state.mark_removed();
        // The record overtakes writes that wait for journal space, because the release that frees
        // the space may be waiting for this group.
        core.queue_record(group);
        core.carry_barrier().map(Some)
    });
    log.wake.write.notify();
    match flushed {
        None => false,
        Some(None) => true,
        Some(Some(receiver)) => receiver.await.is_some(),
    }
}
