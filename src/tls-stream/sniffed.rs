//! A port that serves clients with and without TLS tells them apart by their first byte.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::BytesMut;
use corelog_rt::Stream;

/// The content type of a handshake record.
const HANDSHAKE: u8 = 0x16;

/// A socket whose first byte has been read, and will be read again. Clones share it.
#[derive(Clone)]
pub struct Sniffed<S> {
    pub(crate) socket: S,
    is_tls: bool,
    unread: Arc<Mutex<BytesMut>>,
}

/// Waits for the first byte. The deadline is the caller's.
///
/// # Errors
/// What the socket says; `UnexpectedEof` if the other side closes first.
pub async fn sniff<S: Stream>(socket: S) -> io::Result<Sniffed<S>> {
    let (received, first) = socket.recv(BytesMut::with_capacity(1)).await;
    if received? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Sniffed {
        socket,
        is_tls: first.starts_with(&[HANDSHAKE]),
        unread: Arc::new(Mutex::new(first)),
    })
}

impl<S: Stream> Sniffed<S> {
    pub fn peer_addr(&self) -> SocketAddr {
        self.socket.peer_addr()
    }

    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Up to so many of the bytes that were read; None once all are taken.
    pub(crate) fn take(&self, count_max: usize) -> Option<BytesMut> {
        let mut unread = self.unread.lock().unwrap_or_else(PoisonError::into_inner);
        let count = unread.len().min(count_max);
        (count > 0).then(|| unread.split_to(count))
    }
}
