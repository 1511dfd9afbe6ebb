//! Removes a topic's directory once this node has none of its partitions.
//!
//! Each core removes the directories of its own partitions, but can't detect that it has removed
//! the topic's last one. So one task sweeps on behalf of all cores. It can never delete data,
//! because the kernel only removes an empty directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::blocking::run_blocking;

/// The time between two scans for empty topic directories.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Periodically removes the empty directories in `topics/`. Never returns.
pub async fn remove_empty_topic_dirs(data_dir: PathBuf) {
    let mut empty = BTreeSet::new();
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let topics_dir = data_dir.join("topics");
        empty = run_blocking(move || sweep_empty_dirs(&topics_dir, &empty)).await;
    }
}

/// Removes the subdirectories that are empty now and were empty at the previous sweep.
///
/// Returns the other empty ones, which a core may have just created for a new partition. A
/// directory that can't be read or removed does no harm, and is retried by the next sweep.
fn sweep_empty_dirs(topics_dir: &Path, previously_empty: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(topics_dir).into_iter().flatten().flatten();
    let is_empty =
        |path: &PathBuf| fs::read_dir(path).is_ok_and(|mut children| children.next().is_none());
    let mut empty: BTreeSet<PathBuf> = entries.map(|entry| entry.path()).filter(is_empty).collect();
    empty.retain(|path| !previously_empty.contains(path) || sync_and_remove_dir(path).is_err());
    empty
}

/// Syncs an empty topic directory and removes it.
///
/// The sync is needed because a core syncs this directory after it has removed a partition, and
/// treats a missing directory as synced.
fn sync_and_remove_dir(dir: &Path) -> std::io::Result<()> {
    File::open(dir)?.sync_all()?;
    fs::remove_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_that_stays_empty_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        for name in ["deleted", "new", "used/0"] {
            fs::create_dir_all(path(name)).unwrap();
        }

        let empty = sweep_empty_dirs(dir.path(), &BTreeSet::new());
        assert_eq!(empty, [path("deleted"), path("new")].into());

        fs::create_dir(path("new/0")).unwrap();
        assert_eq!(sweep_empty_dirs(dir.path(), &empty), BTreeSet::new());
        let exists = ["deleted", "new/0", "used/0"].map(|name| path(name).exists());
        assert_eq!(exists, [false, true, true]);
    }
}
