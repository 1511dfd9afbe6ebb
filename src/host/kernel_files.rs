//! Reads the text files of `/proc` and `/sys` repeatedly, without opening them each time.
//!
//! The kernel writes such a file's text again for each read from its start. Looking up its path and
//! opening it cost more than that.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The most files that stay open. Any further one is opened for each read.
const OPEN_FILES_MAX: usize = 24;
/// The size of one read, which holds most files.
const READ_BYTES: usize = 4096;

/// The files below a root, of which those that were read stay open.
pub(crate) struct KernelFiles {
    /// The directory that contains `proc` and `sys`.
    root: PathBuf,
    /// The open files by their paths below the root.
    open_files: RefCell<BTreeMap<OsString, File>>,
}

impl KernelFiles {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), open_files: RefCell::default() }
    }

    /// Returns the full form of a path below the root.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        self.root.join(path)
    }

    /// Returns the text of a file, which is empty if the file can't be read.
    pub(crate) fn read(&self, path: impl AsRef<Path>) -> String {
        self.try_read(path.as_ref()).unwrap_or_default()
    }

    /// Returns the text of a file, which is empty if there is no such file. Returns `None` after
    /// any other error.
    pub(crate) fn read_if_present(&self, path: impl AsRef<Path>) -> Option<String> {
        match self.try_read(path.as_ref()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(String::new()),
            text => text.ok(),
        }
    }

    pub(crate) fn read_number(&self, path: impl AsRef<Path>) -> Option<u64> {
        self.read(path).trim().parse().ok()
    }

    fn try_read(&self, path: &Path) -> io::Result<String> {
        let mut open_files = self.open_files.borrow_mut();
        if let Some(file) = open_files.get(path.as_os_str()) {
            if let Ok(text) = read_from_start(file) {
                return Ok(text);
            }
            // The file of a removed cgroup fails forever, even if its path exists again.
            open_files.remove(path.as_os_str());
        }

        let file = File::open(self.path(path))?;
        let text = read_from_start(&file)?;
        if open_files.len() < OPEN_FILES_MAX {
            open_files.insert(path.into(), file);
        }
        Ok(text)
    }
}

fn read_from_start(file: &File) -> io::Result<String> {
    let mut text = Vec::new();
    let mut buffer = [0; READ_BYTES];
    loop {
        match file.read_at(&mut buffer, text.len() as u64) {
            Ok(0) => return String::from_utf8(text).map_err(io::Error::other),
            Ok(length) => text.extend_from_slice(&buffer[..length]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Runs `test` with a new, empty root.
    fn with_root(name: &str, test: fn(&KernelFiles)) {
        let root = std::env::temp_dir().join(format!("corelog-{name}-{}", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        test(&KernelFiles::new(&root));
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn each_read_of_an_open_file_has_the_kernels_present_text() {
        let files = KernelFiles::new(Path::new("/"));
        for name in ["a-long-name", "short"] {
            fs::write("/proc/thread-self/comm", name).unwrap();
            assert!(files.read("proc/thread-self/status").starts_with(&format!("Name:\t{name}\n")));
        }
    }

    #[test]
    fn a_bounded_number_of_files_stays_open_and_all_are_read_whole() {
        with_root("open-files", |files| {
            let text = "x".repeat(2 * READ_BYTES + 1);
            let names = Vec::from_iter((0..=OPEN_FILES_MAX).map(|number| number.to_string()));
            for name in &names {
                fs::write(files.path(name), &text).unwrap();
                assert_eq!(files.read(name), text);
                fs::remove_file(files.path(name)).unwrap();
            }

            let still_open = names.iter().filter(|name| files.read(name) == text);
            assert_eq!(still_open.count(), OPEN_FILES_MAX);
        });
    }

    #[test]
    fn a_file_that_fails_is_opened_again() {
        with_root("failing-file", |files| {
            let path = files.path("limit");
            fs::write(&path, "1").unwrap();
            assert_eq!(files.read_number("limit"), Some(1));

            let invalid_text = [0xff];
            fs::write(&path, invalid_text).unwrap();
            fs::remove_file(&path).unwrap();
            fs::write(&path, "2").unwrap();

            assert_eq!(files.read_number("limit"), Some(2));
        });
    }
}
