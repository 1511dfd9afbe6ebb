//! `corelog serve` on a real host: its checks, threads, ports, signals and HTTP. The node itself is
//! in `server.rs`.

use std::cell::Cell;
use std::io;
use std::mem::ManuallyDrop;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use corelog_admin::http::{self, HttpState};
use corelog_base::{CoreId, entropy};
use corelog_config::{HTTP_LISTENER_NAME, HostPort, ListenerKind, NodeSettings};
use corelog_data_dir::blocking::run_blocking;
use corelog_data_dir::empty_topic_dirs::remove_empty_topic_dirs;
use corelog_data_dir::identity::lock_data_dir;
use corelog_data_dir::kafka_dir::check_not_kafka_dir;
use corelog_data_dir::permissions::advise_on_access;
use corelog_data_dir::placement::unshare_journal_blocks;
use corelog_enrolment::delete_keys_after_removal;
use corelog_host::address_watch::AddressWatch;
use corelog_host::bucket_client::bucket_connector;
use corelog_host::checks::{
    assign_cpus, check_host, descriptors_warning, reserve_ports, segment_files_max,
    try_reserve_default_peer_ports, wait_for_http_port,
};
use corelog_host::latency::CpuLatencyGuard;
use corelog_host::machine::{CoreMain, Machine, MachineResources};
use corelog_host::memory_files::{memory_limit_bytes, preferred_memory_bytes};
use corelog_host::panics::install_panic_hook;
use corelog_host::peer_address::{PeerAddress, default_peer_address};
use corelog_host::runtime::{commit_mode, with_selected_runtime};
use corelog_host::signals::Signals;
use corelog_host::systemd::SystemdNotifier;
use corelog_host::volume::check_volume;
use corelog_log::JournalId;
use corelog_node_error::{Context, Error, ExitReason};
use corelog_registry::Registry;
use corelog_rt::backend::Boxed;
use corelog_rt::{
    BoxFuture, CoreHeartbeats, CorePlan, CoreThreads, PortReservation, Runtime, RuntimeKind,
    RuntimeOptions, Shared,
};
use corelog_s3::S3Connector;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::Mutex;

use crate::banner::print_banner;
use crate::cores::plan::NodePlan;
use crate::disk_space::retry_while_disk_full;
use crate::metrics_listener::open_metrics_listener;
use crate::registry_listener::open_registry_listener;
use crate::server::Server;

/// How many batches of messages can wait in one channel between two cores.
const MESH_CHANNEL_CAPACITY: usize = 64;
/// The kernel's id of the current boot. A container sees the id of its host.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";
/// The kernel's link to this program. It works even after an upgrade has replaced the file.
const RUNNING_PROGRAM_PATH: &str = "/proc/self/exe";

/// Runs a broker until SIGTERM or SIGINT. A second signal ends the process at once.
///
/// # Errors
/// If the node fails, or is removed from its cluster.
pub fn serve(settings: &NodeSettings) -> Result<(), ExitReason> {
    settings.check().map_err(Error::new)?;

    corelog_logging::configure(settings.log_level, settings.log_format);
    install_panic_hook();
    corelog_rt::start_page_thread().context("start the thread for pages")?;

    check_not_kafka_dir(&settings.data_dir)?;
    for warning in check_volume(settings)? {
        tracing::warn!("{warning}");
    }

    let allowed = corelog_rt::allowed_cpus();
    let cpus = assign_cpus(&settings.cores, &allowed, corelog_rt::effective_cpu_count())?;
    let settings = &with_selected_runtime(settings, cpus.len())?;

    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    let runtime = runtime.context("start the housekeeping thread")?;

    let advise = |error| advise_on_access(error, &settings.data_dir);
    let descriptors =
        runtime.block_on(retry_while_disk_full(|| check_host(settings).map_err(advise)))?;

    // Only the exit of the process releases the lock, because a write may still hang on another
    // thread.
    let _lock =
        ManuallyDrop::new(runtime.block_on(retry_while_disk_full(|| {
            lock_data_dir(&settings.data_dir).map_err(advise)
        }))?);
    let _latency = CpuLatencyGuard::acquire(settings.latency)?;

    let served = runtime.block_on(async {
        let rt = Runtime::housekeeping();
        let process = HostProcess::new(settings, cpus, descriptors)?;
        Server::on_host(&rt, &process).run(settings.clone()).await
    });
    if let Err(ExitReason::Removed(_) | ExitReason::AlreadyRemoved(_)) = served {
        runtime.block_on(delete_keys_after_removal(settings));
    }

    // An interrupted start may leave file I/O running on other threads. Don't wait for it.
    runtime.shutdown_background();
    corelog_logging::flush_repeats();
    served
}

