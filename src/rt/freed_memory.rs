//! Decides when the heap's freed memory goes back to the system.
//!
//! A load mostly uses freed memory again, and new pages cost CPU time. So it is kept during a load,
//! for up to a minute. But freed blocks are of no use to requests of another size, and the process
//! could outgrow its budgets. A node therefore sets a size above which it keeps none.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use crate::{allocator, sys};

/// The time after which freed memory is returned even under load.
const RETENTION_MAX: Duration = Duration::from_secs(60);
/// The time between two readings of the process's size, while it has a limit.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The growth after which a process above its limit returns memory again at once. Without it, one
/// that uses more than the limit would return and fault in the same pages at each check.
const GROWTH_BYTES_MIN: u64 = 32 << 20;
/// The time after which a process above its limit returns memory again without having grown.
const RETENTION_ABOVE_LIMIT: Duration = Duration::from_secs(5);

/// The resident size of the process above which it keeps no freed memory.
static RESIDENT_BYTES_MAX: AtomicU64 = AtomicU64::new(u64::MAX);

/// Sets the resident size above which this process returns its freed memory, even under load.
/// `None` removes that limit. It has no effect in a process without the page thread, or if
/// `MIMALLOC_PURGE_DELAY` is set.
pub fn return_freed_memory_above(resident_bytes: Option<u64>) {
    RESIDENT_BYTES_MAX.store(resident_bytes.unwrap_or(u64::MAX), Relaxed);
}

/// The page thread's record of when it has returned freed memory.
pub(crate) struct FreedMemory {
    returned_at: Instant,
    size_checked_at: Instant,
    /// The smallest resident size of the process since the last return.
    smallest_bytes: u64,
}

impl FreedMemory {
    /// Takes the return of freed memory over from the allocator, which would do it on whichever
    /// core allocates next. Returns `None` if the operator has set the allocator's own delay.
    pub(crate) fn take_over() -> Option<Self> {
        allocator::set_memory_purge_delay(10 * RETENTION_MAX).then(Self::new)
    }

    /// Creates the record of a process that has just returned its freed memory.
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self { returned_at: now, size_checked_at: now, smallest_bytes: 0 }
    }

    /// Returns the freed memory if there is no load, or if it has been kept for long enough.
    pub(crate) fn return_if_unneeded(&mut self, has_load: bool) {
        if !has_load || self.returned_at.elapsed() >= RETENTION_MAX {
            self.return_now();
        }
    }

    pub(crate) fn was_returned_after(&self, time: Instant) -> bool {
        self.returned_at > time
    }

    /// Returns when [`Self::return_if_too_large`] is due, or `None` if the process has no limit.
    pub(crate) fn next_size_check(&self) -> Option<Instant> {
        let has_limit = RESIDENT_BYTES_MAX.load(Relaxed) != u64::MAX;
        has_limit.then(|| self.size_checked_at + SIZE_CHECK_INTERVAL)
    }

    /// Returns the freed memory if a check of the process's size is due, and finds it too large.
    pub(crate) fn return_if_too_large(&mut self) {
        let now = Instant::now();
        if self.next_size_check().is_none_or(|due| now < due) {
            return;
        }

        self.size_checked_at = now;
        let bytes_max = RESIDENT_BYTES_MAX.load(Relaxed);
        if resident_bytes().is_some_and(|bytes| self.record_size(bytes, bytes_max, now)) {
            self.return_now();
        }
    }

    /// Records the size of the process, and returns whether it calls for a return.
    fn record_size(&mut self, resident_bytes: u64, bytes_max: u64, now: Instant) -> bool {
        // The cache gives its own pages back, so the process also shrinks between two returns.
        self.smallest_bytes = self.smallest_bytes.min(resident_bytes);

        let has_grown = resident_bytes - self.smallest_bytes >= GROWTH_BYTES_MIN;
        let has_waited = now - self.returned_at >= RETENTION_ABOVE_LIMIT;
        resident_bytes > bytes_max && (has_grown || has_waited)
    }

    fn return_now(&mut self) {
        allocator::return_freed_memory();
        self.returned_at = Instant::now();
        self.smallest_bytes = resident_bytes().unwrap_or(self.smallest_bytes);
    }
}

/// Returns the resident size of this process, or `None` if it can't be read, for example for lack
/// of a file descriptor.
fn resident_bytes() -> Option<u64> {
    let sizes = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = sizes.split_whitespace().nth(1)?.parse().ok()?;
    Some(pages * sys::page_bytes() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the last of these sizes calls for a return. The limit is 800 MiB, and the
    /// first size is that after the previous return, which was `seconds` ago.
    fn is_return_due(sizes_mib: &[u64], seconds: u64) -> bool {
        let returned_at = Instant::now();
        let smallest_bytes = sizes_mib[0] << 20;
        let mut freed = FreedMemory { returned_at, size_checked_at: returned_at, smallest_bytes };

        let now = returned_at + Duration::from_secs(seconds);
        let mut is_due = false;
        for mib in sizes_mib {
            is_due = freed.record_size(mib << 20, 800 << 20, now);
        }
        is_due
    }

    #[test]
    fn a_process_within_its_limit_keeps_freed_memory() {
        assert!(!is_return_due(&[0, 800], 10));
        assert!(is_return_due(&[0, 801], 0));
    }

    #[test]
    fn a_process_above_its_limit_must_grow_or_wait_between_two_returns() {
        assert!(!is_return_due(&[900, 931], 4));
        assert!(is_return_due(&[900, 932], 0));
        assert!(is_return_due(&[900, 900], 5));
    }

    #[test]
    fn growth_counts_from_the_size_to_which_the_cache_has_shrunk() {
        assert!(is_return_due(&[5000, 700, 801], 0));
    }

    #[test]
    fn the_resident_size_includes_written_memory() {
        let written = std::hint::black_box(vec![7_u8; 64 << 20]);
        assert!(resident_bytes().unwrap() >= written.len() as u64);
    }
}
