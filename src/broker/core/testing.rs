//! A test fixture that runs the first core of node 1 on a simulated machine. The second core and
//! all other nodes are silent, unless a test acts for them.

use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use corelog_base::{
    CoreId, Gathered, GroupId, LeaderEpoch, Member, NodeId, PartitionIndex, TopicId,
};
use corelog_cluster::{Local, MoveReason, Moving, Node, Partition, Record, TopicCreated, core_of};
use corelog_consensus::{Consensus, In, Out, PeerMessage, Spec};
use corelog_log::{JournalId, Options, scan};
use corelog_rt::{Runtime, Shared, oneshot};
use corelog_sim::{Options as SimOptions, Sim, Simulated};

use super::{Core, Opened, Peers, Setup, Traffic, inbox, lanes};
use crate::api::{Leadership, PartitionKey};
use crate::metadata::{Fresh, Published};
use crate::remote::{Frame, PeerRequest, PeerResponse};
use crate::shard::lifecycle::publish;

const CORES: u16 = 2;
pub(crate) const NODE: NodeId = NodeId(1);
pub(crate) const TOPIC: TopicId = TopicId([3; 16]);

/// The frames that were sent to other nodes, each with its destination.
type Sent/*>SentFrames*/ = Shared<Vec<(NodeId, Frame)>>;

/// A running core under test, with the frames that it has sent.
pub(crate) struct Bench/*>CoreFixture*/ {
    pub(crate) here/*>core*/: Rc<Core>,
    sent: Sent,
    /// The setup of the second core, until that core is started.
    second/*>second_core_setup*/: Shared<Option<Setup>>,
}

/// A transport that records each frame and delivers none.
struct Silent/*>RecordingPeers*/(Sent);

impl Peers for Silent {
    fn send(&self, to: NodeId, _core: CoreId, _traffic: Traffic, frame: Gathered) -> bool {
        let frame = Frame::decode(frame.concat().into()).expect("it was just encoded");
        self.0.with(|sent| sent.push((to, frame)));
        true
    }

    fn know(&self, _node: &Node) {}
}

