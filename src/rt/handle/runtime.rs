//! The handle to one core of any backend, and the function that starts cores.

use std::any::Any;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, Monotonic, TimestampMs};

use super::dispatch::{Backend, BackendFuture, inline_on_ring};
use super::file::File;
use super::socket::{Listener, TcpStream};
use crate::backend::{Boxed, RuntimeBackend};
use crate::housekeeping::HousekeepingRuntime;
use crate::ring::RingRuntime;
use crate::{
    CorePlan, CoreThreads, DirEntry, FileSystemSpace, OpenMode, PortableSocket, RuntimeKind,
    RuntimeOptions, epoll, glommio, ring,
};

/// A handle to one core's tasks, timers, files and sockets. It is cheap to clone, and never leaves
/// its thread.
#[derive(Clone)]
pub struct Runtime(Backend<RingRuntime, dyn DynRuntime>);

/// Starts a core for each plan and runs `main` on each. All of them start, or none.
///
/// # Errors
/// If a thread, a ring or an executor can't be created. [`probe`](fn@crate::probe) explains the
/// cause.
pub fn start<F, Fut>(
    kind: RuntimeKind,
    plans: Vec<CorePlan>,
    options: RuntimeOptions,
    main: F,
) -> io::Result<CoreThreads>
where
    F: Fn(Runtime) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = ()> + 'static,
{
    start_boxed(kind, plans, options, Box::new(move |rt| Box::pin(main(rt))))
}

/// Starts the cores of the chosen runtime. It is separate from the generic [`start`], so that the
/// runtimes are compiled once and not with each `main`.
fn start_boxed(
    kind: RuntimeKind,
    plans: Vec<CorePlan>,
    options: RuntimeOptions,
    main: Box<dyn Fn(Runtime) -> Boxed<()> + Send + Sync>,
) -> io::Result<CoreThreads> {
    match kind {
        RuntimeKind::Ring => ring::start(plans, options, move |rt| main(Runtime::new(rt))),
        RuntimeKind::Glommio => glommio::start(plans, options, move |rt| main(Runtime::new(rt))),
        RuntimeKind::Epoll => epoll::start(plans, options, move |rt| main(Runtime::new(rt))),
    }
}

impl Runtime {
    pub fn new(backend: impl RuntimeBackend) -> Self {
        Self(Backend::new(backend, |rt| Rc::new(rt) as _))
    }

    /// Returns a runtime for the calling thread, which must run a `LocalRuntime` or a `LocalSet` of
    /// tokio. It can't [open](Self::open) files.
    pub fn housekeeping() -> Self {
        Self::new(HousekeepingRuntime)
    }

    /// Returns the backend that was passed to [`Runtime::new`], or `None` if its type is not `B`.
    pub fn backend<B: RuntimeBackend>(&self) -> Option<&B> {
        (self.as_dyn() as &dyn Any).downcast_ref()
    }

    /// Returns the id of this core.
    #[inline]
    pub fn core(&self) -> CoreId {
        match &self.0 {
            Backend::Ring(ring) => RuntimeBackend::core(ring),
            Backend::Other(other) => other.core(),
        }
    }

    /// Reads the monotonic clock.
    #[inline]
    pub fn now(&self) -> Monotonic {
        match &self.0 {
            Backend::Ring(ring) => RuntimeBackend::now(ring),
            Backend::Other(other) => other.now(),
        }
    }

    /// Returns this core's latest reading of the monotonic clock, without reading it again. The
    /// reading is from the current turn, and no older than the last [`Self::now`].
    ///
    /// It lags by the work since then, and by any pause of the process. So it suits timers and
    /// metrics. Leases, time slices, quotas, flush times and the times of connections need
    /// [`Self::now`].
    #[inline]
    pub fn turn_time(&self) -> Monotonic {
        match &self.0 {
            Backend::Ring(ring) => RuntimeBackend::turn_time(ring),
            Backend::Other(other) => other.turn_time(),
        }
    }

    /// Returns the wall-clock time, which may jump.
    #[inline]
    pub fn wall(&self) -> TimestampMs {
        match &self.0 {
            Backend::Ring(ring) => RuntimeBackend::wall(ring),
            Backend::Other(other) => other.wall(),
        }
    }

    /// Returns how long this core has worked since its start, without the time spent parked or
    /// spinning. Work takes no time in a simulation.
    pub fn busy_time(&self) -> Duration {
        self.as_dyn().busy_time()
    }

    /// Returns a number from a generator that was seeded at startup. A simulation repeats the
    /// sequence.
    pub fn random(&self) -> u64 {
        self.as_dyn().random()
    }

    /// Fills `bytes` with unpredictable random bytes, for nonces and salts. Only a simulation
    /// repeats them.
    pub fn secret_random(&self, bytes: &mut [u8]) {
        self.as_dyn().secret_random(bytes);
    }

