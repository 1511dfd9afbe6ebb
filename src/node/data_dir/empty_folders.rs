//! Removes the folder of a topic once this node has none of its partitions.
//!
//! Each core removes the folders of its own partitions, and none knows when it has removed the last one. So one task
//! looks for all of them. It can never remove data, because the kernel only removes a folder that is empty.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::blocking::on_disk;

const SWEEP_EVERY: Duration = Duration::from_secs(5);

/// Runs until the process ends.
pub(crate) async fn remove_empty_topic_folders(data: PathBuf) {
    let mut empty = BTreeSet::new();
    loop {
        tokio::time::sleep(SWEEP_EVERY).await;
        let topics = data.join("topics");
        empty = on_disk(move || sweep(&topics, &empty)).await;
    }
}

/// Removes the folders that are empty, and were so `before`. Gives the other empty ones: a core may have just made
/// them for a new partition. A folder that can't be read or removed does no harm, and is tried again.
fn sweep(topics: &Path, before: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let folders = fs::read_dir(topics).into_iter().flatten().flatten();
    let is_empty = |path: &PathBuf| fs::read_dir(path).is_ok_and(|mut all| all.next().is_none());
    let mut empty: BTreeSet<PathBuf> = folders.map(|entry| entry.path()).filter(is_empty).collect();
    empty.retain(|path| !before.contains(path) || remove(path).is_err());
    empty
}

/// A core flushes this folder after it has removed a partition, and takes a missing folder for a flushed one.
fn remove(folder: &Path) -> std::io::Result<()> {
    File::open(folder)?.sync_all()?;
    fs::remove_dir(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_that_stays_empty_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        for name in ["deleted", "new", "used/0"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        let empty = sweep(dir.path(), &BTreeSet::new());
        assert_eq!(empty, [path("deleted"), path("new")].into());
        fs::create_dir(path("new/0")).unwrap();
        assert_eq!(sweep(dir.path(), &empty), BTreeSet::new());
        let left = ["deleted", "new/0", "used/0"].map(|name| path(name).exists());
        assert_eq!(left, [false, true, true]);
    }
}
