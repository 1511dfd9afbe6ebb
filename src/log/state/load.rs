//! Tracks which kinds of work use the node's disk, and how long flushes take meanwhile.
//!
//! All cores share the disk, so a repair on one core delays the producers of another. Each core
//! publishes its latest interval in one atomic number. The broker decides how to react.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use corelog_base::Monotonic;

use super::core::Core;
use crate::scheduler::{DiskBudget, PacingDemand};

/// The kinds of work that use the disk during an interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskUsers {
    /// Producers wait for this node's writes.
    pub producers: bool,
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
    /// Packs the load into one word. Bits 0 to 2 are the users, and the higher bits are
    /// microseconds.
    fn encode(self) -> u64 {
        let micros = u32::try_from(self.flush_p90.as_micros()).unwrap_or(u32::MAX);
        u64::from(micros) << 3
            | u64::from(self.users.repair_out) << 2
            | u64::from(self.users.repair_in) << 1
            | u64::from(self.users.producers)
    }

    /// Unpacks the result of [`DiskLoad::encode`].
    fn decode(word: u64) -> Self {
        Self {
            users: DiskUsers {
                producers: word & 1 != 0,
                repair_in: word & 2 != 0,
                repair_out: word & 4 != 0,
            },
            flush_p90: Duration::from_micros(word >> 3),
        }
    }
}

/// One core's handle to the disk loads that all cores publish.
#[derive(Clone, Debug)]
pub(crate) struct LoadExchange {
    /// The encoded [`DiskLoad`] of each core.
    per_core: Arc<[AtomicU64]>,
    core_index: usize,
    /// The disk users of all cores at the last exchange.
    users: DiskUsers,
}

impl LoadExchange {
    /// Creates the shared loads, and returns one handle per core.
    pub(crate) fn for_cores(cores: usize) -> Vec<Self> {
        let per_core: Arc<[AtomicU64]> = (0..cores).map(|_| AtomicU64::new(0)).collect();
        let loads = (0..cores).map(|core| Self {
            per_core: Arc::clone(&per_core),
            core_index: core,
            users: DiskUsers::default(),
        });
        loads.collect()
    }

    /// Publishes this core's load. Returns the users of all cores, and the slowest of their flush
    /// times.
    fn exchange(&mut self, local_load: DiskLoad) -> DiskLoad {
        if let Some(word) = self.per_core.get(self.core_index) {
            word.store(local_load.encode(), Ordering::Relaxed);
        }
        let words = self
            .per_core
            .iter()
            .map(|word| word.load(Ordering::Relaxed));
        // The time is in the high bits, so the highest word has the slowest flush.
        let (any, highest) = words.fold((0, 0), |(any, highest), word| {
            (any | word, word.max(highest))
        });
        self.users = DiskLoad::decode(any).users;
        DiskLoad {
            users: self.users,
            ..DiskLoad::decode(highest)
        }
    }
}

impl Core {
    /// Returns whether this node receives repair traffic while producers write to it.
    pub(super) fn has_repair_and_producers(&self) -> bool {
        let users = self.shared_disk.loads.users;
        users.producers && users.repair_in
    }

    /// Returns whether producers write to any core of this node.
    pub(super) fn has_producers(&self) -> bool {
        self.shared_disk.loads.users.producers
    }

    /// Returns the budget for background disk work, which all cores share.
    pub(crate) fn disk_budget(&self) -> &Arc<DiskBudget> {
        &self.shared_disk.budget
    }

    /// Returns the state from which the disk scheduler derives the pace of background work.
    pub(super) fn scheduler_demand(&self) -> PacingDemand {
        PacingDemand {
            has_producers: self.has_producers(),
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
            frame_bytes: self.journal.mean_frame_bytes(),
        }
    }

    /// Publishes this core's load in the interval that ends now, and returns the node's load.
    pub(crate) fn exchange_load(&mut self, users: DiskUsers, now: Monotonic) -> DiskLoad {
        let slow_flush = self
            .recent_flushes
            .take_p90(self.flushes.running_since, now);
        self.shared_disk.loads.exchange(DiskLoad {
            users,
            flush_p90: slow_flush,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_core_sees_the_users_of_all_and_the_slowest_flush() {
        let load = |producers, repair_in, repair_out, micros| DiskLoad {
            users: DiskUsers {
                producers,
                repair_in,
                repair_out,
            },
            flush_p90: Duration::from_micros(micros),
        };
        let mut cores = LoadExchange::for_cores(3);
        let mut check =
            |core: usize, local, expected| assert_eq!(cores[core].exchange(local), expected);
        check(0, load(true, false, false, 5), load(true, false, false, 5));
        check(2, load(false, true, false, 2), load(true, true, false, 5));
        check(0, load(false, false, true, 0), load(false, true, true, 2));
    }
}
