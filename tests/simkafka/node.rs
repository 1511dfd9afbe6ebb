//! `corelog serve` and the offline commands on a simulated host.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;

use clap::Parser;
use corelog_admin::http::Board;
use corelog_base::{CoreId, Monotonic};
use corelog_broker::Broker;
use corelog_front::Door;
use corelog_front::audit::{Audit, Reader};
use corelog_log::{JournalId, Scan};
use corelog_node::{
    CoreChoice, CoreMain, End, Flags, Machine, Remains, Resources, Server, Settings,
};
use corelog_rt::{BoxFuture, HOUSEKEEPING, Notify, Runtime, Shared, oneshot};
use corelog_sim::Host;
use serde_json::Value;

use crate::Task;

/// The data directory of each node.
pub const DIR: &str = "/data";

/// Where a node's process is between its start and its end.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Stage {
    /// It was killed, or never started.
    #[default]
    Down,
    Starting,
    Serving,
    /// It has served, and was asked to stop.
    Stopping,
    Exited(Result<(), End>),
}

/// A host on which corelog is installed. Clones are the same one.
#[derive(Clone)]
pub struct SimNode {
    pub host: Host,
    state: Shared<State>,
}

#[derive(Default)]
struct State {
    stage: Stage,
    /// How often a process was started.
    life: u64,
    /// When each of them has ended.
    ends: BTreeMap<u64, Monotonic>,
    running: Option<Running>,
    keeps_journals: bool,
    keeps_listeners: bool,
    watcher: Option<Watcher>,
    audit: Option<Audit>,
    key_set: Option<String>,
}

type Watcher = Rc<dyn Fn(&Stage, &[Broker])>;

struct Running {
    /// By core.
    brokers: Vec<Option<Broker>>,
    listeners: BTreeMap<CoreId, Vec<Door>>,
    board: Rc<Board>,
    sigterm: Notify,
}

#[derive(Parser)]
struct Serve {
    #[command(flatten)]
    flags: Flags,
}

impl SimNode {
    /// Gives the host its name at the name server.
    pub fn new(host: Host) -> Self {
        let name = format!("node{}", host.index());
        let addresses = vec![host.address()];
        host.sim()
            .names(|names| names.addresses.insert(name, addresses));
        Self {
            host,
            state: Shared::new(State::default()),
        }
    }

    /// As `--join` names it.
    pub fn name(&self) -> String {
        format!("node{}:9292", self.host.index())
    }

