//! The main task of each core. It runs the supervisor's commands in order: scan, open, check for
//! staleness, start, serve, stop.
//!
//! The supervisor runs on the housekeeping thread. A core that fails reports its error, and the
//! supervisor then stops the process with that error.

use std::ops::Add;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corelog_admin::KAFKA_APIS;
use corelog_base::CoreId;
use corelog_broker::{Broker, BrokerSetup, MeshEndpoint, NoPeers, OpenedBroker};
use corelog_config::{ListenerKind, NATIVE_LISTENER_NAME};
use corelog_front::{
    ClientListener, ListenerBudget, ListenerCounters, ListenerMeshEnd, kafka, native,
};
use corelog_host::machine::CoreStartHook;
use corelog_log::{JournalId, RecoveryScan, ScanShare};
use corelog_membership::metadata_link::spawn_metadata_link_tasks;
use corelog_membership::staleness::check_staleness;
use corelog_membership::transport::PeerTransport;
use corelog_metrics_collector::{SampleSender, spawn_samplers};
use corelog_node_error::{Context, Error};
use corelog_rt::{Runtime, Shared, join_all};
use corelog_tier::BucketConnector;

use crate::cores::copy_report::{report_copy, spawn_witness};
use crate::cores::plan::NodePlan;
use crate::cores::registration::{
    is_removed_from_metadata, register_node, spawn_machine_report, wait_until_ready,
};

/// How long core 0 waits for the membership monitor to stop a node that was removed during startup.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(30);
/// How often a core sends its statistics to the supervisor.
const STATS_INTERVAL: Duration = Duration::from_secs(1);
/// How often a core checks [`NodePlan::split_brain`].
const SPLIT_BRAIN_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The facts about previous runs that a core needs to open its log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecoveryState {
    /// Whether whole groups may be lost with a corrupt journal frame. See
    /// [`RecoveryScan::is_incomplete`].
    pub(crate) is_scan_incomplete: bool,
    /// Whether the first start has finished, so that the log must contain metadata.
    pub(crate) has_started_before: bool,
    /// Whether the host has lost power, and not all replicas are repaired since.
    pub(crate) lost_power: bool,
    /// Whether the previous process has ended without a clean shutdown.
    pub(crate) has_crashed: bool,
    /// Whether the data directory is a copy of the one that the previous process has used.
    pub(crate) is_copy: bool,
}

/// Whether the data directory is the one that the previous process has used.
pub(crate) enum DirectoryOrigin {
    Original,
    /// A copy, whose `member.json` lists the members with these incarnations.
    Copy {
        members: Vec<u64>,
    },
}

/// A command from the supervisor to a core. The core replies with one [`CoreReport`].
pub(crate) enum CoreCommand {
    /// Reads these journals to find what must be recovered.
    Scan { journals: Vec<JournalId> },
    /// Opens the peer transport, and the log with this core's share of the scan.
    Open {
        share: Box<ScanShare>,
        recovery: RecoveryState,
        /// This core's channels to the other cores.
        mesh: MeshEndpoint,
    },
    /// Deletes all journals except those in `keep`.
    RetireJournals { keep: Vec<JournalId> },
    /// Checks with the other nodes whether the data directory is a restored copy. Only for core 0.
    CheckStaleness,
    /// Marks all replicas as having lost their state, because the data directory is outdated.
    LoseState,
    /// Starts the replicas, and waits for the metadata.
    Start,
    /// Reports whether the data directory is a copy, and then watches the reports of other members.
    /// Only for core 0.
    ReportOrigin(DirectoryOrigin),
    /// Opens the client listeners.
    Serve {
        /// This core's channels to the listeners of the other cores.
        mesh: ListenerMeshEnd,
    },
    /// Executes one of the steps before [`CoreCommand::Stop`].
    PrepareStop(ShutdownStep),
    /// Closes the peer transport and the log, and ends the core. Nothing acknowledged is lost.
    Stop,
}

