//! The cluster as it will be after the moves in progress and the moves planned so far.
//!
//! Every move for which the cluster chooses the nodes passes through [`Layout::move_to`], which
//! guards the highest goal: the partition's quorum.

use std::collections::BTreeSet;

use corelog_base::{GroupId, NodeId, TopicId};

use super::moves::{record, toward};
use crate::fit::Fit;
use crate::load::{Load, Tasks};
use crate::placement::mix;
use crate::record::{MoveReason, Node, NodeState, Partition, Record};
use crate::space::{Fill, Space};
use crate::{Image, Observed};

/// A plan of replica moves under construction, with the load and disk usage that each node will
/// have after them.
pub(super) struct Layout/*>PlannedLayout*/<'a> {
    image: &'a Image,
    observed: &'a Observed,
    /// The replica and leader counts per core, including the planned moves.
    load: Load,
    /// The disk usage per node, including the planned moves.
    space: Space<'a>,
    origin: Origin,
    /// The next unused replica id.
    next_replica: u64,
    /// The records of the planned moves.
    records: Vec<Record>,
    /// The partitions that have a move in `records`.
    planned: BTreeSet<GroupId>,
}

/// The initiator of a plan of moves, which determines its limits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin/*>PlanOrigin*/ {
    /// A client waits for the response, so the plan uses whatever is known now.
    Request,
    /// The background planner, which starts at most `moves_max` moves and waits for disks that are
    /// not measured yet.
    Planner { moves_max: usize },
}

/// Whether a new replica comes first in its partition's list, which makes it the preferred leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role/*>ReplicaRole*/ {
    PreferredLeader,
    Follower,
}

/// The reason why a partition can't move as requested.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Blocked/*>MoveBlocked*/ {
    /// Too few nodes are active and reachable.
    TooFewNodes,
    /// The eligible nodes lack disk space for the replica, or its size is not measured yet.
    DisksFull,
    /// The partition has no quorum of replicas in sync, or would have none afterwards.
    NoQuorum,
}

impl Role {
    /// Returns the role of the replica at this position in a partition's list.
    pub(super) fn at/*>from_position*/(position: usize) -> Self {
        match position {
            0 => Self::PreferredLeader,
            _ => Self::Follower,
        }
    }
}

impl<'a> Layout<'a> {
    /// Starts an empty plan from the image, including its moves in progress.
    pub(super) fn new(image: &'a Image, observed: &'a Observed, origin: Origin) -> Self {
        Self {
            image,
            observed,
            load: image.load().clone(),
            space: Space::exact(image, observed),
            origin,
            next_replica: image.next_replica(),
            records: Vec::new(),
            planned: BTreeSet::new(),
        }
    }

    /// Returns the records that start the planned moves.
    pub(super) fn into_records(self) -> Vec<Record> {
        self.records
    }

