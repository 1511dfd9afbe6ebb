//! Removes a group: first its last record in the journal, then its files.

use std::path::PathBuf;

use corelog_base::{GroupId, PartitionIndex, TopicId};

use super::deletion::delete_folder;
use crate::disk::folders::remove_unused_dir;
use crate::disk::layout::{beside, folder, former};
use crate::state::holds::Hold;
use crate::{Error, Kind, Log};

/// The last record stays live until the folder is gone for good.
pub(crate) async fn remove_held_group(
    log: &Log,
    hold: &Hold,
    topic: TopicId,
    partition: PartitionIndex,
) -> Result<(), Error> {
    let group = hold.group();
    // A group of the same id may follow, which is to hear nothing of this one's runs.
    log.end_bulk(group).await;
    if !write_last_record(log, group).await {
        return Err(Error::new(Kind::Fenced, "remove group").group(group));
    }
    let path: PathBuf = log.with(|c| {
        c.cache.forget_group(group);
        folder(&c.options.dir, topic, partition)
    });
    // What was to take its place, and what had it before.
    remove_unused_dir(&log.rt, &beside(&path)).await?;
    remove_unused_dir(&log.rt, &former(&path)).await?;
    delete_folder(log, &path).await?;
    log.with(|c| {
        c.remove(group);
        c.compaction.forget(group);
    });
    Ok(())
}

/// Writes the last record of a group: from now on nothing of it counts. Fine if it is unknown.
pub(crate) async fn write_last_record(log: &Log, group: GroupId) -> bool {
    let flushed = log.with(|c| {
        let Some(state) = c.groups.get_mut(&group) else {
            return Some(None);
        };
        state.mark_removed();
        // Ahead of what waits for room: a release may wait for this group.
        c.queue_record(group);
        c.carry_barrier().map(Some)
    });
    log.wake.write.notify();
    match flushed {
        None => false,
        Some(None) => true,
        Some(Some(receiver)) => receiver.await.is_some(),
    }
}
