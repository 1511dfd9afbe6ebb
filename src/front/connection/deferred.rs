//! Submits the deferred requests of one connection in order.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use corelog_rt::{Shared, oneshot};
use futures_lite::future::or;

use super::request_timer::{RequestTimer, TimedRequest};
use super::service::{Reply, Started, Task};
use super::session::ClientSession;

/// The requests of one connection that have started and are not submitted yet, because they or
/// earlier requests wait for checks on other cores, or for a schema registry.
///
/// Only the oldest one is polled, so none overtakes another. They count as running requests of the
/// connection, whose limits bound their number and their memory.
pub(super) struct DeferredRequests {
    session: ClientSession,
    timer: RequestTimer,
    submissions: Shared<VecDeque<Task<()>>>,
}

impl DeferredRequests {
    pub(super) fn new(session: ClientSession, timer: RequestTimer) -> Self {
        Self { session, timer, submissions: Shared::new(VecDeque::new()) }
    }

    /// Queues the future of a [`Started::Deferred`], and returns one that waits for its result.
    pub(super) fn push<S: 'static>(
        &self,
        submit: Task<Started<S>>,
        timed: Option<TimedRequest>,
    ) -> Task<Started<S>> {
        let (sender, submitted) = oneshot();
        let session = self.session.clone();
        let timer = self.timer.clone();
        let submission = Box::pin(async move {
            drop(sender.send(timer.measure_polls(timed, submit).await));

            // The client's metrics count its checks, whichever core has run them.
            timer.count_busy(session.lent_time().take());
        });
        self.submissions.with(|queue| queue.push_back(submission));
        self.session.set_has_deferred_requests(true);

        Box::pin(async move { submitted.await.unwrap_or(Started::Done(Reply::Close)) })
    }

    /// Runs `dispatch`, and submits the requests that it defers. Returns once it has ended and all
    /// of them are submitted.
    pub(super) async fn run_with(&self, dispatch: impl Future<Output = ()>) {
        // The queue needs no waker, because it is polled after each poll of `dispatch`.
        let submit = poll_fn(|cx| {
            let _ = self.poll_submissions(cx);
            Poll::Pending
        });
        or(dispatch, submit).await;

        poll_fn(|cx| self.poll_submissions(cx)).await;
    }

    /// Gives up the requests that are not submitted. The first of them closes the connection.
    pub(super) fn abandon(&self) {
        drop(self.submissions.with(std::mem::take));
        self.session.set_has_deferred_requests(false);
    }

    /// Submits requests in order until one must wait. Returns `Ready` if none is left.
    fn poll_submissions(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.submissions.with(|queue| {
            while let Some(oldest) = queue.front_mut() {
                ready!(oldest.as_mut().poll(cx));
                queue.pop_front();
                self.session.set_has_deferred_requests(!queue.is_empty());
            }
            Poll::Ready(())
        })
    }
}
