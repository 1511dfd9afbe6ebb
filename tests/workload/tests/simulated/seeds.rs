//! Seeds of every workload in each `cargo test`. `.ci/run` runs some hundred more, and `just sim` any number.
//!
//! The first seed is the same in every run, so that a failure is one of the change's, not of luck.

use std::time::Duration;

use corelog_workload::cluster::{Copied, Copying, Loss, Repair};
use corelog_workload::{BulkCounts, cluster, compact, log, seeds};

const SEEDS: u64 = 40;
/// Enough to see a pattern; the rest is saved.
const FAILURES_MAX: usize = 3;

/// Runs the seeds and fails with each seed that broke a promise, and how to replay it.
fn check<T: Send>(name: &str, run: impl Fn(u64) -> T + Sync) -> Vec<(u64, T)> {
    let (reports, failures) = seeds(name, 0..SEEDS, FAILURES_MAX, run);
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
    let setting = cluster::Setting::of(nodes);
    let reports = check(name, |seed| cluster::run(seed, &setting));
    let sum = |of: fn(&cluster::Report) -> u64| reports.iter().map(|(_, r)| of(r)).sum::<u64>();
    assert!(sum(|r| r.counts.acknowledged as u64) > 100 * SEEDS);
    assert!(sum(|r| r.counts.read as u64) > 100 * SEEDS);
    assert!(sum(|r| u64::from(r.harm.kills)) > SEEDS / 2);
    assert!(sum(|r| u64::from(r.harm.power_losses)) > SEEDS / 2);
    assert!(sum(|r| u64::from(r.harm.cuts)) > SEEDS / 10);
    assert!(sum(|r| u64::from(r.harm.pauses)) > SEEDS / 10);
    assert!(sum(|r| u64::from(r.harm.stops)) > SEEDS / 10);
    assert!(sum(|r| r.transactions as u64) > SEEDS);
    assert!(sum(|r| r.refusals) > 2 * SEEDS, "some seeds enforce ACLs");
    assert!(sum(|r| r.epochs as u64) > 4 * SEEDS, "leaders change");
    let bulk: BulkCounts = reports.iter().map(|(_, r)| r.bulk).sum();
    println!("{bulk:?}");
    assert!(bulk.bytes > SEEDS << 16, "{bulk:?}");
    assert!(bulk.catch_ups > SEEDS, "{bulk:?}");
    // About one seed in twenty has that, so more of them run if these had none.
    let truncates = |seed| cluster::run(seed, &setting).bulk.truncations > 0;
    assert!(
        nodes == 1 || bulk.truncations > 0 || (SEEDS..3 * SEEDS).any(truncates),
        "by a new leader"
    );
    // A lone node has nobody to wait for: the run ends before it compacts anything.
    assert!(nodes == 1 || sum(|r| r.passes) > SEEDS);
}

#[test]
fn a_log_keeps_its_promise() {
    let setting = log::Setting::default();
    let reports = check("log", |seed| log::run(seed, &setting));
    let sum = |of: fn(&log::Report) -> u64| reports.iter().map(|(_, r)| of(r)).sum::<u64>();
    assert!(sum(|r| r.acknowledged) > 100 * SEEDS);
    assert!(sum(|r| u64::from(r.kills)) > SEEDS / 2);
    assert!(sum(|r| u64::from(r.power_losses)) > SEEDS / 2);
    assert!(sum(|r| u64::from(r.closes)) > SEEDS / 10);
    assert!(sum(|r| r.fenced) > 0);
    let bulk: BulkCounts = reports.iter().map(|(_, r)| r.bulk).sum();
    println!("{bulk:?}");
    assert!(bulk.bytes > SEEDS << 15, "{bulk:?}");
    assert!(bulk.catch_ups.min(bulk.truncations) > SEEDS, "{bulk:?}");
}

/// Each failed once. 900997: bulk began in an empty segment whose map was not durable after a kill, and
/// at the power loss that followed the map was gone. 930152: a segment was sealed while the journal
/// still referred to what was cut off behind its end. 930434: the placement that a start read was not
/// durable, and the journals of the one before were removed. 1156: the files of a group that was being
/// removed were reported as lost.
const FOUND: [u64; 4] = [900_997, 930_152, 930_434, 1156];

#[test]
fn seeds_that_found_something_stay_sound() {
    let setting = log::Setting::default();
    for seed in FOUND {
        log::run(seed, &setting);
    }
}

/// Fewer: most of it is what the log goes through anyway.
const MOVED_SEEDS: u64 = 10;

