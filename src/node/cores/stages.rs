//! What each core does, in the order in which the supervisor asks: scan, open, compare, start, serve, stop.
//!
//! The supervisor is the housekeeping thread. A core that fails says so and ends; the supervisor
//! then stops the process with what it said.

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

/// How long the monitor may take to end a node that was removed while it started.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(30);
/// Between two reports of statistics.
const STATS_EVERY: Duration = Duration::from_secs(1);
/// Between two looks at [`Plan::split_brain`].
const SPLIT_BRAIN_LOOK_EVERY: Duration = Duration::from_millis(250);

/// What a start has found of the ones before it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scanned {
    /// `Scan::is_incomplete`.
    pub(crate) incomplete: bool,
    /// The first start came to its end, so there is metadata.
    pub(crate) is_known: bool,
    /// `Power::was_lost`.
    pub(crate) lost_power: bool,
}

/// From the supervisor to a core.
pub(crate) enum Order {
    Scan {
        journals: Vec<JournalId>,
    },
    Open {
        share: Box<Share>,
        scanned: Scanned,
        lanes: Lanes,
    },
    Retire {
        keep: Vec<JournalId>,
    },
    /// For core 0: finds out whether the data directory is a restored copy.
    Compare,
    /// It is one.
    LoseState,
    Start,
    Serve,
    /// Other nodes take over what this one leads, while all its listeners are open: clients hear from this node who
    /// leads now, and cores still answer each other.
    HandOver,
    /// The listeners stay open while clients still come to hear that.
    Linger,
    /// Nothing acknowledged is lost; what is in flight is answered.
    Stop,
}

/// From a core to the supervisor.
pub(crate) enum Report {
    Scanned(Box<Scan>),
    Opened,
    Retired,
    Compared,
    Started,
    Serving,
    HandedOver,
    Lingered,
    CoreStats(CoreId, Box<CoreStats>),
    Stopped,
    Failed(Error),
}

/// What a core has done, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct CoreStats {
    pub broker: corelog_broker::Stats,
    pub kafka: corelog_front::Counters,
    /// Zeros if the native protocol is off.
    pub native: corelog_front::Counters,
    /// Free bytes of the core's pool for frames.
    pub frame_bytes_free: u64,
    /// Some replica has lost its state, and is to get its records back from another node.
    pub awaits_repair: bool,
}

/// A core's end of the supervisor's channels.
#[derive(Clone)]
pub(crate) struct Channels {
    pub(crate) orders: flume::Receiver<Order>,
    pub(crate) reports: flume::Sender<Report>,
    pub(crate) samples: Samples,
}

/// How far a core has come.
enum Stage {
    Idle,
    Opened(Opened, Option<Transport>, Scanned),
    Started(Broker, Option<Transport>),
    Serving(Broker, Option<Transport>, Listeners),
}

/// Of one core.
struct Listeners {
    /// One for each listener.
    kafka: Vec<Door>,
    native: Option<Door>,
}

impl Listeners {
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
            let status = plan.status.clone().map(|desk| Box::new(desk) as _);
            let door = kafka::open(
                broker.clone(),
                &KAFKA_APIS,
                status,
                listener.clone(),
                options,
                budget.clone(),
            );
            let door = door.await;
            let door = door.with_context(|| format!("listen on {}", listener.at))?;
            listeners.kafka.push(door);
        }
        if let Some((listen, told)) = &plan.native {
            let listen = listen[usize::from(broker.core().0)];
            let options = options(ListenerKind::Native, NATIVE);
            let door = native::open(broker.clone(), listen, told.clone(), options, budget);
            let door = door.await.with_context(|| format!("listen on {listen}"))?;
            listeners.native = Some(door);
        }
        Ok(listeners)
    }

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
            // All of a core's listeners share it.
            frame_bytes_free: self.kafka.first().map_or(0, Door::free_frame_bytes),
            awaits_repair,
        }
    }

    fn all(&self) -> impl Iterator<Item = &Door> {
        self.kafka.iter().chain(&self.native)
    }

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

pub(crate) async fn run(rt: Runtime, plan: Arc<Plan>, channels: Channels, on_start: OnStart) {
    let mut stage = Stage::Idle;
    while let Ok(order) = channels.orders.recv_async().await {
        let stop = matches!(order, Order::Stop);
        let (next, report) = match execute(&rt, &plan, stage, order, &channels, &on_start).await {
            Ok(done) => done,
            Err(error) => (Stage::Idle, Report::Failed(error)),
        };
        stage = next;
        // The supervisor is gone only when the process ends.
        drop(channels.reports.send(report));
        if stop {
            return;
        }
    }
}

async fn execute(
    rt: &Runtime,
    plan: &Arc<Plan>,
    stage: Stage,
    order: Order,
    channels: &Channels,
    on_start: &OnStart,
) -> Result<(Stage, Report), Error> {
    match (order, stage) {
        (Order::Scan { journals }, stage) => {
            let read = |bytes| {
                plan.recovered_bytes.fetch_add(bytes, Ordering::Relaxed);
            };
            let scanned = corelog_log::scan_reporting(rt, &plan.dir, &journals, &read).await;
            let scan = scanned.context("scan the journals")?;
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
                scanned,
                lanes,
            },
            _,
        ) => {
            let transport = transport(rt, plan).await?;
            let setup = setup(rt, plan, *share, scanned, lanes, transport.as_ref());
            let opened = Broker::open(rt.clone(), setup).await;
            let opened = opened.context("open the log")?;
            Ok((Stage::Opened(opened, transport, scanned), Report::Opened))
        }
        (order @ (Order::Compare | Order::LoseState), stage) => {
            check_age(rt, plan, &stage, &order).await?;
            Ok((stage, Report::Compared))
        }
        (Order::Start, Stage::Opened(opened, transport, scanned)) => {
            let broker = opened.start().await?;
            on_start(&broker, &[]);
            await_metadata(rt, plan, &broker, transport.as_ref(), scanned).await?;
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
        _ => Err("a core got an order that does not fit its stage".into()),
    }
}

