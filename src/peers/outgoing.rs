//! Connections that this core makes: one task for each link, as long as this end is open.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{CoreId, NodeId};
use corelog_rt::{Shared, Stream, TcpStream, timeout};
use corelog_tls_stream::MaybeTls;
use futures_lite::future::or;

use crate::credentials::{HandshakeFailure, dial_tls};
use crate::frame::{beat, counter_beat};
use crate::greet::{Failed, GREET_WAIT};
use crate::hello::Hello;
use crate::ledger::Ledger;
use crate::link::Link;
use crate::mutual_tls::{MutualTls, PlainLink, Stage};
use crate::nodes::Way;
use crate::peers::Inner;
use crate::pulse::{Pulse, SWEEP};
use crate::receiver::Lane;

/// The rest after a failed attempt; it doubles with each further one.
const REST_MIN: Duration = Duration::from_millis(1);
const REST_MAX: Duration = Duration::from_millis(250);
/// A connection that lived for so long was no failed attempt.
const STEADY: Duration = Duration::from_secs(1);
/// The kernel asks again after a second, and then ever more seldom: it is faster to start anew.
const CONNECT_WAIT: Duration = Duration::from_secs(1);
/// A node that has something to send dials an address again within this time, also while the machine there is off.
pub const REDIAL_MAX: Duration = CONNECT_WAIT.saturating_add(REST_MAX);

/// Where a link leads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) node: NodeId,
    pub(crate) core: CoreId,
    pub(crate) lane: Lane,
}

impl Target {
    /// Every node has this core.
    pub(crate) fn first(node: NodeId) -> Self {
        Self {
            node,
            core: CoreId(0),
            lane: Lane::Urgent,
        }
    }

    /// Where the core listens if core 0 does at `first`.
    fn at(self, mut first: SocketAddr) -> Option<SocketAddr> {
        first.set_port(first.port().checked_add(self.core.0)?);
        Some(first)
    }
}

/// A connection that was greeted.
struct Dialed<S: Stream> {
    stream: MaybeTls<S>,
    hello: Hello,
    /// Some if it has no TLS although this node has a certificate.
    plain: Option<PlainLink>,
}

impl Inner {
    /// Connects whenever somebody wants to send, until the link is closed.
    pub(crate) async fn drive(self: Rc<Self>, to: Target, link: Link) {
        // The log has a line for the present series of failed attempts.
        let mut is_logged = false;
        let mut rest = REST_MIN;
        let mut failures = 0;
        while link.wanted().await {
            let closed = async {
                link.stop.notified().await;
                None
            };
            let (first, alternatives) = self.nodes.with(|nodes| {
                let node = nodes.node(to.node);
                (node.address(failures), node.alternatives.len())
            });
            let address = first.and_then(|first| to.at(first));
            let lived = match or(closed, async { Some(self.reach(to, address).await) }).await {
                None => continue,
                Some(Ok(dialed)) => {
                    (failures, is_logged) = (0, false);
                    self.nodes
                        .with(|nodes| nodes.node(to.node).reached_at = first);
                    self.hold(to, &link, dialed).await
                }
                Some(Err(why)) => {
                    failures += 1;
                    is_logged = is_logged || log_failure(to, address, &why);
                    self.failed(to, address, &link, &why);
                    // Each address gets its turn, also if nothing more is sent.
                    if failures < 2 * alternatives {
                        link.want();
                    }
                    Duration::ZERO
                }
            };
            if lived >= STEADY {
                rest = REST_MIN;
                continue;
            }
            link.rest(self.rt.sleep(rest)).await;
            rest = (rest * 2).min(REST_MAX);
        }
    }

    async fn reach(
        &self,
        to: Target,
        address: Option<SocketAddr>,
    ) -> Result<Dialed<TcpStream>, Failed> {
        let nowhere = io::Error::from(io::ErrorKind::AddrNotAvailable);
        let address = address.ok_or(nowhere)?;
        let plain = self.tls.get().and_then(MutualTls::plain_link);
        let tls = self.tls.get().filter(|_| plain.is_none());
        let stream = self.connect(address, tls).await?;
        self.greeted(to, stream, plain).await
    }

    async fn connect(
        &self,
        address: SocketAddr,
        tls: Option<&MutualTls>,
    ) -> io::Result<MaybeTls<TcpStream>> {
        let connecting = timeout(&self.rt, CONNECT_WAIT, self.rt.connect(address));
        let stream = connecting.await.map_err(late)??;
        let Some(tls) = tls else {
            return Ok(MaybeTls::Plain(stream));
        };
        let handshake = dial_tls(&self.rt, tls.connector(), stream);
        timeout(&self.rt, GREET_WAIT, handshake)
            .await
            .map_err(late)?
    }

    async fn greeted(
        &self,
        to: Target,
        stream: MaybeTls<TcpStream>,
        plain: Option<PlainLink>,
    ) -> Result<Dialed<TcpStream>, Failed> {
        let greeting = self.greet(&stream, (to.node, to.core), to.lane);
        let hello = timeout(&self.rt, GREET_WAIT, greeting)
            .await
            .map_err(late)??;
        Ok(Dialed {
            stream,
            hello,
            plain,
        })
    }

