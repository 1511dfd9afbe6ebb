//! The cost of a record on 1, 8 and 32 cores: messages between cores, bytes read, and flushes.

use std::time::Duration;

use corelog_base::id_map_lookups;

use crate::fixtures::consumer::{Consumer, Listing};
use crate::fixtures::node::{TailCache, TestNode, batch, check_with_cache, produce_request};

const CORE_COUNTS: [u16; 3] = [1, 8, 32];
const LISTINGS: [Listing; 2] = [Listing::Full, Listing::Session];
const SECOND: Duration = Duration::from_secs(1);

/// The totals of all cores of a node.
#[derive(Clone, Copy, Debug)]
struct Cost {
    messages: f64,
    read_bytes: f64,
    flushes: f64,
}

impl Cost {
    fn of(node: &TestNode) -> Self {
        let stats: Vec<_> = node.brokers().iter().map(|core| core.stats()).collect();
        let sum = |count: fn(&corelog_broker::BrokerStats) -> u64| {
            stats.iter().map(count).sum::<u64>() as f64
        };
        Self {
            messages: sum(|stats| stats.mesh_messages),
            read_bytes: sum(|stats| stats.shard.fetched_bytes),
            flushes: sum(|stats| stats.log.frames_written),
        }
    }

    /// Returns what the node has spent since `self`, divided by `count`.
    fn since_per(self, node: &TestNode, count: u32) -> Self {
        let now = Self::of(node);
        let count = f64::from(count);
        Self {
            messages: (now.messages - self.messages) / count,
            read_bytes: (now.read_bytes - self.read_bytes) / count,
            flushes: (now.flushes - self.flushes) / count,
        }
    }
}

/// A produce takes a request and a reply. Its consumer takes a notice, which carries the record.
#[test]
fn a_record_for_a_waiting_consumer_costs_the_same_on_any_number_of_cores() {
    const RECORDS: u32 = 200;

    for cores in CORE_COUNTS {
        check_with_cache(cores, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", 64, &[]).await;
            let mut producer = node.any_client().await;
            let record = batch(&["record"]);

            for listing in LISTINGS {
                let mut consumer = Consumer::new(node.any_client().await, topic, 64, listing);
                consumer.read_to_end().await;

                let before = Cost::of(&node);
                for turn in 0..RECORDS {
                    consumer.send().await;
                    producer.produce("t", (turn * 7 % 64) as i32, &record).await;
                    assert_eq!(consumer.receive().await.record_count, 1);
                }
                let cost = before.since_per(&node, RECORDS);

                let case = format!("{cores} cores, {listing:?}: {cost:?}");
                assert!(cost.messages <= 3.7, "{case}");
                assert!(cost.read_bytes <= record.len() as f64, "{case}");
                // A core that stays idle after a frame also writes that frame's seal.
                assert!(cost.flushes <= 2.0, "{case}");
            }
        });
    }
}

#[test]
fn pipelined_records_share_their_flushes() {
    const IN_FLIGHT: u32 = 128;
    const ROUNDS: u32 = 20;

    // Each core flushes a few times per round, whatever the others do.
    for (cores, flushes_max) in CORE_COUNTS.into_iter().zip([0.04, 0.25, 0.75]) {
        check_with_cache(cores, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", 64, &[]).await;
            let mut producer = node.any_client().await;
            let record = batch(&["record"]);

            let before = Cost::of(&node);
            for _ in 0..ROUNDS {
                for turn in 0..IN_FLIGHT {
                    let request = produce_request("t", topic, (turn % 64) as i32, &record);
                    producer.send(9, &request).await;
                }
                for _ in 0..IN_FLIGHT {
                    producer.read_frame().await.unwrap();
                }
            }
            let cost = before.since_per(&node, ROUNDS * IN_FLIGHT);

            assert!(cost.flushes <= flushes_max, "{cores} cores: {cost:?}");
            assert!(cost.messages <= 2.1, "{cores} cores: {cost:?}");
        });
    }
}

#[test]
fn a_fetch_that_finds_nothing_wakes_no_other_core() {
    const FETCHES: u32 = 100;

    for cores in CORE_COUNTS {
        check_with_cache(cores, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", 64, &[]).await;
            for listing in LISTINGS {
                let mut consumer = Consumer::new(node.any_client().await, topic, 64, listing);
                consumer.read_to_end().await;
                consumer.wait_ms = 1;

                let before = Cost::of(&node);
                for _ in 0..FETCHES {
                    assert_eq!(consumer.poll().await.record_count, 0);
                }
                let cost = before.since_per(&node, FETCHES);

                assert!(cost.messages <= 0.5, "{cores} cores, {listing:?}: {cost:?}");
            }
        });
    }
}

