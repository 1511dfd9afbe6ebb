//! `corelog serve` on a real host: its checks, threads, ports, signals and HTTP. The node itself is in `server.rs`.

use std::cell::Cell;
use std::io;
use std::mem::ManuallyDrop;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corelog_admin::http::{self, Board};
use corelog_base::{CoreId, entropy};
use corelog_log::JournalId;
use corelog_rt::backend::Boxed;
use corelog_rt::{
    BoxFuture, CorePlan, Cores, Heartbeats, HeldPort, Options, Runtime, RuntimeKind, Shared,
};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::Mutex;

use crate::banner::print_banner;
use crate::config::Settings;
use crate::config::listeners::HostPort;
use crate::config::protocols::{HTTP, ListenerKind};
use crate::cores::plan::Plan;
use crate::data_dir::blocking::on_disk;
use crate::data_dir::empty_folders::remove_empty_topic_folders;
use crate::data_dir::foreign::check_owner;
use crate::data_dir::identity::lock;
use crate::data_dir::placement::unshare;
use crate::end::End;
use crate::error::{Context, Error};
use crate::host::checks::{
    check_host, hold_if_free, hold_ports, place_cores, segment_files_max, wait_for_http_port,
};
use crate::host::latency::LatencyHold;
use crate::host::machine::{CoreMain, Machine, Resources};
use crate::host::memory::memory_bytes;
use crate::host::panics::tell_panics;
use crate::host::peer_address::{PeerAddress, by_default};
use crate::host::runtime::{commit_mode, with_runtime};
use crate::host::sandbox::warn_of_private_tmp;
use crate::host::signals::Signals;
use crate::host::systemd::Systemd;
use crate::metrics_listener::open_metrics;
use crate::security::start::leave;
use crate::server::Server;
use crate::space::repeat_step;

/// How long the allocator keeps freed memory for reuse.
const FREED_MEMORY_KEPT/*>FREED_MEMORY_RETENTION*/: Duration = Duration::from_secs(10);
/// How many batches of messages can wait in one channel between two cores.
const LANE_PARCELS_MAX/*>MESH_CHANNEL_CAPACITY*/: usize = 64;
/// The kernel's id of the current boot. A container sees the id of its host.
const BOOT_ID/*>BOOT_ID_PATH*/: &str = "/proc/sys/kernel/random/boot_id";

/// Runs a broker until SIGTERM or SIGINT. A second signal ends the process at once.
///
/// # Errors
/// If the node fails, or is removed from its cluster.
pub fn serve(settings: &Settings) -> Result<(), End> {
    settings.check().map_err(Error::new)?;
    corelog_logging::configure(settings.log_level, settings.log_format);
    tell_panics();
    corelog_rt::keep_freed_memory(FREED_MEMORY_KEPT);
    check_owner(&settings.data)?;
    warn_of_private_tmp(&settings.data);
    let settings = &with_runtime(settings)?;
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default());
    let runtime = runtime.context("start the housekeeping thread")?;
    let descriptors = runtime.block_on(repeat_step(|| check_host(settings)))?;
    // Only the exit of the process releases the lock, because a write may still hang on another
    // thread.
    let _lock = ManuallyDrop::new(runtime.block_on(repeat_step(|| lock(&settings.data)))?);
    let _latency = LatencyHold::take(settings.latency)?;
    let served = runtime.block_on(async {
        let rt = Runtime::housekeeping();
        let process = Process::new(settings, descriptors)?;
        Server::in_process(&rt, &process)
            .run(settings.clone())
            .await
    });
    if let Err(End::Removed(_) | End::StaysRemoved(_)) = served {
        runtime.block_on(leave(settings));
    }
    // An interrupted start may leave file I/O running on other threads. Don't wait for it.
    runtime.shutdown_background();
    corelog_logging::flush_repeats();
    served
}

/// The [`Machine`] of a real host: threads, ports, signals, systemd and HTTP. It lives on the
/// housekeeping thread.
pub(crate) struct Process/*>HostProcess*/ {
    started/*>started_at*/: Instant,
    resources: Resources,
    /// The CPU to which each core is pinned, if any.
    cpus: Vec<Option<usize>>,
    runtime: RuntimeKind,
    /// The options for the runtime of the cores, which [`Process::probe_disk`] sets.
    options/*>runtime_options*/: Cell<Options>,
    /// The threads of the cores, while they run.
    cores: Shared<Option<Cores>>,
    /// The ports that this process keeps reserved for its listeners.
    ports/*>reserved_ports*/: Cell<Vec<HeldPort>>,
    signals: Mutex<Signals>,
    systemd: Systemd,
    /// The readiness and metrics that the HTTP listener serves.
    board/*>http_state*/: Arc<Board>,
    has_http/*>is_http_open*/: Cell<bool>,
}

impl Process {
    /// Installs the signal handlers, and assigns the cores to CPUs. `descriptors` is the limit on
    /// open files.
    fn new(settings: &Settings, descriptors: u64) -> Result<Self, Error> {
        let signals = Signals::new()?;
        let http_state = Arc::new(Board::new());
        let allowed = corelog_rt::allowed_cpus();
        let cpus = place_cores(&settings.cores, &allowed, corelog_rt::cpus_in_time())?;
        let cores = u16::try_from(cpus.len()).map_err(|_| "the number of cores exceeds 65535")?;
        Ok(Self {
            started: Instant::now(),
            resources: Resources {
                cores,
                memory_bytes: memory_bytes(Path::new("/")),
                descriptors,
                segment_files_max: segment_files_max(descriptors, cores),
                lane_parcels_max: LANE_PARCELS_MAX,
            },
            cpus,
            runtime: settings.runtime(),
            options: Cell::default(),
            cores: Shared::new(None),
            ports: Cell::default(),
            signals: Mutex::new(signals),
            systemd: Systemd::start(Arc::clone(&http_state)),
            board: http_state,
            has_http: Cell::new(false),
        })
    }

