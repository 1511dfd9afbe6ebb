//! A node of any workload: its command line, and what checkers ask of it.
//!
//! Property: on a sound disk, a process exits only when it is stopped or removed, and a stop ends without an error.

use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use corelog_base::{CoreId, NodeId, Random};
use corelog_broker::{Broker, ClusterHealth};
use corelog_log::{Finding, verify};
use corelog_rt::{Runtime, Shared, timeout};
use corelog_sim::Host;
pub(super) use corelog_simkafka::on;
use corelog_simkafka::{DIR, End, SimNode, Stage};

use super::settings;
use crate::BulkCounts;

pub(super) type Handle = Broker;

/// How long the start of a lone node may take, in simulated time.
const READY_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Node {
    pub id: NodeId,
    node: SimNode,
    /// None draws small ones at each start.
    pub log: Option<corelog_log::Options>,
    /// The number of nodes, in a guarded workload.
    guarded: Option<usize>,
    pub setup: Shared<Setup>,
    past: Shared<Past>,
}

/// What the operator and the nemesis have done to the machine.
#[derive(Default)]
pub(super) struct Setup {
    /// Its settings, as flags. Read at each start.
    pub file: String,
    pub cores: u16,
    pub skew_ms: i64,
    /// Its logs settle as late as by default.
    pub settles_late: bool,
    /// How often its disk was replaced.
    pub disk: u64,
    /// A timer starts the node only if this is what it was when the timer was set.
    pub turn: u64,
    /// A fault that repeats goes on until this changes.
    pub cures: u64,
}

/// What outlasts a process.
#[derive(Default)]
struct Past {
    /// The flags that name its cluster. None if the machine is spare.
    place: Option<String>,
    /// Without its disk, or what was not flushed there, until the others have sent it again.
    is_wounded: bool,
    /// How often it has left the cluster.
    turns: u32,
    /// The operator has asked to remove it.
    may_leave: bool,
    /// It was removed, and has said to keep its directory.
    is_to_be_kept: bool,
    bulk: BulkCounts,
    /// The last words of the processes that have failed.
    failures: Vec<String>,
}

impl Deref for Node {
    type Target = SimNode;

    fn deref(&self) -> &SimNode {
        &self.node
    }
}

impl Past {
    /// The disk of a node that was removed is emptied, and the machine is spare.
    fn note_end(&mut self, host: &Host, stage: &Stage, is_guarded: bool) {
        match stage {
            Stage::Exited(Err(End::Failed(why))) => {
                assert!(!is_guarded, "node {} exits: {why}", host.index());
                self.failures.push(why.to_string());
            }
            Stage::Exited(Err(End::Removed(words) | End::StaysRemoved(words))) => {
                assert!(
                    self.may_leave,
                    "expelled: nobody has removed node {}",
                    host.index()
                );
                self.is_to_be_kept = !is_guarded && words.contains("corelog log salvage");
                if !self.is_to_be_kept {
                    host.disk(|disk| disk.replace());
                }
                (self.place, self.is_wounded) = (None, false);
                self.turns += 1;
            }
            _ => {}
        }
    }

    fn bulk_with(&self, brokers: &[Broker]) -> BulkCounts {
        let counts = brokers
            .iter()
            .map(|broker| BulkCounts::of(&broker.stats().log));
        counts.chain([self.bulk]).sum()
    }
}

impl Node {
    /// One of so many nodes, whose faults destroy nothing that was flushed but whole disks.
    pub(super) fn guarded(host: Host, nodes: usize, file: String) -> Self {
        let node = Self::new(host, Some(nodes), file);
        node.expect_whole_journals();
        node
    }

    pub(super) fn unguarded(host: Host, file: String) -> Self {
        Self::new(host, None, file)
    }