/// Such a consumer gets a notice for each batch, and reads each core once.
#[test]
fn a_consumer_with_a_minimum_size_reads_each_batch_once() {
    const FETCHES: u32 = 5;
    const BATCHES: u32 = 40;

    for cores in CORE_COUNTS {
        check_with_cache(cores, TailCache::On, move |node| async move {
            let topic = node.create_topic_with_partitions("t", 64, &[]).await;
            let mut producer = node.any_client().await;
            let records = batch(&[&"x".repeat(4000)]);
            let mut consumer = Consumer::new(node.any_client().await, topic, 64, Listing::Full);
            consumer.bytes_min = (BATCHES as usize * records.len()) as i32;
            consumer.read_to_end().await;
            consumer.wait_ms = 60_000;

            let before = Cost::of(&node);
            for _ in 0..FETCHES {
                consumer.send().await;
                for turn in 0..BATCHES {
                    let partition = (turn * 7 % 16) as i32;
                    producer.produce("t", partition, &records).await;
                }
                assert_eq!(consumer.receive().await.record_count, BATCHES as usize);
            }
            let cost = before.since_per(&node, FETCHES * BATCHES);

            assert!(cost.messages <= 6.0, "{cores} cores: {cost:?}");
            assert!(cost.read_bytes <= records.len() as f64, "{cores} cores: {cost:?}");
        });
    }
}

#[test]
fn a_lagging_consumer_makes_the_cores_read_about_what_it_gets() {
    const PARTITIONS: i32 = 64;
    const BATCHES: i32 = 32;

    let cases = CORE_COUNTS.map(|cores| [(cores, TailCache::On), (cores, TailCache::Off)]);
    for (cores, cache) in cases.concat() {
        check_with_cache(cores, cache, move |node| async move {
            let topic = node.create_topic_with_partitions("t", PARTITIONS, &[]).await;
            let mut producer = node.any_client().await;
            let records = batch(&[&"x".repeat(8000)]);
            for turn in 0..PARTITIONS * BATCHES {
                producer.produce("t", turn % PARTITIONS, &records).await;
            }
            node.runtime().sleep(2 * SECOND).await;

            for listing in LISTINGS {
                let client = node.any_client().await;
                let mut consumer = Consumer::new(client, topic, PARTITIONS, listing);
                consumer.bytes_max = 512 << 10;
                consumer.partition_bytes_max = 64 << 10;

                let before = Cost::of(&node);
                let fetch_count = consumer.read_to_end().await;
                let per_batch = before.since_per(&node, (PARTITIONS * BATCHES) as u32);
                let per_fetch = before.since_per(&node, fetch_count);

                let case = format!("{cores} cores, {listing:?}, cache {cache:?}: {per_batch:?}");
                assert_eq!(consumer.offsets, [i64::from(BATCHES); PARTITIONS as usize]);
                assert!(per_batch.read_bytes <= 1.2 * records.len() as f64, "{case}");
                // The responses are nearly full: 32 would hold all batches.
                assert!(fetch_count <= 40, "{case}: {fetch_count} fetches");
                assert!(per_fetch.messages <= 2.5 * f64::from(cores), "{case}");
            }

            let disk_reads: u64 =
                node.brokers().into_iter().map(|core| core.stats().log.disk_reads).sum();
            assert_eq!(disk_reads > 0, cache == TailCache::Off);
        });
    }
}

/// Lookups by id stand for the work of the connection's own core, which sends no message for it.
#[test]
fn a_session_costs_no_more_for_its_unchanged_partitions() {
    const RECORDS: u64 = 100;

    check_with_cache(8, TailCache::On, |node| async move {
        let topic = node.create_topic_with_partitions("t", 150, &[]).await;
        let mut producer = node.any_client().await;
        let mut lookups = Vec::new();

        for partitions in [1, 150] {
            let client = node.any_client().await;
            let mut consumer = Consumer::new(client, topic, partitions, Listing::Session);
            consumer.read_to_end().await;
            consumer.poll().await;

            let before = id_map_lookups();
            for _ in 0..RECORDS {
                consumer.send().await;
                producer.produce("t", 0, &batch(&["record"])).await;
                assert_eq!(consumer.receive().await.record_count, 1);
            }
            lookups.push((id_map_lookups() - before) / RECORDS);
            consumer.client.close();
        }

        assert!(2 * lookups[1] <= 3 * lookups[0], "{lookups:?}");
    });
}
