//! Tests which changes of a replica its watches report.

use corelog_base::{CoreId, NodeId};

use crate::api::Isolation;
use crate::replica::testing::{ReplicaHarness, batch, transactional};
use crate::step::open_requests::RequestItemId;
use crate::step::watch::{WatchChange, WatchId, WatchLimits, WatchRequest};

const ID: WatchId = WatchId { core: CoreId(0), fetcher: 1, cursor: 0 };

fn limits(threshold_bytes: u64, total_bytes: u64) -> WatchLimits {
    WatchLimits { threshold_bytes, total_bytes }
}

/// Returns a ready leader with one watch.
fn watched(isolation: Isolation, limits: WatchLimits) -> ReplicaHarness {
    let mut harness = ReplicaHarness::new(1);
    harness.lead();

    let request = WatchRequest { id: ID, generation: 1, limits, carrying_notices_max: 0 };
    harness.replica.arm_watch(request, isolation, None);
    harness
}

/// Returns the bytes of each notice since the last call, and whether it has ended its watch.
fn notices(harness: &mut ReplicaHarness) -> Vec<(u64, bool)> {
    let notices = harness.effects.watch_notices.drain(..);
    notices.map(|notice| (notice.bytes, notice.has_ended)).collect()
}

/// Commits one batch of [`batch_bytes`], and returns the notices.
fn commit_batch(harness: &mut ReplicaHarness, sequence: i32) -> Vec<(u64, bool)> {
    harness.append(batch(0, 5, sequence));
    assert_eq!(notices(harness), [], "a proposal is not readable");
    harness.commit();
    notices(harness)
}

fn batch_bytes() -> u64 {
    batch(0, 5, 0).batch.len() as u64
}

#[test]
fn a_watch_for_any_record_reports_one_commit() {
    for isolation in [Isolation::Uncommitted, Isolation::Committed] {
        let mut harness = watched(isolation, limits(1, 1));
        assert_eq!(commit_batch(&mut harness, 0), [(batch_bytes(), true)]);
        assert_eq!(commit_batch(&mut harness, 1), []);
    }
}

#[test]
fn a_watch_reports_the_first_change_and_then_at_each_threshold_up_to_its_total() {
    let one = batch_bytes();
    let mut harness = watched(Isolation::Uncommitted, limits(2 * one, 4 * one));

    let reported: Vec<_> = (0..5).map(|n| commit_batch(&mut harness, n)).collect();

    let expected: [&[(u64, bool)]; 5] =
        [&[(one, false)], &[], &[(2 * one, false)], &[(one, true)], &[]];
    assert_eq!(reported, expected);
}

#[test]
fn a_narrowed_watch_reports_what_it_has_held_back() {
    let one = batch_bytes();
    let mut harness = watched(Isolation::Uncommitted, limits(9 * one, 99 * one));
    commit_batch(&mut harness, 0);
    assert_eq!(commit_batch(&mut harness, 1), []);

    let narrow = WatchChange::Narrow(limits(one, 9 * one));
    harness.step(|replica, cx| replica.change_watch(ID, narrow, cx.effects));
    assert_eq!(notices(&mut harness), [(one, false)]);

    harness.step(|replica, cx| replica.change_watch(ID, WatchChange::Cancel, cx.effects));
    assert_eq!(commit_batch(&mut harness, 2), []);
}

#[test]
fn an_open_transaction_gives_readers_of_committed_records_no_bytes() {
    let mut harness = watched(Isolation::Committed, limits(1, 1));
    let mut reported = Vec::new();
    for sequence in 0..2 {
        harness.append(transactional(0, 5, sequence));
        harness.commit();
        reported.extend(notices(&mut harness));
    }

    // The one notice is for the high watermark, which the next response reports.
    assert_eq!(reported, [(0, false)]);
}

#[test]
fn any_other_change_that_a_fetch_would_see_ends_the_watch() {
    let changes: [fn(&mut ReplicaHarness); 5] = [
        |harness| drop(harness.elect(NodeId(2))),
        |harness| drop(harness.step(|replica, _| replica.begin_transfer())),
        |harness| drop(harness.step(|replica, cx| replica.suspend_appends("EIO".into(), cx))),
        |harness| drop(harness.step(|replica, cx| replica.end_watches(cx.effects))),
        |harness| {
            let item = RequestItemId::new(1, 0);
            harness.step(|replica, cx| replica.delete_records(item, None, cx));
            harness.commit();
        },
    ];

    for (number, change) in changes.into_iter().enumerate() {
        let mut harness = watched(Isolation::Uncommitted, limits(1 << 10, 1 << 20));
        commit_batch(&mut harness, 0);

        change(&mut harness);

        assert_eq!(notices(&mut harness), [(0, true)], "change {number}");
        assert_eq!(harness.replica.watch_count(), 0);
    }
}
