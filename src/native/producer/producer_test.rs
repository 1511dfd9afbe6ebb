//! Tests the producer against a fake broker with injected faults.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{PartitionIndex, Random};
use corelog_record::{BatchHeader, Codec, key_partition, read_records};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::{Api, ApiRange};
use tokio::task::JoinSet;

use super::{Ack, Partitioner, Producer, Record};
use crate::testing::{FORBIDDEN, FakeBroker, InjectedFault, TOPIC, lock, soon};
use crate::{Isolation, Kind};

/// Returns the record values of a partition, in order.
fn values(fake: &FakeBroker, partition: i32) -> Vec<String> {
    let mut values = Vec::new();
    for batch in fake.batches(partition) {
        for record in &read_records(&batch, 1 << 20).unwrap() {
            let value = record.unwrap().value.unwrap();
            values.push(String::from_utf8(value.to_vec()).unwrap());
        }
    }
    values
}

async fn send(producer: &Producer, n: usize) -> Ack {
    let record = Record::new(n.to_string()).partition(PartitionIndex(0));
    soon(producer.send(record)).await.unwrap()
}

fn numbers(until: usize) -> Vec<String> {
    (0..until).map(|n| n.to_string()).collect()
}

#[tokio::test]
async fn a_record_goes_at_once_and_its_offset_comes_back() {
    let fake = FakeBroker::start(2, 3).await;
    let producer = fake.client().await.producer(TOPIC).build().await.unwrap();

    let ack = soon(producer.send(Record::new("a").key("k"))).await.unwrap();
    let first = soon(ack).await.unwrap();
    assert_eq!(first.partition, key_partition(b"k", 3));

    let ack = soon(producer.send(Record::new("b").key("k").header("h", "v")));
    let second = soon(ack.await.unwrap()).await.unwrap();
    assert_eq!((first.offset.0, second.offset.0), (0, 1));
    assert_eq!(values(&fake, first.partition.0), ["a", "b"]);

    let nowhere = Record::new("c").partition(PartitionIndex(3));
    let refused = producer.send(nowhere).await.unwrap_err();
    assert!(refused.kind == Kind::Invalid && !refused.is_retriable());

    let unknown = fake.client().await.producer("other").build().await;
    let unknown = unknown.err().unwrap();
    assert_eq!(unknown.code(), Some(3));
}

/// Records that are sent while a batch is in flight form the next batch. The flush waits for all.
#[tokio::test]
async fn batches_fill_while_others_are_under_way() {
    let fake = FakeBroker::start(1, 1).await;
    let producer = fake.client().await.producer(TOPIC);
    let producer = producer.compression(Codec::Lz4).build().await.unwrap();

    fake.change(|state| state.holds_produces = true);
    let first = send(&producer, 0).await;
    fake.wait_until(|state| state.produces.len() == 1).await;
    for n in 1..500 {
        // These are written although their acknowledgements are dropped.
        drop(send(&producer, n).await);
    }

    fake.change(|state| state.holds_produces = false);
    soon(producer.flush()).await;
    soon(first).await.unwrap();
    assert_eq!(values(&fake, 0), numbers(500));

    let batches = fake.batches(0);
    assert_eq!(batches.len(), 2);
    let header = BatchHeader::parse(&batches[1]).unwrap();
    assert_eq!(header.attributes.codec(), Ok(Codec::Lz4));
}

