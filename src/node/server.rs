//! `corelog serve`: checks, boot, service, drain.

use std::mem::ManuallyDrop;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use corelog_cluster::{Endpoint, Image, ListenerAddress, Node};
use corelog_front::http::{self, Board};
use corelog_front::kafka::Listener;
use corelog_front::native::Address;
use corelog_peers::Introduction;
use corelog_rt::HeldPort;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::banner::print_banner;
use crate::certificates::Certificates;
use crate::config::Settings;
use crate::config::broker_configs::local;
use crate::config::listeners::HostPort;
use crate::config::protocols::{HTTP, ListenerKind};
use crate::cores::findings::Reporter;
use crate::cores::plan::Plan;
use crate::cores::startup_status::StartupStatus;
use crate::cores::supervisor::Supervisor;
use crate::data_dir::blocking::on_disk;
use crate::data_dir::foreign::check_owner;
use crate::data_dir::identity::{DirState, Identity, lock, read_state};
use crate::data_dir::member::{Member, replicas};
use crate::data_dir::removal;
use crate::end::End;
use crate::host::checks::{
    check_host, check_space, core_ports, hold_if_free, hold_ports, place_cores, segment_files_max,
    wait_for_http_port,
};
use crate::host::default_ports;
use crate::host::latency::LatencyHold;
use crate::host::memory::Limits;
use crate::host::panics::tell_panics;
use crate::host::peer_address::{PeerAddress, by_default};
use crate::host::runtime::{commit_mode, with_runtime};
use crate::host::signals::Signals;
use crate::host::systemd::Systemd;
use crate::logins::Logins;
use crate::membership::formation_driver::Waiting;
use crate::membership::metadata_link::{CoreEnd, MetadataLink};
use crate::membership::monitor::{Introductions, monitor};
use crate::membership::reclamation::Reclaim;
use crate::membership::rendezvous::Rendezvous;
use crate::membership::{bootstrap, discovery, duplicate, metadata_link, split_brain};
use crate::metrics_listener::open_metrics;
use crate::security::start::{self as security, Security};
use crate::service::serve_until;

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
    corelog_logging::configure(settings.log_level, settings.log_format);
    tell_panics();
    corelog_rt::keep_freed_memory(FREED_MEMORY_KEPT);
    check_owner(&settings.data)?;
    let settings = &with_runtime(settings)?;
    let descriptors = check_host(settings)?;
    // Only the end of the process gives the lock back, because a write may still hang on another thread.
    let _lock = ManuallyDrop::new(lock(&settings.data)?);
    let _latency = LatencyHold::take(settings.latency)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|e| format!("start the housekeeping thread: {e}"))?;
    let served = runtime.block_on(run(settings.clone(), descriptors));
    if let Err(End::Removed(_) | End::StaysRemoved(_)) = served {
        runtime.block_on(security::leave(settings));
    }
    // A start that was stopped may leave work on files behind. Nobody waits for its end.
    runtime.shutdown_background();
    corelog_logging::flush_repeats();
    served
}

async fn run(mut settings: Settings, descriptors: u64) -> Result<(), End> {
    let started = Instant::now();
    let mut signals = Signals::new()?;
    let systemd = Systemd::start();
    let (cpus, cores) = cpus(&settings)?;
    let mut past = state_unless_removed(&settings)?;
    let security = security::start(&mut settings, &mut past);
    let security = signals.unless(security).await??;
    let names = bootstrap::names(&settings, &past)?;
    let certificates = Certificates::load(&mut settings)?;
    let (logins, board) = Logins::start(&settings).await?;
    systemd.show(&board);
    // A node that may wait for its place says so at `/ready`. Any other tells first of its ports for clients.
    let early = match discovery::seeks(&past, &names) {
        true => Some(open_http(&settings, &board).await?),
        false => None,
    };
    let mut waiting = Waiting::new(&board);
    let placed = discovery::locate(&mut settings, &past, &names, |why| waiting.say(why));
    let own = signals.unless(placed).await??;
    if let Some(own) = &own {
        default_ports::move_native(&mut settings, own.listen, cores);
    }
    settings.check()?;
    let settings = &settings;
    let (own, _ports) = hold_all(settings, own, cores).await?;
    let door = match early {
        Some(door) => door,
        None => open_http(settings, &board).await?,
    };
    let limits = limits(settings, &past, descriptors, cores)?;
    let copy = settings.clone();
    let looked = on_disk(move || look_at_disk(&copy, cores));
    let options = signals.unless(looked).await??;
    let joined = join(settings, past, own.as_ref(), cores, &board, security);
    let (mut plan, link, identity, member) = signals.unless(joined).await??;
    certificates.watch(settings, plan.findings.clone()).await?;
    let others = cores_of_others(settings, identity, &member, cores);
    let others = signals.unless(others).await??;
    plan.logins = logins;
    plan.log.segment_files_max = segment_files_max(descriptors, cores);
    plan.door.connections_max = limits.connections_max(settings, cores, &others)?;
    let mut supervisor = Supervisor::start(plan, settings.runtime(), &cpus, options)?;
    let (plan, introductions) = (supervisor.plan(), Introductions::new());
    let (context, found) = (plan.monitor_context(), introductions.sender.clone());
    let rendezvous = Rendezvous {
        settings,
        identity,
        member: &member,
        name: context.name.clone(),
    };
    let mut watching = pin!(monitor(
        context,
        (identity, member.clone()),
        link,
        introductions
    ));
    let booted = boot(&mut supervisor, &board, (rendezvous, found), &mut watching);
    signals.unless(booted).await??;
    announce(settings, &plan, own.as_ref(), started.elapsed(), &systemd);
    let ended = tokio::select! {
        ended = serve_until(&mut signals, &mut supervisor, &board, &systemd) => ended.map_err(End::Failed),
        end = watching => Err(end),
    };
    let drained = drain(&mut signals, &mut supervisor, &board, &systemd).await;
    door.abort();
    plan.door.access.audit().flush();
    ended.and(drained.map_err(End::Failed))
}

