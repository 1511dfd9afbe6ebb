//! The cost of one flush, by which the write path chooses between few flushes and early ones.

use std::time::Duration;

use corelog_base::Monotonic;

use super::atomics::{AtomicFloat, AtomicTime};
use super::units::bytes_in;
use super::work::SLOW_DISK_BYTES_PER_SECOND;

/// The time without a faster flush after which the estimate of the fastest one may double.
const FASTEST_FLUSH_LIFETIME: Duration = Duration::from_secs(2);
/// The approximate number of writes over which the cost in bytes is averaged.
const MEAN_WINDOW_WRITES: f64 = 16.0;

/// The estimated cost of a flush on one disk, which all cores share. It is zero until it is
/// measured.
#[derive(Debug, Default)]
pub(crate) struct FlushCost {
    fastest_seconds: AtomicFloat,
    fastest_at: AtomicTime,
    bytes: AtomicFloat,
}

impl FlushCost {
    /// Returns the time of the fastest recent flush, which has waited for nothing else.
    pub(crate) fn time(&self) -> Duration {
        Duration::from_secs_f64(self.fastest_seconds.get())
    }

    /// Returns about how many bytes the disk writes in the time of one flush.
    pub(crate) fn bytes(&self) -> u64 {
        // The small writes of a light load show too little.
        bytes_in(self.time(), SLOW_DISK_BYTES_PER_SECOND).max(self.bytes.get() as u64)
    }

    /// Records the duration of a flushed frame that has ended `now`.
    pub(crate) fn record_flush(&self, elapsed: Duration, now: Monotonic) {
        let seconds = elapsed.as_secs_f64();
        let fastest = self.fastest_seconds.get();

        if fastest == 0.0 || seconds <= fastest {
            self.fastest_seconds.set(seconds);
        } else if now.since(self.fastest_at.get()) >= FASTEST_FLUSH_LIFETIME {
            self.fastest_seconds.set(seconds.min(2.0 * fastest));
        } else {
            return;
        }
        self.fastest_at.advance_to(now);
    }

    /// Records the duration of a paced write.
    pub(super) fn record_write(&self, bytes: u64, elapsed: Duration) {
        // A write that is faster than a flush may only have reached a cache.
        let flushes = elapsed.div_duration_f64(self.time()).max(1.0);
        let mean = self.bytes.get();
        let sample = bytes as f64 / flushes;
        self.bytes.set(mean + (sample - mean) / MEAN_WINDOW_WRITES);
    }
}
