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

/// The source's `delete.retention.ms` over time. A raised value brings no tombstone back, so the
/// shorter one counts until the log has been level after the change.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct TombstoneRetention {
    current: Option<Duration>,
    /// The shortest earlier value, and the time of the last change.
    earlier: Option<(Duration, Instant)>,
}

impl TombstoneRetention {
    pub(super) fn set(&mut self, value: Option<Duration>, level: LevelTime, now: Instant) {
        if value != self.current {
            self.earlier = self.shortest_since(level).map(|shortest| (shortest, now));
            self.current = value;
        }
    }

    /// The shortest value since the log was last level.
    pub(super) fn shortest_since(&self, level: LevelTime) -> Option<Duration> {
        let earlier = self
            .earlier
            .filter(|(_, changed)| level < LevelTime::At(*changed));
        earlier
            .map(|(value, _)| value)
            .into_iter()
            .chain(self.current)
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raised_retention_counts_once_the_log_was_level_again() {
        let [short, long] = [1, 60].map(Duration::from_secs);
        let start = Instant::now();
        let level = LevelTime::At(start);
        let mut retention = TombstoneRetention::default();
        retention.set(Some(short), level, start);
        retention.set(Some(long), level, start + short);
        assert_eq!(retention.shortest_since(level), Some(short));
        assert_eq!(
            retention.shortest_since(LevelTime::At(start + long)),
            Some(long)
        );
    }
}
