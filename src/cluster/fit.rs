//! How well a node suits one more replica of a partition. New partitions and moves choose their nodes by this one order.

use corelog_base::NodeId;

use crate::record::NodeState;
use crate::space::Fill;
use crate::{Image, Observed};

/// The smaller, the better. The fields are in the order of the planner's goals: the first three keep the quorum and do
/// what the operator asks, then come racks, then free space and bytes. The caller decides between equals by counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Fit {
    is_unreachable: bool,
    is_full: bool,
    is_drained: bool,
    rack_mates: usize,
    fill: Fill,
}

impl Fit {
    /// Of a replica on `node`, whose disk is then so full, with the partition's other replicas on `beside`.
    pub(crate) fn new(
        image: &Image,
        observed: &Observed,
        (node, fill): (NodeId, Fill),
        beside: &[NodeId],
    ) -> Self {
        Self {
            is_unreachable: !observed.is_reachable(node),
            is_full: fill == Fill::Full,
            is_drained: image.is_drained(node),
            rack_mates: image.rack_mates(node, beside),
            fill,
        }
    }
}

impl Image {
    /// Whether a node is draining or leaving.
    pub fn is_drained(&self, node: NodeId) -> bool {
        let node = self.node(node);
        node.is_some_and(|node| node.state != NodeState::Active)
    }

    /// How many of `others`, apart from `node` itself, are in its rack. A node without a rack is a rack of its own.
    pub(crate) fn rack_mates(&self, node: NodeId, others: &[NodeId]) -> usize {
        let rack_of = |node: NodeId| self.node(node)?.rack.as_deref();
        let Some(rack) = rack_of(node) else {
            return 0;
        };
        let is_mate = |other: &&NodeId| **other != node && rack_of(**other) == Some(rack);
        others.iter().filter(is_mate).count()
    }

    /// Whether replicas on these nodes share a rack although an active node would spread them better.
    pub fn shares_rack_needlessly(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().any(|from| {
            let mates = self.rack_mates(*from, nodes);
            let rest = nodes.iter().copied().filter(|node| node != from);
            mates > 0 && {
                let rest: Vec<NodeId> = rest.collect();
                let mut others = self.nodes().filter(|to| !nodes.contains(&to.id));
                others.any(|to| !self.is_drained(to.id) && self.rack_mates(to.id, &rest) < mates)
            }
        })
    }
}
