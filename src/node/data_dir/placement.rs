//! Which journal belongs to which core: the one fact that decides where a record is looked for.
//!
//! A file `placement` in the data directory, JSON: `{"version":2,"epoch":E,"finished":B,
//! "journals":["<16 hex digits>", …],"crc32c":"<8 hex digits>"}`, one journal a core. It is replaced
//! whole (temporary file, flush, rename, flush of the folder) after every core has taken over what moves
//! to it and before the old journals go, so a kill at any moment leaves one of the two placements,
//! whole, with its journals.
//!
//! The first placement is written before anything votes, so no vote is ever forgotten. `finished` says
//! that there is metadata on the disk: a start that finds none then must not take the node for a new one.
//! Version 1 has no such field, because it was written when there was metadata.

use std::fs;
use std::io;
use std::path::Path;

use corelog_log::JournalId;
use corelog_rt::Runtime;
use serde::{Deserialize, Serialize};

use crate::data_dir::sealed::{unseal_at, write};

pub(crate) const NAME: &str = "placement";
const VERSION: u32 = 2;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    version: u32,
    epoch: u32,
    #[serde(default = "yes")]
    finished: bool,
    journals: Vec<String>,
}

fn yes() -> bool {
    true
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Placement {
    /// Higher at every change.
    pub(crate) epoch: u32,
    /// By core.
    pub(crate) journals: Vec<JournalId>,
    /// Whether the first start has come to its end.
    pub(crate) finished: bool,
}

impl Placement {
    /// The one that is committed; None at the very first start.
    ///
    /// # Errors
    /// If the file cannot be read or is not what `commit` writes.
    pub(crate) async fn load(rt: &Runtime, dir: &Path) -> io::Result<Option<Self>> {
        let bytes = match rt.read_small(&dir.join(NAME)).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let stored: Stored = unseal_at(&bytes, VERSION).map_err(invalid)?;
        let journals = stored.journals.iter().map(|text| {
            let id = u64::from_str_radix(text, 16).map(JournalId);
            id.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
        });
        Ok(Some(Self {
            epoch: stored.epoch,
            journals: journals.collect::<io::Result<_>>()?,
            finished: stored.finished,
        }))
    }

    /// What was loaded is durable when this returns: a kill may have come between its rename and the
    /// flush of the folder, and a power loss would bring the one before back, whose journals are
    /// about to go.
    pub(crate) async fn make_sure(rt: &Runtime, dir: &Path) -> io::Result<()> {
        rt.sync_dir(dir).await
    }

    /// Durable when it returns.
    pub(crate) async fn commit(&self, rt: &Runtime, dir: &Path) -> io::Result<()> {
        let stored = Stored {
            version: VERSION,
            epoch: self.epoch,
            finished: self.finished,
            journals: self
                .journals
                .iter()
                .map(|id| format!("{:016x}", id.0))
                .collect(),
        };
        write(rt, dir, NAME, &stored).await
    }

    /// What is right for this number of cores: as before, or fresh journals under a new epoch.
    pub(crate) fn for_cores(rt: &Runtime, before: Option<&Self>, cores: u16) -> Self {
        match before {
            Some(before) if before.journals.len() == usize::from(cores) => before.clone(),
            _ => Self {
                epoch: before.map_or(0, |before| before.epoch) + 1,
                journals: (0..cores).map(|_| JournalId(rt.random())).collect(),
                finished: before.is_some_and(|before| before.finished),
            },
        }
    }
}

/// Gives the files of these journals blocks of their own. Where a copy of them was made with `cp`, a
/// file system may let both share their blocks until one is written, and each frame would take room.
/// Without room for that the start goes on: writes wait then until there is some.
pub(crate) fn unshare(dir: &Path, journals: &[JournalId]) {
    for id in journals {
        let folder = dir.join("journal").join(format!("{:016x}", id.0));
        // The scan says what is missing.
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            // Any other error says nothing of shared blocks. The log meets it when it opens the file, and reports it.
            if let Err(error) = corelog_rt::unshare(&path)
                && corelog_log::is_full(&error)
            {
                let path = path.display();
                tracing::warn!(
                    "{path}: this file keeps sharing its blocks with another file: {error}"
                );
            }
        }
    }
}

/// The journals that are there, whatever the placement says.
pub(crate) async fn journals(rt: &Runtime, dir: &Path) -> io::Result<Vec<JournalId>> {
    let entries = match rt.read_dir(&dir.join("journal")).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let name = entry.name;
        let id = name.to_str().and_then(|n| u64::from_str_radix(n, 16).ok());
        found.extend(id.map(JournalId));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "local")]
    async fn kept_until_the_number_of_cores_changes() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Placement::load(rt, dir.path()).await.unwrap(), None);
        let first = Placement::for_cores(rt, None, 2);
        first.commit(rt, dir.path()).await.unwrap();
        let loaded = Placement::load(rt, dir.path()).await.unwrap();
        assert_eq!(loaded.as_ref(), Some(&first));
        assert_eq!(Placement::for_cores(rt, loaded.as_ref(), 2), first);
        let other = Placement::for_cores(rt, loaded.as_ref(), 3);
        assert_eq!((other.epoch, other.journals.len()), (2, 3));
        assert!(other.journals.iter().all(|id| !first.journals.contains(id)));
    }

    #[tokio::test(flavor = "local")]
    async fn one_of_the_first_release_was_finished() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        let old = "{\"version\":1,\"epoch\":4,\"journals\":[\"00000000000000ff\"]}";
        fs::write(dir.path().join(NAME), old).unwrap();
        let loaded = Placement::load(rt, dir.path()).await.unwrap().unwrap();
        assert!(loaded.finished && !Placement::for_cores(rt, None, 1).finished);
        assert_eq!((loaded.epoch, loaded.journals), (4, vec![JournalId(255)]));
    }

    #[tokio::test(flavor = "local")]
    async fn a_damaged_file_is_an_error() {
        let rt = &Runtime::housekeeping();
        let dir = tempfile::tempdir().unwrap();
        for text in ["", "{}", "{\"version\":3,\"epoch\":1,\"journals\":[]}"] {
            fs::write(dir.path().join(NAME), text).unwrap();
            assert!(Placement::load(rt, dir.path()).await.is_err(), "{text:?}");
        }
    }
}
