use corelog_base::{LeaderEpoch, TopicId};
use corelog_cluster::{
    ClusterId, MoveReason, Moving, Observed, Record, TopicSpec, plan_bootstrap, plan_create_topic,
    plan_register_node,
};

use super::*;

const THEN/*>OUTAGE_START*/: TimestampMs = TimestampMs(1_000);

/// Returns an image with three nodes, and one topic of three partitions with a replica on each
/// node.
fn cluster() -> Image {
    let mut image = Image::default();
    let apply = |records: Vec<Record>, image: &mut Image| {
        for record in records {
            let _ = image.apply(&record);
        }
    };
    apply(plan_bootstrap(&image, ClusterId([5; 16]), &[]), &mut image);
    for id in 1..=3 {
        let node = Node {
            id: NodeId(id),
            host: format!("n{id}"),
            port: 9092,
            cores: 1,
            ..Node::default()
        };
        apply(plan_register_node(&image, &node).unwrap(), &mut image);
    }
    let spec = TopicSpec {
        name: "orders".into(),
        partitions: 3,
        replication: 3,
        ..TopicSpec::default()
    };
    let created = plan_create_topic(&image, &Observed::default(), &spec, TopicId([1; 16])).unwrap();
    apply(created, &mut image);
    image
}

fn led_by(node: i32) -> Leadership {
    Leadership {
        leader: Some(NodeId(node)),
        epoch: LeaderEpoch(1),
    }
}

fn behind/*>out_of_sync_replica*/(node: i32) -> Behind {
    Behind {
        node: NodeId(node),
        since: THEN,
        has_forgotten: false,
    }
}

#[test]
fn a_healthy_cluster_lacks_nothing() {
    let health = ClusterStatus::default().report(&cluster(), |_| led_by(2));
    assert_eq!((health.partitions, health.leaderless), (3, 0));
    assert_eq!((health.under_replicated, health.lacking.len()), (0, 0));
    let counts = health
        .nodes
        .iter()
        .map(|n| (n.leads, n.holds, n.is_reachable));
    let expected = [(0, 3, true), (3, 3, true), (0, 3, true)];
    assert_eq!(counts.collect::<Vec<_>>(), expected);
}

#[test]
fn a_lost_node_lacks_copies_and_leads_nothing/*>an_unreachable_node_is_out_of_sync_and_leads_nothing*/() {
    let mut status = ClusterStatus::default();
    let reachability = |is_reachable, since| Reached {
        at: Monotonic(0),
        is_reachable,
        since,
    };
    status.reach(NodeId(3), reachability(false, THEN));
    // A repeated report keeps the time of the first.
    status.reach(NodeId(3), reachability(false, TimestampMs(9_000)));
    let health = status.report(&cluster(), |group| led_by(1 + (group.0 % 3) as i32));
    assert_eq!((health.leaderless, health.under_replicated), (1, 3));
    let offline = health.lacking.iter().filter(|partition| partition.leader.is_none());
    assert_eq!(offline.count(), 1);
    assert!(
        health
            .lacking
            .iter()
            .all(|partition| partition.behind == [behind(3)])
    );
    assert_eq!(health.nodes[2].since, Some(THEN));
    status.reach(NodeId(3), reachability(true, TimestampMs(9_500)));
    let health = status.report(&cluster(), |_| led_by(3));
    assert_eq!((health.leaderless, health.under_replicated), (0, 0));
}

#[test]
fn a_copy_is_behind_until_its_leader_says_otherwise/*>a_replica_is_out_of_sync_until_its_leader_reports_otherwise*/() {
    let mut status = ClusterStatus::default();
    let image = cluster();
    let topic = image.topic_named("orders").unwrap();
    let group = topic.partitions()[0].group;
    assert!(status.hear(group, &[behind(2)]));
    assert!(!status.hear(group, &[behind(2)]), "nothing changed");
    let health = status.report(&image, |_| led_by(1));
    assert_eq!((health.under_replicated, health.leaderless), (1, 0));
    assert_eq!(health.lacking[0].partition, PartitionIndex(0));
    assert!(status.hear(group, &[]) && status.behind.is_empty());
    // A node that no longer has a replica is ignored.
    status.hear(group, &[behind(9)]);
    assert_eq!(status.report(&image, |_| led_by(1)).under_replicated, 0);
}

/// A leader that has lost its majority notices that a while later.
#[test]
fn nobody_leads_without_a_majority() {
    let mut status = ClusterStatus::default();
    let lost = Reached {
        at: Monotonic(0),
        is_reachable: false,
        since: THEN,
    };
    status.reach(NodeId(3), lost);
    assert_eq!(status.report(&cluster(), |_| led_by(1)).leaderless, 0);
    status.reach(NodeId(2), lost);
    let health = status.report(&cluster(), |_| led_by(1));
    assert_eq!((health.leaderless, health.nodes[0].leads), (3, 0));
}

/// A partition continues with one replica, and two new replicas are added.
#[test]
fn a_partition_is_under_replicated_until_its_lost_replicas_vote_again() {
    let mut status = ClusterStatus::default();
    let mut image = cluster();
    let topic = image.topic_named("orders").unwrap();
        let partition = topic.partitions()[0].clone();
        let topic = topic.id;
    let group = partition.group;
    let replicas = partition.replicas;
    let alone = Record::Moved {
        topic,
        partition: partition.index,
        replicas: vec![replicas[0]],
    };
    let moving = Moving {
        target: replicas.clone(),
        others: Vec::new(),
        reason: MoveReason::Replicas,
        epoch: 0,
    };
    let grows = Record::Moving {
        topic,
        partition: partition.index,
        moving,
    };
    for record in [alone, grows] {
        let _ = image.apply(&record);
    }
    let [survivor, second, third] = [0, 1, 2].map(|index: usize| replicas[index].node.0);
    let mut under_replicated = |without_vote: &[Behind]| {
        status.hear(group, without_vote);
        let health = status.report(&image, |_| led_by(survivor));
        assert_eq!(health.leaderless, 0);
        health.under_replicated
    };
    assert_eq!(under_replicated(&[behind(second), behind(third)]), 1);
    assert_eq!(under_replicated(&[behind(third)]), 1, "a quorum is not all");
    assert_eq!(under_replicated(&[]), 0);
}
