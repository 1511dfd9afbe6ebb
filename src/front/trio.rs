//! For tests: three brokers of one core each with their Kafka listeners, on simulated machines, and a client on another.
//! A test decides when the nodes find that one of them is lost.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CoreId, Gathered, Member, Monotonic, NodeId, PartitionIndex, TopicId};
use corelog_broker::{AdminRequest, Broker, PartitionKey, Peers, Setup, Traffic, lanes};
use corelog_cluster::{ClusterId, Local, Node, TopicSpec};
use corelog_log::JournalId;
use corelog_rt::{Notify, Runtime, Shared};
use corelog_sim::{Host, Options as SimOptions, Sim};

use crate::node::{Client, log_options};
use crate::{Budget, Door, Options, kafka};

const NODES: [i32; 3] = [0, 1, 2];
/// Of a frame between two nodes.
const LATENCY: Duration = Duration::from_micros(200);
const LOOK: Duration = Duration::from_micros(100);
const SECOND: Duration = Duration::from_secs(1);

/// When each frame arrives, and from whom.
type Inbox = Shared<VecDeque<(Monotonic, NodeId, Bytes)>>;

#[derive(Clone)]
pub(crate) struct Trio {
    pub(crate) rt: Runtime,
    machines: [Machine; 3],
    /// No frame arrives, and no node notices.
    is_jammed: Shared<bool>,
}

#[derive(Clone)]
struct Machine {
    host: Host,
    serving: Shared<Option<(Broker, Door)>>,
    inbox: Inbox,
    arrived: Notify,
}

/// One node's way to the others.
struct Wire {
    from: NodeId,
    rt: Runtime,
    inboxes: [(Inbox, Notify); 3],
    is_jammed: Shared<bool>,
}

impl Peers for Wire {
    fn send(&self, to: NodeId, _: CoreId, _: Traffic, frame: Gathered) -> bool {
        if !self.is_jammed.with(|is_jammed| *is_jammed) {
            let (inbox, arrived) = &self.inboxes[place(to.0)];
            let frame = (self.rt.now() + LATENCY, self.from, frame.concat().into());
            inbox.with(|inbox| inbox.push_back(frame));
            arrived.notify();
        }
        true
    }

    fn know(&self, _: &Node) {}
}

fn place(node: i32) -> usize {
    usize::try_from(node).unwrap()
}

fn address(node: i32) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1 + u8::try_from(node).unwrap()], 9092))
}

/// Forms the cluster, runs a test beside it, and ends both.
pub(crate) fn check(test: impl AsyncFnOnce(Trio) + 'static) {
    let sim = Sim::new(7, SimOptions::default());
    let machines = NODES.map(|_| Machine {
        host: sim.add_host(),
        serving: Shared::new(None),
        inbox: Shared::new(VecDeque::new()),
        arrived: Notify::new(),
    });
    let client = sim.add_host();
    let trio = Trio {
        rt: client.runtime(CoreId(0)),
        machines,
        is_jammed: Shared::new(false),
    };
    sim.block_on(&client, async move {
        for node in NODES {
            let host = &trio.machines[place(node)].host;
            host.start(1, |rt| trio.clone().boot(rt, node));
        }
        let serves = |machine: &Machine| machine.serving.with(|serving| serving.is_some());
        trio.until(|| trio.machines.iter().all(serves)).await;
        test(trio).await;
    });
    sim.shut_down();
}

impl Trio {
    async fn boot(self, rt: Runtime, node: i32) {
        let broker = self.open(&rt, NodeId(node)).await;
        let machine = self.machines[place(node)].clone();
        rt.spawn(machine.clone().deliver(broker.clone()));
        for other in NODES.into_iter().filter(|other| *other != node) {
            broker.peer_changed(NodeId(other), true);
        }
        broker.ready().await;
        let (at, host) = (address(node), address(node).ip().to_string());
        let request = AdminRequest::RegisterNode {
            cluster: ClusterId::from_random([9; 16]),
            node: Node {
                id: NodeId(node),
                host: host.clone(),
                port: at.port(),
                cores: 1,
                ..Node::default()
            },
        };
        while broker.admin(request.clone(), SECOND).await.is_err() {
            rt.sleep(SECOND / 50).await;
        }
        let listener = kafka::Listener {
            name: "PLAINTEXT".into(),
            at,
            host,
            port: at.port(),
        };
        let budget = Budget::new(&Options::default());
        let door = kafka::open(broker.clone(), listener, Options::default(), budget);
        let serving = Some((broker, door.await.unwrap()));
        machine.serving.with(|slot| *slot = serving);
    }

