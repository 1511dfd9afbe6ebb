//! A test fixture that runs the first core of node 1 on a simulated machine. The second core and
//! all other nodes are silent, unless a test acts for them.

use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use corelog_base::{
    CoreId, GatheredBytes, GroupId, LeaderEpoch, NodeId, PartitionIndex, RaftMember, TopicId,
};
use corelog_cluster::{
    MetadataRecord, MoveReason, NodeRegistration, PartitionMove, PartitionRegistration,
    StaticBrokerConfig, TopicCreated, core_of,
};
use corelog_consensus::{Consensus, ConsensusInput, ConsensusOutput, GroupSpec, PeerMessage};
use corelog_log::{JournalId, LogOptions, scan};
use corelog_rt::{Runtime, Shared, oneshot};
use corelog_sim::{Sim, SimOptions, Simulated};

use super::{BrokerSetup, BrokerTransport, Core, FramePriority, OpenedBroker, build_mesh, inbox};
use crate::api::{Leadership, PartitionKey};
use crate::metadata::{PublishedUpdate, UpdateContent};
use crate::remote::{Frame, PeerRequest, PeerResponse};

const CORES: u16 = 2;
pub(crate) const NODE: NodeId = NodeId(1);
pub(crate) const TOPIC: TopicId = TopicId([3; 16]);

/// The frames that were sent to other nodes, each with its destination.
type SentFrames = Shared<Vec<(NodeId, Frame)>>;
/// The priority of each frame that was ever sent.
type SentPriorities = Shared<Vec<FramePriority>>;

/// A running core under test, with the frames that it has sent.
pub(crate) struct CoreFixture {
    pub(crate) core: Rc<Core>,
    sent: SentFrames,
    pub(crate) priorities: SentPriorities,
    /// The setup of the second core, until that core is started.
    second_core_setup: Shared<Option<BrokerSetup>>,
}

/// A transport that records each frame and delivers none.
struct RecordingPeers(SentFrames, SentPriorities);

impl BrokerTransport for RecordingPeers {
    fn send(
        &self,
        to: NodeId,
        _core: CoreId,
        traffic: FramePriority,
        frame: GatheredBytes,
    ) -> bool {
        let frame = Frame::decode(frame.concat().into()).expect("it was just encoded");
        self.0.with(|sent| sent.push((to, frame)));
        self.1.with(|priorities| priorities.push(traffic));
        true
    }

    fn update_node(&self, _node: &NodeRegistration) {}
}

