//! What the handles and their backends both name.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;

use bytes::{Bytes, BytesMut};

/// A future on the heap.
///
/// The body of an `async fn` is compiled in each crate that awaits it, with all that it awaits or spawns. So a public
/// function with much behind it, and no record passing through it, returns this: it is then compiled once.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    Read,
    ReadWrite,
    /// Read and write; creates an empty file, and fails with `AlreadyExists` if there is one.
    CreateNew,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    /// The name without the folder.
    pub name: PathBuf,
    pub is_dir: bool,
    pub bytes: u64,
}

/// Of the file system that a path is on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    pub free_bytes: u64,
    pub total_bytes: u64,
    /// The part of the total that is unused, but not available to this process.
    pub reserved_bytes: u64,
}

/// A connected socket with TCP_NODELAY, or TLS on one. Clones share it; one may receive while another sends.
/// At most one `recv` and one `send` at a time.
pub trait Stream: Clone + 'static {
    fn peer_addr(&self) -> SocketAddr;
    /// Appends what has arrived to `buf`, at most its spare capacity, which must not be 0.
    /// Returns how many bytes were appended; 0 means that the peer has closed.
    fn recv(&self, buf: BytesMut) -> impl Future<Output = (io::Result<usize>, BytesMut)> + 'static;
    /// Sends all parts in order, gathered, without copying them.
    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + 'static;
    /// Shuts down both directions: a pending `recv` ends. Idempotent.
    fn close(&self);
}

/// So many writes and flushes of a core wait for the disk at once, and none for a thread. The log starts fewer, so a commit
/// of its journal never queues behind the others.
pub const WRITES_MAX: usize = 128;
