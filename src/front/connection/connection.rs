//! Serves one client connection, with five loops that run in one task and end together.
//!
//! 1. *read* takes frames from the socket while the pipeline has capacity.
//! 2. *dispatch* starts the requests in order.
//! 3. *finish* drives the requests that run concurrently.
//! 4. *stream* drives the subscriptions and other tasks that push responses.
//! 5. *write* sends the finished responses in order.
//!
//! Consecutive Produce requests run concurrently. Any other request starts once the earlier ones
//! have finished, except for out-of-band requests, such as those that control streams.
//!
//! Each poll of the task polls the loops in this order. [`Lane`] relies on that.

use std::future::{poll_fn, ready};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use corelog_rt::{Credit, Runtime, Shared, Stream, TcpStream, timeout};
use corelog_tls_stream::MaybeTls;
use futures_lite::future::{or, zip};
use smallvec::{SmallVec, smallvec};

use super::door::Counters;
use super::frames::{Ended, Frames};
use super::lane::{End, Lane, Outgoing};
use super::options::{CLOSE_WAIT_MAX, DRAIN_MAX, SEND_BYTES_MAX};
use super::pause::Pause;
use super::pushes::Pushes;
use super::service::{Aside, Frame, Order, Reply, Response, Service, Started, Task};
use super::stopwatch::Stopwatch;
use super::ticket::Ticket;
use crate::tls::note_unexpected_tls;

/// The capacity that is reserved when a send carries several responses. A pipelining client gets
/// about this many per send.
const PARTS_EXPECTED/*>SEND_PARTS_RESERVED*/: usize = 16;
/// How long a large throttled request waits to see whether its client has disconnected. Such a
/// frame is read only after its quota delay, and a close right behind it is read within this time.
const CLOSE_SEEN_WITHIN/*>CLOSE_DETECTION_WAIT*/: Duration = Duration::from_millis(2);

/// One client connection: its socket, its requests in flight, and the service that handles them.
pub(crate) struct Connection/*>ServerConnection*/ {
    pub(crate) rt: Runtime,
    pub(crate) stream: MaybeTls<TcpStream>,
    pub(crate) lane/*>pipeline*/: Lane,
    /// Handles the requests in the listener's protocol.
    pub(crate) service: Box<dyn Service>,
    /// The counters that all connections of the listener share.
    pub(crate) counters: Shared<Counters>,
    pub(super) stopwatch/*>timer*/: Stopwatch,
    /// Counts the connection against the limits of its core, address and principal.
    pub(super) ticket/*>permit*/: Ticket,
}

impl Connection {
    /// Serves requests until the client disconnects or violates the protocol, or the node ends the
    /// connection. Then closes the socket.
    pub(crate) async fn serve(self, frames: Frames<MaybeTls<TcpStream>>) {
        let responses = async {
            zip(zip(self.lane.finish_running(), self.stream()), self.write()).await;
        };
        let mut responses = std::pin::pin!(responses);
        let requests = async {
            zip(self.read(frames), self.work()).await;
        };
        or(requests, responses.as_mut()).await;
        // After a drain, the started requests are still answered. If the client has disconnected,
        // this returns at once.
        let flush = or(self.lane.all_sent(), responses);
        if timeout(&self.rt, DRAIN_MAX, flush).await.is_err() {
            tracing::warn!(peer = %self.stream.peer_addr(), "closed a connection whose responses were not sent within the drain timeout");
        }
        self.lane.drop_begun();
        self.announce_end().await;
        self.stream.close();
        if timeout(&self.rt, DRAIN_MAX, self.service.end())
            .await
            .is_err()
        {
            tracing::debug!(peer = %self.stream.peer_addr(), "timed out releasing the resources of a closed connection");
        }
    }

    /// Reads requests until the socket closes, the service expels the client, or the connection is
    /// ended.
    async fn read/*>read_loop*/(&self, mut frames: Frames<MaybeTls<TcpStream>>) {
        let expelled = async {
            self.service.expelled().await;
            self.lane.end(End::Drained);
        };
        let read = async {
            let reason = self.read_frames(&mut frames).await;
            self.note(&reason);
            self.lane.end(End::Gone);
        };
        let ended = async {
            self.lane.ended().await;
        };
        or(or(expelled, read), ended).await;
    }

