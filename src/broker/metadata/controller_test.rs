use std::time::Duration;

use corelog_base::LeaderEpoch;
use corelog_cluster::{Admission, ClusterId, Node};

use super::*;
use crate::metadata::Deleted;

const NODE: NodeId = NodeId(1);
const NOW: Monotonic = Monotonic(1);

/// One of so many voters, which leads and knows what is committed.
fn leader(voters: i32) -> Controller {
    let voters = (1..=voters).map(|node| Member {
        node: NodeId(node),
        id: node as u64,
    });
    let replay = Replay {
        image: Image::default(),
        deleted: Deleted::default(),
        applied: LogIndex(0),
        restored: None,
    };
    let (mut controller, _) = Controller::new(NODE, 1, voters.collect(), &replay);
    take_role(&mut controller, NODE, 1);
    controller.opened(&replay.image);
    controller
}

fn take_role(controller: &mut Controller, leader: NodeId, epoch: i32) -> Vec<(u64, Told)> {
    let leadership = Leadership {
        leader: Some(leader),
        epoch: LeaderEpoch(epoch),
    };
    let role = if leader == NODE {
        Role::Leader
    } else {
        Role::Follower
    };
    told(|fx| controller.take_role(leadership, role, Offset(1), fx))
}

/// What one asker is told; none if that is no refusal.
type Told = Option<Error>;

/// The answers of a step, by the slots of those who asked.
fn told(step: impl FnOnce(&mut Effects)) -> Vec<(u64, Told)> {
    let mut fx = Effects::default();
    step(&mut fx);
    let replies = fx.replies.into_iter().map(|(to, reply)| match reply {
        Reply::Admin(reply) => (to.slot, reply.err()),
        _ => panic!("a change is answered as one"),
    });
    replies.collect()
}

/// Asks for a change.
fn ask(controller: &mut Controller, slot: u64) -> Vec<(u64, Told)> {
    let to = ReplyTo::here(CoreId(0), slot);
    let request = AdminRequest::ReserveProducerIds;
    told(|fx| controller.admin(to, request, &|| 0, fx))
}

/// A caller asks again after `NotController`. If the first request has happened by then, that caller
/// would be told that what it asked for is there already.
#[test]
fn only_changes_that_surely_come_to_nothing_are_asked_for_again() {
    let mut controller = leader(3);
    for slot in [1, 2, 3] {
        assert!(ask(&mut controller, slot).is_empty());
    }
    // The log ended at offset 1, so these are the offsets 1, 2 and 3.
    let refused = told(|fx| controller.refused(Offset(2), fx));
    let again = || Some(Error::NotController { leader: None });
    assert_eq!(refused, [(2, again()), (3, again())]);
    assert_eq!(ask(&mut controller, 4), [(4, again())]);
    let replaced = take_role(&mut controller, NodeId(2), 2);
    assert_eq!(replaced, [(1, Some(Error::TimedOut))]);
}

#[test]
fn a_leader_that_gets_others_knows_what_it_has_proposed() {
    let mut controller = leader(1);
    ask(&mut controller, 1);
    let planned = controller.planned.clone();
    take_role(&mut controller, NODE, 2);
    controller.opened(&Image::default());
    assert_eq!(controller.planned, planned);
    // Another one may have led meanwhile.
    take_role(&mut controller, NodeId(2), 3);
    take_role(&mut controller, NODE, 4);
    controller.opened(&Image::default());
    assert_ne!(controller.planned, planned);
}

#[test]
fn a_node_that_can_follow_the_metadata_no_more_ends() {
    let mut fx = Effects::default();
    leader(3).fail("a disk", true, &mut fx);
    let why = fx.fatal.expect("it would serve an old image");
    assert!(why.ends_with("metadata failed: a disk"), "{why}");
}

#[test]
fn the_only_copy_of_the_metadata_refuses_changes_when_it_has_failed() {
    let mut controller = leader(1);
    ask(&mut controller, 1);
    let storage = || Some(Error::Storage("a disk".into()));
    let failed = told(|fx| {
        controller.fail("a disk", false, fx);
        assert_eq!(fx.fatal, None);
    });
    assert_eq!(failed, [(1, storage())]);
    assert_eq!(ask(&mut controller, 2), [(2, storage())]);
}

#[test]
fn whoever_waits_for_entries_that_do_not_come_is_told_in_time() {
    let mut controller = leader(3);
    let mut fx = Effects::default();
    let until = NOW + Duration::from_secs(1);
    let to = ReplyTo::here(CoreId(1), 5);
    controller.caught_up();
    controller.follow(to, (LogIndex(9), until), &mut fx);
    controller.end_follows(NOW, &mut fx);
    assert!(fx.replies.is_empty());
    controller.end_follows(until, &mut fx);
    assert!(matches!(fx.replies[..], [(_, Reply::Followed(false))]));
}

