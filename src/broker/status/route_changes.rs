//! Wakes the tasks of one core that push changes of leader to clients.

use std::collections::BTreeMap;

use corelog_rt::{Notify, Shared};

/// Counts the events after which this core may tell clients something else: news of a leader, a node that is lost or
/// back, and new metadata. It doesn't say what has changed, and some events change nothing. Clones share it.
#[derive(Clone)]
pub struct RouteChanges(Shared<State>);

#[derive(Default)]
struct State {
    count: u64,
    /// One per task that waits. The first event takes them all, so a burst of events wakes each task once.
    waiting: BTreeMap<u64, Notify>,
    last_waiter: u64,
}

/// A task's place among those that wait.
struct Waiter<'a>(&'a RouteChanges, u64);

impl RouteChanges {
    /// The events so far.
    pub fn count(&self) -> u64 {
        self.0.with(|state| state.count)
    }

    /// Waits until the count is no longer `seen`. Cancel-safe.
    pub async fn after(&self, seen: u64) {
        if self.count() != seen {
            return;
        }
        let notify = Notify::new();
        let number = self.0.with(|state| {
            state.last_waiter += 1;
            state.waiting.insert(state.last_waiter, notify.clone());
            state.last_waiter
        });
        let _waiter = Waiter(self, number);
        notify.notified().await;
    }

    pub(crate) fn note(&self) {
        let waiting = self.0.with(|state| {
            state.count += 1;
            std::mem::take(&mut state.waiting)
        });
        waiting.values().for_each(Notify::notify);
    }
}

impl Default for RouteChanges {
    fn default() -> Self {
        Self(Shared::new(State::default()))
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        drop(self.0.0.with(|state| state.waiting.remove(&self.1)));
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
        assert!(pin!(changes.after(0)).poll(&mut cx).is_pending());
        assert!(changes.0.with(|state| state.waiting.is_empty()));
        let mut waits = pin!(changes.after(0));
        assert!(waits.as_mut().poll(&mut cx).is_pending());
        changes.note();
        assert!(waits.poll(&mut cx).is_ready());
        assert!(pin!(changes.after(0)).poll(&mut cx).is_ready());
    }
}