    /// Reads the frames of the login and then all further requests, and queues or dispatches each.
    /// Returns the reason why reading stopped.
    async fn read_frames(&self, frames: &mut Frames<MaybeTls<TcpStream>>) -> Ended {
        while let Some(framing) = self.service.login_framing().await {
            match frames.next_of_login(framing).await {
                Ok(frame) => {
                    self.counters.with(|counters| counters.received(frame.bytes.len() as u64));
                    self.lane.push(frame);
                }
                Err(reason) => return reason,
            }
            // The outcome of this request decides how the next frame is read.
            self.lane.all_sent().await;
        }
        match self.ticket.admit_principal() {
            Some(pools) => frames.confine_to(pools.frames.clone()),
            None => return Ended::Closed,
        }
        loop {
            self.lane.may_read().await;
            match frames.next(self.pause()).await {
                Ok(mut frame) => {
                    self.stopwatch.read(&mut frame);
                    let bytes = frame.bytes.len() as u64;
                    self.counters.with(|counters| counters.received(bytes));
                    self.service.note_read(&frame.bytes);
                    match self.service.order(&frame.bytes) {
                        Order::Aside => {
                            if self.is_throttled(&frame) {
                                self.pause().over(&frame.bytes).await;
                            }
                            self.aside(frame);
                        }
                        _ => self.lane.push(frame),
                    }
                }
                Err(reason) => return reason,
            }
        }
    }

    /// Handles an out-of-band request as soon as it is read. It neither waits for other requests
    /// nor delays them.
    fn aside/*>handle_out_of_band*/(&self, mut frame: Frame) {
        self.service.charge(&frame.bytes);
        let timed = self.stopwatch.begin(&mut frame);
        match self.service.aside(frame, Pushes(self.lane.clone())) {
            Aside::Nothing => {}
            Aside::Stream(task) => self.lane.stream(task),
            Aside::Reply(reply) => self.lane.finish_aside(reply),
            Aside::Later(task) => {
                let task = match timed {
                    Some((timed, api)) => self.stopwatch.clone().finish(timed, api, task),
                    None => task,
                };
                let pipeline = self.lane.clone();
                self.lane
                    .stream(Box::pin(async move { pipeline.finish_aside(task.await) }));
            }
        }
    }

