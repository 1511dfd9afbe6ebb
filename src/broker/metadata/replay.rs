//! Replays the metadata log at startup.

use corelog_base::{EntryKind, LogEntry, LogIndex};
use corelog_cluster::MetadataImage;

use super::deleted::{DeletedTopics, topic_deleted_by};

/// The metadata that results from replaying the local log at startup.
pub(crate) struct ReplayedMetadata {
    pub(crate) image: MetadataImage,
    pub(crate) deleted: DeletedTopics,
    /// The index of the last entry that the image includes.
    pub(crate) applied_index: LogIndex,
    /// The metadata log as the startup scan found it, or `None` if there is none.
    pub(crate) restored: Option<corelog_log::RestoredGroup>,
}

impl ReplayedMetadata {
    /// Returns empty metadata for a log that is corrupt and can't be replayed.
    pub(crate) fn from_corrupt_log(restored: &corelog_log::RestoredGroup) -> Self {
        Self {
            image: MetadataImage::default(),
            deleted: DeletedTopics::default(),
            applied_index: LogIndex(0),
            restored: Some(restored.clone()),
        }
    }
}

/// Applies one entry of the metadata log to `image`, and records the topics that it deletes.
///
/// # Errors
/// If the entry can't be decoded.
pub(crate) fn apply_entry(
    image: &mut MetadataImage,
    deleted: &mut DeletedTopics,
    entry: &LogEntry,
) -> Result<(), String> {
    if entry.kind != EntryKind::Metadata {
        return Ok(());
    }

    let records = corelog_cluster::decode(&entry.data)
        .map_err(|error| format!("metadata at index {}: {error}", entry.index))?;
    for record in &records {
        if let Some((id, name)) = topic_deleted_by(record, image) {
            deleted.record_topic(id, name);
        }
        // The returned change is ignored, because replicas start from the final image.
        let _ = image.apply(record);
    }

    Ok(())
}
