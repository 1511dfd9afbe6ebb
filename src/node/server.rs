//! The life of a node, on a real host or in the simulator: it finds its cluster, boots, serves and
//! drains.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use corelog_admin::http::HttpState;
use corelog_base::NodeId;
use corelog_cluster::{
    ListenerAddress, MetadataImage, NodeEndpoint, NodeRegistration, StaticBrokerConfig,
};
use corelog_config::{NodeSettings, PeerName, build_static_config};
use corelog_data_dir::identity::{DataDirState, NodeIdentity, load_data_dir_state};
use corelog_data_dir::member::{LocalMember, metadata_replicas};
use corelog_data_dir::removal;
use corelog_enrolment::{JoiningSecurity, unsaved_credentials};
use corelog_front::kafka::KafkaListenerConfig;
use corelog_front::native::NativeAddress;
use corelog_host::cache_sizer::CacheSizer;
use corelog_host::checks::core_ports;
use corelog_host::default_budgets::log_lowered_defaults;
use corelog_host::default_ports;
use corelog_host::machine::Machine;
use corelog_host::memory::ProcessLimits;
use corelog_host::peer_address::{PeerAddress, PeerAddressError, default_peer_address};
use corelog_membership::blank_members::{self, REPLACEMENT_WAITS};
use corelog_membership::formation_driver::WaitReporter;
use corelog_membership::metadata_link::{MetadataLink, MetadataLinkCoreEnd};
use corelog_membership::monitor::{IntroductionQueue, monitor_membership};
use corelog_membership::raising::{PendingRaise, supported_levels};
use corelog_membership::reclamation::ReclaimState;
use corelog_membership::rendezvous::Rendezvous;
use corelog_membership::split_brain::SplitBrainGuard;
use corelog_membership::{bootstrap, discovery, duplicate, metadata_link};
use corelog_metrics::FindingSubject;
use corelog_node_error::{Error, ExitReason};
use corelog_peers::Introduction;
use corelog_rt::{BoxFuture, Runtime, timeout};
use futures_lite::future::{or, pending, poll_once};
use tokio::sync::{mpsc, watch};

use crate::certificates::CertificateWatcher;
use crate::cores::findings::FindingReporter;
use crate::cores::plan::NodePlan;
use crate::cores::startup_status::report_startup_status;
use crate::cores::supervisor::Supervisor;
use crate::disk_space;
use crate::logins::{AclEnforcement, LoginConfig};
use crate::monitoring::monitor_cores;
use crate::process::HostProcess;

/// How long a graceful shutdown may take. After that the process exits anyway, because acknowledged
/// records are on disk.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs one node from startup to shutdown, on a real host or in the simulator.
pub struct Server<'a> {
    /// The runtime of the housekeeping thread.
    rt: &'a Runtime,
    machine: &'a dyn Machine,
    /// The readiness and status that the HTTP listener serves.
    http_state: &'a HttpState,
    /// The real host. `None` in the simulator, which has no HTTP, terminal, service manager or
    /// other programs.
    process: Option<&'a HostProcess>,
}

impl<'a> Server<'a> {
    /// Creates a node without the parts of a real host. It reports its readiness to `http_state`.
    pub fn new(rt: &'a Runtime, machine: &'a dyn Machine, http_state: &'a HttpState) -> Self {
        Self { rt, machine, http_state, process: None }
    }

    /// Creates a node that runs on a real host.
    pub(crate) fn on_host(rt: &'a Runtime, process: &'a HostProcess) -> Self {
        Self { process: Some(process), ..Self::new(rt, process, process.http_state()) }
    }

