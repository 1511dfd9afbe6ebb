//! The handshake of either side: the socket is served here, and each step is computed elsewhere.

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

/// A fatal `unexpected_message`. Kafka's clients recognise an alert, and tell their user to turn on TLS.
const NOT_TLS_ALERT: &[u8] = &[0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 0x0a];

/// `raw` is what has been received already.
pub(crate) async fn as_server<H: Host, S: Stream>(
    host: &H,
    acceptor: &Acceptor,
    stream: S,
    mut raw: BytesMut,
    wait: Duration,
) -> io::Result<TlsStream<S>> {
    let shaken = async {
        // A client that says nothing costs no more than its socket.
        receive_record(&stream, &mut raw).await?;
        if let Err(why) = record_bytes(&raw) {
            drop(stream.send(vec![Bytes::from_static(NOT_TLS_ALERT)]).await);
            return Err(invalid(why));
        }
        let config = acceptor.config();
        let config = config.ok_or_else(|| io::Error::other("this node has no certificate yet"))?;
        let mut config = Arc::unwrap_or_clone(config);
        config.time_provider = Clock::of(host);
        let side = UnbufferedServerConnection::new(Arc::new(config)).map_err(invalid)?;
        shake(host, &stream, Engine::new(Side::Server(side)), raw).await
    };
    within(host, &stream, wait, shaken).await
}

pub(crate) async fn as_client<H: Host, S: Stream>(
    host: &H,
    connector: &Connector,
    name: ServerName<'static>,
    stream: S,
    wait: Duration,
) -> io::Result<TlsStream<S>> {
    let mut config = Arc::unwrap_or_clone(connector.config());
    config.time_provider = Clock::of(host);
    let shaken = async {
        let start = Start { config, name };
        let engine = host.offload(|| start.run()).await?.map_err(invalid)?;
        shake(host, &stream, engine, BytesMut::new()).await
    };
    within(host, &stream, wait, shaken).await
}

/// A type without a lifetime. With a closure that holds the name itself, the compiler can't prove that the future is
/// `Send`.
struct Start {
    config: rustls::ClientConfig,
    name: ServerName<'static>,
}

impl Start {
    /// This makes the keys of the first message.
    fn run(self) -> Result<Box<Engine>, rustls::Error> {
        let side = UnbufferedClientConnection::new(Arc::new(self.config), self.name)?;
        Ok(Engine::new(Side::Client(side)))
    }
}

/// Closes the socket if the handshake fails or takes too long.
async fn within<H: Host, S: Stream>(
    host: &H,
    stream: &S,
    wait: Duration,
    shaken: impl Future<Output = io::Result<TlsStream<S>>>,
) -> io::Result<TlsStream<S>> {
    let late = async {
        host.pause(wait).await;
        let text = format!("the TLS handshake has not ended within {wait:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, text))
    };
    or(shaken, late).await.inspect_err(|_| stream.close())
}

async fn shake<H: Host, S: Stream>(
    host: &H,
    stream: &S,
    mut engine: Box<Engine>,
    mut raw: BytesMut,
) -> io::Result<TlsStream<S>> {
    loop {
        let step = move || {
            engine.shake(&mut raw);
            (engine, raw)
        };
        (engine, raw) = host.offload(step).await?;
        let outgoing = engine.take_outgoing();
        let sent = if outgoing.is_empty() {
            Ok(())
        } else {
            stream.send(vec![outgoing]).await
        };
        engine.check().and(sent)?;
        if !engine.state().is_handshaking() {
            return Ok(TlsStream::new(stream.clone(), engine, raw));
        }
        if engine.is_closed() {
            return Err(closed());
        }
        receive_record(stream, &mut raw).await?;
    }
}

/// Until `raw` starts with a whole record, or with something that is none.
async fn receive_record<S: Stream>(stream: &S, raw: &mut BytesMut) -> io::Result<()> {
    /// Enough for the first message of usual clients.
    const FIRST_BYTES: usize = 4 << 10;
    while record_bytes(raw) == Ok(None) {
        if room(raw) == 0 {
            renew(
                raw,
                if raw.is_empty() {
                    FIRST_BYTES
                } else {
                    RECORD_BYTES_MAX
                },
            );
        }
        let (received, back) = stream.recv(std::mem::take(raw)).await;
        *raw = back;
        if received? == 0 {
            return Err(closed());
        }
    }
    Ok(())
}

fn closed() -> io::Error {
    let text = "the other side has closed the connection during the TLS handshake";
    io::Error::new(io::ErrorKind::UnexpectedEof, text)
}

/// The host's time at the start of a handshake. rustls would ask the operating system, also in a simulation.
#[derive(Debug)]
struct Clock(UnixTime);

impl Clock {
    fn of(host: &impl Host) -> Arc<Self> {
        let since_1970 = Duration::from_millis(u64::try_from(host.wall_clock().0).unwrap_or(0));
        Arc::new(Self(UnixTime::since_unix_epoch(since_1970)))
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.0)
    }
}
