//! Opens connections to peers, and sends frames on them. Each link has one task, which runs until
//! the endpoint closes.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, NodeId};
use corelog_rt::{Shared, Stream, TcpStream, timeout};
use corelog_tls_stream::MaybeTls;
use futures_lite::future::or;

use crate::credentials::{TlsHandshakeFailure, dial_tls};
use crate::endpoint::EndpointInner;
use crate::exchange::FrameExchange;
use crate::frame::{encode_counter_heartbeat, encode_heartbeat};
use crate::handshake::{HANDSHAKE_TIMEOUT, PeerConnectError};
use crate::hello::Hello;
use crate::link::OutgoingLink;
use crate::liveness::{ConnectionLiveness, TICK_INTERVAL};
use crate::mutual_tls::{MutualTls, PeerTlsStage, PlaintextGuard};
use crate::peer_table::ConnectionDirection;
use crate::receiver::TrafficClass;

/// The pause after the first failed attempt. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
/// The longest pause between two attempts to connect.
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// A connection that has lasted this long resets the back-off.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// The time limit of a TCP connect. The kernel retransmits after a second and then ever less often,
/// so a new attempt is faster.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest time between two attempts of a node that has something to send, even while the
/// target machine is off.
pub const REDIAL_INTERVAL_MAX: Duration = CONNECT_TIMEOUT.saturating_add(BACKOFF_MAX);

/// The remote core and the traffic class of an outgoing link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkTarget {
    pub(crate) node: NodeId,
    pub(crate) core: CoreId,
    pub(crate) class: TrafficClass,
}

impl LinkTarget {
    /// Returns the target for urgent traffic to core 0, which every node has.
    pub(crate) fn core_zero(node: NodeId) -> Self {
        Self { node, core: CoreId(0), class: TrafficClass::Urgent }
    }

    /// Returns the target core's address, given that of core 0. `None` if the port overflows.
    fn address(self, mut base_address: SocketAddr) -> Option<SocketAddr> {
        base_address.set_port(base_address.port().checked_add(self.core.0)?);
        Some(base_address)
    }
}

/// An outgoing connection that has completed its handshake.
struct OutgoingConnection<S: Stream> {
    stream: MaybeTls<S>,
    /// The peer's hello.
    hello: Hello,
    /// Counts the connection if it has no TLS although this node has a certificate.
    plaintext_guard: Option<PlaintextGuard>,
}

