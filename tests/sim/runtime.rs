//! Implements the runtime interface for one core of a simulated host.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use corelog_base::{CoreId, Monotonic, TimestampMs};
use corelog_rt::backend::{Boxed, FileBackend, RuntimeBackend};
use corelog_rt::{AlignedBuf, DirEntry, FileSystemSpace, OpenMode, PortableSocket, Runtime};

use crate::disk_request::{DiskReply, DiskRequest};
use crate::executor::Sim;
use crate::exported_stream::ExportedStream;
use crate::file::SimFile;
use crate::host::Host;
use crate::listener::{self, SimListener};
use crate::stream::{SimStream, host_address};
use crate::time::{Sleep, Yield};
use crate::world::TaskFuture;

/// The Unix time at which every simulation begins.
const WALL_CLOCK_START_MS: i64 = 1_700_000_000_000;

/// The runtime backend for one core of one process on a simulated host.
#[derive(Clone)]
pub(crate) struct SimRuntime {
    pub(crate) sim: Sim,
    /// The index of the host.
    pub(crate) host: usize,
    pub(crate) core: CoreId,
    /// The generation of the process. The process is dead once the host's generation differs.
    pub(crate) generation: u64,
    /// The index of this core among the cores of all hosts.
    pub(crate) core_index: usize,
}

/// Gives access to the simulation and the host behind a simulated [`Runtime`]. Both methods panic
/// on any other runtime.
pub trait Simulated {
    fn sim(&self) -> &Sim;
    fn host(&self) -> Host;
}

impl Simulated for Runtime {
    fn sim(&self) -> &Sim {
        &sim_backend(self).sim
    }

    fn host(&self) -> Host {
        sim_backend(self).host()
    }
}

/// Downcasts a runtime to its simulated backend. Panics if it has another backend.
fn sim_backend(rt: &Runtime) -> &SimRuntime {
    rt.backend().expect("this core is simulated")
}

impl SimRuntime {
    pub(crate) fn host(&self) -> Host {
        Host::new(self.sim.clone(), self.host)
    }

    /// Returns whether the process still runs, and this core has not been stopped.
    pub(crate) fn is_alive(&self) -> bool {
        self.sim.0.with(|world| {
            world.host(self.host).generation == self.generation
                && !world.cores[self.core_index].stopped
        })
    }

    /// Spawns a task on this core, or drops it at once if the core is no longer alive.
    pub(crate) fn spawn_task(&self, task: TaskFuture) {
        if self.is_alive() {
            self.sim.0.with(|world| world.spawn(self.core_index, task));
        }
    }

    /// Returns the index of the host that owns `address`, if any. Loopback and unspecified
    /// addresses refer to this host.
    pub(crate) fn host_of(&self, address: SocketAddr) -> Option<usize> {
        if address.ip().is_loopback() || address.ip().is_unspecified() {
            return Some(self.host);
        }
        let host_count = self.sim.0.with(|world| world.hosts.len());
        (0..host_count).find(|host| address.ip() == host_address(*host))
    }

    /// Returns a timer that expires once the host's clock has advanced by `duration`.
    fn start_timer(&self, duration: Duration) -> Sleep {
        let clock = self.sim.0.with(|world| {
            world.host(self.host).work.timers += 1;
            world.host(self.host).clock
        });
        let duration = clock.map_or(duration, |clock| clock.time_for(duration));
        Sleep::new(&self.sim, self.core_index, duration)
    }

    /// Submits a disk request whose reply carries no data.
    #[track_caller]
    fn submit_unit(self, request: DiskRequest) -> impl Future<Output = io::Result<()>> + 'static {
        let submitted = self.submit(request);
        async move {
            submitted.await.map(|reply| {
                assert!(matches!(reply, DiskReply::Done));
            })
        }
    }

    /// Opens a file, and takes its write lock unless `mode` is read-only.
    #[track_caller]
    fn open_file(
        self,
        path: PathBuf,
        mode: OpenMode,
    ) -> impl Future<Output = io::Result<SimFile>> + 'static {
        let submitted = self.submit(DiskRequest::Open { path, mode });
        async move {
            let inode = submitted.await?.into_inode();
            let lock = match mode {
                OpenMode::Read => None,
                _ => Some(self.host().disk(|disk| disk.lock(inode, self.generation))?),
            };
            Ok(SimFile::new(self, inode, lock))
        }
    }

    /// Reads a whole file into memory.
    async fn read_file(self, path: PathBuf) -> io::Result<Vec<u8>> {
        let file = self.clone().open_file(path, OpenMode::Read).await?;
        let bytes = file.bytes().await?.max(1);
        let capacity = bytes.next_multiple_of(u64::from(file.alignment()));

        let (result, buf) = file.read(AlignedBuf::with_capacity(capacity as usize), 0).await;
        result?;
        Ok(buf.to_vec())
    }

    /// Replaces a file atomically: writes a temporary file, flushes it, renames it, and flushes the
    /// directory. The real runtimes take the same steps, so a crash leaves the same states.
    async fn replace_file(self, path: PathBuf, bytes: Vec<u8>) -> io::Result<()> {
        let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
        let mut temporary = path.clone().into_os_string();
        temporary.push(".tmp");
        let temporary = PathBuf::from(temporary);

        let opened = self.clone().open_file(temporary.clone(), OpenMode::CreateNew).await;
        let file = match opened {
            // Reuse the temporary file that an interrupted attempt has left.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let mode = OpenMode::ReadWrite;
                let file = self.clone().open_file(temporary.clone(), mode).await?;
                file.set_len(0).await?;
                file
            }
            other => other?,
        };

        if !bytes.is_empty() {
            self.submit(file.whole_file_write(&bytes)).await?;
        }
        file.sync_all().await?;

        self.rename(&temporary, &path).await?;
        self.sync_dir(&dir).await
    }
}

