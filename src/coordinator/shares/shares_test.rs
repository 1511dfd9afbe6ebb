//! Records of a share group: each to one member at a time, until it is done with.

use std::time::Duration;

use corelog_base::Offset;

use super::testing::*;
use super::*;
use crate::{Error, Event};

#[test]
fn each_record_is_held_by_one_until_it_is_done_with() {
    let mut bench = Bench::new();
    assert_eq!(bench.acquire("a", 3, Mode::Records), [(0, 2, 1)]);
    // A batch is taken whole where that is asked; what is held is left out.
    assert_eq!(bench.acquire("b", 1, Mode::Batches), [(3, 4, 1)]);
    assert_eq!(bench.next(), Some(5));
    assert_eq!(bench.acquire("b", 100, Mode::Batches), [(6, 10, 1)]);
    assert_eq!(bench.acquire("b", 100, Mode::Batches), []);

    let refused = Err(Error::InvalidRecordState);
    assert_eq!(bench.acknowledge("b", 0, 2, &[1]), refused);
    assert_eq!(bench.acknowledge("a", 0, 3, &[1]), refused);
    assert_eq!(
        bench.acknowledge("a", 0, 2, &[1, 2]),
        Err(Error::InvalidRequest)
    );
    // The first is taken, the second is given back, the third nobody shall have.
    assert_eq!(bench.acknowledge("a", 0, 2, &[1, 2, 3]), Ok(Reply::Done));
    assert_eq!(bench.position().0, 1);
    assert_eq!(bench.next(), Some(1));
    assert_eq!(bench.acquire("c", 1, Mode::Records), [(1, 1, 2)]);
    assert_eq!(bench.acknowledge("a", 0, 2, &[1]), refused);
}

#[test]
fn who_does_not_answer_in_time_loses_its_records_and_who_renews_does_not() {
    let mut bench = Bench::new();
    bench.acquire("a", 2, Mode::Records);
    bench.pass(Duration::from_secs(20));
    assert_eq!(bench.acknowledge("a", 1, 1, &[4]), Ok(Reply::Done));
    bench.pass(Duration::from_secs(11));
    assert_eq!(bench.acquire("b", 2, Mode::Records), [(0, 0, 2), (2, 2, 1)]);
    assert_eq!(
        bench.acknowledge("a", 0, 0, &[1]),
        Err(Error::InvalidRecordState)
    );
    assert_eq!(bench.acknowledge("a", 1, 1, &[1]), Ok(Reply::Done));
}

#[test]
fn nobody_loses_records_while_the_broker_stands_still() {
    let mut bench = Bench::new();
    bench.acquire("a", 2, Mode::Records);
    bench.now = bench.now + Duration::from_secs(3_600);
    bench.event(Event::Tick);
    assert_eq!(bench.acknowledge("a", 0, 0, &[1]), Ok(Reply::Done));
    bench.pass(Duration::from_secs(31));
    assert_eq!(bench.acquire("b", 1, Mode::Records), [(1, 1, 2)]);
}

#[test]
fn a_record_that_nobody_takes_is_given_up_after_five_times() {
    let mut bench = Bench::new();
    for count in 1..=5 {
        assert_eq!(bench.acquire("a", 1, Mode::Records), [(0, 0, count)]);
        assert_eq!(bench.acknowledge("a", 0, 0, &[2]), Ok(Reply::Done));
        bench.reload();
    }
    assert_eq!(bench.acquire("a", 1, Mode::Records), [(1, 1, 1)]);
    assert_eq!(bench.position().0, 1);
}

/// One record makes its consumer fail each time. The others are not given up with it.
#[test]
fn what_comes_back_often_goes_with_fewer_others() {
    let mut bench = Bench::new();
    for last in [99, 99, 99, 49, 0] {
        let read = vec![batch(0, 99), batch(100, 109)];
        let given = bench.acquire_of("a", 0, read, 100, Mode::Batches);
        assert_eq!(given.last().map(|(_, last, _)| *last), Some(last));
        bench.acknowledge("a", 0, last, &[2]).unwrap();
    }
    assert_eq!(bench.position().0, 1);
    // The next one goes alone, too; what follows those fifty goes together.
    let read = || vec![batch(0, 99), batch(100, 109)];
    for offset in 1..50 {
        let given = bench.acquire_of("a", 0, read(), 100, Mode::Batches);
        assert_eq!(given, [(offset, offset, 5)]);
        bench.acknowledge("a", offset, offset, &[1]).unwrap();
    }
    let given = bench.acquire_of("a", 50, read(), 100, Mode::Batches);
    assert_eq!(given, [(50, 99, 4)]);
    let given = bench.acquire_of("a", 50, read(), 100, Mode::Batches);
    assert_eq!(given, [(100, 109, 1)]);
}

