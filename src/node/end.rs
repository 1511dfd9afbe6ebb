//! Why a node ends.

use std::fmt;

use crate::error::Error;

/// Why a node has ended although no signal has asked for that. Each has a sentence that says what to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// It could not start, or something has failed. Another start may succeed.
    Failed(Error),
    /// It has served until it was removed from its cluster. That is a planned end.
    Removed(String),
    /// It was removed before this start could serve. Each further start ends in the same way.
    StaysRemoved(String),
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Formats the message that the process prints last.
impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => error.fmt(f),
            Self::Removed(message) | Self::StaysRemoved(message) => f.write_str(message),
        }
    }
}

impl End {
    /// Of the process. systemd takes 0 for a failure if the service was never ready, and would start it again.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Removed(_) => 0,
            Self::Failed(_) => 1,
            Self::StaysRemoved(_) => 2,
        }
    }

    /// The same end, of a node that has not served yet.
    pub(crate) fn at_start(self) -> Self {
        match self {
            Self::Removed(words) => Self::StaysRemoved(words),
            other => other,
        }
    }
}
