//! Locks last only as long as the leader and the coordinator under which they were given.
//!
//! A leader that dies releases nothing, and clients drop their verdicts when a leader changes. Without this rule, such
//! records would wait for the end of their locks.

use std::time::Duration;

use corelog_base::{LeaderEpoch, Monotonic};

#[derive(Default)]
pub(super) struct Tenure {
    /// Of the partition's leader, as far as this coordinator has heard.
    epoch: Option<LeaderEpoch>,
    /// Until then a member may count on a lock from before.
    earlier_locks_end: Option<Monotonic>,
}

impl Tenure {
    /// This coordinator has loaded, or has heard of a new leader.
    pub(super) fn begin(&mut self, now: Monotonic, lock: Duration) {
        self.earlier_locks_end = Some(now + lock);
    }

    /// True if this leader follows another one.
    #[must_use]
    pub(super) fn hear(&mut self, epoch: Option<LeaderEpoch>) -> bool {
        let is_new = self.epoch.is_some() && epoch > self.epoch;
        self.epoch = self.epoch.max(epoch);
        is_new
    }

    /// Whether a member may have lost a lock through no fault of its own.
    pub(super) fn is_young(&self, now: Monotonic) -> bool {
        Some(now) < self.earlier_locks_end
    }
}
