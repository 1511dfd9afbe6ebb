//! Root reads and writes another user's files only as that user.
//!
//! So a link, a path or a config provider that the user has put there leads to nothing that the user could not read or
//! write anyway. And what root writes belongs to the user.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use corelog_tls::authority::Directory;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use super::common::Failure;

/// The group `nogroup`.
const NO_GROUP: u32 = 65534;
/// As in Linux.
const LINKS_MAX: usize = 40;

/// As whom files are used. The default is the user of this process.
#[derive(Default)]
pub struct Owner(Option<Foreign>);

struct Foreign {
    user: u32,
    group: u32,
    /// What the user owns.
    path: PathBuf,
}

impl Owner {
    /// Who can write or replace this file. The user who has typed `sudo` is the caller, and no other user.
    pub fn of_file(path: &Path) -> Self {
        let is_open = ["/dev/stdin", "/dev/fd", "/proc/self/fd"]
            .iter()
            .any(|start| path.starts_with(start));
        let caller = std::env::var("SUDO_UID")
            .ok()
            .and_then(|id| id.parse().ok());
        Self(foreign(path, caller).filter(|_| !is_open))
    }

    /// Who can replace the files of a security directory.
    pub fn of_directory(dir: &Directory) -> Self {
        let places = [dir.path().join("LOCK"), dir.authority_key()];
        Self(places.iter().find_map(|path| foreign(path, None)))
    }

    pub(crate) fn is_foreign(&self) -> bool {
        self.0.is_some()
    }

    /// A node that root runs writes keys that the owner of their folder can't read. They are not given to that user
    /// unasked, because they open the cluster.
    pub(crate) fn warn_of_roots_keys(&self, dir: &Directory) {
        let key = dir.node_key_store().symlink_metadata();
        if let Some(Foreign { user, .. }) = &self.0
            && key.is_ok_and(|key| key.uid() == 0)
        {
            let folder = dir.files();
            // Nobody is left to tell if this fails.
            let _ = writeln!(
                io::stderr(),
                "warning: root reads {folder:?} as user {user}, who can't read the node's key. If root runs the \
                 node: chown -R root {folder:?}"
            );
        }
    }

    pub(crate) fn or(self, other: Self) -> Self {
        Self(self.0.or(other.0))
    }

    /// Does `work` as the owner. So do the threads that it starts.
    ///
    /// # Errors
    /// Those of `work`, or the owner's identity was refused.
    pub fn act<O: Send>(
        &self,
        work: impl FnOnce() -> Result<O, Failure> + Send,
    ) -> Result<O, Failure> {
        let Some(Foreign { user, group, path }) = &self.0 else {
            return work();
        };
        let who = format!("user {user}, who owns {}", path.display());
        let groups: Vec<Gid> = groups_of(*user).unwrap_or_default();
        // `chown USER DIR` leaves root's group, which may read files that the owner may not.
        let group = Gid::from_raw(if *group == 0 { NO_GROUP } else { *group });
        let user = Uid::from_raw(*user);
        // Linux keeps the identity per thread, and this one ends with the work.
        let as_owner = || {
            set_thread_groups(&groups)
                .and_then(|()| set_thread_res_gid(group, group, group))
                .and_then(|()| set_thread_res_uid(user, user, user))
                .map_err(|e| Failure::refused(format!("act as {who}: {e}")))?;
            work().map_err(|failure| {
                if failure.message.contains("Permission denied") {
                    Failure {
                        hint: Some(format!("Root acts here as {who}.")),
                        ..failure
                    }
                } else {
                    failure
                }
            })
        };
        let done = std::thread::scope(|scope| scope.spawn(as_owner).join());
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// The first other user who owns the file's folder, the file, or those behind its links. None unless this process is
/// root's. The folder comes first, because its owner can swap the file between two looks.
fn foreign(path: &Path, caller: Option<u32>) -> Option<Foreign> {
    let first = std::path::absolute(path)
        .ok()
        .filter(|_| geteuid().is_root());
    let next = |path: &PathBuf| Some(path.parent()?.join(path.read_link().ok()?));
    std::iter::successors(first, next)
        .take(LINKS_MAX)
        .find_map(|path| {
            let folder = path.parent()?;
            let looks = [
                (folder, folder.symlink_metadata()),
                (folder, folder.metadata()),
                (&*path, path.symlink_metadata()),
            ];
            looks.into_iter().find_map(|(path, found)| {
                let (user, group) = found.map(|found| (found.uid(), found.gid())).ok()?;
                (user != 0 && Some(user) != caller).then(|| Foreign {
                    user,
                    group,
                    path: path.to_owned(),
                })
            })
        })
}

/// The groups of a local user. A service often reads its settings or its key store by one of them.
fn groups_of(user: u32) -> Option<Vec<Gid>> {
    let users = fs::read_to_string("/etc/passwd").ok()?;
    let (name, primary) =
        users
            .lines()
            .find_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
                [name, _, id, group, ..] if id.parse() == Ok(user) => Some((name, group)),
                _ => None,
            })?;
    let groups = fs::read_to_string("/etc/group").ok()?;
    let others = groups
        .lines()
        .filter_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
            [_, _, id, members] if members.split(',').any(|one| one == name) => Some(id),
            _ => None,
        });
    Some(
        others
            .chain([primary])
            .flat_map(str::parse)
            .map(Gid::from_raw)
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use rustix::process::getegid;

    use super::*;

    #[test]
    fn only_root_becomes_the_owner_and_never_keeps_its_group() {
        let identity = || (geteuid().as_raw(), getegid().as_raw());
        let dir = tempfile::tempdir().unwrap();
        let own = identity();
        let inside = || {
            Owner::of_directory(&Directory::at(dir.path()))
                .act(|| Ok(identity()))
                .ok()
                .unwrap()
        };
        assert_eq!(inside(), own);
        if geteuid().is_root() {
            for (group, expected) in [(54322, 54322), (0, NO_GROUP)] {
                std::os::unix::fs::chown(dir.path(), Some(54321), Some(group)).unwrap();
                assert_eq!(inside(), (54321, expected));
            }
        } else {
            // Past the capture of `cargo test`. The gate fails for this word.
            let line = b"\nbecoming the owner of a directory: SKIPPED: needs root\n";
            io::stderr().write_all(line).unwrap();
        }
        assert_eq!(identity(), own);
    }
}
