//! Sends one request to a node. `attendant.rs` is the other end.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use corelog_front::Housekeeping;
use corelog_peers::{HandshakeFailure, Refusal, dial_tls, explain_handshake};
use corelog_rt::TokioSocket;
use corelog_tls::Connector;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::config::peer_name::{PeerName, for_others, in_order};
use crate::host::peer_address::RESOLVE_MAX;
use crate::security::messages::{Reply, Request};

/// For one address of a name.
const REPLY_MAX: Duration = Duration::from_secs(3);

/// Why no reply has come. It is shown in a few words.
#[derive(Debug)]
pub(super) struct NoReply {
    pub(super) handshake: Option<HandshakeFailure>,
    why: String,
}

impl NoReply {
    fn new(why: impl ToString) -> Self {
        let handshake = None;
        let why = why.to_string();
        Self { handshake, why }
    }
}

impl From<io::Error> for NoReply {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::ConnectionRefused => Self::new("not started"),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                Self::new("it closes the connection, so this may not be its port for peers")
            }
            _ => Self {
                handshake: HandshakeFailure::of(&error),
                why: explain_handshake(&error),
            },
        }
    }
}

impl fmt::Display for NoReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.why.fmt(f)
    }
}

impl std::error::Error for NoReply {}

/// Tries each address of the name in turn. [`Reply::Later`] counts as no reply.
pub(super) async fn send(
    name: &str,
    connector: &Connector,
    request: &Request,
) -> Result<Reply, NoReply> {
    let name: PeerName = name.parse().map_err(NoReply::new)?;
    let content = serde_json::to_vec(request).expect("numbers and text are JSON");
    let mut failure = NoReply::new("it has no address");
    let found = timeout(RESOLVE_MAX, lookup_host((&*name.host, name.port))).await;
    let found = found.unwrap_or_else(|_| Err(io::Error::other("no name server answers")));
    let found = found.map(|all| all.map(|address| address.ip()).collect());
    for address in for_others(in_order(found).map_err(NoReply::new)?) {
        let sending = send_to(SocketAddr::new(address, name.port), connector, &content);
        let sent = timeout(REPLY_MAX, sending).await;
        match sent.unwrap_or_else(|_| Err(NoReply::new("no answer"))) {
            Ok(Reply::Later(why)) => return Err(NoReply::new(why)),
            Ok(reply) => return Ok(reply),
            // A failed handshake says more than an address where nobody listens.
            Err(why) if failure.handshake.is_none() => failure = why,
            Err(_) => {}
        }
    }
    Err(failure)
}

async fn send_to(
    address: SocketAddr,
    connector: &Connector,
    content: &[u8],
) -> Result<Reply, NoReply> {
    let stream = TokioSocket::new(TcpStream::connect(address).await?, address);
    let stream = dial_tls(&Housekeeping, connector, stream).await?;
    let reply = corelog_peers::request(&stream, content).await?;
    let reply = reply.map_err(NoReply::new)?;
    serde_json::from_slice(&reply).map_err(|_| NoReply::new(Refusal::Versions))
}
