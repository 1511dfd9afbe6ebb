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

use crate::credentials::{HandshakeFailure, accept};
use crate::frame::{COUNTER_BYTES, HEADER_BYTES, beat};
use crate::greet::{Failed, GREET_WAIT};
use crate::head::HEAD_BYTES;
use crate::hello::Hello;
use crate::inbox::{Bad, Inbox, Next};
use crate::nodes::Way;
use crate::peers::Inner;
use crate::pulse::Pulse;
use crate::receiver::{Frame, Held, Lane};

/// How many handshakes may run at a time. Further connections wait in the kernel's backlog.
const STRANGERS_MAX/*>PENDING_HANDSHAKES_MAX*/: u64 = 256;
/// The pause after a failed accept, which means a lack of descriptors or kernel memory.
const ACCEPT_PAUSE/*>ACCEPT_RETRY_DELAY*/: Duration = Duration::from_millis(100);

/// The reason why an incoming connection delivers no more frames.
enum Ended/*>ReceiveEnd*/ {
    /// The connection has failed, or one side has closed it.
    Gone/*>Closed*/,
    /// The peer has sent an invalid frame.
    Bad/*>Invalid*/(Bad),
}

impl From<io::Error> for Ended {
    fn from(_: io::Error) -> Self {
        Self::Gone
    }
}

impl From<Bad> for Ended {
    fn from(defect: Bad) -> Self {
        Self::Bad(defect)
    }
}