    /// Where it listens for Kafka's protocol.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host.address(), 9092)
    }

    /// Runs `corelog serve` with these flags, which name a count of `--cores`. `log` may be smaller than flags allow.
    ///
    /// # Panics
    /// If a process runs, or a flag can't be read.
    pub fn serve(&self, flags: &str, log: corelog_log::Options) {
        let kafka = self.address();
        let line = format!(
            "serve --data {DIR} --listen-kafka {kafka} --advertise-kafka {kafka} --listen-native off --insecure \
             --security-dir off -s audit.file=off {flags}"
        );
        let mut settings = Self::settings(line.split_whitespace());
        settings.log = log;
        self.spawn(settings);
    }

    /// The settings of a whole command line, from the word `serve` on.
    ///
    /// # Panics
    /// If a flag can't be read.
    pub fn settings<'a>(words: impl IntoIterator<Item = &'a str>) -> Settings {
        let parsed = Serve::try_parse_from(words).unwrap_or_else(|why| panic!("{why}"));
        let sources = parsed.flags.sources(None, &[]);
        sources.unchecked().expect("the flags can be read")
    }

    /// As [`SimNode::serve`], for a caller that chooses all settings.
    pub fn spawn(&self, settings: Settings) {
        let board = Rc::new(Board::new());
        let sigterm = Notify::new();
        let process = Process {
            node: self.clone(),
            settings,
            sigterm: sigterm.clone(),
        };
        let running = Running {
            brokers: vec![None; process.resources().cores.into()],
            listeners: BTreeMap::new(),
            board: Rc::clone(&board),
            sigterm,
        };
        self.state.with(|state| {
            assert!(state.running.replace(running).is_none(), "a process runs");
            state.stage = Stage::Starting;
            state.life += 1;
        });
        let rt = self.host.runtime(HOUSEKEEPING);
        rt.clone().spawn(async move {
            let serving = async {
                mount(&rt)
                    .await
                    .map_err(|error| End::Failed(format!("make {DIR}: {error}").into()))?;
                Server::new(&rt, &process, &board)
                    .run(process.settings.clone())
                    .await
            };
            let served = serving.await;
            tracing::info!("the process exits: {served:?}");
            process.node.end(Stage::Exited(served), Host::kill);
        });
    }

    /// SIGTERM.
    pub fn terminate(&self) {
        self.state.with(|state| {
            state
                .running
                .iter()
                .for_each(|running| running.sigterm.notify());
            if state.stage == Stage::Serving {
                state.stage = Stage::Stopping;
            }
        });
    }

    /// SIGKILL.
    pub fn kill(&self) {
        self.end(Stage::Down, Host::kill);
    }

    pub fn lose_power(&self) {
        self.end(Stage::Down, Host::power_loss);
    }

    fn end(&self, stage: Stage, how: fn(&Host)) {
        let brokers = self.brokers();
        let now = self.host.sim().now();
        let (running, watcher) = self.state.with(|state| {
            state.stage = stage.clone();
            state.ends.entry(state.life).or_insert(now);
            (state.running.take(), state.watcher.clone())
        });
        how(&self.host);
        if let Some(watcher) = running.and(watcher) {
            watcher(&stage, &brokers);
        }
    }

    /// `watcher` is told how each process has ended, and is shown its brokers for the last time.
    pub fn watch_ends(&self, watcher: impl Fn(&Stage, &[Broker]) + 'static) {
        self.state
            .with(|state| state.watcher = Some(Rc::new(watcher)));
    }

    /// No fault of this run destroys a flushed frame, so a start that misses one panics.
    pub fn expect_whole_journals(&self) {
        self.state.with(|state| state.keeps_journals = true);
    }

    /// Later processes show their [`SimNode::listeners`]. That changes the order in which a kill closes sockets, and so
    /// the course of a seed.
    pub fn keep_listeners(&self) {
        self.state.with(|state| state.keeps_listeners = true);
    }

    /// Of a core that serves. The native listener is the last.
    pub fn listeners(&self, core: CoreId) -> Vec<Door> {
        let kept = self
            .state
            .with(|state| state.running.as_ref()?.listeners.get(&core).cloned());
        kept.unwrap_or_default()
    }

    /// Later processes keep an audit log in memory.
    pub fn record_audit(&self) -> Reader {
        let (audit, reader) = Audit::queue();
        self.state.with(|state| state.audit = Some(audit));
        reader
    }

    /// Later processes find this JSON at `sasl.oauth.jwks_url`.
    pub fn provide_key_set(&self, json: String) {
        self.state.with(|state| state.key_set = Some(json));
    }

    pub fn stage(&self) -> Stage {
        self.state.with(|state| state.stage.clone())
    }

    pub fn is_running(&self) -> bool {
        self.state.with(|state| state.running.is_some())
    }

    /// How often a process was started.
    pub fn life(&self) -> u64 {
        self.state.with(|state| state.life)
    }

    /// The last time at which the process of this life ran. None if it still does.
    pub fn last_moment_of(&self, life: u64) -> Option<Monotonic> {
        let end = self.state.with(|state| state.ends.get(&life).copied())?;
        Some(Monotonic(end.0 - 1))
    }

    /// Why `/ready` says no. None if it says yes.
    pub fn unready(&self) -> Option<String> {
        self.state.with(|state| match &state.running {
            Some(running) => running.board.unready(),
            None => Some("no process runs".into()),
        })
    }

    /// By core. Empty until all have started their replicas.
    #[inline]
    pub fn brokers(&self) -> Vec<Broker> {
        let all = self
            .state
            .with(|state| state.running.as_ref()?.brokers.iter().cloned().collect());
        Option::unwrap_or_default(all)
    }

    /// One of the JSON files of the data directory.
    pub fn stored(&self, name: &str) -> Option<Value> {
        let bytes = self
            .host
            .disk(|disk| disk.peek(&Path::new(DIR).join(name)))?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Those that a start would read.
    pub fn journals(&self) -> Vec<JournalId> {
        let placement = self.stored("placement").unwrap_or_default();
        let named = placement["journals"].as_array().into_iter().flatten();
        named
            .filter_map(|id| u64::from_str_radix(id.as_str()?, 16).ok().map(JournalId))
            .collect()
    }

    /// `corelog log recover`.
    pub fn recover(&self, lost: Option<Vec<i32>>) -> Task<Result<Remains, String>> {
        self.offline(async move |rt| {
            corelog_node::recover(rt, DIR.as_ref(), lost.as_deref(), &Default::default()).await
        })
    }

    /// `corelog log reclaim`.
    pub fn reclaim(&self) -> Task<Result<(), String>> {
        self.offline(async |rt| corelog_node::reclaim(rt, DIR.as_ref()).await.map(drop))
    }

    fn offline<T: 'static>(
        &self,
        command: impl AsyncFnOnce(&Runtime) -> Result<T, corelog_node::Error> + 'static,
    ) -> Task<Result<T, String>> {
        assert!(!self.is_running(), "the node has the lock");
        let host = self.host.clone();
        let rt = self.host.runtime(CoreId(0));
        let running = on(&rt.clone(), async move { command(&rt).await });
        Box::pin(async move {
            let done = running.await.ok_or("the command was killed")?;
            host.kill();
            done.map_err(|error| error.to_string())
        })
    }
}

