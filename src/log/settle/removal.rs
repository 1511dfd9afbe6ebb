//! Removes a group: first its last record in the journal, then its files.

use std::path::{Path, PathBuf};

use corelog_base::{GroupId, PartitionIndex, TopicId};

use super::deletion::delete_folder;
use crate::disk::layout::{beside, folder, former};
use crate::state::holds::Hold;
use crate::{Error, Kind, Log};

impl Log {
    /// After the deletion committed, or a quorum has confirmed the records: drops the entries and unlinks the folder. Fine if the group is
    /// unknown. Idempotent, and called again at boot for deletions that were cut short.
    ///
    /// # Errors
    /// `Io` if the folder cannot be removed.
    pub async fn remove_group(
        &self,
        group: GroupId,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        let hold = self.hold(group).await;
        let removed = self.remove_held(&hold, topic, partition).await;
        self.release_hold(hold);
        self.wake.release.notify();
        removed
    }

    /// The last record stays live until the folder is gone for good.
    pub(crate) async fn remove_held(
        &self,
        hold: &Hold,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        let group = hold.group();
        // A group of the same id may follow, which is to hear nothing of this one's runs.
        self.end_bulk(group).await;
        if !self.write_last_record(group).await {
            return Err(Error::new(Kind::Fenced, "remove group").group(group));
        }
        let path: PathBuf = self.with(|c| {
            c.cache.forget_group(group);
            folder(&c.options.dir, topic, partition)
        });
        // What was to take its place, and what had it before.
        self.clear(&beside(&path)).await?;
        self.clear(&former(&path)).await?;
        delete_folder(self, &path).await?;
        self.with(|c| {
            c.remove(group);
            c.compaction.forget(group);
        });
        Ok(())
    }

    /// Writes the last record of a group: from now on nothing of it counts. Fine if it is unknown.
    pub(crate) async fn write_last_record(&self, group: GroupId) -> bool {
        let flushed = self.with(|c| {
            let Some(state) = c.groups.get_mut(&group) else {
                return Some(None);
            };
            state.removed = true;
            // Ahead of what waits for room: a release may wait for this group.
            c.queue_record(group);
            c.carry_barrier().map(Some)
        });
        self.wake.write.notify();
        match flushed {
            None => false,
            Some(None) => true,
            Some(Some(receiver)) => receiver.await.is_some(),
        }
    }

    /// Removes a file that nothing names any more. The next start does it if this cannot.
    pub(crate) async fn unlink(&self, path: &Path) {
        if let Err(error) = self.rt.remove_file(path).await
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!("remove {}: {error}", path.display());
        }
    }

    /// Removes what was written for a log that did not begin.
    pub(crate) async fn clear(&self, folder: &Path) -> Result<(), Error> {
        let removed = self.rt.remove_dir_all(folder).await;
        removed.map_err(|e| Error::io("remove what was left", folder, e))
    }
}
