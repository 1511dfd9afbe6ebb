//! Carries bytes between the streams of a client on tokio and simulated sockets.

use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;
use corelog_client::{Client, Connecting, Error, Network, Options, Socket};
use corelog_rt::{Notify, Runtime, Stream, Task, TcpStream};
use futures_lite::future::zip;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, oneshot};

const BUFFER_BYTES: usize = 16 << 10;

/// An address, and where the client waits for its stream.
type Dial = (String, oneshot::Sender<io::Result<DuplexStream>>);

/// The simulated sockets of one process. Drop them before tokio, which drops its tasks in the
/// order of ids that all threads draw.
pub(crate) struct Sockets {
    rt: Runtime,
    dialed: mpsc::UnboundedReceiver<Dial>,
    carriers: Vec<Task<()>>,
    news: Notify,
}

/// The network as the clients of one process see it.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    dials: mpsc::UnboundedSender<Dial>,
    backoff_seed: u64,
}

impl Sockets {
    pub(crate) fn new(rt: &Runtime) -> (Self, Dialer) {
        let (dials, dialed) = mpsc::unbounded_channel();
        let sockets = Self {
            rt: rt.clone(),
            dialed,
            carriers: Vec::new(),
            news: Notify::new(),
        };
        (
            sockets,
            Dialer {
                dials,
                backoff_seed: rt.now().0,
            },
        )
    }

    /// Opens the sockets that clients have requested, and waits for progress on any socket.
    pub(crate) async fn progress(&mut self) {
        while let Ok(dial) = self.dialed.try_recv() {
            let carrying = connect(self.rt.clone(), dial, self.news.clone());
            self.carriers
                .push(Task::spawn(&self.rt, async |_| carrying.await));
        }
        self.news.notified().await;
    }
}

impl Dialer {
    pub(crate) async fn client(
        &self,
        bootstrap: &[SocketAddr],
        options: Options,
    ) -> Result<Client, Error> {
        let bootstrap = Vec::from_iter(bootstrap.iter().map(SocketAddr::to_string));
        Client::connect_on(Box::new(self.clone()), &bootstrap, options).await
    }
}

impl Network for Dialer {
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let address = address.to_owned();
            let (sender, opened) = oneshot::channel();
            self.dials
                .send((address, sender))
                .map_err(io::Error::other)?;
            let (read, write) = tokio::io::split(opened.await.map_err(io::Error::other)??);
            Ok(Socket {
                read: Box::new(read),
                write: Box::new(write),
            })
        })
    }

    fn backoff_seed(&self) -> u64 {
        self.backoff_seed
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