    pub(super) fn image(&self) -> &'a Image {
        self.image
    }

    pub(super) fn observed(&self) -> &'a Observed {
        self.observed
    }

    /// Returns the disk usage of all nodes after the moves.
    pub(super) fn space(&self) -> &Space<'a> {
        &self.space
    }

    /// Returns how many replicas `node` has, and how many partitions it leads, after the moves.
    pub(super) fn tasks/*>load_of*/(&self, node: NodeId) -> Tasks {
        self.load.of(node)
    }

    pub(super) fn has_planned/*>has_planned_moves*/(&self) -> bool {
        !self.records.is_empty()
    }

    /// Returns whether the limit on concurrent moves allows one more.
    pub(super) fn has_slot/*>has_free_slot*/(&self) -> bool {
        match self.origin {
            Origin::Request => true,
            Origin::Planner { moves_max } => self.records.len() < moves_max,
        }
    }

    /// Returns whether the planner may move this partition: it has a leader, and is neither moving
    /// nor planned to.
    pub(super) fn is_movable(&self, partition: &Partition) -> bool {
        partition.moving.is_none()
            && !self.planned.contains(&partition.group)
            && !self.observed.leaderless.contains(&partition.group)
    }

    /// Returns whether all current replicas of the partition are in sync.
    pub(super) fn is_in_sync(&self, partition: &Partition) -> bool {
        let mut replicas = partition.replicas.iter();
        replicas.all(|replica| self.observed.is_in_sync(partition.group, replica.node))
    }

    /// Returns the nodes that may receive replicas: active, reachable and not cordoned. The
    /// background planner also needs their disk reports.
    pub(super) fn takers/*>eligible_nodes*/(&self) -> impl Iterator<Item = &'a Node> + use<'a> {
        let image = self.image;
        let observed = self.observed;
        let origin = self.origin;
        image.nodes().filter(move |node| {
            let is_disk_known = origin == Origin::Request || observed.is_measured(node.id);
            let is_active = node.state == NodeState::Active && node.cores > 0;
            is_active && !image.is_cordoned(node.id) && is_disk_known && observed.is_reachable(node.id)
        })
    }

    /// Returns how full the disk of `node` would be with a replica of this partition.
    pub(super) fn fill_with/*>fill_with_replica*/(&self, partition: &Partition, node: NodeId) -> Fill {
        if partition.has_replica_on(node) {
            return self.space.fill_after_moves(node);
        }
        let for_empty = self.space.fill_for_empty(node, self.tasks(node).replicas);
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
    /// Nodes are ranked by their [`Fit`], and then by the load of the core that would own the
    /// replica.
    pub(super) fn best/*>best_node*/(
        &self,
        partition: &Partition,
        beside: &[NodeId],
        role: Role,
    ) -> Result<NodeId, Blocked> {
        let others = self.takers().filter(|node| !beside.contains(&node.id));
        let ranked = others.map(|node| {
            let fill = self.fill_with(partition, node.id);
            let fit = Fit::new(self.image, self.observed, node.id, fill, beside);
            let core_load = self.load.at(node.id, partition.group);
            let leader_count = match role {
                Role::PreferredLeader => core_load.leads,
                Role::Follower => 0,
            };
            // The hash breaks ties, and spreads one node's replicas over all others.
            let hash = mix(partition.group.0, node.id);
            (fit, leader_count, core_load.replicas, hash, node.id, fill)
        });
        match ranked.min() {
            None => Err(Blocked::TooFewNodes),
            Some((.., Fill::Full)) => Err(Blocked::DisksFull),
            Some((.., node, _)) => Ok(node),
        }
    }

    /// Returns whether the partition keeps accepting writes during and after a move to `nodes`.
    ///
    /// A new replica counts as in sync, because it gets its vote only once it has caught up.
    pub(super) fn keeps_quorum(&self, partition: &Partition, nodes: &[NodeId]) -> bool {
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
        partition: &Partition,
        nodes: &[NodeId],
        reason: MoveReason,
    ) -> Result<(), Blocked> {
        if partition.target_nodes() == nodes || self.planned.contains(&partition.group) {
            return Ok(());
        }
        let current = partition.replica_nodes();
        // Without a reachable majority the move could not start, and would only take a slot.
        let is_stuck = reason != MoveReason::Asked && !self.observed.reaches_majority(&current);
        // Missing replicas may wait for their nodes, because they have no vote until they have
        // caught up.
        let only_adds = reason == MoveReason::Replicas && current.iter().all(|n| nodes.contains(n));
        if is_stuck || !only_adds && !self.keeps_quorum(partition, nodes) {
            return Err(Blocked::NoQuorum);
        }
        // The planner copies no partition of unknown size.
        let has_size = current.iter().any(|n| self.observed.is_measured(*n));
        let adds = nodes.iter().any(|node| !current.contains(node));
        if adds && !has_size && self.origin != Origin::Request {
            return Err(Blocked::DisksFull);
        }
        let moving = toward(partition, nodes, reason, &mut self.next_replica);
        let moving = moving.expect("the new target differs from the current one");
        let after = Partition {
            moving: Some(Box::new(moving.clone())),
            ..partition.clone()
        };
        self.load.remove(partition);
        self.load.add(&after);
        self.space.replace(partition, &after);
        self.planned.insert(partition.group);
        self.records.push(record(topic, partition, moving));
        Ok(())
    }

    /// Plans a move like [`Layout::move_to`], and returns `false` if it is blocked. The planner
    /// retries in its next round.
    pub(super) fn try_move(
        &mut self,
        topic: TopicId,
        partition: &Partition,
        nodes: &[NodeId],
        reason: MoveReason,
    ) -> bool {
        self.move_to(topic, partition, nodes, reason).is_ok()
    }
}

/// Returns a copy of `nodes` without the one at `position`.
pub(super) fn without/*>without_position*/(nodes: &[NodeId], position: usize) -> Vec<NodeId> {
    let mut rest = nodes.to_vec();
    rest.remove(position);
    rest
}

/// Returns a copy of `nodes` in which `node` replaces the one at `position`.
pub(super) fn replaced/*>with_node_at*/(nodes: &[NodeId], position: usize, node: NodeId) -> Vec<NodeId> {
    let mut changed = nodes.to_vec();
    changed[position] = node;
    changed
}