/// The [`Machine`] of a real host: threads, ports, signals, systemd and HTTP. It lives on the
/// housekeeping thread.
pub(crate) struct HostProcess {
    started_at: Instant,
    resources: MachineResources,
    /// The CPU to which each core is pinned, if any.
    cpus: Vec<Option<usize>>,
    runtime: RuntimeKind,
    /// The options for the runtime of the cores, which [`HostProcess::probe_disk`] sets.
    runtime_options: Cell<RuntimeOptions>,
    /// The threads of the cores, while they run.
    cores: Shared<Option<CoreThreads>>,
    /// The ports that this process keeps reserved for its listeners.
    reserved_ports: Cell<Vec<PortReservation>>,
    address_watch: AddressWatch,
    buckets: S3Connector,
    signals: Mutex<Signals>,
    systemd: SystemdNotifier,
    /// The readiness and metrics that the HTTP listener serves.
    http_state: Arc<HttpState>,
    is_http_open: Cell<bool>,
    /// The schema registry, from the opening of its listener until the cores get it.
    registry: Cell<Option<Registry>>,
}

impl HostProcess {
    /// Installs the signal handlers. `cpus` has the CPU of each core, and `descriptors` is the
    /// limit on open files.
    fn new(
        settings: &NodeSettings,
        cpus: Vec<Option<usize>>,
        descriptors: u64,
    ) -> Result<Self, Error> {
        let signals = Signals::new()?;
        let http_state = Arc::new(HttpState::new());
        let cores = u16::try_from(cpus.len()).map_err(|_| "the number of cores exceeds 65535")?;
        if let Some(warning) = descriptors_warning(descriptors, cores) {
            tracing::warn!("{warning}");
        }

        Ok(Self {
            started_at: Instant::now(),
            resources: MachineResources {
                cores,
                memory_bytes: memory_limit_bytes(Path::new("/")),
                preferred_memory_bytes: preferred_memory_bytes(Path::new("/")),
                descriptors,
                segment_files_max: segment_files_max(descriptors, cores),
                mesh_channel_capacity: MESH_CHANNEL_CAPACITY,
            },
            cpus,
            runtime: settings.runtime(),
            runtime_options: Cell::default(),
            cores: Shared::new(None),
            reserved_ports: Cell::default(),
            address_watch: AddressWatch::default(),
            buckets: bucket_connector(settings, cores),
            signals: Mutex::new(signals),
            systemd: SystemdNotifier::start(Arc::clone(&http_state)),
            http_state,
            is_http_open: Cell::new(false),
            registry: Cell::default(),
        })
    }

    /// Returns the readiness and metrics that the HTTP listener serves.
    pub(crate) fn http_state(&self) -> &HttpState {
        &self.http_state
    }

    /// Returns the schema registry once, if it is on and HTTP is open.
    pub(crate) fn take_registry(&self) -> Option<Registry> {
        self.registry.take()
    }

    pub(crate) fn address_watch(&self) -> &AddressWatch {
        &self.address_watch
    }

    pub(crate) fn systemd(&self) -> &SystemdNotifier {
        &self.systemd
    }

    /// Returns the progress counters of the cores. Panics unless the cores run.
    pub(crate) fn heartbeats(&self) -> CoreHeartbeats {
        self.cores.with(|cores| cores.as_ref().expect("the cores run").heartbeats())
    }

    /// Reserves the ports of all listeners, and returns the peer address. A node without a
    /// configured peer address takes the default one if its ports are free.
    pub(crate) async fn reserve_ports(
        &self,
        rt: &Runtime,
        settings: &NodeSettings,
        mut peer_address: Option<PeerAddress>,
    ) -> Result<Option<PeerAddress>, Error> {
        let started_at = Instant::now();
        let cores = self.resources.cores;
        let mut ports = reserve_ports(
            rt,
            settings,
            peer_address.as_ref().map(|peer_address| peer_address.listen),
            cores,
        )
        .await?;

        if let (None, Some(default)) = (&peer_address, default_peer_address(settings, cores))
            && let Some((default, peer_ports)) =
                try_reserve_default_peer_ports(rt, settings, default, cores, started_at.elapsed())
                    .await
        {
            ports.extend(peer_ports);
            peer_address = Some(default);
        }

        self.reserved_ports.set(ports);
        self.address_watch.begin(rt, settings, peer_address.as_ref());
        Ok(peer_address)
    }

