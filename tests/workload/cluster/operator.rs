//! Somebody who changes the cluster while it is used and harmed: partitions move and come back, topics get more
//! and fewer copies, nodes are drained, removed and added.

use std::collections::BTreeSet;
use std::time::Duration;

use corelog_base::{NodeId, PartitionIndex, Random};
use corelog_broker::AdminRequest;
use corelog_cluster::{
    ConfigChange, ConfigOperation, ConfigResource, Image, NodeState, Reassignment,
};
use corelog_coordinator::Kind;
use corelog_rt::{Runtime, Shared};

use super::node::{Handle, Node};
use super::topics::PARTITIONS;

/// An answer that takes longer is not waited for.
const PATIENCE: Duration = Duration::from_secs(3);
/// Fewer nodes never stay.
const MEMBERS_MIN: usize = 2;

pub(super) struct Operator {
    pub rt: Runtime,
    pub nodes: Vec<Node>,
    pub random: Random,
    pub topics: Vec<String>,
    /// Fewer copies are never wished: a disk may be lost.
    pub copies_min: u64,
    /// The clients are about to end.
    pub ending: Shared<bool>,
    /// Machines that are on their way into the cluster.
    pub entering: Shared<BTreeSet<NodeId>>,
}

impl Operator {
    /// Changes things until the clients end. Then every node takes its share again, but for one that may leave.
    pub(super) async fn work(mut self) {
        while !self.ending.with(|ending| *ending) {
            let ms = self.random.below(1000);
            self.rt.sleep(Duration::from_millis(ms)).await;
            match self.random.below(12) {
                0 => self.remove().await,
                1 => self.add(),
                _ => {
                    let request = self.request();
                    self.ask(request).await;
                }
            }
        }
        for node in 0..self.nodes.len() {
            let state = NodeState::Active;
            let node = NodeId(node as i32);
            while !self.ask(AdminRequest::SetNodeState { node, state }).await {
                self.rt.sleep(Duration::from_millis(50)).await;
            }
        }
        match self.random.below(3) {
            0 => self.remove().await,
            1 => self.add(),
            _ => {}
        }
        while self.entering.with(|entering| !entering.is_empty()) {
            self.rt.sleep(Duration::from_millis(50)).await;
        }
    }

    /// Lets a node leave. Topics with more copies than nodes will be there get fewer first.
    async fn remove(&mut self) {
        let is_in =
            |node: &&Node| node.is_member() && self.entering.with(|all| !all.contains(&node.id));
        let members = self.nodes.iter().filter(is_in);
        let members: Vec<NodeId> = members.map(|node| node.id).collect();
        if members.len() <= MEMBERS_MIN {
            return;
        }
        let node = members[self.random.below(members.len() as u64) as usize];
        let copies = (members.len() - 1) as u16;
        let internal = self.internal_topics_above(copies);
        if !internal.is_empty() {
            // Else the cluster gives these topics their copies back at once.
            let state = NodeState::Draining;
            self.ask(AdminRequest::SetNodeState { node, state }).await;
        }
        let topics = self.topics.iter().cloned().chain(internal);
        let request = AdminRequest::SetCopies(topics.map(|topic| (topic, copies)).collect());
        self.ask(request).await;
        self.nodes[node.0 as usize].allow_to_leave();
        let state = NodeState::Leaving;
        self.ask(AdminRequest::SetNodeState { node, state }).await;
    }

    /// The internal topics that have more copies, as far as any node has heard.
    fn internal_topics_above(&self, copies: u16) -> Vec<String> {
        let has_more = |image: &Image, name: &str| {
            let topic = image.topic_named(name);
            let mut partitions = topic.into_iter().flat_map(|topic| topic.partitions());
            partitions.any(|partition| partition.target().len() > usize::from(copies))
        };
        let names = [Kind::Groups, Kind::Transactions, Kind::ShareState].map(Kind::topic);
        let names = names.into_iter().filter(|name| {
            let mut brokers = self.nodes.iter().filter_map(|node| node.broker(0));
            brokers.any(|broker| broker.image(|image| has_more(image, name)))
        });
        names.map(str::to_owned).collect()
    }

