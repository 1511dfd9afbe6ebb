//! Serves one client connection, with five loops that run in one task and end together.
//!
//! 1. *read* takes frames from the socket while the pipeline has capacity.
//! 2. *dispatch* starts the requests in order, and submits the deferred ones in order.
//! 3. *finish* drives the requests that run concurrently.
//! 4. *stream* drives the subscriptions and other tasks that push responses.
//! 5. *write* sends the finished responses in order.
//!
//! Consecutive Produce requests run concurrently. Any other request starts once the earlier ones
//! have finished, except for out-of-band requests, such as those that control streams.
//!
//! A client may close without waiting for its responses. Its produces and its fenced requests that
//! have arrived whole still take effect, in order. All others end at once, or don't start.
//!
//! Each poll of the task polls the loops in this order. [`RequestPipeline`] relies on that, and so
//! does [`RequestDispatcher`], which has the second and the third.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use corelog_broker::UNRESERVED_RESPONSE_BYTES_MAX;
use corelog_rt::{Credit, Runtime, Shared, Stream, TcpStream, timeout};
use corelog_tls_stream::MaybeTls;
use futures_lite::future::{or, zip};
use smallvec::{SmallVec, smallvec};

use super::deadlines::ConnectionDeadlines;
use super::deferred::DeferredRequests;
use super::dispatcher::RequestDispatcher;
use super::frame_reader::FrameReadError;
use super::listener::ListenerCounters;
use super::mover::{ConnectionMover, MoveOutcome, PlannedMove};
use super::options::{CLOSE_NOTIFY_TIMEOUT, DISCONNECT_TIMEOUT, DRAIN_TIMEOUT, SEND_BYTES_MAX};
use super::permit::ConnectionPermit;
use super::pipeline::{CloseReason, RequestPipeline, WriteItem};
use super::push_sender::PushSender;
use super::quota_wait::QuotaWait;
use super::request_reader::RequestReader;
use super::request_timer::RequestTimer;
use super::service::{
    OutOfBandReply, RequestFrame, RequestOrdering, RequestService, ResponseFrame, Task,
};
use super::session::ClientSession;
use crate::tls::warn_unexpected_tls;

/// The capacity that is reserved when a send carries several responses. A pipelining client gets
/// about this many per send.
const SEND_PARTS_RESERVED: usize = 16;

/// One client connection: its socket, its requests in flight, and the service that handles them.
pub(crate) struct ServerConnection {
    pub(crate) rt: Runtime,
    pub(crate) stream: MaybeTls<TcpStream>,
    pub(crate) pipeline: RequestPipeline,
    /// Handles the requests in the listener's protocol.
    pub(crate) service: Rc<dyn RequestService>,
    /// The counters that all connections of the listener share.
    pub(crate) counters: Shared<ListenerCounters>,
    pub(super) timer: RequestTimer,
    /// Counts the connection against the limits of its core, address and principal.
    pub(super) permit: ConnectionPermit,
    pub(super) session: ClientSession,
    pub(super) deferred: DeferredRequests,
}

/// The point at which a connection begins or continues to read.
pub(super) enum ReadStage {
    /// The connection is new, and may have to log in. With a mover, it may change its core before
    /// its first produce or fetch.
    Accepted(Option<ConnectionMover>),
    /// The connection has logged in, and stays on this core.
    Placed,
}

