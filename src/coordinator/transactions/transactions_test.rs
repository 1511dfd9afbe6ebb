//! Tests of the transaction coordinator: both protocols, fencing, timeouts and expiry.

use std::time::Duration;

use corelog_base::TimestampMs;

use super::testing::{TxnHarness, add, end, producer};
use super::transaction::{CLIENT_EPOCH_MAX, TxnMetadata, TxnPhase};
use super::*;
use crate::{Error, ProducerIdAndEpoch};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_transaction_of_the_older_protocol_keeps_its_epoch() {
    let mut harness = TxnHarness::new();
    let first = harness.init("a", None).unwrap();
    assert_eq!(first, producer(1001, 0));

    for committed in [true, false] {
        harness.add("a", first, TxnProtocol::Classic).unwrap();
        assert_eq!(harness.state("a"), "Ongoing");

        let token = harness.send(end("a", first, TxnProtocol::Classic, committed, None));
        assert_eq!(harness.replies.remove(&token), Some(Ok(TxnReply::Producer(first))));

        let markers = harness.deliver_markers();
        assert_eq!(markers.len(), 1);
        assert_eq!(markers[0].committed, committed);
        assert_eq!(markers[0].producer, first);
        assert_eq!(markers[0].partitions["t"], [0].into());
    }
    assert_eq!(harness.state("a"), "CompleteAbort");

    // A retry with the same outcome succeeds, and one with the other outcome fails.
    assert!(harness.end("a", first, TxnProtocol::Classic, false).is_ok());
    let other = harness.end("a", first, TxnProtocol::Classic, true);
    assert_eq!(other, Err(Error::InvalidTransactionState));
}

/// A client may combine version 12 of Produce with version 4 of EndTxn.
#[test]
fn the_request_that_ends_a_transaction_sets_the_protocol_of_its_markers() {
    let mut harness = TxnHarness::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, TxnProtocol::EpochPerTransaction).unwrap();

    harness.send(end("a", first, TxnProtocol::Classic, false, None));
    let markers = harness.deliver_markers();
    let mark = (markers[0].producer, markers[0].protocol);
    assert_eq!(mark, (first, TxnProtocol::Classic));
}

#[test]
fn each_transaction_of_kip_890_has_its_epoch() {
    let mut harness = TxnHarness::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, TxnProtocol::EpochPerTransaction).unwrap();

    let second = harness.end("a", first, TxnProtocol::EpochPerTransaction, true).unwrap();
    assert_eq!((second.id, second.epoch.0), (first.id, 1));

    // A producer that has missed the reply retries.
    let again = harness.end("a", first, TxnProtocol::EpochPerTransaction, true);
    assert_eq!(again, Ok(second));
    let other = harness.end("a", first, TxnProtocol::EpochPerTransaction, false);
    assert_eq!(other, Err(Error::InvalidTransactionState));

    // A late first batch of the transaction that has ended opens none.
    let late = harness.add("a", first, TxnProtocol::EpochPerTransaction);
    assert_eq!(late, Err(Error::ProducerFenced));

    // Nothing to commit, but an abort still gets an epoch of its own.
    let empty = [(); 2].map(|()| harness.end("a", second, TxnProtocol::EpochPerTransaction, true));
    assert_eq!(empty, [Err(Error::ConcurrentTransactions), Err(Error::InvalidTransactionState)]);
    let third = harness.end("a", second, TxnProtocol::EpochPerTransaction, false).unwrap();
    assert_eq!(third.epoch.0, 2);
}

/// Java's sender thread can see the request to commit before it sees the records.
#[test]
fn a_commit_that_overtakes_its_records_succeeds_when_it_is_retried() {
    let mut harness = TxnHarness::new();
    let mut producer = harness.init("a", None).unwrap();

    for _ in 0..3 {
        let early = harness.end("a", producer, TxnProtocol::EpochPerTransaction, true);
        assert_eq!(early, Err(Error::ConcurrentTransactions));

        harness.add("a", producer, TxnProtocol::EpochPerTransaction).unwrap();
        producer = harness.end("a", producer, TxnProtocol::EpochPerTransaction, true).unwrap();
        assert_eq!(harness.state("a"), "CompleteCommit");
    }
}

