//! Tests which pages the page thread receives and prepares.

use std::os::unix::fs::FileExt;

use super::*;

/// Returns whether the start of a huge page is in memory, according to the kernel.
fn is_resident(page: usize) -> bool {
    let size = std::process::Command::new("getconf").arg("PAGESIZE").output();
    let size = String::from_utf8(size.unwrap().stdout).unwrap();
    let small_page = page * PAGE_BYTES / size.trim().parse::<usize>().unwrap();

    let mut entry = [0; 8];
    let map = std::fs::File::open("/proc/self/pagemap").unwrap();
    map.read_exact_at(&mut entry, 8 * small_page as u64).unwrap();
    u64::from_ne_bytes(entry) >> 63 == 1
}

#[test]
fn a_bounded_step_of_pages_is_prepared_and_keeps_its_content() {
    // An allocation of this size is a new mapping.
    let mut memory = vec![0_u8; 64 * PAGE_BYTES];
    memory[PAGE_BYTES] = 7;
    let page = memory.as_ptr().addr() / PAGE_BYTES + 1;
    assert!(!is_resident(page + 1));

    prepare_pages(page..=page + PAGES_AHEAD);

    assert!((page..=page + PAGES_AHEAD).all(is_resident));
    assert!(!is_resident(page + PAGES_AHEAD + 1));
    assert_eq!(std::hint::black_box(memory)[PAGE_BYTES], 7);
}

/// Returns the pages that were passed to the thread since the last call.
fn passed_pages(requests: &flume::Receiver<PageRequest>) -> Vec<usize> {
    let pages = requests.drain().flat_map(|request| match request.pages {
        Pages::Heap(pages) => pages,
        Pages::Arena(_) => panic!("no arena takes part"),
    });
    pages.collect()
}

#[test]
fn beyond_a_trickle_a_page_is_passed_on_once_and_a_full_queue_holds_up_no_core() {
    let (reports, requests) = PageReports::new();
    reports.add(500, TRICKLE_REPORTS_MAX);
    for page in (1..100).flat_map(|page| [page, page]) {
        reports.add(page, 1);
    }
    assert_eq!(passed_pages(&requests), Vec::from_iter(1..=QUEUED_REPORTS_MAX + PAGES_AHEAD));

    reports.add(1, 1);
    reports.add(99, 1);
    assert_eq!(passed_pages(&requests), Vec::from_iter(99..=99 + PAGES_AHEAD));
}

#[test]
fn a_page_is_prepared_again_only_if_memory_may_have_been_returned() {
    let (reports, requests) = PageReports::new();
    let mut freed_memory = FreedMemory::new();
    let is_passed_on = |report_count| {
        reports.add(7, report_count);
        !passed_pages(&requests).is_empty()
    };
    assert!(is_passed_on(LOADED_REPORTS_MIN));

    reports.end_period(Some(&mut freed_memory), Instant::now());
    assert!(!is_passed_on(LOADED_REPORTS_MIN - 1), "a load keeps freed memory");

    reports.end_period(Some(&mut freed_memory), Instant::now());
    assert!(is_passed_on(LOADED_REPORTS_MIN), "the load has ended");

    reports.end_period(None, Instant::now());
    assert!(is_passed_on(LOADED_REPORTS_MIN), "the allocator has its own delay");
}
