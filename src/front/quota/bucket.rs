//! A token bucket in one number, which all cores change (the generic cell rate algorithm).
//!
//! The number is the time at which all that was used is paid for. At 1 MB/s, a request of 2 MB moves it by two seconds.
//! If it is in the future then, the client waits until that time. It lags at most [`BURST`] behind the clock, so an idle
//! client saves up no more than that.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use corelog_base::Monotonic;

/// Kafka measures rates over this window, so it lets the same bursts pass.
pub(super) const BURST: Duration = Duration::from_secs(10);

/// What the clients that share a quota have used. Each has a cache line of its own, because other cores write to its
/// neighbours.
#[derive(Default, Debug)]
#[repr(align(64))]
pub(super) struct Usage {
    pub(super) all: Bucket,
    /// The first request of each connection counts here too. See [`super::Account::queue_up`].
    pub(super) first_requests: Bucket,
}

#[derive(Default, Debug)]
pub(super) struct Bucket {
    /// That time plus [`BURST`]. So 0 is a full bucket, however young the clock is.
    full_at: AtomicU64,
}

impl Bucket {
    /// Takes what the quota gives in the time `cost`, and says how long the client waits for it. The charge raises the
    /// debt to `debt_max` at most.
    pub(super) fn charge(&self, now: Monotonic, cost: Duration, debt_max: Duration) -> Duration {
        let latest = now + BURST + debt_max;
        let moved = |full_at: u64| {
            (Monotonic(full_at).max(now) + cost)
                .min(latest)
                .max(Monotonic(full_at))
        };
        let before = self
            .full_at
            .fetch_update(Relaxed, Relaxed, |at| Some(moved(at).0));
        moved(before.unwrap_or_else(|at| at))
            .since(now + BURST)
            .min(debt_max)
    }

    /// How long it takes until nothing is owed.
    pub(super) fn debt(&self, now: Monotonic) -> Duration {
        self.missing(now).saturating_sub(BURST)
    }

    /// How long it takes until the bucket is full. If that is zero, forgetting the bucket changes nothing.
    pub(super) fn missing(&self, now: Monotonic) -> Duration {
        Monotonic(self.full_at.load(Relaxed)).since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_burst_passes_and_the_rest_waits() {
        let bucket = Bucket::default();
        let start = Monotonic(5);
        let charge = |after: u32, cost: u32| {
            let delay = bucket.charge(start + after * SECOND, cost * SECOND, Duration::MAX);
            delay.as_secs()
        };
        assert_eq!([charge(0, 10), charge(0, 2), charge(1, 3)], [0, 2, 4]);
        // An hour without requests saves up ten seconds.
        assert_eq!(charge(3600, 11), 1);
        let late = start + 3600 * SECOND;
        assert_eq!(bucket.charge(late, Duration::MAX, 7 * SECOND), 7 * SECOND);
    }

    #[test]
    fn threads_lose_no_charge() {
        let bucket = Bucket::default();
        let now = Monotonic(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..10_000 {
                        bucket.charge(now, SECOND, Duration::MAX);
                    }
                });
            }
        });
        assert_eq!(bucket.debt(now), 40_000 * SECOND - BURST);
    }
}
