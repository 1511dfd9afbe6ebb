//! Members of the cluster, of the metadata's group and of partitions come and go.

use std::sync::Arc;

use corelog_base::{Member, NodeId, PartitionIndex, TopicId};

use super::{Change, Image};
use crate::BrokerSettings;
use crate::record::{Admitted, LEVEL_OF_MOVES, Moving, Node, NodeState, Partition};

impl Image {
    /// The nodes that new partitions may have replicas on. The initial members of a cluster register one after the other,
    /// and a topic may be created in between, so they count before they have registered.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = NodeId> {
        let staying = self.nodes().filter(|n| n.state != NodeState::Leaving);
        staying.map(|node| node.id).chain(self.unregistered())
    }

    pub(crate) fn unregistered(&self) -> impl Iterator<Item = NodeId> {
        let voters = self.voters.iter().map(|voter| voter.node);
        voters.filter(|node| self.node(*node).is_none())
    }

    pub(super) fn choose_voters(&mut self, voters: &[Member]) -> Change {
        self.voters = voters.to_vec();
        self.know(voters);
        self.count_members(voters.len());
        self.change_metadata();
        Change::Nothing
    }

    pub(super) fn choose_learners(&mut self, learners: &[Member]) -> Change {
        self.learners = learners.to_vec();
        self.know(learners);
        self.change_metadata();
        Change::Nothing
    }

    pub(super) fn admit(&mut self, admitted: &Admitted) -> Change {
        self.next_node = self.next_node.max(admitted.node.0.saturating_add(1));
        self.admitted.insert(admitted.node, admitted.clone());
        Change::Nothing
    }

    pub(super) fn forget(&mut self, node: NodeId) -> Change {
        self.nodes.remove(&node);
        self.admitted.remove(&node);
        self.broker.remove(&node);
        self.files.remove(&node);
        self.load.forget(node);
        Change::Nothing
    }

    /// The initial voters are no change. Before this level there were no others.
    fn change_metadata(&mut self) {
        if self.level() >= LEVEL_OF_MOVES {
            self.changes += 1;
            self.members_epoch = self.changes;
        }
    }

    /// Ids of replicas and of nodes are never given twice.
    pub(super) fn know(&mut self, members: &[Member]) {
        for member in members {
            self.next_replica = self.next_replica.max(member.id + 1);
            self.next_node = self.next_node.max(member.node.0.saturating_add(1));
        }
    }

    pub(super) fn register(&mut self, node: &Node) {
        self.next_node = self.next_node.max(node.id.0.saturating_add(1));
        self.admitted.remove(&node.id);
        let before = self.nodes.insert(node.id, node.clone());
        if before.is_none_or(|before| before.cores != node.cores) {
            let partitions = self.topics.values().flat_map(|topic| &topic.partitions);
            self.load.set(node.id, node.cores, partitions);
        }
        self.count_members(self.nodes.len());
    }

    /// Some defaults depend on how many members there ever were.
    fn count_members(&mut self, members: usize) {
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        if members > self.members_most {
            self.members_most = members;
            self.settings = BrokerSettings::resolve(&self.layers());
        }
    }

    pub(super) fn pin(&mut self, topic: TopicId, is_pinned: bool) -> Change {
        let topic = self.topics.get_mut(&topic).expect("the topic is there");
        Arc::make_mut(topic).is_pinned = is_pinned;
        Change::Nothing
    }

    pub(super) fn begin_move(
        &mut self,
        topic: TopicId,
        partition: PartitionIndex,
        moving: &Moving,
    ) -> Change {
        self.changes += 1;
        let epoch = self.changes;
        self.change_members(topic, partition, |partition| {
            let moving = moving.clone();
            partition.moving = Some(Box::new(Moving { epoch, ..moving }));
        })
    }

    pub(super) fn end_move(
        &mut self,
        topic: TopicId,
        partition: PartitionIndex,
        replicas: &[Member],
    ) -> Change {
        self.change_members(topic, partition, |partition| {
            partition.replicas = replicas.to_vec();
            partition.moving = None;
        })
    }

    fn change_members(
        &mut self,
        id: TopicId,
        index: PartitionIndex,
        change: impl FnOnce(&mut Partition),
    ) -> Change {
        let topic = self.topics.get_mut(&id).expect("the topic is there");
        let at = usize::try_from(index.0).ok();
        let partition = at.and_then(|at| Arc::make_mut(topic).partitions.get_mut(at));
        let partition = partition.expect("the partition is there");
        self.load.remove(partition);
        change(partition);
        self.load.add(partition);
        for member in partition.members() {
            self.next_replica = self.next_replica.max(member.id + 1);
        }
        match partition.moving {
            Some(_) => self.moving.insert((id, index)),
            None => self.moving.remove(&(id, index)),
        };
        Change::PartitionMoved {
            topic: id,
            partition: index,
        }
    }
}
