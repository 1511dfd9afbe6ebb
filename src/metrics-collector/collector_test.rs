//! Tests of the aggregation of samples into metrics.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{
    CoreId, GroupId, NodeId, Offset, PartitionIndex, Principal, RaftMember, TimestampMs, TopicId,
};
use corelog_broker::sample::{ClusterSample, GroupPartitionProgress, GroupsSample, ReplicaSample};
use corelog_broker::{PartitionKey, ReplicaTraffic};
use corelog_cluster::{
    MetadataImage, MetadataRecord, MoveReason, NodeRegistration, PartitionMove,
    PartitionRegistration, TierChange, TopicCreated,
};
use corelog_front::{ClientCost, ClientName};
use corelog_metrics::{
    IntervalMetrics, MetricsReport, NAMED_ROWS_MAX, NodeMonitor, OTHER_ROW_NAME,
};

use super::sampling::IntervalSample;
use super::{MetricsCollector, MetricsSample};

const NODE: NodeId = NodeId(1);
const SECOND: Duration = Duration::from_secs(1);

/// Returns the only partition of a topic. The topic with the number 7 is named `t7`.
fn key(topic: u32) -> PartitionKey {
    PartitionKey {
        topic: TopicId(u128::from(topic + 1).to_be_bytes()),
        partition: PartitionIndex(0),
    }
}

/// Builds metadata with one node and this many topics of one partition each.
fn image(topics: u32) -> Arc<MetadataImage> {
    let mut image = MetadataImage::default();
    let _ = image.apply(&MetadataRecord::Node(NodeRegistration {
        id: NODE,
        cores: 1,
        ..NodeRegistration::default()
    }));

    for topic in 0..topics {
        let id = u64::from(topic) + 1;
        let _ = image.apply(&MetadataRecord::TopicCreated(TopicCreated {
            id: key(topic).topic,
            name: format!("t{topic}"),
            partitions: vec![PartitionRegistration {
                index: PartitionIndex(0),
                group: GroupId(id),
                replicas: vec![RaftMember { node: NODE, id }],
                moving: None,
            }],
            configs: Default::default(),
        }));
    }

    Arc::new(image)
}

/// Builds the sample of a leader that ends at offset `end`, and has received one batch of `end`
/// bytes.
fn replica(topic: u32, end: u32) -> ReplicaSample {
    ReplicaSample {
        key: key(topic),
        is_leader: true,
        is_in_sync: true,
        log_start: Offset(0),
        high_watermark: Offset(end.into()),
        records_end: Some(Offset(end.into())),
        size_bytes: end.into(),
        traffic: ReplicaTraffic {
            in_bytes: end.into(),
            in_batches: 1,
            ..ReplicaTraffic::default()
        },
    }
}

/// Builds a sample of one second, in which the core was busy for a quarter.
fn interval(
    image: &Arc<MetadataImage>,
    replicas: impl IntoIterator<Item = ReplicaSample>,
) -> IntervalSample {
    let mut interval =
        IntervalSample { length: SECOND, busy: SECOND / 4, ..IntervalSample::default() };
    interval.broker.replicas.extend(replicas);
    interval.broker.cluster =
        Some(ClusterSample { image: Arc::clone(image), ..ClusterSample::default() });
    interval
}

fn add_sample(
    collector: &mut MetricsCollector,
    second: u32,
    core: u16,
    interval: IntervalSample,
) -> Option<IntervalMetrics> {
    collector.add_sample(second * SECOND, CoreId(core), MetricsSample::Interval(Box::new(interval)))
}

/// Builds a group's position in a topic. A negative `offset` means no commit.
fn progress(group: &str, topic: u32, offset: i64) -> GroupPartitionProgress {
    GroupPartitionProgress {
        group: group.into(),
        member_count: Some(2),
        topic: key(topic).topic,
        partition: PartitionIndex(0),
        offset: (offset >= 0).then_some(Offset(offset)),
        committed_at: None,
        completed_count: 0,
    }
}

