//! Disks that are short of space, or much fuller than the others, give replicas to disks with room.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use corelog_base::{ColdSort, CollectTree, NodeId};

use super::layout::{Layout, replaced, without};
use crate::Topic;
use crate::record::{MoveReason, Partition};
use crate::space::Fill;

/// A replica moves for even bytes only if it has one in so many parts of the mean size on its node. Otherwise a node with
/// one huge replica would give all small ones away, and gain nothing.
const SMALL_PARTS: u64 = 10;

/// A replica that its node could give away.
struct Surplus<'a> {
    topic: &'a Topic,
    partition: &'a Partition,
    /// In the partition's list.
    at: usize,
    from: NodeId,
    bytes: u64,
}

/// Each move takes bytes from a disk that is short, and makes no other disk short.
pub(super) fn relieve_short_disks(layout: &mut Layout<'_>) {
    shed(layout, Fill::Short, |_, _, _| true);
}

/// Each move leaves its target within the band around the mean, or no fuller than its source. So the sum of the squares
/// of what the disks have above that band falls.
pub(super) fn even_out_bytes(layout: &mut Layout<'_>) {
    shed(layout, Fill::Heavy, |layout, surplus, to| {
        let space = layout.space();
        let Surplus { from, bytes, .. } = surplus;
        let replicas = u64::from(layout.tasks(*from).replicas.max(1));
        let is_worth_it = *bytes >= space.target_bytes(*from) / replicas / SMALL_PARTS;
        let more_bytes = space.replica_bytes(surplus.partition.group, to);
        let evens = space.fill(to, more_bytes) == Fill::Even
            || space.usage(to, more_bytes) <= space.usage_without(*from, *bytes);
        is_worth_it && evens && layout.is_in_sync(surplus.partition)
    });
}

/// Nodes that are at least so full give their largest replicas to the emptiest nodes that `serves` accepts.
fn shed(
    layout: &mut Layout<'_>,
    fill: Fill,
    serves: fn(&Layout<'_>, &Surplus<'_>, NodeId) -> bool,
) {
    let image = layout.image();
    for surplus in surplus(layout, fill) {
        let Surplus { partition, at, .. } = surplus;
        if !layout.has_slot() {
            return;
        }
        let space = layout.space();
        if !layout.is_movable(partition) || space.fill_after_moves(surplus.from) < fill {
            continue;
        }
        let nodes = partition.target_nodes();
        let rest = without(&nodes, at);
        let takers = layout.takers().map(|node| node.id);
        let takers = takers.filter(|to| !nodes.contains(to)).filter_map(|to| {
            let more_bytes = space.replica_bytes(partition.group, to);
            let keeps_racks = image.rack_mates(to, &rest) <= image.rack_mates(surplus.from, &rest);
            let fits = keeps_racks && space.has_spare(to, more_bytes);
            (fits && serves(layout, &surplus, to)).then(|| (space.usage(to, more_bytes), to))
        });
        if let Some((_, to)) = takers.min_by(|one, other| one.0.total_cmp(&other.0)) {
            let nodes = replaced(&nodes, at, to);
            layout.try_move(surplus.topic.id, partition, &nodes, MoveReason::Balance);
        }
    }
}

/// The replicas with records on nodes that are at least so full, the largest first.
fn surplus<'a>(layout: &Layout<'a>, fill: Fill) -> Vec<Surplus<'a>> {
    let space = layout.space();
    let givers = layout.takers().map(|node| node.id);
    let givers = givers.filter(|node| space.fill_after_moves(*node) >= fill);
    let givers: BTreeSet<NodeId> = givers.collect_tree();
    let mut all = Vec::new();
    if givers.is_empty() {
        return all;
    }
    for topic in layout.image().topics().filter(|t| t.is_balanced()) {
        for partition in topic.partitions() {
            let nodes = partition.target().iter().map(|member| member.node);
            for (at, from) in nodes.enumerate().filter(|(_, n)| givers.contains(n)) {
                all.push(Surplus {
                    topic,
                    partition,
                    at,
                    from,
                    bytes: space.replica_bytes(partition.group, from),
                });
            }
        }
    }
    all.retain(|surplus| surplus.bytes > 0);
    all.cold_sort_by_key(|surplus| Reverse(surplus.bytes));
    all
}
