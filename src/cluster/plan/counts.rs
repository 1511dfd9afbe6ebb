//! Balances the number of replicas: a node with far fewer than its share takes some from nodes with
//! more. Shares are proportional to cores.
//!
//! Each move lowers the sum of the squares of the nodes' replicas per core.

use corelog_base::NodeId;

use super::layout::{Layout, replaced, without};
use crate::Topic;
use crate::record::{MoveReason, Node, Partition};
use crate::space::Fill;

/// A node takes replicas only up to this many tenths of its share. A smaller difference is not
/// worth a move.
const SHARE_TENTHS_MAX: u64 = 9;

/// The sums of cores and replicas over all nodes that accept replicas.
#[derive(Clone, Copy)]
struct Total/*>ClusterTotals*/ {
    cores: u64,
    replicas: u64,
}

/// Plans moves to each node that has far fewer replicas than its share.
pub(super) fn even_out_replicas/*>balance_replica_counts*/(layout: &mut Layout<'_>) {
    let replicas = |node: &Node| u64::from(layout.tasks(node.id).replicas);
    let totals = Total {
        cores: layout.takers().map(|node| u64::from(node.cores)).sum(),
        replicas: layout.takers().map(replicas).sum(),
    };
    for to in layout.takers() {
        for topic in layout.image().topics().filter(|topic| topic.is_balanced()) {
            if !wants_more(layout, to, totals) {
                break;
            }
            take_share(layout, topic, to, totals);
        }
    }
}

/// Returns whether another move may start, `to` stays within nine tenths of its share with one more
/// replica, and its disk has space for that replica to grow.
fn wants_more/*>needs_more_replicas*/(layout: &Layout<'_>, to: &Node, totals: Total) -> bool {
    let replicas = layout.tasks(to.id).replicas;
    let next = u64::from(replicas) + 1;
    layout.has_slot()
        && next * totals.cores * 10 <= totals.replicas * u64::from(to.cores) * SHARE_TENTHS_MAX
        && layout.space().fill_for_empty(to.id, replicas) == Fill::Even
}

/// Plans moves of this topic's replicas to the node `to`, up to its share of the topic, so that the
/// topic stays spread.
fn take_share/*>move_topic_share*/(layout: &mut Layout<'_>, topic: &Topic, to: &Node, totals: Total) {
    let targets = || topic.partitions().iter().flat_map(Partition::target);
    let share = (targets().count() as u64 * u64::from(to.cores)).div_ceil(totals.cores);
    let mut hosted = targets().filter(|member| member.node == to.id).count() as u64;
    for partition in topic.partitions() {
        if hosted >= share || !wants_more(layout, to, totals) {
            return;
        }
        // An under-replicated partition must not depend on a node that has just joined.
        if !layout.is_movable(partition) || !layout.is_in_sync(partition) {
            continue;
        }
        let nodes = partition.target_nodes();
        let bytes = layout.space().replica_bytes(partition.group, to.id);
        if !nodes.contains(&to.id)
            && layout.space().stays_even(to.id, bytes)
            && let Some(position) = giver(layout, &nodes, to)
        {
            let nodes = replaced(&nodes, position, to.id);
            hosted += u64::from(layout.try_move(topic.id, partition, &nodes, MoveReason::Balance));
        }
    }
}

/// Returns the position in `nodes` of the busiest node that can give its replica to `to`.
///
/// The donor must keep at least as many replicas per core as `to`, and the spread over racks must
/// not get worse.
fn giver/*>choose_donor*/(layout: &Layout<'_>, nodes: &[NodeId], to: &Node) -> Option<usize> {
    let image = layout.image();
    let recipient = layout.tasks(to.id);
    let can_give = |(position, from): &(usize, &NodeId)| {
        let rest = without(nodes, *position);
        let cores = image.node(**from).map_or(1, |node| node.cores.max(1));
        let remaining = u64::from(layout.tasks(**from).replicas).saturating_sub(1);
        remaining * u64::from(to.cores) >= (u64::from(recipient.replicas) + 1) * u64::from(cores)
            && image.rack_mates(to.id, &rest) <= image.rack_mates(**from, &rest)
    };
    let donors = nodes.iter().enumerate().filter(can_give);
    let (position, _) = donors.max_by_key(|(position, from)| {
        let donor = layout.tasks(**from);
        // Move the preferred leader if the recipient leads clearly fewer partitions. Otherwise
        // prefer a follower.
        let moves_leader = *position == 0 && donor.leads > recipient.leads + 1;
        (moves_leader, *position != 0 || nodes.len() == 1, donor.replicas)
    })?;
    Some(position)
}
