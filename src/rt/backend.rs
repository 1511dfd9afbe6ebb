//! What stands behind the handles: the traits that the three runtimes, the simulator and test doubles implement.
//!
//! Each method has the contract of the method of that name on [`Runtime`](crate::Runtime), [`File`](crate::File) or
//! [`Listener`](crate::Listener). No product code above this crate is generic over these traits.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use corelog_base::{CoreId, Monotonic, TimestampMs};

use crate::{AlignedBuf, BoxFuture, DirEntry, OpenMode, Space, Stream};

/// A future that owns all that it works on.
pub type Boxed<T> = BoxFuture<'static, T>;

/// Stands behind a [`Runtime`](crate::Runtime).
pub trait RuntimeBackend: Clone + 'static {
    type File: FileBackend;
    type Listener: ListenerBackend;
    type Stream: Stream;

    fn core(&self) -> CoreId;
    fn now(&self) -> Monotonic;
    fn wall(&self) -> TimestampMs;
    fn busy(&self) -> Duration {
        Duration::ZERO
    }
    fn random(&self) -> u64;
    fn secret_random(&self, bytes: &mut [u8]) {
        corelog_base::fill_with_entropy(bytes);
    }

    fn spawn(&self, task: Boxed<()>);
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static;
    fn yield_now(&self) -> impl Future<Output = ()> + 'static;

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
    fn read_small(&self, path: &Path) -> impl Future<Output = io::Result<Vec<u8>>> + 'static;
    fn write_small(
        &self,
        path: &Path,
        bytes: Vec<u8>,
    ) -> impl Future<Output = io::Result<()>> + 'static;
    fn space(&self, path: &Path) -> impl Future<Output = io::Result<Space>> + 'static;

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static;
    fn crypto<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        crate::crypto_thread::on_crypto_thread(work)
    }

    fn resolve(&self, host: &str) -> Boxed<io::Result<Vec<IpAddr>>> {
        crate::network::resolve(host)
    }
    fn source_address(&self, to: IpAddr) -> io::Result<IpAddr> {
        crate::network::source_address(to)
    }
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
}

/// Stands behind a [`File`](crate::File).
pub trait FileBackend: Clone + 'static {
    fn alignment(&self) -> u32;
    /// See [`crate::File::is_unlinked`]. False is always safe.
    fn is_unlinked(&self) -> bool {
        false
    }
    fn bytes(&self) -> impl Future<Output = io::Result<u64>> + 'static;
    fn read(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<u32>, AlignedBuf)> + 'static;
    fn write(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static;
    fn commit(
        &self,
        buf: AlignedBuf,
        position: u64,
    ) -> impl Future<Output = (io::Result<()>, AlignedBuf)> + 'static;
    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + 'static;
    fn sync_all(&self) -> impl Future<Output = io::Result<()>> + 'static;
    fn set_len(&self, bytes: u64) -> impl Future<Output = io::Result<()>> + 'static;
}

/// Stands behind a [`Listener`](crate::Listener).
pub trait ListenerBackend: 'static {
    type Stream: Stream;

    fn local_addr(&self) -> io::Result<SocketAddr>;
    fn accept(&self) -> impl Future<Output = io::Result<Self::Stream>> + 'static;
}