/// A step of a graceful shutdown, during which the core still responds to other cores.
#[derive(Clone, Copy)]
pub(crate) enum ShutdownStep {
    /// Transfers all leaderships to other nodes. All listeners stay open, so clients learn the new
    /// leaders from this node.
    HandOver,
    /// Keeps the listeners open while clients still come to learn the new leaders.
    Linger,
    /// Closes the client listeners, and completes or gives up the requests in flight.
    DrainListeners,
    /// Refuses new jobs, and waits for the running ones.
    DrainJobs,
}

/// A message from a core to the supervisor. Most variants confirm an [`CoreCommand`].
pub(crate) enum CoreReport {
    /// The result of [`CoreCommand::Scan`].
    Scanned(Box<RecoveryScan>),
    Opened,
    JournalsRetired,
    /// Confirms [`CoreCommand::CheckStaleness`] or [`CoreCommand::LoseState`].
    StalenessChecked,
    Started,
    OriginReported,
    Serving,
    StopPrepared,
    /// The statistics that a serving core sends once per second, without a command.
    CoreStats(CoreId, Box<CoreStats>),
    Stopped,
    /// The command has failed.
    Failed(Error),
}

/// The counters and gauges of one core, for `/metrics` and `/ready`.
#[derive(Clone, Copy, Debug)]
pub struct CoreStats {
    pub broker: corelog_broker::BrokerStats,
    /// The sum over all Kafka listeners.
    pub kafka: corelog_front::ListenerCounters,
    /// The counters of the native listener. All zero if that protocol is off.
    pub native: corelog_front::ListenerCounters,
    /// The checks of batches that the core has exchanged with others, for all its listeners.
    pub lending: corelog_front::LendingCounters,
    /// The free bytes in the core's pool for request frames.
    pub frame_bytes_free: u64,
    /// Whether a replica has lost its state, and waits to get its records from another node.
    pub awaits_repair: bool,
}

/// A core's end of the supervisor's channels.
#[derive(Clone)]
pub(crate) struct SupervisorChannels {
    pub(crate) commands: flume::Receiver<CoreCommand>,
    pub(crate) reports: flume::Sender<CoreReport>,
    pub(crate) samples: SampleSender,
}

/// How far a core has started, with the resources that it owns at that point.
enum CoreStage {
    /// No log is open: before [`CoreCommand::Open`], after a failure, or after the stop.
    Idle,
    /// The log is open, and no replica runs yet.
    Opened(OpenedBroker, Option<PeerTransport>, RecoveryState),
    /// The replicas run, and the client listeners are not open yet.
    Started(Broker, Option<PeerTransport>),
    /// The client listeners are open.
    Serving(Broker, Option<PeerTransport>, CoreListeners),
}

/// The open client listeners of one core.
struct CoreListeners {
    /// One acceptor per configured Kafka listener.
    kafka: Vec<ClientListener>,
    /// The acceptor of the native protocol, unless that is off.
    native: Option<ClientListener>,
}

impl CoreListeners {
    /// Opens this core's Kafka and native listeners, which share one memory budget.
    async fn open(broker: &Broker, plan: &NodePlan, mesh: ListenerMeshEnd) -> Result<Self, Error> {
        let options = |kind, name: &str| corelog_front::ListenerOptions {
            tls: plan.tls.get(kind, name),
            sasl: plan.logins.for_listener(kind, name),
            node_logins: plan.logins.node_logins.clone(),
            ..plan.listener_options.clone()
        };
        let budget = ListenerBudget::new(&plan.listener_options).with_mesh(broker.runtime(), mesh);

        let mut listeners = Self { kafka: Vec::new(), native: None };
        for listener in &plan.kafka_listeners {
            let options = options(ListenerKind::Kafka, &listener.name);
            let status = plan.status.clone().map(|handler| Box::new(handler) as _);
            let acceptor = kafka::open(
                broker.clone(),
                &KAFKA_APIS,
                status,
                listener.clone(),
                options,
                budget.clone(),
            );
            let acceptor = acceptor.await;
            let acceptor =
                acceptor.with_context(|| format!("listen on {}", listener.bind_address))?;
            listeners.kafka.push(acceptor);
        }

        if let Some((addresses, advertised)) = &plan.native_listener {
            let listen = addresses[usize::from(broker.core().0)];
            let options = options(ListenerKind::Native, NATIVE_LISTENER_NAME);
            let acceptor =
                native::open(broker.clone(), listen, advertised.clone(), options, budget);
            let acceptor = acceptor.await.with_context(|| format!("listen on {listen}"))?;
            listeners.native = Some(acceptor);
        }

        Ok(listeners)
    }

