//! Topics that refuse records without a schema of their subject. The registry here is a stand-in
//! that knows the ids from 1 to 9. `tests/cli/registry/validation.rs` has the real one.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{ProducerEpoch, ProducerId, Random, TimestampMs, TopicId};
use corelog_broker::LookupService;
use corelog_cluster::MetadataImage;
use corelog_front::ClientListener;
use corelog_front::operation::{SchemaUse, SchemaVerdict};
use corelog_record::{BatchBuilder, BatchProducer, Codec, RecordHeader, SchemaKey, join_record};
use corelog_wire::kafka::{ErrorCode, FetchRequest, ProduceResponse};

use crate::fixtures::logins::SECOND;
use crate::fixtures::native;
use crate::fixtures::node::{Client, TestNode, check_on_cores, produce_request};

const NONE: ErrorCode = ErrorCode::NONE;
const INVALID: ErrorCode = ErrorCode::INVALID_RECORD;
const RETRY: ErrorCode = ErrorCode::REQUEST_TIMED_OUT;
const NOW: TimestampMs = TimestampMs(1_700_000_000_000);
const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const KEYS: (&str, &str) = ("confluent.key.schema.validation", "true");

/// The state of the stand-in registry.
#[derive(Default)]
struct FakeRegistry {
    lookup_count: Cell<usize>,
    /// How many of the next lookups it can't decide.
    undecided_count: Cell<usize>,
    delay: Cell<Duration>,
    deleted: RefCell<Vec<SchemaKey>>,
}

impl FakeRegistry {
    fn judge(&self, schema_use: &SchemaUse, is_undecided: bool) -> SchemaVerdict {
        let is_known = matches!(schema_use.schema, SchemaKey::Id(1..=9) | SchemaKey::Guid([7, ..]));
        if is_undecided {
            SchemaVerdict::Unknown
        } else if is_known && !self.deleted.borrow().contains(&schema_use.schema) {
            SchemaVerdict::Registered
        } else {
            SchemaVerdict::Unregistered
        }
    }
}

/// Runs `test` against a node of four cores with the registry, and the topic `t` that validates
/// values.
fn check(flags: &[&str], test: impl AsyncFnOnce(TestNode, Rc<FakeRegistry>, TopicId) + 'static) {
    check_on_cores(4, flags, |node, _| async move {
        let registry = Rc::new(FakeRegistry::default());
        for broker in (0..4).map(|core| node.broker(core)) {
            let (registry, rt) = (Rc::clone(&registry), broker.runtime().clone());
            broker.set_lookup_handler(LookupService::Registry, move |request| {
                let (registry, rt) = (Rc::clone(&registry), rt.clone());
                Box::pin(async move {
                    registry.lookup_count.update(|count| count + 1);
                    let is_undecided = registry.undecided_count.get() > 0;
                    registry.undecided_count.update(|count| count.saturating_sub(1));
                    rt.sleep(registry.delay.get()).await;

                    let uses: Vec<SchemaUse> = serde_json::from_slice(&request).unwrap();
                    let verdicts = uses.iter().map(|each| registry.judge(each, is_undecided));
                    Some(serde_json::to_vec(&Vec::from_iter(verdicts)).unwrap().into())
                })
            });
        }

        let report = MetadataImage::registry_start_request(node.broker(0).node());
        assert_eq!(node.broker(0).change_policy(report, 10 * SECOND).await, [Ok(())]);
        let topic = node.create_topic("t", &[VALUES]).await;
        test(node, registry, topic).await;
    });
}

/// Builds a batch whose values name these ids.
fn batch_of(codec: Codec, producer: BatchProducer, ids: &[i32]) -> BytesMut {
    let mut builder = BatchBuilder::new(codec);
    builder.producer(producer);
    for id in ids {
        builder.push(NOW, Some(b"plain"), Some(&join_record(*id, b"data")), &[]).unwrap();
    }
    builder.finish()
}

fn batch(ids: &[i32]) -> BytesMut {
    batch_of(Codec::None, BatchProducer::NONE, ids)
}

/// Builds a batch of one record, with these values in headers that name the value's schema.
fn record(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[Option<&[u8]>]) -> BytesMut {
    let headers =
        headers.iter().map(|value| RecordHeader { key: b"__value_schema_id", value: *value });
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(NOW, key, value, &Vec::from_iter(headers)).unwrap();
    builder.finish()
}

