//! The main task of each core. It runs the supervisor's commands in order: scan, open, check for
//! staleness, start, serve, stop.
//!
//! The supervisor runs on the housekeeping thread. A core that fails reports its error, and the
//! supervisor then stops the process with that error.

use std::ops::Add;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use corelog_admin::KAFKA_APIS;
use corelog_base::CoreId;
use corelog_broker::{Broker, Lanes, NoPeers, Opened, Setup};
use corelog_front::{Budget, Counters, Door, kafka, native};
use corelog_log::{JournalId, Scan, Share};
use corelog_rt::{Runtime, Shared, join_all};

use crate::config::protocols::{ListenerKind, NATIVE};
use crate::cores::plan::Plan;
use crate::cores::registration::{is_delisted, register};
use crate::error::{Context, Error};
use crate::figures::{Samples, spawn_samplers};
use crate::host::machine::OnStart;
use crate::membership::metadata_link::run_on_core;
use crate::membership::staleness::compare;
use crate::membership::transport::Transport;

/// How long core 0 waits for the membership monitor to stop a node that was removed during startup.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(30);
/// How often a core sends its statistics to the supervisor.
const STATS_EVERY/*>STATS_INTERVAL*/: Duration = Duration::from_secs(1);
/// How often a core checks [`Plan::split_brain`].
const SPLIT_BRAIN_LOOK_EVERY/*>SPLIT_BRAIN_POLL_INTERVAL*/: Duration = Duration::from_millis(250);

/// The facts about previous runs that a core needs to open its log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scanned/*>RecoveryState*/ {
    /// Whether whole groups may be lost with a corrupt journal frame. See [`Scan::is_incomplete`].
    pub(crate) incomplete/*>is_scan_incomplete*/: bool,
    /// Whether the first start has finished, so that the log must contain metadata.
    pub(crate) is_known/*>has_started_before*/: bool,
    /// Whether the host has lost power, and not all replicas are repaired since.
    pub(crate) lost_power: bool,
}

/// A command from the supervisor to a core. The core replies with one [`Report`].
pub(crate) enum Order/*>CoreCommand*/ {
    /// Reads these journals to find what must be recovered.
    Scan {
        journals: Vec<JournalId>,
    },
    /// Opens the peer transport, and the log with this core's share of the scan.
    Open {
        share: Box<Share>,
        scanned/*>recovery*/: Scanned,
        /// This core's channels to the other cores.
        lanes/*>mesh*/: Lanes,
    },
    /// Deletes all journals except those in `keep`.
    Retire/*>RetireJournals*/ {
        keep: Vec<JournalId>,
    },
    /// Checks with the other nodes whether the data directory is a restored copy. Only for core 0.
    Compare/*>CheckStaleness*/,
    /// Marks all replicas as having lost their state, because the data directory is outdated.
    LoseState,
    /// Starts the replicas, and waits for the metadata.
    Start,
    /// Opens the client listeners.
    Serve,
    /// Transfers all leaderships to other nodes. All listeners stay open, so clients learn the new
    /// leaders from this node, and cores still respond to each other.
    HandOver,
    /// Keeps the listeners open while clients still come to learn the new leaders.
    Linger,
    /// Completes the requests in flight, and closes the log. Nothing acknowledged is lost.
    Stop,
}

/// A message from a core to the supervisor. Most variants confirm an [`Order`].
pub(crate) enum Report/*>CoreReport*/ {
    /// The result of [`Order::Scan`].
    Scanned(Box<Scan>),
    Opened,
    Retired/*>JournalsRetired*/,
    /// Confirms [`Order::Compare`] or [`Order::LoseState`].
    Compared/*>StalenessChecked*/,
    Started,
    Serving,
    HandedOver,
    /// Confirms [`Order::Linger`].
    Lingered,
    /// The statistics that a serving core sends once per second, without a command.
    CoreStats(CoreId, Box<CoreStats>),
    Stopped,
    /// The command has failed.
    Failed(Error),
}

/// The counters and gauges of one core, for `/metrics` and `/ready`.
#[derive(Clone, Copy, Debug)]
pub struct CoreStats {
    pub broker: corelog_broker::Stats,
    /// The sum over all Kafka listeners.
    pub kafka: corelog_front::Counters,
    /// The counters of the native listener. All zero if that protocol is off.
    pub native: corelog_front::Counters,
    /// The free bytes in the core's pool for request frames.
    pub frame_bytes_free: u64,
    /// Whether a replica has lost its state, and waits to get its records from another node.
    pub awaits_repair: bool,
}

/// A core's end of the supervisor's channels.
#[derive(Clone)]
pub(crate) struct Channels/*>SupervisorChannels*/ {
    pub(crate) orders/*>commands*/: flume::Receiver<Order>,
    pub(crate) reports: flume::Sender<Report>,
    pub(crate) samples: Samples,
}

