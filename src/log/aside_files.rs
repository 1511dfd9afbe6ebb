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

impl Group {
    /// Files with lower names tell only of records that are gone.
    fn aside_needed_from(&self) -> Offset {
        self.start.offset.max(self.segments.compacted_upto())
    }

    /// Whether a file is known to be missing or corrupt, and is still needed.
    pub(crate) fn has_lost_aside(&self) -> bool {
        let last = self.repair.lost_aside.last();
        last.is_some_and(|name| *name >= self.aside_needed_from())
    }
}

impl Log {
    /// Everything below is in segments; 0 if the group is unknown.
    pub fn settled_upto(&self, group: GroupId) -> Offset {
        self.with(|c| {
            let state = c.groups.get(&group);
            state.map_or(Offset(0), |g| g.flushed_settled().next_offset)
        })
    }

    /// Durable when Ok. Replaces what has this name already. Only for a group with settled entries,
    /// which has a folder.
    ///
    /// # Errors
    /// `NoSuchGroup`, or `Io`: nothing was put aside.
    pub async fn put_aside(&self, group: GroupId, name: Offset, data: &[u8]) -> Result<(), Error> {
        // Not while the folder is removed.
        let hold = self.hold(group).await;
        let written = match self.folder_of(group) {
            Ok(folder) => self.write_aside(&folder, name, data).await,
            Err(error) => Err(error),
        };
        self.release_hold(hold);
        written
    }

