//! Tells a connection's requests that their client has disconnected.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use corelog_base::Monotonic;

/// The moment at which the node noticed that a client has disconnected.
#[derive(Default)]
pub(crate) struct Disconnect {
    time: Cell<Option<Monotonic>>,
    /// Wakes the connection's task. One waker is enough, because all requests run in that task.
    waker: Cell<Option<Waker>>,
}

impl Disconnect {
    /// Records the disconnect. Only the first call counts.
    pub(super) fn record(&self, now: Monotonic) {
        self.time.set(self.time.get().or(Some(now)));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns the time of the disconnect, or `None` while the client is connected.
    pub(crate) fn time(&self) -> Option<Monotonic> {
        self.time.get()
    }

    /// Waits for the disconnect, and returns its time. Cancel-safe.
    pub(crate) async fn wait(&self) -> Monotonic {
        poll_fn(|cx| {
            if let Some(time) = self.time.get() {
                return Poll::Ready(time);
            }

            let waker = self.waker.take().filter(|old| old.will_wake(cx.waker()));
            self.waker.set(waker.or_else(|| Some(cx.waker().clone())));
            Poll::Pending
        })
        .await
    }
}