/// Runs `test` on the first core of node 1, in a cluster of `node_count` nodes.
pub(crate) fn check<Fut>(node_count: i32, test: impl FnOnce(Bench) -> Fut + 'static)
where
    Fut: Future<Output = ()> + 'static,
{
    let sim = Sim::new(7, SimOptions::default());
    let host = sim.add_host();
    let rt = host.runtime(CoreId(0));
    sim.block_on(&host, async move { test(open(rt, node_count).await).await });
    sim.shut_down();
}

/// Opens and starts the first core, on an empty data directory.
async fn open(rt: Runtime, node_count: i32) -> Bench {
    let dir = Path::new("/data");
    rt.create_dir_all(dir).await.unwrap();
    let scanned = scan(&rt, dir, &[]).await.unwrap();
    let journals = [JournalId(1), JournalId(2)];
    let mut shares = scanned.share_out(&journals, 1, |group| core_of(group.group, CORES));
    let sent = Sent::new(Vec::new());
    let mut endpoints = lanes(CORES, 1);
    let mut setup = || Setup {
        node: NODE,
        cores: CORES,
        seed: 5,
        log: Options {
            dir: dir.into(),
            disk_reserve_bytes: 0,
            // Make every read of settled records go to the disk.
            tail_cache_bytes_max: 0,
            ..Options::default()
        },
        share: shares.remove(0),
        mesh: endpoints.remove(0),
        peers: Box::new(Silent(sent.clone())),
        local: Arc::new(Local::new(NODE)),
        metadata_voters: (1..=node_count).map(member).collect(),
        metadata_learners: Vec::new(),
        is_replaced: false,
        lost_power: false,
        scan_incomplete: false,
        metadata_expected: false,
    };
    let opened = Opened::open(rt, setup()).await.unwrap();
    let core = opened.serve().await.unwrap();
    let second = Shared::new(Some(setup()));
    Bench { here: core, sent, second }
}

/// Returns the record that creates a topic with one partition, whose only replica is on node 1.
pub(crate) fn lone_topic/*>single_replica_topic*/(name: &str) -> Record {
    topic(name, vec![member(1)])
}

/// Returns the record that creates the test topic, with one partition on `replicas`.
fn topic(name: &str, replicas: Vec<Member>) -> Record {
    let group = GroupId(100);
    let partition = PartitionIndex(0);
    Record::TopicCreated(TopicCreated {
        id: TOPIC,
        name: name.into(),
        partitions: vec![Partition {
            index: partition,
            group,
            replicas,
            moving: None,
        }],
        // This exceeds the number of replicas, so it requires all of them.
        configs: [("min.insync.replicas".into(), "4".into())].into(),
    })
}

/// Returns the replica on `node` whose replica id equals the node id.
pub(crate) fn member(node: i32) -> Member {
    Member {
        node: NodeId(node),
        id: u64::from(node.unsigned_abs()),
    }
}

/// Returns the record that starts to reassign the test partition to nodes 1, 2 and 3.
pub(crate) fn grows/*>grow_to_three_replicas*/() -> Record {
    Record::Moving {
        topic: TOPIC,
        partition: PartitionIndex(0),
        moving: Moving {
            target: (1..=3).map(member).collect(),
            others: Vec::new(),
            reason: MoveReason::Asked,
            epoch: 0,
        },
    }
}

/// Returns the record that completes a reassignment of the test partition to these replica ids. The
/// last digit of each id is its node.
pub(crate) fn moved/*>moved_to*/(replicas: [u64; 3]) -> Record {
    let member = |id: u64| Member {
        node: NodeId(i32::try_from(id % 10).expect("a digit")),
        id,
    };
    Record::Moved {
        topic: TOPIC,
        partition: PartitionIndex(0),
        replicas: replicas.map(member).into(),
    }
}

impl Bench {
    /// Starts the second core, and runs a task there.
    pub(crate) async fn on_second_core<T: 'static>(
        &self,
        task: impl AsyncFnOnce(Rc<Core>) -> T + 'static,
    ) -> T {
        let setup = self.second.with(Option::take).expect("it starts once");
        let rt = self.here.rt.host().runtime(CoreId(1));
        let (done, outcome) = oneshot();
        rt.clone().spawn(async move {
            let opened = Opened::open(rt, setup).await.unwrap();
            drop(done.send(task(opened.serve().await.unwrap()).await));
        });
        outcome.await.expect("the task ends")
    }

    /// Adds a topic to this core's image, with one partition led by each of `leaders`. Starts no
    /// replica.
    pub(crate) fn learn/*>add_topic_led_by*/(&self, leaders: &[i32]) -> Vec<PartitionKey> {
        let partitions = (0i32..).zip(leaders).map(|(index, leader)| Partition {
            index: PartitionIndex(index),
            group: GroupId(100 + index.unsigned_abs() as u64),
            replicas: vec![member(*leader)],
            moving: None,
        });
        let partitions: Vec<Partition> = partitions.collect();
        self.here.shard.with(|shard| {
            for partition in &partitions {
                let leadership = Leadership {
                    leader: Some(partition.replicas[0].node),
                    epoch: LeaderEpoch(1),
                };
                shard.leaders_mut().set(partition.group, leadership);
            }
            let created = TopicCreated {
                id: TOPIC,
                name: "t".into(),
                partitions: partitions.clone(),
                configs: Default::default(),
            };
            let _ = shard.image_mut().apply(&Record::TopicCreated(created));
        });
        let keys = partitions.iter().map(|partition| PartitionKey {
            topic: TOPIC,
            partition: partition.index,
        });
        keys.collect()
    }

    /// Creates a topic with one partition on nodes 1, 2 and 3. Returns the partition, and its Raft
    /// group as node 2 would create it.
    pub(crate) fn create_replicated(&self, name: &str) -> (PartitionKey, Spec) {
        self.create(name, (1..=3).map(member).collect())
    }

    /// Creates a topic with one partition, whose only replica is on node 1.
    pub(crate) fn create_lone/*>create_single_replica*/(&self, name: &str) -> (PartitionKey, Spec) {
        self.create(name, vec![member(1)])
    }

    /// Completes the metadata, and creates a topic with one partition on `replicas`.
    fn create(&self, name: &str, replicas: Vec<Member>) -> (PartitionKey, Spec) {
        let group = GroupId(100);
        let partition = PartitionIndex(0);
        let spec = Spec {
            group,
            me: 2,
            voters: replicas.clone(),
            learners: Vec::new(),
        };
        let created = topic(name, replicas);
        // Before the metadata is complete, a new replica may be one that has left.
        self.hear([Fresh::Complete, Fresh::Records(vec![created])]);
        let topic = TOPIC;
        (PartitionKey { topic, partition }, spec)
    }

    /// Applies metadata updates to this core, as if the controller had committed them.
    pub(crate) fn hear/*>publish_metadata*/(&self, updates: impl IntoIterator<Item = Fresh>) {
        for (version, update) in (1_000..).zip(updates) {
            let published = vec![Published { version, fresh: update }];
            self.here.run(|shard, effects| publish(shard, published, effects));
        }
    }

    /// Acts as node 2: passes the Raft messages for it to `peer`, persists everything at once, and
    /// delivers the responses.
    pub(crate) fn answer_as/*>step_peer*/(&self, peer: &mut Consensus) {
        self.answer_as_all([(NodeId(2), peer)]);
    }

    /// Acts as each of `peers`, like [`Bench::answer_as`]. Frames to other nodes are dropped.
    pub(crate) fn answer_as_all/*>step_peers*/<const N: usize>(&self, peers: [(NodeId, &mut Consensus); N]) {
        let sent = self.sent.with(std::mem::take);
        for (node, peer) in peers {
            let messages = sent.iter().filter_map(|(to, frame)| match frame {
                Frame::Raft(message) if *to == node => Some(message.clone()),
                _ => None,
            });
            self.answer_to(peer, messages.collect());
        }
    }

    /// Steps `peer` with `messages`, and executes its outputs until there are no more.
    fn answer_to/*>deliver_to_peer*/(&self, peer: &mut Consensus, messages: Vec<PeerMessage>) {
        let now = self.here.rt.now();
        let mut outputs = Vec::new();
        for message in messages {
            peer.step(now, In::Peer(message), &mut outputs);
        }
        peer.flush(now, &mut outputs);
        while !outputs.is_empty() {
            for output in std::mem::take(&mut outputs) {
                match output {
                    Out::Send {
                        to: NODE, message, ..
                    } => inbox::raft_message(&self.here, message),
                    Out::Append {
                        group,
                        entries,
                        hard_state,
                    } => {
                        if let Some(hard_state) = hard_state {
                            let stored = In::HardStatePersisted { group, hard_state };
                            peer.step(now, stored, &mut outputs);
                        }
                        if let Some(last) = entries.last() {
                            let index = last.index;
                            let term = last.term;
                            peer.step(now, In::Persisted { group, index, term }, &mut outputs);
                        }
                    }
                    _ => {}
                }
            }
            peer.flush(now, &mut outputs);
        }
    }

    /// Responds to each sent request with the result of `respond` for its node. `None` drops the
    /// request.
    pub(crate) fn answer/*>respond_by_node*/(&self, respond: impl Fn(NodeId) -> Option<PeerResponse>) {
        self.answer_each(|node, _| respond(node));
    }

    /// Responds to each sent request with the result of `respond` for its node and content. `None`
    /// drops the request.
    pub(crate) fn answer_each/*>respond_by_request*/(
        &self,
        respond: impl Fn(NodeId, &PeerRequest) -> Option<PeerResponse>,
    ) {
        for (node, frame) in self.sent.with(std::mem::take) {
            if let Frame::Request { slot, request, .. } = frame
                && let Some(response) = respond(node, &request)
            {
                let frame = Frame::Response { slot, response }.encode();
                inbox::peer_frame(&self.here, node, frame.concat().into());
            }
        }
    }

    /// Removes and returns the frames that were sent to other nodes.
    pub(crate) fn take_sent(&self) -> Vec<(NodeId, Frame)> {
        self.sent.with(std::mem::take)
    }

    /// Returns the destination of each recorded request, in the order of sending.
    pub(crate) fn asked/*>called_nodes*/(&self) -> Vec<NodeId> {
        let is_request = |frame: &Frame| matches!(frame, Frame::Request { .. });
        self.sent.with(|sent| {
            let requests = sent.iter().filter(|(_, frame)| is_request(frame));
            requests.map(|(node, _)| *node).collect()
        })
    }
}
