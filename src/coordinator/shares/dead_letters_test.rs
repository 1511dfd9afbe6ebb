//! Records that are rejected or given up, in a group that has a dead-letter topic.

use std::time::Duration;

use corelog_base::Offset;

use super::Cause::{DeliveryLimit, Rejected};
use super::testing::*;
use super::*;

const ALL: usize = usize::MAX;

fn bench() -> Bench {
    let mut bench = Bench::new();
    bench.settings.shares.has_dead_letter_topic = true;
    bench.settings.shares.deliveries_max = 2;
    bench
}

fn write(bench: &mut Bench, count: usize) -> Vec<(i64, i16, Cause)> {
    let letters = bench.write(count).into_iter();
    letters
        .map(|letter| (letter.offset.0, letter.deliveries, letter.cause))
        .collect()
}

#[test]
fn only_rejected_records_are_written_and_the_start_waits_for_them() {
    let mut bench = bench();
    bench.acquire("a", 4, Mode::Records);
    // A gap, and one each that is accepted, rejected and released.
    bench.acknowledge("a", 0, 3, &[0, 1, 3, 2]).unwrap();
    assert_eq!(bench.position(), (2, 0));
    assert_eq!(bench.next(), Some(3));
    assert_eq!(write(&mut bench, ALL), [(2, 1, Rejected)]);
    assert_eq!(bench.position(), (3, 0));
    assert_eq!(bench.writes, []);
}

#[test]
fn each_way_to_end_the_last_delivery_makes_a_dead_letter() {
    let ways: [fn(&mut Bench); 3] = [
        |bench| assert_eq!(bench.acknowledge("a", 0, 0, &[2]), Ok(Reply::Done)),
        |bench| bench.release("a", Some(ConnectionId(1))),
        |bench| bench.pass(Duration::from_secs(31)),
    ];
    for end in ways {
        let mut bench = bench();
        for count in 1..=2 {
            assert_eq!(bench.writes, []);
            assert_eq!(bench.acquire("a", 1, Mode::Records), [(0, 0, count)]);
            end(&mut bench);
        }
        assert_eq!(write(&mut bench, ALL), [(0, 2, DeliveryLimit)]);
    }
}

#[test]
fn the_next_coordinator_writes_what_is_not_stored_as_written() {
    let mut bench = bench();
    bench.acquire("a", 3, Mode::Records);
    bench.acknowledge("a", 0, 2, &[3, 3, 2]).unwrap();
    bench.acquire("a", 1, Mode::Records);
    bench.release("a", None);
    assert_eq!(write(&mut bench, 1), [(0, 1, Rejected)]);
    bench.reload();
    assert_eq!(bench.position(), (1, 0));
    // The member got no answer, and acknowledges again.
    assert_eq!(bench.acknowledge("a", 1, 1, &[3]), Ok(Reply::Done));
    assert_eq!(bench.acquire("b", 1, Mode::Records), [(3, 3, 1)]);
    assert_eq!(
        write(&mut bench, ALL),
        [(1, 1, Rejected), (2, 2, DeliveryLimit)]
    );
    bench.reload();
    assert_eq!(bench.writes, []);
}

#[test]
fn a_failed_write_is_repeated_and_holds_new_records_back_at_the_bound() {
    let mut bench = bench();
    bench.settings.shares.records_max = 2;
    bench.acquire("a", 9, Mode::Records);
    bench.acknowledge("a", 0, 1, &[3]).unwrap();
    for failures in 0..3 {
        assert_eq!(bench.writes[0].failures, failures);
        bench.write(0);
        assert_eq!(bench.next(), None);
        assert_eq!(bench.writes, []);
        bench.pass(Duration::from_secs(1));
    }
    assert_eq!(bench.write(ALL).len(), 2);
    assert_eq!(bench.next(), Some(2));
}

#[test]
fn retention_of_the_source_drops_no_dead_letter() {
    let mut bench = bench();
    bench.acquire("a", 1, Mode::Records);
    bench.acknowledge("a", 0, 0, &[3]).unwrap();
    let next = Next {
        key: key(),
        log_start: Offset(8),
    };
    bench.ask(Request::Next(next)).unwrap();
    assert_eq!(bench.acquire("a", 1, Mode::Records), [(8, 8, 1)]);
    bench.acknowledge("a", 8, 8, &[1]).unwrap();
    bench.reload();
    assert_eq!(bench.next(), Some(9));
    assert_eq!(write(&mut bench, ALL), [(0, 1, Rejected)]);
    assert_eq!(bench.position(), (9, 0));
}

#[test]
fn a_write_from_before_a_reset_ends_no_later_dead_letter() {
    let mut bench = bench();
    for _ in 0..2 {
        let key = key();
        let start = Offset(0);
        bench.ask(Request::Set { key, start }).unwrap();
        bench.acquire("a", 1, Mode::Records);
        bench.acknowledge("a", 0, 0, &[3]).unwrap();
    }
    for start in [0, 1] {
        assert_eq!(bench.writes.len(), 1);
        assert_eq!(write(&mut bench, ALL), [(0, 1, Rejected)]);
        assert_eq!(bench.position().0, start);
    }
}

#[test]
fn partitions_take_turns() {
    let mut bench = bench();
    for partition in 1..=6 {
        let key = Key { partition, ..key() };
        let member = "a".to_owned();
        let first = Offset(0);
        let last = Offset(0);
        let begin = Request::Begin {
            key: key.clone(),
            start: first,
        };
        bench.ask(begin).unwrap();
        // After a load, a member is believed that it holds a record.
        bench.reload();
        let batches = vec![Verdicts {
            first,
            last,
            types: vec![3],
        }];
        bench
            .ask(Request::Acknowledge(Acknowledge {
                key,
                member,
                batches,
            }))
            .unwrap();
    }
    let running = |bench: &Bench| {
        bench
            .writes
            .iter()
            .map(|w| w.key.partition)
            .collect::<Vec<_>>()
    };
    assert_eq!(running(&bench), [1, 2, 3, 4]);
    bench.write(0);
    assert_eq!(running(&bench), [2, 3, 4, 5]);
}
