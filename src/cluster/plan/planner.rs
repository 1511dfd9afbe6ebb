//! The controller's background planner, which moves replicas to where they belong, a few at a time.
//!
//! Its goals, the highest first, each with its modules:
//!
//! 1. Quorum: the controller quorum is on live nodes, and no move waits for a lost or full node
//!    (`quorum`, `redirect`).
//! 2. Operators' requests: drained nodes are empty, and internal topics have their replication
//!    factor (`drain`, `replication`).
//! 3. Racks: each partition is spread over as many racks as possible (`racks`).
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

use super::cluster::plan_level;
use super::layout::{Layout, Origin};
use super::{counts, disks, drain, leaders, membership, racks, redirect, replication};
use crate::record::{LEVEL_OF_MOVES, MoveReason, Moving, Partition, Record};
use crate::{Image, Observed};

/// The most moves that the planner keeps in progress at once. Moves that a client has requested
/// don't count.
const MOVES_MAX/*>CONCURRENT_MOVES_MAX*/: usize = 20;

/// The functions that plan moves for each goal, the highest goal first.
const STEPS/*>GOAL_STEPS*/: [fn(&mut Layout<'_>); 8] = [
    redirect::redirect_hopeless_moves,
    drain::empty_drained_nodes,
    replication::grow_internal_topics,
    racks::spread_over_racks,
    disks::relieve_short_disks,
    disks::even_out_bytes,
    counts::even_out_replicas,
    leaders::even_out_leaders,
];

/// Runs one round of the background planner, and returns its records: a higher feature level, or
/// changes of the metadata's members, replica moves and ACL enforcement.
///
/// Returns none if there is nothing to do until the cluster changes.
pub fn plan_steps/*>plan_maintenance*/(image: &Image, observed: &Observed) -> Vec<Record> {
    let upgrade = plan_level(image);
    if !upgrade.is_empty() || image.level() < LEVEL_OF_MOVES {
        return upgrade;
    }
    let mut records = membership::plan_members(image, observed);
    records.extend(plan_moves(image, observed));
    records.extend(image.plan_acl_scope());
    records
}

/// Returns the moves for the highest goal that any move can improve.
fn plan_moves(image: &Image, observed: &Observed) -> Vec<Record> {
    let moves_max = free_slots(image, observed);
    let mut layout = Layout::new(image, observed, Origin::Planner { moves_max });
    for step in STEPS {
        step(&mut layout);
        if layout.has_planned() {
            break;
        }
    }
    layout.into_records()
}

/// Returns how many more moves the planner may start. A move that waits for an unreachable node
/// takes no slot.
fn free_slots(image: &Image, observed: &Observed) -> usize {
    let can_progress = |partition: &Partition, moving: &Moving| {
        let mut target = moving.target.iter().map(|member| member.node);
        observed.reaches_majority(&partition.replica_nodes())
            && target.all(|node| partition.has_replica_on(node) || observed.is_reachable(node))
    };
    let in_progress = image
        .moves()
        .filter(|(_, partition, m)| m.reason != MoveReason::Asked && can_progress(partition, m));
    let epochs: Vec<u32> = in_progress.map(|(_, _, moving)| moving.epoch).collect();
    let are_all_slow = epochs.iter().all(|e| observed.slow_moves.contains(e));
    // If all moves are slow, allow one more, so that moves which never end don't block the rest.
    MOVES_MAX
        .saturating_sub(epochs.len())
        .max(usize::from(are_all_slow))
}

#[cfg(test)]
#[path = "planner_test.rs"]
mod tests;

#[cfg(test)]
#[path = "planner_property_test.rs"]
mod property_tests;
