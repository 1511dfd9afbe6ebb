//! Keeps a core's block cache within the limit that the node sets, and returns its spare memory to
//! the kernel.
//!
//! The core does this itself in short steps. A helper thread could be starved by the very process
//! that needs the memory.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::timeout;

use crate::segment::cache::SegmentCache;
use crate::{CacheGrowth, Log};

/// The time between two checks of the limit.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which free memory must have been unused before it is returned without need. New
/// pages cost far more CPU time than used ones.
const UNUSED_TIME_MIN: Duration = Duration::from_secs(30);
/// The memory by which the arena may exceed the cache's limit, for writes and reads in flight.
const SLACK_BYTES: u64 = 32 << 20;
/// The memory that one step returns to the kernel, which takes about 0.1 ms.
const STEP_BYTES: usize = 1 << 20;

/// Follows the limit of `growth` and reports the cache's size there, until the log closes.
pub(crate) async fn monitor_cache(log: Log, growth: CacheGrowth) {
    let mut unused = UnusedMemory::default();
    while !log.with(|state| state.disk.is_closing()) {
        let has_more = log.with(|state| {
            let cache = &mut state.cache;
            cache.blocks.set_growth_bytes(growth.bytes_max());
            unused.update(cache.arena.free_bytes(), log.rt.now());
            let has_more = shrink_one_step(cache, &mut unused);

            let budget_bytes = cache.blocks.budget_bytes() + SLACK_BYTES;
            let grown_bytes = cache.arena.resident_bytes().saturating_sub(budget_bytes);
            growth.report_grown_bytes(log.rt.core(), grown_bytes);
            has_more
        });

        if has_more {
            log.rt.yield_now().await;
        } else {
            let _ = timeout(&log.rt, CHECK_INTERVAL, log.wake.cache.notified()).await;
        }
    }
}

/// Returns some spare pages to the kernel, or else evicts a few blocks that exceed the limit.
/// Returns false if neither was due.
fn shrink_one_step(cache: &mut SegmentCache, unused: &mut UnusedMemory) -> bool {
    let limit_bytes = cache.blocks.bytes_max().saturating_add(SLACK_BYTES);
    let is_release_due = cache.arena.resident_bytes() > limit_bytes
        || !cache.blocks.may_grow()
        || unused.expired_bytes > 0;
    if is_release_due {
        let released_bytes = cache.arena.release(STEP_BYTES);
        unused.expired_bytes = unused.expired_bytes.saturating_sub(released_bytes);
        if released_bytes > 0 {
            return true;
        }
    }

    cache.blocks.evict_up_to(STEP_BYTES as u64) > 0
}

/// The part of an arena's free memory that no buffer has needed for a while.
#[derive(Default)]
struct UnusedMemory {
    period_start: Monotonic,
    /// The least free memory since then.
    free_bytes_min: u64,
    /// The memory that was free in all of the previous period, and is still to be returned.
    expired_bytes: u64,
}

impl UnusedMemory {
    fn update(&mut self, free_bytes: u64, now: Monotonic) {
        self.free_bytes_min = self.free_bytes_min.min(free_bytes);
        self.expired_bytes = self.expired_bytes.min(free_bytes);

        if now.since(self.period_start) >= UNUSED_TIME_MIN {
            self.period_start = now;
            self.expired_bytes = std::mem::replace(&mut self.free_bytes_min, free_bytes);
        }
    }
}
