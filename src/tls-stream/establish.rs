//! Turns a connected socket into a [`MaybeTls`].

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use corelog_rt::Stream;
use corelog_tls::{Acceptor, Connector};
use rustls::pki_types::ServerName;

use crate::handshake::{client_handshake, server_handshake};
use crate::host::HandshakeHost;
use crate::maybe_tls::MaybeTls;
use crate::sniffed::SniffedStream;

/// Performs the TLS handshake as the server. A client that doesn't speak TLS is sent an alert.
///
/// # Errors
/// `TimedOut` after `timeout`. `WouldBlock` if too many handshakes are queued. `InvalidData` if one
/// side refuses the other, which [`corelog_tls::explain_error`] describes. Otherwise the socket's
/// error. Every error closes the socket.
pub async fn accept<H: HandshakeHost, S: Stream>(
    host: &H,
    acceptor: &Acceptor,
    socket: S,
    timeout: Duration,
) -> io::Result<MaybeTls<S>> {
    let handshake = server_handshake(host, acceptor, socket, BytesMut::new(), timeout);
    handshake.await.map(MaybeTls::Tls)
}

/// Performs the TLS handshake as the client. With TLS 1.3, a refused client certificate is reported
/// only by the first `recv`.
///
/// # Errors
/// The same as for [`accept`].
pub async fn connect<H: HandshakeHost, S: Stream>(
    host: &H,
    connector: &Connector,
    name: ServerName<'static>,
    socket: S,
    timeout: Duration,
) -> io::Result<MaybeTls<S>> {
    let handshake = client_handshake(host, connector, name, socket, timeout);
    handshake.await.map(MaybeTls::Tls)
}

impl<S: Stream> SniffedStream<S> {
    /// Continues the connection without TLS.
    pub fn into_plaintext(self) -> MaybeTls<S> {
        MaybeTls::Sniffed(self)
    }

    /// Performs the TLS handshake as the server, starting with the byte that was already read.
    ///
    /// # Errors
    /// The same as for [`accept`].
    pub async fn accept<H: HandshakeHost>(
        self,
        host: &H,
        acceptor: &Acceptor,
        timeout: Duration,
    ) -> io::Result<MaybeTls<S>> {
        let unread = self.take_unread(usize::MAX).unwrap_or_default();
        let handshake = server_handshake(host, acceptor, self.socket, unread, timeout);
        handshake.await.map(MaybeTls::Tls)
    }
}
