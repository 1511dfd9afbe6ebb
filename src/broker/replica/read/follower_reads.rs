//! Whether consumers read from a follower, which then needs each commit promptly.

use std::time::Duration;

use corelog_base::Monotonic;

use crate::replica::{Replica, ReplicaEnv};

/// How long a fetch counts as a reader. A consumer has no watch while it processes its records, or
/// if its fetches never wait.
const READER_TIMEOUT: Duration = Duration::from_secs(10);

impl Replica {
    /// Records that this follower serves a fetch.
    pub(crate) fn record_follower_read(&mut self, now: Monotonic) {
        self.last_follower_read = Some(now);
    }

    /// Returns whether a consumer watches this follower, or has recently fetched from it.
    pub(crate) fn has_readers(&mut self, env: &dyn ReplicaEnv) -> bool {
        // Forget an old fetch, so that later calls need not read the clock.
        self.last_follower_read.take_if(|time| env.now().since(*time) > READER_TIMEOUT);
        self.last_follower_read.is_some() || self.watch_count() > 0
    }
}