#[test]
fn what_was_acknowledged_outlives_the_coordinator_and_what_was_held_does_not() {
    let mut bench = Bench::new();
    bench.acquire("a", 100, Mode::Batches);
    bench.acknowledge("a", 0, 1, &[1]).unwrap();
    bench.acknowledge("a", 4, 4, &[1]).unwrap();
    bench.reload();
    assert_eq!(bench.position(), (2, 2));
    let again = bench.acquire("b", 100, Mode::Batches);
    assert_eq!(again, [(2, 3, 2), (6, 10, 2)]);
    bench.release("b", None);
    assert_eq!(bench.acquire("c", 1, Mode::Records), [(2, 2, 3)]);
}

#[test]
fn what_the_log_has_lost_is_skipped() {
    let mut bench = Bench::new();
    bench.acquire("a", 2, Mode::Records);
    let next = Next {
        key: key(),
        log_start: Offset(8),
    };
    assert_eq!(
        bench.ask(Request::Next(next)),
        Ok(Reply::Next(Some(Offset(8))))
    );
    assert_eq!(bench.acknowledge("a", 0, 1, &[1]), Ok(Reply::Done));
    assert_eq!(bench.acquire("a", 100, Mode::Batches), [(8, 10, 1)]);
}

#[test]
fn not_more_are_held_than_may_be_and_the_rest_comes_later() {
    let mut bench = Bench::new();
    let read = || vec![batch(0, 1_499), batch(1_500, 2_499), batch(2_500, 9_999)];
    let given = bench.acquire_of("a", 0, read(), 100_000, Mode::Batches);
    assert_eq!(given, [(0, 1_999, 1)]);
    assert_eq!(bench.next(), None);
    assert_eq!(
        bench.acknowledge("a", 0, i64::MAX, &[1]),
        Err(Error::InvalidRequest)
    );
    assert_eq!(
        bench.acknowledge("a", 0, i64::MAX - 1, &[1]),
        Err(Error::InvalidRecordState)
    );
    assert_eq!(
        bench.acknowledge("a", i64::MIN, 0, &[1]),
        Err(Error::InvalidRequest)
    );
    assert_eq!(
        bench.acknowledge("a", i64::MIN, i64::MIN, &[1]),
        Ok(Reply::Done)
    );
    bench.acknowledge("a", 0, 999, &[1]).unwrap();
    assert_eq!(bench.next(), Some(2_000));
    let given = bench.acquire_of("b", 2_000, read()[1..].to_vec(), 100_000, Mode::Batches);
    assert_eq!(given, [(2_000, 2_999, 1)]);
}

#[test]
fn what_compaction_has_removed_holds_nobody_up() {
    let mut bench = Bench::new();
    bench.acquire("a", 100, Mode::Batches);
    bench.acknowledge("a", 0, 4, &[2]).unwrap();
    bench.acknowledge("a", 7, 7, &[1]).unwrap();
    assert_eq!(bench.next(), Some(0));
    // The first batch is gone, and so is much of what followed; 6 and 8 to 10 are held.
    let given = bench.acquire_of("b", 0, vec![batch(20, 21)], 100, Mode::Batches);
    assert_eq!(given, [(20, 21, 1)]);
    assert_eq!(bench.position().0, 6);
    bench.release("a", None);
    assert_eq!(bench.next(), Some(6));
    let given = bench.acquire_of(
        "b",
        6,
        vec![batch(20, 21), batch(30, 30)],
        100,
        Mode::Batches,
    );
    assert_eq!(given, [(30, 30, 1)]);
    assert_eq!(bench.position(), (20, 8));
}

#[test]
fn the_end_of_a_connection_frees_what_came_through_it() {
    let mut bench = Bench::new();
    assert_eq!(bench.acquire("a", 2, Mode::Records), [(0, 1, 1)]);
    bench.connection = ConnectionId(2);
    assert_eq!(bench.acquire("a", 1, Mode::Records), [(2, 2, 1)]);
    bench.release("a", Some(ConnectionId(1)));
    assert_eq!(bench.acquire("b", 3, Mode::Records), [(0, 1, 2), (3, 3, 1)]);
    assert_eq!(bench.acknowledge("a", 2, 2, &[1]), Ok(Reply::Done));
}

