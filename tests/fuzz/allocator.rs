//! A global allocator that counts the allocations and live bytes of each thread.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use mimalloc::MiMalloc;

/// Wraps mimalloc, the product's allocator, and counts allocations per thread. A test installs it
/// as its `#[global_allocator]`.
///
/// zstd's own state, some 160 KiB per thread, is allocated in C and not counted.
#[derive(Debug)]
pub struct CountingAllocator;

/// The heap usage of a piece of code, as reported by [`measure`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryUsage {
    /// The number of allocations and reallocations.
    pub allocations: u64,
    /// The peak of allocated bytes, not counting those that were allocated before the code ran.
    pub peak_bytes: usize,
}

/// The allocation counters of one thread.
#[derive(Clone, Copy)]
struct ThreadCounters {
    allocations: u64,
    /// Bytes allocated minus bytes freed. Negative if the thread has freed enough memory that other
    /// threads allocated.
    live_bytes: isize,
    /// The maximum of the live bytes since the innermost [`measure`] call began.
    peak_bytes: isize,
}

thread_local! {
    static COUNTERS: Cell<ThreadCounters> =
        const { Cell::new(ThreadCounters { allocations: 0, live_bytes: 0, peak_bytes: 0 }) };
}

/// Records one call of the allocator in this thread's counters.
#[inline]
fn update_counters(allocated_bytes: usize, freed_bytes: usize) {
    // The counters of an exiting thread may be gone. Nothing reads them then.
    let _ = COUNTERS.try_with(|cell| {
        let mut counters = cell.get();
        counters.allocations += u64::from(allocated_bytes > 0);
        counters.live_bytes = counters
            .live_bytes
            .saturating_add_unsigned(allocated_bytes)
            .saturating_sub_unsigned(freed_bytes);
        counters.peak_bytes = counters.peak_bytes.max(counters.live_bytes);
        cell.set(counters);
    });
}

/// Returns the bytes that this thread has allocated and not freed. Always 0 unless
/// [`CountingAllocator`] is installed.
pub fn held_bytes() -> isize {
    COUNTERS.with(|cell| cell.get().live_bytes)
}

/// Returns the number of allocations and reallocations that this thread has made. Always 0 unless
/// [`CountingAllocator`] is installed.
pub fn allocation_count() -> u64 {
    COUNTERS.with(|cell| cell.get().allocations)
}

/// Runs `code`, and returns its result with this thread's heap usage during the call. The usage is
/// zero unless [`CountingAllocator`] is installed.
pub fn measure<T>(code: impl FnOnce() -> T) -> (T, MemoryUsage) {
    let before = COUNTERS.with(|cell| {
        let counters = cell.get();
        cell.set(ThreadCounters { peak_bytes: counters.live_bytes, ..counters });
        counters
    });

    let value = code();

    // Restore the overall peak, in case this call is nested in another measurement.
    let after = COUNTERS.with(|cell| {
        let counters = cell.get();
        cell.set(ThreadCounters {
            peak_bytes: counters.peak_bytes.max(before.peak_bytes),
            ..counters
        });
        counters
    });

    let usage = MemoryUsage {
        allocations: after.allocations - before.allocations,
        peak_bytes: after.peak_bytes.saturating_sub(before.live_bytes).unsigned_abs(),
    };
    (value, usage)
}

// SAFETY: every call is forwarded to mimalloc unchanged, and counting does not allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        update_counters(layout.size(), 0);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        update_counters(layout.size(), 0);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        update_counters(0, layout.size());
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        update_counters(size, layout.size());
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.realloc(pointer, layout, size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: CountingAllocator = CountingAllocator;

    #[test]
    fn measure_reports_the_peak_and_the_number_of_allocations() {
        let ((), usage) = measure(|| {
            drop(std::hint::black_box(vec![1u8; 1000]));
            drop(std::hint::black_box(vec![1u8; 3000]));
        });
        assert_eq!(usage.allocations, 2);
        assert_eq!(usage.peak_bytes, 3000);
        assert_eq!(measure(|| ()).1.allocations, 0);
    }

    #[test]
    fn bytes_are_held_until_they_are_freed() {
        let before = held_bytes();
        let buffer = std::hint::black_box(vec![1u8; 1000]);
        assert_eq!(held_bytes() - before, 1000);
        drop(buffer);
        assert_eq!(held_bytes(), before);
    }

    #[test]
    fn measurements_can_be_nested() {
        let ((), usage) = measure(|| {
            drop(std::hint::black_box(vec![1u8; 3000]));
            let ((), inner) = measure(|| drop(std::hint::black_box(vec![1u8; 1000])));
            assert_eq!((inner.allocations, inner.peak_bytes), (1, 1000));
        });
        assert_eq!((usage.allocations, usage.peak_bytes), (2, 3000));
    }
}