    fn failed(self: &Rc<Self>, to: Target, address: Option<SocketAddr>, link: &Link, why: &Failed) {
        match why {
            Failed::Refused(node, why) => self.tell_refusal(address, *node, *why),
            Failed::Io(error) => match address.zip(HandshakeFailure::of(error)) {
                Some((address, _)) => self.tell_failed_handshake(address, Some(to.node), error),
                None => tracing::debug!(?to, %error, "connect to a peer"),
            },
        }
        match link.fail() {
            // Whoever sent since the attempt before was told at once.
            0 => {}
            frames => self.lost(to.node, frames),
        }
        if to.core == CoreId(0) {
            let reach = self.nodes.with(|nodes| nodes.missed(to.node));
            self.changed(to.node, reach);
        } else if !self.nodes.with(|nodes| nodes.is_up(to.node)) {
            // The node may run on fewer cores than before.
            self.look_for(to.node);
        }
    }

    /// Sends what comes, until the connection ends and none has replaced it. Returns how long the link was up.
    async fn hold(
        self: &Rc<Self>,
        to: Target,
        link: &Link,
        mut dialed: Dialed<TcpStream>,
    ) -> Duration {
        let began = self.rt.now();
        let mut risen = None;
        loop {
            let pulse = Pulse::new(link.wake.clone(), link.stop.clone());
            link.up();
            let Ok(id) = self.rise(&dialed.hello, Way::Out, &pulse) else {
                break;
            };
            risen = Some(id);
            let stopped = async {
                link.stop.notified().await;
                None
            };
            let next = or(stopped, self.send_until_replaced(to, link, &dialed, &pulse)).await;
            dialed.stream.close();
            // Also after a replacement: the peer may have left the old connection with frames still unread.
            self.lost(to.node, link.down());
            match next {
                Some(next) => dialed = next,
                None => break,
            }
        }
        if let Some(id) = risen {
            self.fall((to.node, to.core, to.lane, Way::Out), id);
        }
        self.rt.now().since(began)
    }

    /// Gives the connection with TLS that replaces one without; None if the connection has just ended.
    ///
    /// A node whose last connection ends is lost, and that starts elections. So the old connection carries frames
    /// during the handshake, and stays open during the greeting. The peer closes it once the new one is up there.
    async fn send_until_replaced(
        &self,
        to: Target,
        link: &Link,
        dialed: &Dialed<TcpStream>,
        pulse: &Pulse,
    ) -> Option<Dialed<TcpStream>> {
        let stream = &dialed.stream;
        let next = Shared::new(None);
        let preparing = async {
            if let (Some(tls), Some(_)) = (self.tls.get(), &dialed.plain) {
                let prepared = self.connect_once_due(to, stream.peer_addr(), tls).await;
                next.with(|next| *next = Some(prepared));
                link.wake.notify();
            }
            std::future::pending().await
        };
        let ledger = self.nodes.with(|nodes| nodes.node(to.node).ledger.clone());
        let beat = || {
            let counter = self.age(|age| age.counter_for(to.node));
            counter.flatten().map_or_else(beat, counter_beat)
        };
        let is_replaced = || next.with(|next| next.is_some());
        let sending = send(stream, link, pulse, &ledger, beat, is_replaced);
        let ending = or(listen(stream, pulse), self.until_refused(stream));
        or(or(ending, preparing), sending).await;
        self.greeted(to, next.with(Option::take)?, None).await.ok()
    }

    /// Waits for [`Stage::Dial`], and then tries until a handshake succeeds.
    async fn connect_once_due(
        &self,
        to: Target,
        address: SocketAddr,
        tls: &MutualTls,
    ) -> MaybeTls<TcpStream> {
        loop {
            self.rt.sleep(SWEEP).await;
            if tls.stage() >= Stage::Dial {
                match self.connect(address, Some(tls)).await {
                    Ok(stream) => return stream,
                    Err(error) => self.tell_failed_handshake(address, Some(to.node), &error),
                }
            }
        }
    }
}

fn late<T>(_: T) -> io::Error {
    io::ErrorKind::TimedOut.into()
}

/// Names the address and port that can't be reached, which a firewall may close for one core only. False if there
/// was nothing to say: refusals have lines of their own, and the bulk lane uses the same port.
fn log_failure(to: Target, address: Option<SocketAddr>, why: &Failed) -> bool {
    let (Failed::Io(error), Some(address), Lane::Urgent) = (why, address, to.lane) else {
        return false;
    };
    tracing::info!(node = %to.node, %address, "cannot connect to a peer: {error}");
    true
}

/// Sends all that has gathered, again and again, until that fails or the connection is replaced.
async fn send<S: Stream>(
    stream: &S,
    link: &Link,
    pulse: &Pulse,
    ledger: &Shared<Ledger>,
    beat: impl Fn() -> Bytes,
    is_replaced: impl Fn() -> bool,
) {
    while !is_replaced() {
        let mut parts = link.take();
        if pulse.take_beat() {
            parts.push(beat());
        }
        if parts.is_empty() {
            link.wake.notified().await;
            continue;
        }
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        if stream.send(parts).await.is_err() {
            return;
        }
        let frames = link.sent();
        ledger.with(|ledger| {
            ledger.counts.sent_frames += frames;
            ledger.counts.sent_bytes += bytes as u64;
        });
    }
}

/// Nothing but beats comes back. Returns once the peer has closed.
async fn listen<S: Stream>(stream: &S, pulse: &Pulse) {
    let mut buf = BytesMut::with_capacity(64);
    loop {
        buf.clear();
        let (received, back) = stream.recv(buf).await;
        buf = back;
        if !matches!(received, Ok(1..)) {
            return;
        }
        pulse.heard();
    }
}
