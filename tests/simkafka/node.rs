//! Runs `corelog serve` and the offline commands on a simulated host.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;

use clap::Parser;
use corelog_admin::http::HttpState;
use corelog_base::{CoreId, Monotonic, OffsetNumbering, RecoveryConsent};
use corelog_broker::Broker;
use corelog_config::{CoreChoice, NodeSettings, SettingFlags};
use corelog_data_dir::original::FileIdentity;
use corelog_front::ClientListener;
use corelog_front::audit::{AuditLog, AuditReceiver};
use corelog_host::machine::{CoreMain, Machine, MachineResources};
use corelog_log::RecoveryScan;
use corelog_node::{RecoveryReport, Server};
use corelog_node_error::ExitReason;
use corelog_rt::local::Receiver;
use corelog_rt::{BoxFuture, HOUSEKEEPING, Notify, Runtime, Shared, oneshot};
use corelog_sim::Host;
use corelog_tier::{BucketConnector, TierOptions, TierSetup};

use crate::{SimBucket, Task};

/// The data directory of every simulated node.
pub const DATA_DIR: &str = "/data";

/// The stage of a simulated node's process in its life cycle.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum ProcessStage {
    /// The process was killed, or never started.
    #[default]
    Down,
    /// The process runs, but does not serve clients yet.
    Starting,
    Serving,
    /// The process received SIGTERM while it was serving.
    Stopping,
    /// The process has exited by itself, with this result.
    Exited(Result<(), ExitReason>),
}

/// A simulated host on which corelog can be started, stopped and inspected. Clones refer to the
/// same node.
#[derive(Clone)]
pub struct SimNode {
    pub host: Host,
    state: Shared<SimNodeState>,
}

/// The state of a simulated node that outlives its processes.
#[derive(Default)]
struct SimNodeState {
    stage: ProcessStage,
    /// The number of processes started so far.
    generation: u64,
    /// The time at which the process of each generation ended.
    end_times: BTreeMap<u64, Monotonic>,
    running: Option<ProcessHandles>,
    /// Whether a start panics if its journal scan is incomplete.
    expects_intact_journals: bool,
    /// Whether processes expose their listeners through [`SimNode::listeners`].
    keeps_listeners: bool,
    exit_watcher: Option<ExitWatcher>,
    /// The in-memory audit log that processes write to.
    audit: Option<AuditLog>,
    /// The JSON Web Key Set that processes use to verify OAuth tokens.
    key_set: Option<String>,
    /// The bucket that processes reach, and their options for it.
    tier: Option<(Rc<dyn BucketConnector>, TierOptions)>,
}

/// A callback that receives the final stage and the brokers of a process that has ended.
type ExitWatcher = Rc<dyn Fn(&ProcessStage, &[Broker])>;

/// The handles through which tests reach into a running process.
struct ProcessHandles {
    /// The broker of each core, or `None` until that core has started.
    brokers: Vec<Option<Broker>>,
    listeners: BTreeMap<CoreId, Vec<ClientListener>>,
    /// The status that the HTTP endpoints would serve, such as `/ready`.
    http_state: Rc<HttpState>,
    sigterm: Notify,
}

// The parser of the `serve` command line. A doc comment would become clap's help text.
#[derive(Parser)]
struct ServeCommand {
    #[command(flatten)]
    flags: SettingFlags,
}

impl SimNode {
    /// Creates a stopped node on `host`, and registers the DNS name `node<index>` for it.
    pub fn new(host: Host) -> Self {
        let name = format!("node{}", host.index());
        let addresses = vec![host.address()];
        host.sim().name_server(|names| names.addresses.insert(name, addresses));
        Self { host, state: Shared::new(SimNodeState::default()) }
    }

    /// Returns the `host:port` of the node's peer listener, as used in `--join`.
    pub fn name(&self) -> String {
        format!("node{}:9292", self.host.index())
    }

