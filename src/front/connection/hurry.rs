//! Ends a long poll early for the sake of a request behind it.

use std::cell::Cell;

use corelog_rt::Notify;

/// Counts one connection's requests that were read, have not started, and must not wait for a long poll.
#[derive(Default)]
pub(crate) struct Hurry {
    /// Bounded by the connection's requests in flight.
    waiting: Cell<u32>,
    came: Notify,
}

impl Hurry {
    pub(crate) fn note_read(&self) {
        self.waiting.set(self.waiting.get().saturating_add(1));
        self.came.notify();
    }

    /// A request that was read during a login was not counted.
    pub(crate) fn note_started(&self) {
        self.waiting.set(self.waiting.get().saturating_sub(1));
    }

    /// Waits until there is such a request. Cancel-safe. One poll waits at a time.
    pub(crate) async fn needed(&self) {
        while self.waiting.get() == 0 {
            self.came.notified().await;
        }
    }
}
