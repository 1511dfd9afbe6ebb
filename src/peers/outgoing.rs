//! Opens connections to peers, and sends frames on them. Each link has one task, which runs until
//! the endpoint closes.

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

/// The pause after the first failed attempt. It doubles with each further one.
const REST_MIN/*>BACKOFF_MIN*/: Duration = Duration::from_millis(1);
/// The longest pause between two attempts to connect.
const REST_MAX/*>BACKOFF_MAX*/: Duration = Duration::from_millis(250);
/// A connection that has lasted this long resets the back-off.
const STEADY/*>STABLE_AFTER*/: Duration = Duration::from_secs(1);
/// The time limit of a TCP connect. The kernel retransmits after a second and then ever less often,
/// so a new attempt is faster.
const CONNECT_WAIT/*>CONNECT_TIMEOUT*/: Duration = Duration::from_secs(1);
/// The longest time between two attempts of a node that has something to send, even while the
/// target machine is off.
pub const REDIAL_MAX/*>REDIAL_INTERVAL_MAX*/: Duration = CONNECT_WAIT.saturating_add(REST_MAX);
/// The size of the buffer into which an outgoing connection receives the peer's heartbeats.
const HEARTBEAT_BUFFER_BYTES: usize = 64;

/// The remote core and the traffic class of an outgoing link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target/*>LinkTarget*/ {
    pub(crate) node: NodeId,
    pub(crate) core: CoreId,
    pub(crate) lane/*>class*/: Lane,
}

impl Target {
    /// Returns the target for urgent traffic to core 0, which every node has.
    pub(crate) fn first/*>core_zero*/(node: NodeId) -> Self {
        Self {
            node,
            core: CoreId(0),
            lane: Lane::Urgent,
        }
    }

    /// Returns the target core's address, given that of core 0. `None` if the port overflows.
    fn at/*>address*/(self, mut base_address: SocketAddr) -> Option<SocketAddr> {
        base_address.set_port(base_address.port().checked_add(self.core.0)?);
        Some(base_address)
    }
}

/// An outgoing connection that has completed its handshake.
struct Dialed/*>OutgoingConnection*/<S: Stream> {
    stream: MaybeTls<S>,
    /// The peer's hello.
    hello: Hello,
    /// Counts the connection if it has no TLS although this node has a certificate.
    plain/*>plaintext_guard*/: Option<PlainLink>,
}

impl Inner {
    /// Runs a link's task: connects on demand, sends, and reconnects with back-off until the link
    /// is closed.
    pub(crate) async fn drive/*>run_link*/(self: Rc<Self>, to: Target, link: Link) {
        // Only the first of a series of failed attempts is logged.
        let mut is_logged = false;
        let mut backoff = REST_MIN;
        let mut failures = 0;
        while link.wanted().await {
            let closed = async {
                link.stop.notified().await;
                None
            };
            let (base_address, alternatives) = self.nodes.with(|table| {
                let node = table.node(to.node);
                (node.address(failures), node.alternatives.len())
            });
            let address = base_address.and_then(|base_address| to.at(base_address));
            let uptime = match or(closed, async { Some(self.reach(to, address).await) }).await {
                None => continue,
                Some(Ok(connection)) => {
                    failures = 0;
                    is_logged = false;
                    self.nodes
                        .with(|table| table.node(to.node).reached_at = base_address);
                    self.hold(to, &link, connection).await
                }
                Some(Err(error)) => {
                    failures += 1;
                    is_logged = is_logged || log_failure(to, address, &error);
                    self.failed(to, address, &link, &error);
                    // Try every address, even if nothing more is sent. Only every second attempt
                    // goes to an alternative.
                    if failures < 2 * alternatives {
                        link.want();
                    }
                    Duration::ZERO
                }
            };
            if uptime >= STEADY {
                backoff = REST_MIN;
                continue;
            }
            link.rest(self.rt.sleep(backoff)).await;
            backoff = (backoff * 2).min(REST_MAX);
        }
    }

    /// Connects to `address`, with TLS if the stage requires it, and runs the peer handshake.
    async fn reach/*>establish*/(
        &self,
        to: Target,
        address: Option<SocketAddr>,
    ) -> Result<Dialed<TcpStream>, Failed> {
        let no_address = io::Error::from(io::ErrorKind::AddrNotAvailable);
        let address = address.ok_or(no_address)?;
        let plaintext_guard = self.tls.get().and_then(MutualTls::plain_link);
        let tls = self.tls.get().filter(|_| plaintext_guard.is_none());
        let stream = self.connect(address, tls).await?;
        self.greeted(to, stream, plaintext_guard).await
    }

    /// Opens a TCP connection, and starts TLS if `tls` is given. Each step has a time limit.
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

    /// Runs the peer handshake on a connected stream, with a time limit.
    async fn greeted/*>finish_handshake*/(
        &self,
        to: Target,
        stream: MaybeTls<TcpStream>,
        plaintext_guard: Option<PlainLink>,
    ) -> Result<Dialed<TcpStream>, Failed> {
        let handshake = self.greet(&stream, (to.node, to.core), to.lane);
        let hello = timeout(&self.rt, GREET_WAIT, handshake)
            .await
            .map_err(late)??;
        Ok(Dialed {
            stream,
            hello,
            plain: plaintext_guard,
        })
    }

