//! Adapts corelog's TLS stream to tokio's I/O traits, for hyper.
//!
//! tokio-rustls is not used because it would compute handshakes on the housekeeping thread, where a
//! flood of them would delay `/live`.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use corelog_rt::Stream;
use corelog_rt::TokioSocket;
use corelog_tls_stream::MaybeTls;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The size of the buffer for one receive from the socket.
const RECEIVE_BYTES_MAX: usize = 8 << 10;
/// The most bytes that one write accepts: one TLS record. A stalled connection holds a copy of
/// them outside of all budgets.
const WRITE_BYTES_MAX: usize = 16 << 10;

/// A receive or send that is in flight, if any.
type PendingIo<T> = Option<Pin<Box<dyn Future<Output = T> + Send>>>;

/// Implements tokio's `AsyncRead` and `AsyncWrite` for a plain or TLS stream with owned buffers.
pub struct StreamAdapter {
    stream: MaybeTls<TokioSocket>,
    /// Received bytes that the reader has not consumed yet.
    unread: BytesMut,
    /// The receive in flight, which yields its result and its buffer.
    pending_receive: PendingIo<(io::Result<usize>, BytesMut)>,
    /// The send in flight. The next write, flush or shutdown completes it.
    pending_send: PendingIo<io::Result<()>>,
    /// Whether the shutdown has started, so that TLS `close_notify` is sent only once.
    is_closing: bool,
}

impl StreamAdapter {
    pub(super) fn new(stream: MaybeTls<TokioSocket>) -> Self {
        if let MaybeTls::Tls(stream) = &stream {
            stream.keep_receive_buffer_small();
        }

        Self {
            stream,
            unread: BytesMut::new(),
            pending_receive: None,
            pending_send: None,
            is_closing: false,
        }
    }
}

impl AsyncRead for StreamAdapter {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            let receiving = this.pending_receive.get_or_insert_with(|| {
                Box::pin(this.stream.recv(BytesMut::with_capacity(RECEIVE_BYTES_MAX)))
            });
            let (received, bytes) = ready!(receiving.as_mut().poll(cx));
            this.pending_receive = None;
            this.unread = bytes;
            received?;
        }

        let count = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread[..count]);
        this.unread.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for StreamAdapter {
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
        // Only one send is in flight, so complete the previous one first.
        ready!(self.as_mut().poll_flush(cx))?;

        let bytes = parts.iter().map(|part| part.len()).sum::<usize>().min(WRITE_BYTES_MAX);
        let mut chunk = Vec::with_capacity(bytes);
        for part in parts {
            chunk.extend_from_slice(&part[..part.len().min(bytes - chunk.len())]);
        }

        let sending = self.stream.send(vec![Bytes::from(chunk)]);
        self.pending_send = Some(Box::pin(sending));
        Poll::Ready(Ok(bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(sending) = &mut self.pending_send else {
            return Poll::Ready(Ok(()));
        };
        let sent = ready!(sending.as_mut().poll(cx));
        self.pending_send = None;
        Poll::Ready(sent)
    }

    /// Flushes, and sends `close_notify` on a TLS stream. The socket itself closes on drop.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;

        if !std::mem::replace(&mut self.is_closing, true)
            && let MaybeTls::Tls(stream) = self.stream.clone()
        {
            self.pending_send = Some(Box::pin(async move {
                stream.send_close_notify().await;
                Ok(())
            }));
        }

        self.poll_flush(cx)
    }
}
