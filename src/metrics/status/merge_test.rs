//! Tests of merging reports into a status, and of filtering the status for a viewer.

use super::NodeHistory;
use crate::*;

/// Returns the status of a cluster with one voter per entry of `reachable`.
fn cluster(reachable: &[bool], offline: u32, under_replicated: u32) -> ClusterOverview {
    let node = |(id, is_reachable): (i32, &bool)| NodeOverview {
        id,
        address: format!("host{id}:9092"),
        is_voter: true,
        is_reachable: *is_reachable,
        ..NodeOverview::default()
    };
    let topic = |name: &str| TopicOverview { name: name.into(), ..TopicOverview::default() };

    ClusterOverview {
        answered_by: 1,
        nodes: (1..).zip(reachable).map(node).collect(),
        topics: ["open", "secret"].map(topic).into(),
        offline,
        under_replicated,
        ..ClusterOverview::default()
    }
}

fn messages(status: &ClusterOverview) -> Vec<&str> {
    status.hints.iter().map(|hint| &*hint.message).collect()
}

/// Returns the report of a node with hints that name a topic, a group and a client.
fn report_with_hints(node: i32) -> MetricsReport {
    let mut history = NodeHistory::new(node);
    for second in 0..60 {
        let group = |id: &str| ConsumerGroupMetrics {
            id: id.into(),
            members: Some(0),
            lag_records: second * 100,
            lag_seconds: second,
            topic: Some("secret".into()),
            ..ConsumerGroupMetrics::default()
        };
        let metrics = RecentMetrics {
            in_bytes_per_second: 10,
            cores: vec![CoreUtilization {
                busy_percent: 99,
                busiest: Some(BusiestTopic {
                    topic: "secret".into(),
                    partition: Some(2),
                    percent: 90,
                    skew: None,
                }),
            }],
            disk: DiskSpaceMetrics {
                total_bytes: 1_000,
                free_bytes: 10,
                ..DiskSpaceMetrics::default()
            },
            topics: vec![TopicLoad {
                name: "secret".into(),
                size_bytes: 900,
                ..TopicLoad::default()
            }],
            groups: vec![group("readers"), group("secret-readers")],
            clients: vec![ClientRates {
                id: "logs".into(),
                principal: "secret-user".into(),
                connections: 1,
                produces_per_second: 1_000,
                in_bytes_per_second: 90_000,
                ..ClientRates::default()
            }],
            ..RecentMetrics::default()
        };
        history.observe(second, 0, metrics);
    }

    history.report()
}

fn received(node: i32, age_seconds: u64, report: &MetricsReport) -> ReceivedReport<'_> {
    ReceivedReport { node, age_seconds, report }
}

#[test]
fn nodes_that_are_down_are_named_with_what_follows() {
    let check = |status: ClusterOverview, expected: &[&str]| {
        assert_eq!(messages(&status.with_reports(&[])), expected);
    };

    check(cluster(&[true; 3], 0, 4), &[]);
    check(cluster(&[], 0, 0), &[]);
    check(
        cluster(&[true, false, true], 0, 12),
        &[
            "node 2 at host2:9092 is down or unreachable; 12 partitions are under-replicated and none is offline, so \
           don't stop another node",
        ],
    );
    check(
        cluster(&[true, true, false], 1, 12),
        &["node 3 at host3:9092 is down or unreachable; 1 partition is offline"],
    );

    check(
        cluster(&[true, false, false], 12, 12),
        &[
            "the quorum is lost: nodes 2 and 3 are down or unreachable from node 1; 12 partitions are offline and no \
           topic can be changed until one of these nodes is back",
        ],
    );
    check(
        cluster(&[true, false], 0, 0),
        &[
            "the quorum is lost: node 2 is down or unreachable from node 1; no topic can be changed until it is back",
        ],
    );
}

