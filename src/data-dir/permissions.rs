//! Restricts the data directory to its owner. The directory's mode is enough for that, so the files
//! in it keep theirs.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

use corelog_node_error::Error;
use rustix::process::{getegid, geteuid};

const MODE_OWNER_ONLY: u32 = 0o700;
const MODE_STICKY: u32 = 0o1000;
/// The mode bits that let the group or other users enter a directory.
const MODE_SEARCH_BY_OTHERS: u32 = 0o011;
/// The entries that a data directory may hold and still count as unused: the file system's own
/// directory, and the node's certificates.
const UNUSED_DIR_ENTRIES: [&str; 2] = ["lost+found", "security"];

/// Creates `dir` with mode 700, or sets that mode if `dir` exists and is unused.
///
/// A directory that is in use keeps its mode: a backup may read it, or it may hold other files.
///
/// # Errors
/// If the directory can't be created or listed.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    if !dir.is_dir() {
        fs::create_dir_all(dir.parent().unwrap_or(dir))?;
        return DirBuilder::new().recursive(true).mode(MODE_OWNER_ONLY).create(dir);
    }

    let is_ignorable = |entry: io::Result<fs::DirEntry>| {
        entry.is_ok_and(|entry| UNUSED_DIR_ENTRIES.iter().any(|name| entry.file_name() == *name))
    };
    let is_unused = fs::read_dir(dir)?.all(is_ignorable);
    // A directory with the sticky bit, such as /tmp, is shared by all users.
    if is_unused && dir.metadata()?.mode() & MODE_STICKY == 0 {
        // This fails for a volume of another owner. The node then only warns about the mode.
        drop(fs::set_permissions(dir, Permissions::from_mode(MODE_OWNER_ONLY)));
    }

    Ok(())
}

/// Adds the full path, the user and the remedy to `error`, if its cause is that this process may
/// not write to the data directory `dir`.
pub fn advise_on_access(error: Error, dir: &Path) -> Error {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let path = dir.display();
    let user = format!("{}:{}", geteuid().as_raw(), getegid().as_raw());

    if error.is_caused_by(|cause| cause.kind() == io::ErrorKind::PermissionDenied) {
        error.hint(format!(
            ". The node runs as user {user}, who must be able to reach and write {path}: as root, run \
             `mkdir -p {path} && chown -R {user} {path}`, or name another --data DIR. For a container, \
             run `chown -R {user}` on the host's directory that is mounted there"
        ))
    } else if error.is_caused_by(|cause| cause.kind() == io::ErrorKind::ReadOnlyFilesystem) {
        error.hint(format!(". Mount a writable volume at {path}, or name another --data DIR"))
    } else {
        error
    }
}

/// Returns a warning if other users can access the files in `dir`.
///
/// Each start runs this check. A file with a key or a password gets a separate warning if every
/// user can read it.
pub fn permissions_warning(dir: &Path) -> Option<String> {
    let mode = dir.metadata().ok()?.mode() & 0o777;
    let path = dir.display();
    (mode & MODE_SEARCH_BY_OTHERS != 0).then(|| {
        format!("other users of this host can read the records in {path} (mode {mode:o}): chmod 700 {path}")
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

        create_private_dir(&dir).unwrap();
        assert_eq!((mode(&dir), permissions_warning(&dir)), (0o700, None));

        fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
        create_private_dir(&dir).unwrap();
        assert_eq!(mode(&dir), 0o700);

        fs::write(dir.join("node.json"), "").unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
        create_private_dir(&dir).unwrap();
        assert!(permissions_warning(&dir).unwrap().contains("(mode 755): chmod 700"));
    }
}
