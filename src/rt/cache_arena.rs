//! Memory for a core's cache of records, which is mapped apart from the heap.
//!
//! The allocator returns freed memory to the kernel late, and only if no neighbour is in use. A
//! cache of many gigabytes must be able to return any of its pages at once.
//!
//! The arena uses small pages. The kernel takes milliseconds to provide a huge one, during which
//! that CPU runs no core.

#![allow(unsafe_code)]

use std::ops::Range;
use std::ptr::{NonNull, null_mut, with_exposed_provenance_mut};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crossbeam_queue::SegQueue;

use crate::free_ranges::FreeRanges;
use crate::{AlignedBuf, page_thread, sys};

/// The size of one mapping. It takes only addresses until its pages are written.
const MAPPING_BYTES: usize = 256 << 20;
/// The most memory that is prepared ahead of its use, while the arena grows.
const PREPARED_BYTES_MAX: usize = 16 << 20;
/// The unit in which the page thread prepares memory.
const PREPARATION_BYTES: usize = 1 << 20;

/// One core's allocator of buffers for cached records. Any thread may drop such a buffer.
#[derive(Default)]
pub struct CacheArena {
    memory: Arc<ArenaMemory>,
    /// The free ranges whose pages are in memory. Using them costs no page faults.
    resident: FreeRanges,
    /// The free ranges without pages.
    vacant: FreeRanges,
    mapped_bytes: usize,
}

/// The part of an arena that its buffers share. The last of them unmaps the memory.
#[derive(Default)]
pub(crate) struct ArenaMemory {
    /// The start of each mapping.
    mappings: SegQueue<usize>,
    /// The ranges of dropped buffers, until the arena's core collects them.
    returned: SegQueue<Range<usize>>,
    /// The bytes that are with the page thread.
    preparing_bytes: AtomicUsize,
}

/// A range of an arena for the page thread to fault in. Dropping it makes the range free.
pub(crate) struct PagePreparation {
    range: Range<usize>,
    memory: Arc<ArenaMemory>,
}

impl CacheArena {
    /// Returns an empty buffer with at least this capacity, or `None` if no memory can be mapped.
    pub fn allocate(&mut self, capacity: usize) -> Option<AlignedBuf> {
        let capacity = capacity.max(1).next_multiple_of(AlignedBuf::ALIGNMENT);
        self.collect_returned();

        let range = match self.resident.take(capacity) {
            Some(range) => range,
            None => self.take_vacant(capacity)?,
        };
        self.prepare_pages();

        let start = NonNull::new(with_exposed_provenance_mut(range.start))?;
        // SAFETY: the range was free in this arena, and all lengths are multiples of the alignment.
        Some(unsafe { AlignedBuf::in_arena(start, capacity, Arc::clone(&self.memory)) })
    }

    /// Returns the memory that the arena takes from the machine, whether buffers use it or not.
    pub fn resident_bytes(&self) -> u64 {
        (self.mapped_bytes - self.vacant.bytes()) as u64
    }

    /// Returns the part of the resident memory that no buffer uses.
    pub fn free_bytes(&mut self) -> u64 {
        self.collect_returned();
        self.resident.bytes() as u64
    }

    /// Returns `bytes` of free memory to the kernel, rounded up to the alignment, or all if less is
    /// free. Returns how much that was.
    pub fn release(&mut self, bytes: u64) -> u64 {
        self.collect_returned();
        let wanted_bytes = self.resident.bytes().min(bytes as usize);
        let wanted_bytes = wanted_bytes.next_multiple_of(AlignedBuf::ALIGNMENT);

        let mut released_bytes = 0;
        while released_bytes < wanted_bytes
            && let Some(range) = self.resident.take_shortest(wanted_bytes - released_bytes)
        {
            released_bytes += range.len();
            self.vacate(range);
        }
        released_bytes as u64
    }

    /// Makes a free range vacant, and returns its pages to the kernel.
    fn vacate(&mut self, range: Range<usize>) {
        // A page may be larger than the alignment. It goes when its last part becomes vacant.
        let page_bytes = sys::page_bytes();
        let vacant = self.vacant.add(range.clone());
        let start = (range.start / page_bytes).max(vacant.start.div_ceil(page_bytes)) * page_bytes;
        let end = range.end.div_ceil(page_bytes).min(vacant.end / page_bytes) * page_bytes;

        if start < end {
            let address = with_exposed_provenance_mut(start);
            // SAFETY: these pages are mapped, and no buffer uses them. After a failure they only
            // stay in memory.
            unsafe { libc::madvise(address, end - start, libc::MADV_DONTNEED) };
        }
    }

    /// Makes the ranges of dropped buffers available again.
    fn collect_returned(&mut self) {
        while let Some(range) = self.memory.returned.pop() {
            self.resident.add(range);
        }
    }