/// The data directory is there before the node, as a mount point is.
async fn mount(rt: &Runtime) -> io::Result<()> {
    rt.create_dir_all(DIR.as_ref()).await?;
    // A mount point takes no space of the disk that is mounted there.
    loop {
        match rt.sync_dir("/".as_ref()).await {
            Err(error) if corelog_log::is_full(&error) => {}
            flushed => return flushed,
        }
    }
}

/// One life of a node.
struct Process {
    node: SimNode,
    settings: Settings,
    sigterm: Notify,
}

impl Machine for Process {
    fn resources(&self) -> Resources {
        let CoreChoice::Count(cores) = self.settings.cores else {
            panic!("a simulated host has as many cores as --cores says")
        };
        Resources {
            cores,
            memory_bytes: 64 << 30,
            descriptors: 1 << 20,
            segment_files_max: self.settings.log.segment_files_max,
            // So that lanes are often full.
            lane_parcels_max: 1,
        }
    }

    fn boot_id(&self) -> String {
        self.node.host.boot_id()
    }

    fn start_cores(&self, main: CoreMain) -> io::Result<()> {
        self.node.host.start(self.resources().cores, |rt| {
            let state = self.node.state.clone();
            let keep = move |broker: &Broker, listeners: &[Door]| {
                state.with(|state| {
                    let running = state.running.as_mut().expect("its core runs");
                    running.brokers[usize::from(broker.core().0)] = Some(broker.clone());
                    if state.keeps_listeners {
                        running.listeners.insert(broker.core(), listeners.to_vec());
                    }
                });
            };
            let host = self.node.host.clone();
            let core = rt.core();
            let running = main(rt, Box::new(keep));
            async move {
                running.await;
                host.stop_core(core);
            }
        });
        Ok(())
    }

    fn audit_log(&self) -> Option<Audit> {
        self.node.state.with(|state| state.audit.clone())
    }

    fn key_set(&self) -> Option<String> {
        self.node.state.with(|state| state.key_set.clone())
    }

    fn on_scanned(&self, scan: &Scan) {
        let is_wrong = scan.is_incomplete() && self.node.state.with(|state| state.keeps_journals);
        assert!(
            !is_wrong,
            "{} has lost a frame's directory",
            self.node.name()
        );
    }

    fn on_serving(&self) {
        self.node.state.with(|state| state.stage = Stage::Serving);
    }

    fn stop_signal(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.sigterm.notified())
    }

    fn restart(&self) -> BoxFuture<'_, io::Error> {
        let node = self.node.clone();
        let settings = self.settings.clone();
        // In a task of its own: the calling task would run on after the kill, until its next wait.
        self.node.host.runtime(HOUSEKEEPING).spawn(async move {
            node.kill();
            node.spawn(settings);
        });
        Box::pin(pending())
    }
}

/// Runs a future on a core; None if the core's process ends before it has.
pub fn on<T: 'static, F: Future<Output = T> + 'static>(
    rt: &Runtime,
    future: F,
) -> impl Future<Output = Option<T>> + use<T, F> {
    let (tx, rx) = oneshot();
    // The caller may have given up.
    rt.spawn(async move { drop(tx.send(future.await)) });
    rx
}
