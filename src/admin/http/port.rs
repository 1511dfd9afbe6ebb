//! Sets up HTTP connections: detects TLS, performs the handshake, and identifies the client.
//!
//! A port with TLS also serves plaintext requests, but only for `/live` and `/ready`. Probes have
//! no trust store, and need no change when TLS is turned on.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::Principal;
use corelog_front::TokioTlsHost;
use corelog_front::audit::AuditLog;
use corelog_front::{AcceptedStream, ListenerTls, warn_unexpected_tls};
use corelog_rt::Stream;
use corelog_rt::TokioSocket;
use corelog_tls_stream::sniff;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Response, StatusCode};
use tokio::net::{TcpListener, TcpStream};

use super::origin::{ConnectionAddresses, HttpOrigin};
use super::stream_adapter::StreamAdapter;

/// A listening socket for HTTP, with its TLS and login options.
pub struct HttpPort {
    pub listener: TcpListener,
    pub tls: Option<ListenerTls>,
    /// Whether a client may omit the login while `User:ANONYMOUS` has an ACL on the cluster.
    pub allows_anonymous: bool,
}

/// The client of an HTTP connection.
#[derive(Clone, Debug)]
pub struct HttpPeer {
    pub address: SocketAddr,
    /// The address of this node to which the client has connected.
    pub local_address: SocketAddr,
    pub is_tls: bool,
    /// The principal of the client's certificate, if it has presented one.
    pub principal: Option<Principal>,
    /// Why the client may request only `/live` and `/ready`: it lacks TLS or a certificate. `None`
    /// if it is not restricted.
    probes_only_reason: Option<&'static str>,
}

impl From<TcpListener> for HttpPort {
    fn from(listener: TcpListener) -> Self {
        Self { listener, tls: None, allows_anonymous: false }
    }
}

impl HttpPeer {
    /// Returns the origin of a request with these headers on this connection.
    pub fn origin(&self, headers: &HeaderMap) -> HttpOrigin {
        let peer = self.address.ip();
        let local = self.local_address.ip();
        HttpOrigin::classify(ConnectionAddresses { peer, local }, headers)
    }

    /// Returns why `path` is forbidden on this connection regardless of credentials, or `None` if
    /// it is not.
    pub fn forbidden_reason(&self, path: &str) -> Option<&'static str> {
        self.probes_only_reason.filter(|_| !matches!(path, "/live" | "/ready"))
    }
}

/// Builds a 403 response with `reason` as its plain-text body.
pub(super) fn forbidden_response(reason: &'static str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(reason));
    *response.status_mut() = StatusCode::FORBIDDEN;
    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// Waits for the client's first byte, and performs a TLS handshake if the client starts one.
/// Returns the stream and the client's identity.
pub async fn establish_connection(
    stream: TcpStream,
    tls: Option<ListenerTls>,
    handshake_timeout: Duration,
) -> io::Result<(StreamAdapter, HttpPeer)> {
    let address = stream.peer_addr()?;
    let local = stream.local_addr()?;
    let sniffed = sniff(TokioSocket::new(stream, address)).await?;

    let accepted = match (&tls, sniffed.is_tls()) {
        // A browser opens many connections, so their handshakes are not audited as logins. Their
        // requests are audited.
        (Some(tls), true) => {
            tls.accept_sniffed(&TokioTlsHost, sniffed, handshake_timeout, &AuditLog::default())
                .await
        }
        (None, true) => {
            warn_unexpected_tls(address, corelog_tls::now());
            None
        }
        (_, false) => Some(AcceptedStream { stream: sniffed.into_plaintext(), principal: None }),
    };
    let AcceptedStream { stream, principal } = accepted.ok_or(io::ErrorKind::ConnectionAborted)?;

    let probes_only_reason = match tls {
        Some(tls) if tls.accepts_plaintext() && !stream.is_tls() => None,
        Some(_) if !stream.is_tls() => Some("this port has TLS: use https://\n"),
        Some(tls) if tls.requires_certificate() && principal.is_none() => {
            Some("a client certificate is required\n")
        }
        _ => None,
    };

    let peer = HttpPeer {
        address: stream.peer_addr(),
        local_address: local,
        is_tls: stream.is_tls(),
        principal,
        probes_only_reason,
    };
    Ok((StreamAdapter::new(stream), peer))
}
