//! The process's allocator, mimalloc, and the delay after which it returns memory to the system.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long};
use std::time::Duration;

use libmimalloc_sys::{
    mi_collect, mi_free, mi_malloc, mi_malloc_aligned, mi_option_get, mi_option_set_default,
    mi_realloc_aligned, mi_thread_init, mi_zalloc_aligned,
};

/// The number of the option `mi_option_purge_delay` in mimalloc 3.
const PURGE_DELAY_OPTION: c_int = 15;
/// The value of mimalloc's purge delay if nothing has set it.
const DEFAULT_PURGE_DELAY_MS: c_long = 1000;

/// The global allocator, a thin wrapper of mimalloc. The `mimalloc` crate requests an alignment for
/// every allocation, which takes twice the instructions of a plain one.
pub struct Allocator;

// SAFETY: each call has the contract of its counterpart in mimalloc, all of whose blocks are
// aligned to a word.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            // SAFETY: any size may be requested.
            unsafe { mi_malloc(layout.size()) }.cast()
        } else {
            // SAFETY: a layout's alignment is a power of two.
            unsafe { mi_malloc_aligned(layout.size(), layout.align()) }.cast()
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: a layout's alignment is a power of two.
        unsafe { mi_zalloc_aligned(layout.size(), layout.align()) }.cast()
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, _: Layout) {
        // SAFETY: the caller has the block from this allocator.
        unsafe { mi_free(pointer.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller has the block from this allocator, with this alignment.
        unsafe { mi_realloc_aligned(pointer.cast(), size, layout.align()) }.cast()
    }
}

/// Sets how long the allocator keeps freed memory before it returns it to the system. The default
/// is one second. With a longer delay, the kernel doesn't have to zero memory that a workload keeps
/// reusing.
///
/// Returns false and changes nothing if the delay is already set, for example by
/// `MIMALLOC_PURGE_DELAY` in the environment.
pub(crate) fn set_memory_purge_delay(delay: Duration) -> bool {
    let Ok(delay) = c_long::try_from(delay.as_millis()) else {
        return false;
    };

    // SAFETY: only reads an option. mimalloc returns 0 for an unknown one.
    let is_default = unsafe { mi_option_get(PURGE_DELAY_OPTION) } == DEFAULT_PURGE_DELAY_MS;
    if is_default {
        // SAFETY: writes a number that mimalloc reads at every purge. Any value is valid.
        unsafe { mi_option_set_default(PURGE_DELAY_OPTION, delay) };
    }
    is_default
}

/// Returns the freed memory that no thread's heap holds to the system, whatever the delay.
pub(crate) fn return_freed_memory() {
    // SAFETY: mimalloc allows both on any thread and at any time.
    unsafe {
        // A thread that has never allocated would collect nothing.
        mi_thread_init();
        mi_collect(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_is_the_purge_delay() {
        let delay = Duration::from_secs(10);
        assert!(
            set_memory_purge_delay(delay),
            "another option, or another default"
        );
        // SAFETY: reads a number.
        assert_eq!(unsafe { mi_option_get(PURGE_DELAY_OPTION) }, 10_000);
        assert!(!set_memory_purge_delay(delay));
    }
}
