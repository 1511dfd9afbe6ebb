//! Tests of the transaction coordinator: both protocols, fencing, timeouts and expiry.

use std::time::Duration;

use corelog_base::TimestampMs;

use super::testing::{Bench, add, end, producer};
use super::transaction::{EPOCH_MAX, Phase, Transaction};
use super::*;
use crate::{Error, Producer};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_transaction_of_the_older_protocol_keeps_its_epoch() {
    let mut harness = Bench::new();
    let first = harness.init("a", None).unwrap();
    assert_eq!(first, producer(1001, 0));
    for committed in [true, false] {
        harness.add("a", first, Protocol::Classic).unwrap();
        assert_eq!(harness.state("a"), "Ongoing");
        let token = harness.send(end("a", first, Protocol::Classic, committed, None));
        assert_eq!(
            harness.answers.remove(&token),
            Some(Ok(Reply::Producer(first)))
        );
        let markers = harness.deliver();
        assert_eq!(markers.len(), 1);
        assert_eq!(markers[0].committed, committed);
        assert_eq!(markers[0].producer, first);
        assert_eq!(markers[0].partitions["t"], [0].into());
    }
    assert_eq!(harness.state("a"), "CompleteAbort");
    // A retry with the same outcome succeeds, and one with the other outcome fails.
    assert!(harness.end("a", first, Protocol::Classic, false).is_ok());
    let other = harness.end("a", first, Protocol::Classic, true);
    assert_eq!(other, Err(Error::InvalidTransactionState));
}

/// A client may combine version 12 of Produce with version 4 of EndTxn.
#[test]
fn the_request_that_ends_a_transaction_says_how_its_markers_are_judged/*>the_request_that_ends_a_transaction_sets_the_protocol_of_its_markers*/() {
    let mut harness = Bench::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, Protocol::Epochs).unwrap();
    harness.send(end("a", first, Protocol::Classic, false, None));
    let markers = harness.deliver();
    let mark = (markers[0].producer, markers[0].protocol);
    assert_eq!(mark, (first, Protocol::Classic));
}

#[test]
fn each_transaction_of_kip_890_has_its_epoch() {
    let mut harness = Bench::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, Protocol::Epochs).unwrap();
    let second = harness.end("a", first, Protocol::Epochs, true).unwrap();
    assert_eq!((second.id, second.epoch.0), (first.id, 1));
    // A producer that has missed the reply retries.
    let again = harness.end("a", first, Protocol::Epochs, true);
    assert_eq!(again, Ok(second));
    let other = harness.end("a", first, Protocol::Epochs, false);
    assert_eq!(other, Err(Error::InvalidTransactionState));
    // A late first batch of the transaction that has ended opens none.
    let late = harness.add("a", first, Protocol::Epochs);
    assert_eq!(late, Err(Error::ProducerFenced));
    // Nothing to commit, but an abort still gets an epoch of its own.
    let empty = harness.end("a", second, Protocol::Epochs, true);
    assert_eq!(empty, Err(Error::InvalidTransactionState));
    let third = harness.end("a", second, Protocol::Epochs, false).unwrap();
    assert_eq!(third.epoch.0, 2);
}

#[test]
fn an_epoch_that_is_used_up_gives_way_to_another_id() {
    for protocol in [Protocol::Classic, Protocol::Epochs] {
        let mut harness = Bench::new();
        let mut last = harness.init("a", None).unwrap();
        while last.epoch.0 < EPOCH_MAX {
            last = harness.init("a", None).unwrap();
        }
        assert_eq!(last.id.0, 1001);
        harness.add("a", last, protocol).unwrap();
        let next = harness.end("a", last, protocol, true).unwrap();
        if protocol == Protocol::Epochs {
            assert!(next.id.0 > 1001 && next.epoch.0 == 0, "{next:?}");
            assert_eq!(harness.end("a", last, protocol, true), Ok(next));
            harness.reload();
            assert_eq!(harness.end("a", last, protocol, true), Ok(next));
            harness.add("a", next, protocol).unwrap();
        } else {
            assert_eq!(next, last);
            let next = harness.init("a", Some(last)).unwrap();
            assert!(next.id.0 > 1001 && next.epoch.0 == 0, "{next:?}");
            // The reply was lost, and the retry gets the same id.
            assert_eq!(harness.init("a", Some(last)), Ok(next));
        }
    }
}