/// Files were copied to another disk, or share their blocks with a copy.
#[test]
fn a_log_on_changing_disks_keeps_its_promise() {
    let setting = log::Setting {
        realigns: true,
        ..log::Setting::default()
    };
    let run = |seed| log::run(seed, &setting);
    let (_, failures) = seeds("moved", 0..MOVED_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);
}

/// Fewer: the naive side of the comparison takes its time.
const COMPACTED_SEEDS: u64 = 20;

#[test]
fn a_compacted_log_keeps_its_promise() {
    let setting = compact::Setting::default();
    let run = |seed| compact::run(seed, &setting);
    let (reports, failures) = seeds("compact", 0..COMPACTED_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);
    let sum = |of: fn(&compact::Report) -> u64| reports.iter().map(|(_, r)| of(r)).sum::<u64>();
    assert!(sum(|r| r.passes) > 5 * COMPACTED_SEEDS);
    assert!(sum(|r| r.removed) > 500 * COMPACTED_SEEDS);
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
    let setting = cluster::Setting::rotten();
    let run = |seed| cluster::run(seed, &setting);
    let (reports, failures) = seeds("rotten", 0..WRITTEN_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);
    let flips = reports.iter().map(|(_, r)| u64::from(r.harm.flips));
    assert!(flips.sum::<u64>() > WRITTEN_SEEDS);
}

/// Fewer: it is what the others go through, and one thing more.
const WRITTEN_SEEDS: u64 = 20;

/// Records are acknowledged before they are flushed, and a minority of the copies loses its power.
#[test]
fn what_was_not_flushed_is_in_another_copy() {
    let run = |seed| cluster::run(seed, &cluster::Setting::written(seed));
    let (reports, failures) = seeds("written", 0..WRITTEN_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);
    let losses = reports.iter().map(|(_, r)| u64::from(r.harm.power_losses));
    assert!(losses.sum::<u64>() > WRITTEN_SEEDS);
}

#[test]
fn a_cluster_whose_members_and_topics_change_keeps_its_promise() {
    let run = |seed| cluster::run(seed, &cluster::Setting::members());
    let (reports, failures) = seeds("members", 0..WRITTEN_SEEDS, FAILURES_MAX, run);
    assert_eq!(failures, []);
    let sum = |of: fn(&cluster::Changed) -> u32| {
        let all = reports.iter().map(|(_, r)| u64::from(of(&r.changed)));
        all.sum::<u64>()
    };
    assert!(sum(|c| c.moves) > 10 * WRITTEN_SEEDS);
    assert!(sum(|c| c.topics) > 2 * WRITTEN_SEEDS);
    assert!(sum(|c| c.removed) > WRITTEN_SEEDS / 5);
}

#[test]
fn a_seed_replays_identically() {
    let setting = log::Setting::default();
    let cluster = cluster::Setting::of;
    let one = cluster(1);
    let three = cluster(3);
    let five = cluster(5);
    let members = cluster::Setting::members();
    let twice = |run: &dyn Fn(u64) -> u64| {
        let first: Vec<u64> = (0..3).map(run).collect();
        let again: Vec<u64> = (0..3).map(run).collect();
        assert_eq!(first, again);
        assert_ne!(first[0], first[1], "seeds differ");
    };
    twice(&|seed| log::run(seed, &setting).trace_hash);
    twice(&|seed| compact::run(seed, &compact::Setting::default()).trace_hash);
    twice(&|seed| cluster::run(seed, &one).trace_hash);
    twice(&|seed| cluster::run(seed, &three).trace_hash);
    twice(&|seed| cluster::run(seed, &five).trace_hash);
    twice(&|seed| cluster::run(seed, &members).trace_hash);
}

/// Its journal has more than a follower's memory may hold, and it doesn't know that any of it is committed.
#[test]
fn a_node_that_starts_with_its_memory_full_catches_up() {
    let report = cluster::run(1152, &cluster::Setting::rotten());
    assert!(report.harm.power_losses > 0);
}

/// A majority of flushed copies is enough, also where the disk that hangs is the leader's.
#[test]
fn a_disk_that_hangs_holds_up_nobody() {
    for felt in figures("hang", 20, cluster::hang) {
        assert_eq!(felt.unanswered, 0, "{felt:?}");
        assert!(felt.longest < Duration::from_millis(20), "{felt:?}");
    }
}

/// What so many seeds have measured.
fn figures<T: Send>(name: &str, count: u64, run: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let (found, failures) = seeds(name, 0..count, FAILURES_MAX, run);
    assert_eq!(failures, []);
    found.into_iter().map(|(_, found)| found).collect()
}

