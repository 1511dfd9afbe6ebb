//! The one error of this crate.

use std::fmt;

#[derive(Clone, Debug)]
pub enum Kind {
    /// A call to one of the clusters has failed.
    Client(corelog_client::Error),
    /// The state of a cluster doesn't allow it.
    Refused,
    /// The caller asked for what cannot be.
    Invalid,
    TimedOut,
}

#[derive(Clone, Debug)]
pub struct Error {
    pub kind: Kind,
    /// Names the cluster, and says what to do where that is known.
    pub context: String,
}

impl Error {
    pub(crate) fn new(kind: Kind, context: impl Into<String>) -> Self {
        Self {
            kind,
            context: context.into(),
        }
    }

    /// `context` is a verb phrase that names the cluster, such as "list the source's groups".
    pub(crate) fn of(error: corelog_client::Error, context: impl Into<String>) -> Self {
        Self::new(Kind::Client(error), context)
    }

    pub fn is_retriable(&self) -> bool {
        matches!(&self.kind, Kind::Client(error) if error.is_retriable())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::Client(error) => write!(f, "{}: {error}", self.context),
            _ => f.write_str(&self.context),
        }
    }
}

impl std::error::Error for Error {}
