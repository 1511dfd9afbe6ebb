//! Files of a host, by the paths that they have on it.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::error::{Error, Kind};

/// Writing one of these can make the kernel stop sending flushes to a volatile cache.
const NEVER_WRITTEN: [&str; 2] = ["/write_cache", "/cache_type"];

type Writer = Box<dyn Fn(&Path, &str) -> io::Result<()>>;

/// The files below one root folder. No link leads a write out of it.
pub struct Host {
    root: PathBuf,
    /// Tests put a kernel here that refuses, or a kill.
    writer: Writer,
}

impl Host {
    /// `/` is this machine.
    ///
    /// # Errors
    /// `Usage` if the folder has no `sys` and `proc`.
    pub fn at(root: &Path) -> Result<Self, Error> {
        let has_both = |root: &PathBuf| root.join("sys").is_dir() && root.join("proc").is_dir();
        let Some(root) = root.canonicalize().ok().filter(has_both) else {
            let message = format!("{} has no folders sys and proc", root.display());
            return Err(Error::new(Kind::Usage, message));
        };
        let writer = Box::new(write_value);
        Ok(Self { root, writer })
    }

    #[cfg(test)]
    pub(crate) fn with_writer(self, writer: Writer) -> Self {
        Self { writer, ..self }
    }

    /// Where this process finds the host's `path`.
    pub fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Whether systemd runs this unit at each boot.
    pub fn is_enabled(&self, unit: &str) -> bool {
        let targets = ["multi-user", "timers"].into_iter();
        let mut links = targets.flat_map(|target| {
            let folders = ["/etc", "/usr/lib"].into_iter();
            folders.map(move |top| format!("{top}/systemd/system/{target}.target.wants/{unit}"))
        });
        links.any(|link| self.path(link).symlink_metadata().is_ok())
    }

    pub(crate) fn text(&self, path: &str) -> Option<String> {
        let bytes = fs::read(self.path(path)).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The words of a file, one space apart.
    pub(crate) fn line(&self, path: &str) -> Option<String> {
        let text = self.text(path)?;
        Some(text.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// The words after `key` in the line of a file that begins with it.
    pub(crate) fn field(&self, path: &str, key: &str) -> Vec<String> {
        let text = self.text(path).unwrap_or_default();
        let rest = text.lines().find_map(|line| line.strip_prefix(key));
        let words = rest.unwrap_or_default().split_whitespace();
        words.map(str::to_owned).collect()
    }

    /// The names in a folder, sorted. None are in one that can't be read.
    pub(crate) fn names(&self, folder: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(folder)).into_iter().flatten();
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    /// The numbers of a folder's entries that are called `prefix` and a number, ascending.
    pub(crate) fn numbered(&self, folder: &str, prefix: &str) -> Vec<usize> {
        let names = self.names(folder).into_iter();
        let numbers = names.filter_map(|name| name.strip_prefix(prefix)?.parse().ok());
        let mut numbers: Vec<usize> = numbers.collect();
        numbers.sort_unstable();
        numbers
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.path(path).exists()
    }

    /// Whether the file's mode lets nobody write it.
    pub(crate) fn is_read_only(&self, path: &str) -> bool {
        fs::metadata(self.path(path)).is_ok_and(|file| file.permissions().readonly())
    }

    /// The path without links. None if it doesn't exist, or leads out of the root.
    pub(crate) fn resolve(&self, path: impl AsRef<Path>) -> Option<String> {
        let real = self.path(path).canonicalize().ok()?;
        let inside = real.strip_prefix(&self.root).ok()?;
        Some(format!("/{}", inside.to_string_lossy()))
    }

    /// Gives one of the kernel's files a value. It makes no file.
    pub(crate) fn write(&self, path: &str, value: &str) -> io::Result<()> {
        let real = self.resolve(path).ok_or(io::ErrorKind::NotFound)?;
        let is_kernels = real.starts_with("/sys/") || real.starts_with("/proc/");
        if !is_kernels || NEVER_WRITTEN.iter().any(|name| real.ends_with(name)) {
            return Err(io::Error::other("corelog never writes this file"));
        }
        (self.writer)(&self.path(real), value)
    }
}

/// The kernel takes a value in one call.
fn write_value(path: &Path, value: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).truncate(true).open(path)?;
    file.write_all(format!("{value}\n").as_bytes())
}
