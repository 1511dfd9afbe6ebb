//! A stream as hyper wants it. tokio-rustls would compute handshakes on the housekeeping thread, where a flood of them
//! would delay `/live`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use corelog_rt::Stream;
use corelog_rt::TokioSocket;
use corelog_tls_stream::MaybeTls;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const RECEIVE_BYTES_MAX: usize = 8 << 10;
/// The guard's deadline holds for each write.
const WRITE_BYTES_MAX: usize = 64 << 10;

type Running<T> = Option<Pin<Box<dyn Future<Output = T> + Send>>>;

pub(super) struct Pipe {
    stream: MaybeTls<TokioSocket>,
    unread: BytesMut,
    receiving: Running<(io::Result<usize>, BytesMut)>,
    sending: Running<io::Result<()>>,
    is_closing: bool,
}

impl Pipe {
    pub(super) fn new(stream: MaybeTls<TokioSocket>) -> Self {
        Self {
            stream,
            unread: BytesMut::new(),
            receiving: None,
            sending: None,
            is_closing: false,
        }
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            let receiving = this.receiving.get_or_insert_with(|| {
                Box::pin(this.stream.recv(BytesMut::with_capacity(RECEIVE_BYTES_MAX)))
            });
            let (received, bytes) = ready!(receiving.as_mut().poll(cx));
            (this.receiving, this.unread) = (None, bytes);
            received?;
        }
        let count = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread[..count]);
        this.unread.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(cx))?;
        let piece = &bytes[..bytes.len().min(WRITE_BYTES_MAX)];
        let sending = self.stream.send(vec![Bytes::copy_from_slice(piece)]);
        self.sending = Some(Box::pin(sending));
        Poll::Ready(Ok(piece.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(sending) = &mut self.sending else {
            return Poll::Ready(Ok(()));
        };
        let sent = ready!(sending.as_mut().poll(cx));
        self.sending = None;
        Poll::Ready(sent)
    }

    /// The socket closes when this is dropped.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        if !std::mem::replace(&mut self.is_closing, true)
            && let MaybeTls::Tls(stream) = self.stream.clone()
        {
            self.sending = Some(Box::pin(async move {
                stream.notify_close().await;
                Ok(())
            }));
        }
        self.poll_flush(cx)
    }
}
