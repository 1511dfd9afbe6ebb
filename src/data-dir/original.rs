//! Detects that the data directory is a copy, such as a restored backup.
//!
//! The directory has a *mark*: the empty file `original-INODE-BIRTH`, whose name has the file's own
//! inode number and birth time. A rename of the directory keeps both, and so does a snapshot of its
//! volume. A copy has the name, but another inode. A directory without a mark is an original.
//!
//! Each start replaces the mark. So a backup's mark is another file even where the restore writes
//! into the old directory, and skips or overwrites the files that are there.
//!
//! | a crash | leaves |
//! |---|---|
//! | before the new mark has its name | the old marks, and a file that the next start replaces |
//! | before the old marks are removed | both. A copy is then reported once more |

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use corelog_rt::Runtime;

/// The beginning of a mark's name.
const MARK_PREFIX: &str = "original-";
/// The name of a new mark until its identity is known.
const NEW_MARK_NAME: &str = "original.new";

/// The properties of a file that no copy of it has. The device's number is not among them, because
/// it may change at a reboot.
#[derive(Clone, Copy, Debug)]
pub struct FileIdentity {
    pub inode: u64,
    /// The time of the file's creation in nanoseconds since 1970, or 0 if that is unknown.
    pub birth_ns: u128,
}

impl FileIdentity {
    /// Reads the identity of a file on the real host. It blocks.
    pub fn read(path: &Path) -> io::Result<Self> {
        let metadata = std::fs::metadata(path)?;
        let birth = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Ok(Self { inode: metadata.ino(), birth_ns: birth.unwrap_or_default().as_nanos() })
    }

    /// Returns whether both belong to one file. The birth time decides where both have it, because
    /// file systems reuse inode numbers, and some assign them at each mount.
    fn is_same_file(self, other: Self) -> bool {
        if self.birth_ns == 0 || other.birth_ns == 0 {
            return self.inode == other.inode;
        }
        self.birth_ns == other.birth_ns
    }

    fn mark_name(self) -> String {
        format!("{MARK_PREFIX}{}-{}", self.inode, self.birth_ns)
    }

    /// Returns the identity in a mark's name, or `None` for the name of any other file.
    fn from_mark_name(name: &Path) -> Option<Self> {
        let (inode, birth_ns) = name.to_str()?.strip_prefix(MARK_PREFIX)?.split_once('-')?;
        Some(Self { inode: inode.parse().ok()?, birth_ns: birth_ns.parse().ok()? })
    }
}

/// The marks that a start has found in the data directory.
pub struct OriginalMarks {
    paths: Vec<PathBuf>,
    is_copy: bool,
}

impl OriginalMarks {
    /// Finds the marks in `dir`, and compares the name of each with its identity.
    ///
    /// # Errors
    /// If the directory can't be listed, or `identify` fails.
    pub async fn find(
        rt: &Runtime,
        dir: &Path,
        identify: impl AsyncFn(&Path) -> io::Result<FileIdentity>,
    ) -> io::Result<Self> {
        let mut marks = Self { paths: Vec::new(), is_copy: false };
        for entry in rt.read_dir(dir).await? {
            if let Some(named) = FileIdentity::from_mark_name(&entry.name) {
                let path = dir.join(entry.name);
                marks.is_copy |= !identify(&path).await?.is_same_file(named);
                marks.paths.push(path);
            }
        }
        Ok(marks)
    }

    /// Returns whether a mark was made in another directory.
    pub fn is_copy(&self) -> bool {
        self.is_copy
    }

    /// Durably replaces the marks with a new one. The directory is an original from then on, so the
    /// metadata must have the report of a copy.
    ///
    /// # Errors
    /// If a step fails. The directory keeps a mark if it had one.
    pub async fn replace(
        self,
        rt: &Runtime,
        dir: &Path,
        identify: impl AsyncFn(&Path) -> io::Result<FileIdentity>,
    ) -> io::Result<()> {
        let unnamed = dir.join(NEW_MARK_NAME);
        rt.write_small(&unnamed, Vec::new()).await?;
        let mark = dir.join(identify(&unnamed).await?.mark_name());
        rt.rename(&unnamed, &mark).await?;
        rt.sync_dir(dir).await?;

        for old in self.paths.iter().filter(|old| **old != mark) {
            rt.remove_file(old).await?;
            rt.sync_dir(dir).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;
    use std::time::Duration;

    use super::*;

    async fn identify(path: &Path) -> io::Result<FileIdentity> {
        FileIdentity::read(path)
    }

    async fn find(dir: &Path) -> OriginalMarks {
        OriginalMarks::find(&Runtime::housekeeping(), dir, identify).await.unwrap()
    }

    /// Does what a start does, and returns whether the directory was a copy.
    async fn start(dir: &Path) -> bool {
        let rt = &Runtime::housekeeping();
        let marks = find(dir).await;
        let is_copy = marks.is_copy();
        marks.replace(rt, dir, identify).await.unwrap();

        // Birth times advance with the kernel's tick.
        rt.sleep(Duration::from_millis(20)).await;
        is_copy
    }

    fn copy(from: &Path, to: &Path) {
        assert!(Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
    }

    #[tokio::test(flavor = "local")]
    async fn a_copy_is_noticed_until_its_mark_is_replaced() {
        let top = tempfile::tempdir().unwrap();
        let [data, renamed, backup] =
            ["data", "renamed", "backup"].map(|name| top.path().join(name));
        fs::create_dir(&data).unwrap();
        assert!(!start(&data).await, "without a mark");
        assert!(!start(&data).await, "restarted");

        fs::rename(&data, &renamed).unwrap();
        assert!(!start(&renamed).await, "renamed");

        copy(&renamed, &backup);
        copy(&backup, &data);
        assert!(find(&data).await.is_copy(), "a copy of a copy");
        assert!(start(&data).await, "killed before its report");
        assert!(!start(&data).await, "reported");

        assert!(!start(&renamed).await, "the original");
        copy(&backup, &renamed);
        assert!(start(&renamed).await, "restored over the files of the original");
        assert_eq!(fs::read_dir(&renamed).unwrap().count(), 1);
    }

    #[test]
    fn the_inode_number_decides_only_without_a_birth_time() {
        for (named, found, is_same) in [
            ((7, 100), (7, 200), false),
            ((7, 100), (8, 100), true),
            ((7, 0), (7, 0), true),
            ((7, 0), (8, 0), false),
            ((7, 100), (7, 0), true),
            ((7, 0), (8, 100), false),
        ] {
            let [named, found] =
                [named, found].map(|(inode, birth_ns)| FileIdentity { inode, birth_ns });
            assert_eq!(named.is_same_file(found), is_same, "{named:?} {found:?}");
        }
    }
}
