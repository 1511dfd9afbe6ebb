use std::time::Duration;

use corelog_base::LeaderEpoch;
use corelog_cluster::{AdmissionRequest, ClusterId, NodeRegistration};

use super::*;
use crate::metadata::DeletedTopics;

const NODE: NodeId = NodeId(1);
const NOW: Monotonic = Monotonic(1);

/// Returns an active controller that is one of `voter_count` voters.
fn leader(voter_count: i32) -> Controller {
    let voters = (1..=voter_count).map(|node| RaftMember { node: NodeId(node), id: node as u64 });
    let replay = ReplayedMetadata {
        image: MetadataImage::default(),
        deleted: DeletedTopics::default(),
        applied_index: LogIndex(0),
        restored: None,
    };

    let (mut controller, _) = Controller::new(NODE, 1, voters.collect(), &replay);
    change_leader(&mut controller, NODE, 1);
    controller.handle_leader_ready(&replay.image, &mut Effects::default());
    controller
}

fn change_leader(
    controller: &mut Controller,
    leader: NodeId,
    epoch: i32,
) -> Vec<(u64, ReplyError)> {
    let leadership = Leadership { leader: Some(leader), epoch: LeaderEpoch(epoch) };
    let role = if leader == NODE { RaftRole::Leader } else { RaftRole::Follower };
    replies_of(|effects| controller.handle_role_change(leadership, role, Offset(1), effects))
}

/// The error in a reply, or `None` for success.
type ReplyError = Option<Error>;

/// Runs a step and returns its replies, each with the slot of its requester.
fn replies_of(step: impl FnOnce(&mut Effects)) -> Vec<(u64, ReplyError)> {
    let mut effects = Effects::default();
    step(&mut effects);

    let replies = effects.replies.into_iter().map(|(reply_to, reply)| match reply {
        ShardReply::Admin(reply) => (reply_to.slot, reply.err()),
        _ => panic!("expected an admin reply"),
    });
    replies.collect()
}

/// Requests an arbitrary change, and returns the immediate replies.
fn request_change(controller: &mut Controller, slot: u64) -> Vec<(u64, ReplyError)> {
    let reply_to = ReplyTo::local(CoreId(0), slot);
    let request = AdminRequest::ReserveProducerIds;
    replies_of(|effects| {
        controller.handle_admin_request(reply_to, request, TimestampMs(0), &|| 0, effects)
    })
}

/// A caller retries after `NotController`. If its first request committed nevertheless, the retry
/// would fail because the change exists already.
#[test]
fn only_changes_that_can_never_commit_are_retried() {
    let mut controller = leader(3);
    for slot in [1, 2, 3] {
        assert!(request_change(&mut controller, slot).is_empty());
    }

    // The log ended at offset 1, so these are the offsets 1, 2 and 3.
    let refused = replies_of(|effects| controller.handle_refused_proposal(Offset(2), effects));
    let retriable = || Some(Error::NotController { leader: None });
    assert_eq!(refused, [(2, retriable()), (3, retriable())]);
    assert_eq!(request_change(&mut controller, 4), [(4, retriable())]);

    let replaced = change_leader(&mut controller, NodeId(2), 2);
    assert_eq!(replaced, [(1, Some(Error::TimedOut))]);
}

#[test]
fn a_leader_that_gets_others_knows_what_it_has_proposed() {
    let mut controller = leader(1);
    request_change(&mut controller, 1);
    let planned = controller.planned_image.clone();

    change_leader(&mut controller, NODE, 2);
    controller.handle_leader_ready(&MetadataImage::default(), &mut Effects::default());
    assert_eq!(controller.planned_image, planned);

    // Another node may have led meanwhile.
    change_leader(&mut controller, NodeId(2), 3);
    change_leader(&mut controller, NODE, 4);
    controller.handle_leader_ready(&MetadataImage::default(), &mut Effects::default());
    assert_ne!(controller.planned_image, planned);
}