    /// Runs a task on this core until it ends or the runtime shuts down, which drops it. It is not
    /// polled before this call has returned.
    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.as_dyn().spawn(Box::pin(task));
    }

    /// Waits until `duration` has passed. Cancel-safe.
    #[inline]
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        inline_on_ring!(&self.0, RuntimeBackend::sleep(duration))
    }

    /// Waits until the monotonic clock has reached `deadline`. Unlike [`Self::sleep`], it needs no
    /// reading of the clock. Cancel-safe.
    #[inline]
    pub fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        inline_on_ring!(&self.0, RuntimeBackend::sleep_until(deadline))
    }

    /// Lets every other task that is ready run once. The caller continues in the next turn.
    #[inline]
    pub fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        inline_on_ring!(&self.0, RuntimeBackend::yield_now())
    }

    /// Opens a file for direct I/O. A file has one writer at a time. A second open for writing
    /// waits briefly for the first to be closed, and then fails with `ResourceBusy`.
    #[track_caller]
    pub fn open(
        &self,
        path: &Path,
        mode: OpenMode,
    ) -> impl Future<Output = io::Result<File>> + 'static {
        self.as_dyn().open(path, mode)
    }

    /// Renames `from` to `to`, and replaces an existing file. This is durable only after a
    /// `sync_dir`.
    #[track_caller]
    pub fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().rename(from, to)
    }

    #[track_caller]
    pub fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().remove_file(path)
    }

    /// Creates a directory and its parents. Succeeds if it exists.
    #[track_caller]
    pub fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().create_dir_all(path)
    }

    /// Removes a directory with its contents. Succeeds if it doesn't exist.
    #[track_caller]
    pub fn remove_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().remove_dir_all(path)
    }

    /// Lists a directory, sorted by name. Fails with `NotFound` if it doesn't exist.
    #[track_caller]
    pub fn read_dir(
        &self,
        path: &Path,
    ) -> impl Future<Output = io::Result<Vec<DirEntry>>> + 'static {
        self.as_dyn().read_dir(path)
    }

    /// Makes the creations, renames and removals in a directory durable.
    #[track_caller]
    pub fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().sync_dir(path)
    }

    /// Reads a whole small file through the page cache.
    #[track_caller]
    pub fn read_small(&self, path: &Path) -> impl Future<Output = io::Result<Vec<u8>>> + 'static {
        self.as_dyn().read_small(path)
    }

    /// Replaces a small file atomically and durably: writes and flushes a temporary file, renames
    /// it, and flushes the directory.
    #[track_caller]
    pub fn write_small(
        &self,
        path: &Path,
        bytes: Vec<u8>,
    ) -> impl Future<Output = io::Result<()>> + 'static {
        self.as_dyn().write_small(path, bytes)
    }

    /// Returns the size and free space of the file system that contains `path`.
    #[track_caller]
    pub fn space(
        &self,
        path: &Path,
    ) -> impl Future<Output = io::Result<FileSystemSpace>> + 'static {
        self.as_dyn().space(path)
    }

    /// Runs work that would occupy the core for too long on its blocking thread, after the jobs
    /// queued there. Dropping the future discards the result. The work still runs, unless it was
    /// waiting for space in the queue.
    ///
    /// # Errors
    /// If the runtime ends first: the work was not done.
    pub fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        downcast_output(self.as_dyn().compute(Box::new(move || Box::new(work()))))
    }

    /// Runs a step of a TLS handshake or a password check on a thread of low priority. The work is
    /// skipped if its future is dropped before it starts.
    ///
    /// # Errors
    /// `WouldBlock` if the queue of these threads is full. The work is not run.
    pub fn crypto<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        downcast_output(self.as_dyn().crypto(Box::new(move || Box::new(work()))))
    }

    /// Resolves a host name or a literal IP address. It waits as long as the name server takes.
    pub fn resolve(&self, host: &str) -> Boxed<io::Result<Vec<IpAddr>>> {
        self.as_dyn().resolve(host)
    }

    /// Returns the local address from which this machine reaches `destination`. Nothing is sent.
    pub fn source_address(&self, destination: IpAddr) -> io::Result<IpAddr> {
        self.as_dyn().source_address(destination)
    }

    /// Whether the address belongs to this machine. Nothing is sent.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.as_dyn().has_address(address)
    }

    /// Listens with SO_REUSEPORT, so that each core accepts on its own.
    pub fn listen(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Listener>> + 'static {
        self.as_dyn().listen(address)
    }

    /// Opens a TCP connection with TCP_NODELAY.
    pub fn connect(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<TcpStream>> + 'static {
        self.as_dyn().connect(address)
    }

    /// Returns a second handle to the connection of `stream`, for [`Runtime::import_socket`] on
    /// another core. No `recv` or `send` may be in flight.
    ///
    /// `stream` stays usable, but only one core may use the connection at a time. To leave the
    /// connection to the other core, drop `stream` without closing it.
    ///
    /// # Errors
    /// If the process has no descriptor left.
    pub fn export_socket(&self, stream: &TcpStream) -> io::Result<PortableSocket> {
        self.as_dyn().export_socket(stream)
    }

    /// Returns a stream of this core for a connection that another core has exported. It receives
    /// all bytes that the other core has not received.
    ///
    /// # Errors
    /// If the socket can't be registered with this core. The other core's stream is not affected.
    pub fn import_socket(&self, socket: PortableSocket) -> io::Result<TcpStream> {
        self.as_dyn().import_socket(socket)
    }

    /// Returns the backend as a trait object.
    #[inline]
    fn as_dyn(&self) -> &dyn DynRuntime {
        match &self.0 {
            Backend::Ring(ring) => ring,
            Backend::Other(other) => &**other,
        }
    }
}

