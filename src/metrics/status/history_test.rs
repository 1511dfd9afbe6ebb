//! Tests that each hint appears when it should, and not in situations that only look similar.

use std::ops::Range;

use super::NodeHistory;
use super::report::REPORT_BYTES_MAX;
use crate::*;

const GB: u64 = 1_000_000_000;
const MB: u64 = 1_000_000;
/// The time that a hint may take to appear. Metrics cover the last ten seconds, which leaves fifty
/// of a minute.
const HINT_DEADLINE_SECONDS: u64 = 50;

fn timing(count: u64, p50_us: u64) -> LatencyPercentiles {
    let p99_us = p50_us * 2;
    LatencyPercentiles { count, p50_us, p99_us }
}

fn topic(name: &str, size_bytes: u64) -> TopicLoad {
    TopicLoad { name: name.into(), size_bytes, ..TopicLoad::default() }
}

fn healthy_metrics() -> RecentMetrics {
    RecentMetrics {
        cores: vec![CoreUtilization::default(); 4],
        flush: timing(1_000, 400),
        disk: DiskSpaceMetrics {
            total_bytes: 1_000 * GB,
            free_bytes: 540 * GB,
            ..DiskSpaceMetrics::default()
        },
        topics: vec![topic("audit", 100 * GB), topic("clicks", 300 * GB)],
        ..RecentMetrics::default()
    }
}

/// Returns the history of node 3 of three, which has been healthy for its first minute.
fn healthy_node() -> NodeHistory {
    let mut history = NodeHistory::new(3);
    history.set_node_count(3);
    assert_eq!(run(&mut history, 0..60, |_, _| {}), [""; 0]);
    history
}

/// Feeds `history` the metrics of each second in `span`, and returns the lines to log. `change`
/// modifies healthy metrics, and gets the seconds since the span began.
fn run(
    history: &mut NodeHistory,
    span: Range<u64>,
    change: impl Fn(u64, &mut RecentMetrics),
) -> Vec<String> {
    let mut lines = Vec::new();
    for second in span.clone() {
        let mut metrics = healthy_metrics();
        change(second - span.start, &mut metrics);

        for hint_change in history.observe(second, 0, metrics) {
            lines.push(match hint_change {
                HintChange::Began(hint) => hint.message,
                HintChange::Ended(hint) => format!("ended: {}", hint.kind),
            });
        }
    }

    lines
}

#[track_caller]
fn assert_hint(change: impl Fn(u64, &mut RecentMetrics), expected: &str) {
    assert_eq!(run(&mut healthy_node(), 60..60 + HINT_DEADLINE_SECONDS, change), [expected]);
}

#[track_caller]
fn assert_no_hint(change: impl Fn(u64, &mut RecentMetrics)) {
    assert_eq!(run(&mut healthy_node(), 60..1_500, change), [""; 0]);
}

#[test]
fn a_slow_disk_is_compared_with_what_is_usual() {
    let slow = "node 3: the disk is slow, a flush takes 38 ms (usually 0.4 ms)";
    let hidden =
        format!("{slow}; other replicas hide the delay from producers, so don't stop another node");
    assert_hint(|_, f| f.flush = timing(200, 38_000), &hidden);

    let delays_producers =
        |_, f: &mut RecentMetrics| (f.flush, f.produce) = (timing(200, 38_000), timing(9, 41_000));
    assert_hint(delays_producers, &format!("{slow}; this delays producers"));
    assert_hint(|_, f| f.flush_mean_us = 200_000, &hidden.replace("38", "200"));

    let from_the_start =
        run(&mut NodeHistory::new(1), 0..30, |_, f| f.flush = timing(1, 2_000_000));
    let expected = "node 1: the disk is slow, a flush takes 2.0 s; this delays producers";
    assert_eq!(from_the_start, [expected]);
}

#[test]
fn a_disk_that_is_as_slow_as_ever_gives_no_hint() {
    let spinning = |_, f: &mut RecentMetrics| f.flush = timing(200, 38_000);
    assert_eq!(run(&mut NodeHistory::new(1), 0..300, spinning), [""; 0]);
    assert_no_hint(|_, f| f.flush = timing(1_000, 8_000));
    assert_no_hint(|_, f| f.flush = timing(2, 200_000));
    assert_no_hint(|second, f| f.flush.p50_us *= if second % 30 < 8 { 100 } else { 1 });
}

