//! The disk time that all cores share for background work.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use corelog_base::Monotonic;

use super::speed::{DiskOperation, DiskSpeed};

/// The longest time for which one piece of background I/O reserves the disk, whatever the estimates
/// are.
pub(super) const RESERVATION_MAX: Duration = Duration::from_millis(250);

/// The schedule of background I/O on one disk, which all cores share.
///
/// A piece reserves the time that it is expected to take, and the next piece does not wait for it
/// to end. So neither a write that hangs nor a core that stalls holds up other work.
#[derive(Debug, Default)]
pub(crate) struct DiskBudget {
    /// The end of the last reservation, as a [`Monotonic`].
    reserved_until: AtomicU64,
    /// The time at which the last background write ended, as a [`Monotonic`]. 0 if a flush has
    /// ended since.
    unflushed_write_ended: AtomicU64,
    pub(super) speed: DiskSpeed,
}

impl DiskBudget {
    /// Reserves the earliest free span of this length, and returns its start.
    pub(super) fn reserve(&self, length: Duration, now: Monotonic) -> Monotonic {
        let start = |reserved_until| now.max(Monotonic(reserved_until));
        let end = |reserved_until| Some((start(reserved_until) + length.min(RESERVATION_MAX)).0);
        let order = Ordering::Relaxed;
        let (Ok(previous_end) | Err(previous_end)) =
            self.reserved_until.fetch_update(order, order, end);
        start(previous_end)
    }

    /// Records the duration of a piece of background I/O that had a reservation and has ended
    /// `now`.
    pub(super) fn record_piece(
        &self,
        operation: DiskOperation,
        bytes: u64,
        elapsed: Duration,
        now: Monotonic,
    ) {
        self.speed.record_piece(operation, bytes, elapsed);
        if operation == DiskOperation::Write {
            self.unflushed_write_ended.store(now.0, Ordering::Relaxed);
        }
    }

    /// Records the duration of a journal frame that was written and flushed.
    pub(crate) fn record_flush(&self, began: Monotonic, ended: Monotonic) {
        self.speed.record_flush(ended.since(began));
        let write_ended = self.unflushed_write_ended.swap(0, Ordering::Relaxed);
        if write_ended == 0 {
            self.record_frame(began, ended);
        } else {
            // This flush also had to write back a background piece from the disk's cache.
            let after_write = ended.since(began.max(Monotonic(write_ended)));
            self.speed.record_flush_after_write(after_write);
            self.speed.record_delayed_frame(ended.since(began));
        }
    }

    /// Records the duration of a journal frame that had no background write to flush.
    pub(crate) fn record_frame(&self, began: Monotonic, ended: Monotonic) {
        if Monotonic(self.reserved_until.load(Ordering::Relaxed)) <= began {
            self.speed.record_frame(ended.since(began));
        } else {
            self.speed.record_delayed_frame(ended.since(began));
        }
    }

    /// Returns how many bytes the disk writes in the time of one flush, or 0 until that is
    /// measured.
    pub(crate) fn flush_cost_bytes(&self) -> u64 {
        self.speed.flush_cost_bytes()
    }
}
