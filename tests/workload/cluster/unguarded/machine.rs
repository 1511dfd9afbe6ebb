//! One machine: its disk, its configuration, and the process that runs the broker's own code on them.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, NodeId, Random, successor};
use corelog_broker::{AdminRequest, Broker, Lanes, Opened, Setup, lanes};
use corelog_log::{JournalOptions, Options, ScrubOptions, Share};
use corelog_peers::{Directories, Quorum};
use corelog_rt::{Runtime, Shared, timeout};
use corelog_sim::Host;

use super::entry::{Papers, enter, meet};
use super::topics::File;
use super::transport::{Process, Transport};
use crate::cluster::node::{Directory, Handle, on};
use crate::cluster::transport::{incarnation, name};
use crate::placement::{find, small_options};

/// An answer that takes longer is not waited for.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);
/// A stop that takes longer ends with a kill, as under systemd.
const STOP_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    Down,
    /// The process runs, and `/ready` says no.
    Starting,
    /// It takes requests.
    Serving,
    Stopping,
    /// The start has ended with this error.
    Refused(String),
}

pub(super) struct State {
    pub stage: Stage,
    /// How often the process was started.
    pub life: u64,
    /// How often the machine was switched on.
    pub boot: u64,
    /// Of the present disk.
    pub incarnation: u64,
    /// None while the data directory is blank.
    pub papers: Option<Papers>,
    /// Read at each start.
    pub file: File,
    pub cores: u16,
    pub skew_ms: i64,
    /// By core, from the moment that they listen.
    pub transports: Vec<Transport>,
    /// Of the running process.
    pub directories: Directories,
}

/// Clones are the same machine.
#[derive(Clone)]
pub(super) struct Machine {
    pub id: NodeId,
    pub host: Host,
    pub state: Shared<State>,
    directory: Directory,
}

pub(super) fn log_options(random: &mut Random) -> Options {
    let small = small_options();
    let mut pick = |of: &[u64]| of[random.below(of.len() as u64) as usize];
    Options {
        journal: JournalOptions {
            files_max: 2,
            prewrite_bytes: 128 << 10,
            ..small.journal
        },
        tail_cache_bytes_max: pick(&[0, 128 << 10]),
        settle_bytes: pick(&[512, 512, 2 << 10, 32 << 10]),
        compaction_bytes_max: 1 << 20,
        scrub: ScrubOptions {
            every: Duration::from_secs(8),
            ..small.scrub
        },
        ..small
    }
}

impl Machine {
    /// The first hosts of a simulation are its machines: their indexes are the nodes' ids.
    pub(super) fn new(host: Host, directory: Directory, cores: u16) -> Self {
        let id = NodeId(host.index() as i32);
        let state = State {
            stage: Stage::Down,
            life: 0,
            boot: 0,
            incarnation: incarnation(id),
            papers: None,
            file: File::Keeps,
            cores,
            skew_ms: 0,
            transports: Vec::new(),
            directories: Directories::default(),
        };
        Self {
            id,
            host,
            state: Shared::new(state),
            directory,
        }
    }

    pub(super) fn stage(&self) -> Stage {
        self.state.with(|state| state.stage.clone())
    }

    pub(super) fn life(&self) -> u64 {
        self.state.with(|state| state.life)
    }

    pub(super) fn papers(&self) -> Option<Papers> {
        self.state.with(|state| state.papers.clone())
    }

    pub(super) fn is_running(&self) -> bool {
        !matches!(self.stage(), Stage::Down | Stage::Refused(_))
    }

    pub(super) fn is_serving(&self) -> bool {
        self.stage() == Stage::Serving
    }

    /// What `/ready` says.
    pub(super) async fn is_ready(&self) -> bool {
        let life = self.life();
        for broker in self.brokers() {
            let awaits = on(&broker.runtime().clone(), async move {
                broker.awaits_repair().await
            });
            if !self.is_serving() || awaits.await != Some(false) {
                return false;
            }
        }
        self.is_serving() && self.life() == life
    }

    /// Some of its replicas have lost their state, and don't have it again yet.
    pub(super) fn lacks_state(&self) -> bool {
        let lacks = |broker: &Handle| broker.stats().forgetful > 0;
        self.brokers().iter().any(lacks)
    }

    /// By core, from the moment that other nodes are heard.
    pub(super) fn brokers(&self) -> Vec<Handle> {
        let index = self.host.index();
        self.directory.with(|nodes| nodes[index].clone())
    }

    /// That of the first core, if clients are let in.
    pub(super) fn broker(&self) -> Option<Handle> {
        let first = self.brokers().into_iter().next();
        first.filter(|_| self.is_serving())
    }

