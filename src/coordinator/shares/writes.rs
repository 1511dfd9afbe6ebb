//! Whose turn it is to write dead letters. A partition has one try at a time, so its letters stay in order.

use std::collections::BTreeSet;

use corelog_base::Monotonic;

use super::Key;

/// Tries of one coordinator at a time. Each holds a read of the source and a batch in memory.
const RUNNING_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Writes {
    /// By the time of their next try.
    queued: BTreeSet<(Monotonic, Key)>,
    /// Those that are queued or running.
    known: BTreeSet<Key>,
}

impl Writes {
    /// Does nothing if the partition is queued or running already.
    pub(super) fn queue(&mut self, key: &Key, due: Monotonic) {
        if self.known.insert(key.clone()) {
            self.queued.insert((due, key.clone()));
        }
    }

    /// When the next try may start.
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        let has_room = self.known.len() - self.queued.len() < RUNNING_MAX;
        self.queued
            .first()
            .filter(|_| has_room)
            .map(|(due, _)| *due)
    }

    /// The partition whose try starts now. It runs until [`Writes::end`].
    pub(super) fn start(&mut self, now: Monotonic) -> Option<Key> {
        self.deadline().filter(|due| *due <= now)?;
        self.queued.pop_first().map(|(_, key)| key)
    }

    pub(super) fn end(&mut self, key: &Key) {
        self.known.remove(key);
    }
}
