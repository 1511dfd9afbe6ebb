//! Lists, creates and removes folders. Each change of a name is durable when the call returns.

use std::io;
use std::path::Path;

use corelog_rt::{DirEntry, Runtime};

use crate::Error;

/// The folder's entries; none if it does not exist.
pub(crate) async fn list(rt: &Runtime, path: &Path) -> Result<Vec<DirEntry>, Error> {
    match rt.read_dir(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other.map_err(|e| Error::io("list folder", path, e)),
    }
}

/// Creates a folder and makes its name, and its parents' names, durable.
pub(crate) async fn make_folder(rt: &Runtime, path: &Path) -> Result<(), Error> {
    let created = match rt.create_dir_all(path).await {
        // The node removes empty topic folders every few seconds, and may have hit the one that was just made.
        Err(error) if error.kind() == io::ErrorKind::NotFound => rt.create_dir_all(path).await,
        other => other,
    };
    created.map_err(|e| Error::io("create folder", path, e))?;
    // The data directory and the two levels below it.
    for parent in path.ancestors().skip(1).take(3) {
        // Where a relative path begins.
        let parent = if parent.as_os_str().is_empty() {
            Path::new(".")
        } else {
            parent
        };
        rt.sync_dir(parent)
            .await
            .map_err(|e| Error::io("flush folder", parent, e))?;
    }
    Ok(())
}

/// Removes a folder with all that it holds.
pub(crate) async fn remove_folder(rt: &Runtime, path: &Path) -> Result<(), Error> {
    rt.remove_dir_all(path)
        .await
        .map_err(|e| Error::io("remove folder", path, e))?;
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    match rt.sync_dir(parent).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::io("flush folder", parent, error))
        }
        _ => Ok(()),
    }
}

pub(crate) async fn flush_name(rt: &Runtime, folder: &Path) -> Result<(), Error> {
    match folder.parent() {
        Some(topic) => {
            let flushed = rt.sync_dir(topic).await;
            flushed.map_err(|e| Error::io("flush topic folder", topic, e))
        }
        None => Ok(()),
    }
}

/// Removes the directory of a log that is not in use, without flushing its parent.
pub(crate) async fn remove_unused_dir(rt: &Runtime, folder: &Path) -> Result<(), Error> {
    let removed = rt.remove_dir_all(folder).await;
    removed.map_err(|e| Error::io("remove what was left", folder, e))
}
