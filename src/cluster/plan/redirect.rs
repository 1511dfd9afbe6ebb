//! Redirects moves that can't finish, because their destination is lost or its disk is about to
//! overflow.

use super::layout::{PlannedLayout, ReplicaRole, with_node_at, without_position};
use crate::record::MoveReason;

/// Redirects or reverts each move to a lost or overflowing node. A node that a client has assigned
/// stays the destination.
///
/// A destination counts as lost once it has been away for ten minutes.
pub(super) fn redirect_stuck_moves(layout: &mut PlannedLayout<'_>) {
    for (topic, partition, moving) in layout.image().moves() {
        if moving.reason == MoveReason::Requested && !topic.allows_balancing() {
            continue;
        }

        let nodes = partition.target_nodes();
        let stuck = nodes.iter().position(|node| {
            let is_lost = layout.observed().lost.contains(node);
            !partition.has_replica_on(*node) && (is_lost || layout.space().overflows(*node))
        });
        let Some(position) = stuck else {
            continue;
        };

        let adds_replicas =
            moving.reason == MoveReason::MissingReplicas || nodes.len() > partition.replicas.len();
        let nodes = match layout.best_node(
            partition,
            &without_position(&nodes, position),
            ReplicaRole::from_position(position),
        ) {
            // Revert a balancing move: only the goal that has started it can judge another node.
            _ if moving.reason == MoveReason::Balance => partition.replica_nodes(),
            Ok(node) => with_node_at(&nodes, position, node),
            // A missing replica keeps waiting for its node if there is no other.
            Err(_) if adds_replicas => continue,
            // The partition stays where it is until there is a node for it.
            Err(_) => partition.replica_nodes(),
        };
        layout.try_move(topic.id, partition, &nodes, moving.reason);
    }
}