    /// Runs the node until it receives a stop signal. The data directory must exist, and no other
    /// process may use it.
    ///
    /// # Errors
    /// If the node fails, or is removed from its cluster.
    pub fn run(self, mut settings: NodeSettings) -> BoxFuture<'a, Result<(), ExitReason>> {
        Box::pin(async move {
            let mut result = match self.run_startup_phase(self.prepare(&mut settings)).await {
                Ok(prepared) => self.serve(&settings, prepared).await,
                Err(reason) => Err(reason),
            };

            if let Err(ExitReason::Removed(message) | ExitReason::AlreadyRemoved(message)) =
                &mut result
            {
                message.extend(removal::salvage_hint(self.rt, &settings.data_dir).await);
            }
            result
        })
    }

    /// Runs a phase of startup, and fails if a stop signal arrives first. If the phase finds the
    /// disk full, the process restarts after a pause. It also restarts if its address changes.
    async fn run_startup_phase<O>(
        &self,
        phase: impl Future<Output = Result<O, ExitReason>>,
    ) -> Result<O, ExitReason> {
        let stopped = async {
            self.machine.stop_signal().await;
            Err(ExitReason::Failed("stopped while starting".into()))
        };
        let phase = async {
            match phase.await {
                Err(ExitReason::Failed(error)) if error.is_disk_full() => {
                    Err(self.restart_after_disk_full(error).await)
                }
                result => result,
            }
        };

        let moved = async {
            self.wait_until_moved().await;
            Err(self.restart_on_new_address().await)
        };

        or(phase, or(stopped, moved)).await
    }

    /// Waits until the listeners have lost their address, and a restart would find the new one.
    async fn wait_until_moved(&self) {
        match self.process {
            Some(process) => process.address_watch().wait_until_moved(self.rt).await,
            None => pending().await,
        }
    }

    /// Replaces this process with a new one, which resolves and checks all addresses again. Returns
    /// only if the restart fails.
    async fn restart_on_new_address(&self) -> ExitReason {
        let error = Error::new(self.machine.restart().await);
        let error = error.context("restart on the new address");
        ExitReason::Failed(error.hint(": start the node again"))
    }

    /// Stops the cores gracefully and restarts, unless a stop signal arrives meanwhile. It reports
    /// no stop to systemd, which would end the new process.
    async fn drain_and_restart(&self, supervisor: &mut Supervisor<'_>) -> Result<(), ExitReason> {
        self.http_state.set_unready_reason(Some("restarting on a new address".into()));
        let stopped = self.stop_cores(supervisor).await;
        supervisor.plan().listener_options.access.audit().flush();
        stopped?;

        match poll_once(self.machine.stop_signal()).await {
            Some(()) => Ok(()),
            None => Err(self.restart_on_new_address().await),
        }
    }

    /// Pauses, then replaces this process with a new one, because the contents of the disk are
    /// unknown after a failed flush. Returns only if the restart fails.
    async fn restart_after_disk_full(&self, cause: Error) -> ExitReason {
        disk_space::pause_before_restart(self.rt, self.http_state, &cause).await;
        let error = self.machine.restart().await;
        ExitReason::Failed(cause.hint(format!(". The node could not restart itself: {error}")))
    }

    /// Does all that precedes the start of the cores: security, addresses, checks of the host, and
    /// joining the cluster.
    async fn prepare(&self, settings: &mut NodeSettings) -> Result<PreparedNode, ExitReason> {
        let rt = self.rt;
        let resources = self.machine.resources();
        let cores = resources.cores;
        let limits = ProcessLimits::from_resources(resources);

        let mut dir_state = read_state_unless_removed(rt, settings).await?;
        // This precedes the first write, which may be that of a renewed certificate.
        if let Some(raise) = PendingRaise::find(rt, settings, &dir_state) {
            raise.refuse_older_nodes(&unsaved_credentials(settings, raise.member())?).await?;
        }

        let security = corelog_enrolment::start(rt, settings, &mut dir_state).await?;
        let names = bootstrap::candidate_names(settings, &dir_state)?;
        let certificates = CertificateWatcher::load(settings)?;
        let logins = LoginConfig::start(settings, self.http_state, self.machine.key_set()).await?;
        let peer_address = self.resolve_peer_address(settings, &dir_state, &names).await?;
        if let Some(raise) = PendingRaise::find(rt, settings, &dir_state) {
            dir_state = raise.begin(peer_address.as_ref(), cores, self.http_state).await?;
        }

        // Reject a host that is too small before a cluster is formed with it. The peers' core
        // counts are only a guess so far.
        let (DataDirState::Blank(stored) | DataDirState::Member(_, stored)) = &dir_state;
        let guessed_cores = vec![cores; bootstrap::peer_count(settings, Some(stored))];
        limits.fit(&mut settings.clone(), cores, &guessed_cores)?;

        disk_space::wait_for_first_start(rt, self.http_state, settings, cores).await?;
        if let Some(process) = self.process {
            process.probe_disk(settings).await?;
        }

        let (mut plan, link, identity, member) =
            self.join_cluster(settings, dir_state, peer_address.as_ref(), security).await?;
        certificates.start(settings, plan.findings.clone()).await?;
        let peer_cores = peer_core_counts(rt, settings, identity, &member, cores).await?;

        // Each other node takes memory, so the budgets are final only now.
        let fitted = limits.fit(settings, cores, &peer_cores)?;
        log_lowered_defaults(&fitted.lowered);
        if let Some(warning) = &fitted.warning {
            tracing::warn!("{warning}");
        }
        apply_budgets(&mut plan, settings)?;
        plan.logins = logins.with_authority(settings)?;
        plan.log_options.segment_files_max = resources.segment_files_max;
        plan.listener_options.connections_max = fitted.connections_max;
        if self.process.is_some() {
            let sizer = CacheSizer::new(settings, cores, &peer_cores, fitted.connections_max);
            plan.log_options.cache_growth = sizer.start()?;
        }

        Ok(PreparedNode { plan, metadata_link: link, identity, member, peer_address })
    }

    /// Determines this node's peer address, reserves its ports, and opens HTTP. Returns `None` if
    /// no other node can reach it.
    async fn resolve_peer_address(
        &self,
        settings: &mut NodeSettings,
        dir_state: &DataDirState,
        names: &[PeerName],
    ) -> Result<Option<PeerAddress>, Error> {
        let rt = self.rt;
        let cores = self.machine.resources().cores;

        // A node that may have to wait opens HTTP first, to report that at `/ready`. Any other node
        // first reports errors about its client ports.
        if let Some(process) = self.process.filter(|_| discovery::may_need_peers(dir_state, names))
        {
            process.open_http(rt, settings).await?;
        }

        let mut waiting = WaitReporter::new(rt, self.http_state);
        let peer_address = loop {
            match discovery::discover_local_address(rt, settings, dir_state, names, |reason| {
                waiting.report(reason)
            })
            .await
            {
                Err(PeerAddressError::Transient(reason)) => waiting.report(reason),
                result => break result?,
            }

            if let Some(process) = self.process {
                process.open_http(rt, settings).await?;
            }
            rt.sleep(discovery::DISCOVERY_INTERVAL).await;
        };

        if let Some(peer_address) = &peer_address {
            default_ports::adjust_native_ports(settings, peer_address.listen, cores);
        }
        settings.check()?;
        settings.check_discovered_peer_address(
            peer_address.as_ref().map(|peer_address| peer_address.listen),
        )?;

        let Some(process) = self.process else {
            return Ok(peer_address.or_else(|| default_peer_address(settings, cores)));
        };
        let peer_address = process.reserve_ports(rt, settings, peer_address).await?;
        process.open_http(rt, settings).await?;
        Ok(peer_address)
    }

    /// Waits until this node is a member of a cluster, and builds the plan for its cores.
    async fn join_cluster(
        &self,
        settings: &NodeSettings,
        dir_state: DataDirState,
        peer_address: Option<&PeerAddress>,
        security: Option<JoiningSecurity>,
    ) -> Result<(NodePlan, MetadataLink, NodeIdentity, LocalMember), Error> {
        let rt = self.rt;
        let http_state = self.http_state;
        let cores = self.machine.resources().cores;

        let entering =
            bootstrap::enter_cluster(rt, settings, dir_state, peer_address, cores, http_state);
        let (identity, mut member, security) = match security {
            Some(starting) => {
                let (identity, member) = or(entering, starting.renew_until_refused()).await?;
                let security = starting.into_member(settings, &member, peer_address).await?;
                (identity, member, Some(security))
            }
            None => entering.await.map(|(identity, member)| (identity, member, None))?,
        };

        let (core_end, link) = metadata_link::channel();
        let mut plan = plan_from_settings(settings, identity, cores, core_end)?;
        plan = self.attach_audit_and_status(plan);
        plan.voters = metadata_replicas(&member.voters);
        plan.learners = metadata_replicas(&member.learners);
        plan.machine = settings.machine.clone().or_else(|| self.machine.name());
        plan.is_replacement = member.is_replacement;
        plan.node.incarnation = member.incarnation;

        if ReclaimState::load(rt, &settings.data_dir, identity, &member).await?
            != ReclaimState::NotRequested
        {
            plan.staleness.mark_stale();
        }
        plan.split_brain = SplitBrainGuard::load(rt, &settings.data_dir, identity.cluster).await;

        if let Some(peer_address) = peer_address {
            plan.node.peers = Some(NodeEndpoint {
                host: peer_address.name.host.clone(),
                port: peer_address.name.port,
            });
            let listen = core_ports(peer_address.listen, cores)?;
            let transport_plan = bootstrap::build_transport_config(
                rt,
                settings,
                identity,
                &mut member,
                peer_address,
                listen,
            )
            .await;
            plan.security = security.map(|security| {
                let directories = &transport_plan.directories;
                security.attach_cluster(
                    identity,
                    &member,
                    &link.member_list,
                    directories,
                    &plan.listener_options,
                )
            });
            plan.transport_config = Some(transport_plan);
        }

        Ok((plan, link, identity, member))
    }

    /// Adds the machine's audit log to `plan`. If the node has a host process, also starts the
    /// status service, and adds it and the schema registry.
    fn attach_audit_and_status(&self, mut plan: NodePlan) -> NodePlan {
        if let Some(audit) = self.machine.audit_log() {
            plan.listener_options.access = plan.listener_options.access.with_audit(audit);
        }

        if let Some(process) = self.process {
            plan.registry = process.take_registry();
            self.http_state.status_service().start();
            plan.status = Some(self.http_state.status_service());
        }
        plan
    }

    /// Starts the cores, serves until a signal, a failure or a removal, and then drains.
    async fn serve(
        &self,
        settings: &NodeSettings,
        prepared: PreparedNode,
    ) -> Result<(), ExitReason> {
        let PreparedNode { plan, metadata_link: link, identity, member, peer_address } = prepared;
        let mut supervisor = Supervisor::start(self.rt, self.machine, plan)?;
        let plan = supervisor.plan();

        let introductions = IntroductionQueue::default();
        let context = plan.monitor_context();
        let introduction_sender = introductions.sender.clone();
        let rendezvous =
            Rendezvous { settings, identity, member: &member, name: context.name.clone() };
        let monitoring =
            monitor_membership(self.rt, context, identity, member.clone(), link, introductions);
        let monitoring = or(monitoring, self.watch_peers(&plan));
        let mut monitoring =
            pin!(or(plan.staleness.restart_when_detected(self.machine), monitoring));

        self.run_startup_phase(self.boot(
            &mut supervisor,
            rendezvous,
            introduction_sender,
            &mut monitoring,
        ))
        .await?;

        if let Some(process) = self.process {
            process.announce_ready(settings, &plan, peer_address.as_ref());
        }
        self.machine.on_serving();
        let node = plan.node.id;
        let version = env!("CARGO_PKG_VERSION");
        tracing::info!(cluster = %plan.cluster, "node {node} has started: corelog {version}");

        let result = tokio::select! {
            biased;
            reason = monitoring => Err(reason),
            () = self.machine.stop_signal() => Ok(()),
            () = self.wait_until_moved() => return self.drain_and_restart(&mut supervisor).await,
            error = monitor_cores(self.rt, &mut supervisor, self.http_state, self.process) => Err(ExitReason::Failed(error)),
        };

        let drained = self.drain(&mut supervisor).await;
        plan.listener_options.access.audit().flush();
        result.and(drained.map_err(ExitReason::Failed))
    }

    /// Persists rival clusters, and reports members that wait with an empty disk. Never returns.
    async fn watch_peers(&self, plan: &NodePlan) -> ExitReason {
        let report =
            |finding| plan.findings.put(REPLACEMENT_WAITS, FindingSubject::Cluster, finding);
        let peers = plan.monitor_context().peers;
        let blank = blank_members::watch_blocked_replacements(self.rt, plan.node.id, peers, report);
        match or(plan.split_brain.sync_with_disk(self.rt), blank).await {}
    }

    /// Boots the cores until they serve. Meanwhile it contacts the other members, and reports what
    /// startup waits for.
    async fn boot(
        &self,
        supervisor: &mut Supervisor<'_>,
        rendezvous: Rendezvous<'_>,
        introduction_sender: mpsc::Sender<Introduction>,
        monitor: impl Future<Output = ExitReason>,
    ) -> Result<(), ExitReason> {
        let plan = supervisor.plan();
        let (waiting_sender, waiting_for) = watch::channel(None);
        tokio::select! {
            biased;
            reason = monitor => return Err(reason.during_startup()),
            booted = supervisor.boot() => booted?,
            error = rendezvous.run(self.rt, &waiting_sender, introduction_sender) => return Err(ExitReason::Failed(error)),
            // This future is dropped only once the cores listen, so a client whose connection it
            // closes reaches them at its next attempt.
            never = report_startup_status(self.rt, &plan, self.http_state, waiting_for) => match never {},
        }

        self.http_state.set_unready_reason(supervisor.unready_reason());
        Ok(())
    }

    /// Stops the cores gracefully, within [`DRAIN_TIMEOUT`]. Another signal ends the process at
    /// once.
    async fn drain(&self, supervisor: &mut Supervisor<'_>) -> Result<(), Error> {
        let node = supervisor.plan().node.id;
        tracing::info!("node {node} is stopping");
        self.http_state.set_unready_reason(Some("stopping".into()));

        let interrupted = async {
            match self.process {
                Some(process) => process.exit_on_next_signal().await,
                None => pending().await,
            }
        };
        or(interrupted, self.stop_cores(supervisor)).await?;

        tracing::info!("node {node} has stopped");
        Ok(())
    }

    /// Hands over the leaderships and closes the logs. Fails after [`DRAIN_TIMEOUT`].
    async fn stop_cores(&self, supervisor: &mut Supervisor<'_>) -> Result<(), Error> {
        let stopped = timeout(self.rt, DRAIN_TIMEOUT, supervisor.stop()).await;
        stopped.map_err(|_| format!("not drained within {DRAIN_TIMEOUT:?}"))?
    }
}

