//! How long the journal's flushes take.

use std::time::Duration;

use corelog_base::Monotonic;

/// So many are kept until they are taken. The fastest disks flush about as often in a second.
const ENDED_MAX: usize = 1 << 16;
/// So many are enough for one percentile.
const RECENT_MAX: usize = 1 << 10;

/// The flushes of one core's journal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FlushTimes {
    /// Of those that have ended since they were last taken, each with its write.
    pub ended: Vec<Duration>,
    /// When the one began that has not ended yet.
    pub running: Option<Monotonic>,
}

impl FlushTimes {
    /// Gives how long the flush has taken, if one was running.
    pub(crate) fn end(&mut self, now: Monotonic) -> Option<Duration> {
        let took = now.since(self.running.take()?);
        if self.ended.len() < ENDED_MAX {
            self.ended.push(took);
        }
        Some(took)
    }

    pub(crate) fn take(&mut self) -> Self {
        let room = Vec::with_capacity(self.ended.len());
        Self {
            ended: std::mem::replace(&mut self.ended, room),
            running: self.running,
        }
    }
}

/// The flushes of the current interval of the disk's load.
#[derive(Default)]
pub(crate) struct RecentFlushes(Vec<Duration>);

impl RecentFlushes {
    pub(crate) fn push(&mut self, took: Duration) {
        if self.0.len() < RECENT_MAX {
            self.0.push(took);
        }
    }

    /// Ends the interval, and gives the time that nine of ten flushes have kept. If none has ended, that is the age of the
    /// running one, or zero.
    pub(crate) fn take_slow(&mut self, running: Option<Monotonic>, now: Monotonic) -> Duration {
        let at = self.0.len() * 9 / 10;
        let slow = if self.0.is_empty() {
            running.map_or(Duration::ZERO, |began| now.since(began))
        } else {
            *self.0.select_nth_unstable(at).1
        };
        self.0.clear();
        slow
    }
}
