//! Background work hardly delays producers, on disks whose flushes wait for the bytes ahead of
//! them.
//!
//! Latencies are counted in flushes. A batch waits for the frame in flight and for its own, and
//! each of the two may wait for a piece of background work. So four flushes are the aim.
//!
//! The tests bound the producers' p99 on an NVMe disk, a network volume and a hard disk. They cover
//! 1 and 16 cores, three nodes, a step in the load, a disk that slows down, and a write that hangs.

mod background;
mod disk_limit;
mod node;
mod shares;
mod thin_frames;
mod wasted_reads;

use std::time::Duration;

use background::{OLD, allow_compaction, fill_old, start};
use corelog_base::{LogStart, PartitionIndex};
use corelog_log::{GroupConfig, JournalOptions, WorkKind};
use corelog_sim::{DiskProfile, Simulated};
use node::{BATCH_BYTES, MB, Node, PARTITIONS, TOPIC, group, run, run_with_journal};

/// A fast disk on which even the smallest piece takes as long as a flush.
const FAST_DISK: DiskProfile = DiskProfile {
    read: Duration::from_micros(10),
    bytes_per_second: 3_000_000_000,
    ..DiskProfile::NVME
};
const DISKS: [DiskProfile; 3] = [FAST_DISK, DiskProfile::NETWORK_VOLUME, DiskProfile::HARD_DISK];
const FLUSHES_MAX: f64 = 4.0;
/// The usual load, as a share of the disk's rate.
const LOAD: f64 = 0.125;
/// A settler that keeps up leaves less in memory: a quarter more than a cycle per partition.
const LEVEL_BYTES: u64 = PARTITIONS * (5 << 20);

/// Produces until each partition has been settled once.
async fn warm_up(node: &Node, load: f64) {
    node.produce(120 * MB, load).await;
}

fn check_steady_load(cores: u16) {
    for disk in DISKS {
        run(disk, cores, async |node| {
            warm_up(&node, LOAD).await;
            // The journals grow, and then they wrap.
            assert!(node.produce(360 * MB, LOAD).await <= FLUSHES_MAX);
            assert!(node.unsettled_bytes() < LEVEL_BYTES);
        });
    }
}

#[test]
fn the_tail_is_flat_on_one_core() {
    check_steady_load(1);
}

#[test]
fn the_tail_is_flat_on_sixteen_cores() {
    check_steady_load(16);
}

#[test]
fn the_tail_is_flat_from_the_first_batch_on_and_after_a_quiet_hour() {
    for (disk, cores) in [
        (DiskProfile::NVME, 2),
        (DiskProfile::NVME, 8),
        (DiskProfile::NETWORK_VOLUME, 2),
        (DiskProfile::HARD_DISK, 2),
    ] {
        run_with_journal(disk, cores, JournalOptions::default(), async |node| {
            assert!(node.produce(120 * MB, LOAD).await <= FLUSHES_MAX);

            node.set_producers(false);
            node.rt.sleep(Duration::from_secs(3_600)).await;

            // The broker reports the number of appends only at its next tick.
            node.logs.iter().for_each(|log| log.record_producer());
            let reporter = node.clone();
            node.rt.spawn(async move {
                reporter.rt.sleep(Duration::from_millis(100)).await;
                reporter.set_producers(true);
            });
            assert!(node.produce(60 * MB, LOAD).await <= FLUSHES_MAX);
        });
    }
}

/// This also shows that the other tests can fail.
#[test]
fn nothing_is_paced_without_producers() {
    for disk in DISKS {
        run(disk, 1, async |node| {
            node.set_producers(false);
            assert!(node.produce(240 * MB, LOAD).await > FLUSHES_MAX);
        });
    }
}

#[test]
fn the_pace_follows_a_step_in_the_load() {
    run(DiskProfile::NETWORK_VOLUME, 2, async |node| {
        warm_up(&node, LOAD / 8.0).await;
        assert!(node.produce(240 * MB, 1.5 * LOAD).await <= FLUSHES_MAX);
        assert!(node.unsettled_bytes() < LEVEL_BYTES);
    });
}

