//! When a process may write to Kafka.
//!
//! A leader of corelog keeps its holder only in memory, and only while the connection lasts. So a hold can end at any
//! moment, unknown to the holder. A holder therefore writes only for [`LEASE`] after it has sent an accepted report, and
//! a new holder first waits for that long.

use std::time::Duration;

use tokio::time::Instant;

pub(super) const LEASE: Duration = Duration::from_secs(3);

/// An unbroken series of accepted reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    from: Instant,
    until: Instant,
}

impl Hold {
    /// The hold after a report that was accepted. Its answer took `took`.
    pub(super) fn renewed(before: Option<Self>, sent: Instant, took: Duration) -> Self {
        let answered = sent + took;
        let unbroken = before.filter(|before| answered < before.until);
        Self {
            from: unbroken.map_or(answered + LEASE, |before| before.from),
            until: sent + LEASE,
        }
    }

    /// Since when no other process starts a write. None if this process may not write now.
    pub(super) fn exclusive_since(self, now: Instant) -> Option<Instant> {
        (self.from..self.until).contains(&now).then_some(self.from)
    }
}
