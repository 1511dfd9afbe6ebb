//! `corelog serve`: checks, boot, service, drain.

use std::future::pending;
use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use corelog_broker::{Finding, FindingKind, Subject};
use corelog_cluster::{Endpoint, Image, ListenerAddress, Node};
use corelog_front::http::{self, Board};
use corelog_front::kafka::Listener;
use corelog_front::native::Address;
use corelog_rt::{CommitMode, HeldPort, RuntimeKind};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch as channel;
use tokio::task::JoinHandle;

use crate::Settings;
use crate::checks::{
    check_host, check_space, core_ports, hold_if_free, hold_ports, place_cores, segment_files_max,
    wait_for_http_port,
};
use crate::conduct::Conductor;
use crate::cores::Plan;
use crate::disk::on_disk;
use crate::end::End;
use crate::facts::local;
use crate::findings::Reporter;
use crate::foreign::check_owner;
use crate::founding::{Waiting, look_for_others};
use crate::identity::{Identity, Past, lock, past};
use crate::latency::Hold;
use crate::member::{Member, replicas};
use crate::memory::Limits;
use crate::metrics::render;
use crate::outdated::Outdated;
use crate::own::{Own, by_default};
use crate::reclaim::Reclaim;
use crate::recovery::Recovery;
use crate::roll::{Clerk, Desk};
use crate::watch::watch;
use crate::watchdog::Watchdog;
use crate::{among, belong, notify, removal, rival, roll};

const CORE_STUCK: FindingKind = FindingKind::problem("core_stuck");

/// How often figures and heartbeats are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A drain that takes longer ends the process all the same: what is acknowledged is on disk.
const DRAIN_MAX: Duration = Duration::from_secs(60);
/// How long memory that was freed is kept for the next who needs some.
const FREED_MEMORY_KEPT: Duration = Duration::from_secs(10);

/// Runs a broker until SIGTERM or SIGINT. A second signal ends the process at once.
///
/// # Errors
/// Why it has ended by itself, or what failed.
pub fn serve(settings: &Settings) -> Result<(), End> {
    settings.check()?;
    tell_panics();
    corelog_rt::keep_freed_memory(FREED_MEMORY_KEPT);
    check_owner(&settings.data)?;
    let descriptors = check_host(settings)?;
    // Only the end of the process gives the lock back, because a write may still hang on another thread.
    let _lock = ManuallyDrop::new(lock(&settings.data)?);
    let _latency = Hold::take(settings.latency)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|e| format!("start the housekeeping thread: {e}"))?;
    let served = runtime.block_on(run(settings.clone(), descriptors));
    // A start that was stopped may leave work on files behind. Nobody waits for its end.
    runtime.shutdown_background();
    served
}

/// Where nothing unwinds, a panic ends the process before anybody else could say so.
fn tell_panics() {
    if cfg!(panic = "abort") {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            print(panic);
            let thread = std::thread::current();
            let name = thread.name().unwrap_or("without a name");
            tracing::error!(thread = name, "a panic ends the process");
        }));
    }
}

