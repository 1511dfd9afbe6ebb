//! How long the journal's flushes take.

use std::time::Duration;

use corelog_base::Monotonic;

/// So many are kept until they are taken. The fastest disks flush about as often in a second.
const ENDED_MAX: usize = 1 << 16;

/// The flushes of one core's journal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FlushTimes {
    /// Of those that have ended since they were last taken, each with its write.
    pub ended: Vec<Duration>,
    /// When the one began that has not ended yet.
    pub running: Option<Monotonic>,
}

impl FlushTimes {
    pub(crate) fn end(&mut self, now: Monotonic) {
        if let Some(began) = self.running.take()
            && self.ended.len() < ENDED_MAX
        {
            self.ended.push(now.since(began));
        }
    }

    pub(crate) fn take(&mut self) -> Self {
        let room = Vec::with_capacity(self.ended.len());
        Self {
            ended: std::mem::replace(&mut self.ended, room),
            running: self.running,
        }
    }
}
