//! An established TLS connection.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use corelog_rt::Stream;
use corelog_tls::TrustWatch;
use rustls::pki_types::CertificateDer;

use crate::engine::{RECORD_BYTES_MAX, TlsEngine, reallocate, spare_capacity, to_io_error};

/// The largest read that gets only a small receive buffer, because it may wait for hours. A caller
/// that offers more space expects that many bytes.
const IDLE_READ_BYTES_MAX: usize = 32 << 10;
/// The most encrypted bytes that one receive reads from the socket.
const RECEIVE_BUFFER_BYTES_MAX: usize = 8 * RECORD_BYTES_MAX;

/// An established TLS connection over the socket `S`. Clones share the connection.
///
/// `recv` and `send` are not cancel-safe: dropping one before it completes leaves the stream
/// unusable.
///
/// A `recv` never sends. If rustls responds to a record, the response goes out with the next
/// `send`. EOF on the socket ends the stream with or without `close_notify`, because every protocol
/// on top has frames with lengths.
///
/// On a server, `recv` and `send` fail once the trust store no longer admits the client's
/// certificate.
#[derive(Clone)]
pub struct TlsStream<S> {
    pub(crate) socket: S,
    pub(crate) session: Arc<TlsSession>,
}

/// The part of a [`TlsStream`] that its clones share.
pub(crate) struct TlsSession {
    peer_certificates: Vec<CertificateDer<'static>>,
    /// Checks `peer_certificates` again after a change of the trust store. `None` on a client.
    client_trust: Option<TrustWatch>,
    /// The mutable state. The mutex is never contended, and exists so that tokio tasks can hold the
    /// stream, and a connection can change its core.
    state: Mutex<SessionState>,
}

/// The engine and the I/O state of an established TLS connection.
struct SessionState {
    engine: Box<TlsEngine>,
    /// The bytes that are received but not yet decrypted. The socket owns this buffer during a
    /// receive.
    incoming: BytesMut,
    /// Whether the last receive filled its buffer, so that more data is probably waiting.
    was_buffer_filled: bool,
    /// The size of `incoming` while much data arrives.
    large_buffer_bytes: usize,
    /// Whether a send has started and not succeeded. The peer may then have a partial record, so no
    /// other send may follow.
    is_sending: bool,
}

impl<S: Stream> TlsStream<S> {
    pub(crate) fn new(
        socket: S,
        engine: Box<TlsEngine>,
        incoming: BytesMut,
        client_trust: Option<TrustWatch>,
    ) -> Self {
        let peer_certificates = engine.state().peer_certificates().unwrap_or_default().to_vec();
        let state = Mutex::new(SessionState {
            engine,
            incoming,
            was_buffer_filled: false,
            large_buffer_bytes: RECEIVE_BUFFER_BYTES_MAX,
            is_sending: false,
        });
        let session = Arc::new(TlsSession { peer_certificates, client_trust, state });

        Self { socket, session }
    }

    /// Returns the certificate chain that the peer presented and the configuration accepted, leaf
    /// first. It is empty if the peer presented none.
    pub fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        &self.session.peer_certificates
    }

    /// Limits the receive buffer to one record, for a connection that no budget of memory covers.
    pub fn keep_receive_buffer_small(&self) {
        self.session.lock_state().large_buffer_bytes = RECORD_BYTES_MAX;
    }

    /// Sends `close_notify`, unless a send is in progress. Waits for the socket like any send.
    ///
    /// Without this alert, OpenSSL reports the close as an error.
    pub async fn send_close_notify(&self) {
        let encrypted = self.session.lock_state().begin_send(TlsEngine::queue_close_notify);
        if let Ok(record) = encrypted {
            drop(self.socket.send(vec![record]).await);
        }
    }

    /// Receives until it can append decrypted bytes to `plaintext`. Returns their number, or 0 at
    /// the end of the stream.
    async fn receive(&self, plaintext: &mut BytesMut) -> io::Result<usize> {
        let initial_len = plaintext.len();
        loop {
            self.session.check_trust()?;
            let Some(incoming) = self.session.lock_state().decrypt_or_take_buffer(plaintext)?
            else {
                return Ok(plaintext.len() - initial_len);
            };

            let (received, incoming) = self.socket.recv(incoming).await;
            self.session.lock_state().restore_buffer(incoming);
            if received? == 0 {
                return Ok(0);
            }
        }
    }
}

impl<S: Stream> Stream for TlsStream<S> {
    fn peer_addr(&self) -> SocketAddr {
        self.socket.peer_addr()
    }

    fn recv(
        &self,
        mut buf: BytesMut,
    ) -> impl Future<Output = (io::Result<usize>, BytesMut)> + 'static {
        let stream = self.clone();
        async move { (stream.receive(&mut buf).await, buf) }
    }

    fn send(&self, mut parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + 'static {
        let Self { socket, session } = self.clone();
        parts.retain(|part| !part.is_empty());
        let mut parts = VecDeque::from(parts);

        async move {
            while !parts.is_empty() {
                session.check_trust()?;
                let records =
                    session.lock_state().begin_send(|engine| engine.encrypt_chunk(&mut parts))?;
                socket.send(vec![records]).await?;
                session.lock_state().is_sending = false;
            }
            Ok(())
        }
    }

    fn close(&self) {
        self.socket.close();
    }
}

impl TlsSession {
    /// Fails with `InvalidData` if the client's certificate is no longer trusted.
    fn check_trust(&self) -> io::Result<()> {
        let checked = self.client_trust.as_ref().map(|trust| trust.check(&self.peer_certificates));
        checked.unwrap_or(Ok(())).map_err(to_io_error)
    }

    fn lock_state(&self) -> MutexGuard<'_, SessionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SessionState {
    /// Decrypts buffered records into `plaintext`. Returns a buffer to receive into if more input
    /// is needed, or `None` if bytes were appended or the peer has closed.
    fn decrypt_or_take_buffer(&mut self, plaintext: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        let wanted_bytes = spare_capacity(plaintext);
        self.engine.decrypt(&mut self.incoming, plaintext);
        if spare_capacity(plaintext) < wanted_bytes || self.engine.is_peer_closed() {
            return Ok(None);
        }

        // A failure is reported only after all plaintext before it was delivered.
        self.engine.check_failure()?;

        let needs_large_buffer = self.was_buffer_filled || wanted_bytes > IDLE_READ_BYTES_MAX;
        // Less than one record is buffered, so both sizes leave free space.
        reallocate(
            &mut self.incoming,
            if needs_large_buffer { self.large_buffer_bytes } else { RECORD_BYTES_MAX },
        );
        Ok(Some(std::mem::take(&mut self.incoming)))
    }

    /// Takes the receive buffer back from the socket, and notes whether it was filled.
    fn restore_buffer(&mut self, incoming: BytesMut) {
        self.was_buffer_filled = spare_capacity(&incoming) == 0;
        self.incoming = incoming;
    }

    /// Marks a send as started, runs `write`, and returns the records to send. Fails with
    /// `BrokenPipe` if the previous send has not succeeded.
    fn begin_send(&mut self, write: impl FnOnce(&mut TlsEngine)) -> io::Result<Bytes> {
        if std::mem::replace(&mut self.is_sending, true) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        write(&mut self.engine);
        self.engine.check_failure()?;
        Ok(self.engine.take_outgoing())
    }
}