/// A node that is a member of its cluster, and whose cores don't run yet.
struct PreparedNode {
    plan: NodePlan,
    /// The membership monitor's end of the channels to core 0.
    metadata_link: MetadataLink,
    identity: NodeIdentity,
    member: LocalMember,
    /// This node's address for peers. `None` if no other node can reach it.
    peer_address: Option<PeerAddress>,
}

/// Queries how many cores each other member has. A member that doesn't respond is assumed to have
/// as many as this node.
///
/// # Errors
/// If another process runs as this node.
async fn peer_core_counts(
    rt: &Runtime,
    settings: &NodeSettings,
    identity: NodeIdentity,
    member: &LocalMember,
    cores: u16,
) -> Result<Vec<u16>, Error> {
    let Some(peer_count @ 1..) = member.members().count().checked_sub(1) else {
        return Ok(Vec::new());
    };

    let responses =
        duplicate::check_not_running(rt, identity, member, &settings.credentials()).await?;
    let reported = responses.iter().map(|response| response.cores);
    Ok(reported.chain(std::iter::repeat(cores)).take(peer_count).collect())
}

/// Reads the state of the data directory, and fails if it records that the node was removed.
async fn read_state_unless_removed(
    rt: &Runtime,
    settings: &NodeSettings,
) -> Result<DataDirState, ExitReason> {
    match load_data_dir_state(rt, &settings.data_dir, settings.node_id).await? {
        DataDirState::Member(identity, _)
            if removal::has_marker(rt, &settings.data_dir, identity).await =>
        {
            Err(ExitReason::AlreadyRemoved(removal::exit_message(identity)))
        }
        dir_state => Ok(dir_state),
    }
}

