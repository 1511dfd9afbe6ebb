//! The lease that lets only one process at a time write a partition to Kafka.
//!
//! A corelog leader keeps a partition's holder only in memory, and only while the connection lasts.
//! So a process can lose its claim at any moment without noticing. A holder therefore writes only
//! for [`LEASE_DURATION`] after it has sent an accepted report, and a new holder first waits for
//! that long.

use std::time::Duration;

use tokio::time::Instant;

/// The time for which a process may write after it has sent an accepted report.
pub(super) const LEASE_DURATION: Duration = Duration::from_secs(3);

/// The period in which this process may write a partition to Kafka. An unbroken series of accepted
/// reports extends it.
#[derive(Clone, Copy, Debug)]
pub(super) struct WriteLease {
    /// The time by which the lease of any earlier holder has expired.
    from: Instant,
    /// The expiry (exclusive).
    until: Instant,
}

impl WriteLease {
    /// Returns the lease after an accepted report. It continues `previous` only if the response
    /// arrived before that expired.
    pub(super) fn renewed(previous: Option<Self>, sent_at: Instant, round_trip: Duration) -> Self {
        let received_at = sent_at + round_trip;
        let unbroken = previous.filter(|previous| received_at < previous.until);
        Self {
            from: unbroken.map_or(received_at + LEASE_DURATION, |previous| previous.from),
            until: sent_at + LEASE_DURATION,
        }
    }

    /// Returns the time since which no other process can have started a write, or `None` if this
    /// process may not write now.
    pub(super) fn exclusive_since(self, now: Instant) -> Option<Instant> {
        (self.from..self.until).contains(&now).then_some(self.from)
    }
}
