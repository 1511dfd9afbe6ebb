//! What each core does, in the order in which the conductor asks: scan, open, compare, start, serve, stop.
//!
//! The conductor is the housekeeping thread. A core that fails says so and ends; the conductor
//! then stops the process with what it said.

use std::future::ready;
use std::net::SocketAddr;
use std::ops::Add;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use corelog_base::{CoreId, Member, NodeId, entropy};
use corelog_broker::{AdminReply, AdminRequest, Broker, Error, Lanes, NoPeers, Opened, Setup};
use corelog_cluster::{ClusterId, Local, Node};
use corelog_front::kafka::Listener;
use corelog_front::native::Address;
use corelog_front::{Budget, Counters, Door, kafka, native};
use corelog_log::{JournalId, Scan, Share};
use corelog_rt::{Runtime, Shared};
use futures_lite::future::{or, zip};

use crate::findings::Reporter;
use crate::outdated::{Outdated, compare};
use crate::roll::{Clerk, keep};
use crate::way::{Way, Ways};

/// How long the registration of this node may take at boot.
const REGISTER_WAIT_MAX: Duration = Duration::from_secs(30);
/// Between two tries in a cluster.
const REGISTER_EVERY: Duration = Duration::from_millis(200);
/// Between two reports of figures.
const FIGURES_EVERY: Duration = Duration::from_secs(1);
/// Between two looks at [`Plan::rival`].
const RIVAL_LOOK_EVERY: Duration = Duration::from_millis(250);

/// What all cores know.
pub(crate) struct Plan {
    pub(crate) dir: PathBuf,
    pub(crate) cluster: ClusterId,
    pub(crate) node: Node,
    /// The members that decide on the metadata.
    pub(crate) voters: Vec<Member>,
    /// All other members.
    pub(crate) learners: Vec<Member>,
    /// This data directory took the place of a lost one.
    pub(crate) is_replaced: bool,
    pub(crate) outdated: Outdated,
    /// None in a cluster of one that other nodes can't join.
    pub(crate) ways: Option<Ways>,
    pub(crate) clerk: Clerk,
    /// Why this node takes no writes: see [`crate::rival`].
    pub(crate) rival: OnceLock<String>,
    pub(crate) findings: Reporter,
    pub(crate) local: Arc<Local>,
    pub(crate) log: corelog_log::Options,
    pub(crate) door: corelog_front::Options,
    /// For Kafka's protocol; at least one.
    pub(crate) listeners: Vec<Listener>,
    /// Where each core listens for the native protocol, and what its clients are told; none if it
    /// is off.
    pub(crate) native: Option<(Vec<SocketAddr>, Address)>,
    /// Journal bytes that the start has read.
    pub(crate) recovered_bytes: AtomicU64,
    /// All of them are read: from now on the start may wait for other nodes.
    pub(crate) recovered: AtomicBool,
}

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

/// From the conductor to a core.
pub(crate) enum Order {
    Scan {
        journals: Vec<JournalId>,
    },
    Open {
        share: Share,
        scanned: Scanned,
        lanes: Lanes,
    },
    Retire {
        keep: Vec<JournalId>,
    },
    /// For core 0: finds out whether the data directory is a restored copy.
    Compare,
    Start,
    Serve,
    /// Other nodes take over what this one leads, while all its doors are open: clients hear from this node who
    /// leads now, and cores still answer each other.
    HandOver,
    /// Nothing acknowledged is lost; what is in flight is answered.
    Stop,
}

/// From a core to the conductor.
pub(crate) enum Report {
    Scanned(Box<Scan>),
    Opened,
    Retired,
    Compared,
    Started,
    Serving,
    HandedOver,
    Figures(CoreId, Box<Figures>),
    Stopped,
    Failed(String),
}

