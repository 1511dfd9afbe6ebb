//! The error of `tier init`, `tier claim`, and the tasks that concern the cluster's whole prefix.

use std::fmt;

/// The failure of an operation that needs both the controller and the bucket. The operation can be
/// repeated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TierCommandError {
    /// The metadata could not be confirmed or changed.
    Broker(crate::Error),
    Bucket(corelog_tier::Error),
    /// The operation is unsafe or impossible. The message has the remedy.
    Refused(String),
}

impl From<crate::Error> for TierCommandError {
    fn from(error: crate::Error) -> Self {
        Self::Broker(error)
    }
}

impl From<corelog_tier::Error> for TierCommandError {
    fn from(error: corelog_tier::Error) -> Self {
        Self::Bucket(error)
    }
}

impl fmt::Display for TierCommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(crate::Error::TimedOut) => {
                f.write_str("the controller quorum does not respond")
            }
            Self::Broker(error) => error.fmt(f),
            Self::Bucket(error) => error.fmt(f),
            Self::Refused(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for TierCommandError {}
