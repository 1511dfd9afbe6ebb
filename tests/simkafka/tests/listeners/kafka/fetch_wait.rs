//! Polls that wait: until when, and what they hold meanwhile.

use std::time::Duration;

use corelog_base::TopicId;
use corelog_fuzz::held_bytes;
use corelog_wire::kafka::{ErrorCode, FetchPartition, FetchRequest, FetchResponse};

use super::fetch::{filled, partition, request, told};
use crate::fixtures::node::{TestNode, batch, check, check_on_cores, check_on_disk};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn waits_for_enough_bytes_or_for_the_time() {
    check(|node| async move {
        let id = filled(&node, "t").await;
        let mut reader = node.client(0).await;
        let mut writer = node.client(1).await;

        let mut poll = request("t", id, vec![partition(0, 6), partition(1, 0), partition(2, 0)]);
        let started = node.runtime().now();
        let body = reader.call(13, &poll).await;
        let waited = node.runtime().now().since(started);
        assert!(waited >= SECOND / 2 && waited < SECOND, "{waited:?}");
        let response = FetchResponse::decode(13, &body).unwrap();
        assert!(told(&response).iter().all(|told| told.3.is_empty()));

        // One byte is enough, from whichever core.
        for index in [1, 2] {
            poll.max_wait_ms = 60_000;
            reader.send(13, &poll).await;
            node.runtime().sleep(SECOND).await;
            writer.produce("t", index, &batch(&["new"])).await;

            let started = node.runtime().now();
            let frame = reader.read_frame().await.unwrap();
            assert!(node.runtime().now().since(started) < SECOND);
            assert!(frame.windows(3).any(|w| w == b"new"));
            poll = request("t", id, vec![partition(0, 6), partition(1, 1), partition(2, 0)]);
        }

        // Two batches are needed to pass the minimum.
        let mut poll = request("t", id, vec![partition(3, 0)]);
        poll.max_wait_ms = 60_000;
        poll.min_bytes = 100;
        reader.send(13, &poll).await;
        writer.produce("t", 3, &batch(&["one"])).await;
        node.runtime().sleep(SECOND).await;

        let started = node.runtime().now();
        writer.produce("t", 3, &batch(&["two"])).await;
        let frame = reader.read_frame().await.unwrap();
        assert!(node.runtime().now().since(started) < SECOND);
        assert!(frame.windows(3).any(|w| w == b"one") && frame.windows(3).any(|w| w == b"two"));
    });
}

/// How long an empty partition is waited for, and what is taken meanwhile of each pool.
async fn poll(node: &TestNode, id: TopicId, parts: usize, bytes_min: i32) -> (Duration, [u64; 3]) {
    let pools = node.kafka_listener(0).pools();
    let free = pools.clone().map(|pool| pool.free());
    let mut reader = node.client(0).await;
    let mut poll = request("t", id, vec![partition(3, 0); parts]);
    (poll.max_wait_ms, poll.min_bytes) = (60_000, bytes_min);

    let started = node.runtime().now();
    reader.send(13, &poll).await;
    node.runtime().sleep(SECOND / 20).await;
    let during = pools.clone().map(|pool| pool.free());

    reader.read_frame().await.unwrap();
    let waited = node.runtime().now().since(started);
    assert_eq!(pools.map(|pool| pool.free()), free);
    let taken = [0, 1, 2].map(|pool| free[pool] - during[pool]);
    (waited, taken)
}

/// Any number of small polls may wait, however much they wait for. A large one moves its memory to
/// the pool for fetches.
#[test]
fn who_waits_long_holds_no_memory_that_others_need() {
    check(|node| async move {
        let id = filled(&node, "t").await;
        for (parts, bytes_min) in [(1, 1), (1, 1 << 20), (600, 1), (10_000, 1)] {
            let (waited, taken) = poll(&node, id, parts, bytes_min).await;
            assert!(waited >= 60 * SECOND, "{parts}: {waited:?}");
            assert_eq!(taken, [0; 3], "{parts}");
        }
    });
}