/// What a core has done, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    pub broker: corelog_broker::Stats,
    pub kafka: corelog_front::Counters,
    /// Zeros if the native protocol is off.
    pub native: corelog_front::Counters,
    /// Free bytes of the core's pool for frames.
    pub frame_bytes_free: u64,
    /// Some replica has lost its state, and is to get its records back from another node.
    pub awaits_repair: bool,
}

/// A core's end of the conductor's channels.
#[derive(Clone)]
pub(crate) struct Seat {
    pub(crate) orders: flume::Receiver<Order>,
    pub(crate) reports: flume::Sender<Report>,
}

/// How far a core has come.
enum Stage<R: Runtime> {
    Idle,
    Opened(Opened<R>, Option<Way<R>>, Scanned),
    Started(Broker<R>, Option<Way<R>>),
    Serving(Broker<R>, Option<Way<R>>, Doors<R>),
}

/// Of one core.
struct Doors<R: Runtime> {
    /// One for each listener.
    kafka: Vec<Door<R>>,
    native: Option<Door<R>>,
}

impl<R: Runtime> Doors<R> {
    async fn open(broker: &Broker<R>, plan: &Plan) -> Result<Self, String> {
        let options = || plan.door.clone();
        let budget = Budget::new(&plan.door);
        let mut doors = Self {
            kafka: Vec::new(),
            native: None,
        };
        for listener in &plan.listeners {
            let door = kafka::open(broker.clone(), listener.clone(), options(), budget.clone());
            let door = door.await;
            let door = door.map_err(|e| format!("listen on {}: {e}", listener.at))?;
            doors.kafka.push(door);
        }
        if let Some((listen, told)) = &plan.native {
            let listen = listen[usize::from(broker.core().0)];
            let door = native::open(broker.clone(), listen, told.clone(), options(), budget);
            let door = door.await.map_err(|e| format!("listen on {listen}: {e}"))?;
            doors.native = Some(door);
        }
        Ok(doors)
    }

    fn figures(&self, broker: &Broker<R>, awaits_repair: bool) -> Figures {
        let native = self.native.as_ref().map(Door::counters);
        Figures {
            broker: broker.stats(),
            kafka: self
                .kafka
                .iter()
                .map(Door::counters)
                .fold(Counters::default(), Add::add),
            native: native.unwrap_or_default(),
            // All of a core's doors share it.
            frame_bytes_free: self.kafka.first().map_or(0, Door::free_frame_bytes),
            awaits_repair,
        }
    }

    async fn drain(&self) {
        let none: Pin<Box<dyn Future<Output = ()> + '_>> = Box::pin(ready(()));
        let all = self
            .kafka
            .iter()
            .chain(&self.native)
            .fold(none, |all, door| {
                Box::pin(async {
                    zip(all, door.drain()).await;
                })
            });
        all.await;
    }
}

impl<R: Runtime> Clone for Doors<R> {
    fn clone(&self) -> Self {
        Self {
            kafka: self.kafka.clone(),
            native: self.native.clone(),
        }
    }
}

pub(crate) async fn run<R: Runtime>(rt: R, plan: Arc<Plan>, seat: Seat) {
    let mut stage = Stage::Idle;
    while let Ok(order) = seat.orders.recv_async().await {
        let stop = matches!(order, Order::Stop);
        let (next, report) = match obey(&rt, &plan, stage, order, &seat).await {
            Ok(done) => done,
            Err(why) => (Stage::Idle, Report::Failed(why)),
        };
        stage = next;
        // The conductor is gone only when the process ends.
        drop(seat.reports.send(report));
        if stop {
            return;
        }
    }
}

