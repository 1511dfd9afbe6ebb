//! The first core of node 1 on a simulated machine. Its second core and all other nodes are silent.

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

/// What was sent to other nodes.
type Sent = Shared<Vec<(NodeId, Frame)>>;

pub(crate) struct Bench {
    pub(crate) here: Rc<Core>,
    sent: Sent,
    /// Of the second core, until it is started.
    second: Shared<Option<Setup>>,
}

struct Silent(Sent);

impl Peers for Silent {
    fn send(&self, to: NodeId, _core: CoreId, _traffic: Traffic, frame: Gathered) -> bool {
        let frame = Frame::decode(frame.concat().into()).expect("it was just encoded");
        self.0.with(|sent| sent.push((to, frame)));
        true
    }

    fn know(&self, _node: &Node) {}
}

/// Runs a test in a cluster of so many nodes.
pub(crate) fn check<Fut>(nodes: i32, test: impl FnOnce(Bench) -> Fut + 'static)
where
    Fut: Future<Output = ()> + 'static,
{
    let sim = Sim::new(7, SimOptions::default());
    let host = sim.add_host();
    let rt = host.runtime(CoreId(0));
    sim.block_on(&host, async move { test(open(rt, nodes).await).await });
    sim.shut_down();
}

async fn open(rt: Runtime, nodes: i32) -> Bench {
    let dir = Path::new("/data");
    rt.create_dir_all(dir).await.unwrap();
    let found = scan(&rt, dir, &[]).await.unwrap();
    let journals = [JournalId(1), JournalId(2)];
    let mut shares = found.share_out(&journals, 1, |group| core_of(group.group, CORES));
    let sent = Sent::new(Vec::new());
    let mut lanes = lanes(CORES, 1);
    let mut setup = || Setup {
        node: NODE,
        cores: CORES,
        seed: 5,
        log: Options {
            dir: dir.into(),
            disk_reserve_bytes: 0,
            // What is settled is read from the disk.
            tail_cache_bytes_max: 0,
            ..Options::default()
        },
        share: shares.remove(0),
        mesh: lanes.remove(0),
        peers: Box::new(Silent(sent.clone())),
        local: Arc::new(Local::new(NODE)),
        metadata_voters: (1..=nodes).map(member).collect(),
        metadata_learners: Vec::new(),
        is_replaced: false,
        lost_power: false,
        scan_incomplete: false,
        metadata_expected: false,
    };
    let opened = Opened::open(rt, setup()).await.unwrap();
    let here = opened.serve().await.unwrap();
    let second = Shared::new(Some(setup()));
    Bench { here, sent, second }
}

/// A topic with one partition, whose only replica is on node 1.
pub(crate) fn lone_topic(name: &str) -> Record {
    topic(name, vec![member(1)])
}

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
        // More than there are: all are enough.
        configs: [("min.insync.replicas".into(), "4".into())].into(),
    })
}

pub(crate) fn member(node: i32) -> Member {
    Member {
        node: NodeId(node),
        id: u64::from(node.unsigned_abs()),
    }
}

/// That partition's only replica shall be one of three.
pub(crate) fn grows() -> Record {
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

/// That partition has these replicas now. The last digit of each is its node.
pub(crate) fn moved(replicas: [u64; 3]) -> Record {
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

    /// This core hears of a topic whose partitions are led by these nodes.
    pub(crate) fn learn(&self, leaders: &[i32]) -> Vec<PartitionKey> {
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

    /// This core hears of a topic with one partition, of which nodes 1, 2 and 3 have a replica.
    pub(crate) fn create_replicated(&self, name: &str) -> (PartitionKey, Spec) {
        self.create(name, (1..=3).map(member).collect())
    }

    /// The same, but only node 1 has a replica.
    pub(crate) fn create_lone(&self, name: &str) -> (PartitionKey, Spec) {
        self.create(name, vec![member(1)])
    }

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

    /// The metadata goes on.
    pub(crate) fn hear(&self, news: impl IntoIterator<Item = Fresh>) {
        for (version, fresh) in (1_000..).zip(news) {
            let published = vec![Published { version, fresh }];
            self.here.run(|shard, fx| publish(shard, published, fx));
        }
    }

    /// Node 2 hears what it was sent, stores everything at once, and answers.
    pub(crate) fn answer_as(&self, peer: &mut Consensus) {
        self.answer_as_all([(NodeId(2), peer)]);
    }

    /// The same for several nodes. The others hear nothing.
    pub(crate) fn answer_as_all<const N: usize>(&self, peers: [(NodeId, &mut Consensus); N]) {
        let sent = self.sent.with(std::mem::take);
        for (node, peer) in peers {
            let heard = sent.iter().filter_map(|(to, frame)| match frame {
                Frame::Raft(message) if *to == node => Some(message.clone()),
                _ => None,
            });
            self.answer_to(peer, heard.collect());
        }
    }

    fn answer_to(&self, peer: &mut Consensus, heard: Vec<PeerMessage>) {
        let now = self.here.rt.now();
        let mut out = Vec::new();
        for message in heard {
            peer.step(now, In::Peer(message), &mut out);
        }
        peer.flush(now, &mut out);
        while !out.is_empty() {
            for done in std::mem::take(&mut out) {
                match done {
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
                            peer.step(now, stored, &mut out);
                        }
                        if let Some(last) = entries.last() {
                            let index = last.index;
                            let term = last.term;
                            peer.step(now, In::Persisted { group, index, term }, &mut out);
                        }
                    }
                    _ => {}
                }
            }
            peer.flush(now, &mut out);
        }
    }

    /// Other nodes answer what they were asked. Some say nothing.
    pub(crate) fn answer(&self, answer: impl Fn(NodeId) -> Option<PeerResponse>) {
        self.answer_each(|node, _| answer(node));
    }

    /// The same, by what they were asked.
    pub(crate) fn answer_each(
        &self,
        answer: impl Fn(NodeId, &PeerRequest) -> Option<PeerResponse>,
    ) {
        for (node, frame) in self.sent.with(std::mem::take) {
            if let Frame::Request { slot, request, .. } = frame
                && let Some(response) = answer(node, &request)
            {
                let frame = Frame::Response { slot, response }.encode();
                inbox::peer_frame(&self.here, node, frame.concat().into());
            }
        }
    }

    /// The frames that were sent to other nodes since the last call.
    pub(crate) fn take_sent(&self) -> Vec<(NodeId, Frame)> {
        self.sent.with(std::mem::take)
    }

    /// The nodes that were asked something, in this order.
    pub(crate) fn asked(&self) -> Vec<NodeId> {
        let is_question = |frame: &Frame| matches!(frame, Frame::Request { .. });
        self.sent.with(|sent| {
            let asked = sent.iter().filter(|(_, frame)| is_question(frame));
            asked.map(|(node, _)| *node).collect()
        })
    }
}
