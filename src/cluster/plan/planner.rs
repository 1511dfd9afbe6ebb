//! The controller's background planner, which moves replicas to where they belong, a few at a time.
//!
//! Its goals, the highest first, each with its modules:
//!
//! 1. Quorum: the controller quorum is on live nodes, and no move waits for a lost or full node
//!    (`quorum`, `redirect`).
//! 2. Operators' requests: drained nodes are empty, and internal topics have their replication
//!    factor (`drain`, `replication`).
//! 3. Spread: each partition is in as many racks and machines as possible (`spread`).
//! 4. Free space: no disk is short of space (`disks`).
//! 5. Bytes: no disk is much fuller than the mean (`disks`).
//! 6. Replicas: no node has far fewer replicas than its share by cores (`replica_counts`).
//! 7. Leaders: no node leads far more partitions than its share by cores (`leaders`).
//!
//! A round plans for the highest goal that a move can improve, against the state after the moves
//! in progress. No move makes a higher goal worse, and none overfills a disk. So the planner
//! terminates, which `planner_property_test.rs` tests. It looks only one move ahead: it doesn't
//! clear a disk to make space for another replica.
//!
//! Each round starts from the image, so the next controller continues where this one has stopped.

use corelog_base::GroupId;

use super::layout::{PlanOrigin, PlannedLayout};
use super::{disks, drain, leaders, membership, redirect, replica_counts, replication, spread};
use crate::record::{MetadataRecord, MoveReason, PartitionMove, PartitionRegistration};
use crate::{MetadataImage, ObservedState, TopicImage};

/// The most moves that the planner keeps in progress at once. Moves that a client has requested
/// don't count.
const CONCURRENT_MOVES_MAX: usize = 20;

/// The functions that plan moves for each goal, the highest goal first.
const GOAL_STEPS: [fn(&mut PlannedLayout<'_>); 8] = [
    redirect::redirect_stuck_moves,
    drain::empty_drained_nodes,
    replication::grow_internal_topics,
    spread::spread_replicas,
    disks::relieve_short_disks,
    disks::balance_disk_usage,
    replica_counts::balance_replica_counts,
    leaders::balance_leaders,
];

/// Runs one round of the background planner, and returns its records: changes of the metadata's
/// members, replica moves, ACL enforcement, and the machines of removed nodes.
///
/// Returns none if there is nothing to do until the cluster changes.
pub fn plan_maintenance(image: &MetadataImage, observed: &ObservedState) -> Vec<MetadataRecord> {
    if image.is_forming() {
        return Vec::new();
    }

    let mut records = membership::plan_metadata_members(image, observed);
    records.extend(plan_moves(image, observed));
    records.extend(image.plan_acl_scope());
    records.extend(image.plan_machine_removals());
    records
}

/// Returns the first partitions that would move to relieve a disk or to fill a node, if their
/// topics were not pinned. Returns none as long as other moves serve these goals.
pub fn moves_held_by_pins(image: &MetadataImage, observed: &ObservedState) -> Vec<GroupId> {
    const BALANCING_STEPS: [fn(&mut PlannedLayout<'_>); 3] = [
        disks::relieve_short_disks,
        disks::balance_disk_usage,
        replica_counts::balance_replica_counts,
    ];

    if !image.topics().any(TopicImage::is_pinned) || image.moves().next().is_some() {
        return Vec::new();
    }

    let moves_max = CONCURRENT_MOVES_MAX;
    let mut layout = PlannedLayout::new(image, observed, PlanOrigin::Planner { moves_max });
    BALANCING_STEPS.iter().for_each(|step| step(&mut layout));
    if layout.has_planned_moves() {
        return Vec::new();
    }

    layout.ignore_pins();
    BALANCING_STEPS.iter().for_each(|step| step(&mut layout));

    // A move of a pinned topic may open the way for moves of others.
    let pinned = image.topics().filter(|topic| topic.is_pinned());
    let groups = pinned.flat_map(TopicImage::partitions).map(|partition| partition.group);
    groups.filter(|group| layout.has_planned_move_of(*group)).collect()
}

/// Returns the moves for the highest goal that any move can improve.
fn plan_moves(image: &MetadataImage, observed: &ObservedState) -> Vec<MetadataRecord> {
    let moves_max = free_slots(image, observed);
    let mut layout = PlannedLayout::new(image, observed, PlanOrigin::Planner { moves_max });
    for step in GOAL_STEPS {
        step(&mut layout);
        if layout.has_planned_moves() {
            break;
        }
    }

    layout.into_records()
}

/// Returns how many more moves the planner may start. A move that waits for an unreachable node
/// takes no slot.
fn free_slots(image: &MetadataImage, observed: &ObservedState) -> usize {
    let can_progress = |partition: &PartitionRegistration, moving: &PartitionMove| {
        let mut target = moving.target.iter().map(|member| member.node);
        observed.reaches_majority(&partition.replica_nodes())
            && target.all(|node| partition.has_replica_on(node) || observed.is_reachable(node))
    };

    let in_progress = image.moves().filter(|(_, partition, m)| {
        m.reason != MoveReason::Requested && can_progress(partition, m)
    });
    let epochs: Vec<u32> = in_progress.map(|(_, _, moving)| moving.epoch).collect();

    let are_all_slow = epochs.iter().all(|e| observed.slow_moves.contains(e));
    // If all moves are slow, allow one more, so that moves which never end don't block the rest.
    CONCURRENT_MOVES_MAX.saturating_sub(epochs.len()).max(usize::from(are_all_slow))
}

#[cfg(test)]
#[path = "planner_test.rs"]
mod tests;

#[cfg(test)]
#[path = "planner_property_test.rs"]
mod property_tests;
