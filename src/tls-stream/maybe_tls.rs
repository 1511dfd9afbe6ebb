//! A stream with or without TLS. Without it, an operation costs one branch more than on the socket.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use corelog_rt::Stream;
use pin_project_lite::pin_project;
use rustls::pki_types::CertificateDer;

use crate::engine::room;
use crate::sniffed::Sniffed;
use crate::stream::TlsStream;

#[derive(Clone)]
pub enum MaybeTls<S: Stream> {
    Plain(S),
    /// Plain too.
    Sniffed(Sniffed<S>),
    Tls(TlsStream<S>),
}

impl<S: Stream> MaybeTls<S> {
    pub fn is_tls(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// As [`TlsStream::peer_certificates`]. Empty without TLS.
    pub fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        match self {
            Self::Tls(stream) => stream.peer_certificates(),
            Self::Plain(_) | Self::Sniffed(_) => &[],
        }
    }

    /// The socket, or the TLS above it.
    fn layer(&self) -> Layer<'_, S> {
        match self {
            Self::Plain(socket) | Self::Sniffed(Sniffed { socket, .. }) => Layer::Socket(socket),
            Self::Tls(stream) => Layer::Tls(stream),
        }
    }
}

enum Layer<'a, S> {
    Socket(&'a S),
    Tls(&'a TlsStream<S>),
}

impl<S: Stream> Stream for MaybeTls<S> {
    fn peer_addr(&self) -> SocketAddr {
        match self.layer() {
            Layer::Socket(socket) => socket.peer_addr(),
            Layer::Tls(stream) => stream.peer_addr(),
        }
    }

    fn recv(
        &self,
        mut buf: BytesMut,
    ) -> impl Future<Output = (io::Result<usize>, BytesMut)> + 'static {
        if let Self::Sniffed(sniffed) = self
            && let Some(first) = sniffed.take(room(&buf))
        {
            buf.extend_from_slice(&first);
            let output = Some((Ok(first.len()), buf));
            return Operation::Done { output };
        }
        match self.layer() {
            Layer::Socket(socket) => Operation::Plain {
                future: socket.recv(buf),
            },
            Layer::Tls(stream) => Operation::Tls {
                future: Box::pin(stream.recv(buf)),
            },
        }
    }

    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + 'static {
        match self.layer() {
            Layer::Socket(socket) => Operation::Plain {
                future: socket.send(parts),
            },
            Layer::Tls(stream) => Operation::Tls {
                future: Box::pin(stream.send(parts)),
            },
        }
    }

    fn close(&self) {
        match self.layer() {
            Layer::Socket(socket) => socket.close(),
            Layer::Tls(stream) => stream.close(),
        }
    }
}

pin_project! {
    /// The future with TLS is boxed, so that the one without doesn't grow.
    #[project = Projection]
    enum Operation<P, E, T> {
        Plain { #[pin] future: P },
        Tls { future: Pin<Box<E>> },
        Done { output: Option<T> },
    }
}

impl<T, P: Future<Output = T>, E: Future<Output = T>> Future for Operation<P, E, T> {
    type Output = T;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match self.project() {
            Projection::Plain { future } => future.poll(cx),
            Projection::Tls { future } => future.as_mut().poll(cx),
            Projection::Done { output } => {
                Poll::Ready(output.take().expect("a future is not polled after its end"))
            }
        }
    }
}
