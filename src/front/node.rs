//! For tests: a broker of two cores with its listeners on each, on a simulated machine, and a client on
//! another. Deterministic; time is simulated.

use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{CoreId, Gathered, Member, NodeId, TimestampMs, TopicId};
use corelog_broker::{AdminRequest, Broker, Lanes, Peers, Setup, Traffic, lanes};
use corelog_cluster::{Admission, ClusterId, Local, core_of};
use corelog_log::{JournalId, JournalOptions, Share};
use corelog_record::{BatchBuilder, Codec, records};
use corelog_rt::{Notify, Runtime, Shared};
use corelog_sim::{Host, Options as SimOptions, Sim};
use corelog_wire::kafka::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse, ErrorCode,
};

pub(crate) use crate::kafka::client::{Client, produce_request, produced};
use crate::{Budget, Door, Options, kafka, native};

const CORES: u16 = 2;
const SECOND: Duration = Duration::from_secs(1);

/// What runs on each core, once it serves.
type Cores = Shared<Vec<Option<Core>>>;

struct Core {
    broker: Broker,
    kafka: Door,
    native: Door,
}

/// What a test may look at from the client's machine.
#[derive(Clone)]
pub(crate) struct Node {
    rt: Runtime,
    server: Host,
    cores: Cores,
    boot: Boot,
}

/// Boots a node, runs a test beside it, and ends both.
pub(crate) fn check<Fut>(test: impl FnOnce(Node) -> Fut + 'static)
where
    Fut: Future<Output = ()> + 'static,
{
    check_with(|_| {}, test);
}

/// With listeners of these settings.
pub(crate) fn check_door<Fut>(door: Options, test: impl FnOnce(Node) -> Fut + 'static)
where
    Fut: Future<Output = ()> + 'static,
{
    check_all(door, |_| {}, log_options(), test);
}

/// With a configuration file of the node's own.
pub(crate) fn check_with<Fut>(
    configure: impl FnOnce(&mut Local),
    test: impl FnOnce(Node) -> Fut + 'static,
) where
    Fut: Future<Output = ()> + 'static,
{
    check_all(Options::default(), configure, log_options(), test);
}

/// A node that keeps no record in memory: all that is fetched comes from the disk.
pub(crate) fn check_on_disk<Fut>(test: impl FnOnce(Node) -> Fut + 'static)
where
    Fut: Future<Output = ()> + 'static,
{
    let log = corelog_log::Options {
        settle_bytes: 1,
        tail_cache_bytes_max: 0,
        ..log_options()
    };
    check_all(Options::default(), |_| {}, log, test);
}

pub(crate) fn log_options() -> corelog_log::Options {
    corelog_log::Options {
        dir: "/data".into(),
        journal: JournalOptions {
            file_bytes: 16 << 20,
            prewrite_bytes: 1 << 20,
            ..JournalOptions::default()
        },
        disk_reserve_bytes: 0,
        ..corelog_log::Options::default()
    }
}

fn check_all<Fut>(
    door: Options,
    configure: impl FnOnce(&mut Local),
    log: corelog_log::Options,
    test: impl FnOnce(Node) -> Fut + 'static,
) where
    Fut: Future<Output = ()> + 'static,
{
    let sim = Sim::new(7, SimOptions::default());
    let (server, client) = (sim.add_host(), sim.add_host());
    let mut local = Local::new(NodeId(0));
    local.tell("log.dirs", "/data");
    configure(&mut local);
    let boot = Boot {
        door,
        local: Arc::new(local),
        log,
        shares: Shared::new(Vec::new()),
        lanes: Shared::new(Vec::new()),
        scanned: Vec::new(),
        named: Vec::new(),
        cores: Shared::new(Vec::new()),
    };
    let node = Node {
        rt: client.runtime(CoreId(0)),
        server: server.clone(),
        cores: boot.cores.clone(),
        boot,
    };
    sim.block_on(&client, async move {
        node.start(&[]).await;
        test(node).await;
    });
    sim.shut_down();
}

/// What the cores share while they boot.
#[derive(Clone)]
struct Boot {
    door: Options,
    local: Arc<Local>,
    log: corelog_log::Options,
    shares: Shared<Vec<Option<Share>>>,
    lanes: Shared<Vec<Option<Lanes>>>,
    scanned: Vec<Notify>,
    /// The journals of the last start.
    named: Vec<JournalId>,
    cores: Cores,
}

impl Boot {
    async fn run(self, rt: Runtime) {
        let core = usize::from(rt.core().0);
        if core == 0 {
            self.scan(&rt).await;
        }
        self.scanned[core].notified().await;
        let share = self.shares.with(|shares| shares[core].take()).unwrap();
        let setup = Setup {
            node: NodeId(0),
            cores: CORES,
            seed: 5,
            log: self.log.clone(),
            share,
            mesh: self.lanes.with(|lanes| lanes[core].take()).unwrap(),
            peers: Box::new(Silent),
            metadata_voters: vec![Member {
                node: NodeId(0),
                id: 1,
            }],
            metadata_learners: Vec::new(),
            local: Arc::clone(&self.local),
            scan_incomplete: false,
            metadata_expected: false,
            is_replaced: false,
            lost_power: false,
        };
        let opened = Broker::open(rt.clone(), setup).await.unwrap();
        let broker = opened.start().await.unwrap();
        broker.ready().await;
        if core == 0 {
            register(&broker, NodeId(0)).await;
        }
        let address = address(rt.core());
        let budget = Budget::new(&self.door);
        let options = || self.door.clone();
        let listener = kafka::Listener {
            name: "PLAINTEXT".into(),
            at: address,
            host: "broker.test".into(),
            port: 9092,
        };
        let kafka = kafka::open(broker.clone(), listener, options(), budget.clone());
        let kafka = kafka.await.unwrap();
        let told = native::Address {
            host: "broker.test".into(),
            port: NATIVE_PORT,
        };
        let address = native_address(rt.core());
        let native = native::open(broker.clone(), address, told, options(), budget);
        let native = native.await.unwrap();
        let core = Core {
            broker,
            kafka,
            native,
        };
        self.cores
            .with(|cores| cores[usize::from(rt.core().0)] = Some(core));
    }

    async fn scan(&self, rt: &Runtime) {
        let scan = corelog_log::scan(rt, Path::new("/data"), &self.named)
            .await
            .unwrap();
        let shares = scan.share_out(&journals(), 1, |group| core_of(group.group, CORES));
        self.shares
            .with(|all| *all = shares.into_iter().map(Some).collect());
        self.scanned.iter().for_each(Notify::notify);
    }
}

/// One a core.
fn journals() -> Vec<JournalId> {
    (1..=u64::from(CORES)).map(JournalId).collect()
}

/// Other nodes are there in name only.
struct Silent;

impl Peers for Silent {
    fn send(&self, _: NodeId, _: CoreId, _: Traffic, _: Gathered) -> bool {
        false
    }

    fn know(&self, _: &corelog_cluster::Node) {}
}

async fn register(broker: &Broker, id: NodeId) {
    let node = corelog_cluster::Node {
        id,
        host: "broker.test".into(),
        port: 9092,
        cores: CORES,
        ..corelog_cluster::Node::default()
    };
    let cluster = ClusterId::from_random([9; 16]);
    let request = AdminRequest::RegisterNode { cluster, node };
    // The metadata has no leader for a moment when another node is let in.
    let _ = broker.admin(request, 10 * SECOND).await;
}

fn address(core: CoreId) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 9092 + core.0))
}

