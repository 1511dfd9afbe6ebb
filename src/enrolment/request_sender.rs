//! Sends one security request to a node. `handler.rs` is the other end.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use corelog_config::{PeerName, normalize_lookup, prefer_non_loopback};
use corelog_front::TokioTlsHost;
use corelog_host::peer_address::RESOLVE_TIMEOUT;
use corelog_peers::{PeerRefusal, TlsHandshakeFailure, dial_tls, explain_handshake};
use corelog_rt::TokioSocket;
use corelog_tls::Connector;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::messages::{SecurityReply, SecurityRequest};

/// How long a request to one address may take, including the connect.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason why a security request got no final reply. It displays as a short phrase.
#[derive(Debug)]
pub(super) struct SendError {
    /// How the TLS handshake failed, if that was the cause.
    pub(super) handshake: Option<TlsHandshakeFailure>,
    reason: String,
}

impl SendError {
    fn new(reason: impl ToString) -> Self {
        let handshake = None;
        let reason = reason.to_string();
        Self { handshake, reason }
    }
}

impl From<io::Error> for SendError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::ConnectionRefused => Self::new("not started"),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                Self::new("it closes the connection, so this may not be its port for peers")
            }
            _ => Self {
                handshake: TlsHandshakeFailure::classify(&error),
                reason: explain_handshake(&error),
            },
        }
    }
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reason.fmt(f)
    }
}

impl std::error::Error for SendError {}

/// Sends a request to the node at `name` (`host:port`), trying each of its addresses in turn.
/// [`SecurityReply::Later`] is returned as an error.
pub(super) async fn send_request(
    name: &str,
    connector: &Connector,
    request: &SecurityRequest,
) -> Result<SecurityReply, SendError> {
    let name: PeerName = name.parse().map_err(SendError::new)?;
    let body = serde_json::to_vec(request).expect("a request always serializes to JSON");
    let mut failure = SendError::new("it has no address");
    let resolved = timeout(RESOLVE_TIMEOUT, lookup_host((&*name.host, name.port))).await;
    let resolved = resolved.unwrap_or_else(|_| Err(io::Error::other("no name server answers")));
    let resolved = resolved.map(|addresses| addresses.map(|address| address.ip()).collect());

    for address in prefer_non_loopback(normalize_lookup(resolved).map_err(SendError::new)?) {
        let sending = send_to_address(SocketAddr::new(address, name.port), connector, &body);
        let sent = timeout(REPLY_TIMEOUT, sending).await;
        match sent.unwrap_or_else(|_| Err(SendError::new("no answer"))) {
            Ok(SecurityReply::Later(reason)) => return Err(SendError::new(reason)),
            Ok(reply) => return Ok(reply),
            // Keep a handshake error, which explains more than an address where nothing listens.
            Err(error) if failure.handshake.is_none() => failure = error,
            Err(_) => {}
        }
    }

    Err(failure)
}

/// Opens a TLS connection, sends the encoded request, and decodes the reply.
async fn send_to_address(
    address: SocketAddr,
    connector: &Connector,
    body: &[u8],
) -> Result<SecurityReply, SendError> {
    let stream = TokioSocket::new(TcpStream::connect(address).await?, address);
    let stream = dial_tls(&TokioTlsHost, connector, stream).await?;
    let reply = corelog_peers::request(&stream, body).await?;
    let reply = reply.map_err(SendError::new)?;
    serde_json::from_slice(&reply).map_err(|_| SendError::new(PeerRefusal::IncompatibleVersions))
}
