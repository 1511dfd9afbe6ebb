use corelog_base::{LeaderEpoch, PartitionIndex};
use corelog_client::{NodeHealth, TopicMetadata};

use super::*;

const NOW: TimestampMs = TimestampMs(1_000_000);

/// Three voters, and a topic with so many replicas per partition.
fn cluster(replicas: &[&[i32]]) -> Known {
    let nodes = (1..=3).map(|id| NodeHealth {
        node: NodeId(id),
        is_reachable: true,
        since: Some(TimestampMs(1_000)),
        leads: 1,
        holds: 2,
        cores: Some(1),
    });
    let health = ClusterHealth {
        nodes: nodes.collect(),
        ..ClusterHealth::default()
    };
    let partitions = replicas.iter().zip(0..).map(|(replicas, index)| {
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
    let topic = TopicMetadata {
        partitions: partitions.collect(),
        ..TopicMetadata::default()
    };
    Known {
        health,
        metadata: Metadata {
            topics: [("t".to_owned(), topic)].into(),
            ..Metadata::default()
        },
        moves: Vec::new(),
        voters: (1..=3).map(NodeId).collect(),
        min_in_sync: [("t".to_owned(), 1)].into(),
    }
}

/// Whether node 1 may stop.
#[track_caller]
fn check(known: &Known, forbidden_by: &[&str]) {
    assert_eq!(known.reasons(NodeId(1), NOW), forbidden_by);
}

#[test]
fn one_of_three_replicas_may_go() {
    check(&cluster(&[&[1, 2, 3], &[2], &[2, 3]]), &[]);
}

#[test]
fn partitions_that_need_the_node_are_named_by_their_reason() {
    let mut known = cluster(&[&[1], &[1, 2], &[1], &[3, 1], &[1], &[1], &[2]]);
    check(
        &known,
        &[
            "the node has the only replica of t-0, t-2, t-4 and 1 more",
            "t-1, t-3 would lose the quorum: 1 of 2 replicas would be in sync",
        ],
    );
    known = cluster(&[&[1, 2, 3]]);
    known.min_in_sync.insert("t".to_owned(), 3);
    check(
        &known,
        &["t-0 would refuse acks=all: the ISR would have 2, and min.insync.replicas is 3"],
    );
}

#[test]
fn a_replica_that_is_out_of_sync_or_lost_does_not_count() {
    let lost = "t-0 would lose the quorum: 1 of 3 replicas would be in sync";
    let mut known = cluster(&[&[1, 2, 3]]);
    let topic = known.metadata.topics.get_mut("t").unwrap();
    let partition = topic.partitions.get_mut(&PartitionIndex(0)).unwrap();
    partition.in_sync.pop();
    check(&known, &[lost]);
    // It is known to be lost before the metadata says so of its replicas.
    known = cluster(&[&[1, 2, 3]]);
    known.health.nodes[2].is_reachable = false;
    let metadata = "the controller quorum would be lost: 1 of 3 voters would be there";
    check(&known, &[metadata, lost]);
    // Then the lost one may stop.
    assert!(known.reasons(NodeId(3), NOW).is_empty());
}

#[test]
fn a_node_that_has_just_come_back_is_waited_for() {
    let new = "node 2 was not heard before just now: ask again in a few seconds";
    let mut known = cluster(&[&[1, 2, 3]]);
    for (since, forbidden) in [
        (-5_000, false),
        (-2_000, true),
        (2_000, true),
        (60_000, false),
    ] {
        known.health.nodes[1].since = Some(TimestampMs(NOW.0 + since));
        let expected = [new];
        check(&known, if forbidden { &expected } else { &[] });
    }
}

#[test]
fn moves_that_concern_the_node_are_waited_for() {
    let mut known = cluster(&[&[1, 2, 3], &[2], &[2]]);
    let one = |partition, adding, removing| PartitionMove {
        partition: TopicPartition::new("t", PartitionIndex(partition)),
        adding: vec![NodeId(adding)],
        removing: vec![NodeId(removing)],
        reason: None,
    };
    known.moves = vec![one(2, 3, 2)];
    check(&known, &[]);
    known.moves.extend([one(0, 4, 3), one(1, 1, 2)]);
    check(&known, &["still being reassigned: t-0, t-1"]);
}
