//! Replicas that share a rack move apart, whatever has brought them together: a drain, a restart, or a new rack.
//!
//! Each move lowers the number of pairs of a partition's replicas that share a rack. Where no single move does that, no
//! other choice of nodes with room has fewer pairs.

use std::cmp::Reverse;

use corelog_base::NodeId;

use super::layout::{Layout, Role, replaced, without};
use crate::record::{MoveReason, Partition};

pub(super) fn spread_over_racks(layout: &mut Layout<'_>) {
    let image = layout.image();
    if image.nodes().all(|node| node.rack.is_none()) {
        return;
    }
    for topic in image.topics().filter(|topic| topic.is_balanced()) {
        for partition in topic.partitions() {
            if !layout.has_slot() {
                return;
            }
            if layout.is_movable(partition)
                && let Some(nodes) = better_spread(layout, partition)
            {
                layout.try_move(topic.id, partition, &nodes, MoveReason::Balance);
            }
        }
    }
}

/// The partition's nodes with the one change that spreads them best, if any spreads them better.
fn better_spread(layout: &Layout<'_>, partition: &Partition) -> Option<Vec<NodeId>> {
    let image = layout.image();
    let nodes = partition.target_nodes();
    let changes = nodes.iter().enumerate().filter_map(|(at, from)| {
        let mates = Some(image.rack_mates(*from, &nodes)).filter(|mates| *mates > 0)?;
        let rest = without(&nodes, at);
        let to = layout.best(partition, &rest, Role::at(at)).ok()?;
        let gain = mates.saturating_sub(image.rack_mates(to, &rest));
        let after = replaced(&nodes, at, to);
        // Of the replicas in one rack, the one goes whose absence serves the other goals best.
        let rank = (
            gain,
            Reverse(layout.observed().is_in_sync(partition.group, *from)),
            layout.space().fill_after_moves(*from),
            layout.tasks(*from).replicas,
            at,
        );
        (gain > 0 && layout.keeps_quorum(partition, &after)).then_some((rank, after))
    });
    changes.max().map(|(_, after)| after)
}
