//! How connections to brokers are made. This is the only place where the client opens a socket.

use std::fmt::Debug;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Opens byte streams to brokers. The simulator brings its own network.
pub trait Network: Debug + Send + Sync {
    /// `address` is `HOST:PORT`. The caller limits the time.
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a>;

    /// A seed for the random pauses between tries. The simulator repeats its seeds in a replay.
    fn backoff_seed(&self) -> u64 {
        corelog_base::entropy()
    }
}

pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Socket>> + Send + 'a>>;

/// The two directions of an open stream.
pub struct Socket {
    pub read: Box<dyn AsyncRead + Send + Unpin>,
    pub write: Box<dyn AsyncWrite + Send + Unpin>,
}

#[derive(Debug)]
pub(crate) struct Tcp;

impl Network for Tcp {
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let (read, write) = stream.into_split();
            Ok(Socket {
                read: Box::new(read),
                write: Box::new(write),
            })
        })
    }
}
