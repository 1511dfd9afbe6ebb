//! What a consumer learns of changes while its fetches skip the partitions that it watches.

use std::time::Duration;

use corelog_base::{CoreId, PartitionIndex, Random, TopicId};
use corelog_broker::PartitionKey;
use corelog_wire::kafka::{DeleteTopicState, DeleteTopicsRequest, ErrorCode};

use crate::fixtures::consumer::{Consumer, Listing, Polled};
use crate::fixtures::node::{
    Client, TailCache, TestNode, batch, check, check_with_cache, check_with_memory, produce_request,
};
use crate::fixtures::trio;

const SECOND: Duration = Duration::from_secs(1);
const CORES: u16 = 8;
const PARTITIONS: i32 = 16;
const LISTINGS: [Listing; 2] = [Listing::Full, Listing::Session];

/// Returns a consumer whose next fetch skips all partitions, and waits for a minute.
async fn watching(node: &TestNode, topic: TopicId, count: i32, listing: Listing) -> Consumer {
    let mut consumer = Consumer::new(node.any_client().await, topic, count, listing);
    consumer.read_to_end().await;
    consumer.poll().await;
    consumer.wait_ms = 60_000;
    consumer
}

fn watch_count(node: &TestNode) -> usize {
    node.brokers().iter().map(|core| core.watch_count()).sum()
}

/// Makes `change` between two fetches, and on another node during a wait. `expect` gets the
/// response, which must come at once. Partition 3 has two records, which the consumer has read.
fn check_change(change: impl AsyncFn(&TestNode) + Copy + 'static, expect: fn(Polled)) {
    for (listing, is_waiting) in LISTINGS.map(|each| [(each, false), (each, true)]).concat() {
        check_with_cache(CORES, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut producer = node.any_client().await;
            producer.produce("t", 3, &batch(&["a", "b"])).await;
            let mut consumer = watching(&node, topic, PARTITIONS, listing).await;

            if is_waiting {
                consumer.send().await;
                node.runtime().sleep(SECOND).await;
            }
            change(&node).await;
            let changed_at = node.runtime().now();
            if !is_waiting {
                consumer.send().await;
            }

            expect(consumer.receive().await);
            let waited = node.runtime().now().since(changed_at);
            assert!(waited < SECOND, "{listing:?}, {is_waiting}: {waited:?}");
        });
    }
}

#[test]
fn a_record_is_delivered() {
    check_change(
        async |node| _ = node.any_client().await.produce("t", 9, &batch(&["new"])).await,
        |polled| assert_eq!(polled.served, [9]),
    );
}

#[test]
fn a_trim_is_reported_although_its_partition_gets_no_record() {
    check_change(
        async |node| {
            let mut client = node.any_client().await;
            assert_eq!(client.trim("t", 3, 2).await, (ErrorCode::NONE, 2));
            client.produce("t", 9, &batch(&["new"])).await;
        },
        |polled| assert!(polled.ranges.contains(&(3, 2, 2)), "{polled:?}"),
    );
}

#[test]
fn a_deleted_topic_is_reported() {
    check_change(
        async |node| {
            let topic = DeleteTopicState { name: Some("t"), topic_id: TopicId::ZERO };
            let request = DeleteTopicsRequest {
                topics: vec![topic].into(),
                timeout_ms: 5000,
                ..Default::default()
            };
            node.any_client().await.call(6, &request).await;
        },
        |polled| assert!(!polled.errors.is_empty(), "{polled:?}"),
    );
}

#[test]
fn a_trim_beyond_a_consumer_that_waits_for_more_bytes_ends_its_wait() {
    for listing in LISTINGS {
        check_with_cache(CORES, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut consumer = watching(&node, topic, PARTITIONS, listing).await;
            let mut client = node.any_client().await;
            consumer.bytes_min = 1 << 20;
            consumer.send().await;
            client.produce("t", 3, &batch(&["a", "b"])).await;
            node.runtime().sleep(SECOND).await;

            let trimmed_at = node.runtime().now();
            client.trim("t", 3, 2).await;

            let errors = consumer.receive().await.errors;
            assert_eq!(errors, [(3, ErrorCode::OFFSET_OUT_OF_RANGE)]);
            assert!(node.runtime().now().since(trimmed_at) < SECOND);
        });
    }
}