async fn check_age(rt: &Runtime, plan: &Plan, stage: &Stage, order: &Order) -> Result<(), Error> {
    match (order, stage, &plan.transport_plan) {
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

/// Until the broker can serve.
async fn await_metadata(
    rt: &Runtime,
    plan: &Arc<Plan>,
    broker: &Broker,
    transport: Option<&Transport>,
    scanned: Scanned,
) -> Result<(), Error> {
    if let Some(transport) = transport {
        transport.attach(broker);
    }
    broker.ready().await;
    // Only then the first start is finished: the next one goes by what the log has.
    let is_first = plan.is_replaced && !scanned.is_known;
    if (is_first || plan.staleness.is_set()) && !broker.flush().await {
        return Err("the log could not be flushed".into());
    }
    if scanned.incomplete {
        // In the background, because the flush waits while the disk is full.
        let core = broker.clone();
        rt.spawn(async move { core.end_incomplete_start().await });
    }
    if rt.core() == CoreId(0) {
        plan.findings.forward(broker);
        plan.enforcement.follow(broker)?;
        if let Some(desk) = &plan.status {
            desk.attach(broker, &plan.door.access, &plan.door.ledger);
            corelog_front::report_audit_losses(broker, &plan.door.access);
        }
        let registered = register(broker, plan).await;
        if registered.is_err() && is_delisted(broker, plan) {
            // A removal is no failure. Once the monitor has the members, it notes the removal and ends the node.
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

/// All cores have started their replicas.
async fn serve(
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
    if let Some(door) = listeners.kafka.first() {
        spawn_samplers(broker, door.meter().clone(), &channels.samples);
    }
    Ok(listeners)
}

/// Opens the transport to other nodes, if there are any.
async fn transport(rt: &Runtime, plan: &Plan) -> Result<Option<Transport>, Error> {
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

fn setup(
    rt: &Runtime,
    plan: &Plan,
    share: Share,
    scanned: Scanned,
    lanes: Lanes,
    transport: Option<&Transport>,
) -> Setup {
    Setup {
        node: plan.node.id,
        cores: plan.node.cores,
        seed: rt.random(),
        log: plan.log.clone(),
        share,
        mesh: lanes,
        peers: match transport {
            Some(transport) => Box::new(transport.clone()),
            None => Box::new(NoPeers),
        },
        local: Arc::clone(&plan.local),
        metadata_voters: plan.voters.clone(),
        metadata_learners: plan.learners.clone(),
        scan_incomplete: scanned.incomplete,
        metadata_expected: scanned.is_known,
        // A replica that has come since the first start was finished has promised nothing before.
        is_replaced: plan.is_replaced && !scanned.is_known,
        lost_power: scanned.lost_power,
    }
}

/// Makes this core refuse writes while the node has a rival.
fn fence_on_split_brain(broker: &Broker, plan: &Arc<Plan>) {
    plan.split_brain.apply(broker);
    let core = broker.clone();
    let plan = Arc::clone(plan);
    broker.runtime().spawn(async move {
        loop {
            core.runtime().sleep(SPLIT_BRAIN_LOOK_EVERY).await;
            plan.split_brain.apply(&core);
        }
    });
}

/// Sends this core's statistics to the supervisor, at once and then once a second: no core ever serves HTTP.
async fn publish_stats(broker: &Broker, listeners: &Listeners, channels: &Channels) {
    let rt = broker.runtime();
    // Consensus has a turn to say which of the replicas that have just started have lost their state.
    rt.yield_now().await;
    // Other nodes may be slow to answer, and the statistics don't wait for them.
    let awaits = Shared::new(broker.stats().forgetful > 0);
    let core = broker.clone();
    let known = awaits.clone();
    rt.spawn(async move {
        loop {
            let awaits = core.awaits_repair().await;
            known.with(|known| *known = awaits);
            core.runtime().sleep(STATS_EVERY).await;
        }
    });
    let core = broker.clone();
    let listeners = listeners.clone();
    let reports = channels.reports.clone();
    let publish = move || {
        let stats = listeners.stats(&core, awaits.with(|awaits| *awaits));
        let report = Report::CoreStats(core.core(), Box::new(stats));
        reports.send(report).is_ok()
    };
    let mut is_heard = publish();
    let clock = rt.clone();
    rt.spawn(async move {
        while is_heard {
            clock.sleep(STATS_EVERY).await;
            is_heard = publish();
        }
    });
}

async fn hand_over(stage: Stage) -> Stage {
    if let Stage::Started(broker, _) | Stage::Serving(broker, ..) = &stage {
        broker.hand_over().await;
    }
    stage
}

async fn linger(stage: Stage) -> Stage {
    if let Stage::Serving(broker, _, listeners) = &stage {
        corelog_front::linger(broker, &listeners.kafka).await;
    }
    stage
}

async fn stop(stage: Stage) -> Result<(), Error> {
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
