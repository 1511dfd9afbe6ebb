//! Bounds the number of HTTP connections, and how long each may go without a response.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_lite::future::or;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep};

/// The default limit on the open connections of an HTTP listener. Probes and scrapers need few.
pub(super) const CONNECTIONS_MAX: usize = 128;
/// The pause after a failed accept, for example when no file descriptor is left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A TCP listener that gives each connection an idle timeout, and closes the oldest connection when
/// there are too many.
pub struct GuardedListener {
    listener: TcpListener,
    /// How long a connection may stay open without the server writing to it.
    idle_timeout: Duration,
    connections_max: usize,
    /// One sender per open connection, oldest first. Dropping a sender closes its connection.
    open_connections: VecDeque<oneshot::Sender<()>>,
}

impl GuardedListener {
    pub fn new(listener: TcpListener, idle_timeout: Duration) -> Self {
        Self {
            listener,
            idle_timeout,
            connections_max: CONNECTIONS_MAX,
            open_connections: VecDeque::new(),
        }
    }

    pub fn with_connections_max(self, connections_max: usize) -> Self {
        Self { connections_max: connections_max.max(1), ..self }
    }

    /// Registers a new connection and starts its idle timer. Evicts the oldest connection if too
    /// many are open.
    fn admit(&mut self, stream: TcpStream) -> GuardedStream<TcpStream> {
        self.open_connections.retain(|connection| !connection.is_closed());
        while self.open_connections.len() >= self.connections_max {
            // Dropping the sender evicts the connection.
            self.open_connections.pop_front();
        }

        let (keep_open, evicted) = oneshot::channel();
        self.open_connections.push_back(keep_open);

        let expiry = ConnectionExpiry {
            idle_timeout: self.idle_timeout,
            idle_deadline: Box::pin(sleep(self.idle_timeout)),
            evicted,
        };
        GuardedStream { stream, expiry }
    }

    /// Waits for the next connection. A failed accept is logged and retried.
    pub async fn accept(&mut self) -> GuardedStream<TcpStream> {
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) => return self.admit(stream),
                Err(error) => {
                    tracing::warn!(%error, "accept failed at the HTTP port");
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}

/// A stream whose I/O fails once it is evicted, or once the server has written nothing for the idle
/// timeout.
///
/// Received bytes don't reset the timer, because a client could send a request byte by byte
/// forever.
pub struct GuardedStream<S> {
    stream: S,
    expiry: ConnectionExpiry,
}

/// The two events that end an HTTP connection: its idle deadline and its eviction.
struct ConnectionExpiry {
    /// How far into the future each write moves the deadline.
    idle_timeout: Duration,
    idle_deadline: Pin<Box<Sleep>>,
    /// Completes when the listener evicts this connection in favour of a newer one.
    evicted: oneshot::Receiver<()>,
}

impl GuardedStream<TcpStream> {
    /// Wraps the socket in the stream that `handshake` returns, such as TLS, and passes its second
    /// result through. The idle deadline and eviction also apply during the handshake.
    pub async fn upgrade<S, T, F: Future<Output = io::Result<(S, T)>>>(
        self,
        handshake: impl FnOnce(TcpStream) -> F,
    ) -> io::Result<(GuardedStream<S>, T)> {
        let Self { stream, mut expiry } = self;
        let expired = poll_fn(|cx| {
            expiry.check(cx).err().map_or(Poll::Pending, |error| Poll::Ready(Err(error)))
        });

        let (stream, extra) = or(expired, handshake(stream)).await?;
        Ok((GuardedStream { stream, expiry }, extra))
    }
}

impl ConnectionExpiry {
    /// Fails if the connection was evicted or has timed out. Otherwise registers the task to be
    /// woken by either event, so every poll of the stream must call this.
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if Pin::new(&mut self.evicted).poll(cx).is_ready() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        match self.idle_deadline.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::TimedOut.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Restarts the idle timer if a write has accepted at least one byte.
    fn extend_after_write(&mut self, written: &Poll<io::Result<usize>>) {
        if matches!(written, Poll::Ready(Ok(1..))) {
            let deadline = Instant::now() + self.idle_timeout;
            self.idle_deadline.as_mut().reset(deadline);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for GuardedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.expiry.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for GuardedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.expiry.check(cx)?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.expiry.extend_after_write(&written);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.expiry.check(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.expiry.check(cx)?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::super::{HttpState, listen, serve};
    use super::*;

    async fn start_server(idle_timeout: Duration) -> SocketAddr {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, Arc::new(HttpState::new()), idle_timeout));
        address
    }

    async fn responds_to_probe(stream: &mut TcpStream) -> bool {
        let request = b"GET /live HTTP/1.1\r\nHost: x\r\n\r\n";
        let mut response = Vec::new();
        if stream.write_all(request).await.is_err() {
            return false;
        }

        while !response.ends_with(b"live\n") {
            if !matches!(stream.read_buf(&mut response).await, Ok(1..)) {
                return false;
            }
        }

        response.starts_with(b"HTTP/1.1 200")
    }

    #[tokio::test]
    async fn a_request_that_never_ends_is_closed() {
        let address = start_server(Duration::from_millis(300)).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut received = Vec::new();
        stream.write_all(b"GET /live HT").await.unwrap();
        // Only the close matters, whether it is orderly or a reset.
        let _ = stream.read_to_end(&mut received).await;
        assert!(!received.starts_with(b"HTTP/1.1 200"));
    }

    #[tokio::test]
    async fn the_oldest_connection_is_evicted() {
        let address = start_server(Duration::from_secs(3600)).await;
        let mut oldest = TcpStream::connect(address).await.unwrap();
        assert!(responds_to_probe(&mut oldest).await);

        let mut newer_streams = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            let mut stream = TcpStream::connect(address).await.unwrap();
            assert!(responds_to_probe(&mut stream).await);
            newer_streams.push(stream);
        }

        assert!(!responds_to_probe(&mut oldest).await);
        assert!(responds_to_probe(&mut newer_streams[0]).await);
    }
}