/// The first request's proposal may still get lost.
#[test]
fn a_change_that_somebody_has_proposed_already_is_not_there_yet() {
    let mut controller = leader(3);
    let register = |slot| {
        let request = AdminRequest::RegisterNode {
            cluster: ClusterId([5; 16]),
            node: Node {
                id: NODE,
                host: "a".into(),
                port: 9092,
                cores: 2,
                ..Node::default()
            },
        };
        (ReplyTo::here(CoreId(0), slot), request)
    };
    for slot in [1, 2] {
        let (to, request) = register(slot);
        let answers = told(|fx| controller.admin(to, request, &|| 0, fx));
        assert!(answers.is_empty(), "{answers:?}");
    }
    let lost = take_role(&mut controller, NodeId(2), 2);
    assert_eq!(lost, [1, 2].map(|slot| (slot, Some(Error::TimedOut))));
}

/// Another node may lead already, and has made what this one doesn't know.
#[test]
fn a_leader_of_several_refuses_nothing_before_it_knows_that_it_still_leads() {
    let delete = |controller: &mut Controller| {
        let request = AdminRequest::DeleteTopics(vec![corelog_base::TopicId([9; 16])]);
        let to = ReplyTo::here(CoreId(0), 1);
        told(|fx| controller.admin(to, request, &|| 0, fx))
    };
    let mut controller = leader(3);
    // One entry is enough for all that ask meanwhile.
    let next = controller.next_offset.plus(1);
    assert!(delete(&mut controller).is_empty() && delete(&mut controller).is_empty());
    assert_eq!(controller.next_offset, next);
    let replaced = take_role(&mut controller, NodeId(2), 2);
    assert_eq!(replaced, [1, 1].map(|slot| (slot, Some(Error::TimedOut))));
    assert_eq!(delete(&mut leader(1)), [(1, None)]);
}

/// Three nodes have joined one that was alone, and have registered.
#[test]
fn a_controller_does_by_itself_what_the_cluster_needs() {
    let mut controller = leader(1);
    let node = |id: i32| Node {
        id: NodeId(id),
        host: format!("n{id}"),
        port: 9092,
        cores: 1,
        incarnation: id as u64,
        ..Node::default()
    };
    let mut admin =
        |request| told(|fx| controller.admin(ReplyTo::here(CoreId(0), 1), request, &|| 0, fx));
    let cluster = ClusterId([5; 16]);
    for id in 1..=3 {
        if id > 1 {
            let _ = admin(AdminRequest::Admit(Admission {
                name: format!("n{id}:1"),
                incarnation: id as u64,
                node: Some(NodeId(id)),
            }));
        }
        let node = node(id);
        let _ = admin(AdminRequest::RegisterNode { cluster, node });
    }
    let look = |controller: &mut Controller| {
        let mut fx = Effects::default();
        controller.look_after(Monotonic(0), Observed::default(), &mut fx);
        let proposed = fx.inputs.iter().filter_map(|input| match input {
            In::Propose { data, .. } => corelog_cluster::decode(data).ok(),
            _ => None,
        });
        proposed.flatten().collect::<Vec<_>>()
    };
    let records = look(&mut controller);
    assert!(
        matches!(&records[..], [Record::Voters(voters), Record::Learners(rest)]
            if voters.len() == 3 && rest.is_empty()),
        "{records:?}"
    );
    // They are on their way.
    assert_eq!(look(&mut controller), []);
    take_role(&mut controller, NodeId(2), 2);
    assert_eq!(look(&mut controller), []);
}

/// The clock tells the controller only once per second whom it reaches.
#[test]
fn a_node_that_has_just_come_back_is_a_target_at_once() {
    let mut controller = leader(1);
    let cluster = ClusterId([5; 16]);
    let node = Node {
        id: NODE,
        host: "n".into(),
        port: 9092,
        cores: 1,
        ..Node::default()
    };
    let to = ReplyTo::here(CoreId(0), 1);
    let register = AdminRequest::RegisterNode { cluster, node };
    let _ = told(|fx| controller.admin(to, register, &|| 0, fx));
    for is_reachable in [false, true] {
        controller.observer_mut().hear_reach(NODE, is_reachable);
        let topics = vec![corelog_cluster::TopicSpec {
            name: "t".into(),
            partitions: -1,
            replication: -1,
            assignments: vec![(corelog_base::PartitionIndex(0), vec![NODE])],
            configs: Vec::new(),
        }];
        let validate_only = false;
        let create = AdminRequest::CreateTopics {
            topics,
            validate_only,
        };
        let _ = told(|fx| controller.admin(to, create, &|| 7, fx));
        assert_eq!(controller.planned.topic_named("t").is_some(), is_reachable);
    }
}

/// The next start of a single node would be refused.
#[test]
fn a_damaged_log_begins_anew_with_what_is_in_memory() {
    let mut controller = leader(1);
    let mut fx = Effects::default();
    controller.shorten_log(&mut fx);
    assert!(!controller.snapshot_proposed);
    controller.report_corruption(&(Offset(0)..Offset(1)));
    controller.shorten_log(&mut fx);
    assert!(controller.snapshot_proposed && !fx.inputs.is_empty());
}

#[test]
fn changes_do_not_pile_up_while_nothing_commits() {
    let mut controller = leader(3);
    for slot in 0..PROPOSED_MAX as u64 {
        assert!(ask(&mut controller, slot).is_empty());
    }
    let planned = controller.planned.clone();
    assert_eq!(ask(&mut controller, 0), [(0, Some(Error::TimedOut))]);
    assert_eq!(controller.planned, planned);
}
