//! The life of a node, on a real host or in the simulator: it finds its cluster, boots, serves and drains.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use corelog_admin::http::Board;
use corelog_broker::Subject;
use corelog_cluster::{Endpoint, Image, ListenerAddress, Node};
use corelog_front::kafka::Listener;
use corelog_front::native::Address;
use corelog_peers::Introduction;
use corelog_rt::{BoxFuture, Runtime, timeout};
use futures_lite::future::{or, pending};
use tokio::sync::{mpsc, watch};

use crate::certificates::Certificates;
use crate::config::broker_configs::local;
use crate::config::{PeerName, Settings};
use crate::cores::findings::Reporter;
use crate::cores::plan::Plan;
use crate::cores::startup_status::tell_status;
use crate::cores::supervisor::Supervisor;
use crate::data_dir::identity::{DirState, Identity, read_state};
use crate::data_dir::member::{Member, replicas};
use crate::data_dir::removal;
use crate::end::End;
use crate::error::Error;
use crate::host::checks::core_ports;
use crate::host::default_ports;
use crate::host::machine::Machine;
use crate::host::memory::Limits;
use crate::host::peer_address::{PeerAddress, Unplaced, by_default};
use crate::logins::{Enforcement, Logins};
use crate::membership::blank_members::{self, REPLACEMENT_WAITS};
use crate::membership::formation_driver::Waiting;
use crate::membership::metadata_link::{CoreEnd, MetadataLink};
use crate::membership::monitor::{Introductions, monitor};
use crate::membership::reclamation::Reclaim;
use crate::membership::rendezvous::Rendezvous;
use crate::membership::split_brain::SplitBrain;
use crate::membership::{bootstrap, discovery, duplicate, metadata_link};
use crate::process::Process;
use crate::security::start::{self as security, Starting};
use crate::service::attend_cores;
use crate::space;

/// A drain that takes longer ends the process all the same: what is acknowledged is on disk.
const DRAIN_MAX: Duration = Duration::from_secs(60);

/// A node that is about to start.
pub struct Server<'a> {
    /// Of the housekeeping thread.
    rt: &'a Runtime,
    machine: &'a dyn Machine,
    board: &'a Board,
    /// None in the simulator, which has no HTTP, no terminal, no service manager and no other programs.
    process: Option<&'a Process>,
}

impl<'a> Server<'a> {
    /// `board` gets what `/ready` says.
    pub fn new(rt: &'a Runtime, machine: &'a dyn Machine, board: &'a Board) -> Self {
        Self {
            rt,
            machine,
            board,
            process: None,
        }
    }

    pub(crate) fn in_process(rt: &'a Runtime, process: &'a Process) -> Self {
        Self {
            process: Some(process),
            ..Self::new(rt, process, process.board())
        }
    }