#[test]
fn a_dead_node_counts_for_the_history_only() {
    let first_report = report_with_hints(1);
    let second_report = report_with_hints(2);
    let reports = [
        received(1, 0, &first_report),
        received(2, 25, &second_report),
        received(9, 0, &second_report),
    ];
    let status = cluster(&[true, false, true], 0, 1).with_reports(&reports);

    let history: Vec<u64> = status.history.iter().map(|p| p.in_bytes).collect();
    assert_eq!(history, [10, 10, 20, 20, 20, 20, 10, 10]);
    assert_eq!(status.in_bytes_per_second, 10);

    let has_metrics: Vec<bool> = status.nodes.iter().map(|n| n.figures.is_some()).collect();
    assert_eq!(has_metrics, [true, false, false]);

    let dead_node_hints = status.hints.iter().filter(|hint| hint.node == Some(2));
    assert!(dead_node_hints.map(|hint| &hint.kind).eq([Hint::NODE_DOWN]));
}

#[test]
fn the_hint_about_a_lost_quorum_names_only_voters() {
    let mut status = cluster(&[true, false, false, false], 0, 0);
    status.nodes[3].is_voter = false;
    let status = status.with_reports(&[]);
    let hints = messages(&status);
    assert_eq!(hints.len(), 2);
    assert!(hints[0].starts_with("the quorum is lost: nodes 2 and 3 are down"));
    assert!(hints[1].starts_with("node 4 at host4:9092 is down"));
}

#[test]
fn no_cluster_is_called_healthy_before_its_findings_have_come() {
    let verdict = |offline, findings| {
        let status = cluster(&[true], offline, 0);
        ClusterOverview { findings, ..status }.health_label()
    };
    assert_eq!(verdict(0, vec![]), "healthy");
    assert_eq!(verdict(0, vec![StatusFinding::pending()]), "not known");
    assert_eq!(verdict(1, vec![StatusFinding::pending()]), "not healthy");
}

#[test]
fn what_several_nodes_report_is_summed_and_listed_once() {
    let first_report = report_with_hints(1);
    let second_report = report_with_hints(2);
    let status = cluster(&[true; 2], 0, 0)
        .with_reports(&[received(1, 0, &first_report), received(2, 1, &second_report)]);

    let top = &status.topics[0];
    assert_eq!((&*top.name, top.size_bytes), ("secret", 1_800));
    assert_eq!((status.groups.len(), status.clients.len()), (2, 1));

    let tiny = messages(&status).into_iter().filter(|m| m.contains("logs"));
    let expected = "client logs sends 2,000 produce requests/s of only 90 bytes each; set linger.ms=5 to batch them into 400 requests/s";
    assert!(tiny.eq([expected]));
    assert!(status.is_healthy());
}

#[test]
fn a_share_group_and_its_hint_have_no_figures_of_a_hidden_topic() {
    let mut reports = [1, 2].map(report_with_hints);
    for (report, (topic, lag)) in reports.iter_mut().zip([("open", 3), ("secret", 40)]) {
        report.figures.groups = vec![ConsumerGroupMetrics {
            id: "readers".into(),
            topic: Some(topic.into()),
            lag_records: lag,
            lag_seconds: lag,
            ..ConsumerGroupMetrics::default()
        }];
        for hint in &mut report.hints {
            hint.topic = Some(topic.into());
        }
    }

    let status = cluster(&[true; 2], 0, 0)
        .with_reports(&[received(1, 0, &reports[0]), received(2, 0, &reports[1])]);
    let redacted = "group readers lags, at least partly in a topic that you may not describe";

    for (hidden, expected) in [("other", (43, 40, false)), ("secret", (3, 3, true))] {
        let visible = status.for_viewer(StatusDetail::Everything, &|resource| {
            resource != StatusResource::Topic(hidden)
        });
        let group = &visible.groups[0];
        assert_eq!(
            (group.lag_records, group.lag_seconds, messages(&visible).contains(&redacted)),
            expected
        );
    }
}