#[test]
fn a_hint_is_logged_once_and_when_it_ends() {
    let mut history = healthy_node();
    let flickering = |second, f: &mut RecentMetrics| {
        f.flush.p50_us *= if second % 30 < 20 { 100 } else { 1 };
    };

    assert_eq!(run(&mut history, 60..7_990, flickering).len(), 1);
    let hints = history.report().hints;
    assert!(hints[0].message.contains("(usually 0.4 ms)"), "{hints:?}");

    let ended = run(&mut history, 7_990..8_010, |_, _| {});
    assert_eq!(ended, ["ended: slow_disk"]);
    assert_eq!(history.report().hints, []);
}

#[test]
fn a_disk_that_fills_names_the_topic_that_grows() {
    let mut history = healthy_node();
    let lines = run(&mut history, 60..60 + HINT_DEADLINE_SECONDS, |second, f| {
        f.disk.free_bytes -= second * 50 * MB;
        f.topics[0].size_bytes += second * 45 * MB;
        f.topics[1].size_bytes += second * 5 * MB;
    });

    assert_eq!(lines.len(), 1);
    assert_eq!(
        history.report().hints[0].message,
        "node 3: the disk will be full in 3 hours, 46 % is used; topic audit grows fastest, by 45 MB/s"
    );

    assert_hint(
        |_, f| f.disk.free_bytes = 70 * GB,
        "node 3: the disk is nearly full, 70 GB is left; topic clicks is the largest, with 300 GB",
    );
}

#[test]
fn a_disk_that_other_files_fill_blames_no_topic() {
    let lines = run(&mut healthy_node(), 60..900, |second, f| {
        f.disk.free_bytes -= second * 20 * MB;
        f.topics[0].size_bytes += second * 1_000;
    });
    let expected = "node 3: the disk will be full in 7 hours, 47 % is used; no topic is the cause: all topics together use 400 GB";
    assert_eq!(lines, [expected]);
}

#[test]
fn a_small_topic_that_grows_on_a_full_disk_is_not_blamed() {
    let lines = run(&mut NodeHistory::new(3), 0..60, |second, f| {
        f.disk.free_bytes = 70 * GB - second * 1_000;
        f.topics = vec![topic("audit", 5 * GB + second * 1_000)];
    });
    let expected = "node 3: the disk is nearly full, 70 GB is left; no topic is the cause: all topics together use 5.0 GB";
    assert_eq!(lines, [expected]);
}

#[test]
fn a_disk_that_retention_keeps_from_filling_gives_no_hint() {
    let sawtooth = |second: u64, f: &mut RecentMetrics| {
        f.disk.free_bytes += (300 - second % 300) * 50 * MB;
        f.topics[0].size_bytes += second % 300 * 50 * MB;
    };

    let mut history = healthy_node();
    assert_eq!(run(&mut history, 60..1_500, sawtooth), [""; 0]);
    assert_eq!(history.report().figures.disk.full_in_seconds, None);

    assert_no_hint(|second, f| {
        f.disk.free_bytes -= second * MB;
        f.topics[0].size_bytes += second * MB;
    });

    // Another program writes one file.
    assert_no_hint(|_, f| f.disk.free_bytes -= GB);
    assert_no_hint(|_, f| f.disk = DiskSpaceMetrics::default());
}

fn core(busy_percent: u8, partition: Option<i32>, percent: u8) -> CoreUtilization {
    CoreUtilization {
        busy_percent,
        busiest: Some(BusiestTopic { topic: "clicks".into(), partition, percent, skew: None }),
    }
}

#[test]
fn a_hot_core_names_its_partition_or_its_topic() {
    let check = |partition, percent, cause: &str| {
        let expected = format!("node 3: core 3 is at 100 % load{cause}");
        assert_hint(|_, f| f.cores[3] = core(100, partition, percent), &expected);
    };

    check(None, 71, ", 71 % of it from topic clicks");
    check(
        Some(4),
        88,
        ", 88 % of it from partition 4 of topic clicks; a partition uses one core, so spread its records over more \
         partitions",
    );
    check(Some(1), 9, "; no single topic is the cause");
}

fn skewed_core(busy_percent: u8, percent: u8, in_bytes_per_second: u64) -> CoreUtilization {
    let mut core = core(busy_percent, Some(4), 90);
    core.busiest.as_mut().unwrap().skew = Some(PartitionSkew { in_bytes_per_second, percent });
    core
}

#[test]
fn a_hot_partition_is_named_before_its_core_is_hot() {
    assert_hint(
        |_, f| f.cores[3] = skewed_core(35, 97, 300 * MB),
        "node 3: partition 4 of topic clicks is hot: it receives 97 % of the topic's writes (300 MB/s), and core 3 is at \
         35 % load; most records have the same key or are sent to this partition",
    );
}

