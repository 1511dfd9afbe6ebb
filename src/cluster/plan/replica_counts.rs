//! Balances the number of replicas: a node with far fewer than its share takes some from nodes with
//! more. Shares are proportional to cores.
//!
//! Each move lowers the sum of the squares of the nodes' replicas per core.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use corelog_base::NodeId;

use super::layout::{PlannedLayout, with_node_at, without_position};
use crate::TopicImage;
use crate::disk_space::DiskFill;
use crate::record::{MoveReason, NodeRegistration, PartitionRegistration};

/// A node takes replicas only up to this many tenths of its share. A smaller difference is not
/// worth a move.
const SHARE_TENTHS_MAX: u64 = 9;

/// The sums of cores and replicas over all nodes that accept replicas.
#[derive(Clone, Copy)]
struct ClusterTotals {
    cores: u64,
    replicas: u64,
}

/// Plans moves to each node that has far fewer replicas than its share.
pub(super) fn balance_replica_counts(layout: &mut PlannedLayout<'_>) {
    let replicas = |node: &NodeRegistration| u64::from(layout.load_of(node.id).replicas);
    let totals = ClusterTotals {
        cores: layout.eligible_nodes().map(|node| u64::from(node.cores)).sum(),
        replicas: layout.eligible_nodes().map(replicas).sum(),
    };

    for to in layout.eligible_nodes() {
        for topic in layout.image().topics() {
            if !layout.may_balance(topic) {
                continue;
            }
            if !needs_more_replicas(layout, to, totals) {
                break;
            }
            move_topic_share(layout, topic, to, totals);
        }
    }
}

/// Returns whether another move may start, `to` stays within nine tenths of its share with one more
/// replica, and its disk has space for that replica to grow.
fn needs_more_replicas(
    layout: &PlannedLayout<'_>,
    to: &NodeRegistration,
    totals: ClusterTotals,
) -> bool {
    let replicas = layout.load_of(to.id).replicas;
    let next = u64::from(replicas) + 1;
    layout.has_free_slot()
        && next * totals.cores * 10 <= totals.replicas * u64::from(to.cores) * SHARE_TENTHS_MAX
        && layout.space().fill_for_empty(to.id, replicas) == DiskFill::Balanced
}

/// Plans moves of this topic's replicas to the node `to`, up to its share of the topic, so that the
/// topic stays spread.
fn move_topic_share(
    layout: &mut PlannedLayout<'_>,
    topic: &TopicImage,
    to: &NodeRegistration,
    totals: ClusterTotals,
) {
    let targets = || topic.partitions().iter().flat_map(PartitionRegistration::target);
    let share = (targets().count() as u64 * u64::from(to.cores)).div_ceil(totals.cores);
    let mut hosted = targets().filter(|member| member.node == to.id).count() as u64;

    let mut candidates = partitions_by_node(topic);
    candidates.remove(&to.id);
    while let Some(partition) = take_from_busiest(layout, &mut candidates) {
        if hosted >= share || !needs_more_replicas(layout, to, totals) {
            return;
        }
        // An under-replicated partition must not depend on a node that has just joined.
        if !layout.is_movable(partition) || !layout.is_in_sync(partition) {
            continue;
        }

        let nodes = partition.target_nodes();
        let bytes = layout.space().replica_bytes(partition.group, to.id);
        if !nodes.contains(&to.id)
            && layout.space().stays_balanced(to.id, bytes)
            && let Some(position) = choose_donor(layout, &nodes, to)
        {
            let nodes = with_node_at(&nodes, position, to.id);
            hosted += u64::from(layout.try_move(topic.id, partition, &nodes, MoveReason::Balance));
        }
    }
}

/// A topic's partitions that have not been considered for a move, by the nodes of their replicas.
type Candidates<'t> = BTreeMap<NodeId, VecDeque<&'t PartitionRegistration>>;

fn partitions_by_node(topic: &TopicImage) -> Candidates<'_> {
    let mut candidates = Candidates::new();
    for partition in topic.partitions() {
        for member in partition.target() {
            let partitions = candidates.entry(member.node).or_default();
            partitions.push_back(partition);
        }
    }
    candidates
}

/// Takes the next partition of the node that has the most replicas per core now. In the order of
/// their indexes, chance would decide which nodes stay above their share.
fn take_from_busiest<'t>(
    layout: &PlannedLayout<'_>,
    candidates: &mut Candidates<'t>,
) -> Option<&'t PartitionRegistration> {
    // In thousandths of a replica per core.
    let load = |node: NodeId| {
        let cores = layout.image().node(node).map_or(1, |node| node.cores);
        u64::from(layout.load_of(node).replicas) * 1000 / u64::from(cores.max(1))
    };

    let nodes = candidates.iter_mut().filter(|(_, partitions)| !partitions.is_empty());
    let (_, partitions) = nodes.min_by_key(|(node, _)| Reverse(load(**node)))?;
    partitions.pop_front()
}

/// Returns the position in `nodes` of the busiest node that can give its replica to `to`.
///
/// The donor must keep at least as many replicas per core as `to`, and the spread over racks must
/// not get worse.
fn choose_donor(
    layout: &PlannedLayout<'_>,
    nodes: &[NodeId],
    to: &NodeRegistration,
) -> Option<usize> {
    let image = layout.image();
    let recipient = layout.load_of(to.id);

    let can_give = |(position, from): &(usize, &NodeId)| {
        let rest = without_position(nodes, *position);
        let cores = image.node(**from).map_or(1, |node| node.cores.max(1));
        let remaining = u64::from(layout.load_of(**from).replicas).saturating_sub(1);
        remaining * u64::from(to.cores) >= (u64::from(recipient.replicas) + 1) * u64::from(cores)
            && image.neighbours(to.id, &rest) <= image.neighbours(**from, &rest)
            && !image.would_lead_in_maintenance(to.id, &rest)
    };

    let donors = nodes.iter().enumerate().filter(can_give);
    let (position, _) = donors.max_by_key(|(position, from)| {
        let donor = layout.load_of(**from);
        // Move the preferred leader if the recipient leads clearly fewer partitions. Otherwise
        // prefer a follower.
        let moves_leader = *position == 0 && donor.leaders > recipient.leaders + 1;
        (moves_leader, *position != 0 || nodes.len() == 1, donor.replicas)
    })?;
    Some(position)
}