/// Sends the batches to partition 0 of `t` without waiting, and returns their outcomes.
async fn pipeline(client: &mut Client, batches: &[BytesMut]) -> Vec<(ErrorCode, i64)> {
    for batch in batches {
        client.send(9, &produce_request("t", TopicId::ZERO, 0, batch)).await;
    }

    let mut outcomes = Vec::new();
    for _ in batches {
        outcomes.push(client.read_produce_result().await.unwrap());
    }
    outcomes
}

#[test]
fn both_protocols_refuse_a_foreign_schema_in_every_codec() {
    check(&["-s", "broker.corelog.compressed.check.enable=false"], async |node, _, topic| {
        let mut client = node.client(0).await;
        let mut native = native::Client::connect(&node, 1).await;

        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            for (ids, expected) in [(&[1, 2, 1][..], NONE), (&[1, 1, 10], INVALID)] {
                let batch = batch_of(codec, BatchProducer::NONE, ids);
                assert_eq!(client.produce("t", 0, &batch).await.0, expected, "{codec:?}");
                assert_eq!(native.produce(topic.0, 0, &batch).await.0, expected.0, "{codec:?}");
            }
        }
        assert_eq!(client.produce("t", 0, &batch(&[1])).await, (NONE, 30));

        let body = client.call(9, &produce_request("t", topic, 0, &batch(&[1, 11, 2, 10]))).await;
        let response = ProduceResponse::decode(9, &body).unwrap();
        let partition = response.responses.first().unwrap().partition_responses.first().unwrap();
        let records = partition.record_errors.iter().map(|error| error.batch_index);
        assert_eq!(Vec::from_iter(records), [1, 3]);
        assert!(partition.error_message.unwrap().contains("the schema 10,"));
    });
}

#[test]
fn the_schema_is_the_one_that_a_deserializer_reads() {
    check(&[], async |node, registry, _| {
        node.create_topic("keyed", &[KEYS]).await;
        node.create_topic("free", &[]).await;
        let (known, foreign) = (join_record(1, b""), join_record(10, b""));
        let (known, foreign, text) = (Some(&known[..]), Some(&foreign[..]), Some(&b"text"[..]));
        let guid = [&[1][..], &[7; 16]].concat();

        let mut client = node.client(0).await;
        for (case, (topic, batch, expected)) in [
            ("t", record(text, known, &[]), NONE),
            ("t", record(None, text, &[]), INVALID),
            ("t", record(None, Some(b""), &[]), INVALID),
            ("t", record(None, Some(b"\0\0\0\0"), &[]), INVALID),
            ("t", record(text, None, &[foreign]), NONE),
            ("t", record(None, text, &[Some(&guid)]), NONE),
            ("t", record(None, known, &[foreign]), INVALID),
            ("t", record(None, known, &[text]), INVALID),
            ("t", record(None, text, &[foreign, known]), NONE),
            ("t", record(None, text, &[known, foreign]), INVALID),
            ("t", record(None, foreign, &[known, None]), INVALID),
            ("t", batch(&Vec::from_iter(0..1000)), INVALID),
            ("keyed", record(known, text, &[]), NONE),
            ("keyed", record(text, known, &[known]), INVALID),
            ("keyed", record(None, text, &[]), NONE),
            ("keyed", record(text, None, &[]), NONE),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(client.produce(topic, 0, &batch).await.0, expected, "case {case}");
        }

        let lookup_count = registry.lookup_count.get();
        assert_eq!(client.produce("free", 0, &record(foreign, foreign, &[])).await.0, NONE);
        assert_eq!(registry.lookup_count.get(), lookup_count);
    });
}

#[test]
fn a_schema_in_use_is_renewed_without_a_wait_until_it_is_deleted() {
    check(&[], async |node, registry, _| {
        let (rt, mut client) = (node.runtime(), node.client(0).await);
        assert_eq!(client.produce("t", 0, &batch(&[1])).await.0, NONE);
        registry.delay.set(SECOND);

        for _ in 0..600 {
            let started_at = rt.now();
            assert_eq!(client.produce("t", 0, &batch(&[1])).await.0, NONE);
            assert!(rt.now().since(started_at) < SECOND / 2);
            rt.sleep(SECOND / 10).await;
        }
        assert!(registry.lookup_count.get() < 20, "{}", registry.lookup_count.get());

        registry.deleted.borrow_mut().push(SchemaKey::Id(1));
        let deleted_at = rt.now();
        while client.produce("t", 0, &batch(&[1])).await.0 == NONE {
            assert!(rt.now().since(deleted_at) < 15 * SECOND);
            rt.sleep(SECOND / 10).await;
        }

        // A refusal is not remembered.
        registry.deleted.borrow_mut().clear();
        assert_eq!(client.produce("t", 0, &batch(&[1])).await.0, NONE);
    });
}

