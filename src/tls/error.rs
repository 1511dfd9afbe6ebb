//! Why keys, certificates or their settings can't be used.

use std::fmt;

/// Prints as one sentence with the remedy. It never holds a secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    kind: ErrorKind,
    text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// A file can't be read.
    Unreadable,
    /// The content is cut short, corrupt, or of a kind that isn't supported.
    Format,
    /// A password is missing or wrong.
    Password,
    /// No certificate belongs to the key.
    KeyMismatch,
    /// A certificate is not valid any more, or not yet.
    Expired,
    /// A certificate is of X.509 version 1, which rustls refuses.
    Version1,
    /// A setting has a wrong value, or lacks another one.
    Setting,
}

impl Error {
    pub fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { kind, text }
    }

    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn format(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Format, text)
    }

    /// Puts the file or the setting in front.
    pub(crate) fn at(self, place: impl fmt::Display) -> Self {
        Self::new(self.kind, format!("{place}: {}", self.text))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl std::error::Error for Error {}