impl EndpointInner {
    /// Runs a link's task: connects on demand, sends, and reconnects with back-off until the link
    /// is closed.
    pub(crate) async fn run_link(self: Rc<Self>, to: LinkTarget, link: OutgoingLink) {
        // Only the first of a series of failed attempts is logged.
        let mut is_logged = false;
        let mut backoff = BACKOFF_MIN;
        let mut failures = 0;

        while link.wait_for_demand().await {
            let closed = async {
                link.stop.notified().await;
                None
            };
            let (base_address, alternatives) = self.table.with(|table| {
                let node = table.entry(to.node);
                (node.address_to_dial(failures), node.alternative_addresses.len())
            });
            let address = base_address.and_then(|base_address| to.address(base_address));

            let uptime = match or(closed, async { Some(self.establish(to, address).await) }).await {
                None => continue,
                Some(Ok(connection)) => {
                    failures = 0;
                    is_logged = false;
                    self.table.with(|table| table.entry(to.node).last_good_address = base_address);
                    self.run_connection(to, &link, connection).await
                }
                Some(Err(error)) => {
                    failures += 1;
                    is_logged = is_logged || log_connect_failure(to, address, &error);
                    self.handle_connect_failure(to, address, &link, &error);
                    // Try every address, even if nothing more is sent. Only every second attempt
                    // goes to an alternative.
                    if failures < 2 * alternatives {
                        link.request_connection();
                    }
                    Duration::ZERO
                }
            };

            if uptime >= STABLE_AFTER {
                backoff = BACKOFF_MIN;
                continue;
            }
            link.back_off(self.rt.sleep(backoff)).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Connects to `address`, with TLS if the stage requires it, and runs the peer handshake.
    async fn establish(
        &self,
        to: LinkTarget,
        address: Option<SocketAddr>,
    ) -> Result<OutgoingConnection<TcpStream>, PeerConnectError> {
        let no_address = io::Error::from(io::ErrorKind::AddrNotAvailable);
        let address = address.ok_or(no_address)?;
        let plaintext_guard = self.tls.get().and_then(MutualTls::try_dial_plaintext);
        let tls = self.tls.get().filter(|_| plaintext_guard.is_none());
        let stream = self.connect(address, tls).await?;
        self.finish_handshake(to, stream, plaintext_guard).await
    }

    /// Opens a TCP connection, and starts TLS if `tls` is given. Each step has a time limit.
    async fn connect(
        &self,
        address: SocketAddr,
        tls: Option<&MutualTls>,
    ) -> io::Result<MaybeTls<TcpStream>> {
        let connecting = timeout(&self.rt, CONNECT_TIMEOUT, self.rt.connect(address));
        let stream = connecting.await.map_err(timed_out)??;

        let Some(tls) = tls else {
            return Ok(MaybeTls::Plain(stream));
        };
        let handshake = dial_tls(&self.rt, tls.connector(), stream);
        timeout(&self.rt, HANDSHAKE_TIMEOUT, handshake).await.map_err(timed_out)?
    }

    /// Runs the peer handshake on a connected stream, with a time limit.
    async fn finish_handshake(
        &self,
        to: LinkTarget,
        stream: MaybeTls<TcpStream>,
        plaintext_guard: Option<PlaintextGuard>,
    ) -> Result<OutgoingConnection<TcpStream>, PeerConnectError> {
        let handshake = self.handshake_outgoing(&stream, (to.node, to.core), to.class);
        let hello = timeout(&self.rt, HANDSHAKE_TIMEOUT, handshake).await.map_err(timed_out)??;
        Ok(OutgoingConnection { stream, hello, plaintext_guard })
    }

    /// Logs a failed attempt, drops the link's queued frames, and updates the node's reachability.
    fn handle_connect_failure(
        self: &Rc<Self>,
        to: LinkTarget,
        address: Option<SocketAddr>,
        link: &OutgoingLink,
        failure: &PeerConnectError,
    ) {
        match failure {
            PeerConnectError::Refused(node, refusal) => self.log_refusal(address, *node, *refusal),
            PeerConnectError::Io(error) => {
                match address.zip(TlsHandshakeFailure::classify(error)) {
                    Some((address, _)) => self.log_tls_failure(address, Some(to.node), error),
                    None => tracing::debug!(?to, %error, "connect to a peer"),
                }
            }
        }

        match link.on_connect_failed() {
            // Frames sent since the previous failure were rejected at once.
            0 => {}
            frames => self.report_lost_frames(to.node, frames),
        }

        if to.core == CoreId(0) {
            let reachability = self.table.with(|table| table.mark_lost_if_disconnected(to.node));
            self.notify_reachability(to.node, reachability);
        } else if !self.table.with(|table| table.is_connected(to.node)) {
            // The node may run on fewer cores than before, so only core 0 shows whether it is down.
            self.probe(to.node);
        }
    }

    /// Sends the link's frames until the connection closes without a replacement. Returns how long
    /// the link was connected.
    async fn run_connection(
        self: &Rc<Self>,
        to: LinkTarget,
        link: &OutgoingLink,
        mut connection: OutgoingConnection<TcpStream>,
    ) -> Duration {
        let started_at = self.rt.now();
        let mut connection_id = None;

        loop {
            let liveness = ConnectionLiveness::new(link.wake.clone(), link.stop.clone());
            link.on_connected();
            let Ok(id) = self.register_connection(
                &connection.hello,
                ConnectionDirection::Out,
                &liveness,
                &link.queue,
            ) else {
                break;
            };
            connection_id = Some(id);

            let stopped = async {
                link.stop.notified().await;
                None
            };
            let next =
                or(stopped, self.send_until_replaced(to, link, &connection, &liveness)).await;
            connection.stream.close();

            // Report a loss after a replacement too: the peer may have closed the old connection
            // with frames unread.
            self.report_lost_frames(to.node, link.on_disconnected());
            match next {
                Some(next) => connection = next,
                None => break,
            }
        }

        if let Some(id) = connection_id {
            self.unregister_connection((to.node, to.core, to.class, ConnectionDirection::Out), id);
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
        to: LinkTarget,
        link: &OutgoingLink,
        connection: &OutgoingConnection<TcpStream>,
        liveness: &ConnectionLiveness,
    ) -> Option<OutgoingConnection<TcpStream>> {
        let stream = &connection.stream;
        let next = Shared::new(None);
        let preparing = async {
            if let (Some(tls), Some(_)) = (self.tls.get(), &connection.plaintext_guard) {
                let prepared = self.connect_at_dial_stage(to, stream.peer_addr(), tls).await;
                next.with(|next| *next = Some(prepared));
                link.wake.notify();
            }
            std::future::pending().await
        };

        let exchange = FrameExchange { endpoint: self, stream, hello: &connection.hello, liveness };
        let heartbeat = || {
            let counter = self.with_age(|age| age.heartbeat_counter(to.node));
            counter.flatten().map_or_else(encode_heartbeat, encode_counter_heartbeat)
        };
        let is_replaced = || next.with(|next| next.is_some());
        let sending = exchange.send_frames(&link.queue, heartbeat, is_replaced);

        // Only responses and heartbeats return, whatever the class of the link.
        let ending =
            or(exchange.receive_frames(TrafficClass::Urgent), self.wait_until_revoked(stream));
        or(or(ending, preparing), sending).await;

        self.finish_handshake(to, next.with(Option::take)?, None).await.ok()
    }

    /// Waits for [`PeerTlsStage::Dial`], then retries until a TLS handshake succeeds.
    async fn connect_at_dial_stage(
        &self,
        to: LinkTarget,
        address: SocketAddr,
        tls: &MutualTls,
    ) -> MaybeTls<TcpStream> {
        loop {
            self.rt.sleep(TICK_INTERVAL).await;
            if tls.stage() >= PeerTlsStage::Dial {
                match self.connect(address, Some(tls)).await {
                    Ok(stream) => return stream,
                    Err(error) => self.log_tls_failure(address, Some(to.node), &error),
                }
            }
        }
    }
}

/// Converts an expired timeout to an I/O error.
fn timed_out<T>(_: T) -> io::Error {
    io::ErrorKind::TimedOut.into()
}

/// Logs an unreachable address with its port, because a firewall may block a single core. Returns
/// false if it logged nothing: refusals have their own lines, and bulk traffic uses the same port.
fn log_connect_failure(
    to: LinkTarget,
    address: Option<SocketAddr>,
    failure: &PeerConnectError,
) -> bool {
    let (PeerConnectError::Io(error), Some(address), TrafficClass::Urgent) =
        (failure, address, to.class)
    else {
        return false;
    };
    tracing::info!(node = %to.node, %address, "cannot connect to a peer: {error}");
    true
}
