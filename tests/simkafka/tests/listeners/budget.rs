//! The budget of a produce request together with the fetch that reads it, summed over all nodes.
//!
//! The nodes have two cores each. They get 1,000 requests of 5 kB per second, in 12 partitions.
//! Each limit lies just above today's count, so lower it when a change saves work.
//! `just budget` prints the counts.

use std::net::SocketAddr;
use std::time::Duration;

use corelog_base::{CoreId, NodeId, PartitionIndex, TopicId};
use corelog_broker::{AdminRequest, PartitionKey};
use corelog_rt::{Runtime, Shared};
use corelog_sim::Sim;
use corelog_simkafka::{SimNode, assigned_topic, run_on_core};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::{READ_UNCOMMITTED, SubscribeRequest, SubscribeResponse};

use crate::fixtures::consumer::{Consumer, Listing};
use crate::fixtures::node::{await_serving, batch, test_settings, values, wait_until};
use crate::fixtures::{kafka, native};

/// Each topic has one leader, one consumer, and a producer per partition.
const TOPICS: [&str; 3] = ["a", "b", "c"];
const PARTITIONS_PER_TOPIC: i32 = 4;
const RECORDS_PER_REQUEST: usize = 5;
const RECORD_BYTES: usize = 1000;
/// The time between two requests of one producer. Twelve of them send 1,000 per second.
const REQUEST_INTERVAL: Duration = Duration::from_millis(12);
const WARM_UP: Duration = Duration::from_secs(1);
const COUNTED_TIME: Duration = Duration::from_secs(2);

/// The name of each count, in the order of [`counts_of`] and of the limits.
const COUNT_NAMES: [&str; 8] = [
    "sends",
    "messages between cores",
    "flushes",
    "spawned tasks",
    "polls",
    "allocations",
    "clock reads",
    "timers",
];

#[derive(Clone, Copy, Debug)]
enum Protocol {
    Kafka,
    Native,
}

/// The requests that were acknowledged, and the records that were read.
#[derive(Clone, Copy, Default)]
struct Progress {
    requests: usize,
    records_read: usize,
}

/// The clients of one topic.
#[derive(Clone)]
struct TopicClients {
    rt: Runtime,
    protocol: Protocol,
    name: &'static str,
    topic: TopicId,
    leader: SocketAddr,
    progress: Shared<Progress>,
}

#[test]
fn a_kafka_request_with_three_replicas() {
    check_budget(3, Protocol::Kafka, [6.7, 1.3, 3.1, 0.1, 35.0, 128.5, 64.0, 4.6]);
}

#[test]
fn a_native_request_with_three_replicas() {
    check_budget(3, Protocol::Native, [6.7, 1.7, 3.1, 0.1, 34.5, 116.5, 59.0, 4.6]);
}

#[test]
fn a_kafka_request_with_one_replica() {
    check_budget(1, Protocol::Kafka, [2.1, 1.3, 1.1, 0.1, 11.8, 53.0, 30.0, 1.5]);
}

#[test]
fn a_native_request_with_one_replica() {
    check_budget(1, Protocol::Native, [2.1, 1.7, 1.1, 0.1, 11.6, 41.5, 25.0, 1.5]);
}

/// Runs the load on `node_count` nodes, prints the counts per request, and compares them with
/// `limits`.
fn check_budget(node_count: usize, protocol: Protocol, limits: [f64; 8]) {
    let sim = Sim::new(7, Default::default());
    sim.count_allocations(corelog_fuzz::allocation_count);
    let nodes = start_nodes(&sim, node_count);

    let client = sim.add_host();
    let rt = client.runtime(CoreId(0));
    let counts = sim.block_on(&client, count_per_request(rt, nodes, protocol));
    sim.shut_down();

    let cells = COUNT_NAMES.iter().zip(counts).map(|(name, count)| format!("{count:.1} {name}"));
    let row = format!("{protocol:?}, {node_count} nodes: {}", Vec::from_iter(cells).join(", "));
    println!("{row}");

    for ((name, count), limit) in COUNT_NAMES.iter().zip(counts).zip(limits) {
        assert!(count <= limit, "the limit of {name} is {limit}. {row}");
        assert!(count >= 0.8 * limit - 0.1, "lower the limit of {name}. {row}");
    }
}

fn start_nodes(sim: &Sim, node_count: usize) -> Vec<SimNode> {
    let nodes = Vec::from_iter((0..node_count).map(|_| SimNode::new(sim.add_host())));
    let join = Vec::from_iter(nodes.iter().map(SimNode::name)).join(",");

    for (id, node) in nodes.iter().enumerate() {
        let name = node.name();
        let flags = format!("--cores 2 --node-id {id} --join {join} --advertise-peers {name}");
        let flags = format!("{flags} --listen-native {}", native_address(node));
        node.spawn(test_settings(node, &Vec::from_iter(flags.split_whitespace())));
    }
    nodes
}

fn native_address(node: &SimNode) -> SocketAddr {
    SocketAddr::new(node.host.address(), 9192)
}

