//! Accepts connections from peers, and serves each until it closes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use corelog_rt::{Credits, Listener, Notify, Shared, Stream, TcpStream, timeout};
use corelog_tls_stream::MaybeTls;
use futures_lite::future::or;

use crate::credentials::{TlsHandshakeFailure, accept_optional_tls};
use crate::endpoint::EndpointInner;
use crate::exchange::FrameExchange;
use crate::frame::encode_heartbeat;
use crate::handshake::{HANDSHAKE_TIMEOUT, PeerConnectError};
use crate::head::HEAD_BYTES;
use crate::hello::Hello;
use crate::liveness::ConnectionLiveness;
use crate::peer_table::ConnectionDirection;
use crate::send_queue::SendQueue;

/// How many handshakes may run at a time. Further connections wait in the kernel's backlog.
const PENDING_HANDSHAKES_MAX: u64 = 256;
/// The pause after a failed accept, which means a lack of descriptors or kernel memory.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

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

    /// Registers an authenticated connection, and sends `proof`. Then receives frames, and sends
    /// responses and heartbeats, until the connection closes.
    async fn serve_connection(
        self: &Rc<Self>,
        stream: &MaybeTls<TcpStream>,
        hello: &Hello,
        proof: [u8; HEAD_BYTES],
    ) {
        let liveness = ConnectionLiveness::new(Notify::new(), Notify::new());
        let responses = Shared::new(SendQueue::new(self.options.queue_bytes_max));
        let direction = ConnectionDirection::In;
        let id = match self.register_connection(hello, direction, &liveness, &responses) {
            Ok(id) => id,
            Err(refusal) => {
                self.log_refusal(Some(stream.peer_addr()), Some(hello.node), refusal);
                // The connection is closed whether or not the refusal arrives.
                let _ = stream.send(vec![refusal.encode().to_vec().into()]).await;
                return;
            }
        };

        let exchange = FrameExchange { endpoint: self, stream, hello, liveness: &liveness };
        let sending = async {
            if stream.send(vec![proof.to_vec().into()]).await.is_ok() {
                exchange.send_frames(&responses, encode_heartbeat, || false).await;
            }
        };
        let stopped = or(liveness.stop.notified(), self.wait_until_revoked(stream));
        or(stopped, or(exchange.receive_frames(hello.class), sending)).await;
        stream.close();

        // Unregister first, so that no reaction to the loss is queued on this connection.
        self.unregister_connection((hello.node, hello.core, hello.class, direction), id);
        if let Some(frames) = responses.with(|queue| queue.was_used().then(|| queue.frame_count()))
        {
            self.report_lost_frames(hello.node, frames);
        }
    }
}
