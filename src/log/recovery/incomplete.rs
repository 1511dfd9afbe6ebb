//! The directory `incomplete`, which marks a journal that was opened after an incomplete scan.
//!
//! Such a scan may have missed whole groups: see [`crate::RecoveryScan::is_incomplete`]. Only the
//! metadata lists these groups, and a start may wait long for the metadata.
//!
//! Meanwhile the evidence of the loss may disappear: a corrupt frame is released, or a change in
//! the number of cores replaces all journals. After a crash, the next start would treat a missing
//! replica as a new one, and let it vote. So the mark makes each scan incomplete, until the missing
//! groups are created.
//!
//! The mark is made before a file is released or a placement is committed. Each core removes its
//! mark once its replicas have started and their group records are flushed.

use std::path::Path;

use corelog_rt::Runtime;

use crate::Error;
use crate::disk::dirs::create_dir_durably;
use crate::space_monitor::wait_for_space;

/// The name of the empty directory that marks a journal as opened after an incomplete scan.
pub(crate) const INCOMPLETE_MARK: &str = "incomplete";
/// The disk space that the mark needs: one block for its directory.
const MARK_BYTES: u64 = 4096;

/// Durably marks a journal as opened after an incomplete scan. Waits for space while the disk is
/// full.
pub(super) async fn mark_incomplete(rt: &Runtime, journal_dir: &Path) -> Result<(), Error> {
    while let Err(error) = create_dir_durably(rt, &journal_dir.join(INCOMPLETE_MARK)).await {
        wait_for_space(rt, journal_dir, MARK_BYTES, error).await?;
    }
    Ok(())
}