/// Returns a producer that has the highest client epoch and an open transaction.
fn with_last_epoch(harness: &mut Bench, protocol: Protocol) -> Producer {
    let mut last = harness.init("a", None).unwrap();
    while last.epoch.0 < EPOCH_MAX {
        last = harness.init("a", None).unwrap();
    }
    harness.add("a", last, protocol).unwrap();
    last
}

#[test]
fn whoever_goes_on_in_the_last_epoch_gets_another_id() {
    for protocol in [Protocol::Classic, Protocol::Epochs] {
        let mut harness = Bench::new();
        let last = with_last_epoch(&mut harness, protocol);
        // Its transaction is aborted under the epoch that no client gets.
        let next = harness.init("a", Some(last)).unwrap();
        assert!(next.id > last.id && next.epoch.0 == 0, "{next:?}");
        assert_eq!(harness.init("a", Some(last)), Ok(next), "a retry");
        harness.reload();
        assert_eq!(harness.init("a", Some(last)), Ok(next), "and again");
        harness.add("a", next, protocol).unwrap();
        harness.pass(61 * SECOND);
        harness.deliver();
        assert_eq!(harness.state("a"), "CompleteAbort");
    }
}

#[test]
fn an_id_of_another_incarnation_is_not_given_to_the_old_one() {
    let mut harness = Bench::new();
    let last = with_last_epoch(&mut harness, Protocol::Classic);
    let next = harness.init("a", None).unwrap();
    assert!(next.id > last.id && next.epoch.0 == 0, "{next:?}");
    assert_eq!(harness.init("a", Some(last)), Err(Error::ProducerFenced));
}

#[test]
fn the_next_id_may_come_before_the_markers_are_there() {
    let mut harness = Bench::new();
    let last = with_last_epoch(&mut harness, Protocol::Epochs);
    let fresh = Some(harness.fresh());
    let token = harness.send(end("a", last, Protocol::Epochs, true, fresh));
    let next = match harness.answers.remove(&token) {
        Some(Ok(Reply::Producer(next))) => next,
        other => panic!("{other:?}"),
    };
    assert!(next.id > last.id && next.epoch.0 == 0, "{next:?}");
    let early = harness.send(add("a", next, Protocol::Epochs, &[1]));
    assert!(!harness.answers.contains_key(&early), "markers come first");
    harness.deliver();
    assert_eq!(harness.answers.remove(&early), Some(Ok(Reply::Done)));
}

#[test]
fn a_log_in_which_a_client_has_the_very_last_epoch_loads() {
    for epoch in [i16::MAX, i16::MIN] {
        for protocol in [Protocol::Classic, Protocol::Epochs] {
            let mut harness = Bench::new();
            let mut transaction = Transaction::new(producer(7, epoch));
            transaction.phase = Phase::Ongoing;
            transaction.protocol = protocol;
            transaction.timeout_ms = 60_000;
            transaction.started = TimestampMs(1_000);
            transaction.partitions = [("t".to_owned(), [0].into())].into();
            harness.log.push(records::stored("a", &transaction));
            harness.reload();
            let old = producer(7, epoch);
            let more = harness.add("a", old, protocol);
            assert_eq!(more, Err(Error::ProducerFenced));
            harness.pass(61 * SECOND);
            let markers = harness.deliver();
            // There is no higher epoch, and only the classic protocol accepts a marker with the
            // same one.
            assert_eq!(markers[0].producer, producer(7, i16::MAX));
            assert_eq!(markers[0].protocol, Protocol::Classic);
            let next = harness.init("a", None).unwrap();
            assert!(next.id.0 > 7 && next.epoch.0 == 0, "{next:?}");
        }
    }
}

#[test]
fn who_takes_the_id_over_fences_and_aborts() {
    let mut harness = Bench::new();
    let old = harness.init("a", None).unwrap();
    harness.add("a", old, Protocol::Classic).unwrap();
    let request = harness.init_request("a", None);
    let token = harness.send(request);
    assert!(!harness.answers.contains_key(&token), "markers come first");
    let markers = harness.deliver();
    assert!(!markers[0].committed);
    assert_eq!(markers[0].producer.epoch.0, 1, "above the one that it fences");
    let new = match harness.answers.remove(&token) {
        Some(Ok(Reply::Producer(new))) => new,
        other => panic!("{other:?}"),
    };
    assert_eq!(new, producer(1001, 2));
    let fenced = harness.end("a", old, Protocol::Classic, true);
    assert_eq!(fenced, Err(Error::ProducerFenced));
    let fenced = harness.add("a", old, Protocol::Classic);
    assert_eq!(fenced, Err(Error::ProducerFenced));
    assert_eq!(harness.init("a", Some(old)), Err(Error::ProducerFenced));
    let stranger = harness.add("a", producer(7, 0), Protocol::Classic);
    assert_eq!(stranger, Err(Error::UnknownProducer));
    let stranger = harness.add("b", old, Protocol::Classic);
    assert_eq!(stranger, Err(Error::UnknownProducer));
}

