//! Ends a long poll early when an urgent request is queued behind it.

use std::cell::Cell;

use corelog_rt::Notify;

/// Counts the queued requests of one connection that must not wait for a long poll.
#[derive(Default)]
pub(crate) struct UrgentRequests {
    /// The number of urgent requests that were read and have not started. Bounded by the
    /// connection's requests in flight.
    waiting: Cell<u32>,
    /// Notified when an urgent request is read.
    arrived: Notify,
}

impl UrgentRequests {
    /// Counts an urgent request that was just read, and wakes the long poll.
    pub(crate) fn on_read(&self) {
        self.waiting.set(self.waiting.get().saturating_add(1));
        self.arrived.notify();
    }

    /// Removes an urgent request from the count when it starts.
    pub(crate) fn on_started(&self) {
        // Saturating, because a request that was read during a login was not counted.
        self.waiting.set(self.waiting.get().saturating_sub(1));
    }

    /// Waits until an urgent request is queued. Cancel-safe. Only one long poll may wait at a time.
    pub(crate) async fn wait_for_any(&self) {
        while self.waiting.get() == 0 {
            self.arrived.notified().await;
        }
    }
}
