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
    /// The same end, of a node that has not served yet.
    pub(crate) fn at_start(self) -> Self {
        match self {
            Self::Removed(words) => Self::StaysRemoved(words),
            other => other,
        }
    }
}