impl ServerConnection {
    /// Serves requests until the client disconnects or violates the protocol, or the node ends the
    /// connection. Then closes the socket. Returns without closing it if the connection moves to
    /// another core. `service` is the connection's own, with its concrete type.
    pub(super) async fn serve<S: RequestService>(
        self,
        service: Rc<S>,
        mut reader: RequestReader<MaybeTls<TcpStream>>,
        mut stage: ReadStage,
    ) {
        self.session.disconnect().watch(self.stream.split_layers().0);
        let dispatcher = RequestDispatcher::new(&self, &*service);

        let responses = async {
            zip(zip(dispatcher.finish_loop(), self.stream_loop()), self.write_loop()).await;
        };
        let mut responses = std::pin::pin!(responses);

        loop {
            let reads = async {
                let planned = self.read_loop(&mut reader, stage).await;
                if planned.is_none() {
                    self.pipeline.stop_reading();
                    dispatcher.abandon_overdue_requests().await;
                }
                planned
            };
            let other_loops = async {
                let dispatch = std::pin::pin!(dispatcher.dispatch_loop());
                or(self.deferred.run_with(dispatch), responses.as_mut()).await;
                None
            };
            let Some(planned) = or(reads, other_loops).await else {
                break;
            };

            // No request is in flight, so the loops can pause.
            match Box::pin(planned.execute(&self, &reader.frames)).await {
                MoveOutcome::Moved => return,
                MoveOutcome::Stayed => stage = ReadStage::Placed,
            }
        }

        self.deferred.abandon();

        if self.session.disconnect().time().is_some() {
            let submitted = or(
                self.service.out_of_band_submitted(),
                self.grace_period_ended(DISCONNECT_TIMEOUT),
            );
            or(responses.as_mut(), submitted).await;
        }

        // After a drain, the started requests are still answered. If the client has disconnected,
        // this returns at once.
        let flush = or(self.pipeline.wait_until_flushed(), responses);
        if timeout(&self.rt, DRAIN_TIMEOUT, flush).await.is_err() {
            tracing::warn!(peer = %self.stream.peer_addr(), "closed a connection whose responses were not sent within the drain timeout");
        }

        self.pipeline.drop_new_streams();
        self.send_close_notify().await;
        self.stream.close();

        if timeout(&self.rt, DRAIN_TIMEOUT, self.service.on_close()).await.is_err() {
            tracing::debug!(peer = %self.stream.peer_addr(), "timed out releasing the resources of a closed connection");
        }
    }

    /// Reads requests until the socket has no more, the service expels the client, or the node ends
    /// the connection. Returns early with a plan if the connection should move to another core.
    async fn read_loop(
        &self,
        reader: &mut RequestReader<MaybeTls<TcpStream>>,
        stage: ReadStage,
    ) -> Option<Box<PlannedMove>> {
        let expelled = async {
            self.service.expelled().await;
            self.pipeline.end(CloseReason::Drained);
            None
        };
        let read = async {
            let planned = self.read_frames(reader, stage).await;
            if let Err(reason) = &planned {
                self.log_read_error(reason);
                self.record_disconnect();
            }
            planned.ok()
        };
        let ended = async {
            self.grace_period_ended(DISCONNECT_TIMEOUT).await;
            None
        };

        or(or(expelled, read), ended).await
    }

    /// Ends the connection, because its client is gone.
    fn record_disconnect(&self) {
        self.session.disconnect().record(self.rt.now());
        self.pipeline.end(CloseReason::Disconnected);
    }

    /// Waits until the node ends the connection, or the client has been gone for `period`.
    pub(super) async fn grace_period_ended(&self, period: Duration) {
        self.pipeline.ended().await;
        let Some(disconnected_at) = self.session.disconnect().time() else {
            return;
        };

        let time_left = (disconnected_at + period).since(self.rt.now());
        if !time_left.is_zero() {
            Box::pin(or(self.pipeline.closed_by_node(), self.rt.sleep(time_left))).await;
        }
    }

    /// Reads the frames of the login and then all further requests, and queues or dispatches each.
    /// Returns the plan to move the connection, or the reason why reading stopped.
    async fn read_frames(
        &self,
        reader: &mut RequestReader<MaybeTls<TcpStream>>,
        stage: ReadStage,
    ) -> Result<Box<PlannedMove>, FrameReadError> {
        let mut mover = None;
        if let ReadStage::Accepted(listener_mover) = stage {
            self.read_login(reader).await?;
            mover = listener_mover;
        }

        loop {
            self.pipeline.wait_for_read_capacity().await;
            if mover.is_some()
                && let Some(head) = reader.frames.peek_produce_or_fetch().await?
                && let owner = self.service.owner_core(head)
                && let Some(mover) = mover.take()
                && let Some(planned) = Box::pin(mover.plan(self, owner)).await
            {
                return Ok(Box::new(planned));
            }

            let mut frame = reader.read_frame(self.quota_wait()).await?;
            self.timer.on_request_read(&mut frame);
            let bytes = frame.bytes.len() as u64;
            self.counters.with(|counters| counters.count_request(bytes));
            self.service.on_request_read(&frame.bytes);

            match self.service.ordering(&frame.bytes) {
                RequestOrdering::OutOfBand => {
                    if self.is_throttled(&frame) {
                        self.quota_wait().wait(&frame.bytes).await;
                    }
                    self.handle_out_of_band(frame);
                }
                RequestOrdering::Concurrent | RequestOrdering::Exclusive => {
                    self.pipeline.enqueue(frame)
                }
            }
        }
    }