/// Starts the clients, and returns the counts per request after the warm-up.
async fn count_per_request(rt: Runtime, nodes: Vec<SimNode>, protocol: Protocol) -> [f64; 8] {
    for node in &nodes {
        await_serving(&rt, node).await;
    }

    let progress = Shared::new(Progress::default());
    let mut all_clients = Vec::new();
    for (index, name) in TOPICS.into_iter().enumerate() {
        let leader_index = index % nodes.len();
        let topic = create_topic(&rt, &nodes, name, leader_index).await;
        let leader = match protocol {
            Protocol::Kafka => nodes[leader_index].address(),
            Protocol::Native => native_address(&nodes[leader_index]),
        };
        let (rt, progress) = (rt.clone(), progress.clone());
        all_clients.push(TopicClients { rt, protocol, name, topic, leader, progress });
    }

    // The producers take turns, so that the requests arrive evenly.
    let producer_count = TOPICS.len() as u32 * PARTITIONS_PER_TOPIC.unsigned_abs();
    all_clients.iter().for_each(|clients| rt.spawn(clients.clone().consume()));
    for partition in 0..PARTITIONS_PER_TOPIC {
        for clients in &all_clients {
            rt.spawn(clients.clone().produce(partition));
            rt.sleep(REQUEST_INTERVAL / producer_count).await;
        }
    }

    rt.sleep(WARM_UP).await;
    let (counts_before, progress_before) = (counts_of(&nodes), progress.with(|now| *now));
    rt.sleep(COUNTED_TIME).await;
    let (counts_after, progress_after) = (counts_of(&nodes), progress.with(|now| *now));

    let requests = progress_after.requests - progress_before.requests;
    let requests_read =
        (progress_after.records_read - progress_before.records_read) / RECORDS_PER_REQUEST;
    let requests_due = COUNTED_TIME.as_millis() as usize;
    assert!(requests.abs_diff(requests_due) <= 20, "the rate is not held: {requests} requests");
    assert!(requests_read.abs_diff(requests) <= 20, "{requests_read} of {requests} were read");

    std::array::from_fn(|index| {
        (counts_after[index] - counts_before[index]) as f64 / requests as f64
    })
}

/// Returns the totals of all nodes so far.
fn counts_of(nodes: &[SimNode]) -> [u64; 8] {
    let mut totals = [0; 8];
    for node in nodes {
        let work = node.host.work();
        let stats = Vec::from_iter(node.brokers().iter().map(|core| core.stats()));
        let counts = [
            work.sends,
            stats.iter().map(|core| core.mesh_messages).sum(),
            stats.iter().map(|core| core.log.frames_written).sum(),
            work.spawned_tasks,
            work.polls,
            work.allocations,
            work.clock_reads,
            work.timers,
        ];
        totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
    }
    totals
}

/// Creates a topic with a replica on each node, and waits until one of them leads all partitions.
async fn create_topic(rt: &Runtime, nodes: &[SimNode], name: &str, leader_index: usize) -> TopicId {
    let node_id = |step| NodeId(((leader_index + step) % nodes.len()) as i32);
    let replicas = Vec::from_iter((0..nodes.len()).map(node_id));
    let spec = assigned_topic(name, (0..PARTITIONS_PER_TOPIC).map(|_| replicas.clone()), &[]);
    let request = AdminRequest::CreateTopics { topics: vec![spec], validate_only: false };

    let leader = &nodes[leader_index];
    let broker = leader.brokers().remove(0);
    let creator = broker.clone();
    let creating = async move { creator.admin(request, Duration::from_secs(10)).await.unwrap() };
    run_on_core(broker.runtime(), creating).await.unwrap();

    let topic = broker.image(|image| image.topic_named(name).unwrap().id);
    let leads = |index| leader.leads(PartitionKey { topic, partition: PartitionIndex(index) });
    wait_until(rt, || (0..PARTITIONS_PER_TOPIC).all(leads)).await;
    topic
}

impl TopicClients {
    /// Sends one request to a partition in each [`REQUEST_INTERVAL`], for ever.
    async fn produce(self, partition: i32) {
        let records = batch(&[&*"x".repeat(RECORD_BYTES); RECORDS_PER_REQUEST]);
        match self.protocol {
            Protocol::Kafka => {
                let mut client = kafka::Client::connect(self.rt.clone(), self.leader).await;
                let mut send = async || client.produce(self.name, partition, &records).await.0;
                self.repeat(async || assert_eq!(send().await, ErrorCode::NONE)).await;
            }
            Protocol::Native => {
                let mut client = native::Client::connect_to(self.rt.clone(), self.leader).await;
                let mut send = async || client.produce(self.topic.0, partition, &records).await.0;
                self.repeat(async || assert_eq!(send().await, 0)).await;
            }
        }
    }

    async fn repeat(&self, mut request: impl AsyncFnMut()) {
        let mut due = self.rt.now();
        loop {
            request().await;
            self.progress.with(|progress| progress.requests += 1);

            due = due + REQUEST_INTERVAL;
            self.rt.sleep(due.since(self.rt.now())).await;
        }
    }

    /// Reads all partitions for ever: by fetches in a session, or by a subscription.
    async fn consume(self) {
        let count = |records| self.progress.with(|progress| progress.records_read += records);
        match self.protocol {
            Protocol::Kafka => {
                let client = kafka::Client::connect(self.rt.clone(), self.leader).await;
                let mut consumer =
                    Consumer::new(client, self.topic, PARTITIONS_PER_TOPIC, Listing::Session);
                loop {
                    count(consumer.poll().await.record_count);
                }
            }
            Protocol::Native => {
                let parts =
                    (0..PARTITIONS_PER_TOPIC).map(|index| native::part(self.topic.0, index, 0));
                let request = SubscribeRequest {
                    credit_bytes: 1 << 30,
                    bytes_max: 1 << 20,
                    isolation: READ_UNCOMMITTED,
                    parts: parts.collect(),
                };

                let mut client = native::Client::connect_to(self.rt.clone(), self.leader).await;
                client.send(&request, Vec::new()).await;
                loop {
                    let frame = client.read_frame().await.unwrap();
                    let view = frame.view();
                    for sent in view.read::<SubscribeResponse>().unwrap().parts.iter() {
                        count(values(frame.fetched_bytes(&sent.fetched)).len());
                    }
                }
            }
        }
    }
}