    /// The first hosts of a simulation are its nodes: their indexes are the nodes' ids.
    fn new(host: Host, guarded: Option<usize>, file: String) -> Self {
        let past = Shared::new(Past::default());
        let node = Self {
            id: NodeId(host.index() as i32),
            node: SimNode::new(host.clone()),
            guarded,
            log: None,
            setup: Shared::new(Setup {
                file,
                cores: 1,
                ..Setup::default()
            }),
            past: past.clone(),
        };
        node.watch_ends(move |stage, brokers| {
            past.with(|past| {
                past.bulk = past.bulk_with(brokers);
                past.note_end(&host, stage, guarded.is_some());
            })
        });
        node
    }

    /// The last words of the processes that have failed since the last call.
    pub(super) fn take_failures(&self) -> Vec<String> {
        self.past.with(|past| std::mem::take(&mut past.failures))
    }

    /// True once after a removed node has said to keep its directory. The caller takes its disk out.
    pub(super) fn take_warning(&self) -> bool {
        self.past
            .with(|past| std::mem::take(&mut past.is_to_be_kept))
    }

    /// Tells its data directory from the ones before.
    pub(super) fn directory(&self) -> u64 {
        self.setup.with(|setup| setup.disk) + u64::from(self.turns())
    }

    /// The cluster that its data directory belongs to.
    pub(super) fn cluster(&self) -> Option<String> {
        Some(self.stored("node.json")?["cluster_id"].to_string())
    }

    pub(super) fn is_blank(&self) -> bool {
        self.cluster().is_none()
    }

    /// Some of its replicas have lost their state, and don't have it again yet.
    pub(super) fn lacks_state(&self) -> bool {
        self.brokers()
            .iter()
            .any(|broker| broker.stats().forgetful > 0)
    }

    /// No timer of an earlier fault starts it.
    pub(super) fn keep_down(&self) {
        self.setup.with(|setup| setup.turn += 1);
    }

    /// It is one, or is on its way in.
    pub(super) fn is_member(&self) -> bool {
        self.past.with(|past| past.place.is_some())
    }