/// A closure for another thread, with the type of its result erased.
type ErasedJob = Box<dyn FnOnce() -> ErasedOutput + Send>;
/// The result of a [`ErasedJob`], which the caller downcasts.
type ErasedOutput = Box<dyn Any + Send>;

/// Awaits a job, and restores the type of its result.
async fn downcast_output<T: 'static>(job: Boxed<io::Result<ErasedOutput>>) -> io::Result<T> {
    let output = job.await?.downcast();
    Ok(*output.expect("a backend returns the result of the job that it was given"))
}

/// [`RuntimeBackend`] as a trait object.
trait DynRuntime: Any {
    fn core(&self) -> CoreId;
    fn now(&self) -> Monotonic;
    fn turn_time(&self) -> Monotonic;
    /// Returns the wall-clock time.
    fn wall(&self) -> TimestampMs;
    fn busy_time(&self) -> Duration;
    fn random(&self) -> u64;
    fn secret_random(&self, bytes: &mut [u8]);
    fn spawn(&self, task: Boxed<()>);
    fn sleep(&self, duration: Duration) -> Boxed<()>;
    fn sleep_until(&self, deadline: Monotonic) -> Boxed<()>;
    fn yield_now(&self) -> Boxed<()>;
    #[track_caller]
    fn open(&self, path: &Path, mode: OpenMode) -> Boxed<io::Result<File>>;
    #[track_caller]
    fn rename(&self, from: &Path, to: &Path) -> Boxed<io::Result<()>>;
    #[track_caller]
    fn remove_file(&self, path: &Path) -> Boxed<io::Result<()>>;
    #[track_caller]
    fn create_dir_all(&self, path: &Path) -> Boxed<io::Result<()>>;
    #[track_caller]
    fn remove_dir_all(&self, path: &Path) -> Boxed<io::Result<()>>;
    #[track_caller]
    fn read_dir(&self, path: &Path) -> Boxed<io::Result<Vec<DirEntry>>>;
    #[track_caller]
    fn sync_dir(&self, path: &Path) -> Boxed<io::Result<()>>;
    #[track_caller]
    fn read_small(&self, path: &Path) -> Boxed<io::Result<Vec<u8>>>;
    #[track_caller]
    fn write_small(&self, path: &Path, bytes: Vec<u8>) -> Boxed<io::Result<()>>;
    #[track_caller]
    fn space(&self, path: &Path) -> Boxed<io::Result<FileSystemSpace>>;
    /// Runs CPU-heavy work on another thread.
    fn compute(&self, job: ErasedJob) -> Boxed<io::Result<ErasedOutput>>;
    /// Runs a step of a TLS handshake or a password check on a crypto thread.
    fn crypto(&self, job: ErasedJob) -> Boxed<io::Result<ErasedOutput>>;
    fn resolve(&self, host: &str) -> Boxed<io::Result<Vec<IpAddr>>>;
    fn source_address(&self, destination: IpAddr) -> io::Result<IpAddr>;
    fn has_address(&self, address: IpAddr) -> bool;
    fn listen(&self, address: SocketAddr) -> Boxed<io::Result<Listener>>;
    fn connect(&self, address: SocketAddr) -> Boxed<io::Result<TcpStream>>;
    fn export_socket(&self, stream: &TcpStream) -> io::Result<PortableSocket>;
    fn import_socket(&self, socket: PortableSocket) -> io::Result<TcpStream>;
}

impl<B: RuntimeBackend> DynRuntime for B {
    fn core(&self) -> CoreId {
        RuntimeBackend::core(self)
    }

    fn now(&self) -> Monotonic {
        RuntimeBackend::now(self)
    }

    fn turn_time(&self) -> Monotonic {
        RuntimeBackend::turn_time(self)
    }

    fn wall(&self) -> TimestampMs {
        RuntimeBackend::wall(self)
    }

