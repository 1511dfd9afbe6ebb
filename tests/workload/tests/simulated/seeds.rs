//! Seeds of every workload in each `cargo test`. `.ci/run` runs some hundred more, and `just sim`
//! any number.
//!
//! The first seed is the same in every run, so that a failure is one of the change's, not of luck.

use std::time::Duration;

use corelog_sim::watch_seed;
use corelog_workload::cluster::{OutageKind, RepairLimit, TransferReport, TransferScenario};
use corelog_workload::{BulkCounts, cluster, compact, log, run_seeds};

const SEEDS: u64 = 40;
/// Enough to see a pattern; the rest is saved.
const FAILURES_MAX: usize = 3;

/// Runs the seeds and fails with each seed that broke a promise, and how to replay it.
fn check<T: Send>(name: &str, run: impl Fn(u64) -> T + Sync) -> Vec<(u64, T)> {
    let (reports, failures) = run_seeds(name, 0..SEEDS, FAILURES_MAX, run);

    let lines: Vec<String> = failures
        .iter()
        .map(|failure| {
            let seed = failure.seed;
            let message = &failure.message;
            format!("just sim --workload {name} --seeds 1 --seed {seed}\n{message}")
        })
        .collect();
    assert!(lines.is_empty(), "replay with\n{}", lines.join("\n\n"));
    assert_eq!(reports.len() as u64, SEEDS);

    reports
}

/// Every seed of a cluster keeps its promise, and together they did what is to be survived.
fn check_cluster(name: &str, nodes: usize) {
    let setting = cluster::ClusterRunOptions::new(nodes);
    let reports = check(name, |seed| cluster::run(seed, &setting));

    let sum =
        |of: fn(&cluster::ClusterReport) -> u64| reports.iter().map(|(_, r)| of(r)).sum::<u64>();
    assert!(sum(|r| r.counts.acknowledged as u64) > 100 * SEEDS);
    assert!(sum(|r| r.counts.read as u64) > 100 * SEEDS);
    assert!(sum(|r| u64::from(r.fault_counts.kills)) > SEEDS / 2);
    assert!(sum(|r| u64::from(r.fault_counts.power_losses)) > SEEDS / 2);
    assert!(sum(|r| u64::from(r.fault_counts.link_faults)) > SEEDS / 10);
    assert!(sum(|r| u64::from(r.fault_counts.pauses)) > SEEDS / 10);
    assert!(sum(|r| u64::from(r.fault_counts.stops)) > SEEDS / 10);
    assert!(sum(|r| r.committed_transactions as u64) > SEEDS);
    assert!(sum(|r| r.acl_refusals) > 2 * SEEDS, "some seeds enforce ACLs");
    assert!(sum(|r| r.leader_epochs as u64) > 4 * SEEDS, "leaders change");

    let bulk: BulkCounts = reports.iter().map(|(_, r)| r.bulk).sum();
    println!("{bulk:?}");
    assert!(bulk.bytes > SEEDS << 16, "{bulk:?}");
    assert!(bulk.catch_ups > SEEDS, "{bulk:?}");

    // About one seed in fifty has that, so more of them run if these had none.
    let truncates = |seed| watch_seed(name, || cluster::run(seed, &setting)).bulk.truncations > 0;
    assert!(
        nodes == 1 || bulk.truncations > 0 || (SEEDS..10 * SEEDS).any(truncates),
        "by a new leader"
    );

    // A lone node has nobody to wait for: the run ends before it compacts anything.
    assert!(nodes == 1 || sum(|r| r.compaction_passes) > SEEDS);
}

#[test]
fn a_log_keeps_its_promise() {
    let setting = log::LogRunOptions::default();
    let reports = check("log", |seed| log::run(seed, &setting));

    let sum = |of: fn(&log::LogReport) -> u64| reports.iter().map(|(_, r)| of(r)).sum::<u64>();
    assert!(sum(|r| r.acknowledged) > 100 * SEEDS);
    assert!(sum(|r| u64::from(r.kills)) > SEEDS / 2);
    assert!(sum(|r| u64::from(r.power_losses)) > SEEDS / 2);
    assert!(sum(|r| u64::from(r.clean_closes)) > SEEDS / 10);
    assert!(sum(|r| r.fenced) > 0);

    let bulk: BulkCounts = reports.iter().map(|(_, r)| r.bulk).sum();
    println!("{bulk:?}");
    assert!(bulk.bytes > SEEDS << 15, "{bulk:?}");
    assert!(bulk.catch_ups.min(bulk.truncations) > SEEDS, "{bulk:?}");
}

