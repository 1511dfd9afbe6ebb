//! Who is at the other end of an HTTP connection, and whether it is encrypted.
//!
//! A port with TLS also answers plain requests, but only for `/live` and `/ready`. Probes have no trust store, and
//! need no change when TLS is turned on.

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

/// Where HTTP is served.
pub struct Port {
    pub listener: TcpListener,
    pub tls: Option<ListenerTls>,
    /// A visitor needs no login while `User:ANONYMOUS` has an ACL on the cluster.
    pub takes_anonymous: bool,
}

/// The other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    pub address: SocketAddr,
    pub local: SocketAddr,
    pub is_tls: bool,
    /// The name of its certificate.
    pub principal: Option<Principal>,
    /// Why it may only ask what probes ask.
    restriction: Option<&'static str>,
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
    /// Where a request with these headers comes from.
    pub(super) fn origin(&self, headers: &HeaderMap) -> Origin {
        let peer = self.address.ip();
        let local = self.local.ip();
        Origin::of(Ends { peer, local }, headers)
    }

    /// Why this path is forbidden on this connection, whatever the request's credentials are.
    pub(super) fn refusal(&self, path: &str) -> Option<&'static str> {
        self.restriction
            .filter(|_| !matches!(path, "/live" | "/ready"))
    }
}

/// The answer to a request that [`Peer::refusal`] refuses.
pub(super) fn forbidden(why: &'static str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(why));
    *response.status_mut() = StatusCode::FORBIDDEN;
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, text);
    response
}

/// Waits for the first byte, and shakes hands if the client starts to.
pub(super) async fn open(
    stream: TcpStream,
    tls: Option<ListenerTls>,
    wait: Duration,
) -> io::Result<(Pipe, Peer)> {
    let address = stream.peer_addr()?;
    let local = stream.local_addr()?;
    let sniffed = sniff(TokioSocket::new(stream, address)).await?;
    let accepted = match (&tls, sniffed.is_tls()) {
        // A browser opens many connections, so these are no logins for the audit log. What they ask for is audited.
        (Some(tls), true) => {
            tls.accept_sniffed(&Housekeeping, sniffed, wait, &Audit::default())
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
    let restriction = match tls {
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
        restriction,
    };
    Ok((Pipe::new(stream), peer))
}
