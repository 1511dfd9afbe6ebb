//! Fetches from the bucket: their speed, and what they return when the bucket or the disk is slow.

use std::time::Duration;

use corelog_base::Offset;
use corelog_broker::{Error, Isolation, RecordLocation};
use corelog_rt::Task;
use corelog_simkafka::BucketOperation::{GetRange, GetSuffix};
use corelog_tier::ByteRange;
use corelog_workload::cluster::tiered::{
    TieredCluster, TieredOptions, TieredTopic, delivered_records, run_tiered,
};

const LATENCY: Duration = Duration::from_millis(50);

/// Creates a topic whose first `count` records are only in the bucket.
pub(super) async fn topic_in_bucket(
    cluster: &TieredCluster,
    name: &'static str,
    count: usize,
) -> TieredTopic {
    let topic = cluster.create_topic(name, &[]).await;
    let end = topic.produce(count).await;
    topic.produce_until_dropped(end).await;
    topic
}

/// Fetches until there are batches or an error, and returns the offset after the batches.
async fn first_outcome(
    cluster: &TieredCluster,
    topic: &TieredTopic,
    offset: Offset,
) -> Result<Offset, Error> {
    let attempt = async || {
        let outcome = topic.fetch(offset, Isolation::Committed).await;
        outcome.map(|fetched| fetched.next_offset()).transpose().ok_or("no batch")
    };
    cluster.retry(attempt).await
}

#[test]
fn the_first_old_record_takes_two_requests_and_one_per_level_of_index() {
    let mut options = TieredOptions::new(1);
    // Each object has one batch.
    options.tier.object_bytes_max = 1 << 10;

    run_tiered(1, options, async |cluster| {
        let topic = topic_in_bucket(cluster, "orders", 256 + 16 + 2).await;
        cluster.bucket.faults(|faults| faults.latency = LATENCY);
        let state = topic.state().unwrap();

        for level in 0..=2 {
            let row = state.rows().iter().find(|row| row.level == level).unwrap();
            let started = cluster.rt.now();
            let fetched = topic.fetch(row.start, Isolation::Committed).await.unwrap();
            let time = cluster.rt.now().since(started);

            println!("the first record below {level} levels of index: {time:?}");
            assert_eq!(fetched.next_offset(), Some(row.start.plus(1)));
            assert_eq!(time.as_millis() / LATENCY.as_millis(), u128::from(level) + 2);
        }
    });
}

#[test]
fn read_ahead_crosses_objects_and_readers_share_it() {
    let mut options = TieredOptions::new(1);
    // An object has 16 batches in four ranges.
    options.tier.object_bytes_max = 9600;

    run_tiered(2, options, async |cluster| {
        let topic = topic_in_bucket(cluster, "orders", 320).await;
        cluster.bucket.faults(|faults| faults.latency = LATENCY);

        let started = cluster.rt.now();
        corelog_rt::join_all((0..3).map(|_| topic.verify_from(Offset(0)))).await;
        let round_trips = cluster.rt.now().since(started).as_millis() / LATENCY.as_millis();
        let downloads = cluster.bucket.count(GetRange);

        println!("{downloads} ranges in the time of {round_trips} requests");
        assert!((80..90).contains(&downloads), "{downloads} downloads");
        // One after the other, the ranges and the footers would take 100.
        assert!(round_trips <= 28, "{round_trips} round trips");
    });
}

#[test]
fn readers_progress_if_the_bucket_is_slower_than_their_wait() {
    run_tiered(3, TieredOptions::new(1), async |cluster| {
        let topic = topic_in_bucket(cluster, "orders", 20).await;
        cluster.bucket.faults(|faults| faults.latency = Duration::from_secs(2));
        let fetched = topic.fetch(Offset(0), Isolation::Committed).await.unwrap();
        assert!(fetched.is_downloading() && fetched.batches.is_empty());
        assert_eq!(fetched.log_start, Offset(0));

        // The download delays no other part of a fetch.
        let newest = topic.produce(1).await.plus(-1);
        let mut request = topic.fetch_request(Offset(0), Isolation::Committed);
        request.parts.extend(topic.fetch_request(newest, Isolation::Committed).parts);
        let started = cluster.rt.now();
        let outcomes = cluster.call(0, async |broker| broker.fetch(request).await).await.unwrap();
        let ends = Vec::from_iter(outcomes.iter().flatten().map(|part| part.next_offset()));
        assert_eq!(ends, [None, Some(newest.plus(1))]);
        assert!(cluster.rt.now().since(started) < LATENCY);

        topic.verify_from(Offset(0)).await;
        assert!(cluster.bucket.count(GetRange) <= newest.0 as usize);
    });
}

#[test]
fn many_readers_take_turns_in_a_small_cache() {
    let mut options = TieredOptions::new(1);
    // The cache holds six batches, and a range has one.
    options.tier.memory_bytes = 8 << 10;

    run_tiered(4, options, async |cluster| {
        let topic = &topic_in_bucket(cluster, "orders", 200).await;
        cluster.bucket.faults(|faults| faults.latency = LATENCY);

        let hold = cluster.bucket.hold(|request| request.operation == GetRange);
        let started = cluster.rt.now();
        let readers = Vec::from_iter((0..20).map(|index| {
            let topic = topic.clone();
            let offsets = Offset(10 * index)..Offset(10 * index + 10);
            Task::spawn(&cluster.rt, async move |_| topic.read(offsets).await)
        }));

        cluster.sleep_ms(1000).await;
        // A probe reads one byte, and takes no room in the cache.
        let mut held = hold.held();
        held.retain(|request| request.range != Some(ByteRange::Positions(0..1)));
        assert_eq!(held.len(), 6);

        drop(hold);
        let mut records = Vec::new();
        for reader in readers {
            records.extend(reader.await);
        }

        assert_eq!(records, Vec::from_iter(topic.committed_records().into_iter().take(200)));
        let downloads = cluster.bucket.count(GetRange);
        assert!(downloads <= 210, "{downloads} downloads");
        assert!(cluster.rt.now().since(started) < Duration::from_secs(15));
    });
}

