//! Queries another node for its identity and its cluster. `responder.rs` is the other end.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_config::{PeerName, normalize_lookup, prefer_non_loopback};
use corelog_host::peer_address::look_up;
use corelog_peers::{
    IdentityQuery, Introduction, PeerCredentials, PeerRefusal, TlsHandshakeFailure,
    explain_handshake,
};
use corelog_rt::{Runtime, Stream, Task, TcpStream, timeout};
use rustix::io::Errno;

/// The pause between a response and the next query to the same node.
pub const QUERY_INTERVAL: Duration = Duration::from_millis(200);
/// The longest time for one query, including the connection setup.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The most queries that a blank node serves at once, and the capacity of the queues of responses.
pub const PENDING_QUERIES_MAX: usize = 64;

/// Kafka's ApiVersions request, version 0: length, key, version, correlation id, and no client id.
const API_VERSIONS_REQUEST: &[u8; 14] = b"\0\0\0\x0a\0\x12\0\0peer\xff\xff";
/// The position of the correlation id in [`API_VERSIONS_REQUEST`].
const REQUEST_CORRELATION_ID: Range<usize> = 8..12;
/// The position of the correlation id in a Kafka response, after its length.
const RESPONSE_CORRELATION_ID: Range<usize> = 4..8;

/// The reason why a query to a peer got no introduction. It displays as a short phrase.
#[derive(PartialEq, Eq, Debug)]
pub enum QueryError {
    /// The query was not sent, because this host has run out of a resource. The peer's state is
    /// unknown.
    LocalShortage(String),
    /// The name doesn't resolve, or no connection could be established.
    Unreachable(String),
    /// The connection was accepted, but no response arrived in time.
    TimedOut,
    /// The connection was accepted and then closed. A proxy does that while its node is down.
    Closed,
    /// The address is a listener for Kafka clients, and not for peers.
    KafkaPort,
    /// The query was refused, for example because the cluster secrets differ.
    Refused(PeerRefusal),
    /// The TLS handshake has failed. The string explains the failure to the user.
    Handshake(TlsHandshakeFailure, String),
}

impl QueryError {
    /// Returns whether a retry can't help, because a setting is wrong.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::KafkaPort | Self::Refused(PeerRefusal::WrongSecret | PeerRefusal::Malformed)
        ) || self.is_tls_mismatch()
    }

    /// Returns whether a missing or foreign certificate is the cause. The message then includes the
    /// remedy.
    pub(crate) fn is_tls_mismatch(&self) -> bool {
        matches!(
            self,
            Self::Refused(PeerRefusal::TlsRequired)
                | Self::Handshake(TlsHandshakeFailure::UnknownAuthority, _)
        )
    }
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LocalShortage(reason)
            | Self::Unreachable(reason)
            | Self::Handshake(_, reason) => reason.fmt(f),
            Self::TimedOut => f.write_str("no answer"),
            Self::Closed => f.write_str(
                "it closes the connection without an answer, so this may not be its port for peers",
            ),
            Self::KafkaPort => f.write_str(
                "that is a port for Kafka's clients, and the port for peers is 9292 by default",
            ),
            Self::Refused(reason) => reason.fmt(f),
        }
    }
}

/// Requests the introduction of the node at `name`, which is a `host:port`.
pub async fn query_peer(
    rt: &Runtime,
    name: &str,
    credentials: &PeerCredentials,
) -> Result<Introduction, QueryError> {
    query_all_addresses(rt, name, credentials, None).await
}

/// Queries the node at `name`, and requests that it queries this node back under `local_name`.
pub(crate) async fn announce_to_peer(
    rt: &Runtime,
    name: &str,
    credentials: &PeerCredentials,
    local_name: &str,
) -> Result<Introduction, QueryError> {
    query_all_addresses(rt, name, credentials, Some(local_name)).await
}

