//! Measures the duration of the journal's flushes.

use std::time::Duration;

use corelog_base::Monotonic;

/// The maximum number of durations kept between two collections. The fastest disks flush about this
/// often per second.
const DURATIONS_MAX: usize = 1 << 16;
/// The maximum number of samples per load interval, which is enough for one percentile.
const RECENT_MAX: usize = 1 << 10;

/// The timings of the flushes of one core's journal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FlushTimes {
    /// The duration of each flush since the last collection, including its write.
    pub durations: Vec<Duration>,
    /// The start of the flush in progress, if there is one.
    pub running_since: Option<Monotonic>,
}

impl FlushTimes {
    /// Records the end of the flush in progress, if there is one, and returns its duration.
    pub(crate) fn finish_flush(&mut self, now: Monotonic) -> Option<Duration> {
        let duration = now.since(self.running_since.take()?);
        if self.durations.len() < DURATIONS_MAX {
            self.durations.push(duration);
        }
        Some(duration)
    }

    /// Returns the timings so far, and clears the durations.
    pub(crate) fn take(&mut self) -> Self {
        let empty = Vec::with_capacity(self.durations.len());
        Self {
            durations: std::mem::replace(&mut self.durations, empty),
            running_since: self.running_since,
        }
    }
}

/// The durations of the flushes in the current interval of load measurement.
#[derive(Default)]
pub(crate) struct RecentFlushes(Vec<Duration>);

impl RecentFlushes {
    pub(crate) fn push(&mut self, duration: Duration) {
        if self.0.len() < RECENT_MAX {
            self.0.push(duration);
        }
    }

    /// Ends the interval, and returns the 90th percentile of its flush times. If no flush has
    /// completed, returns the age of the one in progress, or zero.
    pub(crate) fn take_p90(
        &mut self,
        running_since: Option<Monotonic>,
        now: Monotonic,
    ) -> Duration {
        let rank = self.0.len() * 9 / 10;
        let p90 = if self.0.is_empty() {
            running_since.map_or(Duration::ZERO, |began| now.since(began))
        } else {
            *self.0.select_nth_unstable(rank).1
        };

        self.0.clear();
        p90
    }
}
