//! Moves that can't end get another target: their new node is lost, or its disk is about to overflow.

use super::layout::{Layout, Role, replaced, without};
use crate::record::MoveReason;

/// A node that somebody has named stays the target.
pub(super) fn redirect_hopeless_moves(layout: &mut Layout<'_>) {
    for (topic, partition, moving) in layout.image().moves() {
        if moving.reason == MoveReason::Asked && !topic.is_balanced() {
            continue;
        }
        let nodes = partition.target_nodes();
        let hopeless = nodes.iter().position(|node| {
            let is_lost = layout.observed().lost.contains(node);
            !partition.has_replica_on(*node) && (is_lost || layout.space().overflows(*node))
        });
        let Some(at) = hopeless else {
            continue;
        };
        let adds_replicas =
            moving.reason == MoveReason::Replicas || nodes.len() > partition.replicas.len();
        let nodes = match layout.best(partition, &without(&nodes, at), Role::at(at)) {
            // Only the goal that has started this move knows whether another node serves it too.
            _ if moving.reason == MoveReason::Balance => partition.replica_nodes(),
            Ok(node) => replaced(&nodes, at, node),
            // A missing replica is built there if nowhere else.
            Err(_) if adds_replicas => continue,
            // The partition stays where it is until there is a node for it.
            Err(_) => partition.replica_nodes(),
        };
        layout.try_move(topic.id, partition, &nodes, moving.reason);
    }
}