#[test]
fn a_node_that_can_follow_the_metadata_no_more_ends() {
    let mut effects = Effects::default();
    leader(3).fail("a disk", true, &mut effects);
    let reason = effects.fatal_error.expect("it would serve an old image");
    assert!(reason.ends_with("metadata failed: a disk"), "{reason}");
}

#[test]
fn the_only_metadata_replica_refuses_changes_when_it_has_failed() {
    let mut controller = leader(1);
    request_change(&mut controller, 1);

    let storage = || Some(Error::Storage("a disk".into()));
    let failed = replies_of(|effects| {
        controller.fail("a disk", false, effects);
        assert_eq!(effects.fatal_error, None);
    });
    assert_eq!(failed, [(1, storage())]);
    assert_eq!(request_change(&mut controller, 2), [(2, storage())]);
}

#[test]
fn a_wait_for_entries_that_do_not_commit_ends_at_its_deadline() {
    let mut controller = leader(3);
    let mut effects = Effects::default();
    let deadline = NOW + Duration::from_secs(1);
    let reply_to = ReplyTo::local(CoreId(1), 5);
    controller.publish_caught_up();

    controller.wait_for_index(reply_to, LogIndex(9), deadline, &mut effects);
    controller.expire_index_waiters(NOW, &mut effects);
    assert!(effects.replies.is_empty());

    controller.expire_index_waiters(deadline, &mut effects);
    assert!(matches!(effects.replies[..], [(_, ShardReply::MetadataAwaited(false))]));
}

/// The first request's proposal may still get lost.
#[test]
fn a_change_that_somebody_has_proposed_already_is_not_there_yet() {
    let mut controller = leader(3);
    let register = |slot| {
        let request = AdminRequest::RegisterNode {
            cluster: ClusterId([5; 16]),
            node: NodeRegistration {
                id: NODE,
                host: "a".into(),
                port: 9092,
                cores: 2,
                ..NodeRegistration::default()
            },
        };
        (ReplyTo::local(CoreId(0), slot), request)
    };

    for slot in [1, 2] {
        let (reply_to, request) = register(slot);
        let replies = replies_of(|effects| {
            controller.handle_admin_request(reply_to, request, TimestampMs(0), &|| 0, effects)
        });
        assert!(replies.is_empty(), "{replies:?}");
    }

    let lost = change_leader(&mut controller, NodeId(2), 2);
    assert_eq!(lost, [1, 2].map(|slot| (slot, Some(Error::TimedOut))));
}

/// Another node may lead already, and may have created the topic.
#[test]
fn a_leader_of_several_refuses_nothing_before_it_knows_that_it_still_leads() {
    let delete = |controller: &mut Controller| {
        let request = AdminRequest::DeleteTopics(vec![corelog_base::TopicId([9; 16])]);
        let reply_to = ReplyTo::local(CoreId(0), 1);
        replies_of(|effects| {
            controller.handle_admin_request(reply_to, request, TimestampMs(0), &|| 0, effects)
        })
    };

    let mut controller = leader(3);
    // One entry is enough for all requests that arrive meanwhile.
    let next = controller.next_offset.plus(1);
    assert!(delete(&mut controller).is_empty() && delete(&mut controller).is_empty());
    assert_eq!(controller.next_offset, next);

    let replaced = change_leader(&mut controller, NodeId(2), 2);
    assert_eq!(replaced, [1, 1].map(|slot| (slot, Some(Error::TimedOut))));

    assert_eq!(delete(&mut leader(1)), [(1, None)]);
}

