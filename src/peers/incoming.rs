//! Accepts connections from peers, and receives their frames.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use corelog_rt::{Credits, Listener, Notify, Stream, TcpStream, timeout};
use corelog_tls_stream::MaybeTls;
use futures_lite::future::or;

use crate::credentials::{TlsHandshakeFailure, accept_optional_tls};
use crate::endpoint::EndpointInner;
use crate::frame::{COUNTER_BYTES, FRAME_HEADER_BYTES, encode_heartbeat};
use crate::frame_decoder::{FrameDecoder, FrameStart, InvalidFrame};
use crate::handshake::{HANDSHAKE_TIMEOUT, PeerConnectError};
use crate::head::HEAD_BYTES;
use crate::hello::Hello;
use crate::liveness::ConnectionLiveness;
use crate::peer_table::ConnectionDirection;
use crate::receiver::{FrameReservation, ReceivedFrame, TrafficClass};

/// How many handshakes may run at a time. Further connections wait in the kernel's backlog.
const PENDING_HANDSHAKES_MAX: u64 = 256;
/// The pause after a failed accept, which means a lack of descriptors or kernel memory.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The reason why an incoming connection delivers no more frames.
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

impl EndpointInner {
    /// Accepts connections, and spawns a task for each. Never returns.
    pub(crate) async fn accept_loop(self: &Rc<Self>, listener: &Listener) {
        let permits = Credits::new(PENDING_HANDSHAKES_MAX);
        loop {
            let permit = permits.take(1).await;
            match listener.accept().await {
                Ok(stream) => {
                    let inner = Rc::clone(self);
                    self.spawn(async move {
                        let accepted = inner.authenticate(&stream).await;
                        drop(permit);
                        if let Some((stream, hello, proof)) = accepted {
                            inner.serve_connection(&stream, &hello, proof).await;
                        }
                        stream.close();
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection from a peer");
                    self.rt.sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Runs TLS and the handshake on an accepted connection, within the time limit. Returns the
    /// stream, the peer's hello and the proof still to be sent. `None` if no frames will follow.
    async fn authenticate(
        &self,
        stream: &TcpStream,
    ) -> Option<(MaybeTls<TcpStream>, Hello, [u8; HEAD_BYTES])> {
        let stop = Notify::new();
        let id = self.table.with(|nodes| {
            let id = nodes.next_id();
            nodes.pending_handshakes.insert(id, (stream.peer_addr().ip(), stop.clone()));
            id
        });
        self.evict_pending_handshake();

        let closed = async {
            stop.notified().await;
            Ok(None)
        };
        let handshake = async {
            let stream = accept_optional_tls(&self.rt, self.tls.get(), stream.clone()).await?;
            let accepted = self.handshake_incoming(&stream).await?;
            Ok(accepted.map(|(hello, proof)| (stream, hello, proof)))
        };

        let accepted = timeout(&self.rt, HANDSHAKE_TIMEOUT, or(closed, handshake)).await;
        self.table.with(|nodes| nodes.pending_handshakes.remove(&id));

        match accepted {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(PeerConnectError::Refused(node, refusal))) => {
                self.log_refusal(Some(stream.peer_addr()), node, refusal);
                None
            }
            Ok(Err(PeerConnectError::Io(error)))
                if TlsHandshakeFailure::classify(&error).is_some() =>
            {
                self.log_tls_failure(stream.peer_addr(), None, &error);
                None
            }
            // The peer was too slow, or has disconnected.
            Ok(Err(PeerConnectError::Io(_))) | Err(_) => None,
        }
    }

    /// Closes the oldest pending handshake of an address that holds more than half of them, once
    /// the limit is reached. Otherwise a program that connects and sends nothing would lock all
    /// nodes out.
    fn evict_pending_handshake(&self) {
        let oldest = self.table.with(|nodes| {
            if (nodes.pending_handshakes.len() as u64) < PENDING_HANDSHAKES_MAX {
                return None;
            }

            let mut counts: BTreeMap<IpAddr, u64> = BTreeMap::new();
            let top_address = nodes.pending_handshakes.values().find_map(|(address, _)| {
                let count = counts.entry(*address).or_default();
                *count += 1;
                (2 * *count > PENDING_HANDSHAKES_MAX).then_some(*address)
            })?;
            nodes.pending_handshakes.values().find(|(address, _)| *address == top_address).cloned()
        });

        if let Some((address, stop)) = oldest {
            tracing::debug!(%address, "too many connections from this address are still in the handshake: closed the oldest");
            stop.notify();
        }
    }

    /// Registers an authenticated connection, and sends `proof`. Then receives frames and sends
    /// heartbeats until the connection closes.
    async fn serve_connection(
        self: &Rc<Self>,
        stream: &MaybeTls<TcpStream>,
        hello: &Hello,
        proof: [u8; HEAD_BYTES],
    ) {
        let liveness = ConnectionLiveness::new(Notify::new(), Notify::new());
        let id = match self.register_connection(hello, ConnectionDirection::In, &liveness) {
            Ok(id) => id,
            Err(refusal) => {
                self.log_refusal(Some(stream.peer_addr()), Some(hello.node), refusal);
                // The connection is closed whether or not the refusal arrives.
                let _ = stream.send(vec![refusal.encode().to_vec().into()]).await;
                return;
            }
        };

        let proof = proof.to_vec().into();
        let heartbeats = async {
            let mut next = vec![proof];
            while stream.send(next).await.is_ok() {
                while !liveness.take_heartbeat_due() {
                    liveness.wake.notified().await;
                }
                next = vec![encode_heartbeat()];
            }
            Err(ReceiveEnd::Closed)
        };

        let stopped = async {
            or(liveness.stop.notified(), self.wait_until_revoked(stream)).await;
            Err(ReceiveEnd::Closed)
        };

        let receiving = self.receive_frames(stream, hello, &liveness);
        let Err(ended) = or(stopped, or(receiving, heartbeats)).await;
        if let ReceiveEnd::Invalid(defect) = ended {
            let node = hello.node;
            let core = hello.core;
            tracing::warn!(%node, %core, bad = ?defect, "closed the connection of a peer that has sent an invalid frame");
        }

        stream.close();
        self.unregister_connection(
            (hello.node, hello.core, hello.class, ConnectionDirection::In),
            id,
        );
    }

    /// Passes each frame of a connection to the receiver. Returns only when the connection ends.
    async fn receive_frames(
        &self,
        stream: &MaybeTls<TcpStream>,
        hello: &Hello,
        liveness: &ConnectionLiveness,
    ) -> Result<Infallible, ReceiveEnd> {
        let mut decoder = FrameDecoder::new(self.options.frame_bytes_max(hello.class));
        let (memory, traffic) = self.table.with(|nodes| {
            let node = nodes.entry(hello.node);
            (node.bulk_budget.clone(), node.traffic.clone())
        });
        let receiver = self.receiver().ok_or(ReceiveEnd::Closed)?;

        loop {
            let length = match decoder.next_header()? {
                Some(FrameStart::Frame(length)) => length,
                Some(FrameStart::Heartbeat) => continue,
                Some(FrameStart::AgeCounter) => {
                    let counter = receive_payload(&mut decoder, stream, COUNTER_BYTES, liveness)
                        .await?
                        .get_u64_le();
                    self.with_age(|age| age.record_peer_counter(hello, counter));
                    continue;
                }
                None => {
                    receive_more(&mut decoder, stream, FRAME_HEADER_BYTES, liveness).await?;
                    continue;
                }
            };

            let reservation = match hello.class {
                TrafficClass::Urgent => FrameReservation::NONE,
                TrafficClass::Bulk => reserve_memory(&memory, length, liveness).await,
            };
            let bytes = receive_payload(&mut decoder, stream, length, liveness).await?;

            traffic.with(|traffic| {
                traffic.counters.received_frames += 1;
                traffic.counters.received_bytes += u64::from(length);
            });
            receiver.receive(ReceivedFrame {
                from: hello.node,
                core: hello.core,
                class: hello.class,
                bytes,
                reservation,
            });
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