async fn run(mut settings: Settings, descriptors: u64) -> Result<(), End> {
    let started = Instant::now();
    let mut signals = Signals::new()?;
    tokio::spawn(notify::ready_in_time());
    let (cpus, cores) = cpus(&settings)?;
    let past = past_unless_removed(&settings)?;
    let names = belong::names(&settings, &past)?;
    let board = Arc::new(Board::new());
    // A node that may wait for its place says so at `/ready`. Any other tells first of its ports for clients.
    let early = match among::seeks(&past, &names) {
        true => Some(open_http(&settings, &board).await?),
        false => None,
    };
    let mut waiting = Waiting::new(&board);
    let placed = among::place(&mut settings, &past, &names, |why| waiting.say(why));
    let own = signals.unless(placed).await??;
    let others = belong::others(&settings, &past);
    settings.check()?;
    let settings = &settings;
    let (own, _ports) = hold_all(settings, own, cores).await?;
    let door = match early {
        Some(door) => door,
        None => open_http(settings, &board).await?,
    };
    let connections_max = Limits::of_host(descriptors).connections_max(settings, cores, others)?;
    let copy = settings.clone();
    let looked = on_disk(move || look_at_disk(&copy, cores));
    let options = signals.unless(looked).await??;
    let joined = join(settings, past, own.as_ref(), cores, &board);
    let (mut plan, desk, identity, member) = signals.unless(joined).await??;
    plan.log.segment_files_max = segment_files_max(descriptors, cores);
    plan.door.connections_max = connections_max;
    let mut conductor = Conductor::start(plan, settings.runtime, &cpus, options)?;
    let (waits, told) = channel::channel(None);
    let recovery = Recovery::start(conductor.plan(), Arc::clone(&board), told);
    let secret = settings.secret();
    let mut watching = pin!(watch(conductor.plan(), identity, member.clone(), desk));
    let booted = async {
        tokio::select! {
            booted = conductor.boot() => booted.map_err(End::Failed),
            why = look_for_others(identity, &member, &secret, &waits) => Err(End::Failed(why)),
            end = &mut watching => Err(end.at_start()),
        }
    };
    signals.unless(booted).await??;
    // Not before the cores listen: a client that is closed now finds them at its next try.
    recovery.end();
    board.set_unready(conductor.unready());
    let _ = greet(settings, &conductor.plan(), own.as_ref(), started.elapsed());
    notify::ready();
    let ended = tokio::select! {
        ended = serve_until(&mut signals, &mut conductor, &board) => ended.map_err(End::Failed),
        end = watching => Err(end),
    };
    let drained = drain(&mut signals, &mut conductor, &board).await;
    door.abort();
    ended.and(drained.map_err(End::Failed))
}

/// The CPU of each core, and how many cores there are.
fn cpus(settings: &Settings) -> Result<(Vec<Option<usize>>, u16), String> {
    let allowed = corelog_rt::allowed_cpus();
    let cpus = place_cores(&settings.cores, &allowed, corelog_rt::cpus_in_time())?;
    let cores = u16::try_from(cpus.len()).map_err(|_| "more cores than can be counted")?;
    Ok((cpus, cores))
}

fn past_unless_removed(settings: &Settings) -> Result<Past, End> {
    match past(&settings.data, settings.node_id)? {
        Past::Member(identity, _) if removal::is_noted(&settings.data, identity) => {
            Err(End::StaysRemoved(removal::words(identity)))
        }
        past => Ok(past),
    }
}

/// Stops the cores. A signal ends the process at once.
async fn drain(
    signals: &mut Signals,
    conductor: &mut Conductor,
    board: &Board,
) -> Result<(), String> {
    board.set_unready(Some("stopping".into()));
    let drained = tokio::select! {
        drained = tokio::time::timeout(DRAIN_MAX, conductor.stop()) => drained,
        () = signals.next() => std::process::exit(1),
    };
    drained.map_err(|_| format!("not drained within {DRAIN_MAX:?}"))?
}

/// Takes all ports for this process. A node that nobody has told to listen for others does so where it can.
async fn hold_all(
    settings: &Settings,
    own: Option<Own>,
    cores: u16,
) -> Result<(Option<Own>, Vec<HeldPort>), String> {
    let asked = Instant::now();
    let listen = own.as_ref().map(|own| own.listen);
    let mut ports = hold_ports(settings, listen, cores).await?;
    let (None, Some(default)) = (&own, by_default(settings)) else {
        return Ok((own, ports));
    };
    let held = hold_if_free(settings, default, cores, asked.elapsed()).await;
    let own = held.map(|(own, held)| {
        ports.extend(held);
        own
    });
    Ok((own, ports))
}

/// Answers HTTP until it is aborted.
async fn open_http(settings: &Settings, board: &Arc<Board>) -> Result<JoinHandle<()>, String> {
    wait_for_http_port(settings).await?;
    let listener = http::listen(settings.http_listen).await;
    let listener = listener.map_err(|e| format!("listen on {}: {e}", settings.http_listen))?;
    let (board, wait) = (Arc::clone(board), settings.http_wait);
    Ok(tokio::spawn(async move {
        http::serve(listener, board, wait).await;
    }))
}