    async fn write_aside(&self, folder: &Path, name: Offset, data: &[u8]) -> Result<(), Error> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + data.len());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&crc32c(data).to_le_bytes());
        bytes.extend_from_slice(data);
        let path = aside_path(folder, name);
        let written = self.rt.write_small(&path, bytes).await;
        written.map_err(|e| Error::io("put aside", &path, e))
    }

    /// The names of all that was put aside, ascending: [`Log::read_aside`] reads it.
    ///
    /// # Errors
    /// `Corrupt` if a file is missing that the owner names; `NoSuchGroup` or `Io`.
    pub async fn aside(&self, group: GroupId) -> Result<Vec<Offset>, Error> {
        let files = list(&self.rt, &self.folder_of(group)?).await?;
        let mut names: Vec<Offset> = numbers(&files, SUFFIX).map(|(name, _)| name).collect();
        for file in self.named_aside(group, Offset(0)..Offset(i64::MAX)) {
            // It may have been written since the folder was listed.
            if let Err(at) = names.binary_search(&file.last)
                && self.read_aside(group, file.last).await?.is_some()
            {
                names.insert(at, file.last);
            }
        }
        Ok(names)
    }

    /// Puts something aside for the log that is to take the group's place: see [`Log::begin_copy`].
    ///
    /// # Errors
    /// As [`Log::put_aside`].
    pub async fn copy_aside(&self, group: GroupId, name: Offset, data: &[u8]) -> Result<(), Error> {
        let folder = beside(&self.folder_of(group)?);
        self.write_aside(&folder, name, data).await
    }

    /// What was put aside under this name. None if it can't be read, and the name lies below the log start or in a
    /// compacted segment: no record is left that it told of.
    ///
    /// # Errors
    /// `Corrupt` if the file is missing or corrupt: the broker is told. `OutOfRange` in its place if the owner names no
    /// such file. `NoSuchGroup`, `Io`.
    pub async fn read_aside(&self, group: GroupId, name: Offset) -> Result<Option<Bytes>, Error> {
        let path = aside_path(&self.folder_of(group)?, name);
        let mut loaded = load(&self.rt, &path).await?;
        if loaded.is_err() {
            // Another log may be taking the group's place, and then its folder is away for a moment.
            let hold = self.hold(group).await;
            let again = load(&self.rt, &path).await;
            self.release_hold(hold);
            loaded = again?;
        }
        match loaded {
            Ok(data) => {
                self.with(|c| {
                    let state = c.groups.get_mut(&group);
                    state.map(|state| state.repair.lost_aside.remove(&name))
                });
                Ok(Some(data))
            }
            Err(flaw) => self.judge_absent(group, name, flaw, &path).map(|()| None),
        }
    }

    /// Ok if nobody needs the file any more.
    fn judge_absent(
        &self,
        group: GroupId,
        name: Offset,
        flaw: Flaw,
        path: &Path,
    ) -> Result<(), Error> {
        const CONTEXT: &str = "read list of aborted transactions";
        let needed_from = self.with(|c| c.group(group).map(Group::aside_needed_from))?;
        if name < needed_from {
            return Ok(());
        }
        let named = self.named_aside(group, name..name.plus(1));
        let Some(file) = named.into_iter().find(|file| file.last == name) else {
            return Err(Error::new(Kind::OutOfRange, CONTEXT).group(group));
        };
        let is_news = self.with(|c| {
            let state = c.groups.get_mut(&group);
            state.is_some_and(|state| state.repair.lost_aside.insert(name))
        });
        if is_news {
            let path = path.display();
            tracing::warn!("{path}: this list of aborted transactions {flaw}");
        }
        let error = Error::corrupt(CONTEXT, group, file.offsets_from(needed_from)).at(path);
        self.report_corruption(&error);
        Err(error)
    }

    /// Reads the files that tell of these offsets. The broker is told of each that is missing or corrupt.
    ///
    /// # Errors
    /// `Corrupt` for the first such file; `NoSuchGroup`, `Closed`, `Io`.
    pub async fn check_aside(&self, group: GroupId, offsets: Range<Offset>) -> Result<(), Error> {
        let mut outcome = Ok(());
        for file in self.named_aside(group, offsets) {
            if self.with(|c| c.disk.is_closing()) {
                return Err(Error::new(Kind::Closed, "check files").group(group));
            }
            match self.read_aside(group, file.last).await {
                Err(error) if error.kind == Kind::Corrupt => outcome = outcome.and(Err(error)),
                Err(error) if error.kind != Kind::OutOfRange => return Err(error),
                // It is sound, or of a log that was replaced meanwhile.
                _ => {}
            }
        }
        outcome
    }

    /// The files that the owner names, and that tell of these offsets.
    pub(crate) fn named_aside(&self, group: GroupId, offsets: Range<Offset>) -> Vec<AsideFile> {
        let Range { start, end } = offsets;
        self.checkpoints
            .with(|c| c.aborted_aside(group, start, end))
    }

    /// Removes everything whose name is `upto` or below, and lies below the log start or in a compacted segment. What is
    /// left after a failure goes with the next call, or with the group.
    ///
    /// # Errors
    /// `NoSuchGroup` or `Io`.
    pub async fn drop_aside(&self, group: GroupId, upto: Offset) -> Result<(), Error> {
        // Not while another log takes the group's place, with files of the same names.
        let hold = self.hold(group).await;
        let dropped = self.drop_held(group, upto).await;
        self.release_hold(hold);
        dropped
    }

    async fn drop_held(&self, group: GroupId, upto: Offset) -> Result<(), Error> {
        let folder = self.folder_of(group)?;
        let files = list(&self.rt, &folder).await?;
        // The caller may speak of a log that this one has replaced, and that was compacted further.
        let needed_from = self.with(|c| c.group(group).map(Group::aside_needed_from))?;
        let names = numbers(&files, SUFFIX).map(|(name, _)| name);
        for name in names.filter(|name| *name <= upto && *name < needed_from) {
            let path = aside_path(&folder, name);
            let removed = self.rt.remove_file(&path).await;
            removed.map_err(|e| Error::io("drop what was put aside", &path, e))?;
        }
        Ok(())
    }

    fn folder_of(&self, group: GroupId) -> Result<Folder, Error> {
        self.with(|c| {
            let state = c.group(group)?;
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
