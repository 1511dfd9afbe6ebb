//! Makes short runs cheaper while the disk's bytes are the limit.
//!
//! Each flush of a run also commits the file system's journal, which can take more bytes than a run
//! of 16 kB. Two remedies lower that cost:
//!
//! - Runs start together, in *rounds*. They then share commits, and have gathered more batches. The
//!   time between two rounds is at most what a run would wait in the disk's queue anyway.
//! - Segments get their blocks ahead of the runs, so a commit has no allocations.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{GroupId, Monotonic};
use corelog_rt::Runtime;

use super::log_state::LogState;
use crate::codec::to_u64;

/// The bounds on the time between two rounds. Below the first, runs start at once.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(1);
const ROUND_INTERVAL_MAX: Duration = Duration::from_millis(32);
/// The approximate number of runs over which their wait is averaged.
const MEAN_WINDOW_RUNS: u32 = 128;
/// The bytes that a segment gets ahead of its runs. They stay unused if its partition goes idle.
const PREALLOCATED_BYTES: u64 = 1 << 20;
/// The free space that preallocation needs, as a multiple of what all partitions could take at
/// once.
const FREE_SPACE_FACTOR: u64 = 4;

/// The moving mean of the time for which a core's runs have queued at the disk.
#[derive(Default)]
pub(super) struct MeanRunWait(Duration);

impl LogState {
    /// Records how long a run has taken that completes `now`.
    pub(crate) fn record_run_time(&mut self, began: Monotonic, now: Monotonic) {
        let clock = &mut self.limit_observer.queue_clock;
        clock.count_wait(began, now);

        // A stall counts no more than a long queue.
        let wait = now.since(clock.queued_from(began)).min(4 * ROUND_INTERVAL_MAX);
        let mean = &mut self.bulk.mean_wait.0;
        *mean = (*mean * (MEAN_WINDOW_RUNS - 1) + wait) / MEAN_WINDOW_RUNS;
    }

    /// Returns the time between two rounds of runs, or `None` if runs start at once.
    pub(super) fn round_interval(&self) -> Option<Duration> {
        let wait = self.bulk.mean_wait.0.min(ROUND_INTERVAL_MAX);
        if !self.limit_observer.limit.writes_once || wait < ROUND_INTERVAL_MIN {
            return None;
        }
        // Powers of two let the rounds of all cores coincide, without a message.
        Some(Duration::from_millis(1 << wait.as_millis().ilog2()))
    }

    /// Returns when the waiting groups start their runs, or `None` if they need not wait.
    pub(crate) fn plan_round(&mut self, rt: &Runtime) -> Option<Monotonic> {
        let interval = self.round_interval().filter(|_| self.bulk.has_waiting())?;
        let now = rt.now();
        // After a pause they start at once, so that the disk is not left idle.
        let round =
            Monotonic((self.bulk.last_round.0 + 1).next_multiple_of(interval.as_nanos() as u64));
        self.bulk.last_round = round.max(now);
        if round <= now {
            return None;
        }

        // This wait takes the place of one in the disk's queue.
        self.limit_observer.queue_clock.count_wait(now, round);
        Some(round)
    }

    /// Returns the range of a group's newest segment that should be preallocated before its next
    /// run, and notes that it is.
    pub(crate) fn take_preallocation(&mut self, group: GroupId) -> Option<Range<u64>> {
        let partition_count = to_u64(self.groups.len()) * self.shared_disk.core_count();
        if !self.limit_observer.limit.writes_once
            || self.bytes_until_low() / FREE_SPACE_FACTOR < partition_count * PREALLOCATED_BYTES
        {
            return None;
        }

        let group_state = self.groups.get_mut(&group)?;
        let cursor = group_state.bulk.as_mut()?.cursor.as_mut()?;
        let end = (cursor.position + PREALLOCATED_BYTES).min(group_state.config.segment_bytes_max);
        // An eighth of the range is left for the next run.
        if end <= cursor.position || cursor.preallocated_end + PREALLOCATED_BYTES / 8 * 7 > end {
            return None;
        }

        cursor.preallocated_end = end;
        Some(cursor.position..end)
    }
}