#[test]
fn nodes_that_restart_in_turn_leave_no_record_in_doubt() {
    for felt in figures("restart", 6, |seed| cluster::pause(seed, Loss::Restart)) {
        assert_eq!(felt.unanswered, 0, "{felt:?}");
        assert!(felt.longest < Duration::from_millis(50), "{felt:?}");
    }
}

#[test]
fn a_node_that_is_lost_is_felt_for_a_moment() {
    for (name, loss, ms_max) in [
        ("kill", Loss::Kill, 100),
        ("stop", Loss::Hang, 2_000),
        ("split", Loss::Cut, 2_000),
    ] {
        for felt in figures(name, 4, |seed| cluster::pause(seed, loss)) {
            let longest_max = Duration::from_millis(ms_max);
            assert!(felt.longest < longest_max, "{loss:?}: {felt:?}");
        }
    }
}

#[test]
fn a_new_disk_is_filled_at_the_permitted_rate_and_producers_do_not_feel_it() {
    for done in figures("repair", 4, |seed| cluster::repair(seed, Repair::Limited)) {
        assert!((80..=110).contains(&done.rate_percent), "{done:?}");
        assert!(done.meanwhile.p99 <= 2 * done.before.p99, "{done:?}");
        assert!(done.written_percent <= 105, "{done:?}");
    }
}

#[test]
fn leaders_and_followers_write_large_batches_once() {
    for percents in figures("bulk", 2, cluster::bulk_percent) {
        assert!(percents.iter().all(|p| *p >= 90), "{percents:?}");
    }
}

/// The leaders' logs are trimmed all the time, and the network carries three times what producers write.
#[test]
fn a_repair_never_chases_itself() {
    for done in figures("chase", 4, |seed| cluster::repair(seed, Repair::Chased)) {
        // One of the two leaders may have four of the six partitions: then the other's way is idle in the end.
        assert!(done.rate_percent >= 60, "{done:?}");
        assert!(done.written_percent <= 105, "{done:?}");
    }
}

fn copied(copying: Copying) -> Vec<Copied> {
    let all = figures("yielding", 1, |seed| cluster::yielding(seed, copying));
    println!("{copying:?}: {all:?}");
    all
}

/// The disks have no outliers, so the p99 before is hardly more than one flush. Without yielding it is tens of times that.
/// It varies by a factor of two between seeds, so the bounds are for medians.
fn check_yields(copying: Copying, p99_percent_max: u32) {
    let all = figures("yielding", 7, |seed| cluster::yielding(seed, copying));
    let is_mild = |done: &&Copied| {
        let [before, meanwhile] = done.felt.expect("producers have written");
        meanwhile.p99 <= before.p99 * p99_percent_max / 100
    };
    let is_fast = |done: &&Copied| done.written_percent >= 50;
    assert!(
        2 * all.iter().filter(is_mild).count() > all.len(),
        "{all:?}"
    );
    assert!(
        2 * all.iter().filter(is_fast).count() > all.len(),
        "{all:?}"
    );
    for done in all {
        assert!(done.has_yielded, "{done:?}");
        assert_eq!(
            done.appended_percent < 25,
            copying == Copying::Segments,
            "{done:?}"
        );
    }
}

#[test]
fn a_repair_yields_to_the_producers_of_its_senders() {
    check_yields(Copying::NewDisk, 250);
}

/// These producers share one journal with the move, so each record also waits for a flush of the move's.
#[test]
fn a_move_yields_to_the_producers_of_its_receiver() {
    check_yields(Copying::Move, 400);
}

#[test]
fn a_snapshot_yields_to_the_producers_of_its_receiver() {
    check_yields(Copying::Segments, 300);
}

#[test]
fn a_move_yields_no_further_than_its_floor() {
    for done in copied(Copying::SlowerDisk) {
        assert!(done.has_yielded && done.written_percent >= 25, "{done:?}");
    }
}

#[test]
fn nothing_yields_without_producers_or_while_a_quorum_waits() {
    for done in [Copying::Unwatched, Copying::Needed]
        .into_iter()
        .flat_map(copied)
    {
        assert!(!done.has_yielded && done.written_percent >= 85, "{done:?}");
    }
}

/// Whatever a cut has interrupted goes on as soon as the nodes hear each other again.
#[test]
fn a_cluster_is_whole_soon_after_a_cut() {
    for longest in figures("cut", 20, cluster::cut) {
        assert!(longest < Duration::from_secs(3), "{longest:?}");
    }
}

/// The others have let their logs go on without it. It gets what there is, leads, and knows the producers.
#[test]
fn a_node_comes_back_after_the_start_of_the_log_has_passed_it() {
    let (_, failures) = seeds("absence", 0..4, FAILURES_MAX, cluster::absence);
    assert_eq!(failures, []);
}