/// Of the native protocol, on core 0.
pub(crate) const NATIVE_PORT: u16 = 9192;

pub(crate) fn native_address(core: CoreId) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], NATIVE_PORT + core.0))
}

impl Node {
    /// `named`: the journals that there are.
    async fn start(&self, named: &[JournalId]) {
        let mut boot = self.boot.clone();
        boot.named = named.to_vec();
        boot.lanes = Shared::new(lanes(CORES, 16).into_iter().map(Some).collect());
        boot.scanned = (0..CORES).map(|_| Notify::new()).collect();
        let none = (0..CORES).map(|_| None).collect();
        drop(self.cores.with(|cores| std::mem::replace(cores, none)));
        self.server.start(CORES, |rt| boot.clone().run(rt));
        while self.cores.with(|cores| cores.iter().any(Option::is_none)) {
            self.rt.sleep(Duration::from_millis(1)).await;
        }
    }

    /// Kills the broker, changes a bit where its files hold `text` first, and starts it again.
    pub(crate) async fn restart_damaged(&self, text: &str) {
        self.server.kill();
        self.server.disk(|disk| {
            let files = disk.files().into_iter().map(|(path, _)| path);
            let found = files.filter_map(|path| {
                let bytes = disk.peek(&path)?;
                let mut windows = bytes.windows(text.len());
                Some((path, windows.position(|w| w == text.as_bytes())?))
            });
            for (path, position) in found.collect::<Vec<_>>() {
                disk.flip(&path, position as u64, 1);
            }
        });
        self.start(&journals()).await;
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.rt
    }

