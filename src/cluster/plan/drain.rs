//! Moves the replicas off drained nodes, and reverts those moves when a drain is cancelled.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{ColdSort, CollectTree, NodeId};

use super::layout::{MoveBlocked, PlanOrigin, PlannedLayout, ReplicaRole};
use crate::record::{MetadataRecord, MoveReason};
use crate::{MetadataImage, NodeState, ObservedState};

/// Plans moves of all replicas off the drained nodes.
///
/// A replica for which no other node has space stays, but stops being the preferred leader.
pub(super) fn empty_drained_nodes(layout: &mut PlannedLayout<'_>) {
    let image = layout.image();
    let observed = layout.observed();
    let drained = image
        .nodes()
        .map(|node| node.id)
        .filter(|id| image.is_drained(*id) && layout.load_of(*id).replicas > 0);
    let drained: BTreeSet<NodeId> = drained.collect_tree();
    if drained.is_empty() {
        return;
    }

    for topic in image.topics() {
        for partition in topic.partitions() {
            let mut nodes = partition.target_nodes();
            // A partition that is already moving needs no additional slot.
            let has_slot = layout.has_free_slot() || partition.moving.is_some();
            if !has_slot || !nodes.iter().any(|node| drained.contains(node)) {
                continue;
            }

            // Also replace a new replica on an unreachable node, so that the drain doesn't wait for
            // it.
            let leaves = |node: &NodeId| {
                drained.contains(node)
                    || !observed.is_reachable(*node) && !partition.has_replica_on(*node)
            };
            for position in 0..nodes.len() {
                let staying: Vec<NodeId> = nodes.iter().copied().filter(|n| !leaves(n)).collect();
                if leaves(&nodes[position])
                    && let Ok(node) =
                        layout.best_node(partition, &staying, ReplicaRole::from_position(position))
                {
                    nodes[position] = node;
                }
            }

            // Put the remaining drained nodes last, so they don't lead. The sort is stable.
            nodes.cold_sort_by_key(|node| drained.contains(node));
            layout.try_move(topic.id, partition, &nodes, MoveReason::Drain);
        }
    }
}

/// Returns, per drained node, the number of replicas that can't move only because the eligible
/// nodes lack disk space.
pub fn drains_without_space(
    image: &MetadataImage,
    observed: &ObservedState,
) -> BTreeMap<NodeId, usize> {
    let mut blocked = BTreeMap::new();
    if !image.nodes().any(|node| image.is_drained(node.id)) {
        return blocked;
    }

    let layout = PlannedLayout::new(image, observed, PlanOrigin::Request);
    for partition in image.topics().flat_map(|topic| topic.partitions()) {
        let nodes = partition.target_nodes();
        for node in nodes.iter().filter(|node| image.is_drained(**node)) {
            if layout.best_node(partition, &nodes, ReplicaRole::Follower)
                == Err(MoveBlocked::DisksFull)
            {
                *blocked.entry(*node).or_default() += 1;
            }
        }
    }

    blocked
}

/// Returns, per drained node, a cordoned or drained node that could otherwise take one of its
/// replicas, if no eligible node is left for that replica.
pub fn drains_without_target(image: &MetadataImage) -> BTreeMap<NodeId, NodeId> {
    let mut blocked = BTreeMap::new();
    if !image.nodes().any(|node| image.is_drained(node.id)) {
        return blocked;
    }

    // A cordon comes first, because it is easier to forget than a drain.
    let all = || image.nodes().map(|node| node.id);
    let cordoned = all().filter(|node| image.is_cordoned(*node));
    let drained = all().filter(|node| image.is_drained(*node));
    let excluded: Vec<NodeId> = cordoned.chain(drained).collect();

    // A node that is only unreachable will take replicas again, and health names it already.
    let active = image.nodes().filter(|node| node.state == NodeState::Active && node.cores > 0);
    let mut targets = Vec::from_iter(active.map(|node| node.id));
    targets.retain(|node| !excluded.contains(node));

    for partition in image.topics().flat_map(|topic| topic.partitions()) {
        let nodes = partition.target_nodes();
        let Some(obstacle) = excluded.iter().find(|node| !nodes.contains(node)) else {
            continue;
        };
        if targets.iter().any(|node| !nodes.contains(node)) {
            continue;
        }

        for node in nodes.iter().filter(|node| image.is_drained(**node)) {
            blocked.entry(*node).or_insert(*obstacle);
        }
    }

    blocked
}

/// Returns the records that revert the unfinished drain moves off `node`.
///
/// If the node is unreachable, the moves continue, because the partitions would be under-replicated
/// without them.
pub(super) fn cancel_drain(
    image: &MetadataImage,
    observed: &ObservedState,
    node: NodeId,
) -> Vec<MetadataRecord> {
    if !observed.is_reachable(node) {
        return Vec::new();
    }

    let mut layout = PlannedLayout::new(image, observed, PlanOrigin::Request);
    for (topic, partition, moving) in image.moves() {
        let current = partition.replica_nodes();
        let mut nodes = partition.target_nodes();
        if moving.reason != MoveReason::Drain || !current.contains(&node) || nodes.contains(&node) {
            continue;
        }

        // Revert only one new replica. The others replace another drained node, or raise the
        // replication factor.
        let added = nodes.iter_mut().filter(|new| !current.contains(new));
        // A new node in the same rack, or on the same machine, was chosen as this node's
        // replacement.
        let rank = |new: NodeId| {
            let nearness = image.neighbours(node, &[new]);
            (Reverse(nearness), observed.is_reachable(new))
        };
        let Some(replacement) = added.min_by_key(|new| rank(**new)) else {
            continue;
        };
        *replacement = node;

        // Restore the order, and with it the preferred leader, from before the drain.
        nodes.cold_sort_by_key(|id| current.iter().position(|p| p == id).unwrap_or(usize::MAX));
        layout.try_move(topic.id, partition, &nodes, MoveReason::Drain);
    }

    layout.into_records()
}