    async fn open(&self, rt: &Runtime, node: NodeId) -> Broker {
        let scan = corelog_log::scan(rt, Path::new("/data"), &[]).await;
        let mut shares = scan.unwrap().share_out(&[JournalId(1)], 1, |_| CoreId(0));
        let voter = |node: i32| Member {
            node: NodeId(node),
            id: 1 + u64::from(node.unsigned_abs()),
        };
        let inbox = |machine: &Machine| (machine.inbox.clone(), machine.arrived.clone());
        let setup = Setup {
            node,
            cores: 1,
            seed: rt.random(),
            log: log_options(),
            share: shares.remove(0),
            mesh: lanes(1, 16).remove(0),
            peers: Box::new(Wire {
                from: node,
                rt: rt.clone(),
                inboxes: self.machines.each_ref().map(inbox),
                is_jammed: self.is_jammed.clone(),
            }),
            metadata_voters: NODES.map(voter).into(),
            metadata_learners: Vec::new(),
            local: Arc::new(Local::new(node)),
            scan_incomplete: false,
            metadata_expected: false,
            is_replaced: false,
            lost_power: false,
        };
        let opened = Broker::open(rt.clone(), setup).await.unwrap();
        opened.start().await.unwrap()
    }

    pub(crate) fn broker(&self, node: i32) -> Broker {
        let serving = &self.machines[place(node)].serving;
        serving.with(|serving| serving.as_ref().unwrap().0.clone())
    }

    pub(crate) async fn client(&self, node: i32) -> Client {
        Client::connect(self.rt.clone(), address(node)).await
    }

    pub(crate) async fn until(&self, condition: impl Fn() -> bool) {
        let began = self.rt.now();
        while !condition() {
            assert!(self.rt.now().since(began) < 30 * SECOND, "it never came");
            self.rt.sleep(LOOK).await;
        }
    }

    /// Makes a topic with one partition, and waits until the first of its replicas leads.
    pub(crate) async fn topic(&self, name: &str, replicas: &[i32]) -> TopicId {
        let partition = PartitionIndex(0);
        let topic = TopicSpec {
            name: name.into(),
            partitions: -1,
            replication: -1,
            assignments: vec![(partition, replicas.iter().copied().map(NodeId).collect())],
            configs: Vec::new(),
        };
        let request = AdminRequest::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        };
        let broker = self.broker(0);
        let (core, rt) = (broker.clone(), broker.runtime());
        rt.spawn(async move { drop(core.admin(request, 10 * SECOND).await.unwrap()) });
        let id = || broker.image(|image| image.topic_named(name).map(|topic| topic.id));
        self.until(|| id().is_some()).await;
        let topic = id().unwrap();
        let leader = |node| {
            self.broker(node)
                .leadership(PartitionKey { topic, partition })
        };
        let knows = |node| leader(node).leader == Some(NodeId(replicas[0]));
        self.until(|| NODES.into_iter().all(knows)).await;
        self.rt.sleep(SECOND).await;
        topic
    }

    /// The other nodes find the loss after `unnoticed`.
    pub(crate) fn kill(&self, node: i32, unnoticed: Duration) {
        self.machines[place(node)].host.kill();
        self.machines[place(node)].serving.with(Option::take);
        for machine in &self.machines {
            let Some((broker, _)) = machine.serving.with(|serving| serving.clone()) else {
                continue;
            };
            broker.runtime().clone().spawn(async move {
                broker.runtime().sleep(unnoticed).await;
                broker.peer_changed(NodeId(node), false);
            });
        }
    }

    /// The steps of a planned stop, up to the closed listener.
    pub(crate) fn stop(&self, node: i32) {
        let serving = &self.machines[place(node)].serving;
        let (broker, door) = serving.with(|serving| serving.clone()).unwrap();
        broker.runtime().clone().spawn(async move {
            broker.hand_over().await;
            crate::linger(&broker, std::slice::from_ref(&door)).await;
            door.drain().await;
        });
    }

    pub(crate) fn jam(&self) {
        self.is_jammed.with(|is_jammed| *is_jammed = true);
    }

    /// Makes each step of an election so many times as long.
    pub(crate) fn slow_disks(&self, slowness: u32) {
        for machine in &self.machines {
            machine.host.disk(|disk| disk.faults.slowness = slowness);
        }
    }
}

impl Machine {
    async fn deliver(self, broker: Broker) {
        let rt = broker.runtime();
        loop {
            let Some((at, from, frame)) = self.inbox.with(VecDeque::pop_front) else {
                self.arrived.notified().await;
                continue;
            };
            rt.sleep(at.since(rt.now())).await;
            broker.peer_frame(from, frame);
        }
    }
}
