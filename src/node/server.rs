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

/// How long a graceful shutdown may take. After that the process exits anyway, because acknowledged
/// records are on disk.
const DRAIN_MAX/*>DRAIN_TIMEOUT*/: Duration = Duration::from_secs(60);

/// Runs one node from startup to shutdown, on a real host or in the simulator.
pub struct Server<'a> {
    /// The runtime of the housekeeping thread.
    rt: &'a Runtime,
    machine: &'a dyn Machine,
    /// The readiness and status that the HTTP listener serves.
    board/*>http_state*/: &'a Board,
    /// The real host. `None` in the simulator, which has no HTTP, terminal, service manager or
    /// other programs.
    process: Option<&'a Process>,
}

impl<'a> Server<'a> {
    /// Creates a node without the parts of a real host. It reports its readiness to `http_state`.
    pub fn new(rt: &'a Runtime, machine: &'a dyn Machine, http_state: &'a Board) -> Self {
        Self {
            rt,
            machine,
            board: http_state,
            process: None,
        }
    }

    /// Creates a node that runs on a real host.
    pub(crate) fn in_process/*>on_host*/(rt: &'a Runtime, process: &'a Process) -> Self {
        Self {
            process: Some(process),
            ..Self::new(rt, process, process.board())
        }
    }

    /// Runs the node until it receives a stop signal. The data directory must exist, and no other
    /// process may use it.
    ///
    /// # Errors
    /// If the node fails, or is removed from its cluster.
    pub fn run(self, mut settings: Settings) -> BoxFuture<'a, Result<(), End>> {
        Box::pin(async move {
            let mut result = match self.unless_stopped(self.enter(&mut settings)).await {
                Ok(prepared) => self.serve(&settings, prepared).await,
                Err(reason) => Err(reason),
            };
            if let Err(End::Removed(message) | End::StaysRemoved(message)) = &mut result {
                message.extend(removal::warning(self.rt, &settings.data).await);
            }
            result
        })
    }

    /// Runs a phase of startup, and fails if a stop signal arrives first. If the phase finds the
    /// disk full, the process restarts after a pause.
    async fn unless_stopped/*>run_startup_phase*/<O>(
        &self,
        phase: impl Future<Output = Result<O, End>>,
    ) -> Result<O, End> {
        let stopped = async {
            self.machine.stop_signal().await;
            Err(End::Failed("stopped while starting".into()))
        };
        let phase = async {
            match phase.await {
                Err(End::Failed(error)) if error.is_disk_full() => {
                    Err(self.start_again(error).await)
                }
                result => result,
            }
        };
        or(phase, stopped).await
    }

    /// Pauses, then replaces this process with a new one, because the contents of the disk are
    /// unknown after a failed flush. Returns only if the restart fails.
    async fn start_again/*>restart_after_disk_full*/(&self, cause: Error) -> End {
        space::pause(self.rt, self.board, &cause).await;
        let error = self.machine.restart().await;
        End::Failed(cause.hint(format!(
            ". The node could not start again by itself: {error}"
        )))
    }

    /// Does all that precedes the start of the cores: security, addresses, checks of the host, and
    /// joining the cluster.
    async fn enter/*>prepare*/(&self, settings: &mut Settings) -> Result<Entered, End> {
        let rt = self.rt;
        let resources = self.machine.resources();
        let cores = resources.cores;
        let limits = Limits::of(resources);
        let mut dir_state = state_unless_removed(rt, settings).await?;
        let security = security::start(rt, settings, &mut dir_state).await?;
        let names = bootstrap::names(settings, &dir_state)?;
        let certificates = Certificates::load(settings)?;
        let logins = Logins::start(settings, self.board, self.machine.key_set()).await?;
        let peer_address = self.locate(settings, &dir_state, &names).await?;
        // Reject a host that is too small before a cluster is formed with it. The peers' core
        // counts are only a guess so far.
        limits.connections_max(
            settings,
            cores,
            &vec![cores; bootstrap::others(settings, &dir_state)],
        )?;
        space::wait_for_first_start(rt, self.board, settings, cores).await?;
        if let Some(process) = self.process {
            process.probe_disk(settings).await?;
        }
        let (mut plan, link, identity, member) =
            self.join(settings, dir_state, peer_address.as_ref(), security).await?;
        certificates.watch(settings, plan.findings.clone()).await?;
        let peer_cores = cores_of_others(rt, settings, identity, &member, cores).await?;
        plan.logins = logins;
        plan.log.segment_files_max = resources.segment_files_max;
        plan.door.connections_max = limits.connections_max(settings, cores, &peer_cores)?;
        Ok(Entered {
            plan,
            link,
            identity,
            member,
            own: peer_address,
        })
    }

    /// Determines this node's peer address, reserves its ports, and opens HTTP. Returns `None` if
    /// no other node can reach it.
    async fn locate/*>resolve_peer_address*/(
        &self,
        settings: &mut Settings,
        dir_state: &DirState,
        names: &[PeerName],
    ) -> Result<Option<PeerAddress>, Error> {
        let rt = self.rt;
        let cores = self.machine.resources().cores;
        // A node that may have to wait opens HTTP first, to report that at `/ready`. Any other node
        // first reports errors about its client ports.
        if let Some(process) = self.process.filter(|_| discovery::seeks(dir_state, names)) {
            process.open_http(rt, settings).await?;
        }
        let mut waiting = Waiting::new(rt, self.board);
        let peer_address = loop {
            match discovery::locate(rt, settings, dir_state, names, |reason| waiting.say(reason)).await {
                Err(Unplaced::Late(reason)) => waiting.say(reason),
                result => break result?,
            }
            if let Some(process) = self.process {
                process.open_http(rt, settings).await?;
            }
            rt.sleep(discovery::SEEK_EVERY).await;
        };
        if let Some(peer_address) = &peer_address {
            default_ports::move_native(settings, peer_address.listen, cores);
        }
        settings.check()?;
        settings.check_found_peers_address(peer_address.as_ref().map(|peer_address| peer_address.listen))?;
        let Some(process) = self.process else {
            return Ok(peer_address.or_else(|| by_default(settings, cores)));
        };
        let peer_address = process.hold_ports(rt, settings, peer_address).await?;
        process.open_http(rt, settings).await?;
        Ok(peer_address)
    }

    /// Waits until this node is a member of a cluster, and builds the plan for its cores.
    async fn join/*>join_cluster*/(
        &self,
        settings: &Settings,
        dir_state: DirState,
        peer_address: Option<&PeerAddress>,
        security: Option<Starting>,
    ) -> Result<(Plan, MetadataLink, Identity, Member), Error> {
        let rt = self.rt;
        let http_state = self.board;
        let cores = self.machine.resources().cores;
        let entering = bootstrap::enter_cluster(rt, settings, dir_state, peer_address, cores, http_state);
        let (identity, mut member, security) = match security {
            Some(starting) => {
                let (identity, member) = or(entering, starting.until_refused()).await?;
                let security = starting.certify(settings, &member, peer_address).await?;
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
            http_state.desk().open();
            plan.status = Some(http_state.desk());
        }
        plan.voters = replicas(&member.voters);
        plan.learners = replicas(&member.learners);
        plan.is_replaced = member.replaces;
        plan.node.incarnation = member.incarnation;
        if Reclaim::of(rt, &settings.data, identity, &member).await? != Reclaim::NotAsked {
            plan.staleness.set();
        }
        plan.split_brain = SplitBrain::load(rt, &settings.data, identity.cluster).await;
        if let Some(peer_address) = peer_address {
            plan.node.peers = Some(Endpoint {
                host: peer_address.name.host.clone(),
                port: peer_address.name.port,
            });
            let listen = core_ports(peer_address.listen, cores)?;
            let transport_plan =
                bootstrap::transport_plan(rt, settings, identity, &mut member, peer_address, listen).await;
            plan.security = security.map(|security| {
                let directories = &transport_plan.directories;
                security.enter(identity, &member, &link.member_list, directories, &plan.door)
            });
            plan.transport_plan = Some(transport_plan);
        }
        Ok((plan, link, identity, member))
    }

    /// Starts the cores, serves until a signal, a failure or a removal, and then drains.
    async fn serve(&self, settings: &Settings, prepared: Entered) -> Result<(), End> {
        let Entered {
            plan,
            link,
            identity,
            member,
            own: peer_address,
        } = prepared;
        let mut supervisor = Supervisor::start(self.rt, self.machine, plan)?;
        let plan = supervisor.plan();
        let introductions = Introductions::new();
        let context = plan.monitor_context();
        let introduction_sender = introductions.sender.clone();
        let rendezvous = Rendezvous {
            settings,
            identity,
            member: &member,
            name: context.name.clone(),
        };
        let monitoring = monitor(
            self.rt,
            context,
            identity, member.clone(),
            link,
            introductions,
        );
        let monitoring = or(monitoring, self.watch_others(&plan));
        let mut monitoring = pin!(or(plan.staleness.restart(self.machine), monitoring));
        self.unless_stopped(self.boot(&mut supervisor, rendezvous, introduction_sender, &mut monitoring))
            .await?;
        if let Some(process) = self.process {
            process.announce(settings, &plan, peer_address.as_ref());
        }
        self.machine.on_serving();
        let node = plan.node.id;
        let version = env!("CARGO_PKG_VERSION");
        tracing::info!(cluster = %plan.cluster, "node {node} has started: corelog {version}");
        let result = tokio::select! {
            biased;
            reason = monitoring => Err(reason),
            () = self.machine.stop_signal() => Ok(()),
            error = attend_cores(self.rt, &mut supervisor, self.board, self.process) => Err(End::Failed(error)),
        };
        let drained = self.drain(&mut supervisor).await;
        plan.door.access.audit().flush();
        result.and(drained.map_err(End::Failed))
    }

    /// Persists rival clusters, and reports members that wait with an empty disk. Never returns.
    async fn watch_others/*>watch_peers*/(&self, plan: &Plan) -> End {
        let report = |finding| {
            plan.findings
                .put(REPLACEMENT_WAITS, Subject::Cluster, finding)
        };
        let peers = plan.monitor_context().peers;
        let blank = blank_members::watch(self.rt, plan.node.id, peers, report);
        match or(plan.split_brain.keep(self.rt), blank).await {}
    }

    /// Boots the cores until they serve. Meanwhile it contacts the other members, and reports what
    /// startup waits for.
    async fn boot(
        &self,
        supervisor: &mut Supervisor<'_>,
        rendezvous: Rendezvous<'_>,
        introduction_sender: mpsc::Sender<Introduction>,
        monitor: impl Future<Output = End>,
    ) -> Result<(), End> {
        let plan = supervisor.plan();
        let (waiting_sender, waiting_for) = watch::channel(None);
        tokio::select! {
            biased;
            reason = monitor => return Err(reason.at_start()),
            booted = supervisor.boot() => booted?,
            error = rendezvous.run(self.rt, &waiting_sender, introduction_sender) => return Err(End::Failed(error)),
            // This future is dropped only once the cores listen, so a client whose connection it
            // closes reaches them at its next attempt.
            never = tell_status(self.rt, &plan, self.board, waiting_for) => match never {},
        }
        self.board.set_unready(supervisor.unready());
        Ok(())
    }

    /// Stops the cores gracefully, within [`DRAIN_MAX`]. Another signal ends the process at once.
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

/// A node that is a member of its cluster, and whose cores don't run yet.
struct Entered/*>PreparedNode*/ {
    plan: Plan,
    /// The membership monitor's end of the channels to core 0.
    link/*>metadata_link*/: MetadataLink,
    identity: Identity,
    member: Member,
    /// This node's address for peers. `None` if no other node can reach it.
    own/*>peer_address*/: Option<PeerAddress>,
}

/// Queries how many cores each other member has. A member that doesn't respond is assumed to have
/// as many as this node.
///
/// # Errors
/// If another process runs as this node.
async fn cores_of_others/*>peer_core_counts*/(
    rt: &Runtime,
    settings: &Settings,
    identity: Identity,
    member: &Member,
    cores: u16,
) -> Result<Vec<u16>, Error> {
    let Some(peer_count @ 1..) = member.all().count().checked_sub(1) else {
        return Ok(Vec::new());
    };
    let responses = duplicate::check(rt, identity, member, &settings.credentials()).await?;
    let reported = responses.iter().map(|response| response.cores);
    Ok(reported.chain(std::iter::repeat(cores)).take(peer_count).collect())
}

/// Reads the state of the data directory, and fails if it records that the node was removed.
async fn state_unless_removed/*>read_state_unless_removed*/(rt: &Runtime, settings: &Settings) -> Result<DirState, End> {
    match read_state(rt, &settings.data, settings.node_id).await? {
        DirState::Member(identity, _) if removal::is_noted(rt, &settings.data, identity).await => {
            Err(End::StaysRemoved(removal::words(identity)))
        }
        dir_state => Ok(dir_state),
    }
}

/// Builds the parts of the plan that follow from the settings. The caller adds the members, the
/// transport and the logins.
fn plan/*>plan_from_settings*/(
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
    let listener_options = corelog_front::Options {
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
        enforcement: Enforcement::new(settings, &listener_options.access),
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
            // A single listener serves all clients. If there are several, each is registered by
            // name, including the first.
            listeners: match listeners.len() {
                1 => Vec::new(),
                _ => listeners.iter().map(address_of).collect(),
            },
            cores,
            rack: settings.rack.clone(),
            native: native.as_ref().map(|(_, advertised)| Endpoint {
                host: advertised.host.clone(),
                port: advertised.port,
            }),
            #[cfg(debug_assertions)]
            versions: crate::planted::levels(),
            ..Node::default()
        },
        local,
        log,
        door: listener_options,
        tls: settings.tls_listeners()?,
        logins: Logins::default(),
        listeners,
        native,
        recovered_bytes: AtomicU64::new(0),
        recovered: AtomicBool::new(false),
    })
}

/// Returns each core's address for the native protocol, and the advertised address. `None` if that
/// protocol is off.
fn native/*>native_addresses*/(settings: &Settings, cores: u16) -> Result<Option<(Vec<SocketAddr>, Address)>, Error> {
    let Some(listen) = settings.native_listen()? else {
        return Ok(None);
    };
    let advertised = Address {
        host: settings.native_host(listen),
        port: listen.port(),
    };
    Ok(Some((core_ports(listen, cores)?, advertised)))
}

/// Returns the name, host and port that other nodes advertise for this listener.
fn address_of/*>advertised_address*/(listener: &Listener) -> ListenerAddress {
    ListenerAddress {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
    }
}
