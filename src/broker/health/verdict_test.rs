//! Tests the verdicts of `health` and `may-stop` on the reports of three nodes with two cores each.

use corelog_base::{LeaderEpoch, PartitionIndex, RaftMember, TimestampMs, TopicId};
use corelog_cluster::{MetadataRecord, NodeRegistration, PartitionRegistration, TopicCreated};

use super::*;
use crate::health::{StopObstacle, check_may_stop};
use crate::status::cluster::OutOfSyncReplica;

/// The Raft group of the only partition, which core 1 owns.
const ORDERS: GroupId = GroupId(1);

/// The metadata and the health reports of three nodes.
struct TestCluster {
    image: MetadataImage,
    reports: BTreeMap<NodeId, HealthReport>,
}

fn healthy_leader_report(group: GroupId, epoch: i32) -> LeaderReport {
    LeaderReport {
        group,
        epoch: LeaderEpoch(epoch),
        out_of_sync: Vec::new(),
        lagging: Vec::new(),
        is_reconfiguring: false,
    }
}

/// Returns a cluster with one partition. Node 1 leads both that partition and the metadata.
fn cluster(replicas: i32, min_isr: &str) -> TestCluster {
    let member = |n: i32| RaftMember { node: NodeId(n), id: u64::from(n.unsigned_abs()) };
    let node = |n: i32| NodeRegistration {
        id: NodeId(n),
        cores: 2,
        peers: format!("n{n}:9292").parse().ok(),
        ..NodeRegistration::default()
    };

    let topic = TopicCreated {
        id: TopicId([1; 16]),
        name: "orders".into(),
        partitions: vec![PartitionRegistration {
            index: PartitionIndex(0),
            group: ORDERS,
            replicas: (1..=replicas).map(member).collect(),
            moving: None,
        }],
        configs: [("min.insync.replicas".into(), min_isr.into())].into(),
    };

    let mut image = MetadataImage::default();
    let voters = MetadataRecord::Voters((1..=3).map(member).collect());
    let nodes = (1..=3).map(|n| MetadataRecord::Node(node(n)));
    for record in nodes.chain([voters, MetadataRecord::TopicCreated(topic)]) {
        let _ = image.apply(&record);
    }

    let reports = (1..=3).map(|n| (NodeId(n), HealthReport::default())).collect();
    let mut cluster = TestCluster { image, reports };
    cluster.report(1).led_groups =
        vec![healthy_leader_report(ORDERS, 1), healthy_leader_report(GroupId::METADATA, 1)];
    cluster
}

impl TestCluster {
    fn report(&mut self, node: i32) -> &mut HealthReport {
        self.reports.get_mut(&NodeId(node)).unwrap()
    }

    /// Returns the verdict of a node whose cached status shows no outage, and node 1 as the leader.
    fn health(&self) -> HealthVerdict {
        let status = ClusterStatus::default();
        let reports = NodeReports::new(&self.image, &status, &self.reports);
        let cached_leadership = Leadership { leader: Some(NodeId(1)), epoch: LeaderEpoch(1) };

        HealthVerdict {
            partitions: reports.cluster_health(|_| cached_leadership),
            findings: reports.link_findings(),
        }
    }

    fn obstacles(&self, node: i32) -> Vec<StopObstacle> {
        let status = ClusterStatus::default();
        let reports = NodeReports::new(&self.image, &status, &self.reports);
        check_may_stop(&reports, &[NodeId(node)], &|_, _| true).obstacles
    }

    /// Returns for each of the three nodes whether it may stop.
    fn may_stop(&self) -> [bool; 3] {
        [1, 2, 3].map(|node| self.obstacles(node).is_empty())
    }
}

#[test]
fn any_one_node_of_a_healthy_cluster_may_stop() {
    let cluster = cluster(3, "2");
    assert!(cluster.health().is_healthy());
    assert_eq!(cluster.may_stop(), [true; 3]);
}