    /// Reads and queues the frames of the login, if there is one. Then applies the limits of the
    /// client's principal.
    async fn read_login(
        &self,
        reader: &mut RequestReader<MaybeTls<TcpStream>>,
    ) -> Result<(), FrameReadError> {
        while let Some(framing) = self.service.login_framing().await {
            let frame = reader.read_login_frame(framing).await?;
            self.counters.with(|counters| counters.count_request(frame.bytes.len() as u64));
            self.pipeline.enqueue(frame);
            // The outcome of this request decides how the next frame is read.
            self.pipeline.wait_until_flushed().await;
        }

        if !self.permit.admit_principal() {
            return Err(FrameReadError::Closed);
        }
        Ok(())
    }

    /// Handles an out-of-band request as soon as it is read. It neither waits for other requests
    /// nor delays them.
    fn handle_out_of_band(&self, mut frame: RequestFrame) {
        self.service.charge_quotas(&frame.bytes);
        let timed = self.timer.mark_started(&mut frame);

        match self.service.handle_out_of_band(frame, PushSender(self.pipeline.clone())) {
            OutOfBandReply::NoResponse => {}
            OutOfBandReply::Stream(task) => self.pipeline.add_stream(task),
            OutOfBandReply::Done(reply) => self.pipeline.push_out_of_band(reply),
            OutOfBandReply::Pending(task) => {
                let (timer, pipeline) = (self.timer.clone(), self.pipeline.clone());
                self.pipeline.add_stream(Box::pin(async move {
                    let reply = timer.measure_polls(timed, task).await;
                    timer.on_reply_ready(timed, &reply);
                    pipeline.push_out_of_band(reply);
                }));
            }
        }
    }

    /// Returns the helper with which this connection's requests wait for their quotas.
    pub(super) fn quota_wait(&self) -> QuotaWait<'_> {
        QuotaWait { rt: &self.rt, pipeline: &self.pipeline, service: &*self.service }
    }

    /// Returns whether a request must still wait for its quota. A pooled frame has waited before it
    /// was read.
    pub(super) fn is_throttled(&self, frame: &RequestFrame) -> bool {
        !frame.memory.is_pooled && !self.quota_wait().remaining(&frame.bytes).is_zero()
    }

    /// Logs why reading has stopped, unless the client closed the connection normally.
    fn log_read_error(&self, error: &FrameReadError) {
        let peer = self.stream.peer_addr();
        match error {
            FrameReadError::Closed => {}
            FrameReadError::Truncated => {
                tracing::debug!(%peer, "a client disconnected in the middle of a request")
            }
            FrameReadError::InvalidPrefix(reason) => {
                tracing::warn!(%peer, why = reason, "closing the connection after an invalid request frame");
            }
            FrameReadError::UnexpectedTls => warn_unexpected_tls(peer, self.rt.wall()),
            FrameReadError::Io(error) => tracing::debug!(%peer, %error, "a connection failed"),
        }
    }

    /// Polls the connection's streams, each until it ends. Never returns.
    async fn stream_loop(&self) {
        let mut running: Vec<Task<()>> = Vec::new();
        poll_fn(|cx| {
            self.pipeline.take_new_streams(cx, &mut running);
            running.retain_mut(|stream| stream.as_mut().poll(cx).is_pending());
            Poll::Pending
        })
        .await
    }

    /// Sends finished responses in order, and batches those that are ready together.
    ///
    /// Never returns. A failed send leaves the socket open, because it may still have requests that
    /// the client sent before it closed.
    async fn write_loop(&self) {
        loop {
            let mut batch = ResponseBatch::default();
            let finished = self.pipeline.take_finished().await;
            self.timer.on_send_started();

            for outgoing in finished {
                let WriteItem::Response(response) = outgoing else {
                    self.send_batch(batch).await;
                    self.send_close_notify().await;
                    self.pipeline.abort();
                    self.stream.close();
                    return std::future::pending().await;
                };

                if !batch.has_space_for(&response) {
                    self.send_batch(std::mem::take(&mut batch)).await;
                }
                batch.push(response);
            }

            self.send_batch(batch).await;
            self.timer.on_send_finished();
            self.pipeline.mark_sent();
        }
    }

    /// Sends TLS's `close_notify`, so that the client doesn't take the close for a truncation
    /// attack. Does nothing without TLS.
    async fn send_close_notify(&self) {
        if let MaybeTls::Tls(stream) = &self.stream {
            let _ =
                Box::pin(timeout(&self.rt, CLOSE_NOTIFY_TIMEOUT, stream.send_close_notify())).await;
        }
    }

    /// Writes a batch of responses to the socket, releases their memory, and applies their throttle
    /// time. Discards them if the client is gone.
    async fn send_batch(&self, batch: ResponseBatch) {
        let ResponseBatch { parts, bytes, count, credits, throttle } = batch;
        if count == 0 || self.session.disconnect().noticed_at().is_some() {
            return;
        }

        let gauge = self.session.read_speed_gauge();
        // A small response fits the socket's buffer, whatever the client's speed.
        if !credits.is_empty() && bytes > UNRESERVED_RESPONSE_BYTES_MAX {
            gauge.start_transfer(self.rt.now(), bytes);
        }
        self.pipeline.with_deadlines(ConnectionDeadlines::start_send);
        let is_sent = self.send_in_chunks(parts, bytes).await;
        self.pipeline.with_deadlines(ConnectionDeadlines::finish_send);
        gauge.finish_transfer(|| self.rt.now());
        if !is_sent {
            return self.record_disconnect();
        }

        drop(credits);
        if !throttle.is_zero() {
            self.pipeline.mute(self.rt.now() + throttle);
        }

        self.counters.with(|counters| counters.count_responses(count, bytes));
        self.timer.count_sent(bytes);
    }

    /// Writes buffers with a total size of `bytes` to the socket. Returns false if that fails.
    async fn send_in_chunks(&self, parts: Vec<Bytes>, mut bytes: u64) -> bool {
        for chunk in split_into_chunks(parts) {
            if self.stream.send(chunk).await.is_err() {
                return false;
            }

            let chunk_bytes = bytes.min(SEND_BYTES_MAX);
            bytes -= chunk_bytes;
            self.pipeline.with_deadlines(|deadlines| deadlines.count_written(chunk_bytes));
        }
        true
    }
}