/// Whatever fails, every acknowledged record is at its reported offset, once, and in order.
#[tokio::test]
async fn retries_write_nothing_twice_and_keep_the_order() {
    for seed in 0..30 {
        let mut random = Random::new(seed);
        let fake = FakeBroker::start(2, 1).await;
        let producer = fake.client().await.producer(TOPIC);
        let producer = producer.batch_bytes(300).build().await.unwrap();

        for _ in 0..40 {
            let fault = match random.below(6) {
                0 => InjectedFault::RequestLost,
                1 => InjectedFault::ResponseLost,
                2 => InjectedFault::Refused(ErrorCode::NOT_ENOUGH_REPLICAS),
                3 => InjectedFault::Refused(ErrorCode::KAFKA_STORAGE_ERROR),
                _ => InjectedFault::NoFault,
            };
            fake.change(|state| state.faults.push_back(fault));
        }

        let mut acks = Vec::new();
        for n in 0..300 {
            acks.push(send(&producer, n).await);
            if random.chance(100) {
                tokio::task::yield_now().await;
            }
            if random.chance(10) {
                fake.break_connections();
            }
            if random.chance(10) {
                fake.change(|state| state.core_shift += 1);
            }
        }

        for (n, ack) in (0..).zip(acks) {
            let acknowledged = soon(ack).await.unwrap_or_else(|e| panic!("{seed}: {e}"));
            assert_eq!(acknowledged.offset.0, n, "seed {seed}");
        }
        assert_eq!(values(&fake, 0), numbers(300), "seed {seed}");
    }
}

/// Some batches are refused for good, among others that are in doubt.
#[tokio::test]
async fn refusals_among_retries_write_nothing_twice() {
    for seed in 0..30 {
        let mut random = Random::new(seed);
        let fake = FakeBroker::start(1, 1).await;
        let producer = fake.client().await.producer(TOPIC);
        let producer = producer.batch_bytes(200).build().await.unwrap();

        for _ in 0..60 {
            let fault = match random.below(8) {
                0 => InjectedFault::RequestLost,
                1 => InjectedFault::ResponseLost,
                2 => InjectedFault::Refused(ErrorCode::NOT_ENOUGH_REPLICAS),
                3 => InjectedFault::Refused(ErrorCode::INVALID_RECORD),
                _ => InjectedFault::NoFault,
            };
            fake.change(|state| state.faults.push_back(fault));
        }

        let mut acks = Vec::new();
        for n in 0..200 {
            acks.push(send(&producer, n).await);
            if random.chance(200) {
                tokio::task::yield_now().await;
            }
        }

        let mut acknowledged = Vec::new();
        for (n, ack) in acks.into_iter().enumerate() {
            match soon(ack).await {
                Ok(record) => acknowledged.push((record.offset.0, n)),
                Err(error) => assert_eq!(error.code(), Some(87), "seed {seed}: {error}"),
            }
        }

        let written = values(&fake, 0);
        let written: Vec<usize> = written.iter().map(|n| n.parse().unwrap()).collect();
        assert!(written.is_sorted_by(|a, b| a < b), "seed {seed}: {written:?}");
        for (offset, n) in acknowledged {
            let index = usize::try_from(offset).unwrap();
            assert_eq!(written[index], n, "seed {seed}");
        }
    }
}

/// An idle producer learns of added partitions, and of a topic that was deleted and created again.
#[tokio::test]
async fn what_is_known_of_the_topic_does_not_grow_old() {
    let fake = FakeBroker::start(1, 1).await;
    let age = Duration::from_millis(20);
    let client = fake.builder().metadata_age_max(age).connect().await;
    let producer = client.unwrap().producer(TOPIC).build().await.unwrap();
    soon(send(&producer, 0).await).await.unwrap();

    fake.change(crate::testing::FakeBrokerState::add_partition);
    let second = || Record::new("1").partition(PartitionIndex(1));
    let sent = soon(async {
        loop {
            match producer.send(second()).await {
                Ok(ack) => return ack.await,
                Err(error) => assert_eq!(error.kind, Kind::Invalid),
            }
            tokio::task::yield_now().await;
        }
    });
    sent.await.unwrap();

    fake.change(crate::testing::FakeBrokerState::recreate_topic);
    for n in 0..3 {
        soon(send(&producer, n).await).await.unwrap();
    }
    assert_eq!(values(&fake, 0), numbers(3));
}

