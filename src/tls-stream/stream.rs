//! A connection after its handshake.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use corelog_rt::Stream;
use rustls::pki_types::CertificateDer;

use crate::engine::{Engine, RECORD_BYTES_MAX, renew, room};

/// A receiver with more room than this expects that many bytes. One with less may wait for hours.
const IDLE_ROOM_BYTES_MAX: usize = 32 << 10;
/// Encrypted bytes that one receive takes from the socket at most.
const RAW_BYTES_MAX: usize = 8 * RECORD_BYTES_MAX;

/// Clones share it. A `recv` or `send` that is dropped before its end leaves it unusable.
///
/// A `recv` never sends: what rustls answers to a record leaves with the next `send`. The end of the socket is the end
/// of the stream, with or without `close_notify`, because the frames of every protocol above have their lengths.
#[derive(Clone)]
pub struct TlsStream<S> {
    socket: S,
    session: Arc<Session>,
}

struct Session {
    peer_certificates: Vec<CertificateDer<'static>>,
    /// Never contended. It is a mutex so that tasks of tokio may hold the stream.
    state: Mutex<State>,
}

struct State {
    engine: Box<Engine>,
    /// Received and not yet decrypted. The socket has it during a receive.
    raw: BytesMut,
    /// The last receive has filled `raw`, so more is likely to wait.
    is_busy: bool,
    /// A send has started and not succeeded, so the other side may have a part of a record.
    is_sending: bool,
}

impl<S: Stream> TlsStream<S> {
    pub(crate) fn new(socket: S, engine: Box<Engine>, raw: BytesMut) -> Self {
        let peer_certificates = engine
            .state()
            .peer_certificates()
            .unwrap_or_default()
            .to_vec();
        let state = Mutex::new(State {
            engine,
            raw,
            is_busy: false,
            is_sending: false,
        });
        let session = Arc::new(Session {
            peer_certificates,
            state,
        });
        Self { socket, session }
    }

    /// The chain that the other side has shown and that the configuration has accepted, its own certificate first. Empty without one.
    pub fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        &self.session.peer_certificates
    }

    /// Sends `close_notify`, unless a send is under way. Without it, OpenSSL reports the close as an error. It waits
    /// for the socket like any send.
    pub async fn notify_close(&self) {
        let sealed = self.session.state().seal(Engine::seal_close);
        if let Ok(record) = sealed {
            drop(self.socket.send(vec![record]).await);
        }
    }

    async fn receive(&self, into: &mut BytesMut) -> io::Result<usize> {
        let before = into.len();
        loop {
            let Some(raw) = self.session.state().open(into)? else {
                return Ok(into.len() - before);
            };
            let (received, raw) = self.socket.recv(raw).await;
            self.session.state().received(raw);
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
                let records = session.state().seal(|engine| engine.seal(&mut parts))?;
                socket.send(vec![records]).await?;
                session.state().is_sending = false;
            }
            Ok(())
        }
    }

    fn close(&self) {
        self.socket.close();
    }
}

impl Session {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Appends what can be decrypted. If that is nothing and more may come, it returns the buffer to receive into.
    fn open(&mut self, into: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        let wanted = room(into);
        self.engine.open(&mut self.raw, into);
        if room(into) < wanted || self.engine.is_closed() {
            return Ok(None);
        }
        self.engine.check()?;
        let is_large = self.is_busy || wanted > IDLE_ROOM_BYTES_MAX;
        // Less than a record is left, so either size has room.
        renew(
            &mut self.raw,
            if is_large {
                RAW_BYTES_MAX
            } else {
                RECORD_BYTES_MAX
            },
        );
        Ok(Some(std::mem::take(&mut self.raw)))
    }

    fn received(&mut self, raw: BytesMut) {
        self.is_busy = room(&raw) == 0;
        self.raw = raw;
    }

    /// The records to send next.
    fn seal(&mut self, write: impl FnOnce(&mut Engine)) -> io::Result<Bytes> {
        if std::mem::replace(&mut self.is_sending, true) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        write(&mut self.engine);
        self.engine.check()?;
        Ok(self.engine.take_outgoing())
    }
}
