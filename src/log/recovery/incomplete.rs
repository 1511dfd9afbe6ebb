//! The mark of a journal that was opened after an incomplete scan: see [`crate::Scan::is_incomplete`].
//!
//! Only the metadata can say which groups such a scan has missed, and a start may wait long for it.
//! Meanwhile the evidence of the loss may go: a corrupt frame is released, or another number of cores
//! replaces all journals. After a kill, the next start would take a missing replica for a new one,
//! and let it vote. So the mark makes each scan incomplete, until the missing groups are created.
//! It is an empty folder in the journal's folder.

use std::path::Path;

use corelog_rt::Runtime;

use crate::disk::folders::{make_folder, remove_folder};
use crate::space_monitor::wait_for_space;
use crate::{Error, Log};

pub(super) const MARK: &str = "incomplete";
/// A folder takes one block.
const MARK_BYTES: u64 = 4096;

impl Log {
    /// Ends the mark of this core's journal. The caller has created each group that this core
    /// lacked, as corrupt or with lost state. The mark stays if their records can't be flushed.
    ///
    /// # Errors
    /// `Io` or `DiskFull`.
    pub async fn unmark_incomplete(&self) -> Result<(), Error> {
        if !self.flush().await {
            return Ok(());
        }
        let mark = self.with(|c| c.journal.dir().join(MARK));
        remove_folder(&self.rt, &mark).await
    }
}

/// Durable when it returns. A full disk is waited out.
pub(super) async fn mark(rt: &Runtime, journal_folder: &Path) -> Result<(), Error> {
    while let Err(error) = make_folder(rt, &journal_folder.join(MARK)).await {
        wait_for_space(rt, journal_folder, MARK_BYTES, error).await?;
    }
    Ok(())
}