#[test]
fn pieces_follow_a_disk_that_becomes_ten_times_slower() {
    for flush_factor in [1, 10] {
        run(DiskProfile::NETWORK_VOLUME, 2, async move |mut node| {
            warm_up(&node, LOAD / 10.0).await;

            node.disk.flush *= flush_factor;
            node.disk.bytes_per_second /= 10;
            node.rt.host().disk(|disk| disk.set_profile(node.disk));

            assert!(node.produce(240 * MB, LOAD).await <= FLUSHES_MAX);
            assert!(node.unsettled_bytes() < LEVEL_BYTES);
        });
    }
}

#[test]
fn a_write_that_hangs_holds_up_no_other_partition() {
    run(DiskProfile::NETWORK_VOLUME, 1, async |node| {
        warm_up(&node, LOAD).await;

        let folder = format!("/data/topics/{TOPIC}/3");
        node.rt.host().disk(|disk| disk.stalled_dirs.push(folder.into()));

        assert!(node.produce(120 * MB, LOAD).await <= FLUSHES_MAX);
        assert!(node.unsettled_bytes() < LEVEL_BYTES);
    });
}

/// Each byte is written twice, so half of the disk's rate is the limit.
#[test]
fn settling_keeps_up_near_the_limit_of_the_disk() {
    for disk in DISKS {
        run(disk, 2, async |node| {
            node.produce(400 * MB, LOAD).await;
            node.produce(400 * MB, 0.45).await;
            assert!(node.unsettled_bytes() < LEVEL_BYTES * 3 / 2);
        });
    }
}

/// Checks that work which takes all that it gets leaves the producers' p99 below its double.
fn check_beside(kind: WorkKind) {
    for disk in DISKS {
        run(disk, 2, async move |node| {
            allow_compaction(&node);
            fill_old(&node, 140 * MB).await;
            node.produce(400 * MB, LOAD).await;
            let alone = node.produce(60 * MB, LOAD).await;

            start(&node, kind);
            assert!(node.produce(60 * MB, LOAD).await <= 2.0 * alone);

            let disk_share = LOAD * node.take_done_bytes(kind) as f64 / (60 * MB) as f64;
            println!("{kind:?} has {disk_share:.2} of the disk");
            // Buffers have 1 MiB at most, so a hard disk spends much of its time on seeks.
            let is_hard_disk = disk.flush == DiskProfile::HARD_DISK.flush;
            assert!(disk_share >= if is_hard_disk { 0.2 } else { 0.4 });
            assert!(node.unsettled_bytes() < LEVEL_BYTES);
        });
    }
}

#[test]
fn a_reader_of_old_records_gets_much_of_the_disk_and_is_hardly_felt() {
    check_beside(WorkKind::ColdRead);
}

#[test]
fn uploads_get_much_of_the_disk_and_are_hardly_felt() {
    check_beside(WorkKind::Upload);
}

/// Each byte is written twice and read once, so a third of the disk's rate is the limit.
#[test]
fn uploads_keep_up_with_the_inflow_on_a_busy_disk() {
    for disk in DISKS {
        run(disk, 1, async |node| {
            fill_old(&node, 80 * MB).await;
            node.produce(400 * MB, LOAD).await;

            node.logs[0].start_scrubber();
            start(&node, WorkKind::ColdRead);
            start(&node, WorkKind::Upload);
            node.produce(400 * MB, 2.0 * LOAD).await;

            let read_bytes = node.take_done_bytes(WorkKind::Upload);
            println!("uploads have read {} MB", read_bytes / MB);
            assert!(read_bytes > 400 * MB);
        });
    }
}

#[test]
fn a_compaction_gets_much_of_the_disk_and_is_hardly_felt() {
    check_beside(WorkKind::Compaction);
}

#[test]
fn a_reader_gains_on_fast_producers_and_the_scrubber_ends_its_pass() {
    run(DiskProfile::NETWORK_VOLUME, 1, async |node| {
        fill_old(&node, 80 * MB).await;

        node.logs[0].start_scrubber();
        start(&node, WorkKind::ColdRead);
        node.produce(1_000 * MB, 2.0 * LOAD).await;

        assert!(node.take_done_bytes(WorkKind::ColdRead) > 1_200 * MB);
        assert_eq!(node.logs[0].core_stats().scrub.passes, 1);
    });
}