/// Three nodes have joined one that was alone, and have registered.
#[test]
fn a_controller_does_by_itself_what_the_cluster_needs() {
    let mut controller = leader(1);
    let node = |id: i32| NodeRegistration {
        id: NodeId(id),
        host: format!("n{id}"),
        port: 9092,
        cores: 1,
        incarnation: id as u64,
        ..NodeRegistration::default()
    };
    let mut admin = |request| {
        replies_of(|effects| {
            controller.handle_admin_request(
                ReplyTo::local(CoreId(0), 1),
                request,
                TimestampMs(0),
                &|| 0,
                effects,
            )
        })
    };

    let cluster = ClusterId([5; 16]);
    for id in 1..=3 {
        if id > 1 {
            let _ = admin(AdminRequest::AdmitNode(AdmissionRequest {
                name: format!("n{id}:1"),
                incarnation: id as u64,
                node: Some(NodeId(id)),
            }));
        }
        let node = node(id);
        let _ = admin(AdminRequest::RegisterNode { cluster, node });
    }

    let plan = |controller: &mut Controller| {
        let mut effects = Effects::default();
        controller.observe_and_plan(Monotonic(0), ObservedState::default(), &mut effects);
        let proposed = effects.consensus_inputs.iter().filter_map(|input| match input {
            ConsensusInput::Propose { data, .. } => corelog_cluster::decode(data).ok(),
            _ => None,
        });
        proposed.flatten().collect::<Vec<_>>()
    };

    let records = plan(&mut controller);
    assert!(
        matches!(&records[..], [MetadataRecord::Voters(voters), MetadataRecord::Learners(rest)]
            if voters.len() == 3 && rest.is_empty()),
        "{records:?}"
    );

    // The changes are proposed already.
    assert_eq!(plan(&mut controller), []);

    change_leader(&mut controller, NodeId(2), 2);
    assert_eq!(plan(&mut controller), []);
}

/// The periodic update reports reachability only once per second.
#[test]
fn a_node_that_has_just_come_back_is_a_target_at_once() {
    let mut controller = leader(1);
    let cluster = ClusterId([5; 16]);
    let node = NodeRegistration {
        id: NODE,
        host: "n".into(),
        port: 9092,
        cores: 1,
        ..NodeRegistration::default()
    };
    let reply_to = ReplyTo::local(CoreId(0), 1);
    let register = AdminRequest::RegisterNode { cluster, node };
    let _ = replies_of(|effects| {
        controller.handle_admin_request(reply_to, register, TimestampMs(0), &|| 0, effects)
    });

    for is_reachable in [false, true] {
        controller.observer_mut().set_reachable(NODE, is_reachable);
        let topics = vec![corelog_cluster::TopicSpec {
            name: "t".into(),
            partitions: -1,
            replication: -1,
            assignments: vec![(corelog_base::PartitionIndex(0), vec![NODE])],
            configs: Vec::new(),
        }];
        let validate_only = false;
        let create = AdminRequest::CreateTopics { topics, validate_only };

        let _ = replies_of(|effects| {
            controller.handle_admin_request(reply_to, create, TimestampMs(0), &|| 7, effects)
        });
        assert_eq!(controller.planned_image.topic_named("t").is_some(), is_reachable);
    }
}

/// Otherwise a single node would refuse its next start.
#[test]
fn a_corrupt_log_is_replaced_by_a_snapshot_of_the_image() {
    let mut controller = leader(1);
    let mut effects = Effects::default();
    controller.snapshot_if_due(&mut effects);
    assert!(!controller.snapshot_proposed);
    controller.report_corruption(&(Offset(0)..Offset(1)));
    controller.snapshot_if_due(&mut effects);
    assert!(controller.snapshot_proposed && !effects.consensus_inputs.is_empty());
}

#[test]
fn changes_do_not_pile_up_while_nothing_commits() {
    let mut controller = leader(3);
    for slot in 0..UNCOMMITTED_CHANGES_MAX as u64 {
        assert!(request_change(&mut controller, slot).is_empty());
    }

    let planned = controller.planned_image.clone();
    assert_eq!(request_change(&mut controller, 0), [(0, Some(Error::TimedOut))]);
    assert_eq!(controller.planned_image, planned);
}
