//! Many cores don't multiply thin flushes on a disk that is short of IOPS.

use std::time::Duration;

use corelog_sim::DiskProfile;

use super::node::{Node, PARTITIONS, run};

const RECORDS_PER_SECOND: u32 = 8_000;

/// Produces single small records to random partitions for a second. Returns the number of flushes,
/// and the p99.
async fn produce_single_records(node: &Node) -> (u64, Duration) {
    let frames = || -> u64 {
        let stats = node.logs.iter().map(|log| log.core_stats());
        stats.map(|stats| stats.frames_written).sum()
    };
    let frames_before = frames();

    for _ in 0..RECORDS_PER_SECOND {
        node.append_value(node.rt.random() % PARTITIONS, &[0; 100]);
        let interval = Duration::from_secs(1) / RECORDS_PER_SECOND;
        node.rt.sleep(interval).await;
    }

    let outcome = (frames() - frames_before, node.take_p99());
    println!("flushes and p99: {outcome:?}");
    outcome
}

/// Without a delay, the cores take all 3,000 operations, and a record waits for two turns of 5 ms.
#[test]
fn sixteen_cores_leave_operations_free_and_are_no_slower() {
    run(DiskProfile::CAPPED_VOLUME, 16, async |node| {
        produce_single_records(&node).await;
        let (flushes, p99) = produce_single_records(&node).await;
        assert!(flushes <= 2_500);
        assert!(p99 <= Duration::from_micros(10_700));
    });
}

#[test]
fn no_frame_waits_on_a_disk_that_does_not_queue() {
    run(DiskProfile::NETWORK_VOLUME, 16, async |node| {
        produce_single_records(&node).await;
        let (_, p99) = produce_single_records(&node).await;
        assert!(p99 <= node.disk.flush * 5 / 2);
    });
}

#[test]
fn a_lone_request_does_not_wait_even_just_after_the_disk_has_queued() {
    run(DiskProfile::CAPPED_VOLUME, 16, async |node| {
        produce_single_records(&node).await;
        node.rt.sleep(Duration::from_millis(50)).await;
        node.take_p99();

        for _ in 0..20 {
            node.append_value(0, &[0; 100]);
            node.rt.sleep(2 * node.disk.flush).await;
        }
        assert!(node.take_p99() <= node.disk.flush * 3 / 2);
    });
}
