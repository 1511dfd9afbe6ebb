//! The folders that `tuning/corelog.service` keeps from the node. The kernel's errors don't name the unit.

use std::path::Path;

const TEMPORARY: &[&str] = &["/tmp", "/var/tmp"];

/// Folders, the error that the unit causes in them, and the rest of a sentence about that.
const RULES: [(&[&str], &str, &str); 3] = [
    (
        &["/home", "/root", "/run/user"],
        "Permission denied",
        "hides home directories. Use a folder such as /srv/corelog, or let the service's user in and set \
         ProtectHome=no",
    ),
    (
        &["/usr", "/etc", "/boot"],
        "Read-only file system",
        "protects the system's folders (ProtectSystem). Use a folder such as /srv/corelog, or set \
         ReadWritePaths=FOLDER",
    ),
    (
        TEMPORARY,
        "No such file",
        "has temporary folders of its own. Move the file to /etc/corelog, or set PrivateTmp=no",
    ),
];

/// How the process was started.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Started {
    AsService,
    Directly,
}

impl Started {
    pub(super) fn of_process() -> Self {
        std::env::var_os("NOTIFY_SOCKET").map_or(Self::Directly, |_| Self::AsService)
    }
}

/// What to do, if the systemd unit explains why a start has failed with these words. It reads the words, so that it
/// covers every setting that names a file.
pub fn sandbox_hint(failure: &str) -> Option<String> {
    hint(failure).filter(|_| Started::of_process() == Started::AsService)
}

/// Warns of a data directory that systemd deletes with the service's temporary folders.
pub(crate) fn warn_of_private_tmp(data: &Path) {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    if is_private_tmp(data, &mounts) {
        tracing::warn!(
            "systemd deletes {} with all records when the service stops (PrivateTmp): use a folder such as \
             /var/lib/corelog",
            data.display()
        );
    }
}

fn is_private_tmp(data: &Path, mounts: &str) -> bool {
    is_within(data, TEMPORARY) && mounts.contains("/systemd-private-")
}

fn hint(failure: &str) -> Option<String> {
    let (.., advice) = RULES.iter().find(|(folders, error, _)| {
        let lines = failure.lines().filter(|line| line.contains(error));
        let mut words = lines.flat_map(|line| line.split([' ', ':', '=']));
        words.any(|word| is_within(Path::new(word), folders))
    })?;
    Some(format!(
        "corelog's systemd unit {advice} with `systemctl edit corelog`."
    ))
}

fn is_within(path: &Path, folders: &[&str]) -> bool {
    folders.iter().any(|folder| path.starts_with(folder))
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn the_unit_is_named_only_for_what_it_causes() {
        let told = |path: &str, error: Errno| hint(&format!("make the folder {path}: {error}"));
        for (path, error, option) in [
            ("/run/user/1000/data", Errno::ACCESS, "ProtectHome"),
            ("/usr/local/data", Errno::ROFS, "ProtectSystem"),
            ("/tmp/key.pem", Errno::NOENT, "PrivateTmp"),
        ] {
            assert!(told(path, error).unwrap().contains(option), "{path}");
            assert_eq!(told(path, Errno::NOSPC), None);
            assert_eq!(told(&format!("/srv{path}"), error), None);
        }
    }

    #[test]
    fn data_that_goes_with_the_service_is_noticed() {
        let mounts = "9 1 8:1 /tmp/systemd-private-1f-corelog.service-a/tmp /tmp rw";
        assert!(is_private_tmp(Path::new("/tmp/data"), mounts));
        assert!(!is_private_tmp(Path::new("/srv/data"), mounts));
        assert!(!is_private_tmp(Path::new("/tmp/data"), "9 1 8:1 / / rw"));
    }
}