/// A core's pool for fetches has 32 MiB. It holds two such polls, and a quarter stays free.
#[test]
fn a_large_poll_waits_less_while_others_have_the_memory_for_waiting() {
    check_on_cores(1, &[], |node, _| async move {
        let id = node.create_topic("t", &[]).await;
        let mut wide = request("t", id, vec![partition(3, 0); 12_000]);
        wide.max_wait_ms = 120_000;
        let mut earlier = [node.client(0).await, node.client(0).await];
        for client in &mut earlier {
            client.send(13, &wide).await;
        }
        node.runtime().sleep(SECOND).await;

        let (waited, _) = poll(&node, id, 12_000, 1).await;
        assert!(waited < SECOND, "{waited:?}");
        let (waited, _) = poll(&node, id, 400, 1).await;
        assert!(waited >= 60 * SECOND, "{waited:?}");

        earlier[0].read_frame().await.unwrap();
        let (waited, _) = poll(&node, id, 12_000, 1).await;
        assert!(waited >= 60 * SECOND, "{waited:?}");
    });
}

/// Together, these polls would take 150 MB. The node's pool for fetches has 32 MiB, and each
/// connection has 0.5 MiB of its own.
#[test]
fn many_large_polls_take_turns_in_bounded_memory() {
    const POLLS: usize = 25;

    check_on_cores(1, &[], |node, _| async move {
        let id = node.create_topic("t", &[]).await;
        let mut wide = request("t", id, vec![partition(3, 0); 8_000]);
        wide.max_wait_ms = 10_000;
        let mut clients = Vec::new();
        for _ in 0..POLLS {
            clients.push(node.client(0).await);
        }

        let before = held_bytes();
        for client in &clients {
            client.flood(13, &wide, 1);
        }
        for _ in 0..100 {
            node.runtime().sleep(SECOND / 100).await;
            let mebibytes = (held_bytes() - before) >> 20;
            assert!(mebibytes < 45, "{mebibytes} MiB");
        }

        for client in &mut clients {
            client.read_frame().await.unwrap();
        }
    });
}

#[test]
fn a_poll_of_more_partitions_than_a_cluster_can_have_is_refused() {
    check(|node| async move {
        let id = node.create_topic("t", &[]).await;
        let poll = request("t", id, vec![partition(3, 0); 500_001]);
        let body = node.client(0).await.call(13, &poll).await;
        let response = FetchResponse::decode(13, &body).unwrap();
        assert_eq!(response.error_code, ErrorCode::INVALID_REQUEST);
    });
}

/// More came at once than a poll may read that waits on its own memory.
#[test]
fn who_wakes_reads_as_much_as_is_there() {
    check(|node| async move {
        let id = filled(&node, "t").await;
        let mut reader = node.client(0).await;
        let mut writer = node.client(0).await;

        let mut poll = request("t", id, vec![partition(3, 0)]);
        poll.max_wait_ms = 60_000;
        reader.send(13, &poll).await;
        node.runtime().sleep(SECOND).await;

        let value = "x".repeat(300_000);
        writer.produce("t", 3, &batch(&[&value, "last"])).await;
        let frame = reader.read_frame().await.unwrap();
        assert!(frame.windows(4).any(|w| w == b"last"));

        assert_eq!(
            node.kafka_listener(0).pools().map(|pool| pool.free()),
            node.kafka_listener(0).pools().map(|pool| pool.total())
        );
    });
}

/// Partitions and offsets of the records in a frame.
fn offsets(body: &[u8]) -> Vec<(i32, Vec<i64>)> {
    let response = FetchResponse::decode(13, body).unwrap();
    told(&response)
        .into_iter()
        .map(|(partition, code, _, offsets)| {
            assert_eq!(code, ErrorCode::NONE);
            (partition, offsets)
        })
        .collect()
}

/// A poll of these partitions for a minute.
fn minute(id: TopicId, partitions: i32, bytes_min: usize) -> FetchRequest<'static> {
    let partitions = (0..partitions).map(|index| partition(index, 0)).collect();
    let mut poll = request("t", id, partitions);
    (poll.max_wait_ms, poll.min_bytes) = (60_000, bytes_min as i32);
    poll
}