/// Waits until this node belongs to a cluster, and plans what its cores do there.
async fn join(
    settings: &Settings,
    past: Past,
    own: Option<&Own>,
    cores: u16,
    board: &Board,
) -> Result<(Plan, Desk, Identity, Member), String> {
    let (identity, mut member) = belong::belong(settings, past, own, cores, board).await?;
    let (clerk, desk) = roll::open();
    let mut plan = plan(settings, identity, cores, clerk)?;
    plan.voters = replicas(&member.voters);
    plan.learners = replicas(&member.learners);
    plan.is_replaced = member.replaces;
    plan.node.incarnation = member.incarnation;
    if Reclaim::of(&settings.data, identity, &member).await? != Reclaim::NotAsked {
        plan.outdated.set();
    }
    if let Some(why) = rival::noted(&settings.data).await {
        tracing::error!("{why}");
        plan.rival = why.into();
    }
    if let Some(own) = own {
        plan.node.peers = Some(Endpoint {
            host: own.name.host.clone(),
            port: own.name.port,
        });
        let listen = core_ports(own.listen, cores)?;
        let ways = belong::ways(settings, identity, &mut member, own, listen).await?;
        plan.ways = Some(ways);
    }
    Ok((plan, desk, identity, member))
}

/// Until a signal (Ok), or until a core fails.
async fn serve_until(
    signals: &mut Signals,
    conductor: &mut Conductor,
    board: &Board,
) -> Result<(), String> {
    let mut watchdog = Watchdog::new(conductor.heartbeats(), Instant::now());
    let mut looks = tokio::time::interval(LOOK_EVERY);
    loop {
        tokio::select! {
            () = signals.next() => return Ok(()),
            report = conductor.next() => return report.map(|_| ()),
            _ = looks.tick() => {
                let alive = watchdog.look(Instant::now());
                let stuck = alive.iter().position(|alive| !alive);
                let why = stuck.map(|core| format!("core {core} makes no progress"));
                let finding = why.clone().map(Finding::new);
                conductor.plan().findings.put(CORE_STUCK, Subject::Node, finding);
                board.set_unready(why.or_else(|| conductor.unready()));
                board.set_metrics(render(conductor.figures(), &alive));
            }
        }
    }
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

impl Signals {
    fn new() -> Result<Self, String> {
        let hear = |kind| signal(kind).map_err(|e| format!("hear signals: {e}"));
        Ok(Self {
            terminate: hear(SignalKind::terminate())?,
            interrupt: hear(SignalKind::interrupt())?,
            hang_up: hear(SignalKind::hangup())?,
        })
    }

    /// What comes of this part of the start, unless a signal ends the broker first.
    async fn unless<O>(&mut self, part: impl Future<Output = O>) -> Result<O, String> {
        tokio::select! {
            done = part => Ok(done),
            () = self.next() => Err("stopped while starting".into()),
        }
    }

    /// A signal that ends the broker. SIGHUP is none: it comes from terminals that close, and from
    /// people who want settings to be read again. Cancel-safe.
    async fn next(&mut self) {
        let heard = loop {
            tokio::select! {
                heard = self.terminate.recv() => break heard,
                heard = self.interrupt.recv() => break heard,
                Some(()) = self.hang_up.recv() => {
                    tracing::info!("SIGHUP changes nothing: settings are read at the start");
                }
            }
        };
        if heard.is_none() {
            pending::<()>().await;
        }
    }
}

/// How the cores are to run on this disk, if it has room for a first start.
fn look_at_disk(settings: &Settings, cores: u16) -> Result<corelog_rt::Options, String> {
    if !settings.data.join("placement").exists() {
        let space = corelog_rt::space(&settings.data);
        let space = space.map_err(|e| format!("look at the free space: {e}"))?;
        check_space(settings, cores, space.free_bytes)?;
    }
    Ok(corelog_rt::Options {
        spin: settings.spin,
        commit: commit_mode(settings)?,
    })
}

/// What the disk is faster with. It is found once and kept beside the data; removing the file
/// repeats the measurement.
fn commit_mode(settings: &Settings) -> Result<CommitMode, String> {
    if settings.runtime == RuntimeKind::Glommio {
        return Ok(CommitMode::default());
    }
    let path = settings.data.join("commit-mode");
    match std::fs::read_to_string(&path).as_deref().map(str::trim) {
        Ok("linked") => return Ok(CommitMode::LinkedFlush),
        Ok("dsync") => return Ok(CommitMode::Dsync),
        _ => {}
    }
    let found = corelog_rt::ring::probe_commit(&settings.data);
    let found = found.map_err(|e| format!("measure {}: {e}", settings.data.display()))?;
    let text = match found {
        CommitMode::LinkedFlush => "linked\n",
        CommitMode::Dsync => "dsync\n",
    };
    std::fs::write(&path, text).map_err(|e| format!("write {}: {e}", path.display()))?;
    Ok(found)
}

fn plan(settings: &Settings, identity: Identity, cores: u16, clerk: Clerk) -> Result<Plan, String> {
    let local = local(settings, identity.node, cores)?;
    let resolved = Image::new(Arc::clone(&local));
    let broker = resolved.broker_settings();
    let listeners = settings.listeners()?;
    let first = listeners.first().ok_or("no listener for clients")?;
    let (host, port) = (first.host.clone(), first.port);
    let mut log = settings.log.clone();
    log.dir = settings.data.clone();
    let door = corelog_front::Options {
        request_bytes_max: broker.request_bytes_max,
        idle_max: broker.connection_idle_max,
        memory_bytes: settings.request_memory(),
        connections_max: settings.connections_max,
        frame_wait: settings.request_wait,
        send_wait: settings.response_wait,
    };
    let native = match settings.native_listen()? {
        Some(listen) => {
            let told = Address {
                host: settings.native_host(listen),
                port: listen.port(),
            };
            Some((core_ports(listen, cores)?, told))
        }
        None => None,
    };
    Ok(Plan {
        dir: settings.data.clone(),
        cluster: identity.cluster,
        voters: Vec::new(),
        learners: Vec::new(),
        is_replaced: false,
        ways: None,
        clerk,
        rival: OnceLock::new(),
        outdated: Outdated::default(),
        findings: Reporter::new(),
        node: Node {
            id: identity.node,
            host,
            port,
            // A single listener is everybody's. Several are told apart by their names, the first one too.
            listeners: match listeners.len() {
                1 => Vec::new(),
                _ => listeners.iter().map(address_of).collect(),
            },
            cores,
            rack: settings.rack.clone(),
            native: native.as_ref().map(|(_, told)| Endpoint {
                host: told.host.clone(),
                port: told.port,
            }),
            ..Node::default()
        },
        local,
        log,
        door,
        listeners,
        native,
        recovered_bytes: AtomicU64::new(0),
        recovered: AtomicBool::new(false),
    })
}

/// As the other nodes tell it to their clients.
fn address_of(listener: &Listener) -> ListenerAddress {
    ListenerAddress {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
    }
}

/// What people see who start a broker. Nobody may listen, and the broker serves all the same.
fn greet(settings: &Settings, plan: &Plan, own: Option<&Own>, took: Duration) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let (node, cluster, cores) = (plan.node.id, plan.cluster, plan.node.cores);
    writeln!(
        out,
        "corelog {} is ready after {} ms",
        env!("CARGO_PKG_VERSION"),
        took.as_millis()
    )?;
    writeln!(
        out,
        "  node        {node} of cluster {cluster}, {cores} cores, {}",
        match settings.runtime {
            RuntimeKind::Ring => "ring runtime",
            RuntimeKind::Glommio => "glommio runtime",
        }
    )?;
    writeln!(out, "  data        {}", settings.data.display())?;
    for listener in &plan.listeners {
        let name = match plan.listeners.len() {
            1 => String::new(),
            _ => format!("{}: ", listener.name),
        };
        writeln!(
            out,
            "  kafka       {name}{} (clients are told {}:{})",
            listener.at, listener.host, listener.port
        )?;
    }
    if let Ok(Some(listen)) = settings.native_listen() {
        let last = listen.port().saturating_add(cores - 1);
        let told = settings.native_host(listen);
        writeln!(
            out,
            "  native      {listen} to {last}, a port a core (clients are told {told})"
        )?;
    }
    if let Some(Own { name, listen }) = own {
        let last = listen.port().saturating_add(cores - 1);
        writeln!(
            out,
            "  peers       {listen} to {last}, a port a core (other nodes are told {name})"
        )?;
    }
    writeln!(
        out,
        "  http        {} (/live /ready /metrics)",
        settings.http_listen
    )?;
    writeln!(out, "  durability  {}", durability(settings))?;
    if let Some(first) = plan.listeners.first() {
        let told = format!("{}:{}", first.host, first.port);
        writeln!(out, "Try: echo hello | corelog produce greetings -b {told}")?;
    }
    out.flush()
}

/// What a flush is worth here.
fn durability(settings: &Settings) -> &'static str {
    if corelog_rt::is_memory(&settings.data).unwrap_or(false) {
        "NONE: the data directory is in memory (tmpfs), and is gone when the host stops"
    } else {
        "disk: flushed before acknowledged (a topic may choose written or memory)"
    }
}
