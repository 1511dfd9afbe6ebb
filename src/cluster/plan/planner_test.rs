use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{NodeId, PartitionIndex, RaftMember};

use super::*;
use crate::NodeState;
use crate::testing::{apply, cluster, create, id, node, spec, voter};
use crate::topic_names::INTERNAL_TOPICS;
use crate::{
    NewPartitions, NodeRegistration, Reassignment, plan_add_partitions, plan_create_topic,
    plan_move_completion, plan_node_state, plan_reassign, plan_replication_factor,
};

/// Adds a registered node as a learner of the metadata.
fn add_node(image: &mut MetadataImage, n: i32) {
    let mut learners = image.learners().to_vec();
    learners.push(voter(n));
    let _ = apply(image, &[MetadataRecord::Learners(learners), MetadataRecord::Node(node(n))]);
}

fn set_state(image: &mut MetadataImage, n: i32, state: NodeState) {
    let mut node = image.node(NodeId(n)).unwrap().clone();
    node.state = state;
    let _ = image.apply(&MetadataRecord::Node(node));
}

/// Completes all moves, and returns the number of replicas that they have created.
fn complete_moves(image: &mut MetadataImage) -> usize {
    let moves = image.moves();
    let new = moves.map(|(_, partition, moving)| {
        let is_new = |member: &&RaftMember| !partition.replicas.contains(member);
        moving.target.iter().filter(is_new).count()
    });
    let copied = new.sum();

    let moves = image.moves();
    let moves: Vec<_> = moves.map(|(t, p, m)| (t.id, p.index, m.target.clone(), m.epoch)).collect();
    for (topic, partition, members, epoch) in &moves {
        let records = plan_move_completion(image, *topic, *partition, members, *epoch);
        let _ = apply(image, &records);
    }

    copied
}

/// Runs the planner until it is idle, and returns the number of replicas created. Checks the limit
/// on concurrent moves.
#[track_caller]
fn run_until_idle(image: &mut MetadataImage, observed: &ObservedState) -> usize {
    let mut moved = 0;
    for _ in 0..1_000 {
        let records = plan_maintenance(image, observed);
        if records.is_empty() {
            return moved;
        }

        let _ = apply(image, &records);
        assert!(image.moves().count() <= CONCURRENT_MOVES_MAX);
        moved += complete_moves(image);
    }

    panic!("the planner never ends");
}

/// Returns each node's numbers of leaders and replicas.
fn node_loads(image: &MetadataImage) -> BTreeMap<i32, (u32, u32)> {
    let tasks = |node: &NodeRegistration| image.load().node_counts(node.id);
    let nodes = image.nodes();
    nodes.map(|node| (node.id.0, (tasks(node).leaders, tasks(node).replicas))).collect()
}

fn cluster_with_topics(nodes: i32, replication: i16) -> MetadataImage {
    let mut image = cluster(0);
    for n in 0..nodes {
        add_node(&mut image, n);
    }

    for n in 0..30 {
        let mut new_topic = spec(&format!("t{n}"), [1, 4, 12][usize::from(n % 3)]);
        new_topic.replication = replication;
        let _ = create(&mut image, id(n), &new_topic);
    }

    image
}

#[test]
fn a_cluster_that_is_in_order_moves_nothing() {
    for nodes in 1..=5 {
        for replication in 1..=nodes.min(3) {
            let mut image = cluster_with_topics(nodes, replication as i16);
            assert_eq!(
                run_until_idle(&mut image, &ObservedState::default()),
                0,
                "{nodes} {replication}"
            );
        }
    }
}

/// Drains nodes until their first partitions are moving, and then undrains node 2.
fn undrain(image: &mut MetadataImage, drained: &[i32], unreachable: &[i32]) {
    for n in drained {
        set_state(image, *n, NodeState::Draining);
    }
    let records = plan_moves(image, &ObservedState::default());
    let _ = apply(image, &records);
    assert!(moves_off_node(image, 2) > 0);

    let observed = ObservedState {
        unreachable: unreachable.iter().copied().map(NodeId).collect(),
        ..ObservedState::default()
    };
    let records = plan_node_state(image, &observed, NodeId(2), NodeState::Active).unwrap();
    let _ = apply(image, &records);
}

