//! Timeouts for futures.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use corelog_base::Monotonic;

use crate::Runtime;

/// The error of a timeout that expired before its future completed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Elapsed;

/// Awaits a future for at most `limit`, and drops it if that time expires.
pub async fn timeout<F: Future>(
    rt: &Runtime,
    limit: Duration,
    future: F,
) -> Result<F::Output, Elapsed> {
    let mut future = pin!(future);
    let mut sleep = pin!(rt.sleep(limit));
    poll_fn(|cx| {
        if let Poll::Ready(output) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        sleep.as_mut().poll(cx).map(|()| Err(Elapsed))
    })
    .await
}

/// Awaits a future until `deadline`. A future that is ready at once costs no timer and no clock
/// reading.
pub async fn timeout_at<F: Future + Unpin>(
    rt: &Runtime,
    deadline: Monotonic,
    mut future: F,
) -> Result<F::Output, Elapsed> {
    if let Poll::Ready(output) =
        poll_fn(|cx| Poll::Ready(std::pin::Pin::new(&mut future).poll(cx))).await
    {
        return Ok(output);
    }
    timeout(rt, deadline.since(rt.now()), future).await
}