#[tokio::test]
async fn a_full_buffer_holds_senders_back() {
    let fake = FakeBroker::start(1, 1).await;
    let producer = fake.client().await.producer(TOPIC);
    let producer = producer.buffer_bytes(1000).build().await.unwrap();

    fake.change(|state| state.holds_produces = true);
    let record = Record::new(Bytes::from(vec![1; 300]));
    let mut taken = 0;
    while producer.try_send(&record).unwrap().is_some() {
        taken += 1;
    }
    assert_eq!(taken, 2);

    let mut waiting = std::pin::pin!(producer.send(record.clone()));
    let waits = tokio::time::timeout(Duration::from_millis(50), waiting.as_mut()).await;
    assert!(waits.is_err());

    fake.change(|state| state.holds_produces = false);
    let ack = soon(waiting).await.unwrap();
    assert_eq!(soon(ack).await.unwrap().offset.0, 2);

    let large = Record::new(Bytes::from(vec![1; 1000]));
    assert_eq!(producer.send(large).await.unwrap_err().kind, Kind::Invalid);
}

#[tokio::test]
async fn what_was_handed_over_is_sent_when_the_producer_is_dropped() {
    let fake = FakeBroker::start(1, 1).await;
    let client = fake.client().await;
    let producer = client.producer(TOPIC).build().await.unwrap();

    fake.change(|state| state.holds_produces = true);
    (0..10).for_each(|n| {
        let record = Record::new(n.to_string());
        drop(producer.try_send(&record).unwrap().unwrap());
    });
    drop(producer);

    fake.change(|state| state.holds_produces = false);
    fake.wait_until(|state| !state.produces.is_empty()).await;

    let producer = client.producer(TOPIC).build().await.unwrap();
    drop(send(&producer, 10).await);
    soon(producer.finish()).await.unwrap();
    assert_eq!(values(&fake, 0), numbers(11));
}

#[tokio::test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
async fn a_delivery_timeout_reports_its_cause() {
    let fake = FakeBroker::start(1, 1).await;
    let producer = fake.client().await.producer(TOPIC);
    let time = Duration::from_millis(100);
    let producer = producer.delivery_timeout(time).build().await.unwrap();

    fake.change(|state| {
        let refused = InjectedFault::Refused(ErrorCode::NOT_ENOUGH_REPLICAS);
        state.faults = vec![refused; 1000].into();
    });

    let sent = send(&producer, 0).await;
    let behind = send(&producer, 1).await;
    let error = soon(sent).await.unwrap_err();
    assert!(error.kind == Kind::TimedOut && error.is_retriable());
    assert!(error.to_string().contains("NOT_ENOUGH_REPLICAS"), "{error}");
    assert_eq!(soon(behind).await.unwrap_err().kind, Kind::TimedOut);

    fake.change(|state| state.faults.clear());
    soon(send(&producer, 2).await).await.unwrap();
    assert_eq!(values(&fake, 0), ["2"]);
}

#[tokio::test]
async fn one_refused_record_fails_and_others_go_on() {
    let fake = FakeBroker::start(1, 1).await;
    let producer = fake.client().await.producer(TOPIC).build().await.unwrap();
    soon(send(&producer, 0).await).await.unwrap();

    fake.change(|state| state.faults.push_back(InjectedFault::Refused(ErrorCode::INVALID_RECORD)));
    let refused = soon(send(&producer, 1).await).await.unwrap_err();
    assert!(refused.code() == Some(87) && !refused.is_retriable());

    soon(send(&producer, 2).await).await.unwrap();
    assert_eq!(values(&fake, 0), ["0", "2"]);
}

#[tokio::test]
async fn a_newer_broker_gets_the_versions_of_this_client() {
    let fake = FakeBroker::start(1, 1).await;
    fake.change(|state| {
        state.ranges.iter_mut().for_each(|range| range.max += 1);
        state.ranges.push(ApiRange { api: 99, min: 1, max: 1 });
    });

    let producer = fake.client().await.producer(TOPIC).build().await.unwrap();
    soon(send(&producer, 0).await).await.unwrap();
    assert_eq!(lock(&fake.state).produces, [(2, 1)]);
}

