//! The cluster as it will be after the moves in progress and the moves planned so far.
//!
//! Every move for which the cluster chooses the nodes passes through [`PlannedLayout::move_to`],
//! which guards the highest goal: the partition's quorum.

use std::collections::BTreeSet;

use corelog_base::{GroupId, NodeId, TopicId};

use super::moves::{build_move, move_record};
use crate::disk_space::{DiskFill, DiskProjection};
use crate::load::{ClusterLoad, ReplicaCounts};
use crate::placement::placement_hash;
use crate::placement_rank::PlacementRank;
use crate::record::{
    MetadataRecord, MoveReason, NodeRegistration, NodeState, PartitionRegistration,
};
use crate::{MetadataImage, ObservedState, TopicImage};

/// A plan of replica moves under construction, with the load and disk usage that each node will
/// have after them.
pub(super) struct PlannedLayout<'a> {
    image: &'a MetadataImage,
    observed: &'a ObservedState,
    /// The replica and leader counts per core, including the planned moves.
    load: ClusterLoad,
    /// The disk usage per node, including the planned moves.
    space: DiskProjection<'a>,
    origin: PlanOrigin,
    /// Whether pinned topics are balanced too. Such a plan is only reported, and never carried out.
    ignores_pins: bool,
    /// The next unused replica id.
    next_replica: u64,
    /// The records of the planned moves.
    records: Vec<MetadataRecord>,
    /// The partitions that have a move in `records`.
    planned: BTreeSet<GroupId>,
}

/// The initiator of a plan of moves, which determines its limits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PlanOrigin {
    /// A client waits for the response, so the plan uses whatever is known now.
    Request,
    /// The background planner, which starts at most `moves_max` moves and waits for disks that are
    /// not measured yet.
    Planner { moves_max: usize },
}

/// Whether a new replica comes first in its partition's list, which makes it the preferred leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplicaRole {
    PreferredLeader,
    Follower,
}

/// The reason why a partition can't move as requested.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum MoveBlocked {
    /// Too few nodes are active and reachable.
    TooFewNodes,
    /// The eligible nodes lack disk space for the replica, or its size is not measured yet.
    DisksFull,
    /// The partition has no quorum of replicas in sync, or would have none afterwards.
    NoQuorum,
}

impl ReplicaRole {
    /// Returns the role of the replica at this position in a partition's list.
    pub(super) fn from_position(position: usize) -> Self {
        match position {
            0 => Self::PreferredLeader,
            _ => Self::Follower,
        }
    }
}

impl<'a> PlannedLayout<'a> {
    /// Starts an empty plan from the image, including its moves in progress.
    pub(super) fn new(
        image: &'a MetadataImage,
        observed: &'a ObservedState,
        origin: PlanOrigin,
    ) -> Self {
        Self {
            image,
            observed,
            load: image.load().clone(),
            space: DiskProjection::from_all_partitions(image, observed),
            origin,
            ignores_pins: false,
            next_replica: image.next_replica(),
            records: Vec::new(),
            planned: BTreeSet::new(),
        }
    }

    /// Lets the following steps balance pinned topics too.
    pub(super) fn ignore_pins(&mut self) {
        self.ignores_pins = true;
    }

    /// Returns whether this plan may move the topic's replicas to balance disks and nodes.
    pub(super) fn may_balance(&self, topic: &TopicImage) -> bool {
        if self.ignores_pins {
            return topic.settings().balancing_enabled;
        }
        topic.allows_balancing()
    }

    /// Returns the records that start the planned moves.
    pub(super) fn into_records(self) -> Vec<MetadataRecord> {
        self.records
    }