/// The minimum is that of the whole answer, wherever its bytes come from.
#[test]
fn bytes_are_summed_over_all_cores() {
    check(|node| async move {
        let id = node.create_topic("t", &[]).await;
        let mut reader = node.client(0).await;
        let mut writer = node.client(1).await;
        let one = batch(&["one"]);

        reader.send(13, &minute(id, 4, 8 * one.len())).await;
        for _ in 0..2 {
            for partition in 0..4 {
                node.runtime().sleep(SECOND).await;
                writer.produce("t", partition, &one).await;
            }
        }

        let started = node.runtime().now();
        let body = reader.read_response::<FetchRequest>(13).await;
        assert!(node.runtime().now().since(started) < SECOND);
        let all = [0, 1, 2, 3].map(|partition| (partition, vec![0, 1]));
        assert_eq!(offsets(&body), all);
    });
}

#[test]
fn what_came_during_the_wait_is_returned_at_its_end() {
    check(|node| async move {
        let id = node.create_topic("t", &[]).await;
        let mut reader = node.client(0).await;
        let mut writer = node.client(1).await;

        for (bytes_min, offset) in [(50_000, 0), (1 << 20, 1)] {
            let started = node.runtime().now();
            reader.send(13, &minute(id, 4, bytes_min)).await;
            node.runtime().sleep(SECOND).await;
            for partition in 0..4 {
                writer.produce("t", partition, &batch(&["one"])).await;
            }

            let body = reader.read_response::<FetchRequest>(13).await;
            let waited = node.runtime().now().since(started);
            assert!((60 * SECOND..62 * SECOND).contains(&waited), "{waited:?}");
            let all = [0, 1, 2, 3].map(|partition| (partition, (0..=offset).collect()));
            assert_eq!(offsets(&body), all);
        }
    });
}

/// What does not fit into this answer is a reason to give it, not to wait.
#[test]
fn what_is_left_out_for_its_size_counts_as_found() {
    check(|node| async move {
        let id = filled(&node, "t").await;
        let mut reader = node.client(0).await;

        let first = FetchPartition { partition_max_bytes: 100, ..partition(0, 0) };
        let mut poll = request("t", id, vec![first]);
        (poll.max_wait_ms, poll.min_bytes) = (60_000, 1000);

        let started = node.runtime().now();
        let body = reader.call(13, &poll).await;
        assert!(node.runtime().now().since(started) < SECOND);
        assert_eq!(offsets(&body), [(0, vec![0, 1, 2])]);
    });
}

#[test]
fn who_reads_from_disk_is_woken_too() {
    check_on_disk(|node| async move {
        let id = node.create_topic("t", &[]).await;
        let mut reader = node.client(0).await;
        let mut writer = node.client(1).await;
        let one = batch(&["one"]);
        writer.produce("t", 0, &one).await;
        node.runtime().sleep(SECOND).await;

        reader.send(13, &minute(id, 1, 2 * one.len())).await;
        node.runtime().sleep(SECOND).await;

        let started = node.runtime().now();
        writer.produce("t", 0, &one).await;
        let body = reader.read_response::<FetchRequest>(13).await;
        assert!(node.runtime().now().since(started) < SECOND);
        assert_eq!(offsets(&body), [(0, vec![0, 1])]);
    });
}

/// The records are deleted while the disk is read.
#[test]
fn a_read_that_a_deletion_overtakes_is_told_where_the_log_starts() {
    check_on_disk(|node| async move {
        let id = node.create_topic("t", &[]).await;
        let mut reader = node.client(0).await;
        let mut writer = node.client(1).await;

        // What fills no block of the disk is still in memory.
        let value = "x".repeat(100_000);
        for _ in 0..3 {
            writer.produce("t", 0, &batch(&[&value, &value])).await;
        }
        node.runtime().sleep(SECOND).await;

        node.slow_disk(10_000);
        reader.send(13, &minute(id, 1, 1)).await;
        node.runtime().sleep(SECOND / 100).await;
        node.slow_disk(1);
        assert_eq!(writer.trim("t", 0, 4).await, (ErrorCode::NONE, 4));

        let body = reader.read_response::<FetchRequest>(13).await;
        let response = FetchResponse::decode(13, &body).unwrap();
        let code = told(&response).remove(0).1;
        assert_eq!(code, ErrorCode::OFFSET_OUT_OF_RANGE);
    });
}