async fn obey<R: Runtime>(
    rt: &R,
    plan: &Arc<Plan>,
    stage: Stage<R>,
    order: Order,
    seat: &Seat,
) -> Result<(Stage<R>, Report), String> {
    match (order, stage) {
        (Order::Scan { journals }, stage) => {
            let read = |bytes| {
                plan.recovered_bytes.fetch_add(bytes, Ordering::Relaxed);
            };
            let scanned = corelog_log::scan_reporting(rt, &plan.dir, &journals, &read).await;
            let scan = scanned.map_err(|e| format!("scan the journals: {e}"))?;
            Ok((stage, Report::Scanned(Box::new(scan))))
        }
        (Order::Retire { keep }, stage) => {
            let retired = corelog_log::retire(rt, &plan.dir, &keep).await;
            retired.map_err(|e| format!("remove old journals: {e}"))?;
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
            let way = way(rt, plan).await?;
            let setup = setup(plan, share, scanned, lanes, way.as_ref());
            let opened = Broker::open(rt.clone(), setup).await;
            let opened = opened.map_err(|e| format!("open the log: {e}"))?;
            Ok((Stage::Opened(opened, way, scanned), Report::Opened))
        }
        (Order::Compare, stage) => {
            if let Stage::Opened(_, Some(way), _) = &stage {
                compare(rt, way, plan).await;
            }
            Ok((stage, Report::Compared))
        }
        (Order::Start, Stage::Opened(opened, way, scanned)) => {
            if plan.outdated.is_set() {
                opened.lose_state();
            }
            let broker = opened.start().await?;
            go_on(rt, plan, &broker, way.as_ref(), scanned).await?;
            Ok((Stage::Started(broker, way), Report::Started))
        }
        (Order::Serve, Stage::Started(broker, way)) => {
            let doors = serve(&broker, way.as_ref(), plan, seat).await?;
            Ok((Stage::Serving(broker, way, doors), Report::Serving))
        }
        (Order::HandOver, stage) => {
            if let Stage::Started(broker, _) | Stage::Serving(broker, ..) = &stage {
                broker.hand_over().await;
            }
            Ok((stage, Report::HandedOver))
        }
        (Order::Stop, stage) => {
            stop(stage).await?;
            Ok((Stage::Idle, Report::Stopped))
        }
        _ => Err("an order out of its turn".into()),
    }
}

/// Until the broker can serve.
async fn go_on<R: Runtime>(
    rt: &R,
    plan: &Arc<Plan>,
    broker: &Broker<R>,
    way: Option<&Way<R>>,
    scanned: Scanned,
) -> Result<(), String> {
    match way {
        Some(way) => {
            way.attach(broker);
            or(broker.ready(), way.meet()).await;
        }
        None => broker.ready().await,
    }
    // Only then the first start is finished: the next one goes by what the log has.
    let is_first = plan.is_replaced && !scanned.is_known;
    if (is_first || plan.outdated.is_set()) && !broker.flush().await {
        return Err("the log could not be flushed".to_owned());
    }
    if rt.core() == CoreId(0) {
        plan.findings.forward(broker);
        register(broker, plan).await?;
        keep(broker, plan);
    }
    Ok(())
}

/// All cores have started their replicas.
async fn serve<R: Runtime>(
    broker: &Broker<R>,
    way: Option<&Way<R>>,
    plan: &Arc<Plan>,
    seat: &Seat,
) -> Result<Doors<R>, String> {
    if let Some(keeper) = way.and_then(Way::age_keeper) {
        keeper.hand_to_logs().await;
    }
    heed_rival(broker, plan);
    let doors = Doors::open(broker, plan).await?;
    publish_figures(broker, &doors, seat).await;
    Ok(doors)
}

/// Opens the way to other nodes, if there are any.
async fn way<R: Runtime>(rt: &R, plan: &Plan) -> Result<Option<Way<R>>, String> {
    let Some(ways) = &plan.ways else {
        return Ok(None);
    };
    let way = Way::open(rt, ways, plan.cluster, &plan.node).await;
    let listen = ways.listen[usize::from(rt.core().0)];
    way.map(Some)
        .map_err(|e| format!("listen for other nodes on {listen}: {e}; see peers.listen"))
}