#[test]
fn a_hanging_registry_causes_retries_and_holds_up_no_other_client() {
    check(&[], async |node, registry, _| {
        let (rt, mut client) = (node.runtime(), node.client(0).await);
        assert_eq!(client.produce("t", 0, &batch(&[1])).await.0, NONE);
        registry.delay.set(1000 * SECOND);

        let started_at = rt.now();
        let mut waiting = node.client(0).await;
        for _ in 0..20 {
            waiting.send(9, &produce_request("t", TopicId::ZERO, 0, &batch(&[2]))).await;
        }
        assert_eq!(client.produce("t", 0, &batch(&[1])).await, (NONE, 1));
        assert!(rt.now().since(started_at) < SECOND);

        for _ in 0..20 {
            assert_eq!(waiting.read_produce_result().await.unwrap().0, RETRY);
        }
        assert!(rt.now().since(started_at) < 5 * SECOND);

        rt.sleep(30 * SECOND).await;
        assert_eq!(client.produce("t", 0, &batch(&[1])).await.0, RETRY);
    });
}

#[test]
fn no_batch_overtakes_one_that_waits_for_the_registry() {
    check(&[], async |node, registry, _| {
        let mut client = node.client(0).await;
        assert_eq!(client.produce("t", 0, &batch(&[1])).await.0, NONE);

        registry.delay.set(SECOND);
        let outcomes = pipeline(&mut client, &[batch(&[2]), batch(&[1]), batch(&[3])]).await;
        assert_eq!(outcomes, [(NONE, 1), (NONE, 2), (NONE, 3)]);
    });
}

#[test]
fn a_forgotten_producer_keeps_its_order_after_an_undecided_batch() {
    check(&["-s", "broker.producer.id.expiration.ms=60000"], async |node, registry, _| {
        let sequenced = |base_sequence, id| {
            let producer =
                BatchProducer { id: ProducerId(7), epoch: ProducerEpoch(0), base_sequence };
            batch_of(Codec::None, producer, &[id])
        };
        assert_eq!(node.client(0).await.produce("t", 0, &sequenced(0, 1)).await, (NONE, 0));
        node.runtime().sleep(1200 * SECOND).await;

        let mut client = node.client(0).await;
        assert_eq!(client.produce("t", 0, &batch(&[1])).await, (NONE, 1));
        registry.undecided_count.set(1);
        let batches = [sequenced(1, 2), sequenced(2, 1), sequenced(3, 2)];
        assert_eq!(client.produce("t", 0, &batches[0]).await.0, RETRY);
        // A quota may hold back the batches that were in flight with it.
        node.runtime().sleep(25 * SECOND).await;
        assert_eq!(pipeline(&mut client, &batches[1..]).await, [(RETRY, -1); 2]);

        assert_eq!(pipeline(&mut client, &batches).await, [(NONE, 2), (NONE, 3), (NONE, 4)]);
    });
}

#[test]
fn a_batch_that_another_core_checks_is_validated_too() {
    check(&[], async |node, _, _| {
        node.host.report_busy_cores(true);
        node.await_sample().await;
        let mut payload = vec![0; 20_000];
        Random::new(1).fill(&mut payload);
        let large = |id| {
            let mut builder = BatchBuilder::new(Codec::Zstd);
            builder.push(NOW, None, Some(&join_record(id, &payload)), &[]).unwrap();
            builder.finish()
        };

        let mut client = node.client(0).await;
        client.call(11, &FetchRequest::default()).await;
        let batches = Vec::from_iter([1, 10].repeat(20).into_iter().map(large));
        let codes = pipeline(&mut client, &batches).await.into_iter().map(|(code, _)| code);
        assert_eq!(Vec::from_iter(codes), [NONE, INVALID].repeat(20));

        let counters = node.per_core(ClientListener::lending_counters);
        assert!(counters.iter().map(|core| core.checks_lent).sum::<u64>() > 2);
    });
}
