use std::collections::BTreeSet;

use super::*;
use crate::testing::{apply, cluster, create, id, node, spec, voter};

/// Nodes from 0 on, each with its rack; the first ones vote.
fn image_of(racks: &[&str], voters: usize) -> Image {
    let mut image = cluster(1);
    let all: Vec<Member> = (0..).zip(racks).map(|(n, _)| voter(n)).collect();
    let (voters, learners) = all.split_at(voters);
    let _ = image.apply(&Record::Voters(voters.to_vec()));
    let _ = image.apply(&Record::Learners(learners.to_vec()));
    for (n, rack) in (0..).zip(racks) {
        let rack = Some((*rack).to_owned()).filter(|rack| !rack.is_empty());
        let _ = image.apply(&Record::Node(Node { rack, ..node(n) }));
    }
    image
}

fn set_state(image: &mut Image, n: i32, state: NodeState) {
    let node = image.node(NodeId(n)).unwrap().clone();
    let _ = image.apply(&Record::Node(Node { state, ..node }));
}

#[track_caller]
fn check(image: &mut Image, observed: &Observed, voters: &[i32]) {
    let records = plan_members(image, observed);
    let _ = apply(image, &records);
    let found: Vec<i32> = image.voters().iter().map(|voter| voter.node.0).collect();
    assert_eq!(found, voters);
    assert_eq!(plan_members(image, observed), [], "it stays so");
}

fn silent(now: &[i32], long: &[i32]) -> Observed {
    let set = |nodes: &[i32]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    Observed {
        unreachable: set(now),
        lost: set(long),
        ..Observed::default()
    }
}

#[test]
fn an_odd_number_of_nodes_decides_up_to_five() {
    let none = silent(&[], &[]);
    for (nodes, before, after) in [
        (1, 1, 1),
        (2, 1, 1),
        (2, 2, 2),
        (3, 1, 3),
        (4, 4, 3),
        (5, 3, 5),
        (7, 3, 5),
    ] {
        let mut image = image_of(&[""; 7][..nodes], before);
        let voters: Vec<i32> = (0..after).collect();
        check(&mut image, &none, &voters);
        assert_eq!(image.learners().len(), nodes - after as usize);
    }
}

#[test]
fn voters_are_in_different_racks() {
    let none = silent(&[], &[]);
    check(&mut image_of(&["a", "a", "a", "b"], 3), &none, &[0, 1, 3]);
    check(&mut image_of(&["a", "a", "b", "c"], 3), &none, &[0, 2, 3]);
}

#[test]
fn a_voter_that_is_lost_gives_its_vote_to_a_node_that_is_there() {
    let mut image = image_of(&[""; 4], 3);
    check(&mut image, &silent(&[1], &[]), &[0, 1, 2]);
    check(&mut image, &silent(&[1, 3], &[1]), &[0, 1, 2]);
    check(&mut image, &silent(&[1], &[1]), &[0, 2, 3]);
    // It comes back, and has nothing to decide.
    check(&mut image, &silent(&[], &[]), &[0, 2, 3]);
    // Nobody could take its place.
    check(&mut image_of(&[""; 3], 3), &silent(&[1], &[1]), &[0, 1, 2]);
}

#[test]
fn a_node_leaves_once_it_has_nothing_any_more() {
    let none = silent(&[], &[]);
    let mut image = image_of(&[""; 4], 3);
    let _ = create(&mut image, id(1), &spec("t", 8));
    let records = plan_node_state(&image, &none, NodeId(1), NodeState::Leaving).unwrap();
    let _ = apply(&mut image, &records);
    check(&mut image, &none, &[0, 2, 3]);
    assert!(image.node(NodeId(1)).is_some(), "it has partitions");
    while image.node(NodeId(1)).is_some() {
        let records = super::super::plan_steps(&image, &none);
        assert!(!records.is_empty());
        let _ = apply(&mut image, &records);
        let moves = image
            .moves()
            .map(|(t, p, m)| (t.id, p.index, m.target.clone()));
        for (topic, partition, replicas) in moves.collect::<Vec<_>>() {
            let _ = image.apply(&Record::Moved {
                topic,
                partition,
                replicas,
            });
        }
    }
    assert!(image.learners().is_empty());
    // It would be a stranger.
    let why = crate::plan_register_node(&image, &node(1)).unwrap_err();
    assert!(why.message.contains("has left it"), "{why}");
}

#[test]
fn the_only_voter_of_two_nodes_may_leave() {
    let mut image = image_of(&[""; 2], 1);
    set_state(&mut image, 0, NodeState::Leaving);
    let mut known = silent(&[], &[]);
    known.needed_voters.insert(NodeId(0));
    // Its vote is planned away, and the group still needs it.
    check(&mut image, &known, &[1]);
    assert!(image.node(NodeId(0)).is_some());
    known.needed_voters = [NodeId(1)].into();
    check(&mut image, &known, &[1]);
    assert!(image.node(NodeId(0)).is_none());
    // The other one can't be reached: nobody could decide.
    let mut image = image_of(&[""; 2], 1);
    set_state(&mut image, 0, NodeState::Leaving);
    check(&mut image, &silent(&[1], &[]), &[0]);
}

#[track_caller]
fn refused(image: &Image, observed: &Observed, n: i32, state: NodeState, says: &str) {
    let why = plan_node_state(image, observed, NodeId(n), state).unwrap_err();
    assert!(why.message.contains(says), "{why}");
}

#[test]
fn a_node_that_is_needed_stays() {
    let none = silent(&[], &[]);
    let mut image = image_of(&[""; 3], 3);
    let mut wanted = spec("t", 1);
    wanted.replication = 3;
    let _ = create(&mut image, id(1), &wanted);
    refused(
        &image,
        &none,
        1,
        NodeState::Leaving,
        "topic t has 3 replicas",
    );
    wanted.name = "u".into();
    let _ = create(&mut image, id(2), &wanted);
    let narrow = "`corelog topic alter --replicas 2 t u`";
    refused(&image, &none, 1, NodeState::Leaving, narrow);
    refused(&image, &none, 7, NodeState::Draining, "has no node 7");
    let _ = image.apply(&Record::TopicDeleted(id(1)));
    let _ = image.apply(&Record::TopicDeleted(id(2)));
    let one_lost = silent(&[2], &[]);
    refused(
        &image,
        &one_lost,
        1,
        NodeState::Leaving,
        "node 2 can't be reached",
    );
    // One that was drained takes nothing.
    set_state(&mut image, 0, NodeState::Draining);
    wanted.name = "u".into();
    wanted.replication = 2;
    let _ = create(&mut image, id(2), &wanted);
    refused(
        &image,
        &none,
        1,
        NodeState::Leaving,
        "undrain node 0 or add a node",
    );
    set_state(&mut image, 0, NodeState::Active);
    // The lost one may go.
    assert!(plan_node_state(&image, &one_lost, NodeId(2), NodeState::Leaving).is_ok());
    set_state(&mut image, 0, NodeState::Draining);
    set_state(&mut image, 1, NodeState::Draining);
    refused(&image, &none, 2, NodeState::Draining, "the only one");
    assert_eq!(
        plan_node_state(&image, &none, NodeId(1), NodeState::Draining),
        Ok(Vec::new())
    );
}
