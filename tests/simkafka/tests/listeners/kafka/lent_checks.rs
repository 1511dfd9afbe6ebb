//! A busy connection lends the checks of large compressed batches to other cores.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{Random, TimestampMs, TopicId, crc32c};
use corelog_cluster::QuotaKind;
use corelog_front::{ClientListener, LendingCounters};
use corelog_record::{BatchBuilder, Codec, iter_batches, verify_batch};
use corelog_wire::kafka::*;

use crate::fixtures::logins::SECOND;
use crate::fixtures::native;
use crate::fixtures::node::{Client, TestNode, batch, check_on_cores, produce_request};
use crate::fixtures::quotas::set_quota;

const NONE: ErrorCode = ErrorCode::NONE;
const NOW: i64 = 1_700_000_000_000;
/// The number of [`large_batch`]es after which a connection is busy.
const WARM_UP_COUNT: usize = 7;

/// Runs `test` against a node with 16 busy cores and the topic `t`.
fn check<Fut: Future<Output = ()>>(test: impl FnOnce(TestNode, TopicId) -> Fut + 'static) {
    check_on_cores(16, &[], |node, _| async move {
        node.host.report_busy_cores(true);
        let topic = node.create_topic("t", &[]).await;
        // The counts of recent bytes are halved at each full second.
        node.await_sample().await;
        test(node, topic).await;
    });
}

/// Builds a batch of one record that has the value `name`, and a key of random bytes.
fn batch_of(codec: Codec, key_bytes: usize, name: &str) -> BytesMut {
    let mut key = vec![0; key_bytes];
    Random::new(1).fill(&mut key);
    let mut builder = BatchBuilder::new(codec);
    let added = builder.push(TimestampMs(NOW), Some(&key), Some(name.as_bytes()), &[]);
    added.unwrap();
    builder.finish()
}

/// Builds a zstd batch of 20 kB.
fn large_batch(name: &str) -> BytesMut {
    batch_of(Codec::Zstd, 20_000, name)
}