/// Builds the parts of the plan that follow from the settings. The caller adds the members, the
/// transport and the logins.
fn plan_from_settings(
    settings: &NodeSettings,
    identity: NodeIdentity,
    cores: u16,
    core_end: MetadataLinkCoreEnd,
) -> Result<NodePlan, Error> {
    let local = local_config(settings, identity.node, cores)?;
    let resolved = MetadataImage::new(Arc::clone(&local));
    let broker = resolved.broker_settings();
    let listeners = settings.listeners()?;
    let first = listeners.first().ok_or("no listener for clients")?;

    let listener_options = corelog_front::ListenerOptions {
        access: settings.build_access_control()?,
        request_bytes_max: broker.request_bytes_max,
        idle_max: broker.connection_idle_max,
        memory_bytes: settings.request_memory(),
        connections_max: settings.connections_max,
        frame_wait: settings.request_wait,
        send_wait: settings.response_wait,
        ..corelog_front::ListenerOptions::default()
    };
    let native = native_addresses(settings, cores)?;

    Ok(NodePlan {
        status: None,
        machine: None,
        registry: None,
        enforcement: AclEnforcement::new(settings, &listener_options.access),
        data_dir: settings.data_dir.clone(),
        cluster: identity.cluster,
        voters: Vec::new(),
        learners: Vec::new(),
        is_replacement: false,
        transport_config: None,
        metadata_link: core_end,
        security: None,
        split_brain: SplitBrainGuard::default(),
        staleness: Arc::default(),
        findings: FindingReporter::new(),
        node: NodeRegistration {
            id: identity.node,
            host: first.advertised_host.clone(),
            port: first.advertised_port,
            // A single listener serves all clients. If there are several, each is registered by
            // name, including the first.
            listeners: match listeners.len() {
                1 => Vec::new(),
                _ => listeners.iter().map(advertised_address).collect(),
            },
            cores,
            rack: settings.rack.clone(),
            native: native.as_ref().map(|(_, advertised)| NodeEndpoint {
                host: advertised.host.clone(),
                port: advertised.port,
            }),
            supported_levels: supported_levels(),
            ..NodeRegistration::default()
        },
        local_config: local,
        log_options: log_options(settings),
        tier_options: settings.tier.options,
        tier_throttles: Arc::default(),
        listener_options,
        tls: settings.tls_listeners()?,
        logins: LoginConfig::default(),
        kafka_listeners: listeners,
        native_listener: native,
        recovered_bytes: AtomicU64::new(0),
        is_recovered: AtomicBool::new(false),
    })
}