impl RuntimeBackend for SimRuntime {
    type File = SimFile;
    type Listener = SimListener;
    type Stream = SimStream;

    fn core(&self) -> CoreId {
        self.core
    }

    fn now(&self) -> Monotonic {
        self.sim.0.with(|world| {
            world.host(self.host).work.clock_reads += 1;
            world.read_clock(self.core_index)
        })
    }

    fn turn_time(&self) -> Monotonic {
        self.sim.0.with(|world| {
            // A test may call into a core from outside, while that core is in no turn.
            if world.polled_core != Some(self.core_index) {
                return world.read_clock(self.core_index);
            }
            world.cores[self.core_index].turn_time
        })
    }

    fn wall(&self) -> TimestampMs {
        self.sim.0.with(|world| {
            world.host(self.host).work.clock_reads += 1;
            let skew = world.host(self.host).wall_skew_ms;
            TimestampMs(WALL_CLOCK_START_MS + skew + (world.now.0 / 1_000_000) as i64)
        })
    }

    fn busy_time(&self) -> Duration {
        if (self.sim.0).with(|world| world.host(self.host).reports_busy_cores) {
            return self.now().since(Monotonic::default());
        }
        Duration::ZERO
    }

    fn random(&self) -> u64 {
        self.sim.0.with(|world| world.random.next_u64())
    }

    fn spawn(&self, task: Boxed<()>) {
        self.spawn_task(task);
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        // A real core reads its clock to turn the duration into a deadline.
        self.now();
        self.start_timer(duration)
    }

    fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        let now = self.sim.0.with(|world| world.host_time(self.host));
        self.start_timer(deadline.since(now))
    }

    fn yield_now(&self) -> impl Future<Output = ()> + 'static {
        Yield::new(self.clone())
    }

    #[track_caller]
    fn open(
        &self,
        path: &Path,
        mode: OpenMode,
    ) -> impl Future<Output = io::Result<SimFile>> + 'static {
        self.clone().open_file(path.to_owned(), mode)
    }

    #[track_caller]
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        let from = from.to_owned();
        let to = to.to_owned();
        self.clone().submit_unit(DiskRequest::Rename { from, to })
    }

    #[track_caller]
    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.clone().submit_unit(DiskRequest::RemoveFile(path.to_owned()))
    }

    #[track_caller]
    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.clone().submit_unit(DiskRequest::CreateDirAll(path.to_owned()))
    }

    #[track_caller]
    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.clone().submit_unit(DiskRequest::RemoveDirAll(path.to_owned()))
    }

    #[track_caller]
    fn read_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<DirEntry>>> + 'static {
        let submitted = self.submit(DiskRequest::ReadDir(path.to_owned()));
        async move { submitted.await.map(DiskReply::into_entries) }
    }

    #[track_caller]
    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>> + 'static {
        self.clone().submit_unit(DiskRequest::SyncDir(path.to_owned()))
    }

    fn read_small(&self, path: &Path) -> impl Future<Output = io::Result<Vec<u8>>> + 'static {
        self.clone().read_file(path.to_owned())
    }

    fn write_small(
        &self,
        path: &Path,
        bytes: Vec<u8>,
    ) -> impl Future<Output = io::Result<()>> + 'static {
        self.clone().replace_file(path.to_owned(), bytes)
    }

    #[track_caller]
    fn space(&self, _path: &Path) -> impl Future<Output = io::Result<FileSystemSpace>> + 'static {
        let submitted = self.submit(DiskRequest::Space);
        async move { submitted.await.map(DiskReply::into_space) }
    }

    fn secret_random(&self, bytes: &mut [u8]) {
        corelog_base::Random::new(self.random()).fill(bytes);
    }

    fn crypto<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        self.compute(work)
    }

    /// Yields once, and then runs `work` inline. Computation takes no simulated time.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + 'static {
        let rt = self.clone();
        async move {
            rt.yield_now().await;
            Ok(work())
        }
    }

    fn resolve(&self, host: &str) -> Boxed<io::Result<Vec<IpAddr>>> {
        Box::pin(crate::name_server::resolve(self.clone(), host.to_owned()))
    }

    fn source_address(&self, to: IpAddr) -> io::Result<IpAddr> {
        Ok(if to.is_loopback() { Ipv4Addr::LOCALHOST.into() } else { self.host().address() })
    }

    fn has_address(&self, address: IpAddr) -> bool {
        address.is_loopback() || address == self.host().address()
    }

    fn listen(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<SimListener>> + 'static {
        let rt = self.clone();
        async move { SimListener::new(rt, address) }
    }

    fn connect(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<SimStream>> + 'static {
        listener::connect(self.clone(), address)
    }

    fn export_socket(&self, stream: &SimStream) -> io::Result<PortableSocket> {
        let world = &self.sim.0;
        if world.with(|world| world.host(self.host).descriptors_exhausted) {
            return Err(listener::too_many_files_error());
        }
        Ok(PortableSocket::new(ExportedStream::new(stream.clone())))
    }

    fn import_socket(&self, socket: PortableSocket) -> io::Result<SimStream> {
        socket.downcast().map(ExportedStream::into_stream)
    }
}
