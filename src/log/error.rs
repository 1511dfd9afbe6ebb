//! What can go wrong in a log, as kinds that callers branch on.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use corelog_base::{GroupId, Offset};

/// Why an operation of the log failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The group is not in this core's log.
    NoSuchGroup,
    /// The group is already in this core's log.
    GroupExists,
    /// The offset, index or time lies outside of what the log holds.
    OutOfRange,
    /// Bytes on disk are not what was written. `Error::range` names the offsets.
    Corrupt,
    /// A write or a flush of this core's log failed: nothing is appended until a restart.
    Fenced,
    /// The disk is full or nearly so: refused before anything was written; try again later.
    DiskFull,
    /// The budget of unsettled memory is used up: try again once `Event::Pressure(false)` came.
    Overloaded,
    /// One entry is larger than a journal frame can be.
    TooLarge,
    /// The log is closing.
    Closed,
    /// The operating system refused; see `Error::source`.
    Io,
}

/// An error of this crate: its kind, what was tried, and on what.
#[derive(Debug)]
pub struct Error {
    pub kind: Kind,
    /// A verb phrase, lower case: "read segment map".
    pub context: &'static str,
    pub group: Option<GroupId>,
    /// With `Kind::Corrupt`: the offsets that cannot be read.
    pub range: Option<Range<Offset>>,
    pub path: Option<PathBuf>,
    source: Option<io::Error>,
}

impl Error {
    pub fn new(kind: Kind, context: &'static str) -> Self {
        Self {
            kind,
            context,
            group: None,
            range: None,
            path: None,
            source: None,
        }
    }

    /// A file is not there, which no later try changes.
    pub fn is_missing(&self) -> bool {
        let source = self.source.as_ref();
        source.is_some_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Whether the disk has said that it has lost something.
    pub(crate) fn is_lost(&self) -> bool {
        self.source.as_ref().is_some_and(is_lost)
    }

    /// Names the failure that has fenced the log.
    pub(crate) fn fenced(context: &'static str, why: &str) -> Self {
        Self {
            source: Some(io::Error::other(format!("{}: {why}", Kind::Fenced))),
            ..Self::new(Kind::Fenced, context)
        }
    }

    /// An I/O error; out of space becomes `DiskFull`.
    pub(crate) fn io(context: &'static str, path: &Path, source: io::Error) -> Self {
        let kind = if is_full(&source) {
            Kind::DiskFull
        } else {
            Kind::Io
        };
        Self {
            path: Some(path.to_path_buf()),
            source: Some(source),
            ..Self::new(kind, context)
        }
    }

    pub(crate) fn group(self, group: GroupId) -> Self {
        Self {
            group: Some(group),
            ..self
        }
    }

    pub(crate) fn at(self, path: &Path) -> Self {
        Self {
            path: Some(path.to_path_buf()),
            ..self
        }
    }

    pub(crate) fn corrupt(context: &'static str, group: GroupId, range: Range<Offset>) -> Self {
        Self {
            range: Some(range),
            ..Self::new(Kind::Corrupt, context).group(group)
        }
    }
}

/// Whether an error means that there is no room: back-pressure, not a fence.
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// What Linux says of bytes that the disk or the file system has lost. A read with O_DIRECT gets the block layer's
/// own code: ENODATA for a bad sector, EILSEQ for a wrong integrity sum, EREMOTEIO for an error of the device. Other
/// reads get EIO. File systems say EBADMSG or EUCLEAN of what they find corrupt.
const LOST: [i32; 6] = [5, 61, 84, 121, 74, 117];

/// Whether an error says something of the file. Others pass: too many are open, or memory is short.
pub(crate) fn is_lost(error: &io::Error) -> bool {
    let is_known = |code| LOST.contains(&code);
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error().is_some_and(is_known)
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoSuchGroup => "no such group on this core",
            Self::GroupExists => "the group exists already",
            Self::OutOfRange => "out of the log's range",
            Self::Corrupt => "corrupt data",
            Self::Fenced => "the log is fenced after a failed write",
            Self::DiskFull => "the disk is full",
            Self::Overloaded => "too many records wait for the disk",
            Self::TooLarge => "the entry is larger than a journal frame",
            Self::Closed => "the log is closing",
            Self::Io => "I/O error",
        })
    }
}

/// Includes the system's error, because log lines and the fence keep only this text. The caller names the
/// partition: a group's number means nothing to an operator.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.context)?;
        if let Some(path) = &self.path {
            write!(f, " {}", path.display())?;
        }
        if let Some(range) = &self.range {
            write!(f, ", offsets {}..{}", range.start, range.end)?;
        }
        let Some(source) = &self.source else {
            return write!(f, ": {}", self.kind);
        };
        write!(f, ": {source}")?;
        match source.kind() {
            io::ErrorKind::PermissionDenied => {
                f.write_str("; the user that runs corelog must own all files of the data directory")
            }
            io::ErrorKind::NotFound => Ok(()),
            _ if is_lost(source) => f.write_str("; check the disk, and replace it if this repeats"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|e| e as _)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_the_cause() {
        let check = |code, expected: &str| {
            let source = io::Error::from_raw_os_error(code);
            let text = Error::io("open file", Path::new("/d/f"), source).to_string();
            assert_eq!(text, format!("open file /d/f: {expected}"));
        };
        check(
            13,
            "Permission denied (os error 13); the user that runs corelog must own all files of the data directory",
        );
        check(
            5,
            "Input/output error (os error 5); check the disk, and replace it if this repeats",
        );
        check(28, "No space left on device (os error 28)");
        let corrupt = Error::corrupt("read", GroupId(7), Offset(1)..Offset(3));
        assert!(corrupt.to_string().ends_with("offsets 1..3: corrupt data"));
    }

    #[test]
    fn a_bad_sector_is_told_apart_from_what_passes() {
        // ENODATA: a direct read of a bad sector. EIO: any other read of it.
        for code in [61, 5] {
            assert!(is_lost(&io::Error::from_raw_os_error(code)), "{code}");
        }
        // ENOMEM, EMFILE.
        for code in [12, 24] {
            assert!(!is_lost(&io::Error::from_raw_os_error(code)), "{code}");
        }
    }
}