/// Queries all addresses of `name` concurrently. With a `local_name`, each query is an
/// announcement.
///
/// Returns the response of the node that has this name, or else the outcome that comes closest to a
/// response.
async fn query_all_addresses(
    rt: &Runtime,
    name: &str,
    credentials: &PeerCredentials,
    local_name: Option<&str>,
) -> Result<Introduction, QueryError> {
    let parsed: PeerName = name.parse().map_err(QueryError::Unreachable)?;
    let addresses = match look_up(rt, &parsed).await {
        Err(error) if is_local_shortage(&error) => {
            return Err(QueryError::LocalShortage(error.to_string()));
        }
        resolved => normalize_lookup(resolved).map_err(QueryError::Unreachable)?,
    };

    // Dropping the tasks on return cancels the remaining queries.
    let mut queries = Vec::new();
    let (sender, receiver) = flume::bounded(addresses.len());
    for (index, address) in prefer_non_loopback(addresses).into_iter().enumerate() {
        let mut nonce = [0; 16];
        rt.secret_random(&mut nonce);
        let request = IdentityQuery::new(nonce, credentials.secret.clone());
        let credentials = credentials.clone();
        let sender = sender.clone();
        let address = SocketAddr::new(address, parsed.port);
        let local_name = local_name.map(str::to_owned);

        queries.push(Task::spawn(rt, async move |rt| {
            let outcome =
                query_address(rt, address, &credentials, &request, local_name.as_deref()).await;
            drop(sender.send((index, outcome)));
        }));
    }
    // The loop below ends only once every sender is gone, including this one.
    drop(sender);

    let mut outcomes = Vec::new();
    while let Ok((index, outcome)) = receiver.recv_async().await {
        // The lowest rank wins, and the order of the addresses breaks a tie.
        let rank = match &outcome {
            Ok(peer) if peer.name == name => return outcome,
            Ok(_) => 0,
            Err(QueryError::Unreachable(_)) => 2,
            Err(_) => 1,
        };
        outcomes.push(((rank, index), outcome));
    }

    let best = outcomes.into_iter().min_by_key(|(order, _)| *order);
    best.map_or(Err(QueryError::TimedOut), |(_, outcome)| outcome)
}

/// Sends one query on a new connection to `address`, and classifies a failure.
async fn query_address(
    rt: &Runtime,
    address: SocketAddr,
    credentials: &PeerCredentials,
    request: &IdentityQuery,
    local_name: Option<&str>,
) -> Result<Introduction, QueryError> {
    let deadline = rt.now() + QUERY_TIMEOUT;
    let stream = connect(rt, address).await?;
    let exchange = async {
        let stream = credentials.secure_outgoing(rt, stream).await?;
        corelog_peers::send_identity_query(&stream, request, local_name).await
    };

    match timeout(rt, deadline.since(rt.now()), exchange).await {
        Ok(Ok(response)) => response.map_err(QueryError::Refused),
        Ok(Err(error)) if let Some(failure) = TlsHandshakeFailure::classify(&error) => {
            Err(QueryError::Handshake(failure, explain_handshake(&error)))
        }
        Ok(Err(_)) => {
            match timeout(rt, deadline.since(rt.now()), is_kafka_listener(rt, address)).await {
                Ok(Ok(true)) => Err(QueryError::KafkaPort),
                _ => Err(QueryError::Closed),
            }
        }
        Err(_) => Err(QueryError::TimedOut),
    }
}

/// Returns whether `address` responds to Kafka's ApiVersions request.
///
/// Users often name the Kafka port by mistake. Its listener reads a query as an oversized request,
/// and just closes the connection.
async fn is_kafka_listener(rt: &Runtime, address: SocketAddr) -> io::Result<bool> {
    let stream = rt.connect(address).await?;
    stream.send(vec![Bytes::from_static(API_VERSIONS_REQUEST)]).await?;

    let mut header = BytesMut::with_capacity(RESPONSE_CORRELATION_ID.end);
    while header.len() < RESPONSE_CORRELATION_ID.end {
        let received;
        (received, header) = stream.recv(header).await;
        if received? == 0 {
            return Ok(false);
        }
    }

    Ok(header[RESPONSE_CORRELATION_ID] == API_VERSIONS_REQUEST[REQUEST_CORRELATION_ID])
}

/// Opens a TCP connection to a peer within the query timeout.
async fn connect(rt: &Runtime, address: SocketAddr) -> Result<TcpStream, QueryError> {
    let reason = match timeout(rt, QUERY_TIMEOUT, rt.connect(address)).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => "not started".into(),
        Ok(Err(error)) if is_local_shortage(&error) => {
            return Err(QueryError::LocalShortage(error.to_string()));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no answer".into(),
    };
    Err(QueryError::Unreachable(reason))
}

/// Returns whether `error` means that this process is out of threads, file descriptors or memory.
fn is_local_shortage(error: &io::Error) -> bool {
    let shortages = [Errno::AGAIN, Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS];
    Errno::from_io_error(error).is_some_and(|errno| shortages.contains(&errno))
}