    fn busy_time(&self) -> Duration {
        RuntimeBackend::busy_time(self)
    }

    fn random(&self) -> u64 {
        RuntimeBackend::random(self)
    }

    fn secret_random(&self, bytes: &mut [u8]) {
        RuntimeBackend::secret_random(self, bytes);
    }

    fn spawn(&self, task: Boxed<()>) {
        RuntimeBackend::spawn(self, task);
    }

    fn sleep(&self, duration: Duration) -> Boxed<()> {
        Box::pin(RuntimeBackend::sleep(self, duration))
    }

    fn sleep_until(&self, deadline: Monotonic) -> Boxed<()> {
        Box::pin(RuntimeBackend::sleep_until(self, deadline))
    }

    fn yield_now(&self) -> Boxed<()> {
        Box::pin(RuntimeBackend::yield_now(self))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Boxed<io::Result<File>> {
        let opened = RuntimeBackend::open(self, path, mode);
        Box::pin(async move { opened.await.map(File::new) })
    }

    fn rename(&self, from: &Path, to: &Path) -> Boxed<io::Result<()>> {
        Box::pin(RuntimeBackend::rename(self, from, to))
    }

    fn remove_file(&self, path: &Path) -> Boxed<io::Result<()>> {
        Box::pin(RuntimeBackend::remove_file(self, path))
    }

    fn create_dir_all(&self, path: &Path) -> Boxed<io::Result<()>> {
        Box::pin(RuntimeBackend::create_dir_all(self, path))
    }

    fn remove_dir_all(&self, path: &Path) -> Boxed<io::Result<()>> {
        Box::pin(RuntimeBackend::remove_dir_all(self, path))
    }

    fn read_dir(&self, path: &Path) -> Boxed<io::Result<Vec<DirEntry>>> {
        Box::pin(RuntimeBackend::read_dir(self, path))
    }

    fn sync_dir(&self, path: &Path) -> Boxed<io::Result<()>> {
        Box::pin(RuntimeBackend::sync_dir(self, path))
    }

    fn read_small(&self, path: &Path) -> Boxed<io::Result<Vec<u8>>> {
        Box::pin(RuntimeBackend::read_small(self, path))
    }

    fn write_small(&self, path: &Path, bytes: Vec<u8>) -> Boxed<io::Result<()>> {
        Box::pin(RuntimeBackend::write_small(self, path, bytes))
    }

    fn space(&self, path: &Path) -> Boxed<io::Result<FileSystemSpace>> {
        Box::pin(RuntimeBackend::space(self, path))
    }

    fn compute(&self, job: ErasedJob) -> Boxed<io::Result<ErasedOutput>> {
        Box::pin(RuntimeBackend::compute(self, job))
    }

    fn crypto(&self, job: ErasedJob) -> Boxed<io::Result<ErasedOutput>> {
        Box::pin(RuntimeBackend::crypto(self, job))
    }

    fn resolve(&self, host: &str) -> Boxed<io::Result<Vec<IpAddr>>> {
        RuntimeBackend::resolve(self, host)
    }

    fn source_address(&self, destination: IpAddr) -> io::Result<IpAddr> {
        RuntimeBackend::source_address(self, destination)
    }

    fn has_address(&self, address: IpAddr) -> bool {
        RuntimeBackend::has_address(self, address)
    }

    fn listen(&self, address: SocketAddr) -> Boxed<io::Result<Listener>> {
        let bound = RuntimeBackend::listen(self, address);
        Box::pin(async move { bound.await.map(Listener::new) })
    }

    fn connect(&self, address: SocketAddr) -> Boxed<io::Result<TcpStream>> {
        let connected = RuntimeBackend::connect(self, address);
        Box::pin(async move { connected.await.map(TcpStream::new) })
    }

    fn export_socket(&self, stream: &TcpStream) -> io::Result<PortableSocket> {
        let stream = stream.backend().ok_or(io::ErrorKind::InvalidInput)?;
        RuntimeBackend::export_socket(self, stream)
    }

    fn import_socket(&self, socket: PortableSocket) -> io::Result<TcpStream> {
        RuntimeBackend::import_socket(self, socket).map(TcpStream::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::Harness;
    use crate::real_host::RealHost;

    /// The ring would also work as a trait object, so no other test would notice if it became one.
    #[test]
    fn the_ring_is_inline_and_no_other_runtime_is() {
        for kind in [RuntimeKind::Ring, RuntimeKind::Epoll, RuntimeKind::Glommio] {
            RealHost::new(kind, RuntimeOptions::default()).run(1, move |rt| async move {
                let is_glommio = rt.backend::<glommio::GlommioRuntime>().is_some();
                assert_eq!(matches!(rt.0, Backend::Ring(_)), kind == RuntimeKind::Ring);
                assert_eq!(is_glommio, kind == RuntimeKind::Glommio);
            });
        }
    }
}
