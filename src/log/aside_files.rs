//! What a group's owner puts aside: files beside its segments, opaque here, each written once.
//!
//! Named by an offset of its owner's choice. A file that the owner names may be absent only if that offset lies below the
//! log start or in a compacted segment. Otherwise its absence is corruption, like a wrong checksum. See *What is put
//! aside* in the formats.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use corelog_base::{GroupId, Offset, crc32c};
use corelog_rt::Runtime;

use crate::disk::folders::list;
use crate::disk::layout::{beside, numbers};
use crate::error::is_lost;
use crate::segment::files::Folder;
use crate::state::group::Group;
use crate::{AsideFile, Error, Kind, Log};

const MAGIC: [u8; 8] = *b"CLGASIDE";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;
const SUFFIX: &str = ".aside";

/// Why a file gives nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flaw {
    Missing,
    Corrupt,
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Flaw::Missing => "is missing",
            Flaw::Corrupt => "is corrupt",
        })
    }
}

/// Reads and writes the files that one group's owner stores beside its segments, such as lists of
/// aborted transactions.
pub(crate) struct AsideFiles<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> AsideFiles<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// Writes a file durably. See [`Log::put_aside`].
    pub(crate) async fn put(&self, name: Offset, data: &[u8]) -> Result<(), Error> {
        // Not while the folder is removed.
        let hold = self.log.hold(self.group).await;
        let written = match self.dir() {
            Ok(folder) => self.write_file(&folder, name, data).await,
            Err(error) => Err(error),
        };
        self.log.release_hold(hold);
        written
    }

    async fn write_file(&self, folder: &Path, name: Offset, data: &[u8]) -> Result<(), Error> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + data.len());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&crc32c(data).to_le_bytes());
        bytes.extend_from_slice(data);
        let path = aside_path(folder, name);
        let written = self.log.rt.write_small(&path, bytes).await;
        written.map_err(|e| Error::io("put aside", &path, e))
    }

    /// Returns the names of all files, ascending. See [`Log::aside`].
    pub(crate) async fn names(&self) -> Result<Vec<Offset>, Error> {
        let files = list(&self.log.rt, &self.dir()?).await?;
        let mut names: Vec<Offset> = numbers(&files, SUFFIX).map(|(name, _)| name).collect();
        for file in self.expected_files(Offset(0)..Offset(i64::MAX)) {
            // It may have been written since the folder was listed.
            if let Err(at) = names.binary_search(&file.last)
                && self.read(file.last).await?.is_some()
            {
                names.insert(at, file.last);
            }
        }
        Ok(names)
    }

    /// Writes a file for the log that the next snapshot begins. See [`Log::copy_aside`].
    pub(crate) async fn put_for_snapshot(&self, name: Offset, data: &[u8]) -> Result<(), Error> {
        let folder = beside(&self.dir()?);
        self.write_file(&folder, name, data).await
    }

    /// Reads a file and verifies its checksum. See [`Log::read_aside`].
    pub(crate) async fn read(&self, name: Offset) -> Result<Option<Bytes>, Error> {
        let path = aside_path(&self.dir()?, name);
        let mut loaded = load(&self.log.rt, &path).await?;
        if loaded.is_err() {
            // Another log may be taking the group's place, and then its folder is away for a moment.
            let hold = self.log.hold(self.group).await;
            let again = load(&self.log.rt, &path).await;
            self.log.release_hold(hold);
            loaded = again?;
        }
        match loaded {
            Ok(data) => {
                self.log.with(|c| {
                    if let Some(state) = c.groups.get_mut(&self.group) {
                        state.repair.mark_aside_intact(name);
                    }
                });
                Ok(Some(data))
            }
            Err(flaw) => self.judge_absent(name, flaw, &path).map(|()| None),
        }
    }

    /// Ok if nobody needs the file any more.
    fn judge_absent(&self, name: Offset, flaw: Flaw, path: &Path) -> Result<(), Error> {
        let group = self.group;
        const CONTEXT: &str = "read list of aborted transactions";
        let needed_from = self
            .log
            .with(|c| c.group(group).map(Group::aside_needed_from))?;
        if name < needed_from {
            return Ok(());
        }
        let named = self.expected_files(name..name.plus(1));
        let Some(file) = named.into_iter().find(|file| file.last == name) else {
            return Err(Error::new(Kind::OutOfRange, CONTEXT).group(group));
        };
        let is_news = self.log.with(|c| {
            let state = c.groups.get_mut(&group);
            state.is_some_and(|state| state.repair.mark_aside_lost(name))
        });
        if is_news {
            let path = path.display();
            tracing::warn!("{path}: this list of aborted transactions {flaw}");
        }
        let error = Error::corrupt(CONTEXT, group, file.offsets_from(needed_from)).at(path);
        self.log.report_corruption(&error);
        Err(error)
    }

    /// Verifies the files that cover these offsets. See [`Log::check_aside`].
    pub(crate) async fn check(&self, offsets: Range<Offset>) -> Result<(), Error> {
        let mut outcome = Ok(());
        for file in self.expected_files(offsets) {
            if self.log.with(|c| c.disk.is_closing()) {
                return Err(Error::new(Kind::Closed, "check files").group(self.group));
            }
            match self.read(file.last).await {
                Err(error) if error.kind == Kind::Corrupt => outcome = outcome.and(Err(error)),
                Err(error) if error.kind != Kind::OutOfRange => return Err(error),
                // It is sound, or of a log that was replaced meanwhile.
                _ => {}
            }
        }
        outcome
    }

    /// The files that the owner names, and that tell of these offsets.
    pub(crate) fn expected_files(&self, offsets: Range<Offset>) -> Vec<AsideFile> {
        let Range { start, end } = offsets;
        self.log
            .checkpoints
            .with(|c| c.aborted_aside(self.group, start, end))
    }

    /// Removes the unneeded files named `upto` or lower. See [`Log::drop_aside`].
    pub(crate) async fn remove_through(&self, upto: Offset) -> Result<(), Error> {
        let group = self.group;
        // Not while another log takes the group's place, with files of the same names.
        let hold = self.log.hold(group).await;
        let dropped = self.remove_held(upto).await;
        self.log.release_hold(hold);
        dropped
    }

    async fn remove_held(&self, upto: Offset) -> Result<(), Error> {
        let group = self.group;
        let folder = self.dir()?;
        let files = list(&self.log.rt, &folder).await?;
        // The caller may speak of a log that this one has replaced, and that was compacted further.
        let needed_from = self
            .log
            .with(|c| c.group(group).map(Group::aside_needed_from))?;
        let names = numbers(&files, SUFFIX).map(|(name, _)| name);
        for name in names.filter(|name| *name <= upto && *name < needed_from) {
            let path = aside_path(&folder, name);
            let removed = self.log.rt.remove_file(&path).await;
            removed.map_err(|e| Error::io("drop what was put aside", &path, e))?;
        }
        Ok(())
    }

    fn dir(&self) -> Result<Folder, Error> {
        self.log.with(|c| {
            let state = c.group(self.group)?;
            Ok(state.segments.folder())
        })
    }
}

pub(crate) fn aside_path(folder: &Path, name: Offset) -> PathBuf {
    folder.join(format!("{:020}{SUFFIX}", name.0))
}

/// What was put aside in a file, or what is wrong with the file.
///
/// # Errors
/// `Io` for a failure that says nothing of the file.
pub(crate) async fn load(rt: &Runtime, path: &Path) -> Result<Result<Bytes, Flaw>, Error> {
    let bytes = match rt.read_small(path).await {
        Ok(bytes) => Bytes::from(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Err(Flaw::Missing)),
        Err(error) if is_lost(&error) => return Ok(Err(Flaw::Corrupt)),
        Err(error) => return Err(Error::io("read what was put aside", path, error)),
    };
    let Some((header, data)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(Err(Flaw::Corrupt));
    };
    let sum = crc32c(data).to_le_bytes();
    if header[..8] != MAGIC || header[8..12] != VERSION.to_le_bytes() || header[12..] != sum {
        return Ok(Err(Flaw::Corrupt));
    }
    Ok(Ok(bytes.slice(HEADER_BYTES..)))
}
