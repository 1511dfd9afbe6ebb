//! A limit on the wait for a future.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use corelog_base::Monotonic;

use crate::Runtime;

/// The time was up before the future was ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Elapsed;

/// Waits for a future, at most for `limit`; drops it when the time is up.
pub async fn timeout<F: Future>(
    rt: &Runtime,
    limit: Duration,
    future: F,
) -> Result<F::Output, Elapsed> {
    let mut future = pin!(future);
    let mut sleep = pin!(rt.sleep(limit));
    poll_fn(|cx| {
        if let Poll::Ready(out) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(out));
        }
        sleep.as_mut().poll(cx).map(|()| Err(Elapsed))
    })
    .await
}

/// The same until a deadline. A future that is ready costs no timer, and no look at the clock.
pub async fn timeout_at<F: Future + Unpin>(
    rt: &Runtime,
    deadline: Monotonic,
    mut future: F,
) -> Result<F::Output, Elapsed> {
    if let Poll::Ready(out) =
        poll_fn(|cx| Poll::Ready(std::pin::Pin::new(&mut future).poll(cx))).await
    {
        return Ok(out);
    }
    timeout(rt, deadline.since(rt.now()), future).await
}