    /// Returns the readiness and metrics that the HTTP listener serves.
    pub(crate) fn board/*>http_state*/(&self) -> &Board {
        &self.board
    }

    pub(crate) fn systemd(&self) -> &Systemd {
        &self.systemd
    }

    /// Returns the progress counters of the cores. Panics unless the cores run.
    pub(crate) fn heartbeats(&self) -> Heartbeats {
        self.cores
            .with(|cores| cores.as_ref().expect("the cores run").heartbeats())
    }

    /// Reserves the ports of all listeners, and returns the peer address. A node without a
    /// configured peer address takes the default one if its ports are free.
    pub(crate) async fn hold_ports/*>reserve_ports*/(
        &self,
        rt: &Runtime,
        settings: &Settings,
        mut peer_address: Option<PeerAddress>,
    ) -> Result<Option<PeerAddress>, Error> {
        let started_at = Instant::now();
        let cores = self.resources.cores;
        let mut ports = hold_ports(rt, settings, peer_address.as_ref().map(|peer_address| peer_address.listen), cores).await?;
        if let (None, Some(default)) = (&peer_address, by_default(settings, cores))
            && let Some((default, peer_ports)) =
                hold_if_free(rt, settings, default, cores, started_at.elapsed()).await
        {
            ports.extend(peer_ports);
            peer_address = Some(default);
        }
        self.ports.set(ports);
        Ok(peer_address)
    }

    /// Starts the HTTP and metrics listeners, which run until the process ends. Later calls do
    /// nothing.
    pub(crate) async fn open_http(&self, rt: &Runtime, settings: &Settings) -> Result<(), Error> {
        if self.has_http.replace(true) {
            return Ok(());
        }
        wait_for_http_port(rt, settings).await?;
        let listener = http::listen(settings.http_listen).await;
        let listener = listener.with_context(|| format!("listen on {}", settings.http_listen))?;
        open_metrics(rt, settings, &self.board).await?;
        let tls = settings.tls_listeners()?.of(ListenerKind::Http, HTTP);
        tokio::spawn(http::serve(
            http::Port {
                listener,
                tls,
                takes_anonymous: settings.http_takes_anonymous(),
            },
            Arc::clone(&self.board),
            settings.http_wait,
        ));
        Ok(())
    }

    /// Chooses how the cores flush to this disk, and stores the options for their runtime.
    pub(crate) async fn probe_disk(&self, settings: &Settings) -> Result<(), Error> {
        let spin = settings.spin;
        let settings = settings.clone();
        let commit = on_disk(move || commit_mode(&settings)).await?;
        self.options.set(Options { spin, commit });
        Ok(())
    }

    /// Prints the banner, notifies systemd, and starts to remove empty topic directories.
    pub(crate) fn announce/*>announce_ready*/(&self, settings: &Settings, plan: &Plan, peer_address: Option<&PeerAddress>) {
        let _ = print_banner(settings, plan, peer_address, self.started.elapsed());
        let node = plan.node.id;
        let address = HostPort::of(plan.node.host.clone(), plan.node.port);
        self.systemd
            .ready(format!("node {node} serves clients at {address}"));
        tokio::spawn(remove_empty_topic_folders(plan.dir.clone()));
    }

    /// Notifies systemd that the node is stopping, then exits the process at the next signal.
    pub(crate) async fn stopping/*>exit_on_next_signal*/(&self) -> ! {
        self.systemd.stopping();
        self.stop_signal().await;
        std::process::exit(1)
    }
}

impl Machine for Process {
    fn resources(&self) -> Resources {
        self.resources
    }

    /// Reads the kernel's boot id. If that fails, it returns a random id, so that each start counts
    /// as one after a reboot.
    fn boot_id(&self) -> String {
        let boot = std::fs::read_to_string(BOOT_ID);
        boot.map_or_else(
            |_| format!("{:016x}", entropy()),
            |boot| boot.trim().to_owned(),
        )
    }

    fn start_cores(&self, main: CoreMain) -> io::Result<()> {
        let plans = (0..)
            .map(CoreId)
            .zip(&self.cpus)
            .map(|(core, &cpu)| CorePlan { core, cpu });
        let main = move |rt| main(rt, Box::new(|_, _| {}));
        let started = corelog_rt::start(self.runtime, plans.collect(), self.options.get(), main)?;
        self.cores.with(|cores| *cores = Some(started));
        Ok(())
    }

    fn join_cores(&self) {
        if let Some(cores) = self.cores.with(Option::take) {
            cores.join();
        }
    }

    fn unshare(&self, dir: &Path, journals: &[JournalId]) -> Boxed<()> {
        let dir = dir.to_owned();
        let journals = journals.to_vec();
        Box::pin(on_disk(move || unshare(&dir, &journals)))
    }

    fn stop_signal(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.signals.lock().await.next().await })
    }

    fn restart(&self) -> BoxFuture<'_, io::Error> {
        let mut arguments = std::env::args_os();
        let arg0 = arguments.next().unwrap_or_default();
        Box::pin(async {
            match std::env::current_exe() {
                Ok(program) => Command::new(program).arg0(arg0).args(arguments).exec(),
                Err(error) => error,
            }
        })
    }
}
