//! Log lines that anybody who can connect can cause. Clients try again at once, so few of these lines are written.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use corelog_base::TimestampMs;

const LINE_EVERY_MS: u64 = 10_000;

/// One kind of line, for all cores.
#[derive(Debug)]
pub(crate) struct Complaints {
    written_ms: AtomicI64,
    skipped: AtomicU64,
}

impl Complaints {
    pub(crate) const fn new() -> Self {
        Self {
            written_ms: AtomicI64::new(i64::MIN),
            skipped: AtomicU64::new(0),
        }
    }

    /// Some if a line is due, with the number of lines that were skipped since the last one.
    pub(crate) fn admit(&self, now: TimestampMs) -> Option<u64> {
        let due = |last: i64| (now.0.abs_diff(last) >= LINE_EVERY_MS).then_some(now.0);
        if self
            .written_ms
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, due)
            .is_ok()
        {
            return Some(self.skipped.swap(0, Ordering::Relaxed));
        }
        self.skipped.fetch_add(1, Ordering::Relaxed);
        None
    }
}

/// A client has started a handshake on a listener without TLS.
pub fn note_unexpected_tls(peer: SocketAddr, now: TimestampMs) {
    static COMPLAINTS: Complaints = Complaints::new();
    if let Some(skipped) = COMPLAINTS.admit(now) {
        tracing::warn!(
            %peer,
            skipped,
            "a client speaks TLS to a listener without it: give the client the port of a TLS listener, or turn off \
             TLS in its security.protocol"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_interval_counts_the_others() {
        let complaints = Complaints::new();
        let admitted =
            [50_000, 50_001, 59_999, 60_000, 0].map(|ms| complaints.admit(TimestampMs(ms)));
        assert_eq!(admitted, [Some(0), None, None, Some(2), Some(0)]);
    }
}