/// Builds a large batch that `change` has altered, with a valid checksum.
fn altered_batch(change: impl FnOnce(&mut [u8])) -> BytesMut {
    let mut batch = large_batch("altered");
    change(&mut batch);
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// Builds a large batch whose records can't be decompressed.
fn unreadable_batch() -> BytesMut {
    altered_batch(|batch| batch[61..].fill(0x55))
}

/// Returns a connection of core 0 that has just become busy, with batches for partition 3.
async fn busy_client(node: &TestNode) -> Client {
    let mut client = node.client(0).await;
    // A first request without partitions keeps the connection on its core.
    client.call(11, &FetchRequest::default()).await;
    for _ in 0..WARM_UP_COUNT {
        assert_eq!(client.produce("t", 3, &large_batch("")).await.0, NONE);
    }
    assert_eq!(checks_lent(node), 0);
    client
}

fn counters(node: &TestNode) -> Vec<LendingCounters> {
    node.per_core(ClientListener::lending_counters)
}

fn checks_lent(node: &TestNode) -> u64 {
    counters(node).iter().map(|core| core.checks_lent).sum()
}

/// Encodes one request per offset for partition 0. Every third batch is small, and needs no check
/// that could be lent. Each record's value is its offset.
fn mixed_requests(client: &mut Client, count: i64, acks: i16) -> Bytes {
    let mut requests = Vec::new();
    for offset in 0..count {
        let batch = match offset % 3 {
            2 => batch(&[&offset.to_string()]),
            _ => large_batch(&offset.to_string()),
        };
        let request = ProduceRequest { acks, ..produce_request("t", TopicId::ZERO, 0, &batch) };
        requests.extend(client.encode(9, &request));
    }

    requests.into()
}

/// Asserts that partition 0 has exactly the first `count` records of [`mixed_requests`].
async fn check_stored(node: &TestNode, count: i64) {
    let expected = Vec::from_iter((0..count).map(|offset| (offset, offset.to_string())));
    assert_eq!(node.client(0).await.fetch_all("t", 0).await, expected);
}

#[test]
fn pipelined_requests_are_checked_on_all_cores_and_stored_in_order() {
    check(|node, _| async move {
        let mut client = busy_client(&node).await;
        let requests = mixed_requests(&mut client, 90, -1);
        client.send_raw(vec![requests]).await;
        for offset in 0..90 {
            assert_eq!(client.read_produce_result().await, Some((NONE, offset)));
        }

        let counters = counters(&node);
        assert_eq!(counters[0].checks_lent, 60);
        assert!(counters[0].checks_lent_at_once_max > 1, "{counters:?}");
        assert!(counters[1..].iter().all(|core| core.checks_borrowed == 4), "{counters:?}");
        let [frames, ..] = node.kafka_listener(0).pools();
        assert_eq!(frames.free(), frames.total());
        check_stored(&node, 90).await;
    });
}

#[test]
fn a_client_with_a_request_quota_lends_no_check() {
    check(|node, _| async move {
        set_quota(&node, None, QuotaKind::Request, Some(50.0)).await;
        let mut client = busy_client(&node).await;
        let requests = mixed_requests(&mut client, 30, -1);
        client.send_raw(vec![requests]).await;
        for offset in 0..30 {
            assert_eq!(client.read_produce_result().await, Some((NONE, offset)));
        }

        assert_eq!(checks_lent(&node), 0);
    });
}

#[test]
fn the_batches_of_one_request_are_checked_at_once_and_get_their_own_results() {
    check(|node, _| async move {
        let mut client = busy_client(&node).await;

        // These bytes of the batch header hold the largest timestamp.
        let wrong_timestamp = altered_batch(|batch| batch[35..43].fill(0));
        // The lender checks those beyond four per other core itself.
        let batches = (0..70).map(|index| match index % 10 {
            3 => unreadable_batch(),
            _ => wrong_timestamp.clone(),
        });

        let partitions =
            batches.map(|batch| PartitionProduceData { index: 0, records: batch.freeze().into() });
        let topic = TopicProduceData {
            name: "t",
            partition_data: partitions.collect(),
            ..Default::default()
        };
        let request = ProduceRequest {
            topic_data: vec![topic].into(),
            ..produce_request("t", TopicId::ZERO, 0, &[])
        };
        let body = client.call(9, &request).await;

        let response = ProduceResponse::decode(9, &body).unwrap();
        let topic = response.responses.first().unwrap();
        let mut offsets = 0..;
        for (index, partition) in topic.partition_responses.iter().enumerate() {
            let expected = match index % 10 {
                3 => (ErrorCode::INVALID_RECORD, -1),
                _ => (NONE, offsets.next().unwrap()),
            };
            assert_eq!((partition.error_code, partition.base_offset), expected);
        }
        assert_eq!(offsets.next(), Some(63));
        assert_eq!(counters(&node)[0].checks_lent_at_once_max, 60);

        let stored = client.fetch_bytes("t", 0, 0).await;
        let (header, batch) = iter_batches(&stored).next().unwrap().unwrap();
        assert_eq!(header.max_timestamp.0, NOW);
        verify_batch(batch).unwrap();
    });
}

#[test]
fn cheap_checks_and_those_of_a_quiet_connection_are_not_lent() {
    check(|node, _| async move {
        node.create_topic("lz4", &[("compression.type", "lz4")]).await;
        let mut client = busy_client(&node).await;
        for (topic, batch) in [
            ("t", batch_of(Codec::Zstd, 7000, "small")),
            ("t", batch_of(Codec::None, 20_000, "uncompressed")),
            ("lz4", large_batch("recompressed")),
        ] {
            for _ in 0..20 {
                assert_eq!(client.produce(topic, 0, &batch).await.0, NONE);
            }
        }

        for _ in 0..20 {
            node.runtime().sleep(SECOND).await;
            assert_eq!(client.produce("t", 0, &large_batch("")).await.0, NONE);
        }
        assert_eq!(checks_lent(&node), 0);
    });
}

#[test]
fn equally_busy_cores_lend_little() {
    check(|node, _| async move {
        let mut clients = Vec::new();
        for core in 0..16 {
            clients.push(node.client(core).await);
        }
        let request = produce_request("t", TopicId::ZERO, 0, &large_batch(""));
        for _ in 0..100 {
            for client in &clients {
                client.flood(9, &request, 1);
            }
            for client in &mut clients {
                assert_eq!(client.read_produce_result().await.unwrap().0, NONE);
            }
        }

        // Each core has learned each other core's demand from one check, or two while it grew.
        let lent = checks_lent(&node);
        assert!((1..=2 * 16 * 15).contains(&lent), "{lent} of 1,600");
    });
}

#[test]
fn a_client_without_acks_may_close_behind_its_last_request() {
    check(|node, _| async move {
        let mut client = busy_client(&node).await;
        let requests = mixed_requests(&mut client, 30, 0);
        client.send_raw(vec![requests]).await;
        client.close();

        node.runtime().sleep(SECOND).await;
        assert_eq!(checks_lent(&node), 20);
        check_stored(&node, 30).await;
    });
}

#[test]
fn a_stop_answers_every_request_that_was_read() {
    for delay_us in [0, 20, 50] {
        check(move |node, _| async move {
            let mut client = busy_client(&node).await;
            let listener = node.kafka_listener(0);
            let read_before = listener.counters().requests;
            let requests = mixed_requests(&mut client, 24, -1);
            client.send_raw(vec![requests]).await;
            node.runtime().sleep(Duration::from_micros(delay_us)).await;
            assert!(node.stop().await < SECOND);

            let read = (listener.counters().requests - read_before) as i64;
            assert!(listener.lending_counters().checks_lent > 0);
            for offset in 0..read {
                assert_eq!(client.read_produce_result().await, Some((NONE, offset)));
            }
            drop(listener);
            node.restart_after_power_loss().await;
            check_stored(&node, read).await;
        });
    }
}

#[test]
fn a_core_that_has_time_checks_its_batches_itself() {
    check(|node, _| async move {
        node.host.report_busy_cores(false);
        let mut client = busy_client(&node).await;
        for _ in 0..20 {
            assert_eq!(client.produce("t", 0, &large_batch("")).await.0, NONE);
        }
        assert_eq!(checks_lent(&node), 0);
    });
}

#[test]
fn a_native_connection_lends_too() {
    check(|node, topic| async move {
        let mut client = native::Client::connect(&node, 0).await;
        for offset in 0..20 {
            let batch = large_batch(&offset.to_string());
            assert_eq!(client.produce(topic.0, 0, &batch).await, (0, offset));
        }
        let (code, _) = client.produce(topic.0, 0, &unreadable_batch()).await;

        assert_eq!(ErrorCode(code), ErrorCode::INVALID_RECORD);
        assert_eq!(checks_lent(&node), 21 - WARM_UP_COUNT as u64);
        check_stored(&node, 20).await;
    });
}
