use corelog_base::{LeaderEpoch, PartitionIndex};
use corelog_client::{NodeHealth, TopicMetadata};

use super::*;

/// Returns a cluster of three voters, with a topic whose partitions have these replicas.
fn cluster(assignments: &[&[i32]]) -> StopCheckSnapshot {
    let nodes = (1..=3).map(|id| NodeHealth {
        node: NodeId(id),
        is_reachable: true,
        since: None,
        leader_count: 1,
        replica_count: 2,
        cores: Some(1),
    });
    let health = ClusterHealth { nodes: nodes.collect(), ..ClusterHealth::default() };

    let partitions = assignments.iter().zip(0..).map(|(replicas, index)| {
        let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
        let partition = PartitionMetadata {
            error: Default::default(),
            leader: replicas.first().copied(),
            leader_epoch: LeaderEpoch(1),
            replicas: replicas.clone(),
            in_sync: replicas,
            offline: Vec::new(),
        };
        (PartitionIndex(index), partition)
    });
    let topic = TopicMetadata { partitions: partitions.collect(), ..TopicMetadata::default() };

    StopCheckSnapshot {
        health,
        metadata: Metadata { topics: [("t".to_owned(), topic)].into(), ..Metadata::default() },
        moves: Vec::new(),
        voters: (1..=3).map(NodeId).collect(),
        min_in_sync: [("t".to_owned(), 1)].into(),
    }
}

/// Asserts the reasons why node 1 must not stop.
#[track_caller]
fn check(snapshot: &StopCheckSnapshot, forbidden_by: &[&str]) {
    assert_eq!(snapshot.reasons(NodeId(1)), forbidden_by);
}

#[test]
fn one_of_three_replicas_may_go() {
    check(&cluster(&[&[1, 2, 3], &[2], &[2, 3]]), &[]);
}

#[test]
fn partitions_that_need_the_node_are_named_by_their_reason() {
    let mut snapshot = cluster(&[&[1], &[1, 2], &[1], &[3, 1], &[1], &[1], &[2]]);
    check(
        &snapshot,
        &[
            "the node has the only replica of t-0, t-2, t-4 and 1 more",
            "t-1, t-3 would lose the quorum: 1 of 2 replicas would be in sync",
        ],
    );

    snapshot = cluster(&[&[1, 2, 3]]);
    snapshot.min_in_sync.insert("t".to_owned(), 3);
    check(
        &snapshot,
        &["t-0 would refuse acks=all: the ISR would have 2, and min.insync.replicas is 3"],
    );
}

#[test]
fn a_replica_that_is_out_of_sync_or_lost_does_not_count() {
    let lost = "t-0 would lose the quorum: 1 of 3 replicas would be in sync";
    let mut snapshot = cluster(&[&[1, 2, 3]]);
    let topic = snapshot.metadata.topics.get_mut("t").unwrap();
    let partition = topic.partitions.get_mut(&PartitionIndex(0)).unwrap();
    partition.in_sync.pop();
    check(&snapshot, &[lost]);

    // The health reports the node as unreachable before its replicas leave the ISR.
    snapshot = cluster(&[&[1, 2, 3]]);
    snapshot.health.nodes[2].is_reachable = false;
    let metadata = "the controller quorum would be lost: 1 of 3 voters would be available";
    check(&snapshot, &[metadata, lost]);

    // The unreachable node itself may stop.
    assert!(snapshot.reasons(NodeId(3)).is_empty());
}

#[test]
fn moves_that_concern_the_node_are_waited_for() {
    let mut snapshot = cluster(&[&[1, 2, 3], &[2], &[2]]);
    let reassignment = |partition, adding, removing| PartitionMove {
        partition: TopicPartition::new("t", PartitionIndex(partition)),
        adding: vec![NodeId(adding)],
        removing: vec![NodeId(removing)],
        reason: None,
    };

    snapshot.moves = vec![reassignment(2, 3, 2)];
    check(&snapshot, &[]);

    snapshot.moves.extend([reassignment(0, 4, 3), reassignment(1, 1, 2)]);
    check(&snapshot, &["still being reassigned: t-0, t-1"]);
}
