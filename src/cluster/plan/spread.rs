//! Moves apart replicas that share a rack or a machine, as they may after a drain, an outage, or
//! the addition of a rack or a machine.
//!
//! Each move lowers the number of pairs of a partition's replicas that share a rack, or else keeps
//! it and lowers the pairs that share a machine. If no single move does that, no other choice of
//! nodes with enough space has fewer pairs in a rack.

use std::cmp::Reverse;

use corelog_base::NodeId;

use super::layout::{PlannedLayout, ReplicaRole, with_node_at, without_position};
use crate::placement_rank::Neighbours;
use crate::record::{MoveReason, PartitionRegistration};

/// Plans a move for each partition whose replicas can be spread better over racks or machines.
pub(super) fn spread_replicas(layout: &mut PlannedLayout<'_>) {
    let image = layout.image();
    let nodes = Vec::from_iter(image.nodes().map(|node| node.id));
    let shares_machine =
        nodes.iter().any(|node| image.neighbours_for_moves(*node, &nodes).on_machine > 0);
    let can_spread_over_machines = shares_machine && image.has_several_machines();
    if !can_spread_over_machines && image.nodes().all(|node| node.rack.is_none()) {
        return;
    }

    for topic in image.topics().filter(|topic| topic.allows_balancing()) {
        for partition in topic.partitions() {
            if !layout.has_free_slot() {
                return;
            }
            if layout.is_movable(partition)
                && let Some(nodes) = improve_spread(layout, partition)
            {
                layout.try_move(topic.id, partition, &nodes, MoveReason::Balance);
            }
        }
    }
}

/// Returns the partition's nodes after the one replacement that best improves their spread, if
/// any does.
fn improve_spread(
    layout: &PlannedLayout<'_>,
    partition: &PartitionRegistration,
) -> Option<Vec<NodeId>> {
    let image = layout.image();
    let nodes = partition.target_nodes();

    let changes = nodes.iter().enumerate().filter_map(|(position, from)| {
        let before = image.neighbours_for_moves(*from, &nodes);
        if before == Neighbours::default() {
            return None;
        }

        let rest = without_position(&nodes, position);
        let to = layout.best_node(partition, &rest, ReplicaRole::from_position(position)).ok()?;
        let moved = image.neighbours_for_moves(to, &rest);
        let gain = (
            before.in_rack.saturating_sub(moved.in_rack),
            before.on_machine.saturating_sub(moved.on_machine),
        );
        let after = with_node_at(&nodes, position, to);

        // Among the neighbours, move the one whose removal helps the other goals most.
        let rank = (
            gain,
            Reverse(layout.observed().is_in_sync(partition.group, *from)),
            layout.space().fill_after_moves(*from),
            layout.load_of(*from).replicas,
            position,
        );
        (moved < before && layout.keeps_quorum(partition, &after)).then_some((rank, after))
    });

    changes.max().map(|(_, after)| after)
}