    /// A blank machine is started, if there is one.
    fn add(&mut self) {
        let entering = self.entering.clone();
        let mut blank = self.nodes.iter().filter(|node| !node.is_member());
        let node = blank.find(|node| entering.with(|entering| entering.insert(node.id)));
        let Some(node) = node.cloned() else {
            return;
        };
        node.join(self.nodes.iter().filter(|other| other.id != node.id));
        node.start(1 + self.random.below(3) as u16, &self.rt);
        let rt = self.rt.clone();
        self.rt.spawn(async move {
            node.ready(&rt).await;
            entering.with(|entering| entering.remove(&node.id));
        });
    }

    fn request(&mut self) -> AdminRequest {
        let count = self.nodes.len() as u64;
        let node = NodeId(self.random.below(count) as i32);
        let at = self.random.below(self.topics.len() as u64) as usize;
        let topic = self.topics[at].clone();
        match self.random.below(10) {
            0 => {
                let copies = self.copies_min + self.random.below(count + 1 - self.copies_min);
                AdminRequest::SetCopies(vec![(topic, copies as u16)])
            }
            1 => AdminRequest::SetNodeState {
                node,
                state: NodeState::Draining,
            },
            2 => AdminRequest::SetNodeState {
                node,
                state: NodeState::Active,
            },
            // A reassignment by hand ends that.
            3 => AdminRequest::AlterConfigs {
                resources: vec![(
                    ConfigResource::Topic(topic),
                    vec![ConfigChange {
                        name: "corelog.balance.enable".into(),
                        operation: ConfigOperation::Set,
                        value: Some("true".into()),
                    }],
                )],
                replace: false,
                validate_only: false,
            },
            pick => {
                let mut nodes: Vec<NodeId> = (0..count as i32).map(NodeId).collect();
                let copies = self.copies_min + self.random.below(4 - self.copies_min);
                let chosen = (0..copies).map(|_| {
                    let at = self.random.below(nodes.len() as u64) as usize;
                    nodes.swap_remove(at)
                });
                let chosen: Vec<NodeId> = chosen.collect();
                let partition = PartitionIndex(self.random.below(PARTITIONS as u64) as i32);
                AdminRequest::Reassign {
                    partitions: vec![Reassignment {
                        topic,
                        partition,
                        nodes: (pick != 4).then_some(chosen),
                    }],
                    keeps_count: false,
                }
            }
        }
    }

    /// Asks some node. False if it has no answer.
    async fn ask(&mut self, request: AdminRequest) -> bool {
        let at = self.random.below(self.nodes.len() as u64) as usize;
        let node = self.nodes[at].clone();
        let ask = |broker: Handle| async move { broker.admin(request, PATIENCE).await };
        matches!(node.call(&self.rt, PATIENCE, ask).await, Some(Ok(_)))
    }
}

/// Waits until nothing moves any more and every process knows whether it is a member. Gives the number of moves that
/// there were.
pub(super) async fn at_rest(rt: &Runtime, nodes: &[Node]) -> u32 {
    loop {
        match moves_of(nodes) {
            Some(moves) => return moves,
            None => rt.sleep(Duration::from_millis(50)).await,
        }
    }
}

/// None while something moves. A node that was removed may not have heard of the latest moves.
fn moves_of(nodes: &[Node]) -> Option<u32> {
    let brokers = nodes.iter().filter_map(|node| node.broker(0));
    let latest = brokers.max_by_key(|broker| broker.image(Image::changes))?;
    latest.image(|image| {
        let is_known = |node: &Node| {
            let known = image.node(node.id);
            let stays = known.is_some_and(|known| known.state != NodeState::Leaving);
            stays == node.is_member() && stays == known.is_some()
        };
        let is_quiet = image.moves().next().is_none() && nodes.iter().all(is_known);
        is_quiet.then(|| image.changes())
    })
}
