//! Tests that a deletion goes no further than both its plan and its permit allow.

use std::time::Duration;

use corelog_base::{Monotonic, NodeId};

use super::*;
use crate::replica::testing::{NOW, ReplicaHarness, batch};

const PERMIT: DeletionPermit = DeletionPermit { time: NOW };

/// Returns the leader of three replicas, with `records` committed records.
fn leader(records: i32) -> ReplicaHarness {
    let mut harness = ReplicaHarness::new(3);
    harness.lead();
    write(&mut harness, 0..records);
    harness
}

fn write(harness: &mut ReplicaHarness, sequences: std::ops::Range<i32>) {
    for sequence in sequences {
        harness.append(batch(0, 5, sequence));
    }
    harness.commit();
}

fn make_plan(harness: &mut ReplicaHarness) -> DeletionPlan {
    let time = RetentionCheckTime {
        now: Monotonic::default() + Duration::from_secs(3_600),
        wall: NOW,
        interval: Duration::ZERO,
    };

    let mut plan = None;
    harness.step(|replica, cx| plan = replica.plan_deletion(time, cx));
    plan.expect("a deletion is due")
}

fn delete(harness: &mut ReplicaHarness, plan: DeletionPlan) {
    harness.step(|replica, cx| replica.execute_deletion(plan, PERMIT, cx));
    harness.commit();
}

#[test]
fn retention_goes_no_further_than_before_the_quorum_read_or_after_it() {
    for (before, after, start) in [(2, Some(5), 2), (3, Some(1), 1), (2, None, 0)] {
        let mut harness = leader(3);
        harness.env.retention.set(Some(Offset(before)));
        let plan = make_plan(&mut harness);
        assert_eq!(harness.proposed(), []);

        write(&mut harness, 3..6);
        harness.env.retention.set(after.map(Offset));
        delete(&mut harness, plan);
        assert_eq!(harness.replica.partition().topic_start(), Offset(start));
    }
}

#[test]
fn compaction_stays_below_what_was_committed_before_the_quorum_read() {
    let mut harness = leader(3);
    harness.replica.assignment.settings.cleanup.compact = true;
    let plan = make_plan(&mut harness);

    write(&mut harness, 3..6);
    delete(&mut harness, plan);
    assert_eq!(harness.env.compacted.take(), Some(Offset(3)));

    harness.replica.assignment.settings.cleanup.compact = false;
    delete(&mut harness, plan);
    assert_eq!(harness.env.compacted.take(), None);
}

#[test]
fn a_follower_compacts_up_to_the_bound_in_its_log() {
    let mut harness = leader(3);
    harness.replica.assignment.settings.cleanup.compact = true;

    let as_leader = make_plan(&mut harness);
    // The second round finds that the first one has compacted something.
    delete(&mut harness, as_leader);
    delete(&mut harness, as_leader);
    write(&mut harness, 3..6);

    harness.elect(NodeId(2));
    let as_follower = make_plan(&mut harness);
    delete(&mut harness, as_follower);
    assert_eq!(harness.env.compacted.take(), Some(Offset(3)));
    assert_eq!(harness.replica.partition().topic_start(), Offset(0));
}

/// Returns the leader of a compacted partition with one record, whose followers obey its bound.
fn compacting_leader() -> ReplicaHarness {
    let mut harness = leader(1);
    harness.replica.assignment.settings.cleanup.compact = true;
    harness
}

/// Returns the committed bound after a round in which the leader has compacted nothing yet.
fn bound_without_pass(harness: &mut ReplicaHarness, closed_end: i64) -> i64 {
    harness.env.closed_end = Some(Offset(closed_end));
    harness.env.compacted.set(None);
    let plan = make_plan(harness);
    delete(harness, plan);
    harness.replica.maintenance.compaction_bound.0
}

#[test]
fn a_leader_raises_the_bound_for_each_closed_segment_even_if_its_own_pass_never_ends() {
    let mut harness = compacting_leader();
    for (end, closed_end, bound) in [(2, 0, 0), (3, 2, 3), (4, 2, 3), (5, 4, 5)] {
        write(&mut harness, end - 1..end);
        assert_eq!(bound_without_pass(&mut harness, closed_end), bound);
    }
}

#[test]
fn an_only_follower_waits_for_its_leaders_pass() {
    let mut harness = compacting_leader();
    harness.replica.assignment.replica_count = 2;
    assert_eq!(bound_without_pass(&mut harness, 1), 0);
}