    /// A client's call. None if the node doesn't serve, or doesn't answer within the limit.
    pub(super) async fn call<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        client: &Runtime,
        limit: Duration,
        ask: impl FnOnce(Handle) -> F,
    ) -> Option<T> {
        let broker = self.broker()?;
        let answer = on(&broker.runtime().clone(), ask(broker));
        timeout(client, limit, answer).await.ok().flatten()
    }

    /// Takes the node off the map, before its process ends.
    pub(super) fn mark_down(&self) {
        let transports = self.state.with(|state| {
            state.stage = Stage::Down;
            std::mem::take(&mut state.transports)
        });
        let index = self.host.index();
        let brokers = self
            .directory
            .with(|nodes| std::mem::take(&mut nodes[index]));
        drop((transports, brokers));
    }

    pub(super) fn kill(&self) {
        self.mark_down();
        self.host.kill();
    }

    pub(super) fn lose_power(&self) {
        self.mark_down();
        self.host.power_loss();
        self.state.with(|state| state.boot += 1);
    }

    /// Its process ends, and the next one finds an empty disk.
    pub(super) fn wipe(&self) {
        self.kill();
        self.host.disk(|disk| disk.replace());
        self.state.with(|state| {
            state.papers = None;
            state.incarnation = successor(state.incarnation, 0);
        });
    }

    /// As by SIGTERM.
    pub(super) async fn stop(&self, driver: &Runtime) {
        if !self.is_serving() {
            return self.kill();
        }
        let life = self.life();
        let stopping = timeout(driver, STOP_WITHIN, self.close());
        let is_closed = stopping.await == Ok(Some(()));
        if self.life() == life {
            self.kill();
            self.change_papers(|papers| {
                if is_closed {
                    papers.stop();
                }
            });
        }
    }

    async fn close(&self) -> Option<()> {
        let hand_over = |broker: Handle| {
            let rt = broker.runtime().clone();
            on(&rt, async move { broker.hand_over().await })
        };
        let brokers = self.brokers();
        for core in Vec::from_iter(brokers.iter().cloned().map(hand_over)) {
            core.await?;
        }
        let transports = self.state.with(|state| {
            state.stage = Stage::Stopping;
            state.transports.clone()
        });
        let close = |(broker, transport): (Handle, Transport)| {
            on(&broker.runtime().clone(), async move {
                broker.drain().await;
                transport.close().await;
                broker.close().await.ok()
            })
        };
        for core in Vec::from_iter(brokers.into_iter().zip(transports).map(close)) {
            core.await??;
        }
        Some(())
    }

    pub(super) fn change_papers(&self, change: impl FnOnce(&mut Papers)) {
        self.state.with(|state| state.papers.as_mut().map(change));
    }

    /// Starts the process unless it runs. A blank machine looks for its cluster among `all`.
    pub(super) fn start(&self, all: &Rc<[Machine]>) {
        if self.is_running() {
            return;
        }
        self.state.with(|state| {
            state.stage = Stage::Starting;
            state.life += 1;
        });
        let (machine, all) = (self.clone(), Rc::clone(all));
        let rt = self.host.runtime(CoreId(0));
        rt.clone().spawn(async move {
            if machine.papers().is_none() {
                let papers = enter(&rt, &machine, &all).await;
                machine.state.with(|state| state.papers = Some(papers));
            }
            if let Err(why) = machine.boot(&rt, &all).await {
                tracing::error!("the start is refused: {why}");
                machine.kill();
                machine
                    .state
                    .with(|state| state.stage = Stage::Refused(why));
            }
        });
    }

    /// The steps of `corelog_node`, in their order.
    async fn boot(&self, rt: &Runtime, all: &Rc<[Machine]>) -> Result<(), String> {
        let boot = self.state.with(|state| state.boot);
        self.change_papers(|papers| papers.start(boot));
        let (opened, transports): (Vec<_>, Vec<_>) = self.open(rt).await?.into_iter().unzip();
        self.state
            .with(|state| state.transports.clone_from(&transports));
        meet(rt, self, all);
        let voters = self.papers().expect("it has entered").roll.voters;
        let quorum = Quorum {
            voters: voters.len(),
            is_voter: voters.iter().any(|voter| voter.node == self.id),
        };
        let keeper = transports[0].prove_age(quorum).await?;
        if keeper.was_outdated() {
            tracing::warn!("the data directory is outdated");
            opened.iter().for_each(Opened::lose_state);
        }
        let (counting, machine, all) = (keeper.clone(), self.clone(), Rc::clone(all));
        rt.spawn(async move {
            if counting.run().await {
                tracing::warn!("the data directory is outdated after all");
                machine.kill();
                machine.start(&all);
            }
        });
        let start = |(core, opened)| on(&self.host.runtime(CoreId(core)), Opened::start(opened));
        let mut brokers = Vec::new();
        for core in Vec::from_iter((0..).zip(opened).map(start)) {
            brokers.push(core.await.expect("the task of a core lives")?);
        }
        let index = self.host.index();
        self.directory
            .with(|nodes| nodes[index].clone_from(&brokers));
        for (broker, transport) in brokers.iter().zip(transports) {
            broker.runtime().spawn(async move { transport.attach() });
        }
        let is_first = self.papers().is_some_and(|papers| papers.is_replaced());
        get_ready(&brokers, is_first || keeper.was_outdated()).await?;
        while brokers[0]
            .admin(self.registration(), PATIENCE)
            .await
            .is_err()
        {
            rt.sleep(Duration::from_millis(200)).await;
        }
        self.change_papers(|papers| papers.is_finished = true);
        keeper.hand_to_logs().await;
        self.state.with(|state| state.stage = Stage::Serving);
        Ok(())
    }

    /// Scans the journals, and opens the log and the transport of each core.
    async fn open(&self, rt: &Runtime) -> Result<Vec<(Opened, Transport)>, String> {
        let [a, b, c, ..] = rt.random().to_le_bytes();
        let cluster = self.papers().expect("it has entered").roll.cluster;
        let process = self.state.with(|state| {
            state.directories = Directories::default();
            Process {
                cluster: cluster.0,
                incarnation: state.incarnation,
                cores: state.cores,
                id: [a, b, c],
                directories: state.directories.clone(),
            }
        });
        let (placement, found) = find(rt, process.cores).await.map_err(|e| e.to_string())?;
        let is_incomplete = found.is_incomplete();
        let log = log_options(&mut Random::new(rt.random()));
        let shares = placement.share_out(found).into_iter();
        let mut opening = Vec::new();
        for (core, (share, mesh)) in (0..).map(CoreId).zip(shares.zip(lanes(process.cores, 1))) {
            let (machine, rt) = (self.clone(), self.host.runtime(core));
            let (log, process) = (log.clone(), process.clone());
            opening.push(on(&rt.clone(), async move {
                let transport = Transport::open(&rt, &process, machine.directory.clone()).await;
                let setup = Setup {
                    log,
                    scan_incomplete: is_incomplete,
                    ..machine.setup(&rt, share, mesh, transport.clone())
                };
                Broker::open(rt, setup)
                    .await
                    .map(|opened| (opened, transport))
            }));
        }
        let mut opened = Vec::new();
        for core in opening {
            let core = core.await.expect("the task of a core lives");
            opened.push(core.map_err(|error| error.to_string())?);
        }
        placement.commit(rt).await.map_err(|e| e.to_string())?;
        Ok(opened)
    }

    fn registration(&self) -> AdminRequest {
        let (cores, incarnation) = self.state.with(|state| (state.cores, state.incarnation));
        AdminRequest::RegisterNode {
            cluster: self.papers().expect("it has entered").roll.cluster,
            node: corelog_cluster::Node {
                id: self.id,
                host: format!("machine{}", self.id),
                port: 9092,
                cores,
                peers: name(self.id).parse().ok(),
                incarnation,
                ..corelog_cluster::Node::default()
            },
        }
    }

    fn setup(&self, rt: &Runtime, share: Share, mesh: Lanes, transport: Transport) -> Setup {
        let papers = self.papers().expect("a blank machine opens no log");
        let (cores, file, boot) = self.state.with(|s| (s.cores, s.file, s.boot));
        Setup {
            node: self.id,
            cores,
            seed: rt.random(),
            log: small_options(),
            share,
            mesh,
            peers: Box::new(transport),
            local: Arc::new(file.local(self.id)),
            scan_incomplete: false,
            metadata_expected: papers.is_finished,
            is_replaced: papers.is_replaced(),
            lost_power: papers.has_lost_power(boot),
            metadata_voters: papers.roll.voters,
            metadata_learners: papers.roll.learners,
        }
    }
}

/// Waits for each core. `flushes`: only the logs know from now on that their replicas have lost their state.
async fn get_ready(brokers: &[Handle], flushes: bool) -> Result<(), String> {
    for broker in brokers {
        let core = broker.clone();
        let ready = on(broker.runtime(), async move {
            core.ready().await;
            !flushes || core.flush().await
        });
        if ready.await != Some(true) {
            return Err("the log could not be flushed".into());
        }
    }
    Ok(())
}