#[tokio::test]
async fn a_broker_without_the_version_of_this_client_is_named() {
    for (api, version) in [(Api::Metadata, 1), (Api::Produce, 1), (Api::Produce, 4)] {
        let fake = FakeBroker::start(1, 1).await;
        fake.change(|state| {
            state.ranges.retain(|range| range.api != api.number());
            state.ranges.push(ApiRange { api: api.number(), min: version, max: version });
        });

        let written = async {
            let producer = fake.client().await.producer(TOPIC).build().await?;
            send(&producer, 0).await.await
        };
        let error = soon(written).await.unwrap_err();
        assert_eq!(error.kind, Kind::Unsupported);
        assert!(error.context.contains("node 3 at 127.0.0.1:"), "{error}");
        assert!(error.context.contains(&format!("version of {api:?}")), "{error}");
        assert!(lock(&fake.state).produces.is_empty());
    }
}

#[tokio::test]
async fn concurrent_first_records_of_a_topic_share_one_lookup() {
    let fake = FakeBroker::start(1, 1).await;
    let producer = fake.client().await.producer(FORBIDDEN).build().await.unwrap();
    let requests_before = lock(&fake.state).metadata_requests;

    let mut sends = JoinSet::new();
    for _ in 0..100 {
        let producer = producer.clone();
        sends.spawn(async move { producer.send_to(TOPIC, Record::new("v")).await?.await });
    }

    assert!(soon(sends.join_all()).await.iter().all(Result::is_ok));
    assert_eq!(lock(&fake.state).metadata_requests - requests_before, 1);
}

#[tokio::test]
async fn topics_share_a_request_and_a_forbidden_one_fails_alone() {
    let fake = FakeBroker::start(1, 1).await;
    let client = fake.client().await;
    let producer = client.producer(TOPIC).build().await.unwrap();

    for n in 0..2 {
        let refused = producer.send_to(FORBIDDEN, Record::new("v")).await.unwrap();
        soon(send(&producer, n).await).await.unwrap();
        let error = soon(refused).await.unwrap_err();
        assert_eq!(error.code(), Some(29));
        assert!(error.to_string().contains("'forbidden'"), "{error}");
    }
    assert_eq!(lock(&fake.state).produces, [(2, 2); 2]);

    fake.change(|state| state.faults.push_back(InjectedFault::RequestLost));
    soon(send(&producer, 2).await).await.unwrap();
    assert_eq!(values(&fake, 0), numbers(3));

    let counters = client.counters();
    assert_eq!((counters.records_sent, counters.records_failed), (3, 2));
    assert_eq!(counters.batches_retried, 1);
}

#[tokio::test]
async fn a_custom_partitioner_runs_under_no_lock_and_is_checked() {
    let fake = FakeBroker::start(1, 3).await;
    let slot = Arc::new(OnceLock::<Producer>::new());
    let captured = Arc::clone(&slot);

    let by_value = Partitioner::custom(move |topic, record, count| {
        assert_eq!((topic, count), (TOPIC, 3));
        let note = Record::new("asked").partition(PartitionIndex(0));
        captured.get().unwrap().try_send(&note).unwrap();
        let value = std::str::from_utf8(record.value.as_deref().unwrap());
        PartitionIndex(value.unwrap().parse().unwrap())
    });

    let producer = fake.client().await.producer(TOPIC).partitioner(by_value);
    let producer = producer.build().await.unwrap();
    let producer = slot.get_or_init(|| producer);

    for outside in ["-1", "3"] {
        let error = producer.send(Record::new(outside)).await.unwrap_err();
        assert_eq!(error.kind, Kind::Invalid);
    }

    let panicked = std::panic::catch_unwind(|| producer.try_send(&Record::new("no number")));
    assert!(panicked.is_err());

    producer.send(Record::new("2")).await.unwrap().detach();
    soon(producer.flush()).await;
    assert_eq!(values(&fake, 0), ["asked"; 4]);
    assert_eq!(values(&fake, 2), ["2"]);
}