/// Returns the number of partitions that are moving off node `n`.
fn moves_off_node(image: &MetadataImage, n: i32) -> usize {
    let has = |members: &[RaftMember]| members.iter().any(|member| member.node == NodeId(n));
    let moves = image.moves();
    moves.filter(|(_, p, moving)| has(&p.replicas) && !has(&moving.target)).count()
}

#[test]
fn an_undrained_node_keeps_what_was_on_its_way() {
    for replication in 1..=3 {
        let mut image = cluster_with_topics(4, replication);
        let before = node_loads(&image);

        undrain(&mut image, &[2], &[]);
        assert_eq!(complete_moves(&mut image), 0, "nothing is copied");
        assert_eq!(node_loads(&image), before);
    }

    // The drain of another node goes on.
    let mut image = cluster_with_topics(5, 3);
    undrain(&mut image, &[1, 2], &[]);
    assert_eq!(moves_off_node(&image, 2), 0);
    assert!(moves_off_node(&image, 1) > 0);

    // The partitions of an unreachable node need their new replicas.
    let mut image = cluster_with_topics(4, 3);
    undrain(&mut image, &[2], &[2]);
    assert_eq!(moves_off_node(&image, 2), CONCURRENT_MOVES_MAX);
}

#[test]
fn a_drained_node_gives_everything_away_and_gets_its_share_back() {
    for replication in 1..=3 {
        let mut image = cluster_with_topics(4, replication);
        let before = node_loads(&image)[&2].1;

        set_state(&mut image, 2, NodeState::Draining);
        let moved = run_until_idle(&mut image, &ObservedState::default());
        assert_eq!(moved, before as usize, "each partition moves once");
        assert_eq!(node_loads(&image)[&2], (0, 0));

        set_state(&mut image, 2, NodeState::Active);
        run_until_idle(&mut image, &ObservedState::default());
        let after = node_loads(&image);
        let mean = after.values().map(|(_, replicas)| replicas).sum::<u32>() / 4;
        for (leads, replicas) in after.values() {
            assert!(*replicas * 100 >= mean * 85 && *replicas * 100 <= mean * 115, "{after:?}");
            assert!(*leads > 0, "{after:?}");
        }
    }
}

/// The result must not depend on which node came first, or which one was down.
#[test]
fn each_node_leads_its_share_whatever_came_before() {
    let check = |image: &MetadataImage, case: &str| {
        let loads = node_loads(image);
        let leads = loads.values().map(|(leads, _)| *leads);
        let share = leads.clone().sum::<u32>() / u32::try_from(loads.len()).unwrap();
        let is_fair = |count: u32| count * 100 >= share * 75 && count * 100 <= share * 115;
        assert!(leads.clone().all(is_fair), "{case}: {loads:?}");
    };

    let mut image = cluster_with_topics(3, 3);
    set_state(&mut image, 1, NodeState::Draining);
    run_until_idle(&mut image, &ObservedState::default());
    assert_eq!(node_loads(&image)[&1].0, 0);

    set_state(&mut image, 1, NodeState::Active);
    run_until_idle(&mut image, &ObservedState::default());
    check(&image, "a node that was drained");

    // One node becomes three.
    let mut image = cluster_with_topics(1, 1);
    add_node(&mut image, 1);
    add_node(&mut image, 2);
    let names: Vec<String> = image.topics().map(|topic| topic.name.clone()).collect();
    for name in &names {
        let records = plan_replication_factor(&image, &ObservedState::default(), name, 3).unwrap();
        let _ = apply(&mut image, &records);
    }
    complete_moves(&mut image);

    run_until_idle(&mut image, &ObservedState::default());
    check(&image, "a node that has grown");

    for topic in image.topics().filter(|topic| topic.partition_count() == 12) {
        let mut first = BTreeMap::new();
        for partition in topic.partitions() {
            *first.entry(partition.replicas[0].node).or_insert(0) += 1;
        }
        assert!(first.values().all(|count| (2..=6).contains(count)), "{first:?}");
    }

    // A node that is briefly down keeps its leaderships.
    let away = ObservedState { unreachable: [NodeId(2)].into(), ..ObservedState::default() };
    assert!(plan_maintenance(&image, &away).is_empty());
}

