//! The ways from a socket to a [`MaybeTls`].

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use corelog_rt::Stream;
use corelog_tls::{Acceptor, Connector};
use rustls::pki_types::ServerName;

use crate::handshake::{as_client, as_server};
use crate::host::Host;
use crate::maybe_tls::MaybeTls;
use crate::sniffed::Sniffed;

/// Shakes hands as the server. A client that doesn't speak TLS is sent an alert.
///
/// # Errors
/// `TimedOut` after `wait`; `WouldBlock` if too many handshakes wait; `InvalidData` if one side refuses the other, which
/// `corelog_tls::explain` puts into words; what the socket says. The socket is closed then.
pub async fn accept<H: Host, S: Stream>(
    host: &H,
    acceptor: &Acceptor,
    socket: S,
    wait: Duration,
) -> io::Result<MaybeTls<S>> {
    let shaken = as_server(host, acceptor, socket, BytesMut::new(), wait);
    shaken.await.map(MaybeTls::Tls)
}

/// Shakes hands as the client. With TLS 1.3, a client whose certificate is refused only learns so at its first `recv`.
///
/// # Errors
/// As [`accept`].
pub async fn connect<H: Host, S: Stream>(
    host: &H,
    connector: &Connector,
    name: ServerName<'static>,
    socket: S,
    wait: Duration,
) -> io::Result<MaybeTls<S>> {
    let shaken = as_client(host, connector, name, socket, wait);
    shaken.await.map(MaybeTls::Tls)
}

impl<S: Stream> Sniffed<S> {
    /// Goes on without TLS.
    pub fn plain(self) -> MaybeTls<S> {
        MaybeTls::Sniffed(self)
    }

    /// # Errors
    /// As [`accept`].
    pub async fn accept<H: Host>(
        self,
        host: &H,
        acceptor: &Acceptor,
        wait: Duration,
    ) -> io::Result<MaybeTls<S>> {
        let first = self.take(usize::MAX).unwrap_or_default();
        let shaken = as_server(host, acceptor, self.socket, first, wait);
        shaken.await.map(MaybeTls::Tls)
    }
}
