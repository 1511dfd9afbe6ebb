//! Tests the verdicts of `health` and `may-stop` on the reports of three nodes with two cores each.

use corelog_base::{LeaderEpoch, Member, PartitionIndex, TimestampMs, TopicId};
use corelog_cluster::{Node, Partition, Record, TopicCreated};

use super::*;
use crate::health::{StopObstacle, judge_stop};
use crate::status::cluster::Behind;

/// The Raft group of the only partition, which core 1 owns.
const ORDERS: GroupId = GroupId(1);

/// The metadata and the health reports of three nodes.
struct Cluster/*>TestCluster*/ {
    image: Image,
    reports: BTreeMap<NodeId, Report>,
}

fn led/*>healthy_leader_report*/(group: GroupId, epoch: i32) -> Led {
    Led {
        group,
        epoch: LeaderEpoch(epoch),
        out_of_sync: Vec::new(),
        lagging: Vec::new(),
        is_changing: false,
    }
}

/// Returns a cluster with one partition. Node 1 leads both that partition and the metadata.
fn cluster(replicas: i32, min_isr: &str) -> Cluster {
    let member = |n: i32| Member {
        node: NodeId(n),
        id: u64::from(n.unsigned_abs()),
    };
    let node = |n: i32| Node {
        id: NodeId(n),
        cores: 2,
        peers: format!("n{n}:9292").parse().ok(),
        ..Node::default()
    };
    let topic = TopicCreated {
        id: TopicId([1; 16]),
        name: "orders".into(),
        partitions: vec![Partition {
            index: PartitionIndex(0),
            group: ORDERS,
            replicas: (1..=replicas).map(member).collect(),
            moving: None,
        }],
        configs: [("min.insync.replicas".into(), min_isr.into())].into(),
    };
    let mut image = Image::default();
    let voters = Record::Voters((1..=3).map(member).collect());
    let nodes = (1..=3).map(|n| Record::Node(node(n)));
    for record in nodes.chain([voters, Record::TopicCreated(topic)]) {
        let _ = image.apply(&record);
    }
    let reports = (1..=3).map(|n| (NodeId(n), Report::default())).collect();
    let mut cluster = Cluster { image, reports };
    cluster.report(1).led = vec![led(ORDERS, 1), led(GroupId::METADATA, 1)];
    cluster
}

impl Cluster {
    fn report(&mut self, node: i32) -> &mut Report {
        self.reports.get_mut(&NodeId(node)).unwrap()
    }

    /// Returns the verdict of a node whose cached status shows no outage, and node 1 as the leader.
    fn health(&self) -> HealthVerdict {
        let status = ClusterStatus::default();
        let reports = Answers::new(&self.image, &status, &self.reports);
        let cached_leadership = Leadership {
            leader: Some(NodeId(1)),
            epoch: LeaderEpoch(1),
        };
        HealthVerdict {
            partitions: reports.partitions(|_| cached_leadership),
            findings: reports.link_findings(),
        }
    }

    fn obstacles(&self, node: i32) -> Vec<StopObstacle> {
        let status = ClusterStatus::default();
        let reports = Answers::new(&self.image, &status, &self.reports);
        judge_stop(&reports, NodeId(node)).obstacles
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
fn a_partition_is_unled_only_if_all_its_nodes_have_answered/*>an_election_is_stalled_only_if_all_nodes_of_the_partition_have_responded*/() {
    let is_stalled = |cluster: &Cluster| {
        let partition = &cluster.image.topics().next().unwrap().partitions()[0];
        Answers::new(&cluster.image, &ClusterStatus::default(), &cluster.reports)
            .is_unled(partition)
    };
    let mut cluster = cluster(3, "1");
    assert!(!is_stalled(&cluster));
    cluster.report(1).led.clear();
    assert!(is_stalled(&cluster));
    cluster.report(2).is_unfit = true;
    assert!(!is_stalled(&cluster));
    cluster.reports.remove(&NodeId(2));
    assert!(!is_stalled(&cluster));
}

#[test]
fn a_broken_link_between_two_other_nodes_counts_on_any_core() {
    for (core, address, affected) in [(0, "n3:9292", "controller"), (1, "n3:9293", "orders-0")] {
        let mut cluster = cluster(3, "1");
        cluster.report(2).broken = vec![Link {
            from: CoreId(core),
            node: NodeId(3),
            core: CoreId(core),
        }];
        let health = cluster.health();
        assert!(!health.is_healthy());
        assert!(health.findings[0].why.contains(address), "{health:?}");
        assert_eq!(cluster.may_stop(), [false, true, true]);
        let [obstacle] = &cluster.obstacles(1)[..] else {
            panic!("one group uses this link");
        };
        assert!(obstacle.why.contains(affected) && !obstacle.is_by_design);
    }
}

#[test]
fn only_replicas_count_that_are_fit_and_keep_up_now() {
    let changes: [fn(&mut Cluster); 4] = [
        |cluster| cluster.report(1).led[0].lagging = vec![NodeId(3)],
        |cluster| cluster.report(3).unfit = vec![ORDERS],
        |cluster| cluster.report(3).is_unfit = true,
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
    let mut newer = led(ORDERS, 2);
    newer.out_of_sync = vec![Behind {
        node: NodeId(1),
        since: TimestampMs(5),
        has_forgotten: false,
    }];
    cluster.report(2).led = vec![newer];
    assert_eq!(cluster.health().partitions.under_replicated, 1);
    assert_eq!(cluster.may_stop(), [true, false, false]);
}

#[test]
fn a_partition_that_its_leader_does_not_claim_is_offline() {
    let mut cluster = cluster(3, "1");
    cluster.report(1).led.remove(0);
    assert_eq!(cluster.health().partitions.leaderless, 1);
    assert_eq!(cluster.may_stop(), [false; 3]);
    // A node of an older version gets no health request, so its announcement still counts.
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
        assert!(obstacles[0].why.contains(expected), "{obstacles:?}");
        assert!(obstacles.iter().all(|obstacle| obstacle.is_by_design));
        cluster.report(2).unfit = vec![ORDERS];
        assert_eq!(cluster.obstacles(1)[0].is_by_design, replicas == 1);
    }
}