#[test]
fn a_partition_that_is_cheap_or_like_the_others_gives_no_hint() {
    assert_no_hint(|_, f| f.cores[3] = skewed_core(35, 40, 300 * MB));
    assert_no_hint(|_, f| f.cores[3] = skewed_core(2, 97, 5 * MB));
    assert_no_hint(|_, f| f.cores[3] = skewed_core(35, 97, 9_000));
}

#[test]
fn a_group_that_keeps_up_has_no_trend_between_its_commits() {
    let mut history = healthy_node();
    run(&mut history, 60..104, |s, f| f.groups = committing_group(1, s, s % 5));
    let groups = history.report().figures.groups;
    assert_eq!(groups[0].trend_records_per_minute, Some(0));
}

#[test]
fn a_core_with_time_to_spare_gives_no_hint() {
    assert_no_hint(|_, f| f.cores[3] = core(70, Some(4), 100));
    assert_no_hint(|second, f| f.cores[0].busy_percent = if second % 20 < 8 { 100 } else { 5 });
}

fn client(connections: u64, produces_per_second: u64, bytes: u64) -> Vec<ClientRates> {
    vec![ClientRates {
        id: "fluentbit".into(),
        connections,
        requests_per_second: produces_per_second,
        produces_per_second,
        in_bytes_per_second: produces_per_second * bytes,
        ..ClientRates::default()
    }]
}

#[test]
fn tiny_batches_name_their_client() {
    assert_hint(
        |_, f| f.clients = client(2, 31_000, 200),
        "client fluentbit sends 31,000 produce requests/s of only 200 bytes each; set linger.ms=5 to batch them into 400 requests/s",
    );
}

#[test]
fn batches_that_lingering_would_not_improve_give_no_hint() {
    assert_no_hint(|_, f| f.clients = client(2, 31_000, 16_000));
    assert_no_hint(|_, f| f.clients = client(1, 300, 200));
    assert_no_hint(|_, f| f.clients = client(1_000, 31_000, 200));
    assert_no_hint(|_, f| f.clients = client(1, 0, 0));
}

fn group(members: u32, lag_records: u64, lag_seconds: u64) -> Vec<ConsumerGroupMetrics> {
    vec![ConsumerGroupMetrics {
        id: "search".into(),
        members: Some(members),
        lag_records,
        lag_seconds,
        topic: Some("clicks".into()),
        ..ConsumerGroupMetrics::default()
    }]
}

/// Returns a group that committed all existing records `pause` seconds before `second`. 900 records
/// arrive per second.
fn committing_group(members: u32, second: u64, pause: u64) -> Vec<ConsumerGroupMetrics> {
    let mut groups = group(members, pause * 900, pause);
    groups[0].uncommitted_seconds = pause;
    groups[0].last_commit_ms = i64::try_from((second - pause) * 1_000).ok();
    groups
}

/// Returns a group that commits every `period` seconds. `lag_after_commit` gives its lag in records
/// after the commit at a given second.
fn backlogged_group(
    second: u64,
    period: u64,
    lag_after_commit: impl Fn(u64) -> u64,
    lag_seconds: u64,
) -> Vec<ConsumerGroupMetrics> {
    let mut groups = committing_group(1, second, second % period);
    groups[0].lag_records += lag_after_commit(second - second % period);
    groups[0].lag_seconds = lag_seconds;
    groups
}

#[test]
fn the_hint_about_a_lagging_group_describes_its_members() {
    let lag =
        "group search lags by 40 s and 36,000 records in topic clicks, and the lag grows by 900/s";
    let stopped = format!("{lag}; a member has not committed for 40 s");
    assert_hint(|s, f| f.groups = committing_group(3, s, s.saturating_sub(5)), &stopped);

    let gone = format!("{lag}; it has no members");
    assert_hint(|s, f| f.groups = committing_group(0, s, s), &gone);

    assert_hint(
        |s, f| f.groups = backlogged_group(s, 5, |_| 5_000, 580 + s),
        "group search lags by 10 min and 5,000 records in topic clicks, and it is not catching up; it has 1 member",
    );

    let slow = run(&mut healthy_node(), 60..900, |s, f| {
        f.groups = backlogged_group(s, 5, |committed| committed * 90, s / 10)
    });
    assert!(slow.len() == 1 && slow[0].contains("grows by 90/s"), "{slow:?}");

    let never = run(&mut healthy_node(), 60..400, |s, f| f.groups = committing_group(1, s, s));
    assert!(never[0].ends_with("has not committed for 5 min"), "{never:?}");
}

#[test]
fn a_group_that_keeps_up_catches_up_or_is_abandoned_gives_no_hint() {
    assert_no_hint(|s, f| f.groups = committing_group(3, s, s % 30));
    assert_no_hint(|s, f| f.groups = group(3, 9_000_000 - s * 900, 9_000 - s));
    assert_no_hint(|s, f| f.groups = group(0, 88_000 + s, 1_000_000 + s));
    // A small constant lag, as transaction markers cause.
    assert_no_hint(|s, f| f.groups = group(3, 12, 500 + s));
}

