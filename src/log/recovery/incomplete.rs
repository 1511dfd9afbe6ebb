//! The folder `incomplete`, which marks a journal that was opened after an incomplete scan.
//!
//! Such a scan may have missed whole groups: see [`crate::Scan::is_incomplete`]. Only the metadata
//! lists these groups, and a start may wait long for the metadata.
//!
//! Meanwhile the evidence of the loss may go: a corrupt frame is released, or another number of cores
//! replaces all journals. After a kill, the next start would take a missing replica for a new one,
//! and let it vote. So the mark makes each scan incomplete, until the missing groups are created.

use std::path::Path;

use corelog_rt::Runtime;

use crate::Error;
use crate::disk::folders::make_folder;
use crate::space_monitor::wait_for_space;

/// The name of the mark, an empty folder in the journal's folder.
pub(crate) const MARK: &str = "incomplete";
/// A folder takes one block.
const MARK_BYTES: u64 = 4096;

/// Marks a journal durably. Waits for space while the disk is full.
pub(super) async fn mark(rt: &Runtime, journal_folder: &Path) -> Result<(), Error> {
    while let Err(error) = make_folder(rt, &journal_folder.join(MARK)).await {
        wait_for_space(rt, journal_folder, MARK_BYTES, error).await?;
    }
    Ok(())
}
