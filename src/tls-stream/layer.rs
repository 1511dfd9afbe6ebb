//! Separates the state of a stream from its socket, so that a connection can change its core.

use std::sync::Arc;

use corelog_rt::Stream;

use crate::maybe_tls::MaybeTls;
use crate::sniffed::SniffedStream;
use crate::stream::{TlsSession, TlsStream};

/// The state that a [`MaybeTls`] has above its socket: the keys, and the bytes that it has received
/// and not passed on. It can be sent to another thread.
pub struct StreamLayer(LayerKind);

/// The state of each variant of [`MaybeTls`].
enum LayerKind {
    Plain,
    Sniffed(SniffedStream<()>),
    Tls(Arc<TlsSession>),
}

impl<S: Stream> MaybeTls<S> {
    /// Returns the socket, and the state above it. No `recv` or `send` may be in flight.
    ///
    /// The state stays shared with this stream. So only one of this stream and the result of
    /// [`StreamLayer::into_stream`] may be used afterwards.
    pub fn split_layers(&self) -> (&S, StreamLayer) {
        let (socket, kind) = match self {
            Self::Plain(socket) => (socket, LayerKind::Plain),
            Self::Sniffed(stream) => (&stream.socket, LayerKind::Sniffed(stream.with_socket(()))),
            Self::Tls(stream) => (&stream.socket, LayerKind::Tls(Arc::clone(&stream.session))),
        };
        (socket, StreamLayer(kind))
    }
}

impl StreamLayer {
    /// Continues the stream on `socket`, which must be a handle to the same connection.
    pub fn into_stream<S: Stream>(self, socket: S) -> MaybeTls<S> {
        match self.0 {
            LayerKind::Plain => MaybeTls::Plain(socket),
            LayerKind::Sniffed(sniffed) => MaybeTls::Sniffed(sniffed.with_socket(socket)),
            LayerKind::Tls(session) => MaybeTls::Tls(TlsStream { socket, session }),
        }
    }
}
