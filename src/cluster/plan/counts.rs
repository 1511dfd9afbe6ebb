//! A node with much fewer replicas than its share takes some from nodes with more. Shares go by cores.
//!
//! Each move lowers the sum of the squares of the nodes' replicas per core.

use corelog_base::NodeId;

use super::layout::{Layout, replaced, without};
use crate::Topic;
use crate::record::{MoveReason, Node, Partition};
use crate::space::Fill;

/// Of all nodes that take replicas.
#[derive(Clone, Copy)]
struct Total {
    cores: u64,
    replicas: u64,
}

pub(super) fn even_out_replicas(layout: &mut Layout<'_>) {
    let replicas = |node: &Node| u64::from(layout.tasks(node.id).replicas);
    let total = Total {
        cores: layout.takers().map(|node| u64::from(node.cores)).sum(),
        replicas: layout.takers().map(replicas).sum(),
    };
    for to in layout.takers() {
        for topic in layout.image().topics().filter(|topic| topic.is_balanced()) {
            if !wants_more(layout, to, total) {
                break;
            }
            take_share(layout, topic, to, total);
        }
    }
}

/// The node stays below nine tenths of its share with one more replica, and its disk has room for that one to grow. A
/// smaller difference is not worth a move.
fn wants_more(layout: &Layout<'_>, to: &Node, total: Total) -> bool {
    let replicas = layout.tasks(to.id).replicas;
    let next = u64::from(replicas) + 1;
    layout.has_slot()
        && next * total.cores * 10 <= total.replicas * u64::from(to.cores) * 9
        && layout.space().fill_for_empty(to.id, replicas) == Fill::Even
}

/// A node takes no more than its share of one topic, so each topic stays spread.
fn take_share(layout: &mut Layout<'_>, topic: &Topic, to: &Node, total: Total) {
    let targets = || topic.partitions().iter().flat_map(Partition::target);
    let share = (targets().count() as u64 * u64::from(to.cores)).div_ceil(total.cores);
    let mut has = targets().filter(|member| member.node == to.id).count() as u64;
    for partition in topic.partitions() {
        if has >= share || !wants_more(layout, to, total) {
            return;
        }
        // A partition that is under-replicated must not depend on a node that has just come.
        if !layout.is_movable(partition) || !layout.is_in_sync(partition) {
            continue;
        }
        let nodes = partition.target_nodes();
        let bytes = layout.space().replica_bytes(partition.group, to.id);
        if !nodes.contains(&to.id)
            && layout.space().stays_even(to.id, bytes)
            && let Some(at) = giver(layout, &nodes, to)
        {
            let nodes = replaced(&nodes, at, to.id);
            has += u64::from(layout.try_move(topic.id, partition, &nodes, MoveReason::Balance));
        }
    }
}

/// The position of the busiest of a partition's nodes that can give its replica to `to`: it keeps at least as many
/// replicas per core, and no more replicas share a rack afterwards.
fn giver(layout: &Layout<'_>, nodes: &[NodeId], to: &Node) -> Option<usize> {
    let image = layout.image();
    let taker = layout.tasks(to.id);
    let can_give = |(at, from): &(usize, &NodeId)| {
        let rest = without(nodes, *at);
        let cores = image.node(**from).map_or(1, |node| node.cores.max(1));
        let keeps = u64::from(layout.tasks(**from).replicas).saturating_sub(1);
        keeps * u64::from(to.cores) >= (u64::from(taker.replicas) + 1) * u64::from(cores)
            && image.rack_mates(to.id, &rest) <= image.rack_mates(**from, &rest)
    };
    let givers = nodes.iter().enumerate().filter(can_give);
    let (at, _) = givers.max_by_key(|(at, from)| {
        let tasks = layout.tasks(**from);
        // The preferred leadership goes along while the taker has fewer of them.
        let leads = *at == 0 && tasks.leads > taker.leads + 1;
        (leads, *at != 0 || nodes.len() == 1, tasks.replicas)
    })?;
    Some(at)
}
