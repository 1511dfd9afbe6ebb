//! Schedules the attempts to write dead letters. A partition has one attempt at a time, so its
//! letters stay in order.

use std::collections::BTreeSet;

use corelog_base::Monotonic;

use super::SharePartitionKey;

/// The most concurrent attempts of one coordinator to write dead letters. Each holds a read of the
/// source and a batch in memory.
const RUNNING_ATTEMPTS_MAX: usize = 4;

/// The share partitions that wait for an attempt to write dead letters, or have one running.
#[derive(Default)]
pub(super) struct DeadLetterQueue {
    /// The waiting partitions, ordered by the time of their next attempt.
    queued: BTreeSet<(Monotonic, SharePartitionKey)>,
    queued_or_running: BTreeSet<SharePartitionKey>,
}

impl DeadLetterQueue {
    /// Queues a partition for an attempt at `due`, unless it is queued or running already.
    pub(super) fn queue(&mut self, key: &SharePartitionKey, due: Monotonic) {
        if self.queued_or_running.insert(key.clone()) {
            self.queued.insert((due, key.clone()));
        }
    }

    /// Returns when the next attempt may start. Returns `None` if none is queued, or if too many
    /// are running.
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        let running_count = self.queued_or_running.len() - self.queued.len();
        if running_count >= RUNNING_ATTEMPTS_MAX {
            return None;
        }

        self.queued.first().map(|(due, _)| *due)
    }

    /// Returns a partition whose attempt may start now. It counts as running until
    /// [`DeadLetterQueue::finish`].
    pub(super) fn start(&mut self, now: Monotonic) -> Option<SharePartitionKey> {
        let due = self.deadline()?;
        if due > now {
            return None;
        }

        self.queued.pop_first().map(|(_, key)| key)
    }

    /// Records that a partition's attempt has ended.
    pub(super) fn finish(&mut self, key: &SharePartitionKey) {
        self.queued_or_running.remove(key);
    }
}