#[test]
fn an_epoch_that_is_used_up_gives_way_to_another_id() {
    for protocol in [TxnProtocol::Classic, TxnProtocol::EpochPerTransaction] {
        let mut harness = TxnHarness::new();
        let mut last = harness.init("a", None).unwrap();
        while last.epoch.0 < CLIENT_EPOCH_MAX {
            last = harness.init("a", None).unwrap();
        }
        assert_eq!(last.id.0, 1001);

        harness.add("a", last, protocol).unwrap();
        let next = harness.end("a", last, protocol, true).unwrap();
        if protocol == TxnProtocol::EpochPerTransaction {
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
fn with_last_epoch(harness: &mut TxnHarness, protocol: TxnProtocol) -> ProducerIdAndEpoch {
    let mut last = harness.init("a", None).unwrap();
    while last.epoch.0 < CLIENT_EPOCH_MAX {
        last = harness.init("a", None).unwrap();
    }
    harness.add("a", last, protocol).unwrap();
    last
}

#[test]
fn whoever_goes_on_in_the_last_epoch_gets_another_id() {
    for protocol in [TxnProtocol::Classic, TxnProtocol::EpochPerTransaction] {
        let mut harness = TxnHarness::new();
        let last = with_last_epoch(&mut harness, protocol);

        // Its transaction is aborted under the epoch that no client gets.
        let next = harness.init("a", Some(last)).unwrap();
        assert!(next.id > last.id && next.epoch.0 == 0, "{next:?}");

        assert_eq!(harness.init("a", Some(last)), Ok(next), "a retry");
        harness.reload();
        assert_eq!(harness.init("a", Some(last)), Ok(next), "and again");

        harness.add("a", next, protocol).unwrap();
        harness.advance(61 * SECOND);
        harness.deliver_markers();
        assert_eq!(harness.state("a"), "CompleteAbort");
    }
}

#[test]
fn a_loaded_coordinator_gives_no_later_epoch_of_a_loaded_producer_id() {
    const KIP_890: TxnProtocol = TxnProtocol::EpochPerTransaction;
    type Step = fn(&mut TxnHarness, ProducerIdAndEpoch) -> ProducerIdAndEpoch;
    let steps: [(Step, i16); 5] = [
        (|harness, _| harness.init("a", None).unwrap(), 1),
        (|harness, old| harness.init("a", Some(old)).unwrap(), 0),
        (|harness, old| harness.end("a", old, KIP_890, false).unwrap(), 0),
        (
            |harness, old| {
                harness.add("a", old, TxnProtocol::Classic).unwrap();
                let next = harness.init("a", Some(old)).unwrap();
                assert_eq!(harness.init("a", Some(old)), Ok(next), "a retry");
                next
            },
            0,
        ),
        (
            |harness, old| {
                harness.add("a", old, KIP_890).unwrap();
                harness.advance(61 * SECOND);
                harness.end("a", old, KIP_890, false).unwrap()
            },
            0,
        ),
    ];

    for (step, epoch) in steps {
        let mut harness = TxnHarness::new();
        let old = harness.init("a", None).unwrap();
        harness.reload();

        let next = step(&mut harness, old);
        assert!(next.id > old.id && next.epoch.0 == epoch, "{next:?}");
        for survivor in [old, producer(old.id.0, 1), producer(old.id.0, 2)] {
            assert_eq!(harness.add("a", survivor, KIP_890), Err(Error::ProducerFenced));
        }

        // The new id is this coordinator's own, so it continues.
        assert_eq!(harness.end("a", next, KIP_890, false), Ok(producer(next.id.0, epoch + 1)));
        harness.check_replay();
    }
}

#[test]
fn a_producer_stays_fenced_however_often_its_id_is_replaced() {
    let mut harness = TxnHarness::new();
    let first = harness.init("a", None).unwrap();

    for _ in 0..3 {
        harness.reload();
        harness.init("a", None).unwrap();
        for protocol in [TxnProtocol::Classic, TxnProtocol::EpochPerTransaction] {
            assert_eq!(harness.end("a", first, protocol, true), Err(Error::ProducerFenced));
        }
    }
}

#[test]
fn the_commit_that_replaces_a_loaded_producer_id_stays_proven() {
    const KIP_890: TxnProtocol = TxnProtocol::EpochPerTransaction;
    let mut harness = TxnHarness::new();
    let first = harness.init("a", None).unwrap();
    harness.reload();

    let mut current = first;
    for _ in 0..3 {
        harness.add("a", current, KIP_890).unwrap();
        current = harness.end("a", current, KIP_890, true).unwrap();
    }
    assert_ne!(current.id, first.id);

    let mut outcome = |producer| match harness.request(TxnRequest::Resolve(producer)) {
        Ok(TxnReply::Resolved(resolution)) => resolution.outcome,
        other => panic!("not resolved: {other:?}"),
    };
    assert_eq!(outcome(first), TxnOutcome::Committed);
    assert_eq!(outcome(producer(first.id.0, 1)), TxnOutcome::Unknown);
    assert_eq!(outcome(producer(current.id.0, 0)), TxnOutcome::Committed);
}

#[test]
fn an_id_of_another_incarnation_is_not_given_to_the_old_one() {
    let mut harness = TxnHarness::new();
    let last = with_last_epoch(&mut harness, TxnProtocol::Classic);
    let next = harness.init("a", None).unwrap();
    assert!(next.id > last.id && next.epoch.0 == 0, "{next:?}");
    assert_eq!(harness.init("a", Some(last)), Err(Error::ProducerFenced));
}

#[test]
fn the_next_id_may_come_before_the_markers_are_there() {
    let mut harness = TxnHarness::new();
    let last = with_last_epoch(&mut harness, TxnProtocol::EpochPerTransaction);

    let fresh = Some(harness.next_producer_id());
    let token = harness.send(end("a", last, TxnProtocol::EpochPerTransaction, true, fresh));
    let next = match harness.replies.remove(&token) {
        Some(Ok(TxnReply::Producer(next))) => next,
        other => panic!("{other:?}"),
    };
    assert!(next.id > last.id && next.epoch.0 == 0, "{next:?}");

    let early = harness.send(add("a", next, TxnProtocol::EpochPerTransaction, &[1]));
    assert!(!harness.replies.contains_key(&early), "markers come first");

    harness.deliver_markers();
    assert_eq!(harness.replies.remove(&early), Some(Ok(TxnReply::Done)));
}

#[test]
fn a_log_in_which_a_client_has_the_very_last_epoch_loads() {
    for epoch in [i16::MAX, i16::MIN] {
        for protocol in [TxnProtocol::Classic, TxnProtocol::EpochPerTransaction] {
            let mut harness = TxnHarness::new();
            let mut transaction = TxnMetadata::new(producer(7, epoch));
            transaction.phase = TxnPhase::Ongoing;
            transaction.protocol = protocol;
            transaction.timeout_ms = 60_000;
            transaction.started_at = TimestampMs(1_000);
            transaction.partitions = [("t".to_owned(), [0].into())].into();
            harness.log.push(records::encode_state("a", &transaction));
            harness.reload();

            let old = producer(7, epoch);
            let more = harness.add("a", old, protocol);
            assert_eq!(more, Err(Error::ProducerFenced));

            harness.advance(61 * SECOND);
            let markers = harness.deliver_markers();
            // There is no higher epoch, and only the classic protocol accepts a marker with the
            // same one.
            assert_eq!(markers[0].producer, producer(7, i16::MAX));
            assert_eq!(markers[0].protocol, TxnProtocol::Classic);

            let next = harness.init("a", None).unwrap();
            assert!(next.id.0 > 7 && next.epoch.0 == 0, "{next:?}");
        }
    }
}

#[test]
fn who_takes_the_id_over_fences_and_aborts() {
    let mut harness = TxnHarness::new();
    let old = harness.init("a", None).unwrap();
    harness.add("a", old, TxnProtocol::Classic).unwrap();

    let request = harness.init_request("a", None);
    let token = harness.send(request);
    assert!(!harness.replies.contains_key(&token), "markers come first");

    let markers = harness.deliver_markers();
    assert!(!markers[0].committed);
    assert_eq!(markers[0].producer.epoch.0, 1, "above the one that it fences");

    let new = match harness.replies.remove(&token) {
        Some(Ok(TxnReply::Producer(new))) => new,
        other => panic!("{other:?}"),
    };
    assert_eq!(new, producer(1001, 2));

    let fenced = harness.end("a", old, TxnProtocol::Classic, true);
    assert_eq!(fenced, Err(Error::ProducerFenced));
    let fenced = harness.add("a", old, TxnProtocol::Classic);
    assert_eq!(fenced, Err(Error::ProducerFenced));
    assert_eq!(harness.init("a", Some(old)), Err(Error::ProducerFenced));

    let stranger = harness.add("a", producer(7, 0), TxnProtocol::Classic);
    assert_eq!(stranger, Err(Error::UnknownProducer));
    let stranger = harness.add("b", old, TxnProtocol::Classic);
    assert_eq!(stranger, Err(Error::UnknownProducer));
}

#[test]
fn an_open_transaction_is_aborted_when_its_time_is_over() {
    let mut harness = TxnHarness::new();
    let old = harness.init("a", None).unwrap();
    harness.add("a", old, TxnProtocol::EpochPerTransaction).unwrap();

    harness.advance(59 * SECOND);
    assert!(harness.markers.is_empty());

    // The timeout continues under the next coordinator.
    harness.reload();
    harness.advance(SECOND / 2);
    assert!(harness.markers.is_empty());

    harness.advance(SECOND);
    let markers = harness.deliver_markers();
    assert_eq!(markers.len(), 1);
    assert!(!markers[0].committed);

    let late = harness.end("a", old, TxnProtocol::EpochPerTransaction, true);
    assert_eq!(late, Err(Error::ProducerFenced), "clients recover from it");
    assert_eq!(harness.state("a"), "CompleteAbort");
}

#[test]
fn what_ended_by_time_may_be_aborted_by_its_owner() {
    for last_epoch in [false, true] {
        let mut harness = TxnHarness::new();
        let old = if last_epoch {
            with_last_epoch(&mut harness, TxnProtocol::EpochPerTransaction)
        } else {
            harness.init("a", None).unwrap()
        };
        harness.add("a", old, TxnProtocol::EpochPerTransaction).unwrap();
        harness.advance(61 * SECOND);

        // The markers are still being written.
        let fresh = Some(harness.next_producer_id());
        let token = harness.send(end("a", old, TxnProtocol::EpochPerTransaction, false, fresh));
        assert!(!harness.replies.contains_key(&token));

        harness.deliver_markers();
        let next = match harness.replies.remove(&token) {
            Some(Ok(TxnReply::Producer(next))) => next,
            other => panic!("{other:?}"),
        };
        assert!(next > old && next.epoch.0 <= CLIENT_EPOCH_MAX, "{next:?}");

        assert_eq!(harness.end("a", old, TxnProtocol::EpochPerTransaction, false), Ok(next));
        harness.reload();
        assert_eq!(harness.end("a", old, TxnProtocol::EpochPerTransaction, false), Ok(next));

        harness.add("a", next, TxnProtocol::EpochPerTransaction).unwrap();
        harness.end("a", next, TxnProtocol::EpochPerTransaction, true).unwrap();
    }
}

#[test]
fn a_producer_may_end_its_transaction_after_the_broker_has_stood_still() {
    for commits in [true, false] {
        let mut harness = TxnHarness::new();
        let old = harness.init("a", None).unwrap();
        harness.add("a", old, TxnProtocol::EpochPerTransaction).unwrap();

        harness.now = harness.now + 3_600 * SECOND;
        harness.tick();
        if commits {
            assert!(harness.end("a", old, TxnProtocol::EpochPerTransaction, true).is_ok());
            continue;
        }

        harness.advance(11 * SECOND);
        assert_eq!(harness.state("a"), "PrepareAbort");
    }
}

#[test]
fn partitions_that_join_late_do_not_prolong_a_transaction() {
    let mut harness = TxnHarness::new();
    // The broker has started with its clock a week behind.
    harness.behind_ms = 7 * 24 * 3_600_000;
    let old = harness.init("a", None).unwrap();

    for index in 0..4 {
        harness.request(add("a", old, TxnProtocol::EpochPerTransaction, &[index])).unwrap();
        harness.advance(14 * SECOND);
    }
    assert_eq!(harness.state("a"), "Ongoing");

    harness.advance(5 * SECOND);
    assert_eq!(harness.state("a"), "PrepareAbort");
}

#[test]
fn what_is_decided_is_marked_by_the_next_coordinator() {
    let mut harness = TxnHarness::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, TxnProtocol::EpochPerTransaction).unwrap();
    harness.send(end("a", first, TxnProtocol::EpochPerTransaction, true, None));
    assert_eq!(harness.markers.len(), 1);

    harness.reload();
    assert_eq!(harness.markers.len(), 1, "again");
    assert!(harness.markers[0].committed);

    let second = producer(first.id.0, 1);
    let token = harness.send(add("a", second, TxnProtocol::EpochPerTransaction, &[1]));
    assert!(harness.replies.is_empty());
    harness.advance(SECOND);
    let reply = harness.replies.remove(&token);
    assert_eq!(reply, Some(Err(Error::ConcurrentTransactions)));

    harness.deliver_markers();
    harness.add("a", second, TxnProtocol::EpochPerTransaction).unwrap();
}

#[test]
fn an_end_while_markers_are_pending_must_be_retried() {
    let mut harness = TxnHarness::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, TxnProtocol::EpochPerTransaction).unwrap();
    harness.send(end("a", first, TxnProtocol::EpochPerTransaction, true, None));

    let second = producer(first.id.0, 1);
    let early = harness.send(end("a", second, TxnProtocol::EpochPerTransaction, true, None));
    let reply = harness.replies.remove(&early);
    assert_eq!(reply, Some(Err(Error::ConcurrentTransactions)));

    harness.deliver_markers();
    harness.add("a", second, TxnProtocol::EpochPerTransaction).unwrap();
    let third = harness.end("a", second, TxnProtocol::EpochPerTransaction, true).unwrap();
    assert_eq!(third, producer(first.id.0, 2));
}

#[test]
fn a_late_report_of_markers_completes_no_later_transaction() {
    let mut harness = TxnHarness::new();
    let first = harness.init("a", None).unwrap();
    harness.add("a", first, TxnProtocol::EpochPerTransaction).unwrap();
    let second = harness.end("a", first, TxnProtocol::EpochPerTransaction, true).unwrap();
    harness.add("a", second, TxnProtocol::EpochPerTransaction).unwrap();
    harness.send(end("a", second, TxnProtocol::EpochPerTransaction, false, None));

    // This repeats the report of the first transaction, whose markers have the second epoch.
    harness.report_written(&PendingMarkers {
        transactional_id: "a".to_owned(),
        producer: second,
        protocol: TxnProtocol::EpochPerTransaction,
        committed: true,
        partitions: TxnPartitionSet::new(),
    });
    assert_eq!(harness.markers.len(), 1, "its own are still on their way");

    let third = producer(first.id.0, 2);
    let token = harness.send(add("a", third, TxnProtocol::EpochPerTransaction, &[0]));
    assert!(!harness.replies.contains_key(&token));
}

#[test]
fn timeouts_have_bounds() {
    let mut harness = TxnHarness::new();

    for timeout_ms in [-1, 0, 900_001] {
        let fresh = harness.next_producer_id();
        let refused = harness.request(TxnRequest::InitProducer(InitProducerParams {
            transactional_id: "a".to_owned(),
            timeout_ms,
            current: None,
            spare_id: fresh,
        }));
        assert_eq!(refused, Err(Error::InvalidTransactionTimeout));
    }

    assert_eq!(harness.init("", None), Err(Error::InvalidRequest));
}

#[test]
fn lists_describes_and_verifies() {
    let mut harness = TxnHarness::new();
    let a = harness.init("a", None).unwrap();
    harness.init("bb", None).unwrap();
    harness.add("a", a, TxnProtocol::Classic).unwrap();
    harness.advance(10 * SECOND);

    let mut ids = |list: ListTxnsFilter| match harness.request(TxnRequest::List(list)).unwrap() {
        TxnReply::Listed(listed) => {
            listed.into_iter().map(|l| l.transactional_id).collect::<String>()
        }
        other => panic!("{other:?}"),
    };
    let unfiltered = ListTxnsFilter::default();
    let of_state = |state: &str| ListTxnsFilter {
        states: vec![state.to_owned()],
        ..ListTxnsFilter::default()
    };
    let open_for = |ms| ListTxnsFilter { open_for_ms: Some(ms), ..ListTxnsFilter::default() };
    let matching = |pattern: &str| ListTxnsFilter {
        pattern: Some(pattern.to_owned()),
        ..ListTxnsFilter::default()
    };

    assert_eq!(ids(unfiltered), "abb");
    assert_eq!(ids(of_state("Ongoing")), "a");
    assert_eq!(ids(of_state("Empty")), "bb");
    assert_eq!(ids(open_for(9_000)), "a");
    assert_eq!(ids(open_for(11_000)), "");
    assert_eq!(ids(matching("b")), "");
    assert_eq!(ids(matching("b+")), "bb");

    let verified = harness.request(TxnRequest::Verify(VerifyPartitionsParams {
        transactional_id: "a".to_owned(),
        producer: a,
        partitions: vec![("t".to_owned(), 0), ("t".to_owned(), 1)],
    }));
    let expected = vec![Ok(()), Err(Error::NotInTransaction)];
    assert_eq!(verified, Ok(TxnReply::Partitions(expected)));

    let id = "none".to_owned();
    let none = harness.request(TxnRequest::Describe(DescribeTxnParams { transactional_id: id }));
    assert_eq!(none, Err(Error::TransactionalIdNotFound));
}

#[test]
fn ids_that_nobody_uses_expire() {
    let mut harness = TxnHarness::new();
    harness.init("idle", None).unwrap();
    harness.advance(7 * 24 * 3600 * SECOND);
    let open = harness.init("open", None).unwrap();
    harness.advance(2 * 3600 * SECOND);

    let id = "idle".to_owned();
    let expired = harness.request(TxnRequest::Describe(DescribeTxnParams { transactional_id: id }));
    assert_eq!(expired, Err(Error::TransactionalIdNotFound));
    assert!(harness.log.last().is_some_and(|record| record.value.is_none()));

    harness.add("open", open, TxnProtocol::Classic).unwrap();
    harness.reload();
    assert_eq!(harness.state("open"), "Ongoing");
}

#[test]
fn many_timeouts_are_handled_in_several_ticks() {
    let mut harness = TxnHarness::new();
    for index in 0..600 {
        let id = format!("id-{index}");
        let producer = harness.init(&id, None).unwrap();
        harness.add(&id, producer, TxnProtocol::Classic).unwrap();
    }

    harness.now = harness.now + Duration::from_secs(60);
    harness.tick();
    assert!((1..600).contains(&harness.markers.len()));
    harness.advance(Duration::ZERO);
    assert_eq!(harness.markers.len(), 600);
}

#[test]
fn a_list_refuses_a_pattern_that_is_too_costly() {
    let mut harness = TxnHarness::new();
    let mut random = corelog_base::Random::new(1);
    for _ in 0..2_000 {
        let id = format!("{:064b}", random.next_u64());
        harness.init(&id, None).unwrap();
    }

    let mut list = |pattern: &str| {
        let filter =
            ListTxnsFilter { pattern: Some(pattern.to_owned()), ..ListTxnsFilter::default() };
        harness.request(TxnRequest::List(filter)).map(drop)
    };
    assert_eq!(list(".*1.{3}"), Ok(()));
    // Almost every character of every id leads to a new state.
    assert_eq!(list(".*1.{60}"), Err(Error::InvalidRegularExpression));
}