#[test]
fn a_group_that_stands_behind_the_log_begins_at_its_end() {
    let mut bench = Bench::new();
    let set = |start| Request::Set {
        key: key(),
        start: Offset(start),
    };
    bench.ask(set(100)).unwrap();
    assert_eq!(bench.next(), Some(100));
    let cut = || Request::Cut {
        key: key(),
        read: Offset(100),
        end: Offset(11),
    };
    bench.ask(cut()).unwrap();
    let given = bench.acquire_of("a", 11, vec![batch(11, 12)], 100, Mode::Batches);
    assert_eq!(given, [(11, 12, 1)]);
    // Another reader tells the same, but later.
    bench.ask(cut()).unwrap();
    assert_eq!(bench.next(), Some(13));
    bench.reload();
    assert_eq!(bench.next(), Some(11));
    // A read that began before the group was set back says nothing of what is before it.
    bench.ask(set(0)).unwrap();
    let given = bench.acquire_of("a", 11, vec![batch(11, 12)], 100, Mode::Batches);
    assert_eq!(given, []);
    assert_eq!(bench.next(), Some(0));
}

/// The member has records of an earlier coordinator, and its verdict may come twice.
#[test]
fn a_verdict_counts_with_the_next_coordinator_too() {
    let mut bench = Bench::new();
    let all = vec![batch(0, 4)];
    assert_eq!(
        bench.acquire_of("a", 0, all, 100, Mode::Batches),
        [(0, 4, 1)]
    );
    // What is given out is not stored.
    bench.reload();
    assert_eq!(bench.acknowledge("a", 0, 1, &[1]), Ok(Reply::Done));
    bench.reload();
    assert_eq!(bench.acknowledge("a", 2, 4, &[1]), Ok(Reply::Done));
    bench.reload();
    assert_eq!(bench.acknowledge("a", 2, 4, &[1]), Ok(Reply::Done));
    assert_eq!(bench.position(), (5, 0));
    // What somebody else has got since is not decided by the first one.
    let after = vec![batch(6, 10)];
    assert_eq!(
        bench.acquire_of("a", 5, after.clone(), 100, Mode::Batches),
        [(6, 10, 1)]
    );
    bench.reload();
    assert_eq!(
        bench.acquire_of("b", 5, after, 100, Mode::Batches),
        [(6, 10, 1)]
    );
    assert_eq!(bench.acknowledge("a", 6, 10, &[1]), Ok(Reply::Unknown));
    assert_eq!(bench.position(), (6, 0));
    assert_eq!(bench.acknowledge("b", 6, 10, &[1]), Ok(Reply::Done));
    // No lock of an earlier coordinator is left.
    bench.pass(bench.settings.shares.lock);
    assert_eq!(
        bench.acknowledge("a", 11, 11, &[1]),
        Err(Error::InvalidRecordState)
    );
}

#[test]
fn a_new_leader_ends_locks_and_only_their_holders_may_take_them_up() {
    let mut bench = Bench::new();
    assert_eq!(bench.acquire("a", 3, Mode::Records), [(0, 2, 1)]);
    bench.leader.0 += 1;
    assert_eq!(bench.acknowledge("b", 0, 0, &[3]), Ok(Reply::Unknown));
    assert_eq!(bench.acknowledge("a", 0, 1, &[1, 4]), Ok(Reply::Done));
    assert_eq!(bench.acquire("b", 1, Mode::Records), [(2, 2, 2)]);
    assert_eq!(bench.acknowledge("a", 2, 2, &[1]), Ok(Reply::Unknown));
    assert_eq!(bench.acknowledge("a", 1, 1, &[1]), Ok(Reply::Done));
    assert_eq!(bench.position(), (2, 0));
}

#[test]
fn no_record_is_given_up_because_leaders_change() {
    let mut bench = Bench::new();
    for count in [1, 2, 3, 4, 5, 5] {
        assert_eq!(bench.acquire("a", 1, Mode::Records), [(0, 0, count)]);
        bench.leader.0 += 1;
        bench.pass(bench.settings.shares.lock);
    }
    assert_eq!(bench.position(), (0, 0));
}

#[test]
fn a_record_that_kills_its_consumer_is_given_up_after_five_times() {
    for connection in [None, Some(ConnectionId(1))] {
        let mut bench = Bench::new();
        for count in 1..=5 {
            assert_eq!(bench.acquire("a", 1, Mode::Records), [(0, 0, count)]);
            bench.release("a", connection);
            bench.reload();
        }
        assert_eq!(bench.position(), (1, 0));
        assert_eq!(bench.acquire("a", 1, Mode::Records), [(1, 1, 1)]);
    }
}

#[test]
fn a_refused_acknowledgement_counts_no_delivery() {
    let mut bench = Bench::new();
    bench.reload();
    let refused = bench.acknowledge("a", 0, 9_999, &[1]);
    assert_eq!(refused, Ok(Reply::Unknown));
    assert_eq!(bench.acquire("b", 2, Mode::Records), [(0, 1, 1)]);
}
