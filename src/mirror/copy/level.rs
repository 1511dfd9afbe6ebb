//! When a mirror was last level with its source. The stop for tombstones goes by that time.

use std::time::Duration;

use corelog_base::LastLevel;
use tokio::time::Instant;

/// [`LastLevel`] on the clock of this process. The greater of two values is the better knowledge.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum LevelTime {
    /// The leader stores no time, and this process has not found the log level.
    #[default]
    Unknown,
    /// The log has changed its role or lost its end, and was not level since.
    Never,
    At(Instant),
}

impl LevelTime {
    /// Converts the answer to a request that was sent at `requested`.
    pub(super) fn of(stored: LastLevel, requested: Instant) -> Self {
        match stored {
            LastLevel::Unknown => Self::Unknown,
            LastLevel::Never => Self::Never,
            LastLevel::Ago(age) => requested.checked_sub(age).map_or(Self::Never, Self::At),
        }
    }

    /// The time from then to `now`, or None if it is unknown.
    pub(super) fn age(self, now: Instant) -> Option<Duration> {
        match self {
            Self::Unknown => None,
            Self::Never => Some(Duration::MAX),
            Self::At(time) => Some(now - time),
        }
    }
}
