//! The mark of a *forked* log: one that a restored copy of the directory may have continued as its only voter.
//!
//! The true log has gone on from the same point, perhaps in the same term. So equal indexes, offsets and terms say nothing
//! about its records. The mark is an empty folder in the log's folder, and goes along when the log is set aside.

use std::path::{Path, PathBuf};

use corelog_base::{PartitionIndex, TopicId};
use corelog_rt::Runtime;

use crate::disk::folders::{list, make_folder, remove_folder};
use crate::disk::layout::folder;
use crate::{Error, Log};

const MARK: &str = "forked";

impl Log {
    /// Durable when it returns.
    ///
    /// # Errors
    /// `Io` or `DiskFull`.
    pub async fn mark_forked(
        &self,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        mark(&self.rt, &self.partition_folder(topic, partition)).await
    }

    /// # Errors
    /// `Io`.
    pub async fn is_forked(
        &self,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<bool, Error> {
        is_marked(&self.rt, &self.partition_folder(topic, partition)).await
    }

    /// An operator has made this log the true one.
    ///
    /// # Errors
    /// `Io`.
    pub async fn unmark_forked(
        &self,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        let folder = self.partition_folder(topic, partition);
        if is_marked(&self.rt, &folder).await? {
            remove_folder(&self.rt, &folder.join(MARK)).await
        } else {
            Ok(())
        }
    }

    fn partition_folder(&self, topic: TopicId, partition: PartitionIndex) -> PathBuf {
        self.with(|c| folder(&c.options.dir, topic, partition))
    }
}

pub(super) async fn mark(rt: &Runtime, folder: &Path) -> Result<(), Error> {
    make_folder(rt, folder).await?;
    make_folder(rt, &folder.join(MARK)).await
}

pub(super) async fn is_marked(rt: &Runtime, folder: &Path) -> Result<bool, Error> {
    Ok(list(rt, folder)
        .await?
        .iter()
        .any(|entry| entry.name == Path::new(MARK)))
}
