//! `sudo corelog security init` in a directory of the node's user: the node must be able to read and replace the files.
//!
//! Root takes on the owner's identity, and does not give files away afterwards. So a link that the owner has put into
//! the directory leads to nothing that the owner could not read or write anyway.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

/// The group `nogroup`.
const NO_GROUP: u32 = 65534;

/// Does `work` as the owner of `dir`, if that exists, is another user's, and this process is root's.
///
/// # Errors
/// Those of `work`, or the owner's identity was refused.
pub(super) fn as_owner_of<O: Send>(
    dir: &Path,
    work: impl FnOnce() -> Result<O, String> + Send,
) -> Result<O, String> {
    let foreign = dir.metadata().ok();
    let Some(found) = foreign.filter(|found| geteuid().is_root() && found.uid() != 0) else {
        return work();
    };
    // `chown USER DIR` leaves root's group, which may read files that the owner may not.
    let group = match found.gid() {
        0 => NO_GROUP,
        group => group,
    };
    let (user, group) = (Uid::from_raw(found.uid()), Gid::from_raw(group));
    // Linux keeps the identity per thread, and this one ends with the work.
    let as_owner = || {
        let (shown, owner) = (dir.display(), found.uid());
        set_thread_groups(&[])
            .and_then(|()| set_thread_res_gid(group, group, group))
            .and_then(|()| set_thread_res_uid(user, user, user))
            .map_err(|e| format!("act as user {owner}, who owns {shown}: {e}"))?;
        work()
    };
    let done = std::thread::scope(|scope| scope.spawn(as_owner).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use rustix::process::getegid;

    use super::*;

    #[test]
    fn only_root_becomes_the_owner_and_never_keeps_its_group() {
        let identity = || (geteuid().as_raw(), getegid().as_raw());
        let (dir, own) = (tempfile::tempdir().unwrap(), identity());
        let inside = || as_owner_of(dir.path(), || Ok(identity())).unwrap();
        assert_eq!(inside(), own);
        if geteuid().is_root() {
            for (group, expected) in [(54322, 54322), (0, NO_GROUP)] {
                std::os::unix::fs::chown(dir.path(), Some(54321), Some(group)).unwrap();
                assert_eq!(inside(), (54321, expected));
            }
        } else {
            // Past the capture of `cargo test`. The gate fails for this word.
            let line = b"\nbecoming the owner of a directory: SKIPPED: needs root\n";
            std::io::Write::write_all(&mut std::io::stderr(), line).unwrap();
        }
        assert_eq!(identity(), own);
    }
}
