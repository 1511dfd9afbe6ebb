//! A core's lease on the names of topics: while it lasts, no name in the image belongs to another topic.
//!
//! 1. A quorum read that starts at time t shows each deletion that was committed before t.
//! 2. The controller gives a name to a new topic no sooner than [`NAME_REST`] after the deletion was committed.
//!
//! So a topic in the image may be deleted, but it has no successor before t + [`LEASE`].

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Credits;

const LEASE: Duration = Duration::from_millis(450);
/// Longer than the lease, because the clocks of two nodes don't run equally fast.
pub(super) const NAME_REST: Duration = Duration::from_millis(500);

pub(crate) struct Lease {
    until: Option<Monotonic>,
    /// When the first request has found no lease, since the last quorum read that succeeded.
    missed_since: Option<Monotonic>,
    turn: Credits,
}

impl Lease {
    pub(crate) fn new() -> Self {
        Self {
            until: None,
            missed_since: None,
            turn: Credits::new(1),
        }
    }

    pub(crate) fn covers(&self, at: Monotonic) -> bool {
        Some(at) < self.until
    }

    /// A quorum read that was started then has succeeded.
    pub(crate) fn renew(&mut self, started: Monotonic) {
        self.until = self.until.max(Some(started + LEASE));
        self.missed_since = None;
    }

    /// A quorum read has failed. Gives for how long they have.
    pub(crate) fn miss(&mut self, started: Monotonic, now: Monotonic) -> Duration {
        now.since(*self.missed_since.get_or_insert(started))
    }

    /// One request renews the lease at a time, for all that wait.
    pub(crate) fn turn(&self) -> Credits {
        self.turn.clone()
    }
}
