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
/// The shortest time between two readings of the process's size.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// After a return, the process must grow by the limit divided by this before the next one. So one
/// that uses more than the limit doesn't return and fault in the same pages again and again.
const GROWTH_DIVISOR: u64 = 8;

/// The resident size of the process above which it keeps no freed memory.
static RESIDENT_BYTES_MAX: AtomicU64 = AtomicU64::new(u64::MAX);

/// Sets the resident size above which this process returns its freed memory, even under load.
/// `None` removes that limit. It has no effect in a process without the page thread.
pub fn return_freed_memory_above(resident_bytes: Option<u64>) {
    RESIDENT_BYTES_MAX.store(resident_bytes.unwrap_or(u64::MAX), Relaxed);
}

/// The page thread's record of when it has returned freed memory.
pub(crate) struct FreedMemory {
    returned_at: Instant,
    size_checked_at: Instant,
    /// The resident size of the process after the last return.
    remaining_bytes: u64,
}

impl FreedMemory {
    /// Takes the return of freed memory over from the allocator, which would do it on whichever
    /// core allocates next. Returns `None` if the operator has set the allocator's own delay.
    pub(crate) fn take_over() -> Option<Self> {
        let now = Instant::now();
        let freed_memory = Self { returned_at: now, size_checked_at: now, remaining_bytes: 0 };
        allocator::set_memory_purge_delay(10 * RETENTION_MAX).then_some(freed_memory)
    }

    /// Returns the freed memory if there is no load, or if it has been kept for long enough.
    pub(crate) fn return_if_unneeded(&mut self, has_load: bool) {
        if !has_load || self.returned_at.elapsed() >= RETENTION_MAX {
            self.return_now();
        }
    }

    /// Returns the freed memory if the process has grown beyond its limit.
    pub(crate) fn return_if_too_large(&mut self) {
        let bytes_max = RESIDENT_BYTES_MAX.load(Relaxed);
        if bytes_max == u64::MAX || self.size_checked_at.elapsed() < SIZE_CHECK_INTERVAL {
            return;
        }

        self.size_checked_at = Instant::now();
        if resident_bytes().is_some_and(|bytes| self.is_too_large(bytes, bytes_max)) {
            self.return_now();
        }
    }

    fn is_too_large(&self, resident_bytes: u64, bytes_max: u64) -> bool {
        let grown_bytes = resident_bytes.saturating_sub(self.remaining_bytes);
        resident_bytes > bytes_max && grown_bytes > bytes_max / GROWTH_DIVISOR
    }

    fn return_now(&mut self) {
        allocator::return_freed_memory();
        self.returned_at = Instant::now();
        self.remaining_bytes = resident_bytes().unwrap_or(self.remaining_bytes);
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

    #[test]
    fn a_process_above_its_limit_must_grow_between_two_returns() {
        let is_too_large = |remaining_bytes, resident_bytes| {
            let now = Instant::now();
            let freed = FreedMemory { returned_at: now, size_checked_at: now, remaining_bytes };
            freed.is_too_large(resident_bytes, 800)
        };

        assert!(!is_too_large(0, 800));
        assert!(is_too_large(0, 801));
        assert!(!is_too_large(900, 1000));
        assert!(is_too_large(900, 1001));
    }

    #[test]
    fn the_resident_size_includes_written_memory() {
        let written = std::hint::black_box(vec![7_u8; 64 << 20]);
        assert!(resident_bytes().unwrap() >= written.len() as u64);
    }
}
