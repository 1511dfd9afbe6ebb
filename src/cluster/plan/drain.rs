//! Drained nodes give their replicas away, and keep them when the drain is cancelled.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{ColdSort, CollectTree, NodeId};

use super::layout::{Blocked, Layout, Origin, Role};
use crate::record::{MoveReason, Record};
use crate::{Image, Observed};

/// A replica for which no other node has room stays, and its partition is led elsewhere.
pub(super) fn empty_drained_nodes(layout: &mut Layout<'_>) {
    let image = layout.image();
    let observed = layout.observed();
    let drained = image.nodes().map(|node| node.id);
    let drained = drained.filter(|id| image.is_drained(*id) && layout.tasks(*id).replicas > 0);
    let drained: BTreeSet<NodeId> = drained.collect_tree();
    if drained.is_empty() {
        return;
    }
    for topic in image.topics() {
        for partition in topic.partitions() {
            let mut nodes = partition.target_nodes();
            // A partition that is moving already takes no other slot.
            let has_slot = layout.has_slot() || partition.moving.is_some();
            if !has_slot || !nodes.iter().any(|node| drained.contains(node)) {
                continue;
            }
            // A drain doesn't wait for a new replica on a node that is away.
            let leaves = |node: &NodeId| {
                drained.contains(node)
                    || !observed.is_reachable(*node) && !partition.has_replica_on(*node)
            };
            for at in 0..nodes.len() {
                let stay: Vec<NodeId> = nodes.iter().copied().filter(|n| !leaves(n)).collect();
                if leaves(&nodes[at])
                    && let Ok(node) = layout.best(partition, &stay, Role::at(at))
                {
                    nodes[at] = node;
                }
            }
            // The sort is stable: the order of the others stays.
            nodes.cold_sort_by_key(|node| drained.contains(node));
            layout.try_move(topic.id, partition, &nodes, MoveReason::Drain);
        }
    }
}

/// For each drained node, how many of its replicas stay only because the nodes that could take them have no room.
pub fn drains_without_space(image: &Image, observed: &Observed) -> BTreeMap<NodeId, usize> {
    let mut waiting = BTreeMap::new();
    if !image.nodes().any(|node| image.is_drained(node.id)) {
        return waiting;
    }
    let layout = Layout::new(image, observed, Origin::Request);
    for partition in image.topics().flat_map(|topic| topic.partitions()) {
        let nodes = partition.target_nodes();
        for node in nodes.iter().filter(|node| image.is_drained(**node)) {
            if layout.best(partition, &nodes, Role::Follower) == Err(Blocked::DisksFull) {
                *waiting.entry(*node).or_default() += 1;
            }
        }
    }
    waiting
}

/// The records that let a node keep the replicas that its drain has sent away. If the node can't be reached, these moves
/// go on, because the partitions are under-replicated without them.
pub(super) fn cancel_drain(image: &Image, observed: &Observed, node: NodeId) -> Vec<Record> {
    if !observed.is_reachable(node) {
        return Vec::new();
    }
    let mut layout = Layout::new(image, observed, Origin::Request);
    for (topic, partition, moving) in image.moves() {
        let present = partition.replica_nodes();
        let mut nodes = partition.target_nodes();
        if moving.reason != MoveReason::Drain || !present.contains(&node) || nodes.contains(&node) {
            continue;
        }
        // Other new replicas stay: they replace another drained node, or somebody has asked for more replicas.
        let new = nodes.iter_mut().filter(|new| !present.contains(new));
        // A new node in the same rack is the one that was chosen in this node's place.
        let rank = |new: NodeId| {
            let is_mate = image.rack_mates(node, &[new]);
            (Reverse(is_mate), observed.is_reachable(new))
        };
        let Some(spared) = new.min_by_key(|new| rank(**new)) else {
            continue;
        };
        *spared = node;
        // The preferred leader is the one from before the drain.
        nodes.cold_sort_by_key(|id| present.iter().position(|p| p == id).unwrap_or(usize::MAX));
        layout.try_move(topic.id, partition, &nodes, MoveReason::Drain);
    }
    layout.into_records()
}
