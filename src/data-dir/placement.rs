//! The assignment of journals to cores, which determines where the node looks for a record.
//!
//! The file `placement` in the data directory lists one journal per core:
//! `{"version":2,"epoch":E,"finished":B, "journals":["<16 hex digits>", …],"crc32c":"<8 hex
//! digits>"}`.
//!
//! It is replaced atomically: temporary file, fsync, rename, fsync of the directory. That happens
//! after every core has taken over the logs that move to it, and before the old journals are
//! deleted. So a crash at any moment leaves either the old or the new placement, with all its
//! journals.
//!
//! The first placement is written before any replica votes, so no vote is ever lost. `finished`
//! means that there is metadata on the disk: a start that then finds none must not treat the node
//! as new. Version 1 lacks this field, because it was only written once there was metadata.
//!
//! A node refuses to start if it finds `placement` without `node.json`.

use std::fs;
use std::io;
use std::path::Path;

use corelog_log::JournalId;
use corelog_rt::Runtime;
use serde::{Deserialize, Serialize};

use crate::checksummed_json::{decode_versioned, write_checksummed};

/// The file in the data directory that stores the [`JournalPlacement`].
pub const FILE_NAME: &str = "placement";
/// The version of the `placement` file that this release writes.
const FORMAT_VERSION: u32 = 2;

/// The JSON form of the `placement` file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredPlacement {
    version: u32,
    epoch: u32,
    /// Whether the node's first start has completed.
    #[serde(default = "finished_default")]
    finished: bool,
    /// The journal id of each core, as 16 hex digits.
    journals: Vec<String>,
}

/// Returns the value of `finished` for a file of version 1, which lacks the field.
fn finished_default() -> bool {
    true
}

/// The assignment of one journal to each core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalPlacement {
    /// A counter that increases with each new assignment.
    pub epoch: u32,
    /// The journal of each core, indexed by core id.
    pub journals: Vec<JournalId>,
    /// Whether the node's first start has completed, so that there is metadata on the disk.
    pub is_initialized: bool,
}

impl JournalPlacement {
    /// Reads the committed placement. Returns `None` at the node's first start.
    ///
    /// # Errors
    /// If the file cannot be read or is not what `commit` writes.
    pub async fn load(rt: &Runtime, dir: &Path) -> io::Result<Option<Self>> {
        let bytes = match rt.read_small(&dir.join(FILE_NAME)).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };

        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let stored: StoredPlacement = decode_versioned(&bytes, FORMAT_VERSION).map_err(invalid)?;
        let journals = stored.journals.iter().map(|text| {
            let id = u64::from_str_radix(text, 16).map(JournalId);
            id.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
        });

        Ok(Some(Self {
            epoch: stored.epoch,
            journals: journals.collect::<io::Result<_>>()?,
            is_initialized: stored.finished,
        }))
    }

    /// Syncs the data directory, so that the loaded placement is durable.
    ///
    /// The previous process may have been killed between the rename and the sync. A power loss
    /// would then bring back the earlier placement, whose journals are about to be deleted.
    pub async fn ensure_durable(rt: &Runtime, dir: &Path) -> io::Result<()> {
        rt.sync_dir(dir).await
    }

    /// Atomically and durably replaces the `placement` file.
    pub async fn commit(&self, rt: &Runtime, dir: &Path) -> io::Result<()> {
        let stored = StoredPlacement {
            version: FORMAT_VERSION,
            epoch: self.epoch,
            finished: self.is_initialized,
            journals: self.journals.iter().map(|id| format!("{:016x}", id.0)).collect(),
        };
        write_checksummed(rt, dir, FILE_NAME, &stored).await
    }

    /// Returns `previous` if it has one journal per core, or else a placement with new journals and
    /// the next epoch.
    pub fn for_cores(rt: &Runtime, previous: Option<&Self>, core_count: u16) -> Self {
        match previous {
            Some(previous) if previous.journals.len() == usize::from(core_count) => {
                previous.clone()
            }
            _ => Self {
                epoch: previous.map_or(0, |previous| previous.epoch) + 1,
                journals: (0..core_count).map(|_| JournalId(rt.random())).collect(),
                is_initialized: previous.is_some_and(|previous| previous.is_initialized),
            },
        }
    }
}

/// Makes sure that the files of these journals share no disk blocks with other files.
///
/// After a `cp`, a copy-on-write file system may share the blocks, and each frame would then need
/// new space. If the disk is too full to unshare them, the start continues and writes wait for
/// space.
pub fn unshare_journal_blocks(dir: &Path, journals: &[JournalId]) {
    for id in journals {
        let journal_dir = dir.join("journal").join(format!("{:016x}", id.0));
        // The scan of the logs reports a missing journal.
        for entry in fs::read_dir(journal_dir).into_iter().flatten().flatten() {
            let path = entry.path();
            // Other errors are unrelated to shared blocks. The log reports them when it opens the
            // file.
            if let Err(error) = corelog_rt::unshare_blocks(&path)
                && corelog_log::is_out_of_space(&error)
            {
                let path = path.display();
                tracing::warn!(
                    "{path}: this file keeps sharing its blocks with another file: {error}"
                );
            }
        }
    }
}

/// Lists the journals that exist on disk, whether or not the placement names them.
pub async fn list_journals(rt: &Runtime, dir: &Path) -> io::Result<Vec<JournalId>> {
    let entries = match rt.read_dir(&dir.join("journal")).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut ids = Vec::new();
    for entry in entries {
        let name = entry.name;
        let id = name.to_str().and_then(|n| u64::from_str_radix(n, 16).ok());
        ids.extend(id.map(JournalId));
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "local")]
    async fn kept_until_the_number_of_cores_changes() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(JournalPlacement::load(rt, dir.path()).await.unwrap(), None);

        let first = JournalPlacement::for_cores(rt, None, 2);
        first.commit(rt, dir.path()).await.unwrap();
        let loaded = JournalPlacement::load(rt, dir.path()).await.unwrap();
        assert_eq!(loaded.as_ref(), Some(&first));
        assert_eq!(JournalPlacement::for_cores(rt, loaded.as_ref(), 2), first);

        let other = JournalPlacement::for_cores(rt, loaded.as_ref(), 3);
        assert_eq!((other.epoch, other.journals.len()), (2, 3));
        assert!(other.journals.iter().all(|id| !first.journals.contains(id)));
    }

    #[tokio::test(flavor = "local")]
    async fn a_placement_of_the_first_release_counts_as_initialized() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let old = "{\"version\":1,\"epoch\":4,\"journals\":[\"00000000000000ff\"]}";
        fs::write(dir.path().join(FILE_NAME), old).unwrap();

        let loaded = JournalPlacement::load(rt, dir.path()).await.unwrap().unwrap();
        assert!(loaded.is_initialized && !JournalPlacement::for_cores(rt, None, 1).is_initialized);
        assert_eq!((loaded.epoch, loaded.journals), (4, vec![JournalId(255)]));
    }

    #[tokio::test(flavor = "local")]
    async fn a_corrupt_file_is_an_error() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        for text in ["", "{}", "{\"version\":3,\"epoch\":1,\"journals\":[]}"] {
            fs::write(dir.path().join(FILE_NAME), text).unwrap();
            assert!(JournalPlacement::load(rt, dir.path()).await.is_err(), "{text:?}");
        }
    }
}
