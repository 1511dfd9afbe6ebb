//! The one error of this crate.

use std::fmt;

/// What callers branch on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A name or a folder that the user gave is wrong.
    Usage,
    /// This process may not change the host.
    Forbidden,
    /// The former values can't be read or saved.
    Storage,
}

/// What went wrong, and what to do about it.
#[derive(Debug)]
pub struct Error {
    pub kind: Kind,
    message: String,
}

impl Error {
    pub(crate) fn new(kind: Kind, message: impl Into<String>) -> Self {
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
