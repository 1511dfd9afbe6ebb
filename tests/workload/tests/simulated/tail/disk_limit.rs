//! The log chooses between the journal and runs by what its disk is short of.

use std::time::Duration;

use corelog_log::CoreStats;
use corelog_sim::{DiskProfile, Simulated};

use super::node::{BATCH_BYTES, MB, Node, run};

const SECOND: Duration = Duration::from_secs(1);
/// A disk with fast flushes, which limits only the bytes.
const SHORT_OF_BYTES: DiskProfile = DiskProfile {
    flush: Duration::from_micros(200),
    bytes_per_second: 20 * MB,
    ..DiskProfile::NETWORK_VOLUME
};
const SHORT_OF_OPERATIONS: DiskProfile = DiskProfile {
    bytes_per_second: 200 * MB,
    operations_per_second_max: Some(200),
    ..SHORT_OF_BYTES
};

/// Batches of one size, for the partitions in turn.
#[derive(Clone, Copy)]
struct Load {
    partitions: u64,
    batch_bytes: u64,
    /// The most batches that are not durable yet.
    in_flight_max: usize,
    /// The offered rate, as a share of the disk's.
    disk_share: f64,
}

/// One of Java's producers, which has five batches per partition in flight.
const CLOSED_LOOP: Load =
    Load { partitions: 16, batch_bytes: BATCH_BYTES, in_flight_max: 80, disk_share: 4.0 };

/// What a node has done during a load.
#[derive(Debug)]
struct Outcome {
    /// The rate of records, as a share of the disk's.
    disk_share: f64,
    bytes_per_byte: f64,
    /// The share of the time for which the node has written batches once, and how often that
    /// changed.
    once_share: f64,
    change_count: u32,
    p99: Duration,
}

/// Runs a scenario on a node whose journals have their full size, and so write no more zeros.
fn run_with_used_journals(
    disk: DiskProfile,
    cores: u16,
    scenario: impl AsyncFnOnce(Node) + 'static,
) {
    run(DiskProfile::NVME, cores, async move |mut node| {
        node.produce(600 * MB, 0.02).await;
        node.disk = disk;
        node.rt.host().disk(|simulated| simulated.set_profile(disk));
        scenario(node).await;
    });
}

fn open_loop(disk_share: f64) -> Load {
    Load { in_flight_max: usize::MAX, disk_share, ..CLOSED_LOOP }
}

fn sum(node: &Node, value: impl Fn(&CoreStats) -> u64) -> f64 {
    node.logs.iter().map(|log| value(&log.core_stats())).sum::<u64>() as f64
}

async fn produce(node: &Node, load: Load, seconds: u32) -> Outcome {
    const REPORT_INTERVAL: Duration = Duration::from_millis(100);
    let written = |stats: &CoreStats| {
        stats.journal_bytes_written + stats.settled_bytes_written + stats.bulk_bytes_written
    };
    let writes_once = || node.logs[0].core_stats().disk_limit.writes_once;
    let (entry_bytes_before, written_before) =
        (sum(node, |stats| stats.entry_bytes), sum(node, written));

    node.add_partitions(load.partitions);
    let value = vec![0; load.batch_bytes as usize];
    let interval = node.disk.transfer_time(load.batch_bytes).div_f64(load.disk_share);
    let mut partitions = (0..load.partitions).cycle();
    let mut ways = Vec::new();
    for _ in 0..seconds * 10 {
        let report_at = node.rt.now() + REPORT_INTERVAL;
        while node.rt.now() < report_at {
            let partition = partitions.clone().next().unwrap();
            if node.in_flight_count() < load.in_flight_max && node.admits(partition, value.len()) {
                node.append_value(partitions.next().unwrap(), &value);
            }
            node.rt.sleep(interval).await;
        }
        node.set_producers(true);
        ways.push(writes_once());
    }

    let entry_bytes = sum(node, |stats| stats.entry_bytes) - entry_bytes_before;
    let outcome = Outcome {
        disk_share: entry_bytes / f64::from(seconds) / node.disk.bytes_per_second as f64,
        bytes_per_byte: (sum(node, written) - written_before) / entry_bytes,
        once_share: ways.iter().filter(|once| **once).count() as f64 / ways.len() as f64,
        change_count: ways.windows(2).map(|pair| u32::from(pair[0] != pair[1])).sum(),
        p99: node.take_p99(),
    };
    println!("{} partitions, {} cores: {outcome:.2?}", load.partitions, node.logs.len());
    outcome
}

#[test]
fn batches_are_written_once_while_the_bytes_are_the_limit() {
    let small_batches = Load { batch_bytes: 2_000, in_flight_max: 640, ..CLOSED_LOOP };
    let many_partitions = Load { partitions: 100, in_flight_max: 320, ..CLOSED_LOOP };
    for (cores, load) in
        [(2, CLOSED_LOOP), (16, CLOSED_LOOP), (2, small_batches), (2, many_partitions)]
    {
        run_with_used_journals(SHORT_OF_BYTES, cores, async move |node| {
            produce(&node, load, 30).await;
            let outcome = produce(&node, load, 10).await;
            assert_eq!(outcome.once_share, 1.0);
            assert!(outcome.disk_share >= 0.82 && outcome.bytes_per_byte < 1.25);
            assert!(node.logs.iter().all(|log| log.core_stats().disk_limit.is_saturated));
        });
    }
}

#[test]
fn a_fixed_rate_is_held_with_a_steady_latency_until_the_journal_has_room() {
    run_with_used_journals(SHORT_OF_BYTES, 2, async |node| {
        assert_eq!(produce(&node, open_loop(0.7), 45).await.change_count, 1);
        for disk_share in [0.7, 0.45] {
            let outcome = produce(&node, open_loop(disk_share), 10).await;
            assert_eq!(outcome.once_share, 1.0);
            assert!(outcome.disk_share > 0.98 * disk_share && outcome.p99 < SECOND / 10);
        }

        assert_eq!(produce(&node, open_loop(0.1), 10).await.change_count, 1);
        let bulk_bytes = sum(&node, |stats| stats.bulk_bytes_written);
        produce(&node, open_loop(0.1), 10).await;
        assert_eq!(sum(&node, |stats| stats.bulk_bytes_written), bulk_bytes);
    });
}

#[test]
fn a_disk_with_room_keeps_the_journal_through_a_stall() {
    run_with_used_journals(SHORT_OF_BYTES, 2, async |node| {
        produce(&node, open_loop(0.2), 5).await;

        let rt = node.rt.clone();
        node.rt.spawn(async move {
            let stalled = DiskProfile { flush: SECOND / 2, ..SHORT_OF_BYTES };
            rt.host().disk(|disk| disk.set_profile(stalled));
            rt.sleep(SECOND / 10).await;
            rt.host().disk(|disk| disk.set_profile(SHORT_OF_BYTES));
        });
        let outcome = produce(&node, open_loop(0.2), 10).await;
        assert!(outcome.p99 > SECOND / 5 && outcome.once_share == 0.0);
        assert!(sum(&node, |stats| stats.bulk_bytes_written) < MB as f64);
    });
}

#[test]
fn batches_share_writes_while_the_operations_are_the_limit() {
    run_with_used_journals(SHORT_OF_OPERATIONS, 2, async |node| {
        let load = Load { partitions: 100, in_flight_max: 100, ..CLOSED_LOOP };
        let outcome = produce(&node, load, 40).await;
        assert!(outcome.once_share < 0.15 && outcome.change_count <= 4);
    });
}