    /// Collects the current statistics of the broker and of these listeners.
    fn stats(&self, broker: &Broker, awaits_repair: bool) -> CoreStats {
        let native = self.native.as_ref().map(ClientListener::counters);
        let lending = self.kafka.first().map(ClientListener::lending_counters);

        CoreStats {
            broker: broker.stats(),
            kafka: self
                .kafka
                .iter()
                .map(ClientListener::counters)
                .fold(ListenerCounters::default(), Add::add),
            native: native.unwrap_or_default(),
            lending: lending.unwrap_or_default(),
            // All listeners of a core share the pool.
            frame_bytes_free: self.kafka.first().map_or(0, ClientListener::free_frame_bytes),
            awaits_repair,
        }
    }

    /// Iterates over the Kafka listeners, then the native one.
    fn iter(&self) -> impl Iterator<Item = &ClientListener> {
        self.kafka.iter().chain(&self.native)
    }

    /// Stops accepting connections, and completes the requests in flight.
    async fn drain(&self) {
        join_all(self.iter().map(ClientListener::drain)).await;
    }
}

impl Clone for CoreListeners {
    fn clone(&self) -> Self {
        Self { kafka: self.kafka.clone(), native: self.native.clone() }
    }
}

/// Executes the supervisor's commands on this core until [`CoreCommand::Stop`].
pub(crate) async fn run_core(
    rt: Runtime,
    plan: Arc<NodePlan>,
    channels: SupervisorChannels,
    on_start: CoreStartHook,
    buckets: Rc<dyn BucketConnector>,
) {
    let mut stage = CoreStage::Idle;
    while let Ok(command) = channels.commands.recv_async().await {
        let is_stop = matches!(command, CoreCommand::Stop);
        let (next, report) =
            match execute_command(&rt, &plan, stage, command, &channels, &on_start, &buckets).await
            {
                Ok(transition) => transition,
                Err(error) => (CoreStage::Idle, CoreReport::Failed(error)),
            };
        stage = next;

        // The supervisor is gone only when the process ends.
        drop(channels.reports.send(report));
        if is_stop {
            return;
        }
    }
}

