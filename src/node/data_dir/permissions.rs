//! A data directory is for its owner only. Its own mode decides, so the files in it keep theirs.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

const OWNER_ONLY: u32 = 0o700;
const STICKY: u32 = 0o1000;
/// What an unused directory may hold: a file system's own folder, and the node's certificates.
const UNUSED: [&str; 2] = ["lost+found", "security"];

/// Makes the directory, or takes an unused one, for its owner only. One that is in use stays as it is: a backup may
/// read it, or other files may live in it.
///
/// # Errors
/// The directory can't be made.
pub(crate) fn make_private(dir: &Path) -> io::Result<()> {
    if !dir.is_dir() {
        fs::create_dir_all(dir.parent().unwrap_or(dir))?;
        return DirBuilder::new()
            .recursive(true)
            .mode(OWNER_ONLY)
            .create(dir);
    }
    let is_spare = |entry: io::Result<fs::DirEntry>| {
        entry.is_ok_and(|entry| UNUSED.iter().any(|name| entry.file_name() == *name))
    };
    let is_unused = fs::read_dir(dir)?.all(is_spare);
    // A directory with the sticky bit, such as /tmp, is everybody's.
    if is_unused && dir.metadata()?.mode() & STICKY == 0 {
        // It fails for a volume of another owner. Then the warning stays.
        drop(fs::set_permissions(dir, Permissions::from_mode(OWNER_ONLY)));
    }
    Ok(())
}

/// A sentence if other users can get at the files.
pub(crate) fn openness(dir: &Path) -> Option<String> {
    let mode = dir.metadata().ok()?.mode() & 0o777;
    let shown = dir.display();
    (mode & 0o011 != 0).then(|| {
        format!("other users of this host can read the records in {shown} (mode {mode:o}): chmod 700 {shown}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(dir: &Path) -> u32 {
        dir.metadata().unwrap().mode() & 0o777
    }

    #[test]
    fn a_new_or_empty_directory_becomes_private_and_one_in_use_is_warned_of() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("parent/data");
        make_private(&dir).unwrap();
        assert_eq!((mode(&dir), openness(&dir)), (0o700, None));
        fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
        make_private(&dir).unwrap();
        assert_eq!(mode(&dir), 0o700);
        fs::write(dir.join("node.json"), "").unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
        make_private(&dir).unwrap();
        assert!(openness(&dir).unwrap().contains("(mode 755): chmod 700"));
    }
}