#[test]
fn the_largest_are_named_and_nothing_of_the_rest_is_lost() {
    const MANY: u32 = 10_000;
    let image = image(MANY);
    let mut collector = MetricsCollector::new(NODE, 1);

    let groups = (0..MANY).map(|topic| progress(&format!("g{topic}"), topic, 0));
    let sample = GroupsSample { pages: vec![groups.collect()], ..GroupsSample::default() };
    collector.add_sample(SECOND, CoreId(0), MetricsSample::Groups(sample));

    let mut sample = interval(&image, (0..MANY).map(|topic| replica(topic, topic)));
    sample.requests.clients.extend((0..MANY).map(|client| {
        let principal = Principal::anonymous();
        let id = format!("c{client}");
        let cost = ClientCost {
            requests: 1,
            busy: client * Duration::from_micros(1),
            ..ClientCost::default()
        };
        (Some(Arc::new(ClientName { principal, id })), cost)
    }));

    let metrics = add_sample(&mut collector, 1, 0, sample).unwrap();
    let topics = &metrics.topics;
    let groups = &metrics.groups;
    let clients = &metrics.clients;
    assert_eq!([topics.len(), groups.len(), clients.len()], [NAMED_ROWS_MAX + 1; 3]);

    let names = |index: usize| [&*topics[index].name, &groups[index].id, &clients[index].client_id];
    assert_eq!(names(0), ["t9999", "g9999", "c9999"]);
    assert_eq!(names(NAMED_ROWS_MAX - 1), ["t9000", "g9000", "c9000"]);
    assert_eq!(names(NAMED_ROWS_MAX), [OTHER_ROW_NAME; 3]);

    let total = u64::from((0..MANY).sum::<u32>());
    assert_eq!(metrics.total_traffic().in_bytes, total);
    assert_eq!(groups.iter().map(|g| g.lag_records).sum::<u64>(), total);
    assert_eq!(clients.iter().map(|c| c.requests).sum::<u64>(), u64::from(MANY));
    assert_eq!(metrics.hot_partitions[0].topic, "t9999");

    let (_, report, _) = NodeMonitor::new(NODE.0).observe(1, metrics);
    let decoded = MetricsReport::decode(&report.encode()).unwrap().figures;
    assert_eq!(decoded.groups.len(), MANY as usize);
    assert_eq!(decoded.topics.iter().map(|t| t.size_bytes).sum::<u64>(), total);
}

#[test]
fn a_stuck_core_holds_nothing_up_and_is_counted_once() {
    let image = image(2);
    let mut collector = MetricsCollector::new(NODE, 2);
    let sample = |topic| interval(&image, [replica(topic, 100)]);
    let summary = |metrics: IntervalMetrics| {
        let size: u64 = metrics.topics.iter().map(|topic| topic.size_bytes).sum();
        (metrics.total_traffic().in_bytes, size, metrics.cores[1].busy_fraction)
    };

    assert_eq!(add_sample(&mut collector, 1, 0, sample(0)), None);
    assert_eq!(add_sample(&mut collector, 1, 1, sample(1)).map(summary), Some((200, 200, 0.25)));

    assert_eq!(add_sample(&mut collector, 2, 0, sample(0)), None);
    assert_eq!(add_sample(&mut collector, 3, 0, sample(0)).map(summary), Some((100, 200, 0.0)));

    assert_eq!(collector.finish_if_overdue(4 * SECOND), None);
    let metrics = collector.finish_if_overdue(9 * SECOND).unwrap();
    assert_eq!(summary(metrics), (100, 200, 0.0));
}

#[test]
fn a_group_lags_by_the_age_of_its_first_open_record_and_not_by_a_marker() {
    let image = image(4);
    let mut collector = MetricsCollector::new(NODE, 1);
    let mut last = None;
    for second in 1..=100 {
        // Topic 2 is on another node.
        let sample = GroupsSample {
            pages: vec![vec![
                progress("stopped", 0, 399),
                progress("elsewhere", 2, 79),
                progress("after a transaction", 1, 9),
                progress("ahead", 0, 5_000),
                progress("expired", 3, 4),
                progress("partly expired", 2, 4),
                progress("never committed", 0, -1),
                progress("idle", 1, -1),
            ]],
            remote_high_watermarks: [(key(2), Offset(second.into()))].into(),
            remote_log_starts: [(key(2), Offset((second / 2).into()))].into(),
        };
        collector.add_sample(second * SECOND, CoreId(0), MetricsSample::Groups(sample));

        let ended = ReplicaSample { records_end: Some(Offset(9)), ..replica(1, 10) };
        let empty = ReplicaSample { log_start: Offset(10), ..replica(3, 10) };
        let replicas = [replica(0, 10 * second), ended, empty];
        last = add_sample(&mut collector, second, 0, interval(&image, replicas));
    }

    let groups = last.unwrap().groups;
    let lags = groups.iter().map(|group| {
        let topic = group.topic.as_deref().unwrap_or_default();
        (&*group.id, group.lag_records, group.lag_seconds, topic)
    });

    let expected = [
        ("never committed", 1_000, 99, "t0"),
        ("stopped", 601, 60, "t0"),
        ("partly expired", 50, 49, "t2"),
        ("elsewhere", 21, 20, "t2"),
        ("idle", 10, 0, "t1"),
        ("after a transaction", 1, 0, "t1"),
        ("ahead", 0, 0, ""),
        ("expired", 0, 0, ""),
    ];
    assert_eq!(lags.collect::<Vec<_>>(), expected);
}

