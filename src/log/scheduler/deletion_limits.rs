//! Bounds the deletion of removed folders.

use corelog_rt::Credits;

/// Removed folders keep one file open for this many that the core may keep open for reading.
const OPEN_FILES_DIVISOR: u32 = 4;

/// The limits of one core on the files of removed folders. Clones share them.
#[derive(Clone)]
pub(crate) struct FolderDeletionLimits {
    pub open_files: Credits,
    /// One folder is freed at a time, so retention and compaction keep their share of the budget.
    pub turn: Credits,
}

impl FolderDeletionLimits {
    pub(crate) fn new(segment_files_max: u32) -> Self {
        Self {
            open_files: Credits::new(segment_files_max.div_ceil(OPEN_FILES_DIVISOR).into()),
            turn: Credits::new(1),
        }
    }
}
