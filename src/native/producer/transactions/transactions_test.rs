//! Tests transactions against a fake broker that loses responses.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::PartitionIndex;
use corelog_record::BatchHeader;
use corelog_wire::kafka::ErrorCode;

use super::{Transaction, TransactionalProducer};
use crate::testing::{FORBIDDEN, FakeBroker, InjectedFault, TOPIC, lock, soon};
use crate::{Error, Kind, Record};

const DAY: Duration = Duration::from_secs(86_400);

async fn start(retry_for: Duration) -> (FakeBroker, TransactionalProducer) {
    let fake = FakeBroker::start(1, 1).await;
    let client = fake.builder().retry_for(retry_for).connect().await.unwrap();
    let producer = client.producer(TOPIC).delivery_timeout(DAY);
    (fake, producer.transactional("id").build().await.unwrap())
}

/// Begins a transaction with one acknowledged record.
async fn begin(producer: &mut TransactionalProducer) -> Transaction<'_> {
    let mut transaction = soon(producer.begin()).await.unwrap();
    let ack = transaction.send(Record::new("v")).await.unwrap();
    soon(ack).await.unwrap();
    transaction
}

async fn commit(producer: &mut TransactionalProducer) -> Result<(), Error> {
    soon(begin(producer).await.commit()).await
}

/// Returns for each ended transaction whether it committed.
fn ended(fake: &FakeBroker) -> Vec<bool> {
    lock(&fake.state).transactions.ended.clone()
}

/// Returns the producer id, epoch and sequence of each written batch.
fn batch_stamps(fake: &FakeBroker) -> Vec<(i64, i16, i32)> {
    let stamp = |batch: &Bytes| {
        let header = BatchHeader::parse(batch).unwrap();
        assert!(header.attributes.is_transactional());
        (header.producer_id.0, header.producer_epoch.0, header.base_sequence)
    };
    fake.batches(0).iter().map(stamp).collect()
}

/// Returns a name for the outcome of a commit.
fn classify(result: Result<(), Error>) -> &'static str {
    if let Err(error) = &result {
        assert!(!(error.is_outcome_unknown() && error.is_retriable()));
    }
    match result.map_err(|error| (error.is_fatal(), error.is_outcome_unknown())) {
        Ok(()) => "committed",
        Err((false, false)) => "aborted",
        Err((false, true)) => "unknown",
        Err((true, false)) => "fatal",
        Err((true, true)) => "fatal and unknown",
    }
}

#[tokio::test]
async fn each_transaction_commits_once_under_its_own_epoch_whatever_is_lost() {
    let (fake, mut producer) = start(DAY).await;
    let waits = InjectedFault::Refused(ErrorCode::CONCURRENT_TRANSACTIONS);
    let moved = InjectedFault::Refused(ErrorCode::NOT_COORDINATOR);

    for _ in 0..4 {
        fake.change(|state| {
            state.faults = [waits, InjectedFault::RequestLost, InjectedFault::ResponseLost].into();
            state.transactions.faults =
                [moved, InjectedFault::RequestLost, InjectedFault::ResponseLost, waits].into();
        });
        commit(&mut producer).await.unwrap();

        // Empty ones take no epoch.
        producer.begin().await.unwrap().commit().await.unwrap();
        producer.begin().await.unwrap().abort().await.unwrap();
    }

    assert_eq!(ended(&fake), [true; 4]);
    assert_eq!(batch_stamps(&fake), [(0, 1, 0), (0, 2, 0), (0, 3, 0), (1, 0, 0)]);
}