/// Each failed once. 900997: bulk began in an empty segment whose map was not durable after a kill,
/// and at the power loss that followed the map was gone. 930152: a segment was sealed while the
/// journal still referred to what was cut off behind its end. 930434: the placement that a start
/// read was not durable, and the journals of the one before were removed. 1156: the files of a
/// group that was being removed were reported as lost. 81270207: a frame after the closing seal
/// waited for space for ever. 1799490002365: a trim deleted a segment that a search had listed.
const FOUND: [u64; 6] = [900_997, 930_152, 930_434, 1156, 81_270_207, 1_799_490_002_365];

#[test]
fn seeds_that_found_something_stay_sound() {
    let setting = log::LogRunOptions::default();
    let run = |seed| log::run(seed, &setting);
    let (_, failures) = run_seeds("log", FOUND.into_iter(), FAILURES_MAX, run);
    assert_eq!(failures, []);
}

/// Fewer: most of it is what the log goes through anyway.
const MOVED_SEEDS: u64 = 10;

/// Files were copied to another disk, or share their blocks with a copy.
#[test]
fn a_log_on_changing_disks_keeps_its_promise() {
    let setting = log::LogRunOptions { changes_alignment: true, ..log::LogRunOptions::default() };
    let run = |seed| log::run(seed, &setting);
    let (_, failures) = run_seeds("moved", 0..MOVED_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);
}

/// The logs change between the journal and writing once. A quarter of the seeds flip bits too.
#[test]
fn a_log_that_changes_its_way_to_the_disk_keeps_its_promise() {
    let reports = check("ways", |seed| {
        let has_bit_rot = seed.is_multiple_of(4);
        log::run(
            seed,
            &log::LogRunOptions { changes_ways: true, has_bit_rot, ..Default::default() },
        )
    });

    let bulk: BulkCounts = reports.iter().map(|(_, r)| r.bulk).sum();
    println!("{bulk:?}");
    assert!(bulk.catch_ups.min(bulk.truncations) > SEEDS, "{bulk:?}");
}

/// Fewer: the naive side of the comparison takes its time.
const COMPACTED_SEEDS: u64 = 20;

#[test]
fn a_compacted_log_keeps_its_promise() {
    let setting = compact::CompactionRunOptions::default();
    let run = |seed| compact::run(seed, &setting);
    let (reports, failures) = run_seeds("compact", 0..COMPACTED_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);

    let sum =
        |of: fn(&compact::CompactionReport) -> u64| reports.iter().map(|(_, r)| of(r)).sum::<u64>();
    assert!(sum(|r| r.passes) > 5 * COMPACTED_SEEDS);
    assert!(sum(|r| r.removed_records) > 500 * COMPACTED_SEEDS);
    assert!(sum(|r| u64::from(r.power_losses)) > COMPACTED_SEEDS);
    assert!(sum(|r| u64::from(r.kills)) > COMPACTED_SEEDS / 2);
}

#[test]
fn one_node_keeps_its_promise() {
    check_cluster("one", 1);
}

#[test]
fn three_nodes_keep_their_promise() {
    check_cluster("three", 3);
}

#[test]
fn five_nodes_keep_their_promise() {
    check_cluster("five", 5);
}

/// None of what has rotted is served, and all of it is whole in the end.
#[test]
fn three_nodes_mend_a_rotten_disk() {
    let setting = cluster::ClusterRunOptions::rotten();
    let run = |seed| cluster::run(seed, &setting);
    let (reports, failures) = run_seeds("rotten", 0..WRITTEN_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);

    let flips = reports.iter().map(|(_, r)| u64::from(r.fault_counts.bit_flips));
    assert!(flips.sum::<u64>() > WRITTEN_SEEDS);
}

/// Fewer: it is what the others go through, and one thing more.
const WRITTEN_SEEDS: u64 = 20;