    /// Logs a failed attempt, drops the link's queued frames, and updates the node's reachability.
    fn failed/*>handle_connect_failure*/(self: &Rc<Self>, to: Target, address: Option<SocketAddr>, link: &Link, failure: &Failed) {
        match failure {
            Failed::Refused(node, refusal) => self.tell_refusal(address, *node, *refusal),
            Failed::Io(error) => match address.zip(HandshakeFailure::of(error)) {
                Some((address, _)) => self.tell_failed_handshake(address, Some(to.node), error),
                None => tracing::debug!(?to, %error, "connect to a peer"),
            },
        }
        match link.fail() {
            // Frames sent since the previous failure were rejected at once.
            0 => {}
            frames => self.lost(to.node, frames),
        }
        if to.core == CoreId(0) {
            let reachability = self.nodes.with(|table| table.missed(to.node));
            self.changed(to.node, reachability);
        } else if !self.nodes.with(|table| table.is_up(to.node)) {
            // The node may run on fewer cores than before, so only core 0 shows whether it is down.
            self.look_for(to.node);
        }
    }

    /// Sends the link's frames until the connection closes without a replacement. Returns how long
    /// the link was connected.
    async fn hold/*>run_connection*/(
        self: &Rc<Self>,
        to: Target,
        link: &Link,
        mut connection: Dialed<TcpStream>,
    ) -> Duration {
        let started_at = self.rt.now();
        let mut connection_id = None;
        loop {
            let liveness = Pulse::new(link.wake.clone(), link.stop.clone());
            link.up();
            let Ok(id) = self.rise(&connection.hello, Way::Out, &liveness) else {
                break;
            };
            connection_id = Some(id);
            let stopped = async {
                link.stop.notified().await;
                None
            };
            let next = or(stopped, self.send_until_replaced(to, link, &connection, &liveness)).await;
            connection.stream.close();
            // Report a loss after a replacement too: the peer may have closed the old connection
            // with frames unread.
            self.lost(to.node, link.down());
            match next {
                Some(next) => connection = next,
                None => break,
            }
        }
        if let Some(id) = connection_id {
            self.fall((to.node, to.core, to.lane, Way::Out), id);
        }
        self.rt.now().since(started_at)
    }

    /// Sends frames until the connection closes, or until a TLS connection can replace a plaintext
    /// one. Returns that replacement, if any.
    ///
    /// A node counts as lost when its last connection closes, and that starts elections. So the old
    /// connection carries frames during the TLS handshake, and stays open during the peer
    /// handshake. The peer closes it once it has registered the new one.
    async fn send_until_replaced(
        &self,
        to: Target,
        link: &Link,
        connection: &Dialed<TcpStream>,
        liveness: &Pulse,
    ) -> Option<Dialed<TcpStream>> {
        let stream = &connection.stream;
        let next = Shared::new(None);
        let preparing = async {
            if let (Some(tls), Some(_)) = (self.tls.get(), &connection.plain) {
                let prepared = self.connect_once_due(to, stream.peer_addr(), tls).await;
                next.with(|next| *next = Some(prepared));
                link.wake.notify();
            }
            std::future::pending().await
        };
        let traffic = self.nodes.with(|table| table.node(to.node).ledger.clone());
        let heartbeat = || {
            let counter = self.age(|age| age.counter_for(to.node));
            counter.flatten().map_or_else(beat, counter_beat)
        };
        let is_replaced = || next.with(|next| next.is_some());
        let sending = send(stream, link, liveness, &traffic, heartbeat, is_replaced);
        let ending = or(listen(stream, liveness), self.until_refused(stream));
        or(or(ending, preparing), sending).await;
        self.greeted(to, next.with(Option::take)?, None).await.ok()
    }

    /// Waits for [`Stage::Dial`], then retries until a TLS handshake succeeds.
    async fn connect_once_due/*>connect_at_dial_stage*/(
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

/// Converts an expired timeout to an I/O error.
fn late/*>timed_out*/<T>(_: T) -> io::Error {
    io::ErrorKind::TimedOut.into()
}

/// Logs an unreachable address with its port, because a firewall may block a single core. Returns
/// false if it logged nothing: refusals have their own lines, and bulk traffic uses the same port.
fn log_failure/*>log_connect_failure*/(to: Target, address: Option<SocketAddr>, failure: &Failed) -> bool {
    let (Failed::Io(error), Some(address), Lane::Urgent) = (failure, address, to.lane) else {
        return false;
    };
    tracing::info!(node = %to.node, %address, "cannot connect to a peer: {error}");
    true
}

/// Sends batches of queued frames and due heartbeats, until a send fails or the connection is
/// replaced.
async fn send/*>send_loop*/<S: Stream>(
    stream: &S,
    link: &Link,
    liveness: &Pulse,
    traffic: &Shared<Ledger>,
    heartbeat: impl Fn() -> Bytes,
    is_replaced: impl Fn() -> bool,
) {
    while !is_replaced() {
        let mut parts = link.take();
        if liveness.take_beat() {
            parts.push(heartbeat());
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
        traffic.with(|traffic| {
            traffic.counts.sent_frames += frames;
            traffic.counts.sent_bytes += bytes as u64;
        });
    }
}

/// Reads the peer's heartbeats, which are all that it sends here. Returns once the connection
/// closes.
async fn listen/*>receive_heartbeats*/<S: Stream>(stream: &S, liveness: &Pulse) {
    let mut buf = BytesMut::with_capacity(HEARTBEAT_BUFFER_BYTES);
    loop {
        buf.clear();
        let (received, returned) = stream.recv(buf).await;
        buf = returned;
        if !matches!(received, Ok(1..)) {
            return;
        }
        liveness.heard();
    }
}
