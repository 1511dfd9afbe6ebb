//! The audit log's file: for its owner only, bounded in size, and opened again when somebody has moved it.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Full files that are kept, as `NAME.1` (the newest) and so on.
pub(super) const OLDER_FILES: u32 = 4;
const OWNER_ONLY: u32 = 0o600;

pub(super) struct AuditFile {
    path: PathBuf,
    bytes_max: u64,
    file: File,
    /// The last write failed, and the node's log has said so.
    is_failing: bool,
}

impl AuditFile {
    pub(super) fn open(path: &Path, bytes_max: u64) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            bytes_max,
            file: open(path)?,
            is_failing: false,
        })
    }

    /// Appends whole lines.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let written = self.try_append(lines);
        let path = self.path.display();
        match (&written, self.is_failing) {
            (Err(error), false) => tracing::error!(
                "the audit log {path} can't be written, so its lines are dropped: {error}"
            ),
            (Ok(()), true) => tracing::info!("the audit log {path} is written again"),
            _ => {}
        }
        self.is_failing = written.is_err();
        written
    }

    fn try_append(&mut self, lines: &[u8]) -> io::Result<()> {
        let own = self.file.metadata()?;
        let is_there = |found: fs::Metadata| (found.dev(), found.ino()) == (own.dev(), own.ino());
        if !fs::metadata(&self.path).is_ok_and(is_there) {
            self.file = open(&self.path)?;
        }
        // A link or a device, such as /dev/stdout, is somebody else's to rotate.
        if !fs::symlink_metadata(&self.path)?.is_file() {
            return self.file.write_all(lines);
        }
        let mut length = self.file.metadata()?.len();
        if length > 0 && length + lines.len() as u64 > self.bytes_max {
            self.rotate()?;
            length = 0;
        }
        // A full disk may take half a line. The next line must not continue it.
        let written = self.file.write_all(lines);
        written.inspect_err(|_| drop(self.file.set_len(length)))
    }

    fn rotate(&mut self) -> io::Result<()> {
        for number in (1..OLDER_FILES).rev() {
            match fs::rename(self.older(number), self.older(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        fs::rename(&self.path, self.older(1))?;
        self.file = open(&self.path)?;
        Ok(())
    }

    fn older(&self, number: u32) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{number}"));
        name.into()
    }

    /// A pipe or a terminal can't be flushed, and needn't be.
    pub(super) fn flush(&self) {
        let _ = self.file.sync_data();
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = options
        .append(true)
        .create(true)
        .mode(OWNER_ONLY)
        .open(path)?;
    let found = fs::symlink_metadata(path)?;
    if found.is_file() && found.mode() & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(OWNER_ONLY))?;
    }
    Ok(file)
}