    pub(crate) fn broker(&self, core: usize) -> Broker {
        self.cores
            .with(|cores| cores[core].as_ref().unwrap().broker.clone())
    }

    pub(crate) fn door(&self, core: usize) -> Door {
        self.cores
            .with(|cores| cores[core].as_ref().unwrap().kafka.clone())
    }

    pub(crate) fn native_door(&self, core: usize) -> Door {
        self.cores
            .with(|cores| cores[core].as_ref().unwrap().native.clone())
    }

    /// Makes the disk so many times as slow: what is appended commits that much later.
    pub(crate) fn slow_disk(&self, slowness: u32) {
        self.server.disk(|disk| disk.faults.slowness = slowness);
    }

    /// From now on every flush and write of the disk fails.
    pub(crate) fn break_disk(&self) {
        self.server.disk(|disk| {
            disk.faults.write_errors_ppm = 1_000_000;
            disk.faults.flush_errors_ppm = 1_000_000;
        });
    }

    /// Changes a bit of the largest segment.
    pub(super) fn damage_segment(&self, position: u64) {
        self.damage_largest("log", position);
    }

    /// Changes a bit of the largest file of this kind.
    pub(super) fn damage_largest(&self, extension: &str, position: u64) {
        self.server.disk(|disk| {
            let files = disk.files().into_iter();
            let found = files.filter(|(path, _)| path.extension().is_some_and(|e| e == extension));
            let (path, _) = found.max_by_key(|(_, bytes)| *bytes).unwrap();
            disk.flip(&path, position, 1);
        });
    }

    /// How many files of this kind the disk holds.
    pub(super) fn count_files(&self, extension: &str) -> usize {
        let is_one = |path: &Path| path.extension().is_some_and(|e| e == extension);
        self.server
            .disk(|disk| disk.files().iter().filter(|(path, _)| is_one(path)).count())
    }

    /// All that the disk holds, in bytes; None lets it grow again.
    pub(super) fn bound_disk(&self, bytes: Option<u64>) {
        self.server.disk(|d| d.faults.capacity_bytes = bytes);
    }

    /// Makes a node known that does not run.
    pub(crate) async fn register_other(&self, id: NodeId) {
        let broker = self.broker(0);
        while broker.image(|image| image.node(id).is_none()) {
            let admission = Admission {
                name: format!("other-{id}:9292"),
                incarnation: 1 + u64::from(id.0.unsigned_abs()),
                node: Some(id),
            };
            let _ = broker.admin(AdminRequest::Admit(admission), SECOND).await;
            register(&broker, id).await;
            self.rt.sleep(SECOND / 100).await;
        }
    }

    /// Connected to one core's listener for Kafka's protocol.
    pub(crate) async fn client(&self, core: u16) -> Client {
        Client::connect(self.rt.clone(), address(CoreId(core))).await
    }

    /// A topic of four partitions, on both cores.
    pub(crate) async fn topic(&self, name: &str, configs: &[(&str, &str)]) -> TopicId {
        let mut client = self.client(0).await;
        let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
            name,
            value: Some(value),
        });
        let topic = CreatableTopic {
            name,
            num_partitions: 4,
            replication_factor: 1,
            configs: configs.collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![topic].into(),
            timeout_ms: 5000,
            ..Default::default()
        };
        let body = client.ask(7, &request).await;
        let response = CreateTopicsResponse::decode(7, &body).unwrap();
        let topic = response.topics.first().unwrap();
        assert_eq!(topic.error_code, ErrorCode::NONE, "{topic:?}");
        topic.topic_id
    }
}

/// A batch of records with these values.
pub(crate) fn batch(values: &[&str]) -> BytesMut {
    let mut builder = BatchBuilder::new(Codec::None);
    for value in values {
        let now = TimestampMs(1_700_000_000_000);
        builder
            .push(now, None, Some(value.as_bytes()), &[])
            .unwrap();
    }
    builder.finish()
}

/// The values of batches that stand back to back, with their offsets.
pub(crate) fn values(bytes: &[u8]) -> Vec<(i64, String)> {
    let mut values = Vec::new();
    for found in corelog_record::batches(bytes) {
        let (_, batch) = found.unwrap();
        for record in records(batch, 1 << 20).unwrap().iter() {
            let record = record.unwrap();
            let value = String::from_utf8(record.value.unwrap_or_default().to_vec()).unwrap();
            values.push((record.offset.0, value));
        }
    }
    values
}