/// Replaces the parts of `plan` that depend on the memory budgets with those of `settings`.
fn apply_budgets(plan: &mut NodePlan, settings: &NodeSettings) -> Result<(), Error> {
    plan.log_options = log_options(settings);
    plan.tier_options = settings.tier.options;
    plan.listener_options.memory_bytes = settings.request_memory();

    plan.local_config = local_config(settings, plan.node.id, plan.node.cores)?;
    let resolved = MetadataImage::new(Arc::clone(&plan.local_config));
    plan.listener_options.request_bytes_max = resolved.broker_settings().request_bytes_max;
    Ok(())
}

/// Builds the part of each metadata image that is this node's own.
fn local_config(
    settings: &NodeSettings,
    node: NodeId,
    cores: u16,
) -> Result<Arc<StaticBrokerConfig>, Error> {
    let local = build_static_config(settings, node, cores)?;
    Ok(Arc::new(local.with_feature_levels(supported_levels())))
}

/// Returns the options of each core's log.
fn log_options(settings: &NodeSettings) -> corelog_log::LogOptions {
    corelog_log::LogOptions { dir: settings.data_dir.clone(), ..settings.log.clone() }
}

/// Returns each core's address for the native protocol, and the advertised address. `None` if that
/// protocol is off.
fn native_addresses(
    settings: &NodeSettings,
    cores: u16,
) -> Result<Option<(Vec<SocketAddr>, NativeAddress)>, Error> {
    let Some(listen) = settings.native_listen()? else {
        return Ok(None);
    };
    let advertised =
        NativeAddress { host: settings.native_advertised_host(listen), port: listen.port() };
    Ok(Some((core_ports(listen, cores)?, advertised)))
}

/// Returns the name, host and port that other nodes advertise for this listener.
fn advertised_address(listener: &KafkaListenerConfig) -> ListenerAddress {
    ListenerAddress {
        name: listener.name.clone(),
        host: listener.advertised_host.clone(),
        port: listener.advertised_port,
    }
}