#[test]
fn a_viewer_reads_no_name_that_is_forbidden() {
    let report = report_with_hints(1);
    let mut status = cluster(&[true], 0, 0).with_reports(&[received(1, 0, &report)]);
    status.moves =
        vec![ReassignmentOverview { topic: "secret".into(), ..ReassignmentOverview::default() }];

    let may_describe = |resource: StatusResource<'_>| {
        let (StatusResource::Topic(name)
        | StatusResource::Group(name)
        | StatusResource::ClientsOf(name)) = resource;
        !name.starts_with("secret")
    };

    for detail in [StatusDetail::Hints, StatusDetail::Everything] {
        let visible = status.for_viewer(detail, &may_describe);
        assert!(!visible.to_json().contains("secret"), "{visible:#?}");
        assert_eq!(visible.hints.len(), 3);
        assert_eq!(messages(&visible)[0], "node 1: core 0 is at 99 % load");
    }

    let visible = status.for_viewer(StatusDetail::Everything, &may_describe);
    assert_eq!((visible.topic_count, visible.group_count), (1, 1));

    let unfiltered = status.for_viewer(StatusDetail::Everything, &|_| true);
    assert_eq!((unfiltered.hints.len(), unfiltered.topic_count, unfiltered.move_count), (5, 2, 1));
    assert_eq!(ClusterOverview::from_json(unfiltered.to_json().as_bytes()), Ok(unfiltered));
}

#[test]
fn a_disk_with_hours_left_hides_no_other_problem() {
    let hint = |node, kind, seconds_left| Hint {
        node: Some(node),
        seconds_left,
        ..Hint::new(kind, node.to_string())
    };
    let hints = vec![
        hint(1, Hint::DISK_FILLING, None),
        hint(2, Hint::DISK_FILLING, Some(20_000)),
        hint(3, Hint::HOT_CORE, None),
        hint(4, Hint::DISK_FILLING, Some(1000)),
    ];
    let report = MetricsReport { hints, ..MetricsReport::default() };

    let status = cluster(&[true], 0, 0).with_reports(&[received(1, 0, &report)]);
    assert_eq!(messages(&status), ["4", "3", "2", "1"]);
}

/// Returns the hint about a lagging group of `User:a`, which node 1 coordinates. In the last
/// `seconds`, the node `leader` has throttled a client of `principal` by `quota`.
fn lag_hint(leader: i32, principal: &str, quota: &str, seconds: u64) -> String {
    let client = |principal: &str| LimitedClient {
        id: "app".into(),
        principal: principal.into(),
        ..LimitedClient::default()
    };
    let member = LimitedClient { groups: vec!["readers".into()], ..client("User:a") };
    let throttled = LimitedClient { throttled_by: vec![quota.into()], ..client(principal) };

    let [first, second] = [1, 2].map(|node| {
        let mut monitor = NodeMonitor::new(node);
        let mut report = MetricsReport::default();
        for second in 0..60 {
            let mut metrics = IntervalMetrics::default();
            if node == 1 {
                metrics.limited_clients.push(member.clone());
                metrics.groups.push(ConsumerGroupMetrics {
                    id: "readers".into(),
                    lag_records: second * 100,
                    lag_seconds: second,
                    ..ConsumerGroupMetrics::default()
                });
            }
            if node == leader && second + seconds >= 60 {
                metrics.limited_clients.push(throttled.clone());
            }
            report = monitor.observe(second, metrics).1;
        }

        MetricsReport::decode(&report.encode()).unwrap()
    });

    let status =
        cluster(&[true; 2], 0, 0).with_reports(&[received(1, 0, &first), received(2, 0, &second)]);
    messages(&status).concat()
}

#[test]
fn a_lagging_group_has_its_quota_named_whichever_node_throttles() {
    let fetch = "consumer_byte_rate";
    let plain = lag_hint(2, "User:a", fetch, 0);
    assert!(plain.starts_with("group readers lags") && !plain.contains("quota"));

    let cause =
        "the quota consumer_byte_rate throttles its client app of User:a: see 'corelog quota list'";
    for leader in [1, 2] {
        assert_eq!(lag_hint(leader, "User:a", fetch, 30), format!("{plain}; {cause}"));
    }

    assert_eq!(lag_hint(2, "User:a", fetch, 2), plain, "a burst");
    assert_eq!(lag_hint(2, "User:b", fetch, 30), plain);
    assert_eq!(lag_hint(2, "User:a", "producer_byte_rate", 30), plain);
}
