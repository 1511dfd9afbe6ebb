//! Connections that others make to this core.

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

/// How many may be greeted at a time; others wait in the kernel.
const STRANGERS_MAX: u64 = 256;
/// After a failed accept: there are no descriptors, or the kernel has no memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why no more frames come.
enum Ended {
    /// The peer has gone, or is of no interest any more.
    Gone,
    Bad(Bad),
}

impl From<io::Error> for Ended {
    fn from(_: io::Error) -> Self {
        Self::Gone
    }
}

impl From<Bad> for Ended {
    fn from(bad: Bad) -> Self {
        Self::Bad(bad)
    }
}

impl Inner {
    /// Lets others in. Never returns.
    pub(crate) async fn accept(self: &Rc<Self>, listener: &Listener) {
        let strangers = Credits::new(STRANGERS_MAX);
        loop {
            let place = strangers.take(1).await;
            match listener.accept().await {
                Ok(stream) => {
                    let inner = Rc::clone(self);
                    self.spawn(async move {
                        let greeted = inner.let_in(&stream).await;
                        drop(place);
                        if let Some((stream, hello, proof)) = greeted {
                            inner.serve(&stream, &hello, proof).await;
                        }
                        stream.close();
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "accept a connection of a peer");
                    self.rt.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Greets whoever has connected, for as long as a stranger gets.
    async fn let_in(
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
        let greeting = async {
            let stream = accept(&self.rt, self.tls.get(), stream.clone()).await?;
            let greeted = self.welcome(&stream).await?;
            Ok(greeted.map(|(hello, proof)| (stream, hello, proof)))
        };
        let greeted = timeout(&self.rt, GREET_WAIT, or(closed, greeting)).await;
        self.nodes.with(|nodes| nodes.strangers.remove(&id));
        match greeted {
            Ok(Ok(greeted)) => greeted,
            Ok(Err(Failed::Refused(node, why))) => {
                self.tell_refusal(Some(stream.peer_addr()), node, why);
                None
            }
            Ok(Err(Failed::Io(error))) if HandshakeFailure::of(&error).is_some() => {
                self.tell_failed_handshake(stream.peer_addr(), None, &error);
                None
            }
            // It was too slow, or has gone.
            Ok(Err(Failed::Io(_))) | Err(_) => None,
        }
    }

    /// If all places for greetings are taken, and one address has more than half of them, closes its oldest connection.
    /// Otherwise a program that connects and says nothing would keep all nodes out.
    fn make_room(&self) {
        let oldest = self.nodes.with(|nodes| {
            if (nodes.strangers.len() as u64) < STRANGERS_MAX {
                return None;
            }
            let mut counts: BTreeMap<IpAddr, u64> = BTreeMap::new();
            let largest = nodes.strangers.values().find_map(|(address, _)| {
                let count = counts.entry(*address).or_default();
                *count += 1;
                (2 * *count > STRANGERS_MAX).then_some(*address)
            })?;
            nodes
                .strangers
                .values()
                .find(|(address, _)| *address == largest)
                .cloned()
        });
        if let Some((address, stop)) = oldest {
            tracing::debug!(%address, "too many connections from this address have not greeted yet: closed the oldest");
            stop.notify();
        }
    }

    /// Receives frames until the connection ends.
    async fn serve(
        self: &Rc<Self>,
        stream: &MaybeTls<TcpStream>,
        hello: &Hello,
        proof: [u8; HEAD_BYTES],
    ) {
        let pulse = Pulse::new(Notify::new(), Notify::new());
        let id = match self.rise(hello, Way::In, &pulse) {
            Ok(id) => id,
            Err(why) => {
                self.tell_refusal(Some(stream.peer_addr()), Some(hello.node), why);
                // It is closed now, whether it hears why or not.
                let _ = stream.send(vec![why.encode().to_vec().into()]).await;
                return;
            }
        };
        let proof = proof.to_vec().into();
        let beating = async {
            let mut next = vec![proof];
            while stream.send(next).await.is_ok() {
                while !pulse.take_beat() {
                    pulse.wake.notified().await;
                }
                next = vec![beat()];
            }
            Err(Ended::Gone)
        };
        let stopped = async {
            or(pulse.stop.notified(), self.until_refused(stream)).await;
            Err(Ended::Gone)
        };
        let receiving = self.receive(stream, hello, &pulse);
        let Err(ended) = or(stopped, or(receiving, beating)).await;
        if let Ended::Bad(bad) = ended {
            let node = hello.node;
            let core = hello.core;
            tracing::warn!(%node, %core, ?bad, "a peer has sent what is no frame: closed");
        }
        stream.close();
        self.fall((hello.node, hello.core, hello.lane, Way::In), id);
    }

    async fn receive(
        &self,
        stream: &MaybeTls<TcpStream>,
        hello: &Hello,
        pulse: &Pulse,
    ) -> Result<Infallible, Ended> {
        let version = *hello.versions.end();
        let mut inbox = Inbox::new(self.options.frame_bytes_max_with(version, hello.lane));
        let (memory, ledger) = self.nodes.with(|nodes| {
            let node = nodes.node(hello.node);
            (node.memory.clone(), node.ledger.clone())
        });
        let receiver = self.receiver().ok_or(Ended::Gone)?;
        loop {
            let length = match inbox.next()? {
                Some(Next::Frame(length)) => length,
                Some(Next::Beat) => continue,
                Some(Next::Counter) => {
                    let counter = frame(&mut inbox, stream, COUNTER_BYTES, pulse)
                        .await?
                        .get_u64_le();
                    self.age(|age| age.hear(hello, counter));
                    continue;
                }
                None => {
                    fill(&mut inbox, stream, HEADER_BYTES, pulse).await?;
                    continue;
                }
            };
            let held = match hello.lane {
                Lane::Urgent => Held::NOTHING,
                Lane::Bulk => hold(&memory, length, pulse).await,
            };
            let bytes = frame(&mut inbox, stream, length, pulse).await?;
            ledger.with(|ledger| {
                ledger.counts.received_frames += 1;
                ledger.counts.received_bytes += u64::from(length);
            });
            receiver.receive(Frame {
                from: hello.node,
                core: hello.core,
                lane: hello.lane,
                bytes,
                held,
            });
        }
    }
}

/// Receives the frame that has begun.
async fn frame<S: Stream>(
    inbox: &mut Inbox,
    stream: &S,
    length: u32,
    pulse: &Pulse,
) -> Result<Bytes, Ended> {
    loop {
        match inbox.frame(length)? {
            Some(bytes) => return Ok(bytes),
            None => fill(inbox, stream, length as usize, pulse).await?,
        }
    }
}

/// Receives once, on the way to `wanted` bytes.
async fn fill<S: Stream>(
    inbox: &mut Inbox,
    stream: &S,
    wanted: usize,
    pulse: &Pulse,
) -> Result<(), Ended> {
    let (received, bytes) = stream.recv(inbox.take(wanted)).await;
    inbox.put(bytes);
    if received? == 0 {
        return Err(Ended::Gone);
    }
    pulse.heard();
    Ok(())
}

/// Takes a bulk frame's part of its node's memory, before the frame's own memory is taken. The peer
/// waits meanwhile: what it sends fills the sockets, and then its queue.
async fn hold(memory: &Credits, length: u32, pulse: &Pulse) -> Held {
    let bytes = u64::from(length).min(memory.total());
    if let Some(credit) = memory.try_take(bytes) {
        return Held::of(credit);
    }
    pulse.pause(true);
    let credit = memory.take(bytes).await;
    pulse.pause(false);
    Held::of(credit)
}
