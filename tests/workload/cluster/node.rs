//! One node of the cluster: the broker's own code on a simulated machine.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, Monotonic, NodeId, Random};
use corelog_broker::{AdminRequest, Broker, ClusterHealth, Opened, Setup, lanes};
use corelog_cluster::ClusterId;
use corelog_log::{Finding, Share, verify};
use corelog_rt::{Runtime, Shared, WeakShared, oneshot, timeout};
use corelog_sim::Host;
use corelog_simkafka::Listener;

use super::members::Membership;
use super::settings;
use super::stop::Course;
use super::transport::{Way, incarnation, name};
use crate::BulkCounts;
use crate::placement::{DIR, Failed, find, small_options};

const REGISTER_WAIT: Duration = Duration::from_secs(10);

pub(super) type Handle = Broker;

/// How long the start of a lone node may take, in simulated time.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// The brokers of the nodes that are up, by node and core. What routers between nodes know.
pub(super) type Directory = Shared<Vec<Vec<Handle>>>;

#[derive(Clone)]
pub(super) struct Node {
    pub id: NodeId,
    pub host: Host,
    pub directory: Directory,
    pub enforces_acls: bool,
    /// None draws small ones at each start.
    pub log: Option<corelog_log::Options>,
    nodes: usize,
    /// The lines of its configuration file that not all workloads have.
    file: &'static [(&'static str, &'static str)],
    /// How many cores it runs on; kept between lives.
    cores: Rc<Cell<u16>>,
    pub course: Rc<Cell<Course>>,
    /// Of each core, while its process runs.
    pub ways: Shared<Vec<Way>>,
    /// Of each core, once it serves clients. They are the process's own, and end with it.
    pub listeners: Shared<Vec<WeakShared<Listener>>>,
    /// How often its process was started.
    pub life: Rc<Cell<u64>>,
    /// When each of these processes has ended.
    ends: Shared<BTreeMap<u64, Monotonic>>,
    /// Its disk is not the first.
    replaced: Rc<Cell<bool>>,
    /// Without its disk, or what was not flushed there, until the others have sent it again.
    wounded: Rc<Cell<bool>>,
    /// All cores are ready, and the cluster knows how many there are.
    ready: Rc<Cell<bool>>,
    /// What its data directory says of the cluster. None if the machine is blank.
    membership: Shared<Option<Membership>>,
    /// How often it has left the cluster.
    turns: Rc<Cell<u32>>,
    /// Of the processes that have ended.
    pub earlier_bulk: Rc<Cell<BulkCounts>>,
}

