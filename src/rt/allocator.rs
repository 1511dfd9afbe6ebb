//! The process's allocator, mimalloc, and how it gives memory back.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long};
use std::time::Duration;

use libmimalloc_sys::{
    mi_free, mi_malloc, mi_malloc_aligned, mi_option_get, mi_option_set_default,
    mi_realloc_aligned, mi_zalloc_aligned,
};

/// `mi_option_purge_delay` of mimalloc 3, and what it is if nobody has set it.
const PURGE_DELAY: c_int = 15;
const PURGE_DELAY_MS: c_long = 1000;

/// mimalloc. Its own crate asks for an alignment each time, which takes twice the instructions of a plain allocation.
pub struct Allocator;

// SAFETY: each call has the contract of its counterpart in mimalloc, all of whose blocks are aligned to a word.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            // SAFETY: any size may be asked for.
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

/// Freed memory goes back to the system after so long, rather than after a second: what a load uses
/// again and again is not cleared by the kernel each time. False, and nothing is changed, if it was
/// set already, such as by `MIMALLOC_PURGE_DELAY` in the environment.
pub fn keep_freed_memory(delay: Duration) -> bool {
    let Ok(delay) = c_long::try_from(delay.as_millis()) else {
        return false;
    };
    // SAFETY: reads a number. One that mimalloc does not know is answered with 0.
    let is_default = unsafe { mi_option_get(PURGE_DELAY) } == PURGE_DELAY_MS;
    if is_default {
        // SAFETY: writes a number that mimalloc reads at every purge; any value is right.
        unsafe { mi_option_set_default(PURGE_DELAY, delay) };
    }
    is_default
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_is_the_purge_delay() {
        let ten = Duration::from_secs(10);
        assert!(keep_freed_memory(ten), "another option, or another default");
        // SAFETY: reads a number.
        assert_eq!(unsafe { mi_option_get(PURGE_DELAY) }, 10_000);
        assert!(!keep_freed_memory(ten));
    }
}