#[test]
fn an_open_transaction_is_aborted_when_its_time_is_over() {
    let mut harness = Bench::new();
    let old = harness.init("a", None).unwrap();
    harness.add("a", old, Protocol::Epochs).unwrap();
    harness.pass(59 * SECOND);
    assert!(harness.marks.is_empty());
    // The timeout continues under the next coordinator.
    harness.reload();
    harness.pass(SECOND / 2);
    assert!(harness.marks.is_empty());
    harness.pass(SECOND);
    let markers = harness.deliver();
    assert_eq!(markers.len(), 1);
    assert!(!markers[0].committed);
    let late = harness.end("a", old, Protocol::Epochs, true);
    assert_eq!(late, Err(Error::ProducerFenced), "clients recover from it");
    assert_eq!(harness.state("a"), "CompleteAbort");
}

#[test]
fn what_ended_by_time_may_be_aborted_by_its_owner() {
    for last_epoch in [false, true] {
        let mut harness = Bench::new();
        let old = if last_epoch {
            with_last_epoch(&mut harness, Protocol::Epochs)
        } else {
            harness.init("a", None).unwrap()
        };
        harness.add("a", old, Protocol::Epochs).unwrap();
        harness.pass(61 * SECOND);
        // The markers are still being written.
        let fresh = Some(harness.fresh());
        let token = harness.send(end("a", old, Protocol::Epochs, false, fresh));
        assert!(!harness.answers.contains_key(&token));
        harness.deliver();
        let next = match harness.answers.remove(&token) {
            Some(Ok(Reply::Producer(next))) => next,
            other => panic!("{other:?}"),
        };
        assert!(next > old && next.epoch.0 <= EPOCH_MAX, "{next:?}");
        assert_eq!(harness.end("a", old, Protocol::Epochs, false), Ok(next));
        harness.reload();
        assert_eq!(harness.end("a", old, Protocol::Epochs, false), Ok(next));
        harness.add("a", next, Protocol::Epochs).unwrap();
        harness.end("a", next, Protocol::Epochs, true).unwrap();
    }
}

#[test]
fn a_producer_may_end_its_transaction_after_the_broker_has_stood_still() {
    for commits in [true, false] {
        let mut harness = Bench::new();
        let old = harness.init("a", None).unwrap();
        harness.add("a", old, Protocol::Epochs).unwrap();
        harness.now = harness.now + 3_600 * SECOND;
        harness.tick();
        if commits {
            assert!(harness.end("a", old, Protocol::Epochs, true).is_ok());
            continue;
        }
        harness.pass(11 * SECOND);
        assert_eq!(harness.state("a"), "PrepareAbort");
    }
}

#[test]
fn partitions_that_join_late_do_not_prolong_a_transaction() {
    let mut harness = Bench::new();
    // The broker has started with its clock a week behind.
    harness.behind_ms = 7 * 24 * 3_600_000;
    let old = harness.init("a", None).unwrap();
    for index in 0..4 {
        harness
            .ask(add("a", old, Protocol::Epochs, &[index]))
            .unwrap();
        harness.pass(14 * SECOND);
    }
    assert_eq!(harness.state("a"), "Ongoing");
    harness.pass(5 * SECOND);
    assert_eq!(harness.state("a"), "PrepareAbort");
}

#[test]
fn what_is_decided_is_marked_by_the_next_coordinator() {
    let mut harness = Bench::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, Protocol::Epochs).unwrap();
    harness.send(end("a", first, Protocol::Epochs, true, None));
    assert_eq!(harness.marks.len(), 1);
    harness.reload();
    assert_eq!(harness.marks.len(), 1, "again");
    assert!(harness.marks[0].committed);
    let second = producer(first.id.0, 1);
    let token = harness.send(add("a", second, Protocol::Epochs, &[1]));
    assert!(harness.answers.is_empty());
    harness.pass(SECOND);
    let reply = harness.answers.remove(&token);
    assert_eq!(reply, Some(Err(Error::ConcurrentTransactions)));
    harness.deliver();
    harness.add("a", second, Protocol::Epochs).unwrap();
}

