//! Schedules the attempts to write dead letters. A partition has one attempt at a time, so its
//! letters stay in order.

use std::collections::BTreeSet;

use corelog_base::Monotonic;

use super::Key;

/// The most concurrent attempts of one coordinator to write dead letters. Each holds a read of the
/// source and a batch in memory.
const RUNNING_MAX/*>RUNNING_ATTEMPTS_MAX*/: usize = 4;

/// The share partitions that wait for an attempt to write dead letters, or have one running.
#[derive(Default)]
pub(super) struct Writes/*>DeadLetterQueue*/ {
    /// The waiting partitions, ordered by the time of their next attempt.
    queued: BTreeSet<(Monotonic, Key)>,
    known/*>queued_or_running*/: BTreeSet<Key>,
}

impl Writes {
    /// Queues a partition for an attempt at `due`, unless it is queued or running already.
    pub(super) fn queue(&mut self, key: &Key, due: Monotonic) {
        if self.known.insert(key.clone()) {
            self.queued.insert((due, key.clone()));
        }
    }

    /// Returns when the next attempt may start. Returns `None` if none is queued, or if too many
    /// are running.
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        let has_capacity = self.known.len() - self.queued.len() < RUNNING_MAX;
        self.queued
            .first()
            .filter(|_| has_capacity)
            .map(|(due, _)| *due)
    }

    /// Returns a partition whose attempt may start now. It counts as running until [`Writes::end`].
    pub(super) fn start(&mut self, now: Monotonic) -> Option<Key> {
        self.deadline().filter(|due| *due <= now)?;
        self.queued.pop_first().map(|(_, key)| key)
    }

    /// Records that a partition's attempt has ended.
    pub(super) fn end/*>finish*/(&mut self, key: &Key) {
        self.known.remove(key);
    }
}