#[test]
fn many_deletions_at_once_hold_up_neither_producers_nor_settling() {
    run(DiskProfile::NETWORK_VOLUME, 1, async |node| {
        let log = node.log(0);
        let set_segment_bytes = |segment_bytes_max| {
            let config = GroupConfig { segment_bytes_max, ..GroupConfig::default() };
            (0..PARTITIONS).for_each(|at| log.configure(group(at), config.clone()));
        };

        set_segment_bytes(3 * BATCH_BYTES);
        node.produce(60 * MB, LOAD / 8.0).await;
        set_segment_bytes(1 << 30);

        for id in (0..PARTITIONS).map(group) {
            let last = log.last_position(id).unwrap();
            let start = LogStart {
                index: last.index,
                term_before: last.term,
                offset: last.next_offset.plus(-1),
            };
            log.advance_log_start(id, start);
        }

        assert!(node.produce(400 * MB, LOAD).await <= FLUSHES_MAX);
        assert!(node.take_done_bytes(WorkKind::Deletion) > 58 * MB);
        assert!(node.unsettled_bytes() < LEVEL_BYTES);
    });
}

#[test]
fn a_removed_partition_is_gone_at_once_and_frees_its_space_in_pieces() {
    run(DiskProfile::NETWORK_VOLUME, 1, async |node| {
        fill_old(&node, 80 * MB).await;

        let began = node.rt.now();
        let partition = PartitionIndex(OLD as _);
        let removal = node.log(OLD).remove_group(group(OLD), TOPIC, partition);
        removal.await.unwrap();
        assert!(node.rt.now().since(began) < Duration::from_millis(50));

        let folder = format!("/data/topics/{TOPIC}/{OLD}");
        assert!(node.rt.read_dir(folder.as_ref()).await.is_err());

        assert!(node.produce(120 * MB, LOAD).await <= FLUSHES_MAX);
        assert!(node.take_done_bytes(WorkKind::Deletion) > 70 * MB);
    });
}

/// The same pipeline is worth a second flush on a fast disk, and not on a slow one.
#[test]
fn the_choice_between_journal_and_run_follows_the_disk() {
    for (disk, expects_runs) in [(FAST_DISK, true), (DiskProfile::HARD_DISK, false)] {
        run(disk, 1, async move |node| {
            warm_up(&node, LOAD).await;

            for _ in 0..50 {
                (0..24).for_each(|_| node.append(0));
                node.log(0).flush().await;
            }

            assert_eq!(node.log(0).core_stats().bulk_bytes_written > 5 * MB, expects_runs);
        });
    }
}

/// Starts a cycle that would take a second, and checks that `action` doesn't wait for that.
fn check_hurries(action: impl AsyncFnOnce(&Node) + 'static) {
    run(DiskProfile::NETWORK_VOLUME, 1, async |node| {
        while node.take_done_bytes(WorkKind::Settling) == 0 {
            node.append(0);
            node.rt.sleep(Duration::from_millis(100)).await;
        }
        assert!(node.unsettled_bytes() > 3 * MB);

        let began = node.rt.now();
        action(&node).await;
        assert!(node.rt.now().since(began) < Duration::from_millis(50));
    });
}

#[test]
fn a_task_that_needs_a_group_does_not_wait_for_the_pace_of_its_settling() {
    check_hurries(async |node| {
        let removal = node.log(0).remove_group(group(0), TOPIC, PartitionIndex(0));
        removal.await.unwrap();
    });
}

#[test]
fn a_stop_does_not_wait_for_the_pace_of_settling() {
    check_hurries(async |node| node.log(0).close().await.unwrap());
}

#[test]
fn three_nodes_have_a_flat_tail_at_half_of_their_rate() {
    let felt = corelog_workload::cluster::measure_tail_latency(1);
    println!("{felt:?}");
    assert!(felt.p99 <= 3 * felt.p50);
}
