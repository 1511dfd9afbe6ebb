use corelog_base::{LeaderEpoch, TopicId};
use corelog_cluster::{
    ClusterId, MetadataRecord, MoveReason, ObservedState, PartitionMove, TopicSpec, plan_bootstrap,
    plan_create_topic,
};

use super::*;

const OUTAGE_START: TimestampMs = TimestampMs(1_000);

/// Returns an image with three nodes, and one topic of three partitions with a replica on each
/// node.
fn cluster() -> MetadataImage {
    let mut image = MetadataImage::default();
    let apply = |records: Vec<MetadataRecord>, image: &mut MetadataImage| {
        for record in records {
            let _ = image.apply(&record);
        }
    };

    apply(plan_bootstrap(&image, ClusterId([5; 16]), &[]), &mut image);
    for id in 1..=3 {
        let node = NodeRegistration {
            id: NodeId(id),
            host: format!("n{id}"),
            port: 9092,
            cores: 1,
            ..NodeRegistration::default()
        };
        apply(vec![MetadataRecord::Node(node)], &mut image);
    }

    let spec =
        TopicSpec { name: "orders".into(), partitions: 3, replication: 3, ..TopicSpec::default() };
    let created =
        plan_create_topic(&image, &ObservedState::default(), &spec, TopicId([1; 16])).unwrap();
    apply(created, &mut image);
    image
}

fn led_by(node: i32) -> Leadership {
    Leadership { leader: Some(NodeId(node)), epoch: LeaderEpoch(1) }
}

fn out_of_sync_replica(node: i32) -> OutOfSyncReplica {
    OutOfSyncReplica { node: NodeId(node), since: OUTAGE_START, has_lost_state: false }
}

#[test]
fn a_healthy_cluster_lacks_nothing() {
    let health = ClusterStatus::default().cluster_health(&cluster(), |_| led_by(2));
    assert_eq!((health.partition_count, health.leaderless), (3, 0));
    assert_eq!((health.under_replicated, health.unhealthy_partitions.len()), (0, 0));

    let counts = health.nodes.iter().map(|n| (n.leader_count, n.replica_count, n.is_reachable));
    let expected = [(0, 3, true), (3, 3, true), (0, 3, true)];
    assert_eq!(counts.collect::<Vec<_>>(), expected);
}

#[test]
fn an_unreachable_node_is_out_of_sync_and_leads_nothing() {
    let mut status = ClusterStatus::default();
    let reachability = |is_reachable, since| NodeReachability {
        since_monotonic: Monotonic(0),
        is_reachable,
        since,
    };

    status.set_reachability(NodeId(3), reachability(false, OUTAGE_START));
    // A repeated report keeps the time of the first.
    status.set_reachability(NodeId(3), reachability(false, TimestampMs(9_000)));

    let health = status.cluster_health(&cluster(), |group| led_by(1 + (group.0 % 3) as i32));
    assert_eq!((health.leaderless, health.under_replicated), (1, 2));
    let offline = health.unhealthy_partitions.iter().filter(|partition| partition.leader.is_none());
    assert_eq!(offline.count(), 1);
    assert!(
        health
            .unhealthy_partitions
            .iter()
            .all(|partition| partition.out_of_sync == [out_of_sync_replica(3)])
    );
    assert_eq!(health.nodes[2].since, Some(OUTAGE_START));

    status.set_reachability(NodeId(3), reachability(true, TimestampMs(9_500)));
    let health = status.cluster_health(&cluster(), |_| led_by(3));
    assert_eq!((health.leaderless, health.under_replicated), (0, 0));
}

#[test]
fn a_replica_is_out_of_sync_until_its_leader_reports_otherwise() {
    let mut status = ClusterStatus::default();
    let image = cluster();
    let topic = image.topic_named("orders").unwrap();
    let group = topic.partitions()[0].group;

    assert!(status.set_out_of_sync(group, &[out_of_sync_replica(2)]));
    assert!(!status.set_out_of_sync(group, &[out_of_sync_replica(2)]), "nothing changed");

    let health = status.cluster_health(&image, |_| led_by(1));
    assert_eq!((health.under_replicated, health.leaderless), (1, 0));
    assert_eq!(health.unhealthy_partitions[0].partition, PartitionIndex(0));

    assert!(status.set_out_of_sync(group, &[]) && status.out_of_sync.is_empty());

    // A node that no longer has a replica is ignored.
    status.set_out_of_sync(group, &[out_of_sync_replica(9)]);
    assert_eq!(status.cluster_health(&image, |_| led_by(1)).under_replicated, 0);
}

/// A leader that has lost its majority notices that a while later.
#[test]
fn nobody_leads_without_a_majority() {
    let mut status = ClusterStatus::default();
    let lost = NodeReachability {
        since_monotonic: Monotonic(0),
        is_reachable: false,
        since: OUTAGE_START,
    };

    status.set_reachability(NodeId(3), lost);
    assert_eq!(status.cluster_health(&cluster(), |_| led_by(1)).leaderless, 0);

    status.set_reachability(NodeId(2), lost);
    let health = status.cluster_health(&cluster(), |_| led_by(1));
    assert_eq!((health.leaderless, health.nodes[0].leader_count), (3, 0));
    assert_eq!(health.under_replicated, 0);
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

    let alone = MetadataRecord::MoveCompleted {
        topic,
        partition: partition.index,
        replicas: vec![replicas[0]],
    };
    let moving = PartitionMove {
        target: replicas.clone(),
        leftover_members: Vec::new(),
        reason: MoveReason::MissingReplicas,
        epoch: 0,
    };
    let grows = MetadataRecord::MoveStarted { topic, partition: partition.index, moving };
    for record in [alone, grows] {
        let _ = image.apply(&record);
    }

    let [survivor, second, third] = [0, 1, 2].map(|index: usize| replicas[index].node.0);
    let mut under_replicated = |without_vote: &[OutOfSyncReplica]| {
        status.set_out_of_sync(group, without_vote);
        let health = status.cluster_health(&image, |_| led_by(survivor));
        assert_eq!(health.leaderless, 0);
        health.under_replicated
    };

    assert_eq!(under_replicated(&[out_of_sync_replica(second), out_of_sync_replica(third)]), 1);
    assert_eq!(under_replicated(&[out_of_sync_replica(third)]), 1, "a quorum is not all");
    assert_eq!(under_replicated(&[]), 0);
}