#[test]
fn a_replica_without_another_node_stays_and_stops_leading() {
    let mut image = cluster_with_topics(3, 3);
    set_state(&mut image, 1, NodeState::Draining);
    run_until_idle(&mut image, &ObservedState::default());
    let (leads, replicas) = node_loads(&image)[&1];
    assert_eq!(leads, 0);
    assert_eq!(u64::from(replicas), image.partition_count());

    // The replicas move once there is another node.
    add_node(&mut image, 3);
    run_until_idle(&mut image, &ObservedState::default());
    assert_eq!(node_loads(&image)[&1], (0, 0));
}

#[test]
fn a_new_node_takes_its_share_of_each_topic() {
    for replication in 1..=3 {
        let mut image = cluster_with_topics(3, replication);

        add_node(&mut image, 3);
        let moved = run_until_idle(&mut image, &ObservedState::default());

        let (_, replicas) = node_loads(&image)[&3];
        assert_eq!(moved, replicas as usize, "nothing moves but to the new node");
        let total = image.partition_count() as u32 * replication as u32;
        assert!(
            replicas * 4 * 100 >= total * 85 && replicas * 4 <= total + 4,
            "{replicas} of {total}"
        );

        for topic in image.topics() {
            let on_new_node =
                topic.partitions().iter().filter(|p| p.target_nodes().contains(&NodeId(3)));
            assert!(
                on_new_node.count()
                    <= (topic.partitions().len() * replication as usize).div_ceil(4)
            );
        }
    }
}

#[test]
fn all_nodes_give_alike_from_one_large_topic() {
    let mut image = cluster(0);
    for n in 0..3 {
        add_node(&mut image, n);
    }
    let mut topic = spec("t", 91);
    topic.replication = 1;
    let _ = create(&mut image, id(0), &topic);

    add_node(&mut image, 3);
    let moved = run_until_idle(&mut image, &ObservedState::default());

    let loads = node_loads(&image);
    let mut replicas: Vec<u32> = loads.values().map(|(_, replicas)| *replicas).collect();
    replicas.sort_unstable();
    assert_eq!((moved, replicas), (20, vec![20, 23, 24, 24]));
}

/// An operator empties a node with Kafka's tools, in order to stop it.
#[test]
fn what_was_placed_by_hand_stays_there() {
    let mut image = cluster_with_topics(3, 1);
    let mut emptied = Vec::new();
    for topic in image.topics() {
        for partition in topic.partitions() {
            if partition.target_nodes() == [NodeId(2)] {
                emptied.push(Reassignment {
                    topic: topic.name.clone(),
                    partition: partition.index,
                    nodes: Some(vec![NodeId(partition.index.0 % 2)]),
                });
            }
        }
    }

    for request in &emptied {
        let records = plan_reassign(&image, &ObservedState::default(), request, true).unwrap();
        let _ = apply(&mut image, &records);
    }
    complete_moves(&mut image);

    run_until_idle(&mut image, &ObservedState::default());

    assert!(image.topics().any(|topic| topic.is_pinned()));
    let topics = image.topics().filter(|topic| topic.is_pinned());
    let mut by_hand = topics.flat_map(|topic| topic.partitions());
    assert!(by_hand.all(|partition| partition.target_nodes() != [NodeId(2)]));
}