#[tokio::test]
async fn a_failure_that_was_ignored_fails_the_commit() {
    let (fake, mut producer) = start(DAY).await;
    let kinds = [
        Kind::Broker(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        Kind::Broker(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        Kind::Invalid,
        Kind::Invalid,
    ];

    for (case, kind) in kinds.into_iter().enumerate() {
        let mut transaction = begin(&mut producer).await;
        let record = Record::new("v");
        match case {
            0 => drop(transaction.send_to(FORBIDDEN, record).await.unwrap()),
            1 => drop(transaction.send_to("missing", record).await),
            2 => drop(transaction.send(record.partition(PartitionIndex(1))).await),
            _ => drop(transaction.send(record)),
        }

        let error = soon(transaction.commit()).await.unwrap_err();
        assert_eq!(error.kind, kind);
        // A missing topic may appear, and a cancelled call can be repeated.
        assert_eq!(error.is_permanent(), matches!(case, 0 | 2), "{error}");
        assert_eq!(classify(Err(error)), "aborted");
    }

    commit(&mut producer).await.unwrap();
    assert_eq!(ended(&fake), [false, false, false, false, true]);
}

#[tokio::test]
async fn an_abort_awaits_no_batch_and_leaves_none_to_the_next_transaction() {
    let (fake, mut producer) = start(DAY).await;
    fake.change(|state| {
        state.faults = [InjectedFault::Refused(ErrorCode::NOT_ENOUGH_REPLICAS)].into();
        state.holds_produces = true;
    });

    let mut transaction = producer.begin().await.unwrap();
    let sent = transaction.send(Record::new("sent")).await.unwrap();
    fake.wait_until(|state| state.produces == [(3, 1)]).await;
    let unsent = transaction.send(Record::new("unsent")).await.unwrap();

    soon(transaction.abort()).await.unwrap();
    for ack in [sent, unsent] {
        let error = soon(ack).await.unwrap_err();
        assert_eq!(error.kind, Kind::Closed);
        assert!(!error.is_permanent());
    }

    fake.change(|state| state.holds_produces = false);
    let mut transaction = begin(&mut producer).await;
    transaction.send(Record::new("second")).await.unwrap().detach();
    soon(transaction.commit()).await.unwrap();
    assert_eq!(batch_stamps(&fake), [(0, 2, 0), (0, 2, 1)]);
}

#[tokio::test]
async fn a_commit_is_unknown_until_the_coordinator_responds() {
    for (fault, expected) in [
        (InjectedFault::ResponseLost, "committed"),
        (InjectedFault::RequestLost, "committed"),
        (InjectedFault::RequestLost, "aborted"),
        (InjectedFault::ResponseLost, "fatal and unknown"),
    ] {
        let (fake, mut producer) = start(Duration::from_millis(10)).await;
        fake.change(|state| {
            state.transactions.faults = [fault].into();
            state.transactions.is_loading = true;
        });

        assert_eq!(classify(commit(&mut producer).await), "unknown");
        let mut outcome = classify(soon(producer.begin()).await.map(drop));
        assert_eq!(outcome, "unknown");

        fake.change(|state| {
            state.transactions.is_loading = false;
            match expected {
                "committed" => {}
                "aborted" => state.transactions.time_out(),
                _ => state.transactions.fence(),
            }
        });
        while outcome == "unknown" {
            outcome = classify(soon(producer.settle()).await);
        }

        assert_eq!(outcome, expected);
        assert_eq!(ended(&fake), [expected != "aborted"]);
        assert_eq!(producer.begin().await.is_err(), outcome.contains("fatal"));
    }
}

#[tokio::test]
async fn a_cancelled_commit_goes_on_and_the_next_begin_returns_its_failure() {
    let (fake, mut producer) = start(DAY).await;
    drop(begin(&mut producer).await.commit());
    fake.wait_until(|state| state.transactions.ended == [true]).await;

    let transaction = begin(&mut producer).await;
    fake.change(|state| state.transactions.time_out());
    drop(transaction.commit());
    assert_eq!(classify(soon(producer.begin()).await.map(drop)), "aborted");

    std::mem::forget(begin(&mut producer).await);
    commit(&mut producer).await.unwrap();
    assert_eq!(ended(&fake), [true, false, false, true]);

    fake.change(|state| state.transactions.fence());
    assert_eq!(classify(commit(&mut producer).await), "fatal");
}

#[tokio::test]
async fn wrong_settings_are_reported() {
    let fake = FakeBroker::start(1, 1).await;
    let client = fake.client().await;
    let plain = || client.producer(TOPIC);

    for wrong in [
        plain().transactional(""),
        plain().idempotent(false).transactional("id"),
        plain().transactional("id").timeout(Duration::ZERO),
        plain().transactional("id").timeout(Duration::MAX),
    ] {
        assert_eq!(wrong.build().await.err().unwrap().kind, Kind::Invalid);
    }
}
