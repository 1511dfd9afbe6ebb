//! Distinguishes a stream of large batches from occasional ones.

use corelog_base::Monotonic;

use crate::BulkOptions;

/// A leaky bucket of the bytes of a core's large batches.
#[derive(Default)]
pub(super) struct BulkRate {
    /// The fill level of the bucket.
    bytes: u64,
    last_update: Monotonic,
}

impl BulkRate {
    /// Adds the bytes of large batches, and returns whether they are part of a sustained stream.
    pub(super) fn add(&mut self, bytes: u64, now: Monotonic, options: &BulkOptions) -> bool {
        let elapsed_ns = now.since(self.last_update).as_nanos();
        let leaked = elapsed_ns * u128::from(options.bytes_per_second_min) / 1_000_000_000;
        let leaked = u64::try_from(leaked).unwrap_or(u64::MAX);
        // The bucket holds twice the threshold, so that a short pause does not end the stream.
        let bytes_max = options.bytes_ahead_min.saturating_mul(2);
        self.bytes = (self.bytes.saturating_sub(leaked) + bytes).min(bytes_max);
        self.last_update = now;
        self.bytes >= options.bytes_ahead_min
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Runs steps of (batches, kB per batch, ms before each, expected number that count as a
    /// stream).
    fn check(steps: &[(u64, u64, u64, usize)]) {
        let mut rate = BulkRate::default();
        let mut now = Monotonic::default();
        for (batches, kb, gap_ms, expected) in steps.iter().copied() {
            let streamed = (0..batches).filter(|_| {
                now = now + Duration::from_millis(gap_ms);
                rate.add(kb * 1000, now, &BulkOptions::default())
            });
            assert_eq!(streamed.count(), expected, "{kb} kB each {gap_ms} ms");
        }
    }

    #[test]
    fn lone_batches_are_no_stream() {
        check(&[(1000, 100, 50, 0), (100, 1048, 1000, 0)]);
    }

    #[test]
    fn a_stream_outlasts_a_short_pause_and_ends_with_a_long_one() {
        check(&[(100, 100, 1, 84), (1, 100, 500, 1), (1, 100, 2000, 0)]);
    }
}