#[test]
fn internal_topics_get_their_replicas() {
    let mut image = cluster(0);
    add_node(&mut image, 0);
    for (n, name) in (0..).zip(INTERNAL_TOPICS) {
        let _ = create(&mut image, id(n), &spec(name, 50));
    }
    let _ = create(&mut image, id(9), &spec("t", 1));

    for n in 1..5 {
        add_node(&mut image, n);
    }
    run_until_idle(&mut image, &ObservedState::default());

    for topic in image.topics() {
        let replicas = if topic.id == id(9) { 1 } else { 3 };
        assert!(topic.partitions().iter().all(|p| p.replicas.len() == replicas));
    }
}

#[test]
fn a_move_to_a_node_that_is_lost_goes_elsewhere() {
    let mut image = cluster_with_topics(4, 1);
    set_state(&mut image, 2, NodeState::Draining);
    let records = plan_maintenance(&image, &ObservedState::default());
    let _ = apply(&mut image, &records);

    let lost = ObservedState {
        unreachable: [NodeId(3)].into(),
        lost: [NodeId(3)].into(),
        ..ObservedState::default()
    };
    let targets = |image: &MetadataImage| {
        let moves = image.moves().flat_map(|(_, _, moving)| moving.target.clone());
        moves.map(|member| member.node.0).collect::<BTreeSet<_>>()
    };
    assert!(targets(&image).contains(&3));

    let records = plan_maintenance(&image, &lost);
    let _ = apply(&mut image, &records);
    assert!(!targets(&image).contains(&3));

    // The lost node stays recorded, because it may have become a member.
    let others = image.moves().flat_map(|(_, _, moving)| moving.leftover_members.clone());
    assert!(others.into_iter().any(|member| member.node == NodeId(3)));

    // A partition waits for a lost node that a client has assigned.
    complete_moves(&mut image);
    let request = Reassignment {
        topic: "t0".into(),
        partition: PartitionIndex(0),
        nodes: Some(vec![NodeId(3), NodeId(0)]),
    };
    let records = plan_reassign(&image, &ObservedState::default(), &request, false).unwrap();
    let _ = apply(&mut image, &records);

    let records = plan_maintenance(&image, &lost);
    let mut moved = records.iter().filter_map(|record| match record {
        MetadataRecord::MoveStarted { topic, .. } => Some(*topic),
        _ => None,
    });
    assert!(moved.all(|topic| topic != id(0)));
}

/// A topic is created while one of its assigned nodes is down.
#[test]
fn new_partitions_wait_for_nodes_that_somebody_has_named() {
    let lost = ObservedState {
        unreachable: [NodeId(3)].into(),
        lost: [NodeId(3)].into(),
        ..ObservedState::default()
    };
    let mut image = cluster_with_topics(4, 2);

    let mut new_topic = spec("named", -1);
    new_topic.assignments = vec![(PartitionIndex(0), vec![NodeId(1), NodeId(3)])];
    let records = plan_create_topic(&image, &lost, &new_topic, id(99)).unwrap();
    let _ = apply(&mut image, &records);

    let more = NewPartitions {
        topic: "named".into(),
        total: 2,
        assignments: vec![vec![NodeId(3), NodeId(2)]],
    };
    let records = plan_add_partitions(&image, &lost, &more).unwrap();
    let _ = apply(&mut image, &records);

    for _ in 0..10 {
        let records = plan_maintenance(&image, &lost);
        let _ = apply(&mut image, &records);
    }

    let topic = image.topic(id(99)).unwrap();
    let targets: Vec<Vec<NodeId>> =
        topic.partitions().iter().map(PartitionRegistration::target_nodes).collect();
    assert_eq!(targets, [[1, 3].map(NodeId), [3, 2].map(NodeId)]);
}