#[test]
fn a_leader_that_has_stepped_down_between_two_fetches_is_reported() {
    for listing in LISTINGS {
        trio::check(async move |trio| {
            let topic = trio.create_topic("t", &[0, 1, 2]).await;
            let mut consumer = Consumer::new(trio.client(0).await, topic, 1, listing);
            consumer.read_to_end().await;
            consumer.poll().await;

            trio.cut_off(0);
            trio.rt.sleep(10 * SECOND).await;

            let errors = consumer.poll().await.errors;
            assert_eq!(errors, [(0, ErrorCode::NOT_LEADER_OR_FOLLOWER)]);
        });
    }
}

#[test]
fn another_epoch_or_an_earlier_offset_is_not_skipped() {
    for listing in LISTINGS {
        check_with_cache(CORES, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut producer = node.any_client().await;
            producer.produce("t", 3, &batch(&["a", "b"])).await;
            let mut consumer = watching(&node, topic, PARTITIONS, listing).await;

            consumer.offsets[3] = 0;
            assert_eq!(consumer.poll().await.served, [3]);

            consumer.leader_epoch = 99;
            assert_eq!(consumer.poll().await.errors.len(), PARTITIONS as usize);
        });
    }
}

#[test]
fn a_fetch_that_does_not_wait_reads_from_every_core() {
    for (listing, limits) in LISTINGS.map(|each| [(each, (0, 1)), (each, (500, 0))]).concat() {
        check_with_cache(CORES, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut consumer = watching(&node, topic, PARTITIONS, listing).await;
            let brokers = node.brokers();
            let messages = || brokers.iter().map(|core| core.stats().mesh_messages);
            let before: Vec<u64> = messages().collect();

            (consumer.wait_ms, consumer.bytes_min) = limits;
            consumer.poll().await;

            assert!(messages().zip(before).all(|(now, before)| now > before));
        });
    }
}

/// Returns the number of messages that the node's cores have sent to each other.
fn message_count(node: &TestNode) -> u64 {
    node.brokers().iter().map(|core| core.stats().mesh_messages).sum()
}

/// Writes one record of `bytes` to each partition, and returns the messages between cores.
async fn produce_to_all(node: &TestNode, producer: &mut Client, bytes: usize) -> u64 {
    let before = message_count(node);
    for partition in 0..PARTITIONS {
        producer.produce("t", partition, &batch(&[&"x".repeat(bytes)])).await;
    }
    message_count(node) - before
}

#[test]
fn a_consumer_that_has_stopped_gets_few_notices_and_later_all_records() {
    const ROUNDS: i64 = 40;

    for listing in LISTINGS {
        check_with_cache(CORES, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut producer = node.any_client().await;
            produce_to_all(&node, &mut producer, 1).await;
            let without_consumer = produce_to_all(&node, &mut producer, 1).await;
            let mut consumer = watching(&node, topic, PARTITIONS, listing).await;

            let mut messages = 0;
            for _ in 2..ROUNDS {
                messages = produce_to_all(&node, &mut producer, 1).await;
            }
            assert_eq!((messages, watch_count(&node)), (without_consumer, 0));

            // The consumer checks that the offsets have no gap.
            consumer.poll().await;
            assert_eq!(consumer.offsets, [ROUNDS; PARTITIONS as usize]);
        });
    }
}

#[test]
fn few_records_are_in_transit_to_a_stalled_core() {
    check(|node| async move {
        let topic = node.create_topic_with_partitions("t", 32, &[]).await;
        let owner = |index| {
            node.broker(1).local_owner(PartitionKey { topic, partition: PartitionIndex(index) })
        };
        let on_core_1 = Vec::from_iter((0..32).filter(|index| owner(*index) == Some(CoreId(1))));

        let mut producer = node.client(1).await;
        let mut consumer = Consumer::new(node.client(0).await, topic, 32, Listing::Session);
        consumer.read_to_end().await;
        consumer.poll().await;

        node.pause_core(0, 2 * SECOND);
        let before = node.broker(1).stats().mesh_messages;
        for partition in on_core_1.repeat(16) {
            producer.produce("t", partition, &batch(&["a"])).await;
        }

        // After the notices with records, each watch ends with one that has none.
        let messages = node.broker(1).stats().mesh_messages - before;
        assert!((64..=64 + on_core_1.len() as u64 + 8).contains(&messages), "{messages}");

        node.runtime().sleep(2 * SECOND).await;
        consumer.read_to_end().await;
        assert!(on_core_1.iter().all(|index| consumer.offsets[*index as usize] == 16));
    });
}

