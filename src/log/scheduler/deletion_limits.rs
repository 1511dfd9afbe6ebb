//! Limits the paced deletion of the files in removed directories.

use corelog_rt::Credits;

/// The divisor of a core's limit on open segments that gives its limit on open files of removed
/// directories.
///
/// Files beyond that limit are freed at full speed.
const OPEN_FILES_DIVISOR: u32 = 4;

/// One core's limits on freeing the files of removed directories. Clones share the limits.
#[derive(Clone)]
pub(crate) struct DirDeletionLimits {
    /// One credit per unlinked file that may stay open until it is truncated.
    pub open_files: Credits,
    /// The single permit to free a directory's files. It leaves retention and compaction their
    /// share of the disk's budget.
    pub turn: Credits,
}

impl DirDeletionLimits {
    pub(crate) fn new(segment_files_max: u32) -> Self {
        Self {
            open_files: Credits::new(segment_files_max.div_ceil(OPEN_FILES_DIVISOR).into()),
            turn: Credits::new(1),
        }
    }
}
