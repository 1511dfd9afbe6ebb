//! A listener's settings, and its fixed limits.

use std::sync::Arc;
use std::time::Duration;

use corelog_tls::Protocol;

use super::limits::ConnectionRegistry;
use crate::access::AccessControl;
use crate::quota::QuotaLedger;
use crate::sasl::SaslOptions;
use crate::tls::ListenerTls;

/// The size of each connection's read buffer, into which small requests are received.
pub(crate) const READ_BUFFER_BYTES: usize = 32 << 10;
/// Each connection's private memory for small frames, so that these need nothing from the pool.
pub(crate) const PRIVATE_FRAME_BYTES: u64 = 32 << 10;

/// The number of leading bytes of a frame that suffice to find its quotas and its first partition.
pub(crate) const FRAME_HEAD_BYTES: usize = 5 << 10;
const _: () = assert!(FRAME_HEAD_BYTES < READ_BUFFER_BYTES);

/// The size limit of a frame before the login. Such a frame uses the connection's private memory
/// that a long poll may use later.
pub(crate) const LOGIN_FRAME_BYTES_MAX: usize = 64 << 10;

/// The most requests per connection that were read and not answered yet. Reading stops at this
/// limit, because librdkafka has none of its own.
pub(crate) const REQUESTS_IN_FLIGHT_MAX: usize = 128;

/// The size of unsent responses at which a connection stops reading and starting requests. At most
/// one more response follows, which was started below the limit.
pub(crate) const UNSENT_BYTES_MAX: u64 = 4 << 20;

/// The size of unsent responses outside the memory pools at which a connection stops starting
/// requests. One more response that is small enough to need no pool may follow.
pub(crate) const UNPOOLED_UNSENT_BYTES_MAX: u64 = 64 << 10;

/// The size of unsent responses at which a connection's streams stop pushing. It is enough to keep
/// a socket busy. One more frame per stream may follow.
pub(crate) const PUSHED_BYTES_MAX: u64 = 1 << 20;

/// The most bytes in one write to the socket, so that a large response shows progress also on a
/// socket that doesn't count acknowledged bytes.
pub(crate) const SEND_BYTES_MAX: u64 = 1 << 20;

/// How often the deadlines of connections are checked. A missed one is noticed at most this much
/// later.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long a connection may take to start its queued requests once the node has ended it, as at a
/// shutdown. It gets another such period to finish them.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection still reads and runs requests after its client has disconnected.
pub(crate) const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a TLS connection waits for its socket to accept the `close_notify` alert.
pub(crate) const CLOSE_NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The first delay after `accept` has failed, such as for lack of file descriptors.
pub(crate) const ACCEPT_BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The longest delay between retries of a failing `accept`.
pub(crate) const ACCEPT_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The settings of a listener on one core.
///
/// The listener's memory is the sum of three terms. Each connection uses at most 256 KiB: 64 KiB
/// for its requests, 64 KiB for a waiting poll, and 128 KiB for responses that need no pool.
/// Checking or recompressing a batch uses `request_bytes_max`, once. Everything else fits
/// `memory_bytes`.
///
/// TLS adds about 50 KiB to an idle connection, and 300 KiB to one that receives and sends large
/// frames.
#[derive(Clone, Debug)]
pub struct ListenerOptions {
    /// The node's authorization settings and audit log.
    pub access: AccessControl,
    /// The size of the largest request (`socket.request.max.bytes`). A larger frame closes the
    /// connection.
    pub request_bytes_max: u32,
    /// The time after which an idle connection is closed (`connections.max.idle.ms`). `None` keeps
    /// idle connections open.
    pub idle_max: Option<Duration>,
    /// The total size of the core's memory pools. Three quarters are for request frames. Of the
    /// rest, three quarters are for responses, and one for decoding and subscriptions.
    pub memory_bytes: u64,
    /// The most connections on this core. A further one is closed at once, unless it can evict one
    /// of an address or principal that holds more than half.
    pub connections_max: u32,
    /// How far a frame may fall behind the minimum rate of 16 KiB/s before its connection is
    /// closed, although no other request waits for memory.
    pub frame_wait: Duration,
    /// How far a client that reads a response may fall behind that rate.
    pub send_wait: Duration,
    /// The TLS configuration, or `None` for a listener without TLS.
    pub tls: Option<ListenerTls>,
    /// The quota usage of all clients. The listeners of all cores of a node share it.
    pub ledger: QuotaLedger,
    /// The node's connection counts, by address and principal.
    pub connection_registry: ConnectionRegistry,
    /// The SASL settings, or `None` for a listener without logins.
    pub sasl: Option<Arc<SaslOptions>>,
    /// The settings for logins with a node's key, on a listener that authenticates clients by
    /// certificate. They list no SASL mechanism.
    pub node_logins: Option<Arc<SaslOptions>>,
}

impl ListenerOptions {
    /// Returns the security protocol that follows from the TLS and SASL settings.
    pub(crate) fn protocol(&self) -> Protocol {
        match (&self.tls, &self.sasl) {
            (None, None) => Protocol::Plaintext,
            (Some(_), None) => Protocol::Ssl,
            (None, Some(_)) => Protocol::SaslPlaintext,
            (Some(_), Some(_)) => Protocol::SaslSsl,
        }
    }
}

impl Default for ListenerOptions {
    fn default() -> Self {
        Self {
            access: AccessControl::default(),
            request_bytes_max: 100 << 20,
            idle_max: Some(Duration::from_secs(600)),
            memory_bytes: 256 << 20,
            connections_max: 16_384,
            frame_wait: Duration::from_secs(30),
            send_wait: Duration::from_secs(30),
            tls: None,
            ledger: QuotaLedger::default(),
            connection_registry: ConnectionRegistry::default(),
            sasl: None,
            node_logins: None,
        }
    }
}
