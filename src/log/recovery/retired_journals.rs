//! Removes the journals that no core uses after the number of cores has changed.

use std::path::Path;

use corelog_rt::{BoxFuture, Runtime};

use crate::disk::dirs::list_dir;
use crate::{Error, JournalId};

/// Removes the directory of every journal that is not in `keep`, the committed placement.
///
/// Call this before a scan, or after the placement is durable and every core's [`crate::Log::open`]
/// has returned.
pub fn remove_retired_journals<'a>(
    rt: &'a Runtime,
    data_dir: &'a Path,
    keep: &'a [JournalId],
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let journals_dir = data_dir.join("journal");
        for entry in list_dir(rt, &journals_dir).await? {
            let name = entry.name.to_str().unwrap_or_default();
            let Ok(id) = u64::from_str_radix(name, 16) else {
                continue;
            };

            if !keep.contains(&JournalId(id)) {
                let path = journals_dir.join(&entry.name);
                rt.remove_dir_all(&path)
                    .await
                    .map_err(|e| Error::io("remove journal", &path, e))?;
            }
        }
        Ok(())
    })
}