impl Inner {
    /// Accepts connections, and spawns a task for each. Never returns.
    pub(crate) async fn accept/*>accept_loop*/(self: &Rc<Self>, listener: &Listener) {
        let permits = Credits::new(STRANGERS_MAX);
        loop {
            let permit = permits.take(1).await;
            match listener.accept().await {
                Ok(stream) => {
                    let inner = Rc::clone(self);
                    self.spawn(async move {
                        let accepted = inner.let_in(&stream).await;
                        drop(permit);
                        if let Some((stream, hello, proof)) = accepted {
                            inner.serve(&stream, &hello, proof).await;
                        }
                        stream.close();
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection from a peer");
                    self.rt.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Runs TLS and the handshake on an accepted connection, within the time limit. Returns the
    /// stream, the peer's hello and the proof still to be sent. `None` if no frames will follow.
    async fn let_in/*>authenticate*/(
        &self,
        stream: &TcpStream,
    ) -> Option<(MaybeTls<TcpStream>, Hello, [u8; HEAD_BYTES])> {
        let stop = Notify::new();
        let id = self.nodes.with(|nodes| {
            let id = nodes.next_id();
            nodes
                .strangers
                .insert(id, (stream.peer_addr().ip(), stop.clone()));
            id
        });
        self.make_room();
        let closed = async {
            stop.notified().await;
            Ok(None)
        };
        let handshake = async {
            let stream = accept(&self.rt, self.tls.get(), stream.clone()).await?;
            let accepted = self.welcome(&stream).await?;
            Ok(accepted.map(|(hello, proof)| (stream, hello, proof)))
        };
        let accepted = timeout(&self.rt, GREET_WAIT, or(closed, handshake)).await;
        self.nodes.with(|nodes| nodes.strangers.remove(&id));
        match accepted {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(Failed::Refused(node, refusal))) => {
                self.tell_refusal(Some(stream.peer_addr()), node, refusal);
                None
            }
            Ok(Err(Failed::Io(error))) if HandshakeFailure::of(&error).is_some() => {
                self.tell_failed_handshake(stream.peer_addr(), None, &error);
                None
            }
            // The peer was too slow, or has disconnected.
            Ok(Err(Failed::Io(_))) | Err(_) => None,
        }
    }

    /// Closes the oldest pending handshake of an address that holds more than half of them, once
    /// the limit is reached. Otherwise a program that connects and sends nothing would lock all
    /// nodes out.
    fn make_room/*>evict_pending_handshake*/(&self) {
        let oldest = self.nodes.with(|nodes| {
            if (nodes.strangers.len() as u64) < STRANGERS_MAX {
                return None;
            }
            let mut counts: BTreeMap<IpAddr, u64> = BTreeMap::new();
            let top_address = nodes.strangers.values().find_map(|(address, _)| {
                let count = counts.entry(*address).or_default();
                *count += 1;
                (2 * *count > STRANGERS_MAX).then_some(*address)
            })?;
            nodes
                .strangers
                .values()
                .find(|(address, _)| *address == top_address)
                .cloned()
        });
        if let Some((address, stop)) = oldest {
            tracing::debug!(%address, "too many connections from this address are still in the handshake: closed the oldest");
            stop.notify();
        }
    }

    /// Registers an authenticated connection, and sends `proof`. Then receives frames and sends
    /// heartbeats until the connection closes.
    async fn serve/*>serve_connection*/(
        self: &Rc<Self>,
        stream: &MaybeTls<TcpStream>,
        hello: &Hello,
        proof: [u8; HEAD_BYTES],
    ) {
        let liveness = Pulse::new(Notify::new(), Notify::new());
        let id = match self.rise(hello, Way::In, &liveness) {
            Ok(id) => id,
            Err(refusal) => {
                self.tell_refusal(Some(stream.peer_addr()), Some(hello.node), refusal);
                // The connection is closed whether or not the refusal arrives.
                let _ = stream.send(vec![refusal.encode().to_vec().into()]).await;
                return;
            }
        };
        let proof = proof.to_vec().into();
        let heartbeats = async {
            let mut next = vec![proof];
            while stream.send(next).await.is_ok() {
                while !liveness.take_beat() {
                    liveness.wake.notified().await;
                }
                next = vec![beat()];
            }
            Err(Ended::Gone)
        };
        let stopped = async {
            or(liveness.stop.notified(), self.until_refused(stream)).await;
            Err(Ended::Gone)
        };
        let receiving = self.receive(stream, hello, &liveness);
        let Err(ended) = or(stopped, or(receiving, heartbeats)).await;
        if let Ended::Bad(defect) = ended {
            let node = hello.node;
            let core = hello.core;
            tracing::warn!(%node, %core, bad = ?defect, "closed the connection of a peer that has sent an invalid frame");
        }
        stream.close();
        self.fall((hello.node, hello.core, hello.lane, Way::In), id);
    }

    /// Passes each frame of a connection to the receiver. Returns only when the connection ends.
    async fn receive/*>receive_frames*/(
        &self,
        stream: &MaybeTls<TcpStream>,
        hello: &Hello,
        liveness: &Pulse,
    ) -> Result<Infallible, Ended> {
        let version = *hello.versions.end();
        let mut decoder = Inbox::new(self.options.frame_bytes_max_with(version, hello.lane));
        let (memory, traffic) = self.nodes.with(|nodes| {
            let node = nodes.node(hello.node);
            (node.memory.clone(), node.ledger.clone())
        });
        let receiver = self.receiver().ok_or(Ended::Gone)?;
        loop {
            let length = match decoder.next()? {
                Some(Next::Frame(length)) => length,
                Some(Next::Beat) => continue,
                Some(Next::Counter) => {
                    let counter = frame(&mut decoder, stream, COUNTER_BYTES, liveness)
                        .await?
                        .get_u64_le();
                    self.age(|age| age.hear(hello, counter));
                    continue;
                }
                None => {
                    fill(&mut decoder, stream, HEADER_BYTES, liveness).await?;
                    continue;
                }
            };
            let reservation = match hello.lane {
                Lane::Urgent => Held::NOTHING,
                Lane::Bulk => hold(&memory, length, liveness).await,
            };
            let bytes = frame(&mut decoder, stream, length, liveness).await?;
            traffic.with(|traffic| {
                traffic.counts.received_frames += 1;
                traffic.counts.received_bytes += u64::from(length);
            });
            receiver.receive(Frame {
                from: hello.node,
                core: hello.core,
                lane: hello.lane,
                bytes,
                held: reservation,
            });
        }
    }
}

/// Receives the payload of the current frame.
async fn frame/*>receive_payload*/<S: Stream>(
    decoder: &mut Inbox,
    stream: &S,
    length: u32,
    liveness: &Pulse,
) -> Result<Bytes, Ended> {
    loop {
        match decoder.frame(length)? {
            Some(bytes) => return Ok(bytes),
            None => fill(decoder, stream, length as usize, liveness).await?,
        }
    }
}

/// Does one receive toward a header or payload of `wanted` bytes, and notes that the peer is alive.
async fn fill/*>receive_more*/<S: Stream>(
    decoder: &mut Inbox,
    stream: &S,
    wanted: usize,
    liveness: &Pulse,
) -> Result<(), Ended> {
    let (received, bytes) = stream.recv(decoder.take(wanted)).await;
    decoder.put(bytes);
    if received? == 0 {
        return Err(Ended::Gone);
    }
    liveness.heard();
    Ok(())
}

/// Reserves a bulk frame's size from its node's budget, before the frame's buffer is allocated.
/// While this waits, the peer's frames fill the sockets and then its queue.
async fn hold/*>reserve_memory*/(memory: &Credits, length: u32, liveness: &Pulse) -> Held {
    // A frame that exceeds the whole budget takes all of it.
    let bytes = u64::from(length).min(memory.total());
    if let Some(credit) = memory.try_take(bytes) {
        return Held::of(credit);
    }
    liveness.pause(true);
    let credit = memory.take(bytes).await;
    liveness.pause(false);
    Held::of(credit)
}
