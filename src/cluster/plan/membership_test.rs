use std::collections::BTreeSet;

use super::*;
use crate::testing::{apply, cluster, create, id, node, spec, voter};

/// Returns a cluster with one node per element of `racks`, of which the first `voter_count` vote.
fn image_of(racks: &[&str], voter_count: usize) -> MetadataImage {
    let mut image = cluster(1);
    let members: Vec<RaftMember> = (0..).zip(racks).map(|(n, _)| voter(n)).collect();
    let (voters, learners) = members.split_at(voter_count);
    let _ = image.apply(&MetadataRecord::Voters(voters.to_vec()));
    let _ = image.apply(&MetadataRecord::Learners(learners.to_vec()));

    for (n, rack) in (0..).zip(racks) {
        let rack = Some((*rack).to_owned()).filter(|rack| !rack.is_empty());
        let _ = image.apply(&MetadataRecord::Node(NodeRegistration { rack, ..node(n) }));
    }

    image
}

fn set_state(image: &mut MetadataImage, n: i32, state: NodeState) {
    let node = image.node(NodeId(n)).unwrap().clone();
    let _ = image.apply(&MetadataRecord::Node(NodeRegistration { state, ..node }));
}

#[track_caller]
fn check(image: &mut MetadataImage, observed: &ObservedState, voters: &[i32]) {
    let records = plan_metadata_members(image, observed);
    let _ = apply(image, &records);

    let actual: Vec<i32> = image.voters().iter().map(|voter| voter.node.0).collect();
    assert_eq!(actual, voters);
    assert_eq!(plan_metadata_members(image, observed), [], "the choice is stable");
}

fn outage(unreachable: &[i32], lost: &[i32]) -> ObservedState {
    let set = |nodes: &[i32]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    ObservedState { unreachable: set(unreachable), lost: set(lost), ..ObservedState::default() }
}

#[test]
fn the_number_of_voters_is_odd_and_at_most_five() {
    let healthy = outage(&[], &[]);
    for (nodes, before, after) in
        [(1, 1, 1), (2, 1, 1), (2, 2, 2), (3, 1, 3), (4, 4, 3), (5, 3, 5), (7, 3, 5)]
    {
        let mut image = image_of(&[""; 7][..nodes], before);
        let voters: Vec<i32> = (0..after).collect();
        check(&mut image, &healthy, &voters);
        assert_eq!(image.learners().len(), nodes - after as usize);
    }
}

#[test]
fn voters_are_in_different_racks() {
    let healthy = outage(&[], &[]);
    check(&mut image_of(&["a", "a", "a", "b"], 3), &healthy, &[0, 1, 3]);
    check(&mut image_of(&["a", "a", "b", "c"], 3), &healthy, &[0, 2, 3]);
}

#[test]
fn a_voter_that_is_lost_gives_its_vote_to_a_node_that_is_there() {
    let mut image = image_of(&[""; 4], 3);
    check(&mut image, &outage(&[1], &[]), &[0, 1, 2]);
    check(&mut image, &outage(&[1, 3], &[1]), &[0, 1, 2]);
    check(&mut image, &outage(&[1], &[1]), &[0, 2, 3]);

    // Node 1 returns, and stays a learner.
    check(&mut image, &outage(&[], &[]), &[0, 2, 3]);

    // A lost voter stays if no node can replace it.
    check(&mut image_of(&[""; 3], 3), &outage(&[1], &[1]), &[0, 1, 2]);
}

#[test]
fn a_node_leaves_once_it_has_nothing_any_more() {
    let healthy = outage(&[], &[]);
    let mut image = image_of(&[""; 4], 3);
    let _ = create(&mut image, id(1), &spec("t", 8));

    let records = plan_node_state(&image, &healthy, NodeId(1), NodeState::Leaving).unwrap();
    let _ = apply(&mut image, &records);
    check(&mut image, &healthy, &[0, 2, 3]);
    assert!(image.node(NodeId(1)).is_some(), "it has partitions");

    while image.node(NodeId(1)).is_some() {
        let records = super::super::plan_maintenance(&image, &healthy);
        assert!(!records.is_empty());
        let _ = apply(&mut image, &records);

        let moves = image.moves().map(|(t, p, m)| (t.id, p.index, m.target.clone()));
        for (topic, partition, replicas) in moves.collect::<Vec<_>>() {
            let _ = image.apply(&MetadataRecord::MoveCompleted { topic, partition, replicas });
        }
    }
    assert!(image.learners().is_empty());

    // The removed node can't register again.
    let error = crate::plan_register_node(&image, &node(1)).unwrap_err();
    assert!(error.message.contains("has left it"), "{error}");
}