#[test]
fn partitions_that_nobody_can_move_keep_no_others_waiting() {
    let mut image = cluster_with_topics(4, 3);
    let mut new_topic = spec("a", 4 * 2 * CONCURRENT_MOVES_MAX as i32);
    new_topic.replication = 1;
    let _ = create(&mut image, id(99), &new_topic);

    let is_on = |partition: &PartitionRegistration| partition.target_nodes().contains(&NodeId(3));
    let left = |image: &MetadataImage| {
        let topics = image.topics().filter(|topic| topic.id != id(99));
        topics.flat_map(|topic| topic.partitions().to_vec()).filter(is_on).count()
    };
    let stuck = |image: &MetadataImage| {
        image.topic(id(99)).unwrap().partitions().iter().filter(|p| is_on(p)).count()
    };
    assert!(left(&image) > 0 && stuck(&image) > CONCURRENT_MOVES_MAX);

    // These were planned before the node was lost.
    set_state(&mut image, 3, NodeState::Leaving);
    let records = plan_maintenance(&image, &ObservedState::default());
    let _ = apply(&mut image, &records);
    assert_eq!(image.moves().count(), CONCURRENT_MOVES_MAX);

    let lost = ObservedState { unreachable: [NodeId(3)].into(), ..ObservedState::default() };
    let before = stuck(&image);
    for _ in 0..100 {
        let records = plan_maintenance(&image, &lost);
        let _ = apply(&mut image, &records);

        let moves = image
            .moves()
            .filter(|(topic, ..)| topic.id != id(99))
            .map(|(t, p, m)| (t.id, p.index, m.target.clone(), m.epoch));
        for (topic, partition, members, epoch) in moves.collect::<Vec<_>>() {
            let records = plan_move_completion(&image, topic, partition, &members, epoch);
            let _ = apply(&mut image, &records);
        }
    }

    assert_eq!((left(&image), stuck(&image)), (0, before));
}

/// A move may wait forever, for example for a record that is corrupt in the only replica.
#[test]
fn moves_that_never_end_keep_others_waiting_for_a_while_only() {
    let mut image = cluster_with_topics(4, 1);
    set_state(&mut image, 3, NodeState::Draining);

    let mut observed = ObservedState::default();
    let records = plan_maintenance(&image, &observed);
    let _ = apply(&mut image, &records);
    assert_eq!(image.moves().count(), CONCURRENT_MOVES_MAX);
    assert!(plan_maintenance(&image, &observed).is_empty());

    observed.slow_moves = image.moves().map(|(_, _, moving)| moving.epoch).collect();
    let records = plan_maintenance(&image, &observed);
    assert!(!records.is_empty());
}

/// The new node may never return, and nothing is lost if it does.
#[test]
fn a_drain_waits_for_no_newcomer_that_is_away() {
    let mut image = cluster_with_topics(4, 2);
    add_node(&mut image, 4);
    let records = plan_maintenance(&image, &ObservedState::default());
    let _ = apply(&mut image, &records);

    let incoming = |image: &MetadataImage| {
        let targets = image.moves().flat_map(|(_, _, moving)| &moving.target);
        targets.filter(|member| member.node == NodeId(4)).count()
    };
    assert!(incoming(&image) > 0);

    let away = ObservedState { unreachable: [NodeId(4)].into(), ..ObservedState::default() };
    set_state(&mut image, 0, NodeState::Draining);
    for _ in 0..100 {
        let records = plan_maintenance(&image, &away);
        let _ = apply(&mut image, &records);

        let moves = image.moves();
        let reachable = moves
            .filter(|(_, _, m)| m.target.iter().all(|m| m.node != NodeId(4)))
            .map(|(t, p, m)| (t.id, p.index, m.target.clone(), m.epoch));
        for (topic, partition, members, epoch) in reachable.collect::<Vec<_>>() {
            let records = plan_move_completion(&image, topic, partition, &members, epoch);
            let _ = apply(&mut image, &records);
        }
    }

    assert_eq!(node_loads(&image)[&0].1, 0, "{:?}", node_loads(&image));
}