    /// Returns the address of the node's Kafka listener.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host.address(), 9092)
    }

    /// Starts `corelog serve` with `flags`, which must set `--cores` to a number. `log` replaces
    /// the log options, and may have smaller sizes than flags allow.
    ///
    /// # Panics
    /// If a process is already running, or a flag is invalid.
    pub fn serve(&self, flags: &str, log: corelog_log::LogOptions) {
        let flags = format!("--advertise-kafka {} --listen-native off {flags}", self.address());
        let mut settings = self.settings(&Vec::from_iter(flags.split_whitespace()));
        settings.log = log;
        self.spawn(settings);
    }

    /// Returns the settings of this node without security and audit log, with further `flags`.
    ///
    /// # Panics
    /// If a flag is invalid.
    pub fn settings(&self, flags: &[&str]) -> NodeSettings {
        let line = format!(
            "serve --data {DATA_DIR} --listen-kafka {} --insecure --security-dir off -s audit.file=off",
            self.address()
        );
        Self::parse_settings(line.split_whitespace().chain(flags.iter().copied()))
    }

    /// Parses a whole command line, starting with the word `serve`.
    ///
    /// # Panics
    /// If a flag is invalid.
    pub fn parse_settings<'a>(args: impl IntoIterator<Item = &'a str>) -> NodeSettings {
        let parsed = ServeCommand::try_parse_from(args).unwrap_or_else(|error| panic!("{error}"));
        let sources = parsed.flags.load_sources(None, &[]);
        sources.finish_unchecked().expect("the flags are valid")
    }

    /// Starts a process like [`SimNode::serve`], but with settings that the caller has chosen.
    pub fn spawn(&self, mut settings: NodeSettings) {
        if let Some((_, options)) = self.state.with(|state| state.tier.clone()) {
            settings.tier.options = options;
        }

        let http_state = Rc::new(HttpState::new());
        let sigterm = Notify::new();
        let process = SimProcess { node: self.clone(), settings, sigterm: sigterm.clone() };
        let running = ProcessHandles {
            brokers: vec![None; process.resources().cores.into()],
            listeners: BTreeMap::new(),
            http_state: Rc::clone(&http_state),
            sigterm,
        };

        self.state.with(|state| {
            assert!(state.running.replace(running).is_none(), "a process is already running");
            state.stage = ProcessStage::Starting;
            state.generation += 1;
        });

        let rt = self.host.runtime(HOUSEKEEPING);
        rt.clone().spawn(async move {
            let serving = async {
                mount_data_dir(&rt).await.map_err(|error| {
                    ExitReason::Failed(format!("make {DATA_DIR}: {error}").into())
                })?;
                Server::new(&rt, &process, &http_state).run(process.settings.clone()).await
            };

            let result = serving.await;
            tracing::info!("the process exits: {result:?}");
            process.node.end_process(ProcessStage::Exited(result), Host::kill);
        });
    }

    /// Sends SIGTERM, which starts a graceful shutdown.
    pub fn terminate(&self) {
        self.state.with(|state| {
            state.running.iter().for_each(|running| running.sigterm.notify());
            if state.stage == ProcessStage::Serving {
                state.stage = ProcessStage::Stopping;
            }
        });
    }

    /// Kills the process at once, like SIGKILL.
    pub fn kill(&self) {
        self.end_process(ProcessStage::Down, Host::kill);
    }

    /// Cuts the host's power, which kills the process and may lose unflushed writes.
    pub fn lose_power(&self) {
        self.end_process(ProcessStage::Down, Host::power_loss);
    }

    /// Records `stage` as the final stage, ends the process by calling `crash`, and notifies the
    /// exit watcher.
    fn end_process(&self, stage: ProcessStage, crash: fn(&Host)) {
        let brokers = self.brokers();
        let now = self.host.sim().now();
        let (running, watcher) = self.state.with(|state| {
            state.stage = stage.clone();
            state.end_times.entry(state.generation).or_insert(now);
            (state.running.take(), state.exit_watcher.clone())
        });

        crash(&self.host);
        if let Some(watcher) = running.and(watcher) {
            watcher(&stage, &brokers);
        }
    }

    /// Registers `watcher` to be called when a process ends, with its final stage and its brokers.
    pub fn watch_exits(&self, watcher: impl Fn(&ProcessStage, &[Broker]) + 'static) {
        self.state.with(|state| state.exit_watcher = Some(Rc::new(watcher)));
    }

    /// Makes later starts panic if a flushed journal frame is missing. Use it when no fault of the
    /// run can destroy such a frame.
    pub fn expect_intact_journals(&self) {
        self.state.with(|state| state.expects_intact_journals = true);
    }

    /// Makes later processes expose their [`SimNode::listeners`]. This changes the order in which a
    /// kill closes sockets, and therefore the trace of a seed.
    pub fn keep_listeners(&self) {
        self.state.with(|state| state.keeps_listeners = true);
    }

    /// Returns the listeners of a serving core, with the native listener last. The list is empty
    /// without [`SimNode::keep_listeners`].
    pub fn listeners(&self, core: CoreId) -> Vec<ClientListener> {
        let listeners =
            self.state.with(|state| state.running.as_ref()?.listeners.get(&core).cloned());
        listeners.unwrap_or_default()
    }

    /// Makes later processes write their audit log to memory, and returns its reader.
    pub fn record_audit(&self) -> AuditReceiver {
        let (audit, reader) = AuditLog::in_memory();
        self.state.with(|state| state.audit = Some(audit));
        reader
    }

    /// Sets the JSON Web Key Set that later processes get from `sasl.oauth.jwks_url`.
    pub fn provide_key_set(&self, json: String) {
        self.state.with(|state| state.key_set = Some(json));
    }

    /// Lets later processes reach `bucket`. `options` replaces their settings `tier.*`.
    pub fn provide_bucket(&self, bucket: &SimBucket, options: TierOptions) {
        let connector = bucket.connector(&self.host);
        self.state.with(|state| state.tier = Some((connector, options)));
    }

    pub fn stage(&self) -> ProcessStage {
        self.state.with(|state| state.stage.clone())
    }

    /// Returns whether the node handles requests, which it still does while it is stopping.
    pub fn is_serving(&self) -> bool {
        matches!(self.stage(), ProcessStage::Serving | ProcessStage::Stopping)
    }

    pub fn is_running(&self) -> bool {
        self.state.with(|state| state.running.is_some())
    }

    /// Returns the number of processes started so far, which identifies the latest one.
    pub fn generation(&self) -> u64 {
        self.state.with(|state| state.generation)
    }

    /// Returns the last instant at which the process of this generation was alive, or `None` if it
    /// is still running.
    pub fn last_alive_at(&self, generation: u64) -> Option<Monotonic> {
        let end = self.state.with(|state| state.end_times.get(&generation).copied())?;
        Some(Monotonic(end.0 - 1))
    }

    /// Returns the reason why `/ready` fails, or `None` if the node is ready.
    pub fn unready_reason(&self) -> Option<String> {
        self.state.with(|state| match &state.running {
            Some(running) => running.http_state.unready_reason(),
            None => Some("no process runs".into()),
        })
    }

    /// Returns the broker of each core. The list is empty until all cores have started their
    /// replicas.
    #[inline]
    pub fn brokers(&self) -> Vec<Broker> {
        let brokers =
            self.state.with(|state| state.running.as_ref()?.brokers.iter().cloned().collect());
        Option::unwrap_or_default(brokers)
    }

    /// Runs `corelog log recover --start-empty` on the stopped node. `lost` holds the ids of the
    /// nodes that are declared lost.
    pub fn recover(
        &self,
        lost: Option<Vec<i32>>,
        numbering: OffsetNumbering,
    ) -> Task<Result<RecoveryReport, String>> {
        self.run_offline(async move |rt| {
            let consent = RecoveryConsent {
                lost_nodes: lost,
                numbering,
                allows_empty_start: true,
                ..RecoveryConsent::default()
            };
            corelog_node::recover(rt, DATA_DIR.as_ref(), &consent, &Default::default()).await
        })
    }

    /// Runs `corelog log reclaim` on the stopped node, so that its directory can rejoin the
    /// cluster.
    pub fn reclaim(&self) -> Task<Result<(), String>> {
        self.run_offline(async |rt| {
            corelog_membership::reclamation::reclaim(rt, DATA_DIR.as_ref()).await.map(drop)
        })
    }

    /// Runs an offline command as a process of its own. Panics if the node is running.
    fn run_offline<T: 'static>(
        &self,
        command: impl AsyncFnOnce(&Runtime) -> Result<T, corelog_node_error::Error> + 'static,
    ) -> Task<Result<T, String>> {
        assert!(!self.is_running(), "an offline command requires a stopped node");

        let host = self.host.clone();
        let rt = self.host.runtime(CoreId(0));
        let running = run_on_core(&rt.clone(), async move { command(&rt).await });

        Box::pin(async move {
            let result = running.await.ok_or("the command was killed")?;
            // End the command's process, with any tasks and file locks that it has left.
            host.kill();
            result.map_err(|error| error.to_string())
        })
    }
}