    /// Starts the listeners for HTTP, metrics and the registry, which run until the process ends.
    /// Later calls do nothing.
    pub(crate) async fn open_http(
        &self,
        rt: &Runtime,
        settings: &NodeSettings,
    ) -> Result<(), Error> {
        if self.is_http_open.replace(true) {
            return Ok(());
        }

        wait_for_http_port(rt, settings).await?;
        let listener = http::listen(settings.http_listen);
        let listener = listener.with_context(|| format!("listen on {}", settings.http_listen))?;
        open_metrics_listener(rt, settings, &self.http_state).await?;
        let descriptors = self.resources.descriptors;
        self.registry
            .set(open_registry_listener(rt, settings, &self.http_state, descriptors).await?);

        let tls = settings.tls_listeners()?.get(ListenerKind::Http, HTTP_LISTENER_NAME);
        tokio::spawn(http::serve(
            http::HttpPort { listener, tls, allows_anonymous: settings.http_allows_anonymous() },
            Arc::clone(&self.http_state),
            settings.http_wait,
        ));
        Ok(())
    }

    /// Chooses how the cores flush to this disk, and stores the options for their runtime.
    pub(crate) async fn probe_disk(&self, settings: &NodeSettings) -> Result<(), Error> {
        let spin = settings.spin;
        let settings = settings.clone();
        let commit = run_blocking(move || commit_mode(&settings)).await?;
        self.runtime_options.set(RuntimeOptions { spin, commit });
        Ok(())
    }

    /// Prints the banner, notifies systemd, and starts to remove empty topic directories.
    pub(crate) fn announce_ready(
        &self,
        settings: &NodeSettings,
        plan: &NodePlan,
        peer_address: Option<&PeerAddress>,
    ) {
        let _ = print_banner(settings, plan, peer_address, self.started_at.elapsed());
        let node = plan.node.id;
        let address = HostPort::new(plan.node.host.clone(), plan.node.port);
        self.systemd.ready(format!("node {node} serves clients at {address}"));
        tokio::spawn(remove_empty_topic_dirs(plan.data_dir.clone()));
    }

    /// Notifies systemd that the node is stopping, then exits the process at the next signal.
    pub(crate) async fn exit_on_next_signal(&self) -> ! {
        self.systemd.stopping();
        self.stop_signal().await;
        std::process::exit(1)
    }
}

impl Machine for HostProcess {
    fn resources(&self) -> MachineResources {
        self.resources
    }

    /// Reads the kernel's boot id. If that fails, it returns a random id, so that each start counts
    /// as one after a reboot.
    fn boot_id(&self) -> String {
        let boot = std::fs::read_to_string(BOOT_ID_PATH);
        boot.map_or_else(|_| format!("{:016x}", entropy()), |boot| boot.trim().to_owned())
    }

    fn name(&self) -> Option<String> {
        corelog_host::machine_name::read_machine_name()
    }

    fn start_cores(&self, main: CoreMain) -> io::Result<()> {
        let plans = (0..).map(CoreId).zip(&self.cpus).map(|(core, &cpu)| CorePlan { core, cpu });
        let buckets = self.buckets.clone();
        let main = move |rt| main(rt, Box::new(|_, _| {}), Rc::new(buckets.clone()));

        let started =
            corelog_rt::start(self.runtime, plans.collect(), self.runtime_options.get(), main)?;
        self.cores.with(|cores| *cores = Some(started));
        Ok(())
    }

    fn join_cores(&self) {
        if let Some(cores) = self.cores.with(Option::take) {
            cores.join();
        }
    }

    fn unshare_journal_blocks(&self, dir: &Path, journals: &[JournalId]) -> Boxed<()> {
        let dir = dir.to_owned();
        let journals = journals.to_vec();
        Box::pin(run_blocking(move || unshare_journal_blocks(&dir, &journals)))
    }

    fn stop_signal(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.signals.lock().await.wait_for_stop().await })
    }

    fn restart(&self) -> BoxFuture<'_, io::Error> {
        let mut arguments = std::env::args_os();
        let arg0 = arguments.next().unwrap_or_default();

        Box::pin(async {
            // The file's path is preferred, because `ps` shows its last part as the process's name.
            let path = std::env::current_exe().ok().filter(|path| path.exists());
            let program = path.unwrap_or_else(|| RUNNING_PROGRAM_PATH.into());
            Command::new(program).arg0(arg0).args(arguments).exec()
        })
    }
}