/// How far a core has started, with the resources that it owns at that point.
enum Stage/*>CoreStage*/ {
    /// No log is open: before [`Order::Open`], after a failure, or after the stop.
    Idle,
    /// The log is open, and no replica runs yet.
    Opened(Opened, Option<Transport>, Scanned),
    /// The replicas run, and the client listeners are not open yet.
    Started(Broker, Option<Transport>),
    /// The client listeners are open.
    Serving(Broker, Option<Transport>, Listeners),
}

/// The open client listeners of one core.
struct Listeners/*>CoreListeners*/ {
    /// One acceptor per configured Kafka listener.
    kafka: Vec<Door>,
    /// The acceptor of the native protocol, unless that is off.
    native: Option<Door>,
}

impl Listeners {
    /// Opens this core's Kafka and native listeners, which share one memory budget.
    async fn open(broker: &Broker, plan: &Plan) -> Result<Self, Error> {
        let options = |kind, name: &str| corelog_front::Options {
            tls: plan.tls.of(kind, name),
            sasl: plan.logins.of(kind, name),
            node_logins: plan.logins.of_nodes.clone(),
            ..plan.door.clone()
        };
        let budget = Budget::new(&plan.door);
        let mut listeners = Self {
            kafka: Vec::new(),
            native: None,
        };
        for listener in &plan.listeners {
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
            let acceptor = acceptor.with_context(|| format!("listen on {}", listener.at))?;
            listeners.kafka.push(acceptor);
        }
        if let Some((listen, advertised)) = &plan.native {
            let listen = listen[usize::from(broker.core().0)];
            let options = options(ListenerKind::Native, NATIVE);
            let acceptor = native::open(broker.clone(), listen, advertised.clone(), options, budget);
            let acceptor = acceptor.await.with_context(|| format!("listen on {listen}"))?;
            listeners.native = Some(acceptor);
        }
        Ok(listeners)
    }

    /// Collects the current statistics of the broker and of these listeners.
    fn stats(&self, broker: &Broker, awaits_repair: bool) -> CoreStats {
        let native = self.native.as_ref().map(Door::counters);
        CoreStats {
            broker: broker.stats(),
            kafka: self
                .kafka
                .iter()
                .map(Door::counters)
                .fold(Counters::default(), Add::add),
            native: native.unwrap_or_default(),
            // All listeners of a core share the pool.
            frame_bytes_free: self.kafka.first().map_or(0, Door::free_frame_bytes),
            awaits_repair,
        }
    }

    /// Iterates over the Kafka listeners, then the native one.
    fn all/*>iter*/(&self) -> impl Iterator<Item = &Door> {
        self.kafka.iter().chain(&self.native)
    }

    /// Stops accepting connections, and completes the requests in flight.
    async fn drain(&self) {
        join_all(self.all().map(Door::drain)).await;
    }
}

impl Clone for Listeners {
    fn clone(&self) -> Self {
        Self {
            kafka: self.kafka.clone(),
            native: self.native.clone(),
        }
    }
}

