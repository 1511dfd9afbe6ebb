//! Checks that a machine which requests the authority's key is at a member's peer address.
//!
//! While it requests the key, the machine listens on its peer port. The node that has the key
//! connects to the member's name, and sends [`PROOF_REQUEST`]. The machine responds with a hash of
//! the secret in its join request. The hash needs no TLS: it is of no use without the secret.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use corelog_config::PeerName;
use corelog_membership::query::{PENDING_QUERIES_MAX, QUERY_INTERVAL};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The bytes with which a node requests the proof.
const PROOF_REQUEST: [u8; 16] = *b"corelog address1";
/// How long a check may take. The reply to the join request is due within two seconds.
const PROOF_TIMEOUT: Duration = Duration::from_millis(1500);
/// How many connections may wait to be accepted.
const LISTEN_BACKLOG: u32 = 128;

/// The SHA-256 hash of [`PROOF_REQUEST`] and a joining machine's secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct AddressProof([u8; 32]);

/// The ways in which a joining machine may show where it is. One of them is enough.
#[derive(Clone, Copy)]
pub(super) struct AddressEvidence {
    /// The proof that the machine serves on its peer port, if it listens there by now.
    pub(super) proof: Option<AddressProof>,
    /// The source of the join request. It counts only for a machine that forms a new cluster, which
    /// then gets the key with its first request.
    pub(super) source: Option<IpAddr>,
}

impl AddressProof {
    pub(super) fn from_secret(secret: &str) -> Self {
        Self(Sha256::digest([&PROOF_REQUEST[..], secret.as_bytes()].concat()).into())
    }

    /// Sends the proof to each caller that requests it, and closes all other connections. Never
    /// returns.
    pub(super) async fn serve<O>(self, listener: TcpListener) -> O {
        let mut calls = JoinSet::new();
        loop {
            if calls.len() >= PENDING_QUERIES_MAX {
                calls.join_next().await;
            }
            match listener.accept().await {
                Ok((stream, _)) => drop(calls.spawn(timeout(PROOF_TIMEOUT, self.respond(stream)))),
                Err(_) => sleep(QUERY_INTERVAL).await,
            }
        }
    }

    async fn respond(self, mut stream: TcpStream) -> io::Result<()> {
        let mut request = [0; PROOF_REQUEST.len()];
        // One byte tells the calls of other protocols apart, which may be shorter than a request.
        request[0] = stream.read_u8().await?;
        if request[0] == PROOF_REQUEST[0] {
            stream.read_exact(&mut request[1..]).await?;
        }

        if request == PROOF_REQUEST {
            stream.write_all(&self.0).await?;
        }
        Ok(())
    }

    /// Requests the proof of the process that listens at `address`.
    async fn fetch(address: SocketAddr) -> io::Result<Self> {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&PROOF_REQUEST).await?;
        let mut hash = [0; 32];
        stream.read_exact(&mut hash).await?;
        Ok(Self(hash))
    }
}

impl AddressEvidence {
    /// Returns whether the machine is at one of these peer names, each a `host:port`.
    pub(super) async fn matches_any(self, names: &[String]) -> bool {
        let names = names.iter().filter_map(|name| name.parse().ok());
        let checks = names.map(|name| self.matches_name(name)).collect();
        timeout(PROOF_TIMEOUT, any_passes(checks)).await == Ok(true)
    }

    async fn matches_name(self, name: PeerName) -> bool {
        let addresses = lookup_host((name.host, name.port)).await;
        let addresses = addresses.into_iter().flatten();
        let checks = addresses.map(|address| self.matches_address(address));
        any_passes(checks.collect()).await
    }

    async fn matches_address(self, address: SocketAddr) -> bool {
        self.source.map(|ip| ip.to_canonical()) == Some(address.ip().to_canonical())
            || self.proof.is_some() && AddressProof::fetch(address).await.ok() == self.proof
    }
}

/// Listens on a port that this process has reserved for its cores, which needs SO_REUSEPORT.
pub(super) fn listen_on_reserved_port(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };

    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

/// Returns true as soon as one check does, and cancels the others.
async fn any_passes(mut checks: JoinSet<bool>) -> bool {
    while let Some(outcome) = checks.join_next().await {
        if matches!(outcome, Ok(true)) {
            return true;
        }
    }
    false
}