#[test]
fn a_fetch_that_local_retention_overtakes_delivers_no_aborted_record() {
    run_tiered(5, TieredOptions::new(1), async |cluster| {
        let topic = cluster.create_topic("orders", &[("local.retention.ms", "-2")]).await;
        let producer = topic.begin_transaction(5).await;
        topic.abort_transaction(producer).await;
        let end = topic.produce(10).await;
        topic.wait_until_uploaded(end).await;
        // The restart empties the block cache.
        cluster.stop(0).await;
        cluster.start(0);
        cluster.wait_until_healthy().await;
        cluster.sleep_ms(2000).await;

        // Only the fetch's first disk operation is slow. It must outlast a round of retention.
        let set_slowness = |factor| cluster.node(0).host.disk(|disk| disk.faults.slowness = factor);
        set_slowness(1_000_000);
        let mut request = topic.fetch_request(Offset(0), Isolation::Committed);
        request.wait_max = Duration::from_secs(300);
        let broker = cluster.node(0).brokers().remove(0);
        let rt = broker.runtime().clone();
        let fetch = corelog_simkafka::run_on_core(&rt, async move { broker.fetch(request).await });
        let fetch = Task::spawn(&cluster.rt, async |_| fetch.await);
        cluster.sleep_ms(2).await;
        set_slowness(1);
        assert_eq!(topic.offsets().await.local_start, Offset(0));
        topic.alter(&[("local.retention.ms", "1")]).await;
        topic.produce_until_dropped(end).await;

        let fetched = fetch.await.unwrap().remove(0).unwrap();
        assert_eq!(fetched.location, RecordLocation::Bucket, "not overtaken");
        assert!(fetched.next_offset().is_some());
        assert_eq!(delivered_records(&fetched).range(..Offset(5)).count(), 0);
        topic.verify_from(Offset(0)).await;
    });
}

#[test]
fn an_outage_is_retriable_and_a_single_failure_reaches_no_reader() {
    run_tiered(6, TieredOptions::new(1), async |cluster| {
        let topic = topic_in_bucket(cluster, "orders", 20).await;
        // The outage lies between two rounds of probes, because a fetch would share a probe's read.
        cluster.sleep_ms(600).await;
        cluster.bucket.faults(|faults| faults.is_away = true);
        let outcome = first_outcome(cluster, &topic, Offset(0)).await;
        assert_eq!(outcome, Err(Error::OffsetNotAvailable));

        cluster.sleep_ms(100).await;
        let requests = cluster.bucket.count(GetSuffix);
        let reader = topic.clone();
        let fetch = async move { reader.fetch(Offset(0), Isolation::Committed).await };
        let fetch = Task::spawn(&cluster.rt, async |_| fetch.await);
        cluster.sleep_ms(20).await;
        assert!(cluster.bucket.count(GetSuffix) > requests);
        cluster.bucket.heal();
        assert_eq!(fetch.await.unwrap().next_offset(), Some(Offset(1)));
    });
}

#[test]
fn lost_objects_fail_exactly_their_offsets_until_they_are_back() {
    let mut options = TieredOptions::new(1);
    // An object has eight blocks of one batch, and a range has two.
    options.tier.object_bytes_max = 4800;

    run_tiered(7, options, async |cluster| {
        let topic = topic_in_bucket(cluster, "orders", 170).await;
        let state = topic.state().unwrap();
        let [index, _, missing, corrupt, ..] = *state.rows() else {
            panic!("too few rows: {state:?}")
        };
        assert!(index.is_index());

        let keys = [index, missing, corrupt].map(|row| topic.prefix().key(row.name));
        let contents = keys.each_ref().map(|key| cluster.bucket.object(key).unwrap());
        cluster.bucket.lose(&keys[0]);
        cluster.bucket.lose(&keys[1]);
        // This is the third batch, which is the second block of a sequential download.
        cluster.bucket.corrupt(&keys[2], 1500);

        for offset in (index.end.0 - 2..170).map(Offset) {
            let is_lost = offset < index.end
                || (missing.start..missing.end).contains(&offset)
                || offset == corrupt.start.plus(2);
            match first_outcome(cluster, &topic, offset).await {
                Ok(_) if !is_lost => {}
                Err(Error::Storage(reason)) if is_lost => {
                    assert!(keys.iter().any(|key| reason.contains(key)), "{reason}");
                }
                outcome => panic!("offset {offset}: {outcome:?}"),
            }
        }

        let is_loss_reported = async || {
            cluster.rt.sleep(2 * cluster.options.tier.owner_interval()).await;
            let health = cluster.terminal().health().await.unwrap();
            health.problems.iter().any(|problem| problem.kind == "tier_object_lost")
        };

        for (key, content) in keys.iter().zip(contents) {
            assert!(is_loss_reported().await, "{key} is still lost");
            cluster.bucket.store(key, content);
        }

        assert!(!is_loss_reported().await, "all objects are back");
        topic.verify_from(Offset(0)).await;
    });
}