/// Responses that are written to the socket together, and the memory that they hold until then.
#[derive(Default)]
struct ResponseBatch {
    /// The buffers of all responses, in order.
    parts: Vec<Bytes>,
    /// The total size of the responses.
    bytes: u64,
    /// The number of responses.
    count: u64,
    /// The memory reservations, which are released after the send.
    credits: Vec<Credit>,
    /// The longest throttle time among the responses.
    throttle: Duration,
}

impl ResponseBatch {
    /// Returns whether the response fits into this batch. The first one always fits.
    fn has_space_for(&self, response: &ResponseFrame) -> bool {
        self.count == 0 || self.bytes + response.bytes() <= SEND_BYTES_MAX
    }

    /// Appends a response to the batch.
    fn push(&mut self, response: ResponseFrame) {
        self.bytes += response.bytes();
        self.count += 1;

        let ResponseFrame { parts, credit, throttle } = response;
        // Reuse the first response's vector, so that a single response needs no allocation.
        match self.count {
            1 => self.parts = parts,
            2 => {
                self.parts.reserve(SEND_PARTS_RESERVED);
                self.parts.extend(parts);
            }
            _ => self.parts.extend(parts),
        }

        if let Some(credit) = credit {
            self.credits.push(credit);
        }
        self.throttle = self.throttle.max(throttle);
    }
}

/// Splits buffers into chunks of at most [`SEND_BYTES_MAX`], without copying their bytes.
fn split_into_chunks(parts: Vec<Bytes>) -> SmallVec<[Vec<Bytes>; 1]> {
    let total: u64 = parts.iter().map(|part| part.len() as u64).sum();
    if total <= SEND_BYTES_MAX {
        return smallvec![parts];
    }

    let mut chunks = SmallVec::new();
    let mut chunk = Vec::new();
    let mut free_bytes = SEND_BYTES_MAX as usize;

    for mut part in parts {
        while part.len() > free_bytes {
            chunk.push(part.split_to(free_bytes));
            chunks.push(std::mem::take(&mut chunk));
            free_bytes = SEND_BYTES_MAX as usize;
        }
        free_bytes -= part.len();
        chunk.push(part);
    }

    chunks.push(chunk);
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that buffers of these `sizes` are split into chunks of the `expected` sizes.
    fn check(sizes: &[usize], expected: &[usize]) {
        let parts: Vec<Bytes> = sizes.iter().map(|n| Bytes::from(vec![7; *n])).collect();
        let chunks = split_into_chunks(parts);
        let chunk_sizes: Vec<usize> =
            chunks.iter().map(|chunk| chunk.iter().map(Bytes::len).sum()).collect();
        assert_eq!(chunk_sizes, expected);
    }

    #[test]
    fn pieces_are_full_and_lose_nothing() {
        let max = SEND_BYTES_MAX as usize;
        check(&[5, 6], &[11]);
        check(&[max], &[max]);
        check(&[max + 1], &[max, 1]);
        check(&[10, 2 * max], &[max, max, 10]);
    }
}
