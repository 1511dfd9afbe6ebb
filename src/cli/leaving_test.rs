use std::collections::BTreeMap;

use corelog_base::{LeaderEpoch, PartitionIndex, TopicId};
use corelog_client::{NodeHealth, PartitionMetadata, TopicMetadata, TopicPartition};

use super::*;

const NODE: NodeId = NodeId(2);

/// Returns a snapshot of nodes 1 to 3, in which node 2 has `partition_count` partitions.
fn look/*>three_nodes*/(unreachable: &[i32], partition_count: u32) -> Look {
    let node = |id: i32| NodeHealth {
        node: NodeId(id),
        is_reachable: !unreachable.contains(&id),
        since: None,
        leads: 0,
        holds: if NodeId(id) == NODE { partition_count } else { 0 },
        cores: Some(1),
    };
    Look {
        health: ClusterHealth {
            nodes: (1..=3).map(node).collect(),
            ..ClusterHealth::default()
        },
        moves: Vec::new(),
        metadata: Metadata::default(),
    }
}

fn moving/*>partition_move*/(adding: i32, removing: i32, reason: &str) -> PartitionMove {
    PartitionMove {
        partition: TopicPartition::new("t", PartitionIndex(0)),
        adding: vec![NodeId(adding)],
        removing: vec![NodeId(removing)],
        reason: Some(reason.to_owned()),
    }
}

/// Adds a topic whose partitions have these replicas. The first replica leads, if it is reachable.
fn topic/*>add_topic*/(snapshot: &mut Look, partitions: &[&[i32]]) {
    let partition = |replicas: &&[i32]| {
        let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
        let is_reachable = |id: &NodeId| {
            let mut nodes = snapshot.health.nodes.iter();
            nodes.any(|node| node.node == *id && node.is_reachable)
        };
        PartitionMetadata {
            error: Default::default(),
            leader: replicas.first().copied().filter(is_reachable),
            leader_epoch: LeaderEpoch(1),
            in_sync: replicas.clone(),
            offline: Vec::new(),
            replicas,
        }
    };
    let partitions: BTreeMap<_, _> = (0..)
        .map(PartitionIndex)
        .zip(partitions.iter().map(partition))
        .collect();
    let topic = TopicMetadata {
        id: TopicId::ZERO,
        partitions,
        ..TopicMetadata::default()
    };
    snapshot.metadata.topics.insert("t".to_owned(), topic);
}

#[track_caller]
fn check_waits/*>check_blocked*/(snapshot: &Look, idle_polls: u32, expected: &str) {
    match snapshot.stage(NODE, idle_polls, u32::MAX) {
        Stage::Waits(_, reason) => assert!(reason.contains(expected), "{reason}"),
        stage => panic!("{stage:?}"),
    }
}

#[test]
fn a_node_leaves_step_by_step() {
    let mut draining = look(&[], 2);
    draining.moves.push(moving(3, 2, "drain"));
    assert_eq!(draining.stage(NODE, 0, u32::MAX), Stage::Moves(2));
    assert_eq!(look(&[], 0).stage(NODE, 9, u32::MAX), Stage::Empty(None));
    let waits = Stage::Empty(Some("node 3 can't be reached".to_owned()));
    assert_eq!(look(&[3], 0).stage(NODE, 0, u32::MAX), waits);
    assert_eq!(look(&[], 0).stage(NodeId(4), 0, u32::MAX), Stage::Gone);
}

#[test]
fn what_holds_a_node_up_is_said/*>a_blocked_drain_reports_its_reason*/() {
    let mut lost = look(&[3], 1);
    lost.moves.push(moving(3, 2, "drain"));
    check_waits(&lost, 0, "t-0 waits for node 3, which can't be reached");
    // One move that can proceed is enough.
    lost.moves.push(moving(1, 2, "drain"));
    assert_eq!(lost.stage(NODE, 0, u32::MAX), Stage::Moves(1));

    let mut full = look(&[], 2);
    topic(&mut full, &[&[1, 2, 3], &[2, 1, 3]]);
    check_waits(
        &full,
        0,
        "all other nodes that can be reached have replicas of t-0, t-1",
    );

    // The node was stopped, and has the only replica.
    let mut stopped = look(&[2], 2);
    topic(&mut stopped, &[&[2], &[1, 2, 3]]);
    check_waits(&stopped, 0, "offline: t-0; start the nodes");
    check_waits(&stopped, 0, "have replicas of t-1");
}

#[test]
fn somebody_may_undrain_the_node_meanwhile() {
    let mut idle = look(&[], 1);
    topic(&mut idle, &[&[2]]);
    // The controller is about to start a move.
    assert_eq!(idle.stage(NODE, 0, u32::MAX), Stage::Moves(1));
    check_waits(&idle, QUIET_LOOKS, "somebody has undrained");
    assert_eq!(idle.stage(NODE, 1, 0), Stage::Undrained);
    idle.moves.push(moving(2, 1, "balance"));
    assert_eq!(idle.stage(NODE, 0, u32::MAX), Stage::Moves(1));
    assert_eq!(idle.stage(NODE, QUIET_LOOKS, u32::MAX), Stage::Undrained);
}

#[test]
fn a_node_that_keeps_its_partitions_is_known_to_be_undrained() {
    let mut kept = look(&[], 1);
    topic(&mut kept, &[&[2]]);
    kept.health.active = vec![NodeId(1), NODE];
    assert_eq!(kept.stage(NODE, 0, 1), Stage::Moves(1));
    assert_eq!(kept.stage(NODE, QUIET_LOOKS, 1), Stage::Undrained);
}