    /// Each start names these nodes from now on.
    pub(super) fn join<'a>(&self, nodes: impl IntoIterator<Item = &'a Node>) {
        let place = settings::place(self, nodes.into_iter().map(Deref::deref));
        self.past.with(|past| past.place = Some(place));
    }

    /// How often it has left the cluster.
    pub(super) fn turns(&self) -> u32 {
        self.past.with(|past| past.turns)
    }

    pub(super) fn allow_to_leave(&self) {
        self.past.with(|past| past.may_leave = true);
    }

    /// Of all its processes so far.
    pub(super) fn bulk_counts(&self) -> BulkCounts {
        self.past.with(|past| past.bulk_with(&self.brokers()))
    }

    pub(super) fn is_serving(&self) -> bool {
        matches!(self.stage(), Stage::Serving | Stage::Stopping)
    }

    /// Its process ends with what was not flushed.
    pub(super) fn lose_power(&self) {
        self.node.lose_power();
        self.past.with(|past| past.is_wounded = true);
    }

    /// Its process has ended: the next one finds an empty disk.
    pub(super) fn replace_disk(&self) {
        self.host.disk(|disk| disk.replace());
        self.setup.with(|setup| setup.disk += 1);
        self.past.with(|past| past.is_wounded = true);
    }

    /// Whether it may lack what it has acknowledged.
    pub(super) fn is_wounded(&self) -> bool {
        let is_repaired = self.is_serving() && !self.lacks_state();
        self.past.with(|past| {
            past.is_wounded &= !is_repaired;
            past.is_wounded
        })
    }

    /// Starts the process, unless it runs or the machine is spare. `driver` watches that a lone node gets ready.
    pub(super) fn start(&self, cores: u16, driver: &Runtime) {
        let place = self.past.with(|past| past.place.clone());
        let Some(place) = place.filter(|_| !self.is_running()) else {
            return;
        };
        let file = self.setup.with(|setup| {
            (setup.cores, setup.turn) = (cores, setup.turn + 1);
            setup.file.clone()
        });
        let random = &mut Random::new(driver.random());
        let log = match self.guarded {
            Some(nodes) => settings::log(random, nodes),
            None if self.setup.with(|setup| setup.settles_late) => corelog_log::Options {
                settle_bytes: corelog_log::Options::default().settle_bytes,
                ..settings::eager_log(random)
            },
            None => settings::eager_log(random),
        };
        let flags = format!("{place} --cores {cores} {file}");
        self.serve(&flags, self.log.clone().unwrap_or(log));
        if self.guarded == Some(1) {
            let node = self.clone();
            let life = self.life();
            let late = driver.sleep(READY_WITHIN);
            driver.spawn(async move {
                late.await;
                let is_late = node.life() == life && node.stage() == Stage::Starting;
                assert!(!is_late, "node {} does not get ready", node.id);
            });
        }
    }

    /// Starts it on as many cores as before.
    pub(super) fn restart(&self, driver: &Runtime) {
        self.start(self.setup.with(|setup| setup.cores), driver);
    }

    pub(super) fn may_stop(&self) -> bool {
        self.stage() == Stage::Serving
    }

    /// By SIGTERM. False if something else has ended the process first.
    pub(super) async fn stop(&self, driver: &Runtime) -> bool {
        if !self.may_stop() {
            return false;
        }
        let life = self.life();
        self.terminate();
        while self.last_moment_of(life).is_none() {
            driver.sleep(Duration::from_millis(1)).await;
        }
        self.life() == life && self.stage() == Stage::Exited(Ok(()))
    }

    /// Waits until the node serves, if it is a member.
    pub(super) async fn ready(&self, client: &Runtime) {
        while self.is_member() && !self.is_serving() {
            client.sleep(Duration::from_millis(10)).await;
        }
    }

    /// How the cluster is, as each core of this node has heard.
    pub(super) fn health(&self) -> Vec<ClusterHealth> {
        self.brokers().iter().map(Broker::health).collect()
    }

    /// Of compaction since it was started.
    pub(super) fn passes(&self) -> u64 {
        let stats = |broker: &Handle| broker.stats().log.compaction.passes;
        self.brokers().iter().map(stats).sum()
    }

    /// Waits until every core knows that each partition has its leader and all its copies.
    pub(super) async fn hears_that_all_is_well(&self, client: &Runtime) {
        let is_well = |health: &ClusterHealth| {
            let lacks = health.leaderless + health.under_replicated;
            lacks == 0 && health.nodes.iter().all(|node| node.is_reachable)
        };
        while !self.health().iter().all(is_well) {
            client.sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until its disk has all records again as they were written.
    pub(super) async fn is_mended(&self, client: &Runtime) {
        let rt = self.host.runtime(CoreId(0));
        loop {
            let found = verify(&rt, Path::new(DIR)).await;
            // Files that are written to meanwhile may be gone, or look torn.
            let is_lost = |found: &Finding| {
                let is_segment = found.path.extension().is_some_and(|end| end == "log");
                is_segment && found.offsets.is_some()
            };
            if found.is_ok_and(|found| !found.iter().any(is_lost)) {
                return;
            }
            client.sleep(Duration::from_secs(1)).await;
        }
    }

    /// The broker of some core, if the node serves.
    pub(super) fn broker(&self, random: u64) -> Option<Handle> {
        let mut brokers = self.is_serving().then(|| self.brokers())?;
        Some(brokers.swap_remove((random % brokers.len() as u64) as usize))
    }

    /// A client's call: runs on a core of this node. None if the node is down, dies meanwhile, or
    /// does not answer in time.
    pub(super) async fn call<T: 'static, F>(
        &self,
        client: &Runtime,
        limit: Duration,
        ask: impl FnOnce(Handle) -> F,
    ) -> Option<T>
    where
        F: Future<Output = T> + 'static,
    {
        let broker = self.broker(client.random())?;
        let answer = on(&broker.runtime().clone(), ask(broker));
        timeout(client, limit, answer).await.ok().flatten()
    }
}
