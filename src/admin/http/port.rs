//! Sets up HTTP connections: detects TLS, performs the handshake, and identifies the client.
//!
//! A port with TLS also serves plaintext requests, but only for `/live` and `/ready`. Probes have
//! no trust store, and need no change when TLS is turned on.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::Principal;
use corelog_front::Housekeeping;
use corelog_front::audit::Audit;
use corelog_front::{Accepted, ListenerTls, note_unexpected_tls};
use corelog_rt::Stream;
use corelog_rt::TokioSocket;
use corelog_tls_stream::sniff;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Response, StatusCode};
use tokio::net::{TcpListener, TcpStream};

use super::origin::{Ends, Origin};
use super::pipe::Pipe;

/// A listening socket for HTTP, with its TLS and login options.
pub struct Port/*>HttpPort*/ {
    pub listener: TcpListener,
    pub tls: Option<ListenerTls>,
    /// Whether a client may omit the login while `User:ANONYMOUS` has an ACL on the cluster.
    pub takes_anonymous/*>allows_anonymous*/: bool,
}

/// The client of an HTTP connection.
#[derive(Clone, Debug)]
pub struct Peer/*>HttpPeer*/ {
    pub address: SocketAddr,
    /// The address of this node to which the client has connected.
    pub local/*>local_address*/: SocketAddr,
    pub is_tls: bool,
    /// The principal of the client's certificate, if it has presented one.
    pub principal: Option<Principal>,
    /// Why the client may request only `/live` and `/ready`: it lacks TLS or a certificate. `None`
    /// if it is not restricted.
    restriction/*>probes_only_reason*/: Option<&'static str>,
}

impl From<TcpListener> for Port {
    fn from(listener: TcpListener) -> Self {
        Self {
            listener,
            tls: None,
            takes_anonymous: false,
        }
    }
}

impl Peer {
    /// Returns the origin of a request with these headers on this connection.
    pub(super) fn origin(&self, headers: &HeaderMap) -> Origin {
        let peer = self.address.ip();
        let local = self.local.ip();
        Origin::of(Ends { peer, local }, headers)
    }

    /// Returns why `path` is forbidden on this connection regardless of credentials, or `None` if
    /// it is not.
    pub(super) fn refusal/*>forbidden_reason*/(&self, path: &str) -> Option<&'static str> {
        self.restriction
            .filter(|_| !matches!(path, "/live" | "/ready"))
    }
}

/// Builds a 403 response with `reason` as its plain-text body.
pub(super) fn forbidden/*>forbidden_response*/(reason: &'static str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(reason));
    *response.status_mut() = StatusCode::FORBIDDEN;
    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// Waits for the client's first byte, and performs a TLS handshake if the client starts one.
/// Returns the stream and the client's identity.
pub(super) async fn open/*>establish_connection*/(
    stream: TcpStream,
    tls: Option<ListenerTls>,
    handshake_timeout: Duration,
) -> io::Result<(Pipe, Peer)> {
    let address = stream.peer_addr()?;
    let local = stream.local_addr()?;
    let sniffed = sniff(TokioSocket::new(stream, address)).await?;
    let accepted = match (&tls, sniffed.is_tls()) {
        // A browser opens many connections, so their handshakes are not audited as logins. Their
        // requests are audited.
        (Some(tls), true) => {
            tls.accept_sniffed(&Housekeeping, sniffed, handshake_timeout, &Audit::default())
                .await
        }
        (None, true) => {
            note_unexpected_tls(address, corelog_tls::now());
            None
        }
        (_, false) => Some(Accepted {
            stream: sniffed.plain(),
            principal: None,
        }),
    };
    let Accepted { stream, principal } = accepted.ok_or(io::ErrorKind::ConnectionAborted)?;
    let probes_only_reason = match tls {
        Some(tls) if tls.takes_plaintext() && !stream.is_tls() => None,
        Some(_) if !stream.is_tls() => Some("this port has TLS: use https://\n"),
        Some(tls) if tls.requires_certificate() && principal.is_none() => {
            Some("a client certificate is required\n")
        }
        _ => None,
    };
    let peer = Peer {
        address: stream.peer_addr(),
        local,
        is_tls: stream.is_tls(),
        principal,
        restriction: probes_only_reason,
    };
    Ok((Pipe::new(stream), peer))
}