#[test]
fn an_end_while_markers_are_on_their_way_is_asked_again/*>an_end_while_markers_are_pending_must_be_retried*/() {
    let mut harness = Bench::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, Protocol::Epochs).unwrap();
    harness.send(end("a", first, Protocol::Epochs, true, None));
    let second = producer(first.id.0, 1);
    let early = harness.send(end("a", second, Protocol::Epochs, true, None));
    let reply = harness.answers.remove(&early);
    assert_eq!(reply, Some(Err(Error::ConcurrentTransactions)));
    harness.deliver();
    harness.add("a", second, Protocol::Epochs).unwrap();
    let third = harness.end("a", second, Protocol::Epochs, true).unwrap();
    assert_eq!(third, producer(first.id.0, 2));
}

#[test]
fn a_late_word_of_markers_ends_nothing_else/*>a_late_report_of_markers_completes_no_later_transaction*/() {
    let mut harness = Bench::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, Protocol::Epochs).unwrap();
    let second = harness.end("a", first, Protocol::Epochs, true).unwrap();
    harness.add("a", second, Protocol::Epochs).unwrap();
    harness.send(end("a", second, Protocol::Epochs, false, None));
    harness.delivered(&Mark {
        id: "a".to_owned(),
        producer: second,
        protocol: Protocol::Epochs,
        committed: true,
        partitions: Partitions::new(),
    });
    assert_eq!(harness.marks.len(), 1, "its own are still on their way");
    let third = producer(first.id.0, 2);
    let token = harness.send(add("a", third, Protocol::Epochs, &[0]));
    assert!(!harness.answers.contains_key(&token));
}

#[test]
fn timeouts_have_bounds() {
    let mut harness = Bench::new();
    for timeout_ms in [-1, 0, 900_001] {
        let fresh = harness.fresh();
        let refused = harness.ask(Request::Init(Init {
            id: "a".to_owned(),
            timeout_ms,
            current: None,
            fresh,
        }));
        assert_eq!(refused, Err(Error::InvalidTransactionTimeout));
    }
    assert_eq!(harness.init("", None), Err(Error::InvalidRequest));
}

#[test]
fn lists_describes_and_verifies() {
    let mut harness = Bench::new();
    let a = harness.init("a", None).unwrap();
    harness.init("bb", None).unwrap();
    harness.add("a", a, Protocol::Classic).unwrap();
    harness.pass(10 * SECOND);
    let mut ids = |list: List| match harness.ask(Request::List(list)).unwrap() {
        Reply::Listed(listed) => listed.into_iter().map(|l| l.id).collect::<String>(),
        other => panic!("{other:?}"),
    };
    let unfiltered = List::default();
    let of_state = |state: &str| List {
        states: vec![state.to_owned()],
        ..List::default()
    };
    let open_for = |ms| List {
        open_for_ms: Some(ms),
        ..List::default()
    };
    let matching = |pattern: &str| List {
        pattern: Some(pattern.to_owned()),
        ..List::default()
    };
    assert_eq!(ids(unfiltered), "abb");
    assert_eq!(ids(of_state("Ongoing")), "a");
    assert_eq!(ids(of_state("Empty")), "bb");
    assert_eq!(ids(open_for(9_000)), "a");
    assert_eq!(ids(open_for(11_000)), "");
    assert_eq!(ids(matching("b")), "");
    assert_eq!(ids(matching("b+")), "bb");
    let verified = harness.ask(Request::Verify(Verify {
        id: "a".to_owned(),
        producer: a,
        partitions: vec![("t".to_owned(), 0), ("t".to_owned(), 1)],
    }));
    let expected = vec![Ok(()), Err(Error::NotInTransaction)];
    assert_eq!(verified, Ok(Reply::Partitions(expected)));
    let id = "none".to_owned();
    let none = harness.ask(Request::Describe(Describe { id }));
    assert_eq!(none, Err(Error::TransactionalIdNotFound));
}

#[test]
fn ids_that_nobody_uses_expire() {
    let mut harness = Bench::new();
    harness.init("idle", None).unwrap();
    harness.pass(7 * 24 * 3600 * SECOND);
    let open = harness.init("open", None).unwrap();
    harness.pass(2 * 3600 * SECOND);
    let id = "idle".to_owned();
    let expired = harness.ask(Request::Describe(Describe { id }));
    assert_eq!(expired, Err(Error::TransactionalIdNotFound));
    assert!(
        harness
            .log
            .last()
            .is_some_and(|record| record.value.is_none())
    );
    harness.add("open", open, Protocol::Classic).unwrap();
    harness.reload();
    assert_eq!(harness.state("open"), "Ongoing");
}
