//! Sends and receives the frames of an established connection. Both of its ends run the same loops.

use std::convert::Infallible;
use std::io;

use bytes::{Buf, Bytes};
use corelog_rt::{Credits, Shared, Stream, TcpStream};
use corelog_tls_stream::MaybeTls;

use crate::endpoint::EndpointInner;
use crate::frame::{COUNTER_BYTES, FRAME_HEADER_BYTES};
use crate::frame_decoder::{FrameDecoder, FrameStart, InvalidFrame};
use crate::hello::Hello;
use crate::liveness::ConnectionLiveness;
use crate::receiver::{FrameReservation, ReceivedFrame, TrafficClass};
use crate::send_queue::SendQueue;

/// One end of a connection with a peer, after the handshake.
pub(crate) struct FrameExchange<'a> {
    pub(crate) endpoint: &'a EndpointInner,
    pub(crate) stream: &'a MaybeTls<TcpStream>,
    /// The peer's hello.
    pub(crate) hello: &'a Hello,
    pub(crate) liveness: &'a ConnectionLiveness,
}

/// The reason why a connection delivers no more frames.
enum ReceiveEnd {
    /// The connection has failed, or one side has closed it.
    Closed,
    /// The peer has sent an invalid frame.
    Invalid(InvalidFrame),
}

impl From<io::Error> for ReceiveEnd {
    fn from(_: io::Error) -> Self {
        Self::Closed
    }
}

impl From<InvalidFrame> for ReceiveEnd {
    fn from(defect: InvalidFrame) -> Self {
        Self::Invalid(defect)
    }
}

impl FrameExchange<'_> {
    /// Sends batches of the frames in `queue`, and due heartbeats. Returns when a send fails, or
    /// when `should_stop` holds between two sends.
    pub(crate) async fn send_frames(
        &self,
        queue: &Shared<SendQueue>,
        heartbeat: impl Fn() -> Bytes,
        should_stop: impl Fn() -> bool,
    ) {
        let traffic =
            self.endpoint.table.with(|table| table.entry(self.hello.node).traffic.clone());

        while !should_stop() {
            let mut parts = queue.with(SendQueue::take_batch);
            if self.liveness.take_heartbeat_due() {
                parts.push(heartbeat());
            }
            if parts.is_empty() {
                self.liveness.wake.notified().await;
                continue;
            }

            let bytes: usize = parts.iter().map(Bytes::len).sum();
            if self.stream.send(parts).await.is_err() {
                return;
            }

            let frames = queue.with(SendQueue::finish_batch);
            traffic.with(|traffic| {
                traffic.counters.sent_frames += frames;
                traffic.counters.sent_bytes += bytes as u64;
            });
        }
    }

    /// Passes each received frame to the endpoint's receiver, within the limits of `class`. Returns
    /// when the connection has closed, or the peer has sent an invalid frame.
    pub(crate) async fn receive_frames(&self, class: TrafficClass) {
        let Err(end) = self.receive_until_end(class).await;
        if let ReceiveEnd::Invalid(defect) = end {
            let Hello { node, core, .. } = self.hello;
            tracing::warn!(%node, %core, bad = ?defect, "closed the connection of a peer that has sent an invalid frame");
        }
    }

    async fn receive_until_end(&self, class: TrafficClass) -> Result<Infallible, ReceiveEnd> {
        let Self { endpoint, stream, hello, liveness } = *self;
        let mut decoder = FrameDecoder::new(endpoint.options.frame_bytes_max(class));
        let (memory, traffic) = endpoint.table.with(|nodes| {
            let node = nodes.entry(hello.node);
            (node.bulk_budget.clone(), node.traffic.clone())
        });

        loop {
            let length = match decoder.next_header()? {
                Some(FrameStart::Frame(length)) => length,
                Some(FrameStart::Heartbeat) => continue,
                Some(FrameStart::AgeCounter) => {
                    let counter = receive_payload(&mut decoder, stream, COUNTER_BYTES, liveness)
                        .await?
                        .get_u64_le();
                    endpoint.with_age(|age| age.record_peer_counter(hello, counter));
                    continue;
                }
                None => {
                    receive_more(&mut decoder, stream, FRAME_HEADER_BYTES, liveness).await?;
                    continue;
                }
            };

            let reservation = match class {
                TrafficClass::Urgent => FrameReservation::NONE,
                TrafficClass::Bulk => reserve_memory(&memory, length, liveness).await,
            };
            let bytes = receive_payload(&mut decoder, stream, length, liveness).await?;

            traffic.with(|traffic| {
                traffic.counters.received_frames += 1;
                traffic.counters.received_bytes += u64::from(length);
            });

            // A core connects before it has a receiver. A response that arrives so early is lost.
            if let Some(receiver) = endpoint.receiver() {
                let (from, core) = (hello.node, hello.core);
                receiver.receive(ReceivedFrame { from, core, class, bytes, reservation });
            }
        }
    }
}

/// Receives the payload of the current frame.
async fn receive_payload<S: Stream>(
    decoder: &mut FrameDecoder,
    stream: &S,
    length: u32,
    liveness: &ConnectionLiveness,
) -> Result<Bytes, ReceiveEnd> {
    loop {
        match decoder.next_payload(length)? {
            Some(bytes) => return Ok(bytes),
            None => receive_more(decoder, stream, length as usize, liveness).await?,
        }
    }
}

/// Does one receive toward a header or payload of `wanted` bytes, and notes that the peer is alive.
async fn receive_more<S: Stream>(
    decoder: &mut FrameDecoder,
    stream: &S,
    wanted: usize,
    liveness: &ConnectionLiveness,
) -> Result<(), ReceiveEnd> {
    let (received, bytes) = stream.recv(decoder.take_buffer(wanted)).await;
    decoder.return_buffer(bytes);
    if received? == 0 {
        return Err(ReceiveEnd::Closed);
    }
    liveness.on_received();
    Ok(())
}

/// Reserves a bulk frame's size from its node's budget, before the frame's buffer is allocated.
/// While this waits, the peer's frames fill the sockets and then its queue.
async fn reserve_memory(
    memory: &Credits,
    length: u32,
    liveness: &ConnectionLiveness,
) -> FrameReservation {
    // A frame that exceeds the whole budget takes all of it.
    let bytes = u64::from(length).min(memory.total());
    if let Some(credit) = memory.try_take(bytes) {
        return FrameReservation::new(credit);
    }

    // Nothing is read during the wait, so the peer's silence must not close the connection.
    liveness.set_paused(true);
    let credit = memory.take(bytes).await;
    liveness.set_paused(false);
    FrameReservation::new(credit)
}