/// Executes one command, and returns the core's next stage with the reply to the supervisor.
async fn execute_command(
    rt: &Runtime,
    plan: &Arc<NodePlan>,
    stage: CoreStage,
    command: CoreCommand,
    channels: &SupervisorChannels,
    on_start: &CoreStartHook,
    buckets: &Rc<dyn BucketConnector>,
) -> Result<(CoreStage, CoreReport), Error> {
    match (command, stage) {
        (CoreCommand::Scan { journals }, stage) => {
            let on_progress = |bytes| {
                plan.recovered_bytes.fetch_add(bytes, Ordering::Relaxed);
            };
            let result =
                corelog_log::scan_with_progress(rt, &plan.data_dir, &journals, &on_progress).await;
            let scan = result.context("scan the journals")?;
            Ok((stage, CoreReport::Scanned(Box::new(scan))))
        }
        (CoreCommand::RetireJournals { keep }, stage) => {
            let retired = corelog_log::remove_retired_journals(rt, &plan.data_dir, &keep).await;
            retired.context("remove old journals")?;
            Ok((stage, CoreReport::JournalsRetired))
        }
        (CoreCommand::Open { share, recovery, mesh }, _) => {
            let transport = open_transport(rt, plan).await?;
            let peers = transport.as_ref();
            let setup = broker_setup(rt, plan, *share, recovery, mesh, peers, buckets);
            let opened = Broker::open(rt.clone(), setup).await;
            let opened = opened.context("open the log")?;

            Ok((CoreStage::Opened(opened, transport, recovery), CoreReport::Opened))
        }
        (command @ (CoreCommand::CheckStaleness | CoreCommand::LoseState), stage) => {
            handle_staleness_command(rt, plan, &stage, &command).await?;
            Ok((stage, CoreReport::StalenessChecked))
        }
        (CoreCommand::Start, CoreStage::Opened(opened, transport, recovery)) => {
            let broker = opened.start().await?;
            on_start(&broker, &[]);
            finish_start(rt, plan, &broker, transport.as_ref(), recovery).await?;
            Ok((CoreStage::Started(broker, transport), CoreReport::Started))
        }
        (CoreCommand::ReportOrigin(origin), CoreStage::Started(broker, transport)) => {
            report_origin(&broker, plan, origin).await?;
            Ok((CoreStage::Started(broker, transport), CoreReport::OriginReported))
        }
        (CoreCommand::Serve { mesh }, CoreStage::Started(broker, transport)) => {
            let listeners =
                start_serving(&broker, transport.as_ref(), plan, channels, mesh).await?;
            on_start(&broker, &Vec::from_iter(listeners.iter().cloned()));

            let stage = CoreStage::Serving(broker, transport, listeners);
            Ok((stage, CoreReport::Serving))
        }
        (CoreCommand::PrepareStop(step), stage) => {
            prepare_stop(step, &stage).await;
            Ok((stage, CoreReport::StopPrepared))
        }
        (CoreCommand::Stop, stage) => {
            stop_core(stage).await?;
            Ok((CoreStage::Idle, CoreReport::Stopped))
        }
        _ => Err("a core received a command that is invalid in its stage".into()),
    }
}

/// Executes [`CoreCommand::CheckStaleness`] or [`CoreCommand::LoseState`]. A node without peers
/// skips the check.
async fn handle_staleness_command(
    rt: &Runtime,
    plan: &NodePlan,
    stage: &CoreStage,
    command: &CoreCommand,
) -> Result<(), Error> {
    match (command, stage, &plan.transport_config) {
        (CoreCommand::LoseState, CoreStage::Opened(opened, ..), _) => {
            opened.mark_state_lost();
            plan.staleness.mark_forks(rt, opened).await;
        }
        (_, CoreStage::Opened(opened, Some(transport), _), Some(peers)) => {
            let (quorum, epoch) = plan.quorum(opened);
            peers.directories.set_members_epoch(epoch);
            check_staleness(rt, opened, transport, &plan.data_dir, quorum, &plan.staleness).await?;
        }
        _ => {}
    }
    Ok(())
}