/// Each request has a batch for every partition, so several notices meet one waiting fetch. Their
/// sizes lie around the limits of the consumer, and of a response without a reservation.
#[test]
fn records_that_come_with_notices_keep_to_the_limits_of_the_fetch() {
    let limits = [(1 << 20, 1 << 20), (5000, 1 << 20), (1 << 20, 2000), (1, 1)];
    for (bytes_max, partition_bytes_max) in limits {
        check_with_cache(CORES, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut consumer = watching(&node, topic, PARTITIONS, Listing::Session).await;
            (consumer.bytes_max, consumer.partition_bytes_max) = (bytes_max, partition_bytes_max);
            let mut producer = node.any_client().await;

            for (round, bytes) in (1..).zip([10, 1500, 3000, 30_000, 70_000, 1500, 10]) {
                let records = batch(&[&"x".repeat(bytes)]);
                consumer.send().await;
                node.runtime().sleep(SECOND).await;
                for partition in 0..PARTITIONS {
                    producer.send(9, &produce_request("t", topic, partition, &records)).await;
                }

                let size = records.len() as i32;
                let batches_max =
                    if size > partition_bytes_max { 1 } else { (bytes_max / size).max(1) };
                let mut polled = consumer.receive().await;
                while consumer.offsets != [round; PARTITIONS as usize] {
                    assert!(
                        (1..=batches_max as usize).contains(&polled.record_count),
                        "{polled:?}"
                    );
                    polled = consumer.poll().await;
                }
                for _ in 0..PARTITIONS {
                    producer.read_frame().await.unwrap();
                }
            }
            assert_eq!(node.taken_pool_bytes(), 0);
        });
    }
}

/// A session with a rack lists all its partitions for each fetch, so its own order counts.
#[test]
fn no_partition_starves_behind_others_that_fill_every_response() {
    let cases = [(Listing::Full, ""), (Listing::Session, ""), (Listing::Session, "a")];
    for (listing, rack) in cases {
        check_with_cache(CORES, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut producer = node.any_client().await;
            // One partition's batch exceeds all limits. Those before it lag.
            let (small, large) = (batch(&[&"x".repeat(800)]), batch(&[&"x".repeat(9000)]));
            producer.produce("t", PARTITIONS - 2, &large).await;
            for turn in 0..60 * (PARTITIONS - 2) {
                producer.produce("t", turn % (PARTITIONS - 2), &small).await;
            }

            let mut consumer = Consumer::new(node.any_client().await, topic, PARTITIONS, listing);
            (consumer.bytes_max, consumer.partition_bytes_max) = (2000, 2000);
            consumer.rack = rack;
            for _ in 0..=PARTITIONS {
                // The last partition always has a record that fits into the rest of a response.
                producer.produce("t", PARTITIONS - 1, &batch(&["a"])).await;
                consumer.poll().await;
            }

            let offsets = &consumer.offsets;
            let case = format!("{listing:?} {rack}: {offsets:?}");
            assert!(offsets.iter().all(|offset| *offset > 0), "{case}");
        });
    }
}

#[test]
fn watches_end_with_their_connection_or_their_place_in_the_request() {
    for listing in LISTINGS {
        check_with_cache(CORES, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut consumer = watching(&node, topic, PARTITIONS, listing).await;
            assert_eq!(watch_count(&node), PARTITIONS as usize);

            consumer.paused = vec![2, 5, 11];
            consumer.send().await;
            node.runtime().sleep(SECOND).await;
            assert_eq!(watch_count(&node), PARTITIONS as usize - 3);

            consumer.client.close();
            node.runtime().sleep(SECOND / 100).await;
            assert_eq!(watch_count(&node), 0);
        });
    }
}

/// A core's pool for subscriptions has 128 KiB here. Half of it holds the watches of 170
/// partitions, and so does a connection's own memory.
#[test]
fn watches_beyond_the_memory_last_for_one_fetch() {
    check_with_memory(8 << 20, |node| async move {
        let topic = node.create_topic_with_partitions("t", 400, &[]).await;
        let free_bytes = || {
            let free = |core| node.kafka_listener(core).free_stream_bytes();
            free(0) + free(1)
        };
        let pool_bytes = free_bytes();

        for (count, is_kept, is_pooled) in
            [(170, true, false), (300, true, true), (400, false, false)]
        {
            let mut consumer = watching(&node, topic, count, Listing::Session).await;
            node.runtime().sleep(SECOND / 100).await;
            assert_eq!(watch_count(&node), if is_kept { count as usize } else { 0 });
            assert_eq!(free_bytes() < pool_bytes, is_pooled);

            consumer.send().await;
            node.runtime().sleep(SECOND).await;
            node.client(0).await.produce("t", 7, &batch(&["a"])).await;
            assert_eq!(consumer.receive().await.served, [7]);

            consumer.client.close();
            node.runtime().sleep(SECOND / 100).await;
            assert_eq!((watch_count(&node), free_bytes()), (0, pool_bytes));
        }
    });
}