#[test]
fn records_with_old_timestamps_make_no_group_abandoned() {
    let mut history = crate::diagnosis::LagHistories::default();
    for second in 0..100 {
        let mut groups = committing_group(0, second, second);
        groups[0].lag_seconds += 1_000_000;
        history.observe(second, second.cast_signed() * 1000, &mut groups);
        assert!(second < 60 || history.is_lagging(&groups[0]));
    }
}

#[test]
fn a_member_that_stops_within_a_small_backlog_is_named() {
    let stops = |members, second: u64| {
        let mut groups = committing_group(members, second, second.saturating_sub(5));
        groups[0].lag_records = 500;
        groups
    };

    assert_hint(
        |s, f| f.groups = stops(1, s),
        "group search lags by 40 s and 500 records in topic clicks, and it is not catching up; a member has not \
         committed for 40 s",
    );
    assert_no_hint(|s, f| f.groups = stops(0, s));
}

#[test]
fn ordinary_but_odd_consumers_are_not_blamed() {
    for period in [60, 120, 300] {
        assert_no_hint(|s, f| f.groups = committing_group(1, s, s % period));
        // A new group works through a day of records.
        assert_no_hint(|s, f| {
            f.groups =
                backlogged_group(s, period, |committed| 9_000_000 - committed * 900, 86_000 - s)
        });
    }

    // Three members commit once per minute, in turn.
    assert_no_hint(|s, f| f.groups = committing_group(3, s, s.min(40 + s % 20)));

    // A burst comes every five minutes, and takes as long to read.
    assert_no_hint(|s, f| {
        f.groups = backlogged_group(s, 5, |committed| (300 - committed % 300) * 9_000, s % 300)
    });

    // The group switches to another topic, and reads it from the start.
    assert_no_hint(|s, f| {
        f.groups = match s {
            0..100 => committing_group(1, s, s % 5),
            _ => backlogged_group(s, 5, |committed| 9_000_000 - committed * 900, 86_000 - s),
        }
    });

    // The group has started at the end of an idle topic, and has nothing to commit.
    assert_no_hint(|_, f| f.groups = group(1, 50_000, 0));
}

#[test]
fn a_disk_fills_at_its_current_rate_after_space_was_freed() {
    let mut history = healthy_node();
    run(&mut history, 60..65, |_, f| f.disk.free_bytes = 200 * GB);
    let lines = run(&mut history, 65..140, |second, f| {
        f.disk.free_bytes -= second * 500 * MB;
        f.topics[0].size_bytes += second * 500 * MB;
    });

    assert_eq!(history.report().figures.disk.full_in_seconds, Some(1_006));
    assert!(lines[0].contains("topic audit grows fastest"), "{lines:?}");
}

#[test]
fn the_history_is_an_hour_with_gaps_where_the_node_stood_still() {
    let mut history = healthy_node();
    let writes = |_, f: &mut RecentMetrics| f.in_bytes_per_second = 7;
    run(&mut history, 60..4_000, writes);
    run(&mut history, 4_020..4_021, writes);
    let points = history.report().points;
    let last: Vec<u64> = points[356..].iter().map(|point| point.in_bytes).collect();
    assert_eq!(last, [7, 0, 0, 7]);
}

#[test]
fn a_report_is_bounded_whatever_clients_call_themselves() {
    let mut history = healthy_node();
    run(&mut history, 60..62, |_, f| {
        let named = |n: u64| ConsumerGroupMetrics {
            id: format!("{n}{}", "g".repeat(30_000)),
            lag_records: n,
            ..ConsumerGroupMetrics::default()
        };
        f.groups = (0..200).map(named).collect();
        f.topics = (0..3_000).map(|n| topic(&n.to_string(), n)).collect();
    });

    let bytes = history.report().encode();
    assert!(bytes.len() <= REPORT_BYTES_MAX);

    let metrics = MetricsReport::decode(&bytes).unwrap().figures;
    let first = (metrics.groups[0].lag_records, metrics.topics[0].size_bytes);
    assert_eq!(first, (199, 2_999));
}

#[test]
fn a_report_of_another_version_is_read() {
    let later = br#"{"up_seconds":5,"new":[1],"figures":{"in_bytes_per_second":2,"newer":{}}}"#;
    let report = MetricsReport::decode(later).unwrap();
    assert_eq!((report.up_seconds, report.figures.in_bytes_per_second), (5, 2));
    assert_eq!(MetricsReport::decode(b""), None);
}
