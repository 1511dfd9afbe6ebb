//! The command line's client against simulated nodes.
//!
//! The client runs on tokio. A simulated task gives a tokio runtime its turns, and carries bytes between the client's
//! streams and simulated sockets. Tokio's clock stands still, so that a seed replays. None of its timers ever fires: the
//! client tries nothing again, and the caller limits the simulated time.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use corelog_client::{Client, Connecting, Network, Options, Socket};
use corelog_rt::{Notify, Runtime, Stream, TcpStream};
use futures_lite::future::{or, zip};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, oneshot};

/// The client tells brokers to give up after so long.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const BUFFER_BYTES: usize = 16 << 10;
/// Far more than the client's tasks need to hand a response on, and to send the next request.
const ROUNDS_PER_TURN: usize = 32;

/// An address, and where the client waits for its stream.
type Dial = (String, oneshot::Sender<io::Result<DuplexStream>>);

#[derive(Debug)]
struct Simulated(mpsc::UnboundedSender<Dial>);

impl Network for Simulated {
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let address = address.to_owned();
            let (sender, opened) = oneshot::channel();
            self.0.send((address, sender)).map_err(io::Error::other)?;
            let (read, write) = tokio::io::split(opened.await.map_err(io::Error::other)??);
            Ok(Socket {
                read: Box::new(read),
                write: Box::new(write),
            })
        })
    }
}

/// Runs the body of any command. The error is why it fails.
pub async fn command<T, F: Future<Output = Result<T, String>> + 'static>(
    rt: Runtime,
    bootstrap: SocketAddr,
    command: impl FnOnce(Client) -> F + 'static,
) -> Result<T, String> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let tokio = builder.enable_time().start_paused(true).build();
    let tokio = tokio.expect("it opens nothing");
    let (dials, mut dialed) = mpsc::unbounded_channel();
    let options = Options {
        request_timeout: REQUEST_TIMEOUT,
        retry_for: Duration::ZERO,
        ..Options::default()
    };
    let mut running = Box::pin(async move {
        let (network, bootstrap) = (Box::new(Simulated(dials)), [bootstrap.to_string()]);
        let client = Client::connect_on(network, &bootstrap, options).await;
        command(client.map_err(|error| error.to_string())?).await
    });
    let news = Notify::new();
    // These end before tokio, which drops its tasks in the order of ids that all threads draw.
    let mut carriers = Vec::new();
    loop {
        let turn = or(async { Some(running.as_mut().await) }, async {
            for _ in 0..ROUNDS_PER_TURN {
                tokio::task::yield_now().await;
            }
            None
        });
        if let Some(answer) = tokio.block_on(turn) {
            return answer;
        }
        while let Ok(dial) = dialed.try_recv() {
            let carrying = connect(rt.clone(), dial, news.clone());
            carriers.push(corelog_rt::Task::spawn(&rt, async |_| carrying.await));
        }
        news.notified().await;
    }
}

/// Opens a simulated socket, and carries its bytes until both directions have ended.
async fn connect(rt: Runtime, (address, opened): Dial, news: Notify) {
    let (theirs, ours) = tokio::io::duplex(BUFFER_BYTES);
    let (stream, outcome) = match open(&rt, &address).await {
        Ok(stream) => (Some(stream), Ok(theirs)),
        Err(error) => (None, Err(error)),
    };
    // If the command has ended, this drops its end of the stream, and so ends ours.
    let _ = opened.send(outcome);
    news.notify();
    if let Some(stream) = stream {
        carry(&stream, ours, &news).await;
    }
}

async fn open(rt: &Runtime, address: &str) -> io::Result<TcpStream> {
    if let Ok(address) = address.parse() {
        return rt.connect(address).await;
    }
    let (host, port) = address
        .rsplit_once(':')
        .ok_or(io::ErrorKind::InvalidInput)?;
    let port = port.parse().map_err(io::Error::other)?;
    let found = rt
        .resolve(host)
        .await?
        .pop()
        .ok_or(io::ErrorKind::NotFound)?;
    rt.connect(SocketAddr::new(found, port)).await
}

async fn carry(stream: &TcpStream, client: DuplexStream, news: &Notify) {
    let (mut requests, mut responses) = tokio::io::split(client);
    let out = async {
        let mut bytes = BytesMut::with_capacity(BUFFER_BYTES);
        while requests
            .read_buf(&mut bytes)
            .await
            .is_ok_and(|count| count > 0)
        {
            // The other direction tells the client of a broken connection.
            let _ = stream.send(vec![bytes.split().freeze()]).await;
            news.notify();
        }
        stream.close();
    };
    let back = async {
        while let (Ok(1..), bytes) = stream.recv(BytesMut::with_capacity(BUFFER_BYTES)).await
            && responses.write_all(&bytes).await.is_ok()
        {
            news.notify();
        }
        // The client may have gone.
        let _ = responses.shutdown().await;
        news.notify();
    };
    zip(out, back).await;
}
