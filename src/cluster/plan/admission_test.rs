use super::*;
use crate::testing::{apply, cluster, node, voter};
use crate::{NodeRegistration, ObservedState, plan_node_state, plan_register_node};

fn join_request(name: &str, incarnation: u64) -> AdmissionRequest {
    AdmissionRequest { name: name.into(), incarnation, node: None }
}

/// Admits the node, and returns its node id and replica id.
fn admit(image: &mut MetadataImage, request: &AdmissionRequest) -> (i32, u64) {
    let records = plan_admit(image, request).unwrap();
    let _ = apply(image, &records);

    let members = image.metadata_replicas();
    let mut matching = members.iter().filter(|k| k.incarnation == request.incarnation);
    let member = matching.next().unwrap();
    assert!(matching.next().is_none() && member.name == request.name);
    (member.replica.node.0, member.replica.id)
}

#[track_caller]
fn assert_refused(image: &MetadataImage, request: &AdmissionRequest, fragment: &str) {
    let message = plan_admit(image, request).unwrap_err().message;
    assert!(message.contains(fragment), "{message}");
}

#[test]
fn a_repeated_request_gets_the_same_ids() {
    let mut image = cluster(3);
    let replica = image.next_replica();

    let first = admit(&mut image, &join_request("d:9292", 77));
    assert_eq!(first, (3, replica));
    assert_eq!(plan_admit(&image, &join_request("d:9292", 77)), Ok(Vec::new()));

    // The ids also stay after the node has registered.
    let registered = NodeRegistration {
        peers: Some(crate::NodeEndpoint { host: "d".into(), port: 9292 }),
        incarnation: 77,
        ..node(3)
    };
    let records = plan_register_node(&image, &registered).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(image.admitted().count(), 0);
    assert_eq!(admit(&mut image, &join_request("d:9292", 77)), first);
    assert_refused(&image, &join_request("d:9292", 78), "another data directory");

    // Another node is admitted although its random incarnation looks like a successor of the first.
    let other = join_request("e:9292", corelog_base::next_incarnation(77, 1));
    assert_eq!(admit(&mut image, &other), (4, replica + 1));
}

#[test]
fn a_directory_that_was_emptied_before_it_registered_is_forgotten() {
    let mut image = cluster(3);
    let (_, replica) = admit(&mut image, &join_request("d:9292", 77));
    assert_eq!(admit(&mut image, &join_request("d:9292", 78)), (4, replica + 1));
    assert_eq!(image.learners().len(), 1);

    // The same holds if the node requests its earlier id.
    let mut again = join_request("d:9292", 79);
    again.node = Some(NodeId(4));
    assert_eq!(admit(&mut image, &again), (4, replica + 2));
    assert_eq!((image.learners().len(), image.admitted().count()), (1, 1));
}

/// The leaving node may never return to release its name.
#[test]
fn a_node_that_leaves_gives_its_name_to_a_new_one() {
    let mut image = cluster(3);
    let peers = Some(crate::NodeEndpoint { host: "c".into(), port: 9292 });
    let lost = NodeRegistration { peers, incarnation: 77, ..node(0) };
    let _ = apply(&mut image, &[MetadataRecord::Node(lost.clone())]);
    assert_refused(&image, &join_request("c:9292", 78), "cluster remove 0");

    let leaving = NodeRegistration { state: NodeState::Leaving, ..lost };
    let _ = apply(&mut image, &[MetadataRecord::Node(leaving)]);
    assert_eq!(admit(&mut image, &join_request("c:9292", 78)).0, 3);
}

#[test]
fn an_id_belongs_to_one_node() {
    let mut image = cluster(3);
    let with_id =
        |node| AdmissionRequest { node: Some(NodeId(node)), ..join_request("d:9292", 77) };

    assert_refused(&image, &with_id(2), "has a node 2 already");
    assert_refused(&image, &with_id(-1), "not a valid request to join");

    assert_eq!(admit(&mut image, &with_id(9)).0, 9);
    assert_eq!(admit(&mut image, &join_request("e:9292", 78)).0, 10);

    let _ = image.apply(&MetadataRecord::NodeRemoved(NodeId(9)));
    assert_eq!(admit(&mut image, &join_request("f:9292", 79)).0, 11);
}

/// The metadata's group would refuse the configuration on every node.
#[test]
fn there_are_never_more_nodes_than_a_group_may_have() {
    let mut image = cluster(1);
    for n in 1..100 {
        admit(&mut image, &join_request(&format!("n{n}:9292"), n));
    }
    assert_refused(&image, &join_request("d:9292", 777), "at most 100 nodes");
    // A node that has emptied its directory replaces its own admission.
    admit(&mut image, &join_request("n7:9292", 777));
}

#[test]
fn a_cluster_admits_nobody_until_it_has_formed() {
    let mut image = MetadataImage::default();
    let voters = [voter(0), voter(1)];
    let first = crate::plan_bootstrap(&image, crate::ClusterId([5; 16]), &voters);
    let _ = apply(&mut image, &first);

    let _ = apply(&mut image, &[MetadataRecord::Node(node(0))]);
    assert_refused(&image, &join_request("d:9292", 77), "node 1 has not started yet");

    let _ = apply(&mut image, &[MetadataRecord::Node(node(1))]);
    admit(&mut image, &join_request("d:9292", 77));
    assert!(!image.is_forming());
}

/// The node's machine has died between its admission and its registration.
#[test]
fn a_node_that_never_came_can_be_removed() {
    let mut image = cluster(3);
    let (node, _) = admit(&mut image, &join_request("d:9292", 77));

    let leaving = NodeState::Leaving;
    let records =
        plan_node_state(&image, &ObservedState::default(), NodeId(node), leaving).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(image.admitted().count(), 0);
    assert!(image.metadata_replicas().iter().all(|member| member.replica.node != NodeId(node)));

    let (next, _) = admit(&mut image, &join_request("d:9292", 78));
    assert_eq!(next, node + 1, "no id is used twice");
}
