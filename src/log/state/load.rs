//! Tracks which kinds of work use the node's disk, and how long flushes take meanwhile.
//!
//! All cores share the disk, so a repair on one core delays the producers of another. Each core
//! publishes its latest interval in one atomic number. The broker decides how to react.

use std::mem::replace;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corelog_base::Monotonic;

use super::log_state::LogState;
use crate::codec::to_u64;
use crate::scheduler::{
    DiskBudget, DiskLimit, LimitDetector, PacingDemand, QueueClock, WriteSample,
};

/// The appends per second to a node from which its producers are *steady*. Fewer are a *trickle*.
const STEADY_APPENDS_PER_SECOND: u16 = 8;
/// The time per second in which producers wait for flushes, from which even few of them are steady.
/// They may be few only because they wait.
const STEADY_WAIT_PER_SECOND: Duration = Duration::from_millis(500);
/// The busy share of an interval from which a core's slow writes say nothing about the disk.
const BUSY_SHARE_MAX: f64 = 0.9;

/// The kinds of work that use the disk during an interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskUsers {
    /// The number of producers' appends in the last second. A large one counts as several.
    pub appends_per_second: u16,
    /// Replicas on this node receive repair traffic: records that no producer waits for.
    pub repair_in: bool,
    /// This node reads records to repair replicas on other nodes.
    pub repair_out: bool,
}

/// The disk's users and flush latency in the latest interval, for one core or the whole node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskLoad {
    pub users: DiskUsers,
    /// The 90th percentile of a journal's flush times, or zero if there was no flush.
    pub flush_p90: Duration,
}

impl DiskLoad {
    /// Returns whether producers write more than a trickle, so that readers, repairs and compaction
    /// must yield to them.
    pub fn has_steady_producers(self) -> bool {
        let appends = self.users.appends_per_second;
        appends >= STEADY_APPENDS_PER_SECOND
            || self.flush_p90 * u32::from(appends) >= STEADY_WAIT_PER_SECOND
    }

    /// Returns the load of two cores together, with the slower of their flush times.
    fn merge(self, other: Self) -> Self {
        let appends = self.users.appends_per_second;
        Self {
            users: DiskUsers {
                appends_per_second: appends.saturating_add(other.users.appends_per_second),
                repair_in: self.users.repair_in || other.users.repair_in,
                repair_out: self.users.repair_out || other.users.repair_out,
            },
            flush_p90: self.flush_p90.max(other.flush_p90),
        }
    }

    /// Packs the load into one word: 16 bits of appends, two bits for repairs, and microseconds.
    fn encode(self) -> u64 {
        let micros = u32::try_from(self.flush_p90.as_micros()).unwrap_or(u32::MAX);
        u64::from(micros) << 18
            | u64::from(self.users.repair_out) << 17
            | u64::from(self.users.repair_in) << 16
            | u64::from(self.users.appends_per_second)
    }

    /// Unpacks the result of [`DiskLoad::encode`].
    fn decode(word: u64) -> Self {
        Self {
            users: DiskUsers {
                appends_per_second: (word & 0xffff) as u16,
                repair_in: word & 1 << 16 != 0,
                repair_out: word & 1 << 17 != 0,
            },
            flush_p90: Duration::from_micros(word >> 18),
        }
    }
}

/// One core's handle to the disk loads that all cores publish.
#[derive(Clone, Debug)]
pub(crate) struct LoadExchange {
    /// The encoded [`DiskLoad`] of each core.
    per_core: Arc<[AtomicU64]>,
    core_index: usize,
    /// The load of all cores at the last exchange.
    node_load: DiskLoad,
    /// The decision of all cores about the disk's limit. A core locks it once per interval.
    detector: Arc<Mutex<LimitDetector>>,
}

/// One core's measurements of whether the disk limits it, and what the node has concluded.
#[derive(Default)]
pub(crate) struct LimitObserver {
    pub queue_clock: QueueClock,
    /// What the node knew at the last exchange.
    pub limit: DiskLimit,
    /// The time of the last exchange, and the core's totals then.
    exchanged_at: Option<Monotonic>,
    busy_time: Duration,
    stored_bytes: u64,
    written_bytes: u64,
}

impl LoadExchange {
    /// Creates the shared loads, and returns one handle per core.
    pub(crate) fn for_cores(cores: usize) -> Vec<Self> {
        let per_core: Arc<[AtomicU64]> = (0..cores).map(|_| AtomicU64::new(0)).collect();
        let detector = Arc::default();
        let loads = (0..cores).map(|core_index| Self {
            detector: Arc::clone(&detector),
            per_core: Arc::clone(&per_core),
            core_index,
            node_load: DiskLoad::default(),
        });
        loads.collect()
    }

    /// Publishes this core's load. Returns the users of all cores, and the slowest of their flush
    /// times.
    fn exchange(&mut self, local_load: DiskLoad) -> DiskLoad {
        if let Some(word) = self.per_core.get(self.core_index) {
            word.store(local_load.encode(), Ordering::Relaxed);
        }

        let words = self.per_core.iter().map(|word| word.load(Ordering::Relaxed));
        self.node_load = words.map(DiskLoad::decode).fold(DiskLoad::default(), DiskLoad::merge);
        self.node_load
    }
}

