//! The TLS handshake of clients and servers. The calling task does the I/O, and offloads each step
//! of the computation to another thread.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_rt::Stream;
use corelog_tls::{Acceptor, Connector};
use futures_lite::future::or;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::UnbufferedServerConnection;
use rustls::time_provider::TimeProvider;

use crate::engine::{Engine, RECORD_BYTES_MAX, Side, invalid, record_bytes, renew, room};
use crate::host::Host;
use crate::stream::TlsStream;

/// The fatal `unexpected_message` alert for a client that doesn't speak TLS. Kafka's clients
/// recognise an alert, and advise their user to turn on TLS.
const NOT_TLS_ALERT: &[u8] = &[0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 0x0a];

/// Performs the server's side of a TLS handshake. `incoming` holds the bytes that were already read
/// from `stream`.
pub(crate) async fn as_server/*>server_handshake*/<H: Host, S: Stream>(
    host: &H,
    acceptor: &Acceptor,
    stream: S,
    mut incoming: BytesMut,
    timeout: Duration,
) -> io::Result<TlsStream<S>> {
    let handshake = async {
        // Wait for a record before creating the TLS state, so that a silent client stays cheap.
        receive_record(&stream, &mut incoming).await?;
        if let Err(error) = record_bytes(&incoming) {
            drop(stream.send(vec![Bytes::from_static(NOT_TLS_ALERT)]).await);
            return Err(invalid(error));
        }
        let config = acceptor.config();
        let config = config.ok_or_else(|| io::Error::other("this node has no certificate yet"))?;
        let mut config = Arc::unwrap_or_clone(config);
        config.time_provider = Clock::of(host);
        let connection = UnbufferedServerConnection::new(Arc::new(config)).map_err(invalid)?;
        shake(host, &stream, Engine::new(Side::Server(connection)), incoming).await
    };
    within(host, &stream, timeout, handshake).await
}

/// Performs the client's side of a TLS handshake with the server `name`.
pub(crate) async fn as_client/*>client_handshake*/<H: Host, S: Stream>(
    host: &H,
    connector: &Connector,
    name: ServerName<'static>,
    stream: S,
    timeout: Duration,
) -> io::Result<TlsStream<S>> {
    let mut config = Arc::unwrap_or_clone(connector.config());
    config.time_provider = Clock::of(host);
    let handshake = async {
        let setup = Start { config, name };
        let engine = host.offload(|| setup.run()).await?.map_err(invalid)?;
        shake(host, &stream, engine, BytesMut::new()).await
    };
    within(host, &stream, timeout, handshake).await
}

/// The inputs for creating a client's TLS engine on another thread.
///
/// This struct hides the lifetime of `ServerName`. If a closure captures the name directly, the
/// compiler can't prove that the future is `Send`.
struct Start/*>ClientSetup*/ {
    config: rustls::ClientConfig,
    name: ServerName<'static>,
}

impl Start {
    /// Creates the client's engine, which generates the key shares of the ClientHello.
    fn run/*>into_engine*/(self) -> Result<Box<Engine>, rustls::Error> {
        let connection = UnbufferedClientConnection::new(Arc::new(self.config), self.name)?;
        Ok(Engine::new(Side::Client(connection)))
    }
}

/// Awaits `handshake` for at most `timeout`. Closes the socket if the handshake fails or times out.
async fn within/*>with_timeout*/<H: Host, S: Stream>(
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
async fn shake/*>drive_handshake*/<H: Host, S: Stream>(
    host: &H,
    stream: &S,
    mut engine: Box<Engine>,
    mut incoming: BytesMut,
) -> io::Result<TlsStream<S>> {
    loop {
        let step = move || {
            engine.shake(&mut incoming);
            (engine, incoming)
        };
        (engine, incoming) = host.offload(step).await?;
        let outgoing = engine.take_outgoing();
        let sent = if outgoing.is_empty() {
            Ok(())
        } else {
            stream.send(vec![outgoing]).await
        };
        // Check only after the send, so that the peer gets the alert. A TLS error takes precedence
        // over a failed send.
        engine.check().and(sent)?;
        if !engine.state().is_handshaking() {
            return Ok(TlsStream::new(stream.clone(), engine, incoming));
        }
        if engine.is_closed() {
            return Err(closed());
        }
        receive_record(stream, &mut incoming).await?;
    }
}

/// Receives until `incoming` starts with a complete TLS record, or with bytes that can't be one.
async fn receive_record<S: Stream>(stream: &S, incoming: &mut BytesMut) -> io::Result<()> {
    /// The initial size of the receive buffer, which fits the first message of common clients.
    const FIRST_BYTES/*>INITIAL_BUFFER_BYTES*/: usize = 4 << 10;
    while record_bytes(incoming) == Ok(None) {
        if room(incoming) == 0 {
            renew(
                incoming,
                if incoming.is_empty() {
                    FIRST_BYTES
                } else {
                    RECORD_BYTES_MAX
                },
            );
        }
        let (received, buffer) = stream.recv(std::mem::take(incoming)).await;
        *incoming = buffer;
        if received? == 0 {
            return Err(closed());
        }
    }
    Ok(())
}

/// Returns the error for a peer that has closed the connection during the handshake.
fn closed/*>closed_during_handshake*/() -> io::Error {
    let message = "the other side has closed the connection during the TLS handshake";
    io::Error::new(io::ErrorKind::UnexpectedEof, message)
}

/// A clock for rustls that is fixed at the host's time when the handshake started. By default,
/// rustls reads the operating system's clock, even in a simulation.
#[derive(Debug)]
struct Clock/*>HandshakeClock*/(UnixTime);

impl Clock {
    fn of/*>from_host*/(host: &impl Host) -> Arc<Self> {
        let since_1970 = Duration::from_millis(u64::try_from(host.wall_clock().0).unwrap_or(0));
        Arc::new(Self(UnixTime::since_unix_epoch(since_1970)))
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.0)
    }
}