    /// Runs the node until it is asked to stop. The data directory exists, and no other process uses it.
    ///
    /// # Errors
    /// Why it has ended by itself, or what failed.
    pub fn run(self, mut settings: Settings) -> BoxFuture<'a, Result<(), End>> {
        Box::pin(async move {
            let mut ended = match self.unless_stopped(self.enter(&mut settings)).await {
                Ok(entered) => self.serve(&settings, entered).await,
                Err(end) => Err(end),
            };
            if let Err(End::Removed(words) | End::StaysRemoved(words)) = &mut ended {
                words.extend(removal::warning(self.rt, &settings.data).await);
            }
            ended
        })
    }

    /// What comes of this part of the start, unless a signal ends the node first. A full disk is waited out.
    async fn unless_stopped<O>(
        &self,
        part: impl Future<Output = Result<O, End>>,
    ) -> Result<O, End> {
        let stopped = async {
            self.machine.stop_signal().await;
            Err(End::Failed("stopped while starting".into()))
        };
        let part = async {
            match part.await {
                Err(End::Failed(error)) if error.is_disk_full() => {
                    Err(self.start_again(error).await)
                }
                done => done,
            }
        };
        or(part, stopped).await
    }

    /// A part of the start has met a full disk, and has not waited by itself. After a failed flush nobody knows what the
    /// disk holds, so this process becomes a new one, as after a kill. Returns only if that fails.
    async fn start_again(&self, cause: Error) -> End {
        space::pause(self.rt, self.board, &cause).await;
        let error = self.machine.restart().await;
        End::Failed(cause.hint(format!(
            ". The node could not start again by itself: {error}"
        )))
    }

    /// All that happens before a core runs.
    async fn enter(&self, settings: &mut Settings) -> Result<Entered, End> {
        let rt = self.rt;
        let resources = self.machine.resources();
        let cores = resources.cores;
        let limits = Limits::of(resources);
        let mut past = state_unless_removed(rt, settings).await?;
        let security = security::start(rt, settings, &mut past).await?;
        let names = bootstrap::names(settings, &past)?;
        let certificates = Certificates::load(settings)?;
        let logins = Logins::start(settings, self.board, self.machine.key_set()).await?;
        let own = self.locate(settings, &past, &names).await?;
        // A host that is too small is refused before a cluster is formed with it. The others' cores are a guess so far.
        limits.connections_max(
            settings,
            cores,
            &vec![cores; bootstrap::others(settings, &past)],
        )?;
        space::wait_for_first_start(rt, self.board, settings, cores).await?;
        if let Some(process) = self.process {
            process.probe_disk(settings).await?;
        }
        let (mut plan, link, identity, member) =
            self.join(settings, past, own.as_ref(), security).await?;
        certificates.watch(settings, plan.findings.clone()).await?;
        let others = cores_of_others(rt, settings, identity, &member, cores).await?;
        plan.logins = logins;
        plan.log.segment_files_max = resources.segment_files_max;
        plan.door.connections_max = limits.connections_max(settings, cores, &others)?;
        Ok(Entered {
            plan,
            link,
            identity,
            member,
            own,
        })
    }

    /// Finds this node's name, and takes its ports. None if no other node can reach it.
    async fn locate(
        &self,
        settings: &mut Settings,
        past: &DirState,
        names: &[PeerName],
    ) -> Result<Option<PeerAddress>, Error> {
        let rt = self.rt;
        let cores = self.machine.resources().cores;
        // A node that may wait for its place says so at `/ready`. Any other tells first of its ports for clients.
        if let Some(process) = self.process.filter(|_| discovery::seeks(past, names)) {
            process.open_http(rt, settings).await?;
        }
        let mut waiting = Waiting::new(rt, self.board);
        let own = loop {
            match discovery::locate(rt, settings, past, names, |why| waiting.say(why)).await {
                Err(Unplaced::Late(why)) => waiting.say(why),
                found => break found?,
            }
            if let Some(process) = self.process {
                process.open_http(rt, settings).await?;
            }
            rt.sleep(discovery::SEEK_EVERY).await;
        };
        if let Some(own) = &own {
            default_ports::move_native(settings, own.listen, cores);
        }
        settings.check()?;
        settings.check_found_peers_address(own.as_ref().map(|own| own.listen))?;
        let Some(process) = self.process else {
            return Ok(own.or_else(|| by_default(settings, cores)));
        };
        let own = process.hold_ports(rt, settings, own).await?;
        process.open_http(rt, settings).await?;
        Ok(own)
    }

    /// Waits until this node belongs to a cluster, and plans what its cores do there.
    async fn join(
        &self,
        settings: &Settings,
        past: DirState,
        own: Option<&PeerAddress>,
        security: Option<Starting>,
    ) -> Result<(Plan, MetadataLink, Identity, Member), Error> {
        let rt = self.rt;
        let board = self.board;
        let cores = self.machine.resources().cores;
        let entering = bootstrap::enter_cluster(rt, settings, past, own, cores, board);
        let (identity, mut member, security) = match security {
            Some(starting) => {
                let (identity, member) = or(entering, starting.until_refused()).await?;
                let security = starting.certify(settings, &member, own).await?;
                (identity, member, Some(security))
            }
            None => entering
                .await
                .map(|(identity, member)| (identity, member, None))?,
        };
        let (core_end, link) = metadata_link::open();
        let mut plan = plan(settings, identity, cores, core_end)?;
        if let Some(audit) = self.machine.audit_log() {
            plan.door.access = plan.door.access.with_audit(audit);
        }
        if self.process.is_some() {
            board.desk().open();
            plan.status = Some(board.desk());
        }
        plan.voters = replicas(&member.voters);
        plan.learners = replicas(&member.learners);
        plan.is_replaced = member.replaces;
        plan.node.incarnation = member.incarnation;
        if Reclaim::of(rt, &settings.data, identity, &member).await? != Reclaim::NotAsked {
            plan.staleness.set();
        }
        plan.split_brain = SplitBrain::load(rt, &settings.data, identity.cluster).await;
        if let Some(own) = own {
            plan.node.peers = Some(Endpoint {
                host: own.name.host.clone(),
                port: own.name.port,
            });
            let listen = core_ports(own.listen, cores)?;
            let transport_plan =
                bootstrap::transport_plan(rt, settings, identity, &mut member, own, listen).await;
            let known = (&link.member_list, &transport_plan.directories);
            plan.security = security.map(|one| one.enter((identity, &member), known, &plan.door));
            plan.transport_plan = Some(transport_plan);
        }
        Ok((plan, link, identity, member))
    }

    /// From the start of the cores to their end.
    async fn serve(&self, settings: &Settings, entered: Entered) -> Result<(), End> {
        let Entered {
            plan,
            link,
            identity,
            member,
            own,
        } = entered;
        let mut supervisor = Supervisor::start(self.rt, self.machine, plan)?;
        let plan = supervisor.plan();
        let introductions = Introductions::new();
        let context = plan.monitor_context();
        let found = introductions.sender.clone();
        let rendezvous = Rendezvous {
            settings,
            identity,
            member: &member,
            name: context.name.clone(),
        };
        let watching = monitor(
            self.rt,
            context,
            identity, member.clone(),
            link,
            introductions,
        );
        let watching = or(watching, self.watch_others(&plan));
        let mut watching = pin!(or(plan.staleness.restart(self.machine), watching));
        self.unless_stopped(self.boot(&mut supervisor, (rendezvous, found), &mut watching))
            .await?;
        if let Some(process) = self.process {
            process.announce(settings, &plan, own.as_ref());
        }
        self.machine.on_serving();
        let node = plan.node.id;
        let version = env!("CARGO_PKG_VERSION");
        tracing::info!(cluster = %plan.cluster, "node {node} has started: corelog {version}");
        let ended = tokio::select! {
            biased;
            end = watching => Err(end),
            () = self.machine.stop_signal() => Ok(()),
            error = attend_cores(self.rt, &mut supervisor, self.board, self.process) => Err(End::Failed(error)),
        };
        let drained = self.drain(&mut supervisor).await;
        plan.door.access.audit().flush();
        ended.and(drained.map_err(End::Failed))
    }

    /// Looks after rivals, and after members that wait with an empty disk. Never returns.
    async fn watch_others(&self, plan: &Plan) -> End {
        let report = |found| {
            plan.findings
                .put(REPLACEMENT_WAITS, Subject::Cluster, found)
        };
        let peers = plan.monitor_context().peers;
        let blank = blank_members::watch(self.rt, plan.node.id, peers, report);
        match or(plan.split_brain.keep(self.rt), blank).await {}
    }

    /// Until the cores serve. Meanwhile the node looks for the other members, and says what it waits for.
    async fn boot(
        &self,
        supervisor: &mut Supervisor<'_>,
        (rendezvous, found): (Rendezvous<'_>, mpsc::Sender<Introduction>),
        monitor: impl Future<Output = End>,
    ) -> Result<(), End> {
        let plan = supervisor.plan();
        let (waits, told) = watch::channel(None);
        tokio::select! {
            biased;
            end = monitor => return Err(end.at_start()),
            booted = supervisor.boot() => booted?,
            error = rendezvous.run(self.rt, &waits, found) => return Err(End::Failed(error)),
            // It ends only when the cores listen, so a client that it closes finds them at its next try.
            never = tell_status(self.rt, &plan, self.board, told) => match never {},
        }
        self.board.set_unready(supervisor.unready());
        Ok(())
    }

    /// Stops the cores.
    async fn drain(&self, supervisor: &mut Supervisor<'_>) -> Result<(), Error> {
        let node = supervisor.plan().node.id;
        tracing::info!("node {node} is stopping");
        self.board.set_unready(Some("stopping".into()));
        let interrupted = async {
            match self.process {
                Some(process) => process.stopping().await,
                None => pending().await,
            }
        };
        let drained = or(interrupted, timeout(self.rt, DRAIN_MAX, supervisor.stop())).await;
        drained.map_err(|_| format!("not drained within {DRAIN_MAX:?}"))??;
        tracing::info!("node {node} has stopped");
        Ok(())
    }
}

