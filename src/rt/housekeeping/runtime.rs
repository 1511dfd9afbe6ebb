//! A [`RuntimeBackend`] on tokio.

use std::future::ready;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use corelog_base::{CoreId, Monotonic, TimestampMs, entropy};

use super::socket::{self, TokioListener, TokioSocket};
use crate::backend::{Boxed, RuntimeBackend};
use crate::ring::RingRuntime;
use crate::{DirEntry, FileSystemSpace, HOUSEKEEPING, OpenMode, blocking_fs, sys};

/// The backend that runs on the calling thread's local tokio runtime.
#[derive(Clone)]
pub(crate) struct HousekeepingRuntime;

/// Runs `work` on tokio's blocking pool. It starts at once, and continues if the future is dropped.
fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> + 'static {
    let started = tokio::task::spawn_blocking(work);
    async { started.await? }
}

impl RuntimeBackend for HousekeepingRuntime {
    /// A placeholder, because this backend never opens a file.
    type File = <RingRuntime as RuntimeBackend>::File;
    type Listener = TokioListener;
    type Stream = TokioSocket;

    fn core(&self) -> CoreId {
        HOUSEKEEPING
    }

    fn now(&self) -> Monotonic {
        sys::monotonic()
    }

    fn wall(&self) -> TimestampMs {
        sys::wall()
    }

    fn random(&self) -> u64 {
        entropy()
    }

    fn spawn(&self, task: Boxed<()>) {
        tokio::task::spawn_local(task);
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        tokio::time::sleep(duration)
    }

    fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        tokio::task::yield_now()
    }

    fn open(
        &self,
        _: &Path,
        _: OpenMode,
    ) -> impl Future<Output = io::Result<Self::File>> + 'static {
        ready(Err(io::ErrorKind::Unsupported.into()))
    }

    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let from = from.to_owned();
        let to = to.to_owned();
        run_blocking(move || fs::rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        run_blocking(move || fs::remove_file(path))
    }

    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        run_blocking(move || fs::create_dir_all(path))
    }

    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        run_blocking(move || blocking_fs::remove_dir_all(&path))
    }

    fn read_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<DirEntry>>> + 'static {
        let path = path.to_owned();
        run_blocking(move || blocking_fs::read_dir(&path))
    }

    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        run_blocking(move || blocking_fs::sync_dir(&path))
    }

    fn read_small(&self, path: &Path) -> impl Future<Output = io::Result<Vec<u8>>> + 'static {
        let path = path.to_owned();
        run_blocking(move || fs::read(path))
    }

    fn space(&self, path: &Path) -> impl Future<Output = io::Result<FileSystemSpace>> + 'static {
        let path = path.to_owned();
        run_blocking(move || blocking_fs::space(&path))
    }

    fn write_small(
        &self,
        path: &Path,
        bytes: Vec<u8>,
    ) -> impl Future<Output = io::Result<()>> + 'static {
        let path = path.to_owned();
        run_blocking(move || blocking_fs::write_small(&path, &bytes))
    }

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        run_blocking(move || Ok(work()))
    }

    fn listen(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<TokioListener>> + 'static {
        ready(socket::listen(address))
    }

    fn connect(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<TokioSocket>> + 'static {
        socket::connect(address)
    }
}