/// Waits until the broker has the metadata and can serve. Core 0 also registers the node, and
/// starts the node-wide tasks.
async fn finish_start(
    rt: &Runtime,
    plan: &Arc<NodePlan>,
    broker: &Broker,
    transport: Option<&PeerTransport>,
    recovery: RecoveryState,
) -> Result<(), Error> {
    if let Some(transport) = transport {
        transport.attach(broker);
    }
    wait_until_ready(broker).await?;

    // The first start only counts as finished after this flush, because the next start relies on
    // what the log contains.
    let is_new_replacement = plan.is_replacement && !recovery.has_started_before;
    if (is_new_replacement || plan.staleness.is_stale()) && !broker.flush().await {
        return Err("the log could not be flushed".into());
    }

    if recovery.is_scan_incomplete {
        // In the background, because the flush waits while the disk is full.
        let task_broker = broker.clone();
        rt.spawn(async move { task_broker.end_incomplete_start().await });
    }

    if let Some(registry) = &plan.registry {
        registry.serve_lookups(broker);
    }

    if rt.core() == CoreId(0) {
        plan.findings.spawn_forwarder(broker);
        plan.enforcement.apply_cluster_setting(broker)?;
        if let Some(handler) = &plan.status {
            handler.attach(broker, &plan.listener_options.access, &plan.listener_options.ledger);
            corelog_front::report_audit_losses(broker, &plan.listener_options.access);
        }

        let registered = register_node(broker, plan).await;
        if registered.is_err() && is_removed_from_metadata(broker, plan) {
            // A removal is not a failure. Once the monitor has the member list, it records the
            // removal and stops the node.
            spawn_metadata_link_tasks(broker, &plan.metadata_link);
            rt.sleep(REMOVAL_WAIT_MAX).await;
        }
        registered?;

        spawn_machine_report(broker, plan);
        spawn_metadata_link_tasks(broker, &plan.metadata_link);
        plan.enforcement.start(broker, &plan.logins).await?;
        plan.logins.spawn_http_user_sync(broker, plan.listener_options.access.audit());
        if let Some(tasks) = &plan.security {
            tasks.spawn(broker);
        }

        match &plan.registry {
            Some(registry) => registry.attach(broker, &plan.listener_options.access),
            None => corelog_registry::report_registry_off(broker),
        }
    }

    Ok(())
}

/// Executes [`CoreCommand::ReportOrigin`].
async fn report_origin(
    broker: &Broker,
    plan: &NodePlan,
    origin: DirectoryOrigin,
) -> Result<(), Error> {
    let incarnation = plan.node.incarnation;
    if let DirectoryOrigin::Copy { mut members } = origin {
        // The peers have a later state, and the directory may be from before some of them joined.
        if plan.staleness.is_stale() {
            members = broker.image(|image| image.nodes().map(|node| node.incarnation).collect());
        }
        report_copy(broker, incarnation, &members).await?;
    }
    spawn_witness(broker, incarnation);
    Ok(())
}

/// Opens this core's listeners, and starts its statistics and samplers. Call it once all cores have
/// started their replicas.
async fn start_serving(
    broker: &Broker,
    transport: Option<&PeerTransport>,
    plan: &Arc<NodePlan>,
    channels: &SupervisorChannels,
    mesh: ListenerMeshEnd,
) -> Result<CoreListeners, Error> {
    if let Some(keeper) = transport.and_then(PeerTransport::age_keeper) {
        keeper.clear_outdated().await;
    }
    fence_on_split_brain(broker, plan);
    broker.compare_clocks().await;

    let listeners = CoreListeners::open(broker, plan, mesh).await?;
    publish_stats(broker, &listeners, channels).await;
    // All of a core's listeners share the meter.
    if let Some(acceptor) = listeners.kafka.first() {
        spawn_samplers(broker, acceptor.meter().clone(), &channels.samples);
    }
    Ok(listeners)
}

/// Opens this core's transport to other nodes. `None` if the node has no peer port.
async fn open_transport(rt: &Runtime, plan: &NodePlan) -> Result<Option<PeerTransport>, Error> {
    let Some(transport_plan) = &plan.transport_config else {
        return Ok(None);
    };

    let transport = PeerTransport::open(rt, transport_plan, plan.cluster, &plan.node).await;
    let listen = transport_plan.listen[usize::from(rt.core().0)];
    transport
        .map(Some)
        .with_context(|| format!("listen for other nodes on {listen}"))
        .hint("; see peers.listen")
}

