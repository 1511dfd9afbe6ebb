//! Balances disk usage: moves replicas off disks that are short of space or much fuller than the
//! others.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use corelog_base::{ColdSort, CollectTree, NodeId};

use super::layout::{PlannedLayout, with_node_at, without_position};
use crate::TopicImage;
use crate::disk_space::DiskFill;
use crate::record::{MoveReason, PartitionRegistration};

/// A replica moves to balance bytes only if it has at least its node's mean replica size divided by
/// this.
///
/// Otherwise a node with one huge replica would give all small ones away, and gain nothing.
const SMALL_REPLICA_DIVISOR: u64 = 10;

/// A replica on an overfull disk that could move to another node.
struct MoveCandidate<'a> {
    topic: &'a TopicImage,
    partition: &'a PartitionRegistration,
    /// The replica's position in the partition's target nodes.
    position: usize,
    /// The node that has the replica.
    from: NodeId,
    /// The size of the replica.
    bytes: u64,
}

/// Plans moves off the disks that are short of space. No move makes another disk short.
pub(super) fn relieve_short_disks(layout: &mut PlannedLayout<'_>) {
    shed_replicas(layout, DiskFill::LowOnSpace, |_, _, _| true);
}

/// Plans moves off the disks that are much fuller than the mean.
///
/// Each move leaves its destination within the band around the mean, or no fuller than its source.
/// So the sum of the squares of the usage above that band decreases.
pub(super) fn balance_disk_usage(layout: &mut PlannedLayout<'_>) {
    shed_replicas(layout, DiskFill::AboveMean, |layout, candidate, to| {
        let space = layout.space();
        let MoveCandidate { from, bytes, .. } = candidate;
        let replicas = u64::from(layout.load_of(*from).replicas.max(1));
        let is_large_enough =
            *bytes >= space.target_bytes(*from) / replicas / SMALL_REPLICA_DIVISOR;

        let more_bytes = space.replica_bytes(candidate.partition.group, to);
        let improves_balance = space.fill(to, more_bytes) == DiskFill::Balanced
            || space.usage(to, more_bytes) <= space.usage_without(*from, *bytes);

        is_large_enough && improves_balance && layout.is_in_sync(candidate.partition)
    });
}

/// Moves the largest replicas of the nodes with at least this `fill` to the emptiest nodes that
/// `accepts` allows.
fn shed_replicas(
    layout: &mut PlannedLayout<'_>,
    fill: DiskFill,
    accepts: fn(&PlannedLayout<'_>, &MoveCandidate<'_>, NodeId) -> bool,
) {
    let image = layout.image();
    for candidate in move_candidates(layout, fill) {
        let MoveCandidate { partition, position, .. } = candidate;
        if !layout.has_free_slot() {
            return;
        }

        let space = layout.space();
        // Check the disk again, because the moves planned so far may have relieved it.
        if !layout.is_movable(partition) || space.fill_after_moves(candidate.from) < fill {
            continue;
        }

        let nodes = partition.target_nodes();
        let rest = without_position(&nodes, position);
        let recipients = layout
            .eligible_nodes()
            .map(|node| node.id)
            .filter(|to| !nodes.contains(to) && !image.would_lead_in_maintenance(*to, &rest))
            .filter_map(|to| {
                let more_bytes = space.replica_bytes(partition.group, to);
                let keeps_spread =
                    image.neighbours(to, &rest) <= image.neighbours(candidate.from, &rest);
                let fits = keeps_spread && space.has_spare_capacity(to, more_bytes);
                (fits && accepts(layout, &candidate, to)).then(|| (space.usage(to, more_bytes), to))
            });

        if let Some((_, to)) = recipients.min_by(|a, b| a.0.total_cmp(&b.0)) {
            let nodes = with_node_at(&nodes, position, to);
            layout.try_move(candidate.topic.id, partition, &nodes, MoveReason::Balance);
        }
    }
}

/// Returns the non-empty replicas of balanced topics on nodes with at least this `fill`, the
/// largest first.
fn move_candidates<'a>(layout: &PlannedLayout<'a>, fill: DiskFill) -> Vec<MoveCandidate<'a>> {
    let space = layout.space();
    let donors = layout
        .eligible_nodes()
        .map(|node| node.id)
        .filter(|node| space.fill_after_moves(*node) >= fill);
    let donors: BTreeSet<NodeId> = donors.collect_tree();

    let mut candidates = Vec::new();
    if donors.is_empty() {
        return candidates;
    }

    for topic in layout.image().topics().filter(|topic| layout.may_balance(topic)) {
        for partition in topic.partitions() {
            let nodes = partition.target().iter().map(|member| member.node);
            for (position, from) in nodes.enumerate().filter(|(_, n)| donors.contains(n)) {
                candidates.push(MoveCandidate {
                    topic,
                    partition,
                    position,
                    from,
                    bytes: space.replica_bytes(partition.group, from),
                });
            }
        }
    }

    candidates.retain(|candidate| candidate.bytes > 0);
    candidates.cold_sort_by_key(|candidate| Reverse(candidate.bytes));
    candidates
}
