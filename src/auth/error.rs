//! Why a login or a fetch failed.

use std::fmt;

/// It never holds a password, a key or a token, and doesn't say whether a user exists. So a server may send its text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    pub kind: ErrorKind,
    text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// A message does not have the form that its mechanism prescribes.
    Malformed,
    /// The credentials are wrong.
    Refused,
    /// Nothing is known about the credentials: another try may succeed.
    Unavailable,
}

impl Error {
    pub fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { kind, text }
    }

    pub(crate) fn malformed(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Malformed, text)
    }

    pub(crate) fn refused(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Refused, text)
    }

    pub(crate) fn unavailable(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, text)
    }

    /// The same for an unknown user and a wrong password.
    pub(crate) fn wrong_password() -> Self {
        Self::refused("invalid username or password")
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl std::error::Error for Error {}
