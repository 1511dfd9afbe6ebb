//! Compares reports with those in `tests/released/frames/status.txt`. A reader takes a missing key
//! as zero, so only this test notices a key that is renamed. A released sample keeps its name and
//! its value.

use corelog_fuzz::{FrameSample, assert_each_variant, check_recorded};

use crate::diagnosis::Hint;
use crate::mirror::{MirrorHealth, MirrorMetrics};
use crate::recent::{
    BusiestTopic, ClientRates, ConsumerGroupMetrics, CoreUtilization, DiskSpaceMetrics,
    LatencyPercentiles, PartitionSkew, ProducePhaseLatencies, RecentMetrics, SlowProduce,
    TopicLoad,
};
use crate::{HistoryPoint, MetricsReport, TierHealth, TieredTopicMetrics};

#[test]
fn reports_are_as_recorded() {
    let encode = |report: &MetricsReport| report.clone().encode();
    let samples = [
        FrameSample::new("report", report(), encode, MetricsReport::decode),
        FrameSample::new("report/level-6", report_of_level_6(), encode, MetricsReport::decode),
        FrameSample::new("report/level-7", report_of_level_7(), encode, MetricsReport::decode),
    ];
    check_recorded("status.txt", &samples);
}

#[test]
fn each_state_of_a_mirror_has_a_sample() {
    use MirrorHealth::*;
    let mirrors = report_of_level_6().figures.mirrors;
    assert_each_variant!(
        mirrors.iter().map(|mirror| mirror.state),
        [Idle, Running, Waiting, Silent, Stopped, Stranded, Unknown]
    );
}

#[test]
fn each_state_of_a_tiered_topic_has_a_sample_and_one_name() {
    use TierHealth::*;
    let topics = report_of_level_7().figures.tiered_topics;
    assert_each_variant!(
        topics.iter().map(|topic| topic.state),
        [
            Ok,
            CopyDisabled,
            ReadOnly,
            Behind,
            OpenTransaction,
            BucketError,
            CorruptRecords,
            ObjectLost,
            Unknown
        ]
    );

    for topic in topics {
        assert_eq!(TierHealth::from_name(topic.state.name()), topic.state);
    }
}

/// Returns a report that sets every field of release 23bcccd.
fn report() -> MetricsReport {
    let hint = Hint {
        kind: "kind".into(),
        node: Some(1),
        core: Some(2),
        topic: Some("topic".into()),
        partition: Some(3),
        group: Some("group".into()),
        client: Some("client".into()),
        since_ms: Some(4),
        seconds_left: Some(5),
        message: "message".into(),
        without_topic: Some("without topic".into()),
        ..Hint::default()
    };

    MetricsReport {
        version: "version".into(),
        up_seconds: 6,
        figures: RecentMetrics {
            groups: vec![group()],
            clients: vec![client()],
            ..recent_metrics()
        },
        points: vec![HistoryPoint { in_bytes: 7, out_bytes: 8, p99_us: 9 }],
        hints: vec![hint],
    }
}

fn recent_metrics() -> RecentMetrics {
    let busiest = BusiestTopic {
        topic: "topic".into(),
        partition: Some(10),
        percent: 11,
        skew: Some(PartitionSkew { in_bytes_per_second: 12, percent: 13 }),
    };
    let timing = |count, p50_us, p99_us| LatencyPercentiles { count, p50_us, p99_us };

    RecentMetrics {
        cores: vec![CoreUtilization { busy_percent: 14, busiest: Some(busiest) }],
        in_bytes_per_second: 15,
        out_bytes_per_second: 16,
        produce: timing(17, 18, 19),
        phases: ProducePhaseLatencies {
            queue_us: 20,
            flush_us: 21,
            replication_us: 22,
            send_us: 23,
            ..ProducePhaseLatencies::default()
        },
        flush: timing(24, 25, 26),
        usual_flush_us: Some(27),
        disk: DiskSpaceMetrics {
            total_bytes: 28,
            free_bytes: 29,
            reserve_bytes: 30,
            full_in_seconds: Some(31),
        },
        topics: vec![TopicLoad {
            name: "topic".into(),
            in_bytes_per_second: 32,
            out_bytes_per_second: 33,
            size_bytes: 34,
            ..TopicLoad::default()
        }],
        ..RecentMetrics::default()
    }
}

fn group() -> ConsumerGroupMetrics {
    ConsumerGroupMetrics {
        id: "group".into(),
        members: Some(35),
        lag_records: 36,
        lag_seconds: 37,
        topic: Some("topic".into()),
        trend_records_per_minute: Some(38),
        ..ConsumerGroupMetrics::default()
    }
}

fn client() -> ClientRates {
    ClientRates {
        id: "client".into(),
        principal: "principal".into(),
        address: "address".into(),
        connections: 39,
        busy_per_mille: 40,
        requests_per_second: 41,
        produces_per_second: 42,
        in_bytes_per_second: 43,
        out_bytes_per_second: 44,
    }
}

/// Returns a report that also sets the fields of feature level 6.
fn report_of_level_6() -> MetricsReport {
    use MirrorHealth::*;

    let mut report = report();
    let metrics = &mut report.figures;
    metrics.in_records_per_second = 45;
    metrics.flush_mean_us = 46;
    metrics.phases.hop_us = 47;
    metrics.topics[0].in_records_per_second = 48;
    metrics.groups[0].is_lag_partial = true;
    metrics.groups[0].uncommitted_seconds = 49;
    metrics.groups[0].last_commit_ms = Some(50);
    metrics.slowest_produces = vec![SlowProduce {
        node: 51,
        at_ms: 52,
        total_us: 53,
        queue_us: 54,
        hop_us: 55,
        flush_us: 56,
        replication_us: 57,
    }];

    let mirror = |state| MirrorMetrics {
        topic: "topic".into(),
        role: "role".into(),
        reverse: true,
        partitions: 58,
        state,
        message: "message".into(),
        lag_records: Some(59),
        lag_seconds: Some(60),
        skipped_offsets: 61,
    };
    let states = [Idle, Running, Waiting, Silent, Stopped, Stranded, Unknown];
    metrics.mirrors = states.map(mirror).to_vec();
    report
}

/// Returns a report that sets the fields of tiered storage.
fn report_of_level_7() -> MetricsReport {
    use TierHealth::*;

    let tiered = |state| TieredTopicMetrics {
        topic: "topic".into(),
        partitions: 62,
        state,
        local_bytes: 63,
        remote_bytes: 64,
        pending_bytes: 65,
        pending_seconds: 66,
    };
    let states = [
        Ok,
        CopyDisabled,
        ReadOnly,
        Behind,
        OpenTransaction,
        BucketError,
        CorruptRecords,
        ObjectLost,
        Unknown,
    ];

    let mut report = MetricsReport::default();
    report.figures.tiered_topics = states.map(tiered).to_vec();
    report
}
