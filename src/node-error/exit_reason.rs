//! The reasons why a node exits by itself.

use std::fmt;

use crate::error::Error;

/// The reason why a node has stopped without a signal. Each variant has a message for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ExitReason {
    /// The node could not start, or has failed while running. Another start may succeed.
    Failed(Error),
    /// The node served until it was removed from its cluster. This is a planned exit.
    Removed(String),
    /// The node was removed before this start could serve. Every further start ends the same way.
    AlreadyRemoved(String),
}

impl From<Error> for ExitReason {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Formats the message that the process prints last.
impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => error.fmt(f),
            Self::Removed(message) | Self::AlreadyRemoved(message) => f.write_str(message),
        }
    }
}

impl ExitReason {
    /// Returns the exit code of the process. It is not 0 for a node that was already removed:
    /// systemd takes 0 for a failure if the service was never ready, and would restart it.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Removed(_) => 0,
            Self::Failed(_) => 1,
            Self::AlreadyRemoved(_) => 2,
        }
    }

    /// Adapts the reason to a node that has not served yet: a removal becomes
    /// [`ExitReason::AlreadyRemoved`].
    pub fn during_startup(self) -> Self {
        match self {
            Self::Removed(message) => Self::AlreadyRemoved(message),
            other => other,
        }
    }
}