#[test]
fn a_record_from_before_the_start_is_as_old_as_its_timestamp_and_is_read_once() {
    let image = image(1);
    let mut collector = MetricsCollector::new(NODE, 1);
    let now_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let hours_ago = TimestampMs(now_ms - 3 * 3_600_000);

    let mut reads = Vec::new();
    for second in 1..=60 {
        // The first 100 records were there at the start.
        let keeping_up = if second < 5 { 90 } else { 95 + second };
        let rows = vec![progress("stopped", 0, 7), progress("keeping up", 0, keeping_up.into())];
        let sample = GroupsSample { pages: vec![rows], ..GroupsSample::default() };
        collector.add_sample(second * SECOND, CoreId(0), MetricsSample::Groups(sample));
        let sample = interval(&image, [replica(0, 99 + second)]);
        let groups = add_sample(&mut collector, second, 0, sample).unwrap().groups;

        let stopped = &groups[0];
        let expected = if reads.is_empty() { (true, 0) } else { (false, 3) };
        assert_eq!((stopped.is_age_partial, stopped.lag_seconds / 3_600), expected);
        assert!(groups[1].lag_seconds < 5);

        let due = collector.take_due_timestamp_reads(second * SECOND);
        collector.add_timestamps(&due.iter().map(|offset| (*offset, hours_ago)).collect());
        reads.extend(due);
    }
    assert_eq!(reads, [(key(0), Offset(7))]);
}

#[test]
fn a_lag_is_only_known_while_the_leader_reports_the_end() {
    let image = image(2);
    let mut collector = MetricsCollector::new(NODE, 1);
    for (second, end, sum) in [(1, None, 5), (2, Some(7_u32), 12), (3, None, 12)] {
        let reported_end = end.map(|end| (key(1), Offset(end.into())));
        let sample = GroupsSample {
            pages: vec![vec![progress("g", 0, 0), progress("g", 1, 0)]],
            remote_high_watermarks: reported_end.into_iter().collect(),
            ..GroupsSample::default()
        };
        collector.add_sample(second * SECOND, CoreId(0), MetricsSample::Groups(sample));

        let metrics =
            add_sample(&mut collector, second, 0, interval(&image, [replica(0, 5)])).unwrap();
        assert_eq!(metrics.groups[0].lag_records, sum);
        assert_eq!(metrics.groups[0].is_lag_partial, end.is_none());

        let cores = collector.take_breakdown().lags;
        let lags = cores[0].iter().map(|row| row.lag.lag_records);
        assert_eq!(Vec::from_iter(lags), [Some(5), end.map(u64::from)]);
    }
}

#[test]
fn a_move_is_counted_by_its_reason() {
    let mut image = image(2);
    let node = NodeId(2);
    let _ = Arc::make_mut(&mut image).apply(&MetadataRecord::MoveStarted {
        topic: key(1).topic,
        partition: PartitionIndex(0),
        moving: PartitionMove {
            target: vec![RaftMember { node, id: 9 }],
            leftover_members: Vec::new(),
            reason: MoveReason::Drain,
            epoch: 0,
        },
    });

    let metrics = add_sample(&mut MetricsCollector::new(NODE, 1), 1, 0, interval(&image, []));
    let cluster = metrics.unwrap().cluster;
    let counts: Vec<_> = cluster.moving.iter().map(|c| (&*c.name, c.count)).collect();
    assert_eq!(counts, [("requested", 0), ("drain", 1), ("replicas", 0), ("balance", 0)]);
}

#[test]
fn each_request_to_the_bucket_counts_once_also_while_a_core_is_stuck() {
    let mut image = image(0);
    let location = corelog_tier::parse_location("s3://archive", Some("region"), None, None);
    let record = MetadataRecord::Tier(TierChange::SetLocation(location.unwrap()));
    let _ = Arc::make_mut(&mut image).apply(&record);

    let mut collector = MetricsCollector::new(NODE, 2);
    let mut counts = Vec::<u64>::new();
    for (second, core, total) in [(1, 0, 3), (1, 1, 10), (2, 0, 5), (3, 0, 6), (3, 1, 30)] {
        let mut sample = interval(&image, []);
        sample.bucket_totals.put.requests = total;
        if let Some(metrics) = add_sample(&mut collector, second, core, sample) {
            counts.push(metrics.tier.requests.iter().map(|row| row.requests).sum());
        }
    }

    assert_eq!(counts, [13, 2, 21]);
}