#[test]
fn one_of_two_voters_that_leaves_is_replaced() {
    let mut image = image_of(&[""; 3], 2);
    set_state(&mut image, 1, NodeState::Leaving);
    let mut observed = outage(&[], &[]);
    observed.needed_voters.insert(NodeId(1));

    check(&mut image, &observed, &[0, 2]);
}

#[test]
fn one_of_two_voters_that_leaves_waits_for_a_replacement_that_restarts() {
    let mut image = image_of(&[""; 3], 2);
    set_state(&mut image, 1, NodeState::Leaving);

    check(&mut image, &outage(&[2], &[]), &[0, 1]);

    let mut observed = outage(&[2], &[2]);
    observed.needed_voters.insert(NodeId(1));
    check(&mut image, &observed, &[0]);
}

#[test]
fn the_only_voter_of_two_nodes_may_leave() {
    let mut image = image_of(&[""; 2], 1);
    set_state(&mut image, 0, NodeState::Leaving);
    let mut observed = outage(&[], &[]);
    observed.needed_voters.insert(NodeId(0));

    // Its vote is being taken away, but the group still needs it.
    check(&mut image, &observed, &[1]);
    assert!(image.node(NodeId(0)).is_some());

    observed.needed_voters = [NodeId(1)].into();
    check(&mut image, &observed, &[1]);
    assert!(image.node(NodeId(0)).is_none());

    // The vote stays if the other node is unreachable, because there would be no quorum.
    let mut image = image_of(&[""; 2], 1);
    set_state(&mut image, 0, NodeState::Leaving);
    check(&mut image, &outage(&[1], &[]), &[0]);
}

#[track_caller]
fn assert_refused(
    image: &MetadataImage,
    observed: &ObservedState,
    n: i32,
    state: NodeState,
    fragment: &str,
) {
    let error = plan_node_state(image, observed, NodeId(n), state).unwrap_err();
    assert!(error.message.contains(fragment), "{error}");
}

#[test]
fn a_node_that_is_needed_stays() {
    let healthy = outage(&[], &[]);
    let mut image = image_of(&[""; 3], 3);
    let mut new_topic = spec("t", 1);
    new_topic.replication = 3;
    let _ = create(&mut image, id(1), &new_topic);
    assert_refused(&image, &healthy, 1, NodeState::Leaving, "topic t has 3 replicas");

    new_topic.name = "u".into();
    let _ = create(&mut image, id(2), &new_topic);
    let advice = "`corelog topic alter --replicas 2 t u`";
    assert_refused(&image, &healthy, 1, NodeState::Leaving, advice);
    assert_refused(&image, &healthy, 7, NodeState::Draining, "has no node 7");

    let _ = image.apply(&MetadataRecord::TopicDeleted(id(1)));
    let _ = image.apply(&MetadataRecord::TopicDeleted(id(2)));
    let one_lost = outage(&[2], &[]);
    assert_refused(&image, &one_lost, 1, NodeState::Leaving, "node 2 can't be reached");

    // A drained node takes no replicas.
    set_state(&mut image, 0, NodeState::Draining);
    new_topic.name = "u".into();
    new_topic.replication = 2;
    let _ = create(&mut image, id(2), &new_topic);
    assert_refused(&image, &healthy, 1, NodeState::Leaving, "undrain node 0 or add a node");
    set_state(&mut image, 0, NodeState::Active);

    // The unreachable node itself may be removed.
    assert!(plan_node_state(&image, &one_lost, NodeId(2), NodeState::Leaving).is_ok());

    set_state(&mut image, 0, NodeState::Draining);
    set_state(&mut image, 1, NodeState::Draining);
    assert_refused(&image, &healthy, 2, NodeState::Draining, "the only one");
    assert_eq!(plan_node_state(&image, &healthy, NodeId(1), NodeState::Draining), Ok(Vec::new()));
}
