//! Wakes the tasks of one core that push changes of leader to clients.

use std::collections::BTreeMap;

use corelog_rt::{Notify, Shared};

/// Counts the events that may change the routes for clients, and wakes the tasks that wait for one.
///
/// Such events are leader updates, changes of a node's reachability, and new metadata. The counter
/// doesn't record what has changed, and some events change nothing. Clones share their state.
#[derive(Clone)]
pub struct RouteChanges(Shared<RouteChangesState>);

/// The event count and the waiting tasks that all clones of a [`RouteChanges`] share.
#[derive(Default)]
struct RouteChangesState {
    count: u64,
    /// The waiting tasks by their id. An event removes them all, so a burst of events wakes each
    /// task once.
    waiters: BTreeMap<u64, Notify>,
    last_waiter_id: u64,
}

/// Unregisters the waiting task with this id when its wait ends or is cancelled.
struct WaiterGuard<'a>(&'a RouteChanges, u64);

impl RouteChanges {
    /// Returns the number of events so far.
    pub fn count(&self) -> u64 {
        self.0.with(|state| state.count)
    }

    /// Waits until the event count differs from `seen`. Cancel-safe.
    pub async fn changed_since(&self, seen: u64) {
        if self.count() != seen {
            return;
        }

        let notify = Notify::new();
        let waiter_id = self.0.with(|state| {
            state.last_waiter_id += 1;
            state.waiters.insert(state.last_waiter_id, notify.clone());
            state.last_waiter_id
        });
        let _waiter = WaiterGuard(self, waiter_id);

        notify.notified().await;
    }

    /// Counts an event, and wakes all waiting tasks.
    pub(crate) fn notify(&self) {
        let waiting = self.0.with(|state| {
            state.count += 1;
            std::mem::take(&mut state.waiters)
        });
        waiting.values().for_each(Notify::notify);
    }
}

impl Default for RouteChanges {
    fn default() -> Self {
        Self(Shared::new(RouteChangesState::default()))
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        drop(self.0.0.with(|state| state.waiters.remove(&self.1)));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn an_event_ends_the_wait_and_a_cancelled_wait_leaves_nothing() {
        let changes = RouteChanges::default();
        let mut cx = Context::from_waker(Waker::noop());
        assert!(pin!(changes.changed_since(0)).poll(&mut cx).is_pending());
        assert!(changes.0.with(|state| state.waiters.is_empty()));

        let mut waits = pin!(changes.changed_since(0));
        assert!(waits.as_mut().poll(&mut cx).is_pending());
        changes.notify();
        assert!(waits.poll(&mut cx).is_ready());
        assert!(pin!(changes.changed_since(0)).poll(&mut cx).is_ready());
    }
}