    /// Returns the helper with which this connection's requests wait for their quotas.
    fn pause/*>quota_wait*/(&self) -> Pause<'_> {
        Pause {
            rt: &self.rt,
            lane: &self.lane,
            service: &*self.service,
        }
    }

    /// Returns whether a request must still wait for its quota. A pooled frame has waited before it
    /// was read.
    fn is_throttled(&self, frame: &Frame) -> bool {
        !frame.is_pooled && !self.pause().left(&frame.bytes).is_zero()
    }

    /// Waits until the quota lets the request start, or returns the reason if the connection ends
    /// first.
    ///
    /// Only a request without a response (`acks=0`) keeps waiting after its client has
    /// disconnected. The client retries any other request, and those retries would keep the quota
    /// in debt.
    async fn outlast_pause/*>wait_for_quota*/(&self, frame: &Frame) -> Result<(), End> {
        let expects_response = self.service.is_answered(&frame.bytes);
        let delay = async {
            if !frame.has_paused {
                self.pause().over(&frame.bytes).await;
            } else if expects_response {
                self.rt.sleep(CLOSE_SEEN_WITHIN).await;
            }
            Ok(())
        };
        let ended = async {
            if expects_response {
                return Err(self.lane.ended().await);
            }
            self.lane.dismissed().await;
            Err(End::Drained)
        };
        or(delay, ended).await
    }

    /// Drops the request that is being started, and closes the connection after the earlier
    /// responses. No later response may be sent in place of the missing one.
    fn give_up/*>abandon_current_request*/(&self) {
        self.lane.drop_taken();
        self.lane.run(Box::pin(ready(Reply::Close)));
    }

    /// Logs why reading has stopped, unless the client closed the connection normally.
    fn note/*>log_read_error*/(&self, error: &Ended) {
        let peer = self.stream.peer_addr();
        match error {
            Ended::Closed => {}
            Ended::Truncated => tracing::debug!(%peer, "a client disconnected in the middle of a request"),
                        Ended::Refused(reason) => {
                            tracing::warn!(%peer, why = reason, "closing the connection after an invalid request frame");
                        }
            Ended::Tls => note_unexpected_tls(peer, self.rt.wall()),
            Ended::Io(error) => tracing::debug!(%peer, %error, "a connection failed"),
        }
    }

    /// Starts the queued requests in order, until the connection ends.
    ///
    /// After the client has disconnected, only concurrent requests are still started, because a
    /// client may close right after a Produce with `acks=0`.
    async fn work/*>dispatch_loop*/(&self) {
        while let Some(frame) = self.lane.next_request().await {
            if self.service.order(&frame.bytes) == Order::Overlaps {
                if frame.has_paused || self.is_throttled(&frame) {
                    match self.outlast_pause(&frame).await {
                        Ok(()) => {}
                        Err(End::Gone) => {
                            self.lane.drop_taken();
                            continue;
                        }
                        Err(End::Drained) => return self.give_up(),
                    }
                }
                self.service.charge(&frame.bytes);
                match self.stopwatch.start(&*self.service, frame).await {
                    Started::Later(task) => self.lane.run(task),
                    Started::Done(reply) => self.lane.run(Box::pin(ready(reply))),
                }
                continue;
            }
            let exclusive = async {
                self.lane.earlier_finished().await;
                if self.is_throttled(&frame) {
                    self.pause().over(&frame.bytes).await;
                }
                self.service.charge(&frame.bytes);
                match self.stopwatch.start(&*self.service, frame).await {
                    Started::Done(reply) => reply,
                    Started::Later(task) => task.await,
                }
            };
            let ended = async { Err(self.lane.ended().await) };
            // Poll for the end first, so that no request of a disconnected client is started.
            match or(ended, async { Ok(exclusive.await) }).await {
                Ok(reply) => self.lane.finish_taken(reply),
                Err(End::Gone) => self.lane.drop_taken(),
                Err(End::Drained) => return self.give_up(),
            }
        }
    }

    /// Polls the connection's streams, each until it ends. Never returns.
    async fn stream/*>stream_loop*/(&self) {
        let mut running: Vec<Task<()>> = Vec::new();
        poll_fn(|cx| {
            self.lane.begun(cx, &mut running);
            running.retain_mut(|stream| stream.as_mut().poll(cx).is_pending());
            Poll::Pending
        })
        .await
    }

    /// Sends finished responses in order, and batches those that are ready together.
    ///
    /// Never returns. A failed send closes the socket, which ends the read loop and so the
    /// connection.
    async fn write/*>write_loop*/(&self) {
        loop {
            let mut batch = Gathered::default();
            let mut stays_open = true;
            let finished = self.lane.outgoing().await;
            self.stopwatch.send_begins();
            for outgoing in finished {
                match outgoing {
                    Outgoing::Response(response) => {
                        if !batch.takes(&response) {
                            stays_open = self.send(std::mem::take(&mut batch)).await;
                        }
                        batch.push(response);
                    }
                    Outgoing::Close => {
                        self.send(std::mem::take(&mut batch)).await;
                        stays_open = false;
                    }
                }
                if !stays_open {
                    break;
                }
            }
            if !stays_open || !self.send(batch).await {
                self.announce_end().await;
                self.lane.end(End::Gone);
                self.stream.close();
                return std::future::pending().await;
            }
            self.stopwatch.send_ends();
            self.lane.sent();
        }
    }

    /// Sends TLS's `close_notify`, so that the client doesn't take the close for a truncation
    /// attack. Does nothing without TLS.
    async fn announce_end/*>send_close_notify*/(&self) {
        if let MaybeTls::Tls(stream) = &self.stream {
            let _ = Box::pin(timeout(&self.rt, CLOSE_WAIT_MAX, stream.notify_close())).await;
        }
    }

    /// Writes a batch of responses to the socket, releases their memory, and applies their throttle
    /// time. Returns false if the socket has failed.
    async fn send/*>send_batch*/(&self, batch: Gathered) -> bool {
        let Gathered {
            parts,
            bytes,
            count,
            credits,
            throttle,
        } = batch;
        if count == 0 {
            return true;
        }
        // Each chunk has its own deadline, so a large response only has to make progress.
        for chunk in pieces(parts) {
            self.lane.send_begins();
            if self.stream.send(chunk).await.is_err() {
                return false;
            }
            self.lane.send_ends();
        }
        drop(credits);
        if !throttle.is_zero() {
            self.lane.mute(self.rt.now() + throttle);
        }
        self.counters.with(|counters| counters.sent(count, bytes));
        self.stopwatch.count_sent(bytes);
        true
    }
}

/// Responses that are written to the socket together, and the memory that they hold until then.
#[derive(Default)]
struct Gathered/*>ResponseBatch*/ {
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

impl Gathered {
    /// Returns whether the response fits into this batch. The first one always fits.
    fn takes/*>has_space_for*/(&self, response: &Response) -> bool {
        self.count == 0 || self.bytes + response.bytes() <= SEND_BYTES_MAX
    }

    /// Appends a response to the batch.
    fn push(&mut self, response: Response) {
        self.bytes += response.bytes();
        self.count += 1;
        let Response {
            parts,
            credit,
            throttle,
        } = response;
        // Reuse the first response's vector, so that a single response needs no allocation.
        match self.count {
            1 => self.parts = parts,
            2 => {
                self.parts.reserve(PARTS_EXPECTED);
                self.parts.extend(parts);
            }
            _ => self.parts.extend(parts),
        }
        self.credits.extend(credit);
        self.throttle = self.throttle.max(throttle);
    }
}

/// Splits buffers into chunks of at most [`SEND_BYTES_MAX`], without copying their bytes.
fn pieces/*>split_into_chunks*/(parts: Vec<Bytes>) -> SmallVec<[Vec<Bytes>; 1]> {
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
        let chunks = pieces(parts);
        let chunk_sizes: Vec<usize> = chunks
            .iter()
            .map(|chunk| chunk.iter().map(Bytes::len).sum())
            .collect();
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
