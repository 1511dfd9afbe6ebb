//! The error type of this crate.

use std::fmt;

/// The failure of a login, or of fetching a key set or a token.
///
/// The message never contains a password, a key or a token, and doesn't reveal whether a user
/// exists. So a server may send it to the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    pub kind: ErrorKind,
    message: String,
}

/// The category of an authentication [`Error`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// A message does not have the form that its mechanism prescribes.
    Malformed,
    /// The credentials are wrong.
    Refused,
    /// The credentials could not be checked or fetched. A retry may succeed.
    Unavailable,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { kind, message }
    }

    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Malformed, message)
    }

    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Refused, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    /// Returns the refusal for both an unknown user and a wrong password, which a client must not
    /// be able to distinguish.
    pub(crate) fn wrong_password() -> Self {
        Self::refused("invalid username or password")
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
