//! Timeouts for futures.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use corelog_base::Monotonic;
use futures_lite::future::poll_once;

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
    poll_fn(|cx| poll_with_timer(future.as_mut(), sleep.as_mut(), cx)).await
}

/// Awaits a future until `deadline`, without reading the clock. A future that is ready at once
/// costs no timer.
pub async fn timeout_at<F: Future + Unpin>(
    rt: &Runtime,
    deadline: Monotonic,
    mut future: F,
) -> Result<F::Output, Elapsed> {
    if let Some(output) = poll_once(&mut future).await {
        return Ok(output);
    }

    let mut sleep = pin!(rt.sleep_until(deadline));
    poll_fn(|cx| poll_with_timer(Pin::new(&mut future), sleep.as_mut(), cx)).await
}

/// Polls a future, and then its timer. So a future that is ready wins over an expired timer.
fn poll_with_timer<F: Future>(
    future: Pin<&mut F>,
    sleep: Pin<&mut impl Future<Output = ()>>,
    cx: &mut Context<'_>,
) -> Poll<Result<F::Output, Elapsed>> {
    if let Poll::Ready(output) = future.poll(cx) {
        return Poll::Ready(Ok(output));
    }
    sleep.poll(cx).map(|()| Err(Elapsed))
}
