//! The values from before `apply`, in `/var/lib/corelog-tune/former.json`.
//!
//! The file is replaced as a whole: written beside, flushed, renamed, and its folder flushed. That happens before the
//! first change of each `apply`. So a kill leaves a file that names at least every value that was changed.
//!
//! The file counts only in the boot that wrote it. A reboot has reset all values, and may have given the same
//! interrupt number or disk name to another device.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Kind};
use crate::finding::Finding;
use crate::host::Host;
use crate::value::{Change, Form};

const FOLDER: &str = "/var/lib/corelog-tune";
const FILE: &str = "/var/lib/corelog-tune/former.json";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Former {
    boot_id: String,
    /// In the order in which they were first changed.
    pub(crate) values: Vec<Saved>,
    /// The files of interrupts that the kernel has refused to move. Older kernels tell in no other way.
    pub(crate) managed: BTreeSet<String>,
    /// The file had values of an earlier boot.
    #[serde(skip)]
    pub(crate) has_rebooted: bool,
}

/// One of the kernel's files.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) path: String,
    pub(crate) form: Form,
    /// From before the first `apply` of this boot.
    pub(crate) former: String,
    /// Every value that an `apply` may have written. Any other one is somebody else's.
    pub(crate) applied: BTreeSet<String>,
}

impl Former {
    /// Waits for any other `apply` or `undo`, and keeps them out until the result is dropped.
    pub(crate) fn lock(host: &Host) -> Result<File, Error> {
        let folder = host.path(FOLDER);
        let lock = || -> io::Result<File> {
            DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(&folder)?;
            flush_folder(folder.parent().unwrap_or(&folder))?;
            let file = create(&folder.join("lock"), 0o600)?;
            file.lock().map(|()| file)
        };
        lock().map_err(|error| storage(format!("keep the former values in {FOLDER}: {error}")))
    }

    /// What counts in this boot.
    pub(crate) fn load(host: &Host) -> Result<Self, Error> {
        let boot_id = host.line(BOOT_ID).filter(|id| !id.is_empty());
        let boot_id = boot_id.ok_or_else(|| storage(format!("{BOOT_ID} can't be read")))?;
        let saved: Self = match fs::read(host.path(FILE)) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                storage(format!(
                    "{FILE} is corrupt ({error}), so the former values are not known. Delete it to go on; a \
                     reboot brings them back"
                ))
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::default(),
            Err(error) => return Err(storage(format!("read {FILE}: {error}"))),
        };
        if saved.boot_id == boot_id {
            return Ok(saved);
        }
        Ok(Self {
            boot_id,
            has_rebooted: !saved.values.is_empty(),
            ..Self::default()
        })
    }

    /// Notes a change that is about to be made. A file that was changed before keeps its first former value.
    pub(crate) fn note(&mut self, finding: &Finding, change: &Change) {
        match self.values.iter_mut().find(|one| one.path == change.path) {
            Some(saved) => {
                saved.applied.insert(change.to.clone());
            }
            None => self.values.push(Saved {
                id: finding.setting.id.clone(),
                name: finding.name.clone(),
                path: change.path.clone(),
                form: change.form,
                former: change.from.clone(),
                applied: [change.to.clone()].into(),
            }),
        }
    }

    /// On the disk when it returns. The caller holds the lock.
    pub(crate) fn save(&self, host: &Host) -> Result<(), Error> {
        let file = host.path(FILE);
        let new = host.path(format!("{FILE}.new"));
        let save = || -> io::Result<()> {
            let mut out = create(&new, 0o644)?;
            out.write_all(&serde_json::to_vec_pretty(self)?)?;
            out.sync_all()?;
            fs::rename(&new, &file)?;
            flush_folder(&host.path(FOLDER))
        };
        save().map_err(|error| storage(format!("save the former values in {FILE}: {error}")))
    }
}

fn create(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(mode);
    options.open(path)
}

fn flush_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn storage(message: String) -> Error {
    Error::new(Kind::Storage, message)
}
