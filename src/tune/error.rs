//! The error type of this crate.

use std::fmt;

/// The category of an [`Error`], on which callers branch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// The user gave an unknown setting id or an invalid directory.
    Usage,
    /// This process may not change the host.
    Forbidden,
    /// The original values, which `undo` needs, can't be read or saved.
    Storage,
}

/// A failure of `corelog tune`, with a message that states the cause and the remedy.
#[derive(Debug)]
pub struct Error {
    pub kind: ErrorKind,
    message: String,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { kind, message }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