/// Runs `test` on the first core of node 1, in a cluster of `node_count` nodes.
pub(crate) fn check<Fut>(node_count: i32, test: impl FnOnce(CoreFixture) -> Fut + 'static)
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
async fn open(rt: Runtime, node_count: i32) -> CoreFixture {
    let dir = Path::new("/data");
    rt.create_dir_all(dir).await.unwrap();
    let scanned = scan(&rt, dir, &[]).await.unwrap();
    let journals = [JournalId(1), JournalId(2)];
    let mut shares = scanned.split_by_core(&journals, 1, |group| core_of(group.group, CORES));

    let sent = SentFrames::new(Vec::new());
    let priorities = SentPriorities::new(Vec::new());
    let mut endpoints = build_mesh(CORES, 1);
    let mut setup = || BrokerSetup {
        node: NODE,
        cores: CORES,
        seed: 5,
        log: LogOptions {
            dir: dir.into(),
            disk_reserve_bytes: 0,
            // Make every read of settled records go to the disk.
            tail_cache_bytes_max: 0,
            ..LogOptions::default()
        },
        share: shares.remove(0),
        mesh: endpoints.remove(0),
        peers: Box::new(RecordingPeers(sent.clone(), priorities.clone())),
        local: Arc::new(StaticBrokerConfig::new(NODE)),
        metadata_voters: (1..=node_count).map(member).collect(),
        metadata_learners: Vec::new(),
        is_replaced: false,
        lost_power: false,
        has_crashed: false,
        is_copy: false,
        tier: corelog_tier::TierSetup::default(),
        scan_incomplete: false,
        metadata_expected: false,
    };

    let opened = OpenedBroker::open(rt, setup()).await.unwrap();
    let core = opened.serve().await.unwrap();

    let second = Shared::new(Some(setup()));
    CoreFixture { core, sent, priorities, second_core_setup: second }
}

/// Returns the record that creates a topic with one partition, whose only replica is on node 1.
pub(crate) fn single_replica_topic(name: &str) -> MetadataRecord {
    topic(name, vec![member(1)])
}

/// Returns the record that creates the test topic, with one partition on `replicas`.
fn topic(name: &str, replicas: Vec<RaftMember>) -> MetadataRecord {
    let group = GroupId(100);
    let partition = PartitionIndex(0);
    MetadataRecord::TopicCreated(TopicCreated {
        id: TOPIC,
        name: name.into(),
        partitions: vec![PartitionRegistration { index: partition, group, replicas, moving: None }],
        // This exceeds the number of replicas, so it requires all of them.
        configs: [("min.insync.replicas".into(), "4".into())].into(),
    })
}

/// Returns the replica on `node` whose replica id equals the node id.
pub(crate) fn member(node: i32) -> RaftMember {
    RaftMember { node: NodeId(node), id: u64::from(node.unsigned_abs()) }
}

/// Returns the record that starts to reassign the test partition to nodes 1, 2 and 3.
pub(crate) fn grow_to_three_replicas() -> MetadataRecord {
    MetadataRecord::MoveStarted {
        topic: TOPIC,
        partition: PartitionIndex(0),
        moving: PartitionMove {
            target: (1..=3).map(member).collect(),
            leftover_members: Vec::new(),
            reason: MoveReason::Requested,
            epoch: 0,
        },
    }
}

/// Returns the record that completes a reassignment of the test partition to these replica ids. The
/// last digit of each id is its node.
pub(crate) fn moved_to(replicas: [u64; 3]) -> MetadataRecord {
    let member =
        |id: u64| RaftMember { node: NodeId(i32::try_from(id % 10).expect("a digit")), id };
    MetadataRecord::MoveCompleted {
        topic: TOPIC,
        partition: PartitionIndex(0),
        replicas: replicas.map(member).into(),
    }
}

impl CoreFixture {
    /// Starts the second core, and runs a task there.
    pub(crate) async fn on_second_core<T: 'static>(
        &self,
        task: impl AsyncFnOnce(Rc<Core>) -> T + 'static,
    ) -> T {
        let setup = self.second_core_setup.with(Option::take).expect("it starts once");
        let rt = self.core.rt.host().runtime(CoreId(1));

        let (done, outcome) = oneshot();
        rt.clone().spawn(async move {
            let opened = OpenedBroker::open(rt, setup).await.unwrap();
            drop(done.send(task(opened.serve().await.unwrap()).await));
        });
        outcome.await.expect("the task ends")
    }

    /// Adds a topic to this core's image, with one partition led by each of `leaders`. Starts no
    /// replica.
    pub(crate) fn add_topic_led_by(&self, leaders: &[i32]) -> Vec<PartitionKey> {
        let partitions = (0i32..).zip(leaders).map(|(index, leader)| PartitionRegistration {
            index: PartitionIndex(index),
            group: GroupId(100 + index.unsigned_abs() as u64),
            replicas: vec![member(*leader)],
            moving: None,
        });
        let partitions: Vec<PartitionRegistration> = partitions.collect();

        self.core.shard.with(|shard| {
            for partition in &partitions {
                let leadership =
                    Leadership { leader: Some(partition.replicas[0].node), epoch: LeaderEpoch(1) };
                shard.leaders_mut().set(partition.group, leadership);
            }
            let created = TopicCreated {
                id: TOPIC,
                name: "t".into(),
                partitions: partitions.clone(),
                configs: Default::default(),
            };
            let _ = shard.image_mut().apply(&MetadataRecord::TopicCreated(created));
        });

        let keys = partitions
            .iter()
            .map(|partition| PartitionKey { topic: TOPIC, partition: partition.index });
        keys.collect()
    }

    /// Creates a topic with one partition on nodes 1, 2 and 3. Returns the partition, and its Raft
    /// group as node 2 would create it.
    pub(crate) fn create_replicated(&self, name: &str) -> (PartitionKey, GroupSpec) {
        self.create(name, (1..=3).map(member).collect())
    }

    /// Creates a topic with one partition, whose only replica is on node 1.
    pub(crate) fn create_single_replica(&self, name: &str) -> (PartitionKey, GroupSpec) {
        self.create(name, vec![member(1)])
    }

    /// Completes the metadata, and creates a topic with one partition on `replicas`.
    fn create(&self, name: &str, replicas: Vec<RaftMember>) -> (PartitionKey, GroupSpec) {
        let group = GroupId(100);
        let partition = PartitionIndex(0);
        let spec =
            GroupSpec { group, replica_id: 2, voters: replicas.clone(), learners: Vec::new() };

        let created = topic(name, replicas);
        // Before the metadata is complete, a new replica may be one that has left.
        self.publish_metadata([UpdateContent::Complete, UpdateContent::Records(vec![created])]);
        let topic = TOPIC;
        (PartitionKey { topic, partition }, spec)
    }

    /// Applies metadata updates to this core, as if the controller had committed them.
    pub(crate) fn publish_metadata(&self, updates: impl IntoIterator<Item = UpdateContent>) {
        for (version, update) in (1_000..).zip(updates) {
            let published = vec![PublishedUpdate { version, content: update }];
            self.core.run(|shard, effects| shard.publish_updates(published, effects));
        }
    }

    /// Acts as node 2: passes the Raft messages for it to `peer`, persists everything at once, and
    /// delivers the responses.
    pub(crate) fn step_peer(&self, peer: &mut Consensus) {
        self.step_peers([(NodeId(2), peer)]);
    }

    /// Acts as each of `peers`, like [`CoreFixture::step_peer`]. Frames to other nodes are dropped.
    pub(crate) fn step_peers<const N: usize>(&self, peers: [(NodeId, &mut Consensus); N]) {
        let sent = self.sent.with(std::mem::take);
        for (node, peer) in peers {
            let messages = sent.iter().flat_map(|(to, frame)| match frame {
                Frame::Raft(message) if *to == node => vec![message.clone()],
                Frame::RaftBundle(messages) if *to == node => messages.clone(),
                _ => Vec::new(),
            });
            self.deliver_to_peer(peer, messages.collect());
        }
    }

    /// Steps `peer` with `messages`, and executes its outputs until there are no more.
    fn deliver_to_peer(&self, peer: &mut Consensus, messages: Vec<PeerMessage>) {
        let now = self.core.rt.now();
        let mut outputs = Vec::new();
        for message in messages {
            peer.step(now, ConsensusInput::Peer(message), &mut outputs);
        }
        peer.flush(now, &mut outputs);

        while !outputs.is_empty() {
            for output in std::mem::take(&mut outputs) {
                match output {
                    ConsensusOutput::Send { to: NODE, message, .. } => {
                        inbox::route_raft_message(&self.core, message)
                    }
                    ConsensusOutput::Append { group, entries, hard_state } => {
                        if let Some(hard_state) = hard_state {
                            let stored = ConsensusInput::HardStatePersisted { group, hard_state };
                            peer.step(now, stored, &mut outputs);
                        }
                        if let Some(last) = entries.last() {
                            let index = last.index;
                            let term = last.term;
                            peer.step(
                                now,
                                ConsensusInput::Persisted { group, index, term },
                                &mut outputs,
                            );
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
    pub(crate) fn respond_by_node(&self, respond: impl Fn(NodeId) -> Option<PeerResponse>) {
        self.respond_by_request(|node, _| respond(node));
    }

    /// Responds to each sent request with the result of `respond` for its node and content. `None`
    /// drops the request.
    pub(crate) fn respond_by_request(
        &self,
        respond: impl Fn(NodeId, &PeerRequest) -> Option<PeerResponse>,
    ) {
        for (node, frame) in self.sent.with(std::mem::take) {
            if let Frame::Request { slot, request, .. } = frame
                && let Some(response) = respond(node, &request)
            {
                let frame = Frame::Response { slot, response }.encode();
                inbox::handle_peer_frame(&self.core, node, frame.concat().into());
            }
        }
    }

    /// Returns whether `frame` was sent to `node`, and is not taken yet.
    pub(crate) fn has_sent(&self, node: NodeId, frame: &Frame) -> bool {
        self.sent.with(|sent| sent.iter().any(|(to, other)| *to == node && other == frame))
    }

    /// Removes and returns the frames that were sent to other nodes.
    pub(crate) fn take_sent(&self) -> Vec<(NodeId, Frame)> {
        self.sent.with(std::mem::take)
    }

    /// Returns the destination of each recorded request, in the order of sending.
    pub(crate) fn called_nodes(&self) -> Vec<NodeId> {
        let is_request = |frame: &Frame| matches!(frame, Frame::Request { .. });
        self.sent.with(|sent| {
            let requests = sent.iter().filter(|(_, frame)| is_request(frame));
            requests.map(|(node, _)| *node).collect()
        })
    }
}