#[tokio::test]
async fn confirm_reports_exactly_the_failures_that_no_ack_has_returned() {
    let fake = FakeBroker::start(1, 1).await;
    let producer = fake.client().await.producer(TOPIC).build().await.unwrap();
    let refused = async || producer.send_to(FORBIDDEN, Record::new("v")).await.unwrap();
    send(&producer, 0).await.detach();
    soon(refused().await).await.unwrap_err();
    soon(producer.confirm()).await.unwrap();

    let held = refused().await;
    refused().await.detach();
    refused().await.detach();
    let error = soon(producer.confirm()).await.unwrap_err();
    assert_eq!(error.kind, Kind::Broker(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    assert!(error.context.contains("of 3 records"), "{error}");
    held.await.unwrap_err();
    for clone in [producer.clone(), producer.clone()] {
        let error = soon(clone.finish()).await.unwrap_err();
        assert!(error.context.contains("of 2 records"), "{error}");
    }
}

/// Runs itself as a child process, which has no `tracing` subscriber.
#[tokio::test]
async fn a_program_that_ignores_lost_records_has_them_on_standard_error() {
    const IS_CHILD: &str = "NATIVE_TEST_LOSES_RECORDS";
    if std::env::var_os(IS_CHILD).is_some() {
        let fake = FakeBroker::start(1, 1).await;
        let producer = fake.client().await.producer(TOPIC).build().await.unwrap();
        for _ in 0..3 {
            drop(producer.send_to(FORBIDDEN, Record::new("refused")).await);
        }
        producer.flush().await;
        // The runtime ends before this one is written.
        return send(&producer, 0).await.detach();
    }

    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.arg("a_program_that_ignores_lost_records").env(IS_CHILD, "1");
    let logged = String::from_utf8(child.output().unwrap().stderr).unwrap();
    assert!(logged.contains("TOPIC_AUTHORIZATION_FAILED"), "{logged}");
    assert!(logged.contains("of 4 records has failed"), "{logged}");
}

/// Runs itself as a child process, which exits without dropping anything.
#[tokio::test]
async fn close_returns_and_logs_a_failure() {
    const IS_CHILD: &str = "NATIVE_TEST_CLOSES";
    if std::env::var_os(IS_CHILD).is_some() {
        let fake = FakeBroker::start(1, 1).await;
        let producer = fake.client().await.producer(TOPIC).build().await.unwrap();
        let _unawaited = producer.send_to(FORBIDDEN, Record::new("refused")).await.unwrap();
        producer.close().await.unwrap_err();
        std::process::exit(0);
    }

    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.arg("close_returns_and_logs_a_failure").env(IS_CHILD, "1");
    let output = child.output().unwrap();
    let logged = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{logged}");
    assert!(logged.contains("of 1 record has failed"), "{logged}");
}

#[tokio::test]
async fn the_longest_durations_outlast_a_fault() {
    let fake = FakeBroker::start(1, 1).await;
    let max = Duration::MAX;
    let builder = fake.builder().retry_for(max).connect_timeout(max).request_timeout(max);
    let builder =
        builder.keep_alive(max).metadata_age_max(max).backoff(Duration::from_millis(1), max);
    let client = builder.connect().await.unwrap();
    let producer = client.producer(TOPIC).delivery_timeout(max).build().await.unwrap();
    let consumer = client.consumer(TOPIC).isolation(Isolation::Uncommitted);
    let mut consumer = consumer.build().await.unwrap();

    for n in 0..3 {
        let written = soon(send(&producer, n).await).await.unwrap();
        assert_eq!(soon(consumer.next()).await.unwrap().offset, written.offset);
        fake.break_connections();
    }
}