/// Durably creates the data directory before the node starts, as if it were a mount point.
async fn mount_data_dir(rt: &Runtime) -> io::Result<()> {
    rt.create_dir_all(DATA_DIR.as_ref()).await?;
    // Retry on ENOSPC, because a real mount point needs no space on the mounted disk.
    loop {
        match rt.sync_dir("/".as_ref()).await {
            Err(error) if corelog_log::is_out_of_space(&error) => {}
            flushed => return flushed,
        }
    }
}

/// One run of `corelog serve`. It provides the server with a simulated [`Machine`].
struct SimProcess {
    node: SimNode,
    settings: NodeSettings,
    sigterm: Notify,
}

impl Machine for SimProcess {
    fn resources(&self) -> MachineResources {
        let CoreChoice::Count(cores) = self.settings.cores else {
            panic!("a simulated node requires a number for --cores")
        };
        MachineResources {
            cores,
            memory_bytes: 64 << 30,
            preferred_memory_bytes: u64::MAX,
            descriptors: 1 << 20,
            segment_files_max: self.settings.log.segment_files_max,
            // The smallest capacity, so that mesh channels are often full.
            mesh_channel_capacity: 1,
        }
    }

    fn boot_id(&self) -> String {
        self.node.host.boot_id()
    }

    fn file_identity(&self, _path: &Path) -> BoxFuture<'static, io::Result<FileIdentity>> {
        let inode = self.node.host.disk(|disk| disk.copy_generation());
        Box::pin(async move { Ok(FileIdentity { inode, birth_ns: 0 }) })
    }

    fn start_cores(&self, main: CoreMain) -> io::Result<()> {
        self.node.host.start(self.resources().cores, |rt| {
            let state = self.node.state.clone();
            let register = move |broker: &Broker, listeners: &[ClientListener]| {
                state.with(|state| {
                    let running = state.running.as_mut().expect("the core's process is running");
                    running.brokers[usize::from(broker.core().0)] = Some(broker.clone());
                    if state.keeps_listeners {
                        running.listeners.insert(broker.core(), listeners.to_vec());
                    }
                });
            };

            let host = self.node.host.clone();
            let core = rt.core();
            let tier = self.node.state.with(|state| state.tier.clone());
            let connector =
                tier.map_or_else(|| TierSetup::default().connector, |(connector, _)| connector);
            let running = main(rt, Box::new(register), connector);

            async move {
                running.await;
                host.stop_core(core);
            }
        });
        Ok(())
    }

    fn audit_log(&self) -> Option<AuditLog> {
        self.node.state.with(|state| state.audit.clone())
    }

    fn key_set(&self) -> Option<String> {
        self.node.state.with(|state| state.key_set.clone())
    }

    fn on_scanned(&self, scan: &RecoveryScan) {
        let is_unexpected_loss =
            scan.is_incomplete() && self.node.state.with(|state| state.expects_intact_journals);
        assert!(!is_unexpected_loss, "{} has lost a frame's directory", self.node.name());
    }

    fn on_serving(&self) {
        self.node.state.with(|state| state.stage = ProcessStage::Serving);
    }

    fn stop_signal(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.sigterm.notified())
    }

    fn restart(&self) -> BoxFuture<'_, io::Error> {
        let node = self.node.clone();
        let settings = self.settings.clone();
        // Restart from a separate task. The calling task would keep running after the kill, until
        // its next await.
        self.node.host.runtime(HOUSEKEEPING).spawn(async move {
            node.kill();
            node.spawn(settings);
        });
        Box::pin(pending())
    }
}

/// Spawns `future` on the core of `rt`, and returns its output. Resolves to `None` if the core's
/// process ends first.
pub fn run_on_core<T: 'static>(
    rt: &Runtime,
    future: impl Future<Output = T> + 'static,
) -> Receiver<T> {
    let (tx, rx) = oneshot();
    // The caller may have dropped the receiver.
    rt.spawn(async move { drop(tx.send(future.await)) });
    rx
}