impl LogState {
    /// Returns whether this node receives repair traffic while producers write steadily.
    pub(super) fn has_repair_and_producers(&self) -> bool {
        let load = self.shared_disk.loads.node_load;
        load.has_steady_producers() && load.users.repair_in
    }

    /// Returns whether producers write to any core of this node.
    pub(super) fn has_producers(&self) -> bool {
        self.shared_disk.loads.node_load.users.appends_per_second > 0
    }

    /// Counts the node as having producers until the next exchange.
    pub(crate) fn record_producer(&mut self) {
        let appends = &mut self.shared_disk.loads.node_load.users.appends_per_second;
        *appends = (*appends).max(1);
    }

    /// Returns the budget for background disk work, which all cores share.
    pub(crate) fn disk_budget(&self) -> &Arc<DiskBudget> {
        &self.shared_disk.budget
    }

    /// Returns the state from which the disk scheduler derives the pace of background work.
    pub(super) fn scheduler_demand(&self) -> PacingDemand {
        PacingDemand {
            has_producers: self.has_producers(),
            has_steady_producers: self.shared_disk.loads.node_load.has_steady_producers(),
            core_count: to_u64(self.shared_disk.loads.per_core.len()),
            is_stopping: self.disk.is_stopping(),
            is_disk_full: self.disk.is_full(),
            is_journal_blocked: self.journal.is_blocked(),
            is_journal_nearly_full: self.journal.available_bytes()
                <= self.journal.initial_file_bytes(),
            has_memory_pressure: self.memory.has_pressure,
            unsettled_bytes: self.memory.unsettled_bytes,
            unsettled_bytes_max: self.options.unsettled_bytes_max,
            journaled_bytes: self.stats.journal_bytes_written,
            bulk_bytes: self.stats.bulk_bytes_written,
        }
    }

    /// Publishes this core's load in the interval that ends now, and returns the node's load.
    pub(crate) fn exchange_load(&mut self, users: DiskUsers, now: Monotonic) -> DiskLoad {
        let flush_p90 = self.recent_flushes.take_p90(self.flushes.running_since, now);
        self.shared_disk.loads.exchange(DiskLoad { users, flush_p90 })
    }

    /// Reports this core's writes in the interval that ends now, and learns whether the disk's
    /// bytes are short. `busy_time` is the core's total since its start.
    pub(crate) fn exchange_limit(&mut self, busy_time: Duration, now: Monotonic) {
        let stats = &self.stats;
        let segment_bytes = stats.settled_bytes_written + stats.bulk_bytes_written;
        let stored_bytes = stats.entry_bytes.midpoint(segment_bytes);
        let written_bytes = stats.journal_bytes_written + segment_bytes;

        // A repair finds its rate by the flush times, which would spoil a trial.
        let may_begin_runs = !self.has_repair_and_producers();
        let rate_min =
            if may_begin_runs { self.options.bulk.bytes_per_second_min } else { u64::MAX };

        let observer = &mut self.limit_observer;
        if let Some(began) = self.flushes.running_since {
            observer.queue_clock.count_wait(began, now);
        }
        let queued = observer.queue_clock.take();
        let elapsed = now.since(observer.exchanged_at.replace(now).unwrap_or(now));
        let busy = busy_time.saturating_sub(replace(&mut observer.busy_time, busy_time));
        let sample = WriteSample {
            elapsed,
            queued: if busy > elapsed.mul_f64(BUSY_SHARE_MAX) { Duration::ZERO } else { queued },
            stored_bytes: stored_bytes - replace(&mut observer.stored_bytes, stored_bytes),
            written_bytes: written_bytes - replace(&mut observer.written_bytes, written_bytes),
        };

        let loads = &self.shared_disk.loads;
        let mut detector = loads.detector.lock().unwrap_or_else(PoisonError::into_inner);
        observer.limit = detector.report(loads.core_index, sample, rate_min, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_core_sees_the_users_of_all_and_the_slowest_flush() {
        let load = |appends_per_second, repair_in, repair_out, micros| DiskLoad {
            users: DiskUsers { appends_per_second, repair_in, repair_out },
            flush_p90: Duration::from_micros(micros),
        };

        let mut cores = LoadExchange::for_cores(3);
        let mut check =
            |core: usize, local, expected| assert_eq!(cores[core].exchange(local), expected);
        check(0, load(3, false, false, 5), load(3, false, false, 5));
        check(2, load(4, true, false, 2), load(7, true, false, 5));
        check(0, load(0, false, true, 0), load(4, true, true, 2));
    }

    #[test]
    fn few_producers_are_steady_if_they_mostly_wait() {
        let is_steady = |appends_per_second, flush_ms| {
            let users = DiskUsers { appends_per_second, ..DiskUsers::default() };
            let flush_p90 = Duration::from_millis(flush_ms);
            DiskLoad { users, flush_p90 }.has_steady_producers()
        };

        assert!(is_steady(8, 0) && is_steady(4, 200));
        assert!(!is_steady(7, 20) && !is_steady(0, 9_000));
    }
}
