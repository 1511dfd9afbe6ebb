//! What a cluster does by itself: it brings its replicas to where they belong, a few at a time.
//!
//! The goals, the highest first:
//!
//! | goal | reached when | file |
//! |---|---|---|
//! | quorum | the controller quorum is on living nodes, and no move waits for a lost or full node | `quorum`, `redirect` |
//! | orders | drained nodes are empty, and internal topics have their replication factor | `drain`, `replication` |
//! | racks | each partition is spread over as many racks as there are | `racks` |
//! | free space | no disk is short of space | `disks` |
//! | bytes | no disk is much fuller than the mean | `disks` |
//! | replicas | no node has much fewer replicas than its share, by cores | `counts` |
//! | leaders | no node leads much more than its share, by cores | `leaders` |
//!
//! A round plans for the highest goal that a move can bring closer, against the state after the moves under way. No move
//! makes a higher goal worse, and none overfills a disk. So the planner ends, and `planner_property_test.rs` tests that.
//! It looks one move ahead: it doesn't clear a disk in order to make room for another replica.
//!
//! Each round starts from the image, so the next controller goes on where this one has stopped.

use super::cluster::plan_level;
use super::layout::{Layout, Origin};
use super::{counts, disks, drain, leaders, membership, racks, redirect, replication};
use crate::record::{LEVEL_OF_MOVES, MoveReason, Moving, Partition, Record};
use crate::{Image, Observed};

/// So many partitions move at a time for the cluster's own reasons. The next ones are chosen once some of these
/// have arrived.
const MOVES_MAX: usize = 20;

/// In the order of the goals.
const STEPS: [fn(&mut Layout<'_>); 8] = [
    redirect::redirect_hopeless_moves,
    drain::empty_drained_nodes,
    replication::grow_internal_topics,
    racks::spread_over_racks,
    disks::relieve_short_disks,
    disks::even_out_bytes,
    counts::even_out_replicas,
    leaders::even_out_leaders,
];

/// The next records of a cluster that looks after itself; none if there is nothing to do before something else
/// has happened.
pub fn plan_steps(image: &Image, observed: &Observed) -> Vec<Record> {
    let raised = plan_level(image);
    if !raised.is_empty() || image.level() < LEVEL_OF_MOVES {
        return raised;
    }
    let mut records = membership::plan_members(image, observed);
    records.extend(plan_moves(image, observed));
    records.extend(image.plan_acl_scope());
    records
}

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

/// How many more moves may start. A move that waits for a node takes no slot.
fn free_slots(image: &Image, observed: &Observed) -> usize {
    let goes_on = |partition: &Partition, moving: &Moving| {
        let mut target = moving.target.iter().map(|member| member.node);
        observed.reaches_majority(&partition.replica_nodes())
            && target.all(|node| partition.has_replica_on(node) || observed.is_reachable(node))
    };
    let under_way = image
        .moves()
        .filter(|(_, partition, m)| m.reason != MoveReason::Asked && goes_on(partition, m));
    let epochs: Vec<u32> = under_way.map(|(_, _, moving)| moving.epoch).collect();
    let are_all_slow = epochs.iter().all(|e| observed.slow_moves.contains(e));
    // Slow moves leave room for one more at a time.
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
