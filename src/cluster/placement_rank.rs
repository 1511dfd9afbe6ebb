//! Ranks nodes as the location of an additional replica. New partitions and moves use the same
//! ranking.

use corelog_base::NodeId;

use crate::disk_space::DiskFill;
use crate::record::{LEVEL_OF_MACHINES, NodeState};
use crate::{MetadataImage, ObservedState};

/// The rank of a node as the location of an additional replica of a partition. Smaller is better.
///
/// The fields are compared in the order of the planner's goals. The first three protect the quorum
/// and follow the operator's requests. Then come racks and machines, and then disk usage. The
/// caller breaks ties by replica counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct PlacementRank {
    is_unreachable: bool,
    /// Whether the node's disk can take no more replicas.
    is_full: bool,
    /// Whether the node is draining or leaving.
    is_drained: bool,
    neighbours: Neighbours,
    fill: DiskFill,
}

/// The numbers of a partition's other replicas that can fail together with one on a given node.
/// Fewer are better. A rack comes first, because it has several machines.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Neighbours {
    pub(crate) in_rack: usize,
    pub(crate) on_machine: usize,
}

impl PlacementRank {
    /// Ranks `node` for a partition whose other replicas are on `other_replicas`. `fill` is the
    /// state of the node's disk with the new replica.
    pub(crate) fn new(
        image: &MetadataImage,
        observed: &ObservedState,
        node: NodeId,
        fill: DiskFill,
        other_replicas: &[NodeId],
    ) -> Self {
        Self {
            is_unreachable: !observed.is_reachable(node),
            is_full: fill == DiskFill::Full,
            is_drained: image.is_drained(node),
            neighbours: image.neighbours(node, other_replicas),
            fill,
        }
    }

    /// Returns the rank that the node has once it is reachable again.
    pub(crate) fn once_reachable(self) -> Self {
        Self { is_unreachable: false, ..self }
    }

    /// Returns how many of the partition's other replicas are on the node's machine.
    pub(crate) fn neighbours_on_machine(self) -> usize {
        self.neighbours.on_machine
    }
}

impl MetadataImage {
    /// Returns whether a node is draining or leaving.
    pub fn is_drained(&self, node: NodeId) -> bool {
        let node = self.node(node);
        node.is_some_and(|node| node.state != NodeState::Active)
    }

    /// Counts the nodes of `others` that share a rack or a machine with `node`, excluding `node`
    /// itself.
    pub(crate) fn neighbours(&self, node: NodeId, others: &[NodeId]) -> Neighbours {
        let on_machine = others.iter().filter(|other| self.share_machine(node, **other)).count();
        Neighbours { in_rack: self.rack_mates(node, others), on_machine }
    }

    /// Returns the neighbours for whose sake an existing replica or vote moves. Machines count only
    /// once all nodes report them.
    pub(crate) fn neighbours_for_moves(&self, node: NodeId, others: &[NodeId]) -> Neighbours {
        if self.feature_level() >= LEVEL_OF_MACHINES {
            return self.neighbours(node, others);
        }
        Neighbours { in_rack: self.rack_mates(node, others), on_machine: 0 }
    }

    /// Counts the nodes of `others` that share a rack with `node`, excluding `node` itself. A node
    /// without a rack shares it with none.
    fn rack_mates(&self, node: NodeId, others: &[NodeId]) -> usize {
        let rack_of = |node: NodeId| self.node(node)?.rack.as_deref();
        let Some(rack) = rack_of(node) else {
            return 0;
        };
        let is_mate = |other: &&NodeId| **other != node && rack_of(**other) == Some(rack);
        others.iter().filter(is_mate).count()
    }

    /// Returns whether replicas on `nodes` share a rack although moving one to another active node
    /// would spread them better.
    pub fn shares_rack_needlessly(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().any(|source| {
            let mates = self.rack_mates(*source, nodes);
            let rest = nodes.iter().copied().filter(|node| node != source);
            mates > 0 && {
                let rest: Vec<NodeId> = rest.collect();
                let mut candidates =
                    self.nodes().filter(|candidate| !nodes.contains(&candidate.id));
                candidates.any(|candidate| {
                    !self.is_drained(candidate.id) && self.rack_mates(candidate.id, &rest) < mates
                })
            }
        })
    }
}
