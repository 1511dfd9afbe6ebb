//! The traits behind the handles, which the three runtimes, the simulator and test doubles
//! implement.
//!
//! Each method has the contract of the method of that name on [`Runtime`](crate::Runtime),
//! [`File`](crate::File) or [`Listener`](crate::Listener). No product code above this crate is
//! generic over these traits.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use corelog_base::{CoreId, Monotonic, TimestampMs};

use crate::{AlignedBuf, BoxFuture, DirEntry, FileSystemSpace, OpenMode, PortableSocket, Stream};

/// A boxed future that borrows nothing.
pub type Boxed<T> = BoxFuture<'static, T>;

/// An implementation of [`Runtime`](crate::Runtime): one core's tasks, timers, files and sockets.
pub trait RuntimeBackend: Clone + 'static {
    type File: FileBackend;
    type Listener: ListenerBackend;
    type Stream: Stream;

    /// Returns the id of this core.
    fn core(&self) -> CoreId;
    fn now(&self) -> Monotonic;
    /// Returns the core's latest reading of the monotonic clock. A new reading is always right.
    fn turn_time(&self) -> Monotonic {
        self.now()
    }
    /// Returns the wall-clock time.
    fn wall(&self) -> TimestampMs;
    /// Returns how long this core has worked since its start, without idle time.
    fn busy_time(&self) -> Duration {
        Duration::ZERO
    }
    /// Returns a number from the core's seeded generator.
    fn random(&self) -> u64;
    /// Fills `bytes` with unpredictable random bytes.
    fn secret_random(&self, bytes: &mut [u8]) {
        corelog_base::fill_with_entropy(bytes);
    }

    fn spawn(&self, task: Boxed<()>);
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static;
    fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        self.sleep(deadline.since(self.now()))
    }
    fn yield_now(&self) -> impl Future<Output = ()> + 'static;

    /// Opens a file for direct I/O.
    fn open(
        &self,
        path: &Path,
        mode: OpenMode,
    ) -> impl Future<Output = io::Result<Self::File>> + 'static;
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static;
    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static;
    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static;
    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static;
    fn read_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<DirEntry>>> + 'static;
    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static;
    /// Reads a whole small file through the page cache.
    fn read_small(&self, path: &Path) -> impl Future<Output = io::Result<Vec<u8>>> + 'static;
    /// Replaces a small file atomically and durably.
    fn write_small(
        &self,
        path: &Path,
        bytes: Vec<u8>,
    ) -> impl Future<Output = io::Result<()>> + 'static;
    /// Returns the size and free space of the file system that contains `path`.
    fn space(&self, path: &Path) -> impl Future<Output = io::Result<FileSystemSpace>> + 'static;

    /// Runs CPU-heavy work on another thread.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static;
    /// Runs a step of a TLS handshake or a password check on a crypto thread.
    fn crypto<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        crate::crypto_thread::on_crypto_thread(work)
    }

    /// Resolves a host name to its IP addresses.
    fn resolve(&self, host: &str) -> Boxed<io::Result<Vec<IpAddr>>> {
        crate::network::resolve(host)
    }
    /// Returns the local address from which this machine reaches `destination`.
    fn source_address(&self, destination: IpAddr) -> io::Result<IpAddr> {
        crate::network::source_address(destination)
    }
    /// Whether `address` belongs to this machine.
    fn has_address(&self, address: IpAddr) -> bool {
        crate::network::has_address(address)
    }
    fn listen(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Listener>> + 'static;
    fn connect(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Stream>> + 'static;
    /// Returns a handle to the stream's connection for another core. A backend without other cores
    /// refuses.
    fn export_socket(&self, _stream: &Self::Stream) -> io::Result<PortableSocket> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Turns a handle from another core into a stream. A backend without other cores refuses.
    fn import_socket(&self, _socket: PortableSocket) -> io::Result<Self::Stream> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// An implementation of [`File`](crate::File): a file that is open for direct I/O.
pub trait FileBackend: Clone + 'static {
    /// Returns the required alignment of positions and lengths, in bytes.
    fn alignment(&self) -> u32;
    /// Whether the file is known to have no name left. Returning false is always safe.
    fn is_unlinked(&self) -> bool {
        false
    }
    /// Returns the length of the file.
    fn bytes(&self) -> impl Future<Output = io::Result<u64>> + 'static;
    fn read(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> + 'static;
    /// Writes all of `buf` at `position`, without a flush.
    fn write(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static;
    /// Writes all of `buf` at `position`, and makes these bytes durable.
    fn commit(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static;
    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static;
    fn sync_all(&self) -> impl Future<Output = io::Result<()>> + 'static;
    fn set_len(&self, bytes: u64) -> impl Future<Output = io::Result<()>> + 'static;
    /// Allocates blocks for later writes, and keeps the length. Doing nothing is always right.
    fn preallocate(&self, _range: Range<u64>) -> impl Future<Output = io::Result<()>> + 'static {
        std::future::ready(Ok(()))
    }
}

/// An implementation of [`Listener`](crate::Listener): a listening TCP socket.
pub trait ListenerBackend: 'static {
    type Stream: Stream;

    fn local_addr(&self) -> io::Result<SocketAddr>;
    fn accept(&self) -> impl Future<Output = io::Result<Self::Stream>> + 'static;
}