#[test]
fn an_election_is_stalled_only_if_all_nodes_of_the_partition_have_responded() {
    let is_stalled = |cluster: &TestCluster| {
        let partition = &cluster.image.topics().next().unwrap().partitions()[0];
        NodeReports::new(&cluster.image, &ClusterStatus::default(), &cluster.reports)
            .is_election_stalled(partition)
    };

    let mut cluster = cluster(3, "1");
    assert!(!is_stalled(&cluster));

    cluster.report(1).led_groups.clear();
    assert!(is_stalled(&cluster));

    cluster.report(2).is_node_unusable = true;
    assert!(!is_stalled(&cluster));

    cluster.reports.remove(&NodeId(2));
    assert!(!is_stalled(&cluster));
}

#[test]
fn a_broken_link_between_two_other_nodes_counts_on_any_core() {
    for (core, address, affected) in [(0, "n3:9292", "controller"), (1, "n3:9293", "orders-0")] {
        let mut cluster = cluster(3, "1");
        cluster.report(2).broken_links = vec![CoreLink {
            local_core: CoreId(core),
            peer_node: NodeId(3),
            peer_core: CoreId(core),
        }];

        let health = cluster.health();
        assert!(!health.is_healthy());
        assert!(health.findings[0].message.contains(address), "{health:?}");

        assert_eq!(cluster.may_stop(), [false, true, true]);
        let [obstacle] = &cluster.obstacles(1)[..] else {
            panic!("one group uses this link");
        };
        assert!(obstacle.message.contains(affected) && !obstacle.is_by_design);
    }
}

#[test]
fn only_replicas_count_that_are_fit_and_keep_up_now() {
    let changes: [fn(&mut TestCluster); 4] = [
        |cluster| cluster.report(1).led_groups[0].lagging = vec![NodeId(3)],
        |cluster| cluster.report(3).unusable_replicas = vec![ORDERS],
        |cluster| cluster.report(3).is_node_unusable = true,
        |cluster| drop(cluster.reports.remove(&NodeId(3))),
    ];

    for change in changes {
        let mut cluster = cluster(3, "1");
        change(&mut cluster);
        assert_eq!(cluster.may_stop(), [false, false, true]);
    }
}

#[test]
fn the_leader_of_the_latest_epoch_is_believed() {
    let mut cluster = cluster(3, "1");
    let mut newer = healthy_leader_report(ORDERS, 2);
    newer.out_of_sync =
        vec![OutOfSyncReplica { node: NodeId(1), since: TimestampMs(5), has_lost_state: false }];
    cluster.report(2).led_groups = vec![newer];

    assert_eq!(cluster.health().partitions.under_replicated, 1);
    assert_eq!(cluster.may_stop(), [true, false, false]);
}

#[test]
fn a_partition_that_its_leader_does_not_claim_is_offline() {
    let mut cluster = cluster(3, "1");
    cluster.report(1).led_groups.remove(0);
    assert_eq!(cluster.health().partitions.leaderless, 1);

    let mut hidden = cluster.health();
    hidden.hide_topics(&cluster.image, &|_| false);
    assert!(hidden.partitions.unhealthy_partitions.is_empty() && !hidden.is_healthy());
    assert_eq!(cluster.may_stop(), [false; 3]);

    // Without a report of the node, its announcement still counts.
    cluster.reports.remove(&NodeId(1));
    assert!(cluster.health().is_healthy());
}

#[test]
fn a_pause_is_by_design_only_while_all_other_replicas_are_in_sync() {
    for (replicas, min_isr, expected) in [
        (1, "1", "the only replica of orders-0"),
        (2, "1", "quorum: 1 of 2"),
        (3, "3", "min.insync.replicas is 3"),
    ] {
        let mut cluster = cluster(replicas, min_isr);
        let obstacles = cluster.obstacles(1);
        assert!(obstacles[0].message.contains(expected), "{obstacles:?}");
        assert!(obstacles.iter().all(|obstacle| obstacle.is_by_design));

        cluster.report(2).unusable_replicas = vec![ORDERS];
        assert_eq!(cluster.obstacles(1)[0].is_by_design, replicas == 1);
    }
}
