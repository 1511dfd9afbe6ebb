//! The cluster as it will be after the moves under way and the moves planned so far.
//!
//! Every move that the cluster chooses nodes for passes [`Layout::move_to`], which guards the first goal: the quorum.

use std::collections::BTreeSet;

use corelog_base::{GroupId, NodeId, TopicId};

use super::moves::{record, toward};
use crate::fit::Fit;
use crate::load::{Load, Tasks};
use crate::placement::mix;
use crate::record::{MoveReason, Node, NodeState, Partition, Record};
use crate::space::{Fill, Space};
use crate::{Image, Observed};

pub(super) struct Layout<'a> {
    image: &'a Image,
    observed: &'a Observed,
    load: Load,
    space: Space<'a>,
    origin: Origin,
    next_replica: u64,
    records: Vec<Record>,
    /// The partitions of `records`.
    planned: BTreeSet<GroupId>,
}

/// Who wants the moves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Somebody waits for an answer, so the plan goes by what is known now.
    Request,
    /// The cluster itself, which starts at most so many moves. It waits for disks that are not measured yet.
    Planner { moves_max: usize },
}

/// The place of a new replica in its partition's list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    PreferredLeader,
    Follower,
}

/// Why a partition can't move as asked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Blocked {
    /// Too few nodes are active and can be reached.
    TooFewNodes,
    /// The nodes that could take a replica have no room for it.
    DisksFull,
    /// The partition has no quorum of replicas in sync, or would have none afterwards.
    NoQuorum,
}

impl Role {
    pub(super) fn at(position: usize) -> Self {
        match position {
            0 => Self::PreferredLeader,
            _ => Self::Follower,
        }
    }
}

impl<'a> Layout<'a> {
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

    pub(super) fn into_records(self) -> Vec<Record> {
        self.records
    }

    pub(super) fn image(&self) -> &'a Image {
        self.image
    }

    pub(super) fn observed(&self) -> &'a Observed {
        self.observed
    }

    pub(super) fn space(&self) -> &Space<'a> {
        &self.space
    }

    pub(super) fn tasks(&self, node: NodeId) -> Tasks {
        self.load.of(node)
    }

    pub(super) fn has_planned(&self) -> bool {
        !self.records.is_empty()
    }

    /// Whether one more move may start.
    pub(super) fn has_slot(&self) -> bool {
        match self.origin {
            Origin::Request => true,
            Origin::Planner { moves_max } => self.records.len() < moves_max,
        }
    }

    /// Whether a partition may move although nobody has asked for it.
    pub(super) fn is_movable(&self, partition: &Partition) -> bool {
        partition.moving.is_none()
            && !self.planned.contains(&partition.group)
            && !self.observed.leaderless.contains(&partition.group)
    }

    /// Whether all present replicas of a partition are in sync.
    pub(super) fn is_in_sync(&self, partition: &Partition) -> bool {
        let mut replicas = partition.replicas.iter();
        replicas.all(|replica| self.observed.is_in_sync(partition.group, replica.node))
    }

    /// The nodes that replicas may go to.
    pub(super) fn takers(&self) -> impl Iterator<Item = &'a Node> + use<'a> {
        let image = self.image;
        let observed = self.observed;
        let origin = self.origin;
        image.nodes().filter(move |node| {
            let is_known = origin == Origin::Request || observed.is_measured(node.id);
            let is_active = node.state == NodeState::Active && node.cores > 0;
            is_active && !image.is_cordoned(node.id) && is_known && observed.is_reachable(node.id)
        })
    }

    /// How full a node is with a replica of this partition.
    pub(super) fn fill_with(&self, partition: &Partition, node: NodeId) -> Fill {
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

    /// The best node for one more replica beside those on `beside`.
    pub(super) fn best(
        &self,
        partition: &Partition,
        beside: &[NodeId],
        role: Role,
    ) -> Result<NodeId, Blocked> {
        let others = self.takers().filter(|node| !beside.contains(&node.id));
        let ranked = others.map(|node| {
            let fill = self.fill_with(partition, node.id);
            let fit = Fit::new(self.image, self.observed, node.id, fill, beside);
            let tasks = self.load.at(node.id, partition.group);
            let leads = match role {
                Role::PreferredLeader => tasks.leads,
                Role::Follower => 0,
            };
            // The hash spreads what one node has over all others.
            let hash = mix(partition.group.0, node.id);
            (fit, leads, tasks.replicas, hash, node.id, fill)
        });
        match ranked.min() {
            None => Err(Blocked::TooFewNodes),
            Some((.., Fill::Full)) => Err(Blocked::DisksFull),
            Some((.., node, _)) => Ok(node),
        }
    }

    /// Whether a partition goes on taking records while it moves to these nodes, and afterwards. A new replica counts as
    /// in sync, because it gets its vote only once it has caught up.
    pub(super) fn keeps_quorum(&self, partition: &Partition, nodes: &[NodeId]) -> bool {
        let present = partition.replica_nodes();
        let is_kept = |node: &NodeId| nodes.contains(node);
        if nodes.len() == present.len() && present.iter().all(is_kept) {
            return self.observed.reaches_majority(nodes);
        }
        let counts = |node: &&NodeId| {
            if present.contains(node) {
                self.observed.is_in_sync(partition.group, **node)
            } else {
                self.observed.is_reachable(**node)
            }
        };
        nodes.iter().filter(counts).count() > nodes.len() / 2
    }

    /// Moves a partition to these nodes, the preferred leader first. A partition is planned at most once per layout.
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
        let present = partition.replica_nodes();
        // Nobody could start this move. It would only take the slot of another one.
        let is_stuck = reason != MoveReason::Asked && !self.observed.reaches_majority(&present);
        // Missing replicas may wait for their nodes, because they have no vote until they have come.
        let only_adds = reason == MoveReason::Replicas && present.iter().all(|n| nodes.contains(n));
        if is_stuck || !only_adds && !self.keeps_quorum(partition, nodes) {
            return Err(Blocked::NoQuorum);
        }
        let has_size = present.iter().any(|n| self.observed.is_measured(*n));
        let adds = nodes.iter().any(|node| !present.contains(node));
        if adds && !has_size && self.origin != Origin::Request {
            return Err(Blocked::DisksFull);
        }
        let moving = toward(partition, nodes, reason, &mut self.next_replica);
        let moving = moving.expect("the target is another one");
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

    /// The same for the planner, which looks at a blocked partition again in its next round. False if it is blocked.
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

/// These nodes without the one at a position.
pub(super) fn without(nodes: &[NodeId], position: usize) -> Vec<NodeId> {
    let mut rest = nodes.to_vec();
    rest.remove(position);
    rest
}

/// These nodes with another one at a position.
pub(super) fn replaced(nodes: &[NodeId], position: usize, node: NodeId) -> Vec<NodeId> {
    let mut all = nodes.to_vec();
    all[position] = node;
    all
}
