//! The thread that faults memory in ahead of the cores, and returns freed memory to the system.
//!
//! The first write to a huge page waits until the kernel has zeroed it, which takes milliseconds
//! on a virtual machine. The allocator hands out memory by ascending address. So the cores report
//! where their records lie, and this thread prepares the pages that follow. It locks no memory, and
//! prepares none without load. It also prepares the pages into which a
//! [`CacheArena`](crate::CacheArena) grows. Each page is prepared on its core's NUMA node.

use std::cell::Cell;
use std::io;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use crate::cache_arena::PagePreparation;
use crate::freed_memory::FreedMemory;
use crate::numa::{self, NumaPlacement};
use crate::sys;

/// The unit of this thread's work: a huge page. The allocator refuses larger ones.
const PAGE_BYTES: usize = 2 << 20;
/// The number of pages that are prepared beyond a reported one.
const PAGES_AHEAD: usize = 4;
/// The bytes of records after which a core reports an address.
const REPORT_INTERVAL_BYTES: usize = 128 << 10;
/// The most reports that wait. If the thread is further behind, the cores have used those pages.
const QUEUED_REPORTS_MAX: usize = 16;
/// The most waiting requests behind which an arena adds another. The rest is left for reports.
const QUEUED_PREPARATIONS_MAX: usize = QUEUED_REPORTS_MAX / 2;
/// The number of pages that are remembered as prepared: 8 GiB without a collision.
const REMEMBERED_PAGES: usize = 4096;
/// The time after which freed memory is returned, unless there was load in that time.
const PERIOD: Duration = Duration::from_secs(5);
/// The first reports of each period, for which nothing is prepared. So a trickle causes no pages.
const TRICKLE_REPORTS_MAX: u64 = 4;
/// The reports per period from which there is load: 1.7 MB/s.
const LOADED_REPORTS_MIN: u64 = 64;

/// The reports to this process's page thread, once it runs.
static REPORTS: OnceLock<PageReports> = OnceLock::new();