fn setup<R: Runtime>(
    plan: &Plan,
    share: Share,
    scanned: Scanned,
    lanes: Lanes,
    way: Option<&Way<R>>,
) -> Setup {
    Setup {
        node: plan.node.id,
        cores: plan.node.cores,
        seed: entropy(),
        log: plan.log.clone(),
        share,
        mesh: lanes,
        peers: match way {
            Some(way) => Box::new(way.clone()),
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

/// Writes who this node is into the metadata, if it is not there just so. Where others decide with this node,
/// their majority may be gone at any time, and comes back.
async fn register<R: Runtime>(broker: &Broker<R>, plan: &Plan) -> Result<(), String> {
    let request = AdminRequest::RegisterNode {
        cluster: plan.cluster,
        node: plan.node.clone(),
    };
    let is_alone = plan.voters.iter().all(|voter| voter.node == plan.node.id);
    let done = loop {
        match broker.admin(request.clone(), REGISTER_WAIT_MAX).await {
            Err(error @ (Error::TimedOut | Error::NotController { .. })) if !is_alone => {
                tracing::info!("register this node again: {error}");
                broker.runtime().sleep(REGISTER_EVERY).await;
            }
            done => break done,
        }
    };
    match done.map_err(|e| format!("register node {}: {e}", NodeId(plan.node.id.0)))? {
        AdminReply::Done(parts) => match parts.into_iter().find_map(Result::err) {
            Some(error) => Err(format!("register node {}: {error}", plan.node.id)),
            None => Ok(()),
        },
        _ => unreachable!("a registration is done or not"),
    }
}

/// Makes this core refuse writes, now or once the node has a rival.
fn heed_rival<R: Runtime>(broker: &Broker<R>, plan: &Arc<Plan>) {
    if let Some(why) = plan.rival.get() {
        return broker.refuse_writes(why);
    }
    let (core, plan) = (broker.clone(), Arc::clone(plan));
    broker.runtime().spawn(async move {
        loop {
            core.runtime().sleep(RIVAL_LOOK_EVERY).await;
            if let Some(why) = plan.rival.get() {
                return core.refuse_writes(why);
            }
        }
    });
}

/// Sends this core's figures to the conductor, at once and then once a second: no core ever serves HTTP.
async fn publish_figures<R: Runtime>(broker: &Broker<R>, doors: &Doors<R>, seat: &Seat) {
    let rt = broker.runtime();
    // Consensus has a turn to say which of the replicas that have just started have lost their state.
    rt.yield_now().await;
    // Other nodes may be slow to answer, and the figures don't wait for them.
    let awaits = Shared::new(broker.stats().forgetful > 0);
    let (core, known) = (broker.clone(), awaits.clone());
    rt.spawn(async move {
        loop {
            let awaits = core.awaits_repair().await;
            known.with(|known| *known = awaits);
            core.runtime().sleep(FIGURES_EVERY).await;
        }
    });
    let (core, doors, reports) = (broker.clone(), doors.clone(), seat.reports.clone());
    let publish = move || {
        let figures = doors.figures(&core, awaits.with(|awaits| *awaits));
        let report = Report::Figures(core.core(), Box::new(figures));
        reports.send(report).is_ok()
    };
    let mut is_heard = publish();
    let clock = rt.clone();
    rt.spawn(async move {
        while is_heard {
            clock.sleep(FIGURES_EVERY).await;
            is_heard = publish();
        }
    });
}

async fn stop<R: Runtime>(stage: Stage<R>) -> Result<(), String> {
    let (broker, way) = match stage {
        Stage::Idle | Stage::Opened(..) => return Ok(()),
        Stage::Started(broker, way) => (broker, way),
        Stage::Serving(broker, way, doors) => {
            doors.drain().await;
            (broker, way)
        }
    };
    broker.drain().await;
    if let Some(way) = way {
        way.close().await;
    }
    let closed = broker.close().await;
    closed.map_err(|e| format!("close the log: {e}"))
}