/// Executes the supervisor's commands on this core until [`Order::Stop`].
pub(crate) async fn run/*>run_core*/(rt: Runtime, plan: Arc<Plan>, channels: Channels, on_start: OnStart) {
    let mut stage = Stage::Idle;
    while let Ok(command) = channels.orders.recv_async().await {
        let is_stop = matches!(command, Order::Stop);
        let (next, report) = match execute(&rt, &plan, stage, command, &channels, &on_start).await {
            Ok(transition) => transition,
            Err(error) => (Stage::Idle, Report::Failed(error)),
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
async fn execute/*>execute_command*/(
    rt: &Runtime,
    plan: &Arc<Plan>,
    stage: Stage,
    command: Order,
    channels: &Channels,
    on_start: &OnStart,
) -> Result<(Stage, Report), Error> {
    match (command, stage) {
        (Order::Scan { journals }, stage) => {
            let on_progress = |bytes| {
                plan.recovered_bytes.fetch_add(bytes, Ordering::Relaxed);
            };
            let result = corelog_log::scan_reporting(rt, &plan.dir, &journals, &on_progress).await;
            let scan = result.context("scan the journals")?;
            Ok((stage, Report::Scanned(Box::new(scan))))
        }
        (Order::Retire { keep }, stage) => {
            let retired = corelog_log::retire(rt, &plan.dir, &keep).await;
            retired.context("remove old journals")?;
            Ok((stage, Report::Retired))
        }
        (
            Order::Open {
                share,
                scanned: recovery,
                lanes: mesh,
            },
            _,
        ) => {
            let transport = transport(rt, plan).await?;
            let setup = setup(rt, plan, *share, recovery, mesh, transport.as_ref());
            let opened = Broker::open(rt.clone(), setup).await;
            let opened = opened.context("open the log")?;
            Ok((Stage::Opened(opened, transport, recovery), Report::Opened))
        }
        (command @ (Order::Compare | Order::LoseState), stage) => {
            check_age(rt, plan, &stage, &command).await?;
            Ok((stage, Report::Compared))
        }
        (Order::Start, Stage::Opened(opened, transport, recovery)) => {
            let broker = opened.start().await?;
            on_start(&broker, &[]);
            await_metadata(rt, plan, &broker, transport.as_ref(), recovery).await?;
            Ok((Stage::Started(broker, transport), Report::Started))
        }
        (Order::Serve, Stage::Started(broker, transport)) => {
            let listeners = serve(&broker, transport.as_ref(), plan, channels).await?;
            on_start(&broker, &Vec::from_iter(listeners.all().cloned()));
            Ok((
                Stage::Serving(broker, transport, listeners),
                Report::Serving,
            ))
        }
        (Order::HandOver, stage) => Ok((hand_over(stage).await, Report::HandedOver)),
        (Order::Linger, stage) => Ok((linger(stage).await, Report::Lingered)),
        (Order::Stop, stage) => {
            stop(stage).await?;
            Ok((Stage::Idle, Report::Stopped))
        }
        _ => Err("a core received a command that is invalid in its stage".into()),
    }
}

/// Executes [`Order::Compare`] or [`Order::LoseState`]. A node without peers skips the check.
async fn check_age/*>handle_staleness_command*/(rt: &Runtime, plan: &Plan, stage: &Stage, command: &Order) -> Result<(), Error> {
    match (command, stage, &plan.transport_plan) {
        (Order::LoseState, Stage::Opened(opened, ..), _) => {
            opened.lose_state();
            plan.staleness.mark_forks(rt, opened).await;
        }
        (_, Stage::Opened(opened, Some(transport), _), Some(peers)) => {
            let (quorum, epoch) = plan.quorum(opened);
            peers.directories.set_members_epoch(epoch);
            compare(rt, opened, transport, &plan.dir, quorum, &plan.staleness).await?;
        }
        _ => {}
    }
    Ok(())
}

/// Waits until the broker has the metadata and can serve. Core 0 also registers the node, and
/// starts the node-wide tasks.
async fn await_metadata/*>finish_start*/(
    rt: &Runtime,
    plan: &Arc<Plan>,
    broker: &Broker,
    transport: Option<&Transport>,
    recovery: Scanned,
) -> Result<(), Error> {
    if let Some(transport) = transport {
        transport.attach(broker);
    }
    broker.ready().await;
    // The first start only counts as finished after this flush, because the next start relies on
    // what the log contains.
    let is_new_replacement = plan.is_replaced && !recovery.is_known;
    if (is_new_replacement || plan.staleness.is_set()) && !broker.flush().await {
        return Err("the log could not be flushed".into());
    }
    if recovery.incomplete {
        // In the background, because the flush waits while the disk is full.
        let task_broker = broker.clone();
        rt.spawn(async move { task_broker.end_incomplete_start().await });
    }
    if rt.core() == CoreId(0) {
        plan.findings.forward(broker);
        plan.enforcement.follow(broker)?;
        if let Some(handler) = &plan.status {
            handler.attach(broker, &plan.door.access, &plan.door.ledger);
            corelog_front::report_audit_losses(broker, &plan.door.access);
        }
        let registered = register(broker, plan).await;
        if registered.is_err() && is_delisted(broker, plan) {
            // A removal is not a failure. Once the monitor has the member list, it records the
            // removal and stops the node.
            run_on_core(broker, &plan.core_end);
            rt.sleep(REMOVAL_WAIT_MAX).await;
        }
        registered?;
        run_on_core(broker, &plan.core_end);
        plan.enforcement.start(broker, &plan.logins).await?;
        plan.logins.run_on_core(broker, plan.door.access.audit());
        if let Some(tasks) = &plan.security {
            tasks.run_on_core(broker);
        }
    }
    Ok(())
}

/// Opens this core's listeners, and starts its statistics and samplers. Call it once all cores have
/// started their replicas.
async fn serve/*>start_serving*/(
    broker: &Broker,
    transport: Option<&Transport>,
    plan: &Arc<Plan>,
    channels: &Channels,
) -> Result<Listeners, Error> {
    if let Some(keeper) = transport.and_then(Transport::age_keeper) {
        keeper.hand_to_logs().await;
    }
    fence_on_split_brain(broker, plan);
    broker.compare_clocks().await;
    let listeners = Listeners::open(broker, plan).await?;
    publish_stats(broker, &listeners, channels).await;
    // All of a core's listeners share the meter.
    if let Some(acceptor) = listeners.kafka.first() {
        spawn_samplers(broker, acceptor.meter().clone(), &channels.samples);
    }
    Ok(listeners)
}

/// Opens this core's transport to other nodes. `None` if the node has no peer port.
async fn transport/*>open_transport*/(rt: &Runtime, plan: &Plan) -> Result<Option<Transport>, Error> {
    let Some(transport_plan) = &plan.transport_plan else {
        return Ok(None);
    };
    let transport = Transport::open(rt, transport_plan, plan.cluster, &plan.node).await;
    let listen = transport_plan.listen[usize::from(rt.core().0)];
    transport
        .map(Some)
        .with_context(|| format!("listen for other nodes on {listen}"))
        .hint("; see peers.listen")
}

/// Builds the arguments of [`Broker::open`] for this core.
fn setup/*>broker_setup*/(
    rt: &Runtime,
    plan: &Plan,
    share: Share,
    recovery: Scanned,
    mesh: Lanes,
    transport: Option<&Transport>,
) -> Setup {
    Setup {
        node: plan.node.id,
        cores: plan.node.cores,
        seed: rt.random(),
        log: plan.log.clone(),
        share,
        mesh,
        peers: match transport {
            Some(transport) => Box::new(transport.clone()),
            None => Box::new(NoPeers),
        },
        local: Arc::clone(&plan.local),
        metadata_voters: plan.voters.clone(),
        metadata_learners: plan.learners.clone(),
        scan_incomplete: recovery.incomplete,
        metadata_expected: recovery.is_known,
        // Only the first start counts: a replica created after it has made no promises from the
        // lost directory.
        is_replaced: plan.is_replaced && !recovery.is_known,
        lost_power: recovery.lost_power,
    }
}

/// Spawns a task that makes this core reject writes while a rival cluster exists.
fn fence_on_split_brain(broker: &Broker, plan: &Arc<Plan>) {
    plan.split_brain.apply(broker);
    let task_broker = broker.clone();
    let plan = Arc::clone(plan);
    broker.runtime().spawn(async move {
        loop {
            task_broker.runtime().sleep(SPLIT_BRAIN_LOOK_EVERY).await;
            plan.split_brain.apply(&task_broker);
        }
    });
}

/// Sends this core's statistics to the supervisor now, and then once per second. So no core has to
/// serve HTTP.
async fn publish_stats(broker: &Broker, listeners: &Listeners, channels: &Channels) {
    let rt = broker.runtime();
    // Give consensus one turn to report which of the new replicas have lost their state.
    rt.yield_now().await;
    // A separate task polls for repairs, so that slow peers don't delay the statistics.
    let awaits_repair = Shared::new(broker.stats().forgetful > 0);
    let task_broker = broker.clone();
    let latest = awaits_repair.clone();
    rt.spawn(async move {
        loop {
            let awaits_repair = task_broker.awaits_repair().await;
            latest.with(|latest| *latest = awaits_repair);
            task_broker.runtime().sleep(STATS_EVERY).await;
        }
    });
    let task_broker = broker.clone();
    let listeners = listeners.clone();
    let reports = channels.reports.clone();
    let publish = move || {
        let stats = listeners.stats(&task_broker, awaits_repair.with(|awaits_repair| *awaits_repair));
        let report = Report::CoreStats(task_broker.core(), Box::new(stats));
        reports.send(report).is_ok()
    };
    let mut is_connected = publish();
    let clock = rt.clone();
    rt.spawn(async move {
        while is_connected {
            clock.sleep(STATS_EVERY).await;
            is_connected = publish();
        }
    });
}

/// Transfers this core's leaderships to other nodes, if its replicas run.
async fn hand_over(stage: Stage) -> Stage {
    if let Stage::Started(broker, _) | Stage::Serving(broker, ..) = &stage {
        broker.hand_over().await;
    }
    stage
}

/// Keeps serving while clients still come to learn the new leaders.
async fn linger(stage: Stage) -> Stage {
    if let Stage::Serving(broker, _, listeners) = &stage {
        corelog_front::linger(broker, &listeners.kafka).await;
    }
    stage
}

/// Drains the listeners and the broker, then closes the transport and the log.
async fn stop/*>stop_core*/(stage: Stage) -> Result<(), Error> {
    let (broker, transport) = match stage {
        Stage::Idle | Stage::Opened(..) => return Ok(()),
        Stage::Started(broker, transport) => (broker, transport),
        Stage::Serving(broker, transport, listeners) => {
            listeners.drain().await;
            (broker, transport)
        }
    };
    broker.drain().await;
    if let Some(transport) = transport {
        transport.close().await;
    }
    let closed = broker.close().await;
    closed.context("close the log")
}
