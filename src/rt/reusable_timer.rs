//! A timer that many consecutive waits share.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::task::{Poll, ready};

use corelog_base::Monotonic;
use futures_lite::future::or;

use crate::backend::Boxed;
use crate::{Elapsed, Runtime};

/// One timer for consecutive waits that usually end long before their deadlines, such as those of a
/// connection's requests.
///
/// The timer keeps running when a wait ends, and serves each later wait whose deadline is no
/// earlier. If it expires before that deadline, it wakes the task once, and is set again. So it
/// doesn't suit deadlines of a few milliseconds.
pub struct ReusableTimer {
    rt: Runtime,
    /// The deadline of the running timer, and its future.
    running: RefCell<Option<(Monotonic, Boxed<()>)>>,
}

impl ReusableTimer {
    pub fn new(rt: &Runtime) -> Self {
        Self { rt: rt.clone(), running: RefCell::new(None) }
    }

    /// Waits until the monotonic clock has reached `deadline`. Cancel-safe. One waiter at a time.
    pub fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            let mut running = self.running.borrow_mut();
            loop {
                running.take_if(|(expiry, _)| *expiry > deadline);
                let (expiry, sleep) = running
                    .get_or_insert_with(|| (deadline, Box::pin(self.rt.sleep_until(deadline))));
                ready!(sleep.as_mut().poll(cx));

                let is_due = *expiry == deadline;
                *running = None;
                if is_due {
                    return Poll::Ready(());
                }
            }
        })
    }

    /// Awaits a future until `deadline`. A future that is ready wins over an expired timer.
    ///
    /// # Errors
    /// If the deadline passes first. The future is then dropped.
    pub fn timeout_at<F: Future>(
        &self,
        deadline: Monotonic,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        let expired = async move {
            self.sleep_until(deadline).await;
            Err(Elapsed)
        };
        or(async { Ok(future.await) }, expired)
    }
}