/// Records are acknowledged before they are flushed, and a minority of the copies loses its power.
#[test]
fn what_was_not_flushed_is_in_another_copy() {
    let run = |seed| cluster::run(seed, &cluster::ClusterRunOptions::written(seed));
    let (reports, failures) = run_seeds("written", 0..WRITTEN_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);
    let losses = reports.iter().map(|(_, r)| u64::from(r.fault_counts.power_losses));
    assert!(losses.sum::<u64>() > WRITTEN_SEEDS);
}

#[test]
fn a_cluster_whose_members_and_topics_change_keeps_its_promise() {
    let run = |seed| cluster::run(seed, &cluster::ClusterRunOptions::members());
    let (reports, failures) = run_seeds("members", 0..WRITTEN_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);

    let sum = |of: fn(&cluster::ChangeCounts) -> u32| {
        reports.iter().map(|(_, r)| u64::from(of(&r.change_counts))).sum::<u64>()
    };
    assert!(sum(|c| c.moves) > 10 * WRITTEN_SEEDS);
    assert!(sum(|c| c.deleted_topics) > 2 * WRITTEN_SEEDS);
    assert!(sum(|c| c.removed_nodes) > WRITTEN_SEEDS / 5);
}

#[test]
fn a_seed_replays_identically() {
    let setting = log::LogRunOptions::default();
    let cluster = cluster::ClusterRunOptions::new;
    let one = cluster(1);
    let three = cluster(3);
    let five = cluster(5);
    let members = cluster::ClusterRunOptions::members();

    let twice = |name: &str, run: &dyn Fn(u64) -> u64| {
        let run = |seed| watch_seed(name, || run(seed));
        let first: Vec<u64> = (0..3).map(run).collect();
        let again: Vec<u64> = (0..3).map(run).collect();
        assert_eq!(first, again);
        assert_ne!(first[0], first[1], "seeds differ");
    };

    twice("log", &|seed| log::run(seed, &setting).trace_hash);
    twice("compact", &|seed| {
        compact::run(seed, &compact::CompactionRunOptions::default()).trace_hash
    });
    twice("one", &|seed| cluster::run(seed, &one).trace_hash);
    twice("three", &|seed| cluster::run(seed, &three).trace_hash);
    twice("five", &|seed| cluster::run(seed, &five).trace_hash);
    twice("members", &|seed| cluster::run(seed, &members).trace_hash);
}

/// Its journal has more than a follower's memory may hold, and it doesn't know that any of it is
/// committed.
#[test]
fn a_node_that_starts_with_its_memory_full_catches_up() {
    let run = |seed| cluster::run(seed, &cluster::ClusterRunOptions::rotten());
    let (reports, failures) = run_seeds("rotten", 1150..1155, FAILURES_MAX, run);
    assert_eq!(failures, []);
    assert!(reports.iter().any(|(_, report)| report.fault_counts.power_losses > 0));
}

/// A majority of flushed copies is enough, also where the disk that hangs is the leader's.
#[test]
fn a_disk_that_hangs_holds_up_nobody() {
    for felt in figures("hang", 20, cluster::measure_disk_hang) {
        assert_eq!(felt.unanswered, 0, "{felt:?}");
        assert!(felt.longest < Duration::from_millis(20), "{felt:?}");
    }
}

/// What so many seeds have measured.
fn figures<T: Send>(name: &str, count: u64, run: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let (found, failures) = run_seeds(name, 0..count, FAILURES_MAX, run);
    assert_eq!(failures, []);
    found.into_iter().map(|(_, found)| found).collect()
}

#[test]
fn nodes_that_restart_in_turn_leave_no_record_in_doubt() {
    for felt in figures("restart", 6, |seed| cluster::measure_outages(seed, OutageKind::Restart)) {
        assert_eq!(felt.unanswered, 0, "{felt:?}");
        assert!(felt.longest < Duration::from_millis(50), "{felt:?}");
    }
}

#[test]
fn a_node_that_is_lost_is_felt_for_a_moment() {
    for (name, loss, ms_max) in [
        ("kill", OutageKind::Kill, 100),
        ("stop", OutageKind::Hang, 2_000),
        ("split", OutageKind::Cut, 2_000),
    ] {
        for felt in figures(name, 4, |seed| cluster::measure_outages(seed, loss)) {
            let longest_max = Duration::from_millis(ms_max);
            assert!(felt.longest < longest_max, "{loss:?}: {felt:?}");
        }
    }
}

