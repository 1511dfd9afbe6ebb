//! The metadata's log, read at a start.

use corelog_base::{Entry, EntryKind, LogIndex};
use corelog_cluster::Image;

use super::deleted::{Deleted, deleted_by};

/// The metadata as the log holds it at a start.
pub(crate) struct Replay {
    pub(crate) image: Image,
    pub(crate) deleted: Deleted,
    /// The last entry in the image.
    pub(crate) applied: LogIndex,
    pub(crate) restored: Option<corelog_log::RestoredGroup>,
}

impl Replay {
    /// What the log has is corrupt.
    pub(crate) fn nothing_of(found: &corelog_log::RestoredGroup) -> Self {
        Self {
            image: Image::default(),
            deleted: Deleted::default(),
            applied: LogIndex(0),
            restored: Some(found.clone()),
        }
    }
}

/// Applies one entry of the metadata's log to an image.
pub(crate) fn apply_entry(
    image: &mut Image,
    deleted: &mut Deleted,
    entry: &Entry,
) -> Result<(), String> {
    if entry.kind != EntryKind::Metadata {
        return Ok(());
    }
    let records = corelog_cluster::decode(&entry.data)
        .map_err(|error| format!("metadata at index {}: {error}", entry.index))?;
    for record in &records {
        if let Some((id, name)) = deleted_by(record, image) {
            deleted.note(id, name);
        }
        // Replicas are started from the whole image.
        let _ = image.apply(record);
    }
    Ok(())
}
