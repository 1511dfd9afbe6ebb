//! The TLS handshake of clients and servers. The calling task does the I/O, and offloads each step
//! of the computation to another thread.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_rt::Stream;
use corelog_tls::{Acceptor, Connector, TrustWatch};
use futures_lite::future::or;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::UnbufferedServerConnection;
use rustls::time_provider::TimeProvider;

use crate::engine::{
    RECORD_BYTES_MAX, RustlsConnection, TlsEngine, complete_record_bytes, reallocate,
    spare_capacity, to_io_error,
};
use crate::host::HandshakeHost;
use crate::stream::TlsStream;

/// The fatal `unexpected_message` alert for a client that doesn't speak TLS. Kafka's clients
/// recognise an alert, and advise their user to turn on TLS.
const NOT_TLS_ALERT: &[u8] = &[0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 0x0a];

/// Performs the server's side of a TLS handshake. `incoming` holds the bytes that were already read
/// from `stream`.
pub(crate) async fn server_handshake<H: HandshakeHost, S: Stream>(
    host: &H,
    acceptor: &Acceptor,
    stream: S,
    mut incoming: BytesMut,
    timeout: Duration,
) -> io::Result<TlsStream<S>> {
    let handshake = async {
        // Wait for a record before creating the TLS state, so that a silent client stays cheap.
        receive_record(&stream, &mut incoming).await?;
        if let Err(error) = complete_record_bytes(&incoming) {
            // The connection fails whether or not the alert arrives.
            drop(stream.send(vec![Bytes::from_static(NOT_TLS_ALERT)]).await);
            return Err(to_io_error(error));
        }

        let clock = HandshakeClock::from_host(host);
        let trust = acceptor.watch_trust(clock.0);
        let config = acceptor.config_for(&incoming);
        let config = config.ok_or_else(|| io::Error::other("this node has no certificate yet"))?;
        let mut config = Arc::unwrap_or_clone(config);
        config.time_provider = clock;

        let connection = UnbufferedServerConnection::new(Arc::new(config)).map_err(to_io_error)?;
        let engine = TlsEngine::new(RustlsConnection::Server(connection));
        drive_handshake(host, &stream, engine, incoming, Some(trust)).await
    };

    with_timeout(host, &stream, timeout, handshake).await
}

/// Performs the client's side of a TLS handshake with the server `name`.
pub(crate) async fn client_handshake<H: HandshakeHost, S: Stream>(
    host: &H,
    connector: &Connector,
    name: ServerName<'static>,
    stream: S,
    timeout: Duration,
) -> io::Result<TlsStream<S>> {
    let mut config = Arc::unwrap_or_clone(connector.config());
    config.time_provider = HandshakeClock::from_host(host);

    let handshake = async {
        let setup = ClientSetup { config, name };
        let engine = host.offload(|| setup.into_engine()).await?.map_err(to_io_error)?;
        drive_handshake(host, &stream, engine, BytesMut::new(), None).await
    };

    with_timeout(host, &stream, timeout, handshake).await
}

/// The inputs for creating a client's TLS engine on another thread.
///
/// This struct hides the lifetime of `ServerName`. If a closure captures the name directly, the
/// compiler can't prove that the future is `Send`.
struct ClientSetup {
    config: rustls::ClientConfig,
    name: ServerName<'static>,
}

impl ClientSetup {
    /// Creates the client's engine, which generates the key shares of the ClientHello.
    fn into_engine(self) -> Result<Box<TlsEngine>, rustls::Error> {
        let connection = UnbufferedClientConnection::new(Arc::new(self.config), self.name)?;
        Ok(TlsEngine::new(RustlsConnection::Client(connection)))
    }
}

/// Awaits `handshake` for at most `timeout`. Closes the socket if the handshake fails or times out.
async fn with_timeout<H: HandshakeHost, S: Stream>(
    host: &H,
    stream: &S,
    timeout: Duration,
    handshake: impl Future<Output = io::Result<TlsStream<S>>>,
) -> io::Result<TlsStream<S>> {
    let timed_out = async {
        host.pause(timeout).await;
        let message = format!("the TLS handshake has not ended within {timeout:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    };

    or(handshake, timed_out).await.inspect_err(|_| stream.close())
}

/// Exchanges handshake records with the peer until the connection is established.
async fn drive_handshake<H: HandshakeHost, S: Stream>(
    host: &H,
    stream: &S,
    mut engine: Box<TlsEngine>,
    mut incoming: BytesMut,
    client_trust: Option<TrustWatch>,
) -> io::Result<TlsStream<S>> {
    loop {
        let step = move || {
            engine.advance_handshake(&mut incoming);
            (engine, incoming)
        };
        (engine, incoming) = host.offload(step).await?;

        let outgoing = engine.take_outgoing();
        let sent = if outgoing.is_empty() { Ok(()) } else { stream.send(vec![outgoing]).await };

        // Check only after the send, so that the peer gets the alert. A TLS error takes precedence
        // over a failed send.
        engine.check_failure().and(sent)?;

        if !engine.state().is_handshaking() {
            return Ok(TlsStream::new(stream.clone(), engine, incoming, client_trust));
        }
        if engine.is_peer_closed() {
            return Err(closed_during_handshake());
        }

        receive_record(stream, &mut incoming).await?;
    }
}

/// Receives until `incoming` starts with a complete TLS record, or with bytes that can't be one.
async fn receive_record<S: Stream>(stream: &S, incoming: &mut BytesMut) -> io::Result<()> {
    /// The initial size of the receive buffer, which fits the first message of common clients.
    const INITIAL_BUFFER_BYTES: usize = 4 << 10;

    while complete_record_bytes(incoming) == Ok(None) {
        if spare_capacity(incoming) == 0 {
            reallocate(
                incoming,
                if incoming.is_empty() { INITIAL_BUFFER_BYTES } else { RECORD_BYTES_MAX },
            );
        }

        let (received, buffer) = stream.recv(std::mem::take(incoming)).await;
        *incoming = buffer;
        if received? == 0 {
            return Err(closed_during_handshake());
        }
    }
    Ok(())
}

/// Returns the error for a peer that has closed the connection during the handshake.
fn closed_during_handshake() -> io::Error {
    let message = "the other side has closed the connection during the TLS handshake";
    io::Error::new(io::ErrorKind::UnexpectedEof, message)
}

/// A clock for rustls that is fixed at the host's time when the handshake started. By default,
/// rustls reads the operating system's clock, even in a simulation.
#[derive(Debug)]
struct HandshakeClock(UnixTime);

impl HandshakeClock {
    fn from_host(host: &impl HandshakeHost) -> Arc<Self> {
        let since_1970 = Duration::from_millis(u64::try_from(host.wall_clock().0).unwrap_or(0));
        Arc::new(Self(UnixTime::since_unix_epoch(since_1970)))
    }
}

impl TimeProvider for HandshakeClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.0)
    }
}