#[test]
fn a_new_disk_is_filled_at_the_permitted_rate_and_producers_do_not_feel_it() {
    for done in figures("repair", 4, |seed| cluster::measure_repair(seed, RepairLimit::Throttle)) {
        assert!((80..=110).contains(&done.rate_percent), "{done:?}");
        assert!(done.latency_during.p99 <= 2 * done.latency_before.p99, "{done:?}");
        assert!(done.written_percent <= 105, "{done:?}");
    }
}

#[test]
fn leaders_and_followers_write_large_batches_once() {
    for percents in figures("bulk", 2, cluster::bulk_percent) {
        assert!(percents.iter().all(|p| *p >= 90), "{percents:?}");
    }
}

/// The leaders' logs are trimmed all the time, and the network carries three times what producers
/// write.
#[test]
fn a_repair_never_chases_itself() {
    for done in
        figures("chase", 4, |seed| cluster::measure_repair(seed, RepairLimit::NetworkWithRetention))
    {
        // One of the two leaders may have four of the six partitions: then the other's way is idle
        // in the end.
        assert!(done.rate_percent >= 60, "{done:?}");
        assert!(done.written_percent <= 105, "{done:?}");
    }
}

fn copied(copying: TransferScenario) -> Vec<TransferReport> {
    let all = figures("yielding", 1, |seed| cluster::measure_yielding(seed, copying));
    println!("{copying:?}: {all:?}");
    all
}

/// The disks have no outliers, so the p99 before is hardly more than one flush. Without yielding it
/// is tens of times that. It varies by a factor of two between seeds, so the bounds are for
/// medians.
fn check_yields(copying: TransferScenario, p99_percent_max: u32) {
    let all = figures("yielding", 7, |seed| cluster::measure_yielding(seed, copying));

    let is_mild = |done: &&TransferReport| {
        let [before, meanwhile] = done.latencies.expect("producers have written");
        meanwhile.p99 <= before.p99 * p99_percent_max / 100
    };
    let is_fast = |done: &&TransferReport| done.written_percent >= 50;
    assert!(2 * all.iter().filter(is_mild).count() > all.len(), "{all:?}");
    assert!(2 * all.iter().filter(is_fast).count() > all.len(), "{all:?}");

    for done in all {
        assert!(done.has_yielded, "{done:?}");
        assert_eq!(
            done.appended_percent < 25,
            copying == TransferScenario::SnapshotSegments,
            "{done:?}"
        );
    }
}

#[test]
fn a_repair_yields_to_the_producers_of_its_senders() {
    check_yields(TransferScenario::NewDisk, 250);
}

/// These producers share one journal with the move, so each record also waits for a flush of the
/// move's.
#[test]
fn a_move_yields_to_the_producers_of_its_receiver() {
    check_yields(TransferScenario::Move, 400);
}

#[test]
fn a_snapshot_yields_to_the_producers_of_its_receiver() {
    check_yields(TransferScenario::SnapshotSegments, 300);
}

#[test]
fn a_move_yields_no_further_than_its_floor() {
    for done in copied(TransferScenario::SlowerDisk) {
        assert!(done.has_yielded && done.written_percent >= 25, "{done:?}");
    }
}

#[test]
fn nothing_yields_without_steady_producers_or_while_a_quorum_waits() {
    for done in [
        TransferScenario::NoProducers,
        TransferScenario::Trickle,
        TransferScenario::NeededForQuorum,
    ]
    .into_iter()
    .flat_map(copied)
    {
        assert!(!done.has_yielded && done.written_percent >= 85, "{done:?}");
    }
}

/// Whatever a cut has interrupted goes on as soon as the nodes hear each other again.
#[test]
fn a_cluster_is_whole_soon_after_a_cut() {
    for longest in figures("cut", 20, cluster::measure_cut_recovery) {
        assert!(longest < Duration::from_secs(3), "{longest:?}");
    }
}

/// The others have let their logs go on without it. It gets what there is, leads, and knows the
/// producers.
#[test]
fn a_node_comes_back_after_the_start_of_the_log_has_passed_it() {
    let (_, failures) = run_seeds("absence", 0..4, FAILURES_MAX, cluster::run_absence);
    assert_eq!(failures, []);
}
