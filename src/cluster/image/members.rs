//! Applies membership changes to the image: of the cluster, of the metadata group, and of
//! partitions.

use std::sync::Arc;

use corelog_base::{NodeId, PartitionIndex, RaftMember, TopicId};

use super::{MetadataChange, MetadataImage};
use crate::BrokerSettings;
use crate::record::{
    AdmittedNode, NodeRegistration, NodeState, PartitionMove, PartitionRegistration,
};

/// The feature level from which a change of the metadata group's members starts an epoch. Below it,
/// a stored log has only the initial voters, and each replay must give them epoch 0.
const MEMBER_EPOCHS_LEVEL_MIN: u16 = 3;

impl MetadataImage {
    /// Returns the nodes on which new partitions may have replicas: all that are not leaving.
    /// Initial members count before they have registered, because they register one by one and a
    /// topic may be created in between.
    pub(crate) fn placement_candidates(&self) -> impl Iterator<Item = NodeId> {
        let staying = self.nodes().filter(|n| n.state != NodeState::Leaving);
        staying.map(|node| node.id).chain(self.unregistered_voters())
    }

    /// Returns the voters of the controller quorum that have not registered as nodes yet.
    pub(crate) fn unregistered_voters(&self) -> impl Iterator<Item = NodeId> {
        let voters = self.voters.iter().map(|voter| voter.node);
        voters.filter(|node| self.node(*node).is_none())
    }

    /// Replaces the target voters of the controller quorum.
    pub(super) fn set_voters(&mut self, voters: &[RaftMember]) -> MetadataChange {
        self.voters = voters.to_vec();
        self.reserve_member_ids(voters);
        self.update_peak_node_count(voters.len());
        self.advance_members_epoch();
        MetadataChange::Nothing
    }

    /// Replaces the target learners of the metadata group.
    pub(super) fn set_learners(&mut self, learners: &[RaftMember]) -> MetadataChange {
        self.learners = learners.to_vec();
        self.reserve_member_ids(learners);
        self.advance_members_epoch();
        MetadataChange::Nothing
    }

    /// Records that a node may join, and reserves its id.
    pub(super) fn admit(&mut self, admitted: &AdmittedNode) -> MetadataChange {
        self.next_node = self.next_node.max(admitted.node.0.saturating_add(1));
        self.admitted.insert(admitted.node, admitted.clone());
        MetadataChange::Nothing
    }

    /// Removes a node with its configs and its load.
    pub(super) fn remove_node(&mut self, node: NodeId) -> MetadataChange {
        self.nodes.remove(&node);
        self.admitted.remove(&node);
        self.broker_configs.remove(&node);
        self.config_files.remove(&node);
        self.load.remove_node(node);
        MetadataChange::Nothing
    }

    /// Starts a new epoch of the metadata group's membership. Does nothing below
    /// [`MEMBER_EPOCHS_LEVEL_MIN`].
    fn advance_members_epoch(&mut self) {
        if self.feature_level() >= MEMBER_EPOCHS_LEVEL_MIN {
            self.reconfiguration_count += 1;
            self.members_epoch = self.reconfiguration_count;
        }
    }

    /// Advances the counters for replica ids and node ids past `members`, so that no id is assigned
    /// twice.
    pub(super) fn reserve_member_ids(&mut self, members: &[RaftMember]) {
        for member in members {
            self.next_replica = self.next_replica.max(member.id + 1);
            self.next_node = self.next_node.max(member.node.0.saturating_add(1));
        }
    }

    /// Adds or updates a node. Its load is recounted if it is new or its core count has changed.
    pub(super) fn register_node(&mut self, node: &NodeRegistration) {
        self.next_node = self.next_node.max(node.id.0.saturating_add(1));
        self.admitted.remove(&node.id);
        let previous = self.nodes.insert(node.id, node.clone());
        if previous.is_none_or(|previous| previous.cores != node.cores) {
            let partitions = self.topics.values().flat_map(|topic| &topic.partitions);
            self.load.recount_node(node.id, node.cores, partitions);
        }

        self.update_peak_node_count(self.nodes.len());
    }

    /// Raises the peak node count if `node_count` exceeds it, and recomputes the broker defaults
    /// that depend on it.
    fn update_peak_node_count(&mut self, node_count: usize) {
        let node_count = u32::try_from(node_count).unwrap_or(u32::MAX);
        if node_count > self.peak_node_count {
            self.peak_node_count = node_count;
            self.settings = BrokerSettings::resolve(&self.layers());
        }
    }

    /// Excludes a topic from balancing, or includes it again.
    pub(super) fn set_pinned(&mut self, topic: TopicId, is_pinned: bool) -> MetadataChange {
        let topic = self.topics.get_mut(&topic).expect("the topic exists");
        Arc::make_mut(topic).is_pinned = is_pinned;
        MetadataChange::Nothing
    }

    /// Starts a partition's move or replaces its target, and assigns the move a new epoch.
    pub(super) fn begin_move(
        &mut self,
        topic: TopicId,
        partition: PartitionIndex,
        moving: &PartitionMove,
    ) -> MetadataChange {
        self.reconfiguration_count += 1;
        let epoch = self.reconfiguration_count;
        self.update_partition(topic, partition, |partition| {
            let moving = moving.clone();
            partition.moving = Some(Box::new(PartitionMove { epoch, ..moving }));
        })
    }

    /// Completes a partition's move, with `replicas` as its new replicas.
    pub(super) fn end_move(
        &mut self,
        topic: TopicId,
        partition: PartitionIndex,
        replicas: &[RaftMember],
    ) -> MetadataChange {
        self.update_partition(topic, partition, |partition| {
            partition.replicas = replicas.to_vec();
            partition.moving = None;
        })
    }

    /// Applies `change` to a partition, and keeps the load, the replica id counter and the set of
    /// moves consistent.
    fn update_partition(
        &mut self,
        id: TopicId,
        index: PartitionIndex,
        change: impl FnOnce(&mut PartitionRegistration),
    ) -> MetadataChange {
        let topic = self.topics.get_mut(&id).expect("the topic exists");
        let position = usize::try_from(index.0).ok();
        let partition =
            position.and_then(|position| Arc::make_mut(topic).partitions.get_mut(position));
        let partition = partition.expect("the partition exists");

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

        MetadataChange::PartitionMoved { topic: id, partition: index }
    }
}
