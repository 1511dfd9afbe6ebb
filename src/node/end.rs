//! Why a node ends.

/// Why a node has ended although no signal has asked for that. Each has a sentence that says what to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// It could not start, or something has failed. Another start may succeed.
    Failed(String),
    /// It has served until it was removed from its cluster. That is a planned end.
    Removed(String),
    /// It was removed before this start could serve. Each further start ends in the same way.
    StaysRemoved(String),
}

impl From<String> for End {
    fn from(why: String) -> Self {
        Self::Failed(why)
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

    /// What the process prints last.
    pub fn words(&self) -> &str {
        let (Self::Failed(words) | Self::Removed(words) | Self::StaysRemoved(words)) = self;
        words
    }

    /// The same end, of a node that has not served yet.
    pub(crate) fn at_start(self) -> Self {
        match self {
            Self::Removed(words) => Self::StaysRemoved(words),
            other => other,
        }
    }
}
