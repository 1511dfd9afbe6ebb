//! Who uses the node's disk at present, and how long flushes take meanwhile.
//!
//! All cores share the disk, so a repair on one core delays the producers of another. Each core publishes its latest
//! interval in one atomic number. The broker decides what follows from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use corelog_base::Monotonic;

use super::core::Core;
use crate::scheduler::{Demand, DiskBudget};

/// Who uses the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskUsers {
    /// Producers wait for what this node writes.
    pub producers: bool,
    /// Replicas on this node get records that nobody waits for.
    pub repair_in: bool,
    /// This node reads such records for other nodes.
    pub repair_out: bool,
}

/// The latest interval of one core, or of all cores together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskLoad {
    pub users: DiskUsers,
    /// Nine of ten flushes of a journal took no longer. Zero if there was no flush.
    pub slow_flush: Duration,
}

impl DiskLoad {
    /// Bits 0 to 2 are the users, and the others are microseconds.
    fn encode(self) -> u64 {
        let micros = u32::try_from(self.slow_flush.as_micros()).unwrap_or(u32::MAX);
        u64::from(micros) << 3
            | u64::from(self.users.repair_out) << 2
            | u64::from(self.users.repair_in) << 1
            | u64::from(self.users.producers)
    }

    fn decode(word: u64) -> Self {
        Self {
            users: DiskUsers {
                producers: word & 1 != 0,
                repair_in: word & 2 != 0,
                repair_out: word & 4 != 0,
            },
            slow_flush: Duration::from_micros(word >> 3),
        }
    }
}

/// One core's part in the load of all.
#[derive(Clone, Debug)]
pub(crate) struct Loads {
    all: Arc<[AtomicU64]>,
    core: usize,
    /// Of all cores, at the last exchange.
    users: DiskUsers,
}

impl Loads {
    /// One for each core.
    pub(crate) fn of(cores: usize) -> Vec<Self> {
        let all: Arc<[AtomicU64]> = (0..cores).map(|_| AtomicU64::new(0)).collect();
        let loads = (0..cores).map(|core| Self {
            all: Arc::clone(&all),
            core,
            users: DiskUsers::default(),
        });
        loads.collect()
    }

    /// Publishes this core's load. Gives the users of all cores, and the slowest of their flush times.
    fn exchange(&mut self, own: DiskLoad) -> DiskLoad {
        if let Some(word) = self.all.get(self.core) {
            word.store(own.encode(), Ordering::Relaxed);
        }
        let words = self.all.iter().map(|word| word.load(Ordering::Relaxed));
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
    /// Whether a repair comes in while producers write.
    pub(super) fn is_repaired_beside_producers(&self) -> bool {
        let users = self.claims.loads.users;
        users.producers && users.repair_in
    }

    /// Whether producers write to any core of this node.
    pub(super) fn has_producers(&self) -> bool {
        self.claims.loads.users.producers
    }

    pub(crate) fn disk_budget(&self) -> &Arc<DiskBudget> {
        &self.claims.budget
    }

    pub(super) fn demand(&self) -> Demand {
        Demand {
            has_producers: self.has_producers(),
            is_stopping: self.disk.is_stopping(),
            is_disk_full: self.disk.is_full(),
            is_journal_blocked: self.journal.is_blocked(),
            is_journal_nearly_full: self.journal.room_bytes() <= self.journal.first_bytes(),
            has_memory_pressure: self.memory.pressure,
            unsettled_bytes: self.memory.unsettled_bytes,
            unsettled_bytes_max: self.options.unsettled_bytes_max,
            journaled_bytes: self.stats.journal_bytes_written,
            run_bytes: self.stats.bulk_bytes_written,
            frame_bytes: self.journal.mean_frame_bytes(),
        }
    }

    /// Publishes this core's load in the interval that ends now, and returns the node's load.
    pub(crate) fn exchange_load(&mut self, users: DiskUsers, now: Monotonic) -> DiskLoad {
        let slow_flush = self.recent_flushes.take_slow(self.flushes.running, now);
        self.claims.loads.exchange(DiskLoad { users, slow_flush })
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
            slow_flush: Duration::from_micros(micros),
        };
        let mut cores = Loads::of(3);
        let mut check = |core: usize, own, all| assert_eq!(cores[core].exchange(own), all);
        check(0, load(true, false, false, 5), load(true, false, false, 5));
        check(2, load(false, true, false, 2), load(true, true, false, 5));
        check(0, load(false, false, true, 0), load(false, true, true, 2));
    }
}