thread_local! {
    /// The bytes of records that this thread has used since its last report.
    static UNREPORTED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Starts the page thread of this process, unless it runs. Call it from a thread that isn't pinned.
///
/// # Errors
/// If the thread can't be started.
pub fn start_page_thread() -> io::Result<()> {
    let (reports, receiver) = PageReports::new();
    if REPORTS.set(reports).is_err() {
        return Ok(());
    }

    let thread = std::thread::Builder::new().name("pages".into());
    thread.spawn(move || REPORTS.wait().serve(&receiver))?;
    Ok(())
}

/// Reports newly allocated records that stay in memory for a while, so that the pages for later
/// ones are prepared. It never waits, and does nothing in a process without the page thread.
#[inline]
pub fn prepare_pages_after(records: &[u8]) {
    let unreported_bytes = UNREPORTED_BYTES.get() + records.len();
    UNREPORTED_BYTES.set(unreported_bytes % REPORT_INTERVAL_BYTES);

    if unreported_bytes >= REPORT_INTERVAL_BYTES
        && let Some(reports) = REPORTS.get()
    {
        let count = (unreported_bytes / REPORT_INTERVAL_BYTES) as u64;
        reports.add(records.as_ptr_range().end.addr() / PAGE_BYTES, count);
    }
}

/// Whether the page thread runs, and has room for another preparation.
pub(crate) fn accepts_preparation() -> bool {
    (REPORTS.get()).is_some_and(|reports| reports.sender.len() < QUEUED_PREPARATIONS_MAX)
}

/// Passes a range of an arena to the page thread, or frees it unprepared if the queue is full.
pub(crate) fn start_preparation(preparation: PagePreparation) {
    if let Some(reports) = REPORTS.get() {
        let _ = reports.sender.try_send(PageRequest {
            pages: Pages::Arena(preparation),
            placement: NumaPlacement::current(),
        });
    }
}

/// One piece of work for the page thread.
struct PageRequest {
    pages: Pages,
    /// The placement on whose NUMA node the pages should lie.
    placement: Option<&'static NumaPlacement>,
}

impl PageRequest {
    /// Faults the pages in, on their NUMA node.
    fn run(self) {
        if self.placement.is_some() {
            numa::move_to(self.placement);
        }
        match self.pages {
            Pages::Heap(pages) => prepare_pages(pages),
            Pages::Arena(preparation) => preparation.run(),
        }
    }
}

/// The memory that the page thread is to prepare.
enum Pages {
    /// The pages of the heap with these numbers.
    Heap(RangeInclusive<usize>),
    Arena(PagePreparation),
}

/// The reports of all cores. A page's number is its address divided by [`PAGE_BYTES`].
struct PageReports {
    sender: flume::Sender<PageRequest>,
    /// The number of reports in the current period.
    count: AtomicU64,
    /// The pages that were passed to the thread, each at its number modulo the length. They stay
    /// in memory until freed memory is returned, and are forgotten at the end of that period.
    prepared_pages: Box<[AtomicUsize]>,
}

impl PageReports {
    /// Creates empty reports, and the receiver of their pages.
    fn new() -> (Self, flume::Receiver<PageRequest>) {
        let (sender, receiver) = flume::bounded(QUEUED_REPORTS_MAX);
        let reports = Self {
            sender,
            count: AtomicU64::new(0),
            prepared_pages: (0..REMEMBERED_PAGES).map(|_| AtomicUsize::new(0)).collect(),
        };
        (reports, receiver)
    }

    /// Counts reports of a page, and passes it and the pages ahead to the thread, unless they
    /// are prepared.
    fn add(&self, page: usize, count: u64) {
        if self.count.fetch_add(count, Relaxed) + count <= TRICKLE_REPORTS_MAX {
            return;
        }

        let last = page + PAGES_AHEAD;
        let is_missing = |page: &usize| self.slot_of(*page).load(Relaxed) != *page;
        let Some(first) = (page..=last).find(is_missing) else {
            return;
        };

        let pages = Pages::Heap(first..=last);
        if self.sender.try_send(PageRequest { pages, placement: NumaPlacement::current() }).is_ok()
        {
            for page in first..=last {
                self.slot_of(page).store(page, Relaxed);
            }
        }
    }

    /// Returns the place that holds a page's number while the page counts as prepared.
    fn slot_of(&self, page: usize) -> &AtomicUsize {
        &self.prepared_pages[page % REMEMBERED_PAGES]
    }

    /// Runs the thread's loop.
    fn serve(&self, requests: &flume::Receiver<PageRequest>) -> ! {
        if let Err(error) = sys::give_way_to_waking_threads() {
            tracing::debug!(%error, "cannot lower the priority of the thread for pages");
        }
        let mut freed_memory = FreedMemory::take_over();

        loop {
            let period_start = Instant::now();
            let period_end = period_start + PERIOD;
            while Instant::now() < period_end {
                let size_check = freed_memory.as_ref().and_then(FreedMemory::next_size_check);
                let deadline = size_check.map_or(period_end, |due| due.min(period_end));
                let request = requests.recv_deadline(deadline);

                // This comes first, because it would also return the pages that are prepared.
                if let Some(freed_memory) = &mut freed_memory {
                    freed_memory.return_if_too_large();
                }
                if let Ok(request) = request {
                    request.run();
                }
            }

            self.end_period(freed_memory.as_mut(), period_start);
        }
    }

    /// Returns freed memory if that is due, and forgets the prepared pages if some may be gone.
    /// Without `freed_memory`, the allocator returns pages at any time.
    fn end_period(&self, freed_memory: Option<&mut FreedMemory>, period_start: Instant) {
        let has_load = self.count.swap(0, Relaxed) >= LOADED_REPORTS_MIN;
        if let Some(freed_memory) = freed_memory {
            freed_memory.return_if_unneeded(has_load);
            if !freed_memory.was_returned_after(period_start) {
                return;
            }
        }

        for slot in &self.prepared_pages {
            slot.store(0, Relaxed);
        }
    }
}

/// Faults these pages in.
fn prepare_pages(pages: RangeInclusive<usize>) {
    // Each call keeps other threads from mapping memory, so it covers only one page.
    for page in pages {
        // The allocator's mapping ends here, or the kernel is older than 5.14.
        if sys::populate_memory(page * PAGE_BYTES, PAGE_BYTES).is_err() {
            return;
        }
    }
}

#[cfg(test)]
#[path = "page_thread_test.rs"]
mod tests;