    /// Takes a range without pages, and maps more memory if there is none.
    fn take_vacant(&mut self, bytes: usize) -> Option<Range<usize>> {
        if bytes > MAPPING_BYTES {
            return None;
        }
        if let Some(range) = self.vacant.take(bytes) {
            return Some(range);
        }

        let start = map_small_pages()?;
        self.memory.mappings.push(start);
        self.mapped_bytes += MAPPING_BYTES;
        self.vacant.add(start..start + MAPPING_BYTES);
        self.vacant.take(bytes)
    }

    /// Lets the page thread fault in the memory for the next buffers, so that the core need not.
    /// A small arena prepares at most a quarter of its size.
    fn prepare_pages(&mut self) {
        let wanted_bytes = PREPARED_BYTES_MAX.min((self.mapped_bytes - self.vacant.bytes()) / 4);
        while self.resident.bytes() + self.memory.preparing_bytes.load(Relaxed) + PREPARATION_BYTES
            <= wanted_bytes
            && page_thread::accepts_preparation()
            && let Some(range) = self.take_vacant(PREPARATION_BYTES)
        {
            self.memory.preparing_bytes.fetch_add(range.len(), Relaxed);
            let memory = Arc::clone(&self.memory);
            page_thread::start_preparation(PagePreparation { range, memory });
        }
    }
}

impl ArenaMemory {
    /// Takes the memory of a dropped buffer back.
    pub(crate) fn return_range(&self, start: NonNull<u8>, bytes: usize) {
        if bytes > 0 {
            let start = start.addr().get();
            self.returned.push(start..start + bytes);
        }
    }
}

impl Drop for ArenaMemory {
    fn drop(&mut self) {
        while let Some(start) = self.mappings.pop() {
            // SAFETY: `map_small_pages` has mapped this range, and its last user is gone.
            unsafe { libc::munmap(with_exposed_provenance_mut(start), MAPPING_BYTES) };
        }
    }
}

impl PagePreparation {
    /// Faults the pages in. If the kernel can't, their first user does.
    pub(crate) fn run(self) {
        let start = self.range.start.next_multiple_of(sys::page_bytes());
        let _ = sys::populate_memory(start, self.range.end - start);
    }
}

impl Drop for PagePreparation {
    fn drop(&mut self) {
        self.memory.returned.push(self.range.clone());
        (self.memory.preparing_bytes).fetch_sub(self.range.len(), Relaxed);
    }
}

/// Maps [`MAPPING_BYTES`] of private memory, and returns their address.
fn map_small_pages() -> Option<usize> {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: a new mapping at an address that the kernel chooses affects no other memory.
    let start = unsafe { libc::mmap(null_mut(), MAPPING_BYTES, protection, flags, -1, 0) };
    if start == libc::MAP_FAILED {
        return None;
    }

    // Cached records would make a core dump as large as the machine's memory.
    for advice in [libc::MADV_NOHUGEPAGE, libc::MADV_DONTDUMP] {
        // SAFETY: this advice changes no content. A kernel without huge pages refuses the first.
        unsafe { libc::madvise(start, MAPPING_BYTES, advice) };
    }
    Some(start.expose_provenance())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Returns how many bytes of a range are in memory, according to the kernel.
    fn bytes_in_memory(start: *const u8, bytes: usize) -> usize {
        let mut pages = vec![0_u8; bytes / sys::page_bytes()];
        // SAFETY: the vector has one byte per page.
        let result = unsafe { libc::mincore(start.cast_mut().cast(), bytes, pages.as_mut_ptr()) };
        assert_eq!(result, 0);
        pages.iter().filter(|page| **page & 1 == 1).count() * sys::page_bytes()
    }

    #[test]
    fn only_the_pages_of_dropped_parts_go_back_to_the_kernel() {
        let mut arena = CacheArena::default();
        let mut kept = arena.allocate(3 * MIB).unwrap();
        kept.extend_from_slice(&vec![7; 3 * MIB]);
        let start = kept.as_ptr();
        let dropped = kept.split_to(2 * MIB);
        std::thread::spawn(move || drop(dropped)).join().unwrap();
        assert_eq!(bytes_in_memory(start, 3 * MIB), 3 * MIB);

        let released = [(); 3].map(|()| arena.release(MIB as u64) as usize);

        assert_eq!(released, [MIB, MIB, 0]);
        assert_eq!(bytes_in_memory(start, 3 * MIB), MIB);
        assert_eq!(arena.resident_bytes(), MIB as u64);
        drop(arena);
        assert!(kept.iter().all(|byte| *byte == 7));
    }

    #[test]
    fn freed_memory_is_used_before_new_pages() {
        let mut arena = CacheArena::default();
        let mut rest = arena.allocate(2 * MIB).unwrap();
        let mut joined = rest.split_to(MIB);
        joined.unsplit(rest);
        drop(joined);
        assert_eq!(arena.free_bytes(), 2 * MIB as u64);

        let _buffers = [arena.allocate(MIB), arena.allocate(MIB)];

        assert_eq!(arena.free_bytes(), 0);
        assert_eq!(arena.resident_bytes(), 2 * MIB as u64);
        assert!(arena.allocate(MAPPING_BYTES + 1).is_none());
    }
}