/// Refuses a host that is too small before a cluster is formed with this node. The others' cores are a guess so far.
fn limits(
    settings: &Settings,
    past: &DirState,
    descriptors: u64,
    cores: u16,
) -> Result<Limits, String> {
    let limits = Limits::of_host(descriptors);
    let guessed = vec![cores; bootstrap::others(settings, past)];
    limits.connections_max(settings, cores, &guessed)?;
    Ok(limits)
}

/// Tells the terminal, the log and systemd that clients are served.
fn announce(
    settings: &Settings,
    plan: &Plan,
    own: Option<&PeerAddress>,
    took: Duration,
    systemd: &Systemd,
) {
    let _ = print_banner(settings, plan, own, took);
    let (node, version) = (plan.node.id, env!("CARGO_PKG_VERSION"));
    tracing::info!(cluster = %plan.cluster, "node {node} has started: corelog {version}");
    let address = HostPort::of(plan.node.host.clone(), plan.node.port);
    systemd.ready(format!("node {node} serves clients at {address}"));
}

/// Until the cores serve. Meanwhile the node looks for the other members, and says what it waits for.
async fn boot(
    supervisor: &mut Supervisor,
    board: &Arc<Board>,
    (rendezvous, found): (Rendezvous<'_>, mpsc::Sender<Introduction>),
    monitor: impl Future<Output = End>,
) -> Result<(), End> {
    let (waits, told) = watch::channel(None);
    let status = StartupStatus::start(supervisor.plan(), Arc::clone(board), told);
    tokio::select! {
        booted = supervisor.boot() => booted?,
        why = rendezvous.run(&waits, found) => return Err(End::Failed(why)),
        end = monitor => return Err(end.at_start()),
    }
    // Not before the cores listen: a client that is closed now finds them at its next try.
    status.end().await;
    board.set_unready(supervisor.unready());
    Ok(())
}

/// How many cores each other member has. One that doesn't answer is taken to have as many as this node.
///
/// # Errors
/// Another process runs as this node.
async fn cores_of_others(
    settings: &Settings,
    identity: Identity,
    member: &Member,
    cores: u16,
) -> Result<Vec<u16>, String> {
    let Some(others @ 1..) = member.all().count().checked_sub(1) else {
        return Ok(Vec::new());
    };
    let answers = duplicate::check(identity, member, &settings.credentials()).await?;
    let known = answers.iter().map(|says| says.cores);
    Ok(known.chain(std::iter::repeat(cores)).take(others).collect())
}

/// The CPU of each core, and how many cores there are.
fn cpus(settings: &Settings) -> Result<(Vec<Option<usize>>, u16), String> {
    let allowed = corelog_rt::allowed_cpus();
    let cpus = place_cores(&settings.cores, &allowed, corelog_rt::cpus_in_time())?;
    let cores = u16::try_from(cpus.len()).map_err(|_| "more cores than can be counted")?;
    Ok((cpus, cores))
}

fn state_unless_removed(settings: &Settings) -> Result<DirState, End> {
    match read_state(&settings.data, settings.node_id)? {
        DirState::Member(identity, _) if removal::is_noted(&settings.data, identity) => {
            Err(End::StaysRemoved(removal::words(identity)))
        }
        past => Ok(past),
    }
}

/// Stops the cores. A signal ends the process at once.
async fn drain(
    signals: &mut Signals,
    supervisor: &mut Supervisor,
    board: &Board,
    systemd: &Systemd,
) -> Result<(), String> {
    let node = supervisor.plan().node.id;
    tracing::info!("node {node} is stopping");
    board.set_unready(Some("stopping".into()));
    systemd.stopping();
    let drained = tokio::select! {
        drained = tokio::time::timeout(DRAIN_MAX, supervisor.stop()) => drained,
        () = signals.next() => std::process::exit(1),
    };
    drained.map_err(|_| format!("not drained within {DRAIN_MAX:?}"))??;
    tracing::info!("node {node} has stopped");
    Ok(())
}

/// Takes all ports for this process. A node that nobody has told to listen for others does so where it can.
async fn hold_all(
    settings: &Settings,
    own: Option<PeerAddress>,
    cores: u16,
) -> Result<(Option<PeerAddress>, Vec<HeldPort>), String> {
    let asked = Instant::now();
    let listen = own.as_ref().map(|own| own.listen);
    settings.check_found_peers_address(listen)?;
    let mut ports = hold_ports(settings, listen, cores).await?;
    let (None, Some(default)) = (&own, by_default(settings, cores)) else {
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
    open_metrics(settings, board).await?;
    let (board, wait) = (Arc::clone(board), settings.http_wait);
    let tls = settings.tls_listeners()?.of(ListenerKind::Http, HTTP);
    Ok(tokio::spawn(async move {
        http::serve(http::Port { listener, tls }, board, wait).await;
    }))
}

/// Waits until this node belongs to a cluster, and plans what its cores do there.
async fn join(
    settings: &Settings,
    past: DirState,
    own: Option<&PeerAddress>,
    cores: u16,
    board: &Board,
    security: Option<Security>,
) -> Result<(Plan, MetadataLink, Identity, Member), String> {
    let (identity, mut member) =
        bootstrap::enter_cluster(settings, past, own, cores, board).await?;
    if let Some(security) = &security {
        security.certify(settings, &member, own).await?;
    }
    let (core_end, link) = metadata_link::open();
    let mut plan = plan(settings, identity, cores, core_end)?;
    board.desk().open(identity.node, board.figures());
    plan.door.desk = Some(board.desk());
    plan.voters = replicas(&member.voters);
    plan.learners = replicas(&member.learners);
    plan.is_replaced = member.replaces;
    plan.node.incarnation = member.incarnation;
    if Reclaim::of(&settings.data, identity, &member).await? != Reclaim::NotAsked {
        plan.staleness.set();
    }
    if let Some(why) = split_brain::noted(&settings.data).await {
        tracing::error!("{why}");
        plan.split_brain = why.into();
    }
    if let Some(own) = own {
        plan.node.peers = Some(Endpoint {
            host: own.name.host.clone(),
            port: own.name.port,
        });
        let listen = core_ports(own.listen, cores)?;
        let transport_plan =
            bootstrap::transport_plan(settings, identity, &mut member, own, listen).await;
        let known = (&link.member_list, &transport_plan.directories);
        plan.anonymous_acls = security.map(|one| one.enter((identity, &member), known, &plan.door));
        plan.transport_plan = Some(transport_plan);
    }
    Ok((plan, link, identity, member))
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

fn plan(
    settings: &Settings,
    identity: Identity,
    cores: u16,
    core_end: CoreEnd,
) -> Result<Plan, String> {
    let local = local(settings, identity.node, cores)?;
    let resolved = Image::new(Arc::clone(&local));
    let broker = resolved.broker_settings();
    let listeners = settings.listeners()?;
    let first = listeners.first().ok_or("no listener for clients")?;
    let mut log = settings.log.clone();
    log.dir = settings.data.clone();
    let door = corelog_front::Options {
        access: settings.access()?,
        request_bytes_max: broker.request_bytes_max,
        idle_max: broker.connection_idle_max,
        memory_bytes: settings.request_memory(),
        connections_max: settings.connections_max,
        frame_wait: settings.request_wait,
        send_wait: settings.response_wait,
        ..corelog_front::Options::default()
    };
    let native = native(settings, cores)?;
    Ok(Plan {
        dir: settings.data.clone(),
        cluster: identity.cluster,
        voters: Vec::new(),
        learners: Vec::new(),
        is_replaced: false,
        transport_plan: None,
        core_end,
        anonymous_acls: None,
        split_brain: OnceLock::new(),
        staleness: Arc::default(),
        findings: Reporter::new(),
        node: Node {
            id: identity.node,
            host: first.host.clone(),
            port: first.port,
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
        tls: settings.tls_listeners()?,
        logins: Logins::default(),
        listeners,
        native,
        recovered_bytes: AtomicU64::new(0),
        recovered: AtomicBool::new(false),
    })
}

/// See [`Plan::native`].
fn native(settings: &Settings, cores: u16) -> Result<Option<(Vec<SocketAddr>, Address)>, String> {
    let Some(listen) = settings.native_listen()? else {
        return Ok(None);
    };
    let told = Address {
        host: settings.native_host(listen),
        port: listen.port(),
    };
    Ok(Some((core_ports(listen, cores)?, told)))
}

/// As the other nodes tell it to their clients.
fn address_of(listener: &Listener) -> ListenerAddress {
    ListenerAddress {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
    }
}
