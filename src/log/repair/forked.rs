//! The mark of a *forked* log: one that a restored copy of the directory may have continued as its only voter.
//!
//! The true log has gone on from the same point, perhaps in the same term. So equal indexes, offsets and terms say nothing
//! about its records. The mark is an empty folder in the log's folder, and goes along when the log is set aside.

use std::path::Path;

use corelog_rt::Runtime;

use crate::Error;
use crate::disk::folders::{list, make_folder, remove_folder};

const MARK: &str = "forked";

pub(crate) async fn mark(rt: &Runtime, folder: &Path) -> Result<(), Error> {
    make_folder(rt, folder).await?;
    make_folder(rt, &folder.join(MARK)).await
}

pub(crate) async fn is_marked(rt: &Runtime, folder: &Path) -> Result<bool, Error> {
    Ok(list(rt, folder)
        .await?
        .iter()
        .any(|entry| entry.name == Path::new(MARK)))
}

/// Removes the mark from the log in `dir` durably, if it has one.
pub(crate) async fn unmark(rt: &Runtime, dir: &Path) -> Result<(), Error> {
    if is_marked(rt, dir).await? {
        remove_folder(rt, &dir.join(MARK)).await?;
    }
    Ok(())
}