/// A member whose cores don't run yet.
struct Entered {
    plan: Plan,
    link: MetadataLink,
    identity: Identity,
    member: Member,
    own: Option<PeerAddress>,
}

/// How many cores each other member has. One that doesn't answer is taken to have as many as this node.
///
/// # Errors
/// Another process runs as this node.
async fn cores_of_others(
    rt: &Runtime,
    settings: &Settings,
    identity: Identity,
    member: &Member,
    cores: u16,
) -> Result<Vec<u16>, Error> {
    let Some(others @ 1..) = member.all().count().checked_sub(1) else {
        return Ok(Vec::new());
    };
    let answers = duplicate::check(rt, identity, member, &settings.credentials()).await?;
    let known = answers.iter().map(|says| says.cores);
    Ok(known.chain(std::iter::repeat(cores)).take(others).collect())
}

async fn state_unless_removed(rt: &Runtime, settings: &Settings) -> Result<DirState, End> {
    match read_state(rt, &settings.data, settings.node_id).await? {
        DirState::Member(identity, _) if removal::is_noted(rt, &settings.data, identity).await => {
            Err(End::StaysRemoved(removal::words(identity)))
        }
        past => Ok(past),
    }
}

fn plan(
    settings: &Settings,
    identity: Identity,
    cores: u16,
    core_end: CoreEnd,
) -> Result<Plan, Error> {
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
        status: None,
        enforcement: Enforcement::new(settings, &door.access),
        dir: settings.data.clone(),
        cluster: identity.cluster,
        voters: Vec::new(),
        learners: Vec::new(),
        is_replaced: false,
        transport_plan: None,
        core_end,
        security: None,
        split_brain: SplitBrain::default(),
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
            #[cfg(debug_assertions)]
            versions: crate::planted::levels(),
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
fn native(settings: &Settings, cores: u16) -> Result<Option<(Vec<SocketAddr>, Address)>, Error> {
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
