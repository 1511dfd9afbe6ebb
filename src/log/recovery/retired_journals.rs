//! Journals that no core has any more, because the number of cores has changed.

use std::path::Path;

use corelog_rt::{BoxFuture, Runtime};

use crate::disk::folders::list;
use crate::{Error, JournalId};

/// Removes the folders of journals that the committed placement does not name. Only after the
/// placement is durable and every core's [`crate::Log::open`] returned, or before a scan.
pub fn retire<'a>(
    rt: &'a Runtime,
    dir: &'a Path,
    keep: &'a [JournalId],
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let journals = dir.join("journal");
        for entry in list(rt, &journals).await? {
            let name = entry.name.to_str().unwrap_or_default();
            let Ok(id) = u64::from_str_radix(name, 16) else {
                continue;
            };
            if !keep.contains(&JournalId(id)) {
                let path = journals.join(&entry.name);
                rt.remove_dir_all(&path)
                    .await
                    .map_err(|e| Error::io("remove journal", &path, e))?;
            }
        }
        Ok(())
    })
}