#[test]
fn a_consumer_that_has_given_up_most_partitions_returns_their_memory() {
    check_with_memory(8 << 20, |node| async move {
        let topic = node.create_topic_with_partitions("t", 300, &[]).await;
        let free_bytes = || [0, 1].map(|core| node.kafka_listener(core).free_stream_bytes());
        let pool_bytes = free_bytes();
        let mut consumer = watching(&node, topic, 300, Listing::Session).await;
        assert_ne!(free_bytes(), pool_bytes);

        consumer.paused = (10..300).collect();
        consumer.poll().await;
        consumer.poll().await;

        assert_eq!((watch_count(&node), free_bytes()), (10, pool_bytes));
    });
}

/// The simulator's channels between cores hold one batch of messages, so notices often find them
/// full. Seeks, pauses and limits are random.
#[test]
fn no_consumer_waits_while_enough_records_are_acknowledged() {
    const CONSUMERS: usize = 6;
    const WAIT_MS: i32 = 3000;

    for cache in [TailCache::On, TailCache::Off] {
        check_with_cache(CORES, cache, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut producer = node.any_client().await;
            let mut random = Random::new(7);
            let mut consumers = Vec::new();
            for listing in LISTINGS.repeat(CONSUMERS / 2) {
                consumers.push(watching(&node, topic, PARTITIONS, listing).await);
            }
            // The sizes of each partition's batches, which have one record each.
            let mut sizes = vec![Vec::new(); PARTITIONS as usize];

            for turn in 0..150 {
                let early_count = random.below(CONSUMERS as u64 + 1) as usize;
                for consumer in &mut consumers {
                    consumer.wait_ms = WAIT_MS;
                    change_at_random(consumer, &mut random);
                }
                for consumer in &mut consumers[..early_count] {
                    consumer.send().await;
                }
                for _ in 0..random.below(12) {
                    let partition = random.below(PARTITIONS as u64) as usize;
                    let length = 1 << random.below(13);
                    let records = batch(&[&"x".repeat(length)]);
                    producer.produce("t", partition as i32, &records).await;
                    sizes[partition].push(records.len());
                }
                for consumer in &mut consumers[early_count..] {
                    consumer.send().await;
                }

                // First the consumers that must not wait, so that the others don't delay them.
                let has_enough = |consumer: &Consumer| {
                    unread_bytes(consumer, &sizes) >= consumer.bytes_min as usize
                };
                let (ready, waiting): (Vec<_>, Vec<_>) =
                    consumers.iter_mut().partition(|each| has_enough(each));
                let began = node.runtime().now();
                for consumer in ready {
                    assert!(consumer.receive().await.record_count > 0, "turn {turn}");
                    assert!(node.runtime().now().since(began) < SECOND, "turn {turn}");
                }
                for consumer in waiting {
                    let has_unread = unread_bytes(consumer, &sizes) > 0;
                    let record_count = consumer.receive().await.record_count;
                    assert_eq!(record_count > 0, has_unread, "turn {turn}");
                }
            }
        });
    }
}

/// Changes a consumer's limits, pauses a partition, or goes back by a few records.
fn change_at_random(consumer: &mut Consumer, random: &mut Random) {
    let partition = random.below(PARTITIONS as u64) as usize;
    match random.below(8) {
        0 => consumer.bytes_min = 1,
        1 => consumer.bytes_min = 1 << random.below(15),
        2 => consumer.bytes_max = 1 << (10 + random.below(12)),
        3 => consumer.paused = vec![partition as i32],
        4 => consumer.offsets[partition] = (consumer.offsets[partition] - 3).max(0),
        5 => consumer.isolation_level ^= 1,
        _ => {}
    }
}

/// Returns the size of the batches that a consumer's request asks for.
fn unread_bytes(consumer: &Consumer, sizes: &[Vec<usize>]) -> usize {
    let requested = (0..PARTITIONS).filter(|partition| !consumer.paused.contains(partition));
    let unread = requested.flat_map(|partition| {
        let offset = consumer.offsets[partition as usize];
        &sizes[partition as usize][offset as usize..]
    });
    unread.sum()
}