    pub(super) fn image(&self) -> &'a MetadataImage {
        self.image
    }

    pub(super) fn observed(&self) -> &'a ObservedState {
        self.observed
    }

    /// Returns the disk usage of all nodes after the moves.
    pub(super) fn space(&self) -> &DiskProjection<'a> {
        &self.space
    }

    /// Returns how many replicas `node` has, and how many partitions it leads, after the moves.
    pub(super) fn load_of(&self, node: NodeId) -> ReplicaCounts {
        self.load.node_counts(node)
    }

    pub(super) fn has_planned_moves(&self) -> bool {
        !self.records.is_empty()
    }

    pub(super) fn has_planned_move_of(&self, group: GroupId) -> bool {
        self.planned.contains(&group)
    }

    /// Returns whether the limit on concurrent moves allows one more.
    pub(super) fn has_free_slot(&self) -> bool {
        match self.origin {
            PlanOrigin::Request => true,
            PlanOrigin::Planner { moves_max } => self.records.len() < moves_max,
        }
    }

    /// Returns whether the planner may move this partition: it has a leader, and is neither moving
    /// nor planned to.
    pub(super) fn is_movable(&self, partition: &PartitionRegistration) -> bool {
        partition.moving.is_none()
            && !self.planned.contains(&partition.group)
            && !self.observed.leaderless.contains(&partition.group)
    }

    /// Returns whether all current replicas of the partition are in sync.
    pub(super) fn is_in_sync(&self, partition: &PartitionRegistration) -> bool {
        let mut replicas = partition.replicas.iter();
        replicas.all(|replica| self.observed.is_in_sync(partition.group, replica.node))
    }

    /// Returns the nodes that may receive replicas: active, reachable and not cordoned. The
    /// background planner also needs their disk reports.
    pub(super) fn eligible_nodes(&self) -> impl Iterator<Item = &'a NodeRegistration> + use<'a> {
        let image = self.image;
        let observed = self.observed;
        let origin = self.origin;

        image.nodes().filter(move |node| {
            let is_disk_known = origin == PlanOrigin::Request || observed.is_measured(node.id);
            let is_active = node.state == NodeState::Active && node.cores > 0;
            is_active
                && !image.is_cordoned(node.id)
                && is_disk_known
                && observed.is_reachable(node.id)
        })
    }

    /// Returns how full the disk of `node` would be with a replica of this partition.
    pub(super) fn fill_with_replica(
        &self,
        partition: &PartitionRegistration,
        node: NodeId,
    ) -> DiskFill {
        if partition.has_replica_on(node) {
            return self.space.fill_after_moves(node);
        }

        let for_empty = self.space.fill_for_empty(node, self.load_of(node).replicas);
        let more_bytes = if partition.members().any(|member| member.node == node) {
            0
        } else {
            self.space.replica_bytes(partition.group, node)
        };
        self.space.fill(node, more_bytes).max(for_empty)
    }

    /// Returns the best node for one more replica of the partition, in addition to those on
    /// `beside`.
    ///
    /// Nodes are ranked by their [`PlacementRank`], and then by the load of the core that would own
    /// the replica.
    pub(super) fn best_node(
        &self,
        partition: &PartitionRegistration,
        beside: &[NodeId],
        role: ReplicaRole,
    ) -> Result<NodeId, MoveBlocked> {
        let others = self.eligible_nodes().filter(|node| !beside.contains(&node.id));
        let ranked = others.map(|node| {
            let fill = self.fill_with_replica(partition, node.id);
            let fit = PlacementRank::new(self.image, self.observed, node.id, fill, beside);

            let core_load = self.load.owning_core_counts(node.id, partition.group);
            let leader_count = match role {
                ReplicaRole::PreferredLeader => core_load.leaders,
                ReplicaRole::Follower => 0,
            };

            // The hash breaks ties, and spreads one node's replicas over all others.
            let hash = placement_hash(partition.group.0, node.id);
            let is_avoided = self.image.would_lead_in_maintenance(node.id, beside);
            (fit, is_avoided, leader_count, core_load.replicas, hash, node.id, fill)
        });

        match ranked.min() {
            None => Err(MoveBlocked::TooFewNodes),
            Some((.., DiskFill::Full)) => Err(MoveBlocked::DisksFull),
            Some((.., node, _)) => Ok(node),
        }
    }

    /// Returns whether the partition keeps accepting writes during and after a move to `nodes`.
    ///
    /// A new replica counts as in sync, because it gets its vote only once it has caught up.
    pub(super) fn keeps_quorum(&self, partition: &PartitionRegistration, nodes: &[NodeId]) -> bool {
        let current = partition.replica_nodes();
        let is_kept = |node: &NodeId| nodes.contains(node);
        // A move that only reorders the replicas doesn't change the quorum.
        if nodes.len() == current.len() && current.iter().all(is_kept) {
            return self.observed.reaches_majority(nodes);
        }

        let can_acknowledge = |node: &&NodeId| {
            if current.contains(node) {
                self.observed.is_in_sync(partition.group, **node)
            } else {
                self.observed.is_reachable(**node)
            }
        };
        nodes.iter().filter(can_acknowledge).count() > nodes.len() / 2
    }

    /// Plans a move of the partition to `nodes`, with the preferred leader first.
    ///
    /// Does nothing if that is already its target, or if this layout has planned a move for it.
    pub(super) fn move_to(
        &mut self,
        topic: TopicId,
        partition: &PartitionRegistration,
        nodes: &[NodeId],
        reason: MoveReason,
    ) -> Result<(), MoveBlocked> {
        if partition.target_nodes() == nodes || self.planned.contains(&partition.group) {
            return Ok(());
        }

        let current = partition.replica_nodes();
        // Without a reachable majority the move could not start, and would only take a slot.
        let is_stuck = reason != MoveReason::Requested && !self.observed.reaches_majority(&current);
        // Missing replicas may wait for their nodes, because they have no vote until they have
        // caught up.
        let only_adds =
            reason == MoveReason::MissingReplicas && current.iter().all(|n| nodes.contains(n));
        if is_stuck || !only_adds && !self.keeps_quorum(partition, nodes) {
            return Err(MoveBlocked::NoQuorum);
        }

        // The planner copies no partition of unknown size.
        let has_size = current.iter().any(|n| self.observed.is_measured(*n));
        let adds = nodes.iter().any(|node| !current.contains(node));
        if adds && !has_size && self.origin != PlanOrigin::Request {
            return Err(MoveBlocked::DisksFull);
        }

        let moving = build_move(partition, nodes, reason, &mut self.next_replica);
        let moving = moving.expect("the new target differs from the current one");
        let after =
            PartitionRegistration { moving: Some(Box::new(moving.clone())), ..partition.clone() };

        self.load.remove(partition);
        self.load.add(&after);
        self.space.replace(partition, &after);

        self.planned.insert(partition.group);
        self.records.push(move_record(topic, partition, moving));
        Ok(())
    }

    /// Plans a move like [`PlannedLayout::move_to`], and returns `false` if it is blocked. The
    /// planner retries in its next round.
    pub(super) fn try_move(
        &mut self,
        topic: TopicId,
        partition: &PartitionRegistration,
        nodes: &[NodeId],
        reason: MoveReason,
    ) -> bool {
        self.move_to(topic, partition, nodes, reason).is_ok()
    }
}

/// Returns a copy of `nodes` without the one at `position`.
pub(super) fn without_position(nodes: &[NodeId], position: usize) -> Vec<NodeId> {
    let mut rest = nodes.to_vec();
    rest.remove(position);
    rest
}

/// Returns a copy of `nodes` in which `node` replaces the one at `position`.
pub(super) fn with_node_at(nodes: &[NodeId], position: usize, node: NodeId) -> Vec<NodeId> {
    let mut changed = nodes.to_vec();
    changed[position] = node;
    changed
}