impl Node {
    /// The first hosts of a simulation are its nodes: their indexes are the nodes' ids.
    pub(super) fn new(host: Host, directory: Directory, file: &'static [(&str, &str)]) -> Self {
        Self {
            id: NodeId(host.index() as i32),
            host,
            nodes: directory.with(|nodes| nodes.len()),
            directory,
            enforces_acls: false,
            log: None,
            file,
            cores: Rc::new(Cell::new(1)),
            course: Rc::new(Cell::new(Course::Down)),
            ways: Shared::new(Vec::new()),
            listeners: Shared::new(Vec::new()),
            life: Rc::new(Cell::new(0)),
            ends: Shared::new(BTreeMap::new()),
            replaced: Rc::new(Cell::new(false)),
            wounded: Rc::new(Cell::new(false)),
            ready: Rc::new(Cell::new(false)),
            membership: Shared::new(None),
            turns: Rc::new(Cell::new(0)),
            earlier_bulk: Rc::default(),
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.membership.with(|known| known.is_some())
    }

    pub(super) fn membership(&self) -> Option<Membership> {
        self.membership.with(|known| known.clone())
    }

    /// Its data directory says this from now on.
    pub(super) fn join(&self, membership: Membership) {
        self.membership.with(|known| *known = Some(membership));
    }

    /// Its process ends, and its data directory is emptied.
    pub(super) fn leave(&self) {
        self.kill();
        self.host.disk(|disk| disk.replace());
        self.replaced.set(false);
        self.wounded.set(false);
        self.membership.with(|known| *known = None);
        self.turns.set(self.turns.get() + 1);
    }

    /// How often it has left the cluster.
    pub(super) fn turns(&self) -> u32 {
        self.turns.get()
    }

    /// Its process runs, whether it serves already or not.
    pub(super) fn is_started(&self) -> bool {
        self.course.get() != Course::Down
    }

    pub(super) fn is_serving(&self) -> bool {
        self.broker(0).is_some()
    }

    /// Takes the node off the map, before its process ends.
    pub(super) fn mark_down(&self) {
        self.course.set(Course::Down);
        let (life, now) = (self.life.get(), self.host.sim().now());
        self.ends.with(|ends| *ends.entry(life).or_insert(now));
        self.earlier_bulk.set(self.bulk_counts());
        self.listeners.with(Vec::clear);
        drop(self.ways.with(std::mem::take));
        let gone = self
            .directory
            .with(|nodes| std::mem::take(&mut nodes[self.id.0 as usize]));
        drop(gone);
    }

    /// The last time at which the process of this life ran. None if it still does.
    pub(super) fn last_moment_of(&self, life: u64) -> Option<Monotonic> {
        let end = self.ends.with(|ends| ends.get(&life).copied())?;
        Some(Monotonic(end.0 - 1))
    }

    /// Where it listens for Kafka's protocol. The first host has the address 10.0.0.1.
    pub(super) fn address(&self) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, self.id.0 as u8 + 1], 9092))
    }

    /// As by SIGKILL.
    pub(super) fn kill(&self) {
        self.mark_down();
        self.host.kill();
    }

    /// Its process ends with what was not flushed.
    pub(super) fn lose_power(&self) {
        self.mark_down();
        self.host.power_loss();
        self.wounded.set(true);
    }

    /// Its process has ended: the next one finds an empty disk.
    pub(super) fn replace_disk(&self) {
        self.host.disk(|disk| disk.replace());
        self.replaced.set(true);
        self.wounded.set(true);
    }

    /// Whether it may lack what it has acknowledged.
    pub(super) fn is_wounded(&self) -> bool {
        let lacks = |broker: &Handle| broker.stats().forgetful > 0;
        if self.ready.get() && self.is_started() && !self.brokers().iter().any(lacks) {
            self.wounded.set(false);
        }
        self.wounded.get()
    }

    /// Starts the process; it serves once it is in the directory. `driver` watches the start from
    /// outside: one that nobody disturbs ends. A blank machine has nothing to start.
    pub(super) fn start(&self, cores: u16, driver: &Runtime) {
        if !self.is_member() {
            return;
        }
        self.cores.set(cores);
        self.course.set(Course::Up);
        self.ready.set(false);
        self.life.set(self.life.get() + 1);
        if self.is_lone() {
            driver.spawn(self.clone().watch_start(driver.clone()));
        }
        let (node, rt) = (self.clone(), self.host.runtime(CoreId(0)));
        rt.clone().spawn(async move {
            match node.boot(rt).await {
                Ok(()) => {}
                Err(error) => assert!(node.is_faulty(), "node {} starts: {error}", node.id),
            }
        });
    }

    /// Starts it on as many cores as before.
    pub(super) fn restart(&self, driver: &Runtime) {
        self.start(self.cores.get(), driver);
    }

    /// Whether all of the cluster is this node.
    fn is_lone(&self) -> bool {
        self.nodes == 1
    }

    async fn watch_start(self, driver: Runtime) {
        let life = self.life.get();
        driver.sleep(READY_WITHIN).await;
        let is_same = self.is_started() && self.life.get() == life;
        let is_late = is_same && !self.is_serving();
        assert!(!is_late, "node {} does not get ready", self.id);
    }

    fn is_faulty(&self) -> bool {
        self.host.disk(|disk| {
            let faults = &disk.faults;
            let errors_ppm =
                faults.read_errors_ppm + faults.write_errors_ppm + faults.flush_errors_ppm;
            errors_ppm > 0 || faults.capacity_bytes.is_some()
        })
    }

    async fn boot(&self, rt: Runtime) -> Result<(), Failed> {
        let cores = self.cores.get();
        let (placement, found) = find(&rt, cores).await?;
        let incomplete = found.is_incomplete();
        assert!(!incomplete, "node {} has lost a frame's directory", self.id);
        let log = settings::log(&mut Random::new(rt.random()), self.nodes);
        let log = self.log.clone().unwrap_or(log);
        let [a, b, c, ..] = rt.random().to_le_bytes();
        let mut opening = Vec::new();
        let shares = placement.share_out(found);
        for ((core, share), mesh) in (0..).map(CoreId).zip(shares).zip(lanes(cores, 1)) {
            let (node, rt, log) = (self.clone(), self.host.runtime(core), log.clone());
            let open = async move {
                let directory = node.directory.clone();
                let way = Way::open(&rt, cores, [a, b, c], node.nodes, directory).await;
                let way = way.expect("nobody else listens there");
                let setup = node.setup(&rt, share, mesh, incomplete, way.clone());
                let opened = Broker::open(rt, Setup { log, ..setup }).await?;
                Ok::<_, corelog_log::Error>((opened, way))
            };
            opening.push(on(&self.host.runtime(core), open));
        }
        let mut opened = Vec::new();
        for broker in opening {
            opened.push(broker.await.expect("the task of a core lives")?);
        }
        placement.commit(&rt).await?;
        let (opened, ways): (Vec<_>, Vec<_>) = opened.into_iter().unzip();
        let mut starting = Vec::new();
        for (core, opened) in (0..).map(CoreId).zip(opened) {
            starting.push(on(&self.host.runtime(core), Opened::start(opened)));
        }
        let mut brokers = Vec::new();
        for broker in starting {
            let broker = broker.await.expect("the task of a core lives");
            brokers.push(broker.unwrap_or_else(|why| panic!("node {}: {why}", self.id)));
        }
        if self.is_lone() {
            // Its doors open when it is ready. Peers are heard before that.
            all_ready(&brokers).await;
        }
        self.directory
            .with(|nodes| nodes[self.id.0 as usize] = brokers.clone());
        self.ways.with(|known| known.clone_from(&ways));
        for (core, way) in (0..).map(CoreId).zip(ways) {
            let rt = self.host.runtime(core);
            rt.spawn(async move { way.attach() });
        }
        all_ready(&brokers).await;
        if self.enforces_acls {
            // As a real node does before it listens. Afterwards it has all ACLs.
            self.register(&rt, &brokers[0]).await;
        }
        self.listen(&brokers).await;
        if self.replaced.get() && all_flushed(&brokers).await {
            // The first start on this disk has ended: the next one goes by what the log has.
            self.replaced.set(false);
        }
        if let Some(broker) = brokers.first() {
            self.register(&rt, broker).await;
        }
        self.ready.set(true);
        Ok(())
    }

    /// Opens the Kafka listener on each core.
    async fn listen(&self, brokers: &[Handle]) {
        let open = match self.enforces_acls {
            true => Listener::open_enforcing,
            false => Listener::open,
        };
        for broker in brokers {
            let opening = on(broker.runtime(), open(broker.clone(), self.address()));
            let opened = opening.await.expect("the task of a core lives");
            let listener = Shared::new(opened.expect("the port is free"));
            self.listeners.with(|all| all.push(listener.downgrade()));
            broker.runtime().spawn(async move {
                let _kept = listener;
                std::future::pending::<()>().await;
            });
        }
    }

    /// Tells the cluster on how many cores this node runs now: others send to the core that owns a
    /// group there.
    async fn register(&self, rt: &Runtime, broker: &Handle) {
        while broker
            .admin(self.registration(), REGISTER_WAIT)
            .await
            .is_err()
        {
            rt.sleep(Duration::from_millis(20)).await;
        }
    }

    /// Who this node is, as the metadata has it.
    pub(super) fn registration(&self) -> AdminRequest {
        AdminRequest::RegisterNode {
            cluster: ClusterId::from_random([7; 16]),
            node: corelog_cluster::Node {
                id: self.id,
                host: self.address().ip().to_string(),
                port: self.address().port(),
                cores: self.cores.get(),
                peers: name(self.id).parse().ok(),
                incarnation: incarnation(self.id),
                ..corelog_cluster::Node::default()
            },
        }
    }

    fn setup(
        &self,
        rt: &Runtime,
        share: Share,
        mesh: corelog_broker::Lanes,
        incomplete: bool,
        way: Way,
    ) -> Setup {
        let members = self.membership().expect("blank machines start nothing");
        Setup {
            node: self.id,
            cores: self.cores.get(),
            seed: rt.random(),
            log: small_options(),
            share,
            mesh,
            peers: Box::new(way),
            local: Arc::new(settings::file(self.id, self.file)),
            metadata_voters: members.voters,
            metadata_learners: members.learners,
            scan_incomplete: incomplete,
            metadata_expected: false,
            is_replaced: self.replaced.get(),
            lost_power: self.wounded.get(),
        }
    }

    /// Waits until every core of the node is ready, if it is a member.
    pub(super) async fn ready(&self, client: &Runtime) {
        while self.is_member() && !self.ready.get() {
            client.sleep(Duration::from_millis(10)).await;
        }
    }

    pub(super) fn brokers(&self) -> Vec<Handle> {
        self.directory
            .with(|nodes| nodes[self.id.0 as usize].clone())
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
        if self.course.get() == Course::Closing {
            return None;
        }
        self.directory.with(|nodes| {
            let brokers = &nodes[self.id.0 as usize];
            let core = random % (brokers.len() as u64).max(1);
            brokers.get(core as usize).cloned()
        })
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

/// Waits for each broker on its own core.
async fn all_ready(brokers: &[Handle]) {
    for broker in brokers {
        let ready = broker.clone();
        on(broker.runtime(), async move { ready.ready().await }).await;
    }
}

/// Whether all that the brokers have said is on the disk.
async fn all_flushed(brokers: &[Handle]) -> bool {
    for broker in brokers {
        let flushing = broker.clone();
        let flushed = on(broker.runtime(), async move { flushing.flush().await });
        if flushed.await != Some(true) {
            return false;
        }
    }
    true
}

/// Runs a future on a core; None if the core's process ends before it has.
pub(super) fn on<T: 'static, F: Future<Output = T> + 'static>(
    rt: &Runtime,
    future: F,
) -> impl Future<Output = Option<T>> + use<T, F> {
    let (tx, rx) = oneshot();
    rt.spawn(async move {
        let out = future.await;
        // Whoever asked may have given up.
        let _ = tx.send(out);
    });
    rx
}
