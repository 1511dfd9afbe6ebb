//! Starts the requests of one connection in order, and finishes those that run concurrently.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use corelog_rt::Stream;
use futures_lite::future::or;

use super::connection::ServerConnection;
use super::options::DRAIN_TIMEOUT;
use super::pipeline::CloseReason;
use super::request_timer::TimedRequest;
use super::service::{
    Reply, RequestEffect, RequestFrame, RequestOrdering, RequestService, Started,
};

/// How long a large throttled request waits to see whether its client has disconnected. Such a
/// frame is read only after its quota delay, and a close right behind it is read within this time.
const CLOSE_DETECTION_WAIT: Duration = Duration::from_millis(2);
/// The number of concurrent requests for which an idle connection keeps memory.
const RETAINED_REQUESTS_MAX: usize = 16;

/// The *dispatch* and *finish* loops of a connection, with the requests between them.
pub(super) struct RequestDispatcher<'a, S: RequestService> {
    connection: &'a ServerConnection,
    service: &'a S,
    /// The concurrent requests in order, each with the size of its frame. The oldest is removed
    /// while it is awaited. Bounded by the requests in flight.
    running: RefCell<VecDeque<(u64, StartedRequest<S::Submitted>)>>,
}

/// A request whose handler has started.
struct StartedRequest<T> {
    state: Started<T>,
    timed: Option<TimedRequest>,
}

impl<'a, S: RequestService> RequestDispatcher<'a, S> {
    pub(super) fn new(connection: &'a ServerConnection, service: &'a S) -> Self {
        Self { connection, service, running: RefCell::default() }
    }

    /// Starts the queued requests in order, until reading has stopped and none is left.
    pub(super) async fn dispatch_loop(&self) {
        let pipeline = &self.connection.pipeline;
        while let Some(frame) = pipeline.next_request().await {
            let dispatched = match self.service.ordering(&frame.bytes) {
                RequestOrdering::Concurrent => self.run_concurrently(frame).await,
                _ => self.run_exclusively(frame).await,
            };

            match dispatched {
                Ok(()) => {}
                Err(CloseReason::Disconnected) => pipeline.drop_current(),
                Err(CloseReason::Drained) => return self.abandon_current_request(),
            }
        }
    }

    /// Awaits the concurrent requests in order, and queues their replies. Never returns.
    pub(super) async fn finish_loop(&self) {
        loop {
            // The queue needs no waker, because the loops that add to it are polled first.
            let (frame_bytes, request) = poll_fn(|_| {
                let mut running = self.running.borrow_mut();
                let Some(oldest) = running.pop_front() else {
                    running.shrink_to(RETAINED_REQUESTS_MAX);
                    return Poll::Pending;
                };
                Poll::Ready(oldest)
            })
            .await;

            let reply = self.finish(request).await;
            self.connection.pipeline.finish_oldest(frame_bytes, reply);
        }
    }

    /// Gives up the requests that have not started in time after the node has ended the connection.
    /// Each start may wait for a coordinator, so a queue of them could outlast the node's shutdown.
    pub(super) async fn abandon_overdue_requests(&self) {
        self.connection.pipeline.closed_by_node().await;
        self.connection.rt.sleep(DRAIN_TIMEOUT).await;
        tracing::warn!(peer = %self.connection.stream.peer_addr(), "closing a connection whose requests did not start within the drain timeout");
        self.abandon_current_request();
    }

    /// Starts a request, and leaves it to the finish loop. Returns the reason why the connection
    /// has ended if the request is given up.
    async fn run_concurrently(&self, frame: RequestFrame) -> Result<(), CloseReason> {
        self.wait_for_quota(&frame).await?;

        let mut request = self.start(frame).await;
        if let Started::Deferred(submit) = request.state {
            request.state = Started::Deferred(self.connection.deferred.push(submit, request.timed));
        }
        self.add_running(request);
        Ok(())
    }

    /// Runs a request once the earlier ones have finished, and queues its reply. Returns the reason
    /// why the connection has ended if the request is given up.
    async fn run_exclusively(&self, frame: RequestFrame) -> Result<(), CloseReason> {
        let ServerConnection { pipeline, session, .. } = self.connection;
        let effect = self.service.effect(&frame.bytes);
        let given_up = async {
            self.connection.grace_period_ended(effect.time_after_disconnect()).await;
            Err(pipeline.ended().await)
        };

        let run = async {
            pipeline.wait_for_earlier_requests().await;
            self.wait_for_quota(&frame).await?;
            if effect == RequestEffect::Unfenced && !session.disconnect().confirm_connected().await
            {
                return Err(CloseReason::Disconnected);
            }

            let request = self.start(frame).await;
            pipeline.finish_current(self.finish(request).await);
            Ok(())
        };

        // Poll for the end first, so that a request that is given up already doesn't start.
        or(given_up, run).await
    }

    /// Charges a request to its quotas, and runs its handler until the next request may start.
    async fn start(&self, mut frame: RequestFrame) -> StartedRequest<S::Submitted> {
        let timer = &self.connection.timer;
        self.service.charge_quotas(&frame.bytes);
        let timed = timer.mark_started(&mut frame);

        let state = timer.measure_polls(timed, pin!(self.service.start(frame))).await;
        StartedRequest { state, timed }
    }

    /// Waits for the reply to a started request.
    async fn finish(&self, request: StartedRequest<S::Submitted>) -> Reply {
        let timer = &self.connection.timer;
        let StartedRequest { mut state, timed } = request;
        let reply = loop {
            match state {
                Started::Done(reply) => break reply,
                Started::Submitted(submitted) => {
                    break timer.measure_polls(timed, pin!(self.service.finish(submitted))).await;
                }
                Started::Deferred(submission) => state = submission.await,
            }
        };

        timer.on_reply_ready(timed, &reply);
        reply
    }

    /// Moves the current request to the concurrent ones, so that the next can start.
    fn add_running(&self, request: StartedRequest<S::Submitted>) {
        let frame_bytes = self.connection.pipeline.run_concurrently();
        self.running.borrow_mut().push_back((frame_bytes, request));
    }

    /// Waits until the quota lets the request start, or returns the reason if the connection ends
    /// first.
    ///
    /// Only a request without a response (`acks=0`) keeps waiting after its client has
    /// disconnected. The client retries any other request, and those retries would keep the quota
    /// in debt.
    async fn wait_for_quota(&self, frame: &RequestFrame) -> Result<(), CloseReason> {
        if !frame.was_throttled && !self.connection.is_throttled(frame) {
            return Ok(());
        }

        let expects_response = self.service.expects_response(&frame.bytes);
        let delay = async {
            if !frame.was_throttled {
                self.connection.quota_wait().wait(&frame.bytes).await;
            } else if expects_response {
                self.connection.rt.sleep(CLOSE_DETECTION_WAIT).await;
            }
            Ok(())
        };
        let ended = async {
            if expects_response {
                return Err(self.connection.pipeline.ended().await);
            }
            self.connection.pipeline.closed_by_node().await;
            Err(CloseReason::Drained)
        };

        or(delay, ended).await
    }

    /// Drops the request that is being started, and closes the connection after the earlier
    /// responses. No later response may be sent in place of the missing one.
    fn abandon_current_request(&self) {
        self.connection.pipeline.drop_current();
        self.add_running(StartedRequest { state: Started::Done(Reply::Close), timed: None });
    }
}
