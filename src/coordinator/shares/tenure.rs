//! Locks last only as long as the leader and the coordinator under which they were granted.
//!
//! A leader that dies releases nothing, and clients drop their acknowledgements when a leader
//! changes. Without this rule, such records would wait until their locks expire.
//!
//! The acknowledgement of a record's former holder still counts, unless another member has acquired
//! the record since.

use std::time::Duration;

use corelog_base::{LeaderEpoch, Monotonic};

/// Tracks the changes of leader and coordinator that end a share partition's locks.
#[derive(Default)]
pub(super) struct LeaderTenure {
    /// The highest leader epoch of the partition that this coordinator has observed.
    epoch: Option<LeaderEpoch>,
    /// The time until which a member may still rely on a lock from before the last change.
    earlier_locks_end: Option<Monotonic>,
}

impl LeaderTenure {
    /// Starts a grace period of one lock duration, after a load or a change of leader.
    pub(super) fn begin(&mut self, now: Monotonic, lock_duration: Duration) {
        self.earlier_locks_end = Some(now + lock_duration);
    }

    /// Records the partition's leader epoch. Returns whether it is higher than one that was
    /// observed before.
    #[must_use]
    pub(super) fn observe_leader_epoch(&mut self, epoch: Option<LeaderEpoch>) -> bool {
        let is_new = self.epoch.is_some() && epoch > self.epoch;
        self.epoch = self.epoch.max(epoch);
        is_new
    }

    /// Returns whether a member may have lost an unexpired lock in a change of leader or
    /// coordinator.
    ///
    /// During this period, a refused acknowledgement gets NOT_LEADER_OR_FOLLOWER.
    pub(super) fn is_in_grace_period(&self, now: Monotonic) -> bool {
        self.earlier_locks_end.is_some_and(|end| now < end)
    }
}
