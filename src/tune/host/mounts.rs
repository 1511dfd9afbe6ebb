//! The mount that a path lies on.

use std::path::{Path, PathBuf};

use super::files::Host;

/// One line of `/proc/self/mountinfo`; see proc_pid_mountinfo(5).
#[derive(Clone, Debug)]
pub(crate) struct Mount {
    id: String,
    parent: String,
    /// `MAJOR:MINOR`.
    pub(crate) device: String,
    pub(crate) point: String,
    pub(crate) file_system: String,
    pub(crate) source: String,
    /// Those of the mount, then those of its file system.
    options: Vec<String>,
}

impl Mount {
    /// The mount that `path` lies on, or would lie on once it is made.
    pub(crate) fn of(host: &Host, path: &Path) -> Option<Self> {
        let path = without_links(host, path);
        let table = host.text("/proc/self/mountinfo")?;
        let mounts = table.lines().filter_map(parse);
        let mut above: Vec<Self> = mounts.filter(|m| path.starts_with(&m.point)).collect();
        // Descend as the kernel does. A mount on /srv hides an earlier one on /srv/data, which has the same parent.
        above.sort_by_key(|mount| mount.point.len());
        let is_top = |m: &Self| m.parent == m.id || above.iter().all(|other| other.id != m.parent);
        let mut mount = above.remove(above.iter().position(is_top)?);
        while let Some(child) = above.iter().position(|child| child.parent == mount.id) {
            mount = above.remove(child);
        }
        Some(mount)
    }

    pub(crate) fn has_option(&self, option: &str) -> bool {
        self.options.iter().any(|one| one == option)
    }
}

/// The end of the path may be missing, or hidden from this user.
fn without_links(host: &Host, path: &Path) -> PathBuf {
    let found = path.ancestors().find_map(|above| {
        let real = PathBuf::from(host.resolve(above)?);
        Some(real.join(path.strip_prefix(above).ok()?))
    });
    found.unwrap_or_else(|| path.to_owned())
}

fn parse(line: &str) -> Option<Mount> {
    let (mount, file_system) = line.split_once(" - ")?;
    let (mount, file_system): (Vec<&str>, Vec<&str>) =
        (mount.split(' ').collect(), file_system.split(' ').collect());
    let ([id, parent, device, _, point, options, ..], [kind, source, more, ..]) =
        (&mount[..], &file_system[..])
    else {
        return None;
    };
    let options = options.split(',').chain(more.split(','));
    Some(Mount {
        id: (*id).to_owned(),
        parent: (*parent).to_owned(),
        device: (*device).to_owned(),
        point: unescaped(point),
        file_system: (*kind).to_owned(),
        source: unescaped(source),
        options: options.map(str::to_owned).collect(),
    })
}

/// The kernel escapes these four characters. The backslash comes last, or its result would be read again.
fn unescaped(field: &str) -> String {
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    let replace = |text: String, (code, plain): (&str, &str)| text.replace(code, plain);
    escapes.into_iter().fold(field.to_owned(), replace)
}
