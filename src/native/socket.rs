//! An open stream to a core, plain or with TLS.

use std::io;

use corelog_connect::Tls;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Mutex;

/// Small frames that wait together share a TLS record.
const RECORD_BYTES: usize = 16 << 10;

pub(crate) struct Socket {
    pub read: Box<dyn AsyncRead + Send + Unpin>,
    pub write: WriteHalf,
}

pub(crate) enum WriteHalf {
    /// Anybody may write to it without waiting.
    Plain(OwnedWriteHalf),
    /// Only the link's task writes to it.
    Tls(Mutex<BufWriter<Box<dyn AsyncWrite + Send + Unpin>>>),
}

/// Why there is no socket.
pub(crate) enum Failure {
    Tcp(io::Error),
    Handshake(io::Error),
}

impl Socket {
    pub(crate) async fn connect(address: &str, tls: Option<&Tls>) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address).await.map_err(Failure::Tcp)?;
        stream.set_nodelay(true).map_err(Failure::Tcp)?;
        let Some(tls) = tls else {
            let (read, write) = stream.into_split();
            return Ok(Self {
                read: Box::new(read),
                write: WriteHalf::Plain(write),
            });
        };
        let stream = tls.connect(address, stream).await;
        let (read, write) = tokio::io::split(stream.map_err(Failure::Handshake)?);
        let write: Box<dyn AsyncWrite + Send + Unpin> = Box::new(write);
        Ok(Self {
            read: Box::new(read),
            write: WriteHalf::Tls(Mutex::new(BufWriter::with_capacity(RECORD_BYTES, write))),
        })
    }
}
