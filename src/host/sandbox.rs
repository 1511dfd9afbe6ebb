//! Explains failures that the sandbox of `tuning/corelog.service` causes. The kernel's errors don't
//! mention the systemd unit.

use std::path::Path;

/// The restrictions of the systemd unit. Each has the affected directories, the error text that it
/// causes there, and the advice for the hint.
const SANDBOX_RULES: [(&[&str], &str, &str); 3] = [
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
        &["/tmp", "/var/tmp"],
        "No such file",
        "has temporary folders of its own. Move the file to /etc/corelog, or set PrivateTmp=no",
    ),
];

/// Whether systemd has started the process as a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LaunchMode {
    AsService,
    Directly,
}

impl LaunchMode {
    /// Detects the mode from the environment variable `NOTIFY_SOCKET`.
    pub(super) fn detect() -> Self {
        std::env::var_os("NOTIFY_SOCKET").map_or(Self::Directly, |_| Self::AsService)
    }
}

/// Returns advice if the process is a systemd service whose sandbox explains the startup error
/// `failure`. It matches on the text of the error, so that it covers every setting that names a
/// file.
pub fn sandbox_hint(failure: &str) -> Option<String> {
    find_hint(failure).filter(|_| LaunchMode::detect() == LaunchMode::AsService)
}

/// Returns the advice of the first rule whose error and directory both appear in one line of
/// `failure`.
fn find_hint(failure: &str) -> Option<String> {
    let (.., advice) = SANDBOX_RULES.iter().find(|(dirs, error, _)| {
        let lines = failure.lines().filter(|line| line.contains(error));
        let mut words = lines.flat_map(|line| line.split([' ', ':', '=']));
        words.any(|word| is_within(Path::new(word), dirs))
    })?;

    Some(format!("corelog's systemd unit {advice} with `systemctl edit corelog`."))
}

fn is_within(path: &Path, dirs: &[&str]) -> bool {
    dirs.iter().any(|dir| path.starts_with(dir))
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn the_unit_is_named_only_for_what_it_causes() {
        let hint_for =
            |path: &str, error: Errno| find_hint(&format!("create the directory {path}: {error}"));
        for (path, error, option) in [
            ("/run/user/1000/data", Errno::ACCESS, "ProtectHome"),
            ("/usr/local/data", Errno::ROFS, "ProtectSystem"),
            ("/tmp/key.pem", Errno::NOENT, "PrivateTmp"),
        ] {
            assert!(hint_for(path, error).unwrap().contains(option), "{path}");
            assert_eq!(hint_for(path, Errno::NOSPC), None);
            assert_eq!(hint_for(&format!("/srv{path}"), error), None);
        }
    }
}