/// Builds the arguments of [`Broker::open`] for this core.
fn broker_setup(
    rt: &Runtime,
    plan: &NodePlan,
    share: ScanShare,
    recovery: RecoveryState,
    mesh: MeshEndpoint,
    transport: Option<&PeerTransport>,
    buckets: &Rc<dyn BucketConnector>,
) -> BrokerSetup {
    BrokerSetup {
        node: plan.node.id,
        cores: plan.node.cores,
        seed: rt.random(),
        log: plan.log_options.clone(),
        share,
        mesh,
        peers: match transport {
            Some(transport) => Box::new(transport.clone()),
            None => Box::new(NoPeers),
        },
        local: Arc::clone(&plan.local_config),
        metadata_voters: plan.voters.clone(),
        metadata_learners: plan.learners.clone(),
        scan_incomplete: recovery.is_scan_incomplete,
        metadata_expected: recovery.has_started_before,
        // Only the first start counts: a replica created after it has made no promises from the
        // lost directory.
        is_replaced: plan.is_replacement && !recovery.has_started_before,
        lost_power: recovery.lost_power,
        has_crashed: recovery.has_crashed,
        is_copy: recovery.is_copy,
        tier: corelog_tier::TierSetup {
            connector: Rc::clone(buckets),
            options: plan.tier_options,
            throttles: Arc::clone(&plan.tier_throttles),
        },
    }
}

/// Spawns a task that makes this core reject writes while a rival cluster exists.
fn fence_on_split_brain(broker: &Broker, plan: &Arc<NodePlan>) {
    plan.split_brain.apply_to_broker(broker);

    let task_broker = broker.clone();
    let plan = Arc::clone(plan);
    broker.runtime().spawn(async move {
        loop {
            task_broker.runtime().sleep(SPLIT_BRAIN_POLL_INTERVAL).await;
            plan.split_brain.apply_to_broker(&task_broker);
        }
    });
}

/// Sends this core's statistics to the supervisor now, and then once per second. So no core has to
/// serve HTTP.
async fn publish_stats(broker: &Broker, listeners: &CoreListeners, channels: &SupervisorChannels) {
    let rt = broker.runtime();
    // Give consensus one turn to report which of the new replicas have lost their state.
    rt.yield_now().await;

    // A separate task polls for repairs, so that slow peers don't delay the statistics.
    let awaits_repair = Shared::new(broker.stats().recovering_replicas > 0);
    let task_broker = broker.clone();
    let latest = awaits_repair.clone();
    rt.spawn(async move {
        loop {
            let awaits_repair = task_broker.awaits_repair().await;
            latest.with(|latest| *latest = awaits_repair);
            task_broker.runtime().sleep(STATS_INTERVAL).await;
        }
    });

    let task_broker = broker.clone();
    let listeners = listeners.clone();
    let reports = channels.reports.clone();
    let publish = move || {
        let stats =
            listeners.stats(&task_broker, awaits_repair.with(|awaits_repair| *awaits_repair));
        let report = CoreReport::CoreStats(task_broker.core(), Box::new(stats));
        reports.send(report).is_ok()
    };

    let mut is_connected = publish();
    let clock = rt.clone();
    rt.spawn(async move {
        while is_connected {
            clock.sleep(STATS_INTERVAL).await;
            is_connected = publish();
        }
    });
}

/// Executes one step of a shutdown. Does nothing for the parts of the core that have not started.
async fn prepare_stop(step: ShutdownStep, stage: &CoreStage) {
    let (broker, listeners) = match stage {
        CoreStage::Idle | CoreStage::Opened(..) => return,
        CoreStage::Started(broker, _) => (broker, None),
        CoreStage::Serving(broker, _, listeners) => (broker, Some(listeners)),
    };
    match (step, listeners) {
        (ShutdownStep::HandOver, _) => broker.transfer_leaderships().await,
        (ShutdownStep::Linger, Some(open)) => corelog_front::linger(broker, &open.kafka).await,
        (ShutdownStep::DrainListeners, Some(open)) => open.drain().await,
        (ShutdownStep::Linger | ShutdownStep::DrainListeners, None) => {}
        (ShutdownStep::DrainJobs, _) => broker.drain().await,
    }
}

/// Closes the transport, and then the log.
async fn stop_core(stage: CoreStage) -> Result<(), Error> {
    let (CoreStage::Started(broker, transport) | CoreStage::Serving(broker, transport, _)) = stage
    else {
        return Ok(());
    };

    if let Some(transport) = transport {
        transport.close().await;
    }
    let closed = broker.close().await;
    closed.context("close the log")
}
