use super::*;
use crate::testing::{apply, cluster, node, voter};
use crate::{Node, Observed, plan_level, plan_node_state, plan_register_node};

fn asks(name: &str, incarnation: u64) -> Admission {
    Admission {
        name: name.into(),
        incarnation,
        node: None,
    }
}

/// The node's id and that of its replica.
fn admit(image: &mut Image, asked: &Admission) -> (i32, u64) {
    let records = plan_admit(image, asked).unwrap();
    let _ = apply(image, &records);
    let keepers = image.metadata_replicas();
    let mut known = keepers
        .iter()
        .filter(|k| k.incarnation == asked.incarnation);
    let found = known.next().unwrap();
    assert!(known.next().is_none() && found.name == asked.name);
    (found.replica.node.0, found.replica.id)
}

#[track_caller]
fn refused(image: &Image, asked: &Admission, says: &str) {
    let why = plan_admit(image, asked).unwrap_err().message;
    assert!(why.contains(says), "{why}");
}

#[test]
fn a_node_that_asks_again_gets_the_same_answer() {
    let mut image = cluster(3);
    let replica = image.next_replica();
    let first = admit(&mut image, &asks("d:9292", 77));
    assert_eq!(first, (3, replica));
    assert_eq!(plan_admit(&image, &asks("d:9292", 77)), Ok(Vec::new()));
    // And after it has registered.
    let registered = Node {
        peers: Some(crate::Endpoint {
            host: "d".into(),
            port: 9292,
        }),
        incarnation: 77,
        ..node(3)
    };
    let records = plan_register_node(&image, &registered).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(image.admitted().count(), 0);
    assert_eq!(admit(&mut image, &asks("d:9292", 77)), first);
    refused(&image, &asks("d:9292", 78), "another data directory");
    // Another node's directory, whose random number looks like a later one of the same node.
    let other = asks("e:9292", corelog_base::successor(77, 1));
    assert_eq!(admit(&mut image, &other), (4, replica + 1));
}

#[test]
fn a_directory_that_was_emptied_before_it_registered_is_forgotten() {
    let mut image = cluster(3);
    let (_, replica) = admit(&mut image, &asks("d:9292", 77));
    assert_eq!(admit(&mut image, &asks("d:9292", 78)), (4, replica + 1));
    assert_eq!(image.learners().len(), 1);
    // Also where the node wants its id back.
    let mut again = asks("d:9292", 79);
    again.node = Some(NodeId(4));
    assert_eq!(admit(&mut image, &again), (4, replica + 2));
    assert_eq!((image.learners().len(), image.admitted().count()), (1, 1));
}

/// It may never be there again to hand its name over.
#[test]
fn a_node_that_leaves_gives_its_name_to_a_new_one() {
    let mut image = cluster(3);
    let peers = Some(crate::Endpoint {
        host: "c".into(),
        port: 9292,
    });
    let lost = Node {
        peers,
        incarnation: 77,
        ..node(0)
    };
    let _ = apply(&mut image, &[Record::Node(lost.clone())]);
    refused(&image, &asks("c:9292", 78), "cluster remove 0");
    let leaving = Node {
        state: NodeState::Leaving,
        ..lost
    };
    let _ = apply(&mut image, &[Record::Node(leaving)]);
    assert_eq!(admit(&mut image, &asks("c:9292", 78)).0, 3);
}

#[test]
fn an_id_belongs_to_one_node() {
    let mut image = cluster(3);
    let wants = |node| Admission {
        node: Some(NodeId(node)),
        ..asks("d:9292", 77)
    };
    refused(&image, &wants(2), "has a node 2 already");
    refused(&image, &wants(-1), "no node that could join");
    assert_eq!(admit(&mut image, &wants(9)).0, 9);
    assert_eq!(admit(&mut image, &asks("e:9292", 78)).0, 10);
    let _ = image.apply(&Record::NodeRemoved(NodeId(9)));
    assert_eq!(admit(&mut image, &asks("f:9292", 79)).0, 11);
}

/// The metadata's group would refuse them, on every node.
#[test]
fn there_are_never_more_nodes_than_a_group_may_have() {
    let mut image = cluster(1);
    for n in 1..100 {
        admit(&mut image, &asks(&format!("n{n}:9292"), n));
    }
    refused(&image, &asks("d:9292", 777), "at most 100 nodes");
    // One that has emptied its directory takes its own place.
    admit(&mut image, &asks("n7:9292", 777));
}

#[test]
fn every_node_must_know_that_members_change() {
    let mut image = Image::default();
    let voters = [voter(0), voter(1)];
    let first = crate::plan_bootstrap(&image, crate::ClusterId([5; 16]), &voters);
    let _ = apply(&mut image, &first);
    let _ = apply(&mut image, &[Record::Node(node(0))]);
    assert_eq!(plan_level(&image), []);
    refused(&image, &asks("d:9292", 77), "node 1 has not started yet");
    let old = Node {
        versions: 2..=2,
        ..node(1)
    };
    let _ = apply(&mut image, &[Record::Node(old.clone())]);
    assert_eq!((plan_level(&image), image.level()), (Vec::new(), 2));
    refused(&image, &asks("d:9292", 77), "node 1 runs an older version");
    let new = Node {
        versions: 2..=3,
        ..node(1)
    };
    let _ = apply(&mut image, &[Record::Node(new)]);
    let raised = plan_level(&image);
    let _ = apply(&mut image, &raised);
    assert_eq!((plan_level(&image), image.level()), (Vec::new(), 3));
    refused(&image, &asks("d:9292", 77), "cluster upgrade finalize");
    // A lost disk is replaced all the same.
    let lost = Node {
        peers: "d:9292".parse().ok(),
        state: NodeState::Leaving,
        ..node(0)
    };
    let _ = apply(&mut image, &[Record::Node(lost)]);
    admit(&mut image, &asks("d:9292", 77));
    let why = plan_register_node(&image, &old).unwrap_err().message;
    assert!(why.contains("start a newer one"), "{why}");
}

/// Its machine has died before it had started.
#[test]
fn a_node_that_never_came_can_be_removed() {
    let mut image = cluster(3);
    let (node, _) = admit(&mut image, &asks("d:9292", 77));
    let leaving = NodeState::Leaving;
    let records = plan_node_state(&image, &Observed::default(), NodeId(node), leaving).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(image.admitted().count(), 0);
    assert!(
        image
            .metadata_replicas()
            .iter()
            .all(|keeper| keeper.replica.node != NodeId(node))
    );
    let (next, _) = admit(&mut image, &asks("d:9292", 78));
    assert_eq!(next, node + 1, "no id is used twice");
}
