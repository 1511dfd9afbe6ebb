//! Tests of Streams groups: members, their tasks, and the topics that they need.

use std::collections::BTreeSet;

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event};

/// Runs enough rounds of heartbeats for the group to converge.
fn settle/*>converge*/(harness: &mut Bench, members: &mut [&mut StreamsClient]) {
    for _ in 0..6 {
        for member in &mut *members {
            member.beat(harness).unwrap();
        }
    }
}

/// Returns the subtopology and partition of each of a member's active tasks.
fn active/*>active_tasks*/(member: &StreamsClient) -> Vec<(&str, i32)> {
    let tasks = member.tasks.active.iter();
    tasks
        .map(|(subtopology, partition)| (subtopology.as_str(), *partition))
        .collect()
}

fn describe/*>describe_streams_group*/(harness: &mut Bench) -> DescribedStreams {
    match harness.tell(Request::DescribeStreams("g".to_owned())) {
        Ok(Reply::DescribedStreams(described)) => described,
        other => panic!("{other:?}"),
    }
}

fn statuses(response: &StreamsBeat) -> Vec<Status> {
    response.statuses.iter().map(|(status, _)| *status).collect()
}

#[test]
fn a_new_group_has_its_topics_made_and_waits_for_more_members() {
    let mut harness = Bench::new();
    let mut a = StreamsClient::new("a", "p");
    let response = a.beat(&mut harness).unwrap();
    assert_eq!(statuses(&response), [Status::MissingSources, Status::Delayed]);
    assert_eq!((a.epoch, describe(&mut harness).state), (1, "NotReady"));
    harness.topic("t", 2);
    harness.event(Event::TopicsChanged);
    let response = a.beat(&mut harness).unwrap();
    assert_eq!(statuses(&response), [Status::MissingInternal, Status::Delayed]);
    let names = response.missing.iter().map(|t| (t.name.as_str(), t.partitions));
    assert_eq!(names.collect::<Vec<_>>(), [("between", 2), ("counts", 2)]);
    let response = a.beat(&mut harness).unwrap();
    assert_eq!(
        (statuses(&response), active(&a)),
        (vec![Status::Delayed], vec![])
    );
    // The initial delay is not stored, so a reloaded group assigns at once.
    harness.reload();
    a.beat(&mut harness).unwrap();
    assert_eq!(active(&a), [("0", 0), ("0", 1), ("1", 0), ("1", 1)]);
    assert_eq!(describe(&mut harness).state, "Stable");
}

#[test]
fn tasks_move_once_their_owner_has_let_go() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.beat(&mut harness).unwrap();
    harness.pass_ms(3_000);
    settle(&mut harness, &mut [&mut a]);
    b.beat(&mut harness).unwrap();
    assert_eq!(active(&b), []);
    let before = a.tasks.clone();
    a.beat(&mut harness).unwrap();
    assert_eq!(a.tasks.active.len(), 2);
    b.beat(&mut harness).unwrap();
    assert_eq!(
        active(&b),
        [],
        "the previous owner has not confirmed the revocation"
    );
    settle(&mut harness, &mut [&mut a, &mut b]);
    assert_eq!(b.tasks.active.len(), 2);
    let both = a.tasks.active.union(&b.tasks.active).cloned();
    assert_eq!(both.collect::<BTreeSet<_>>(), before.active);
    // Member `b` crashes, and its tasks move once its session has expired.
    harness.pass_ms(30_000);
    a.beat(&mut harness).unwrap();
    harness.pass_ms(16_000);
    settle(&mut harness, &mut [&mut a]);
    assert_eq!(a.tasks, before);
}

#[test]
fn copies_of_a_state_are_in_other_programs_and_are_used/*>standby_tasks_are_in_other_processes_and_are_promoted*/() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    harness.settings.streams.standbys = 1;
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.beat(&mut harness).unwrap();
    b.beat(&mut harness).unwrap();
    harness.pass_ms(3_000);
    settle(&mut harness, &mut [&mut a, &mut b]);
    let stateful = |tasks: &BTreeSet<Task>| -> BTreeSet<Task> {
        tasks
            .iter()
            .filter(|(part, _)| part == "1")
            .cloned()
            .collect()
    };
    assert_eq!(a.tasks.standby, stateful(&b.tasks.active));
    assert_eq!(b.tasks.standby, stateful(&a.tasks.active));
    let response = harness.streams(a.request()).unwrap();
    let endpoints = response.endpoints.unwrap();
    assert_eq!(endpoints[0].endpoint, ("a".to_owned(), 1));
    assert_eq!(endpoints[0].standby["between"].len(), 1);
    let up_to_date = StreamsHeartbeat {
        endpoints_epoch: response.endpoints_epoch,
        ..a.request()
    };
    assert_eq!(harness.streams(up_to_date).unwrap().endpoints, None);
    b.epoch = -1;
    b.tasks = Tasks::default();
    b.beat(&mut harness).unwrap();
    settle(&mut harness, &mut [&mut a]);
    assert_eq!((a.tasks.active.len(), a.tasks.standby.len()), (4, 0));
}

#[test]
fn a_static_member_finds_its_tasks_again() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.instance = Some("i".to_owned());
    a.beat(&mut harness).unwrap();
    b.beat(&mut harness).unwrap();
    harness.pass_ms(3_000);
    settle(&mut harness, &mut [&mut a, &mut b]);
    let epoch = describe(&mut harness).epoch;
    let mut successor = StreamsClient::new("next", "p");
    successor.instance.clone_from(&a.instance);
    assert_eq!(successor.beat(&mut harness), Err(Error::UnreleasedInstance));
    let previous_tasks = a.tasks.clone();
    harness
        .streams(StreamsHeartbeat {
            epoch: -2,
            ..a.request()
        })
        .unwrap();
    harness.reload();
    successor.beat(&mut harness).unwrap();
    assert_eq!((&successor.tasks, successor.epoch), (&previous_tasks, epoch));
    assert_eq!(a.beat(&mut harness), Err(Error::FencedInstance));
}

#[test]
fn offsets_are_committed_by_members_in_their_epoch_and_by_tools_once_all_have_left() {
    let mut harness = Bench::new();
    harness.topic("t", 1);
    let mut a = StreamsClient::new("a", "p");
    a.beat(&mut harness).unwrap();
    harness.pass_ms(3_000);
    settle(&mut harness, &mut [&mut a]);
    let mut commit_offset = |sender| harness.tell(Request::Commit(commit("g", sender, "t", 1)));
    assert!(commit_offset(membership(a.epoch, "a")).is_ok());
    let stale = Err(Error::StaleMemberEpoch);
    assert_eq!(
        commit_offset(membership(a.epoch - 1, "a")),
        stale,
        "it had no task then"
    );
    assert_eq!(commit_offset(outside()), Err(Error::UnknownMember));
    // Another member raises the epoch. The old epoch stays valid for the task that `a` keeps.
    let previous_epoch = a.epoch;
    let mut b = StreamsClient::new("b", "q");
    settle(&mut harness, &mut [&mut a, &mut b]);
    assert!(a.epoch > previous_epoch);
    assert_eq!((active(&a), active(&b)), (vec![("1", 0)], vec![("0", 0)]));
    let mut commit_offset = |topic| harness.tell(Request::Commit(commit("g", membership(previous_epoch, "a"), topic, 2)));
    assert!(commit_offset("between").is_ok());
    assert_eq!(commit_offset("t"), Err(Error::StaleMemberEpoch));
    let topics = vec![("t".to_owned(), vec![0])];
    let group = "g".to_owned();
    let delete = Request::DeleteOffsets(DeleteOffsets { group, topics });
    let kept = Ok(Reply::Partitions(vec![Err(Error::SubscribedTopic)]));
    assert_eq!(harness.tell(delete.clone()), kept);
    assert_eq!(
        harness.tell(Request::Delete("g".to_owned())),
        Err(Error::NonEmptyGroup)
    );
    for member in [&a, &b] {
        let leave = StreamsHeartbeat {
            epoch: -1,
            topology: None,
            ..member.request()
        };
        harness.streams(leave).unwrap();
    }
    assert!(
        harness
            .tell(Request::Commit(commit("g", outside(), "t", 3)))
            .is_ok()
    );
    assert_eq!(harness.committed("g", "t"), Some(3));
    assert_eq!(harness.tell(delete), Ok(Reply::Partitions(vec![Ok(())])));
    assert!(is_done(&harness.tell(Request::Delete("g".to_owned()))));
}

/// An application is stopped, and started with the other protocol.
#[test]
fn an_application_changes_its_protocol_and_keeps_its_offsets() {
    let mut harness = Bench::new();
    harness.topic("t", 1);
    let joined = harness.stable(1);
    let sender = membership(joined[0].generation, &joined[0].member);
    harness
        .tell(Request::Commit(commit("g", sender, "t", 7)))
        .unwrap();
    let mut a = StreamsClient::new("a", "p");
    assert_eq!(a.beat(&mut harness), Err(Error::GroupNotFound));
    harness.leave(&joined[0].member).unwrap();
    a.beat(&mut harness).unwrap();
    harness.reload();
    assert_eq!(harness.committed("g", "t"), Some(7));
    assert_eq!(describe(&mut harness).members.len(), 1);
    let refused = harness.tell(Request::Join(join("g", "", &["range"])));
    assert_eq!(refused, Err(Error::InconsistentProtocol));
    a.epoch = -1;
    a.beat(&mut harness).unwrap();
    harness.stable(1);
    harness.reload();
    assert_eq!(harness.committed("g", "t"), Some(7));
    assert_eq!(harness.state("g"), Ok("Stable"));
}

#[test]
fn another_topology_waits_until_all_have_left() {
    let mut harness = Bench::new();
    harness.topic("t", 1);
    let mut a = StreamsClient::new("a", "p");
    let b = StreamsClient::new("b", "q");
    a.beat(&mut harness).unwrap();
    let mut other = b.request();
    other.topology.as_mut().unwrap().parts.pop();
    assert_eq!(harness.streams(other.clone()), Err(Error::OtherTopology));
    a.epoch = -1;
    a.beat(&mut harness).unwrap();
    harness.streams(other).unwrap();
    assert_eq!(describe(&mut harness).topology.unwrap().parts.len(), 1);
}

#[test]
fn one_member_stops_the_application() {
    let mut harness = Bench::new();
    harness.topic("t", 1);
    let mut a = StreamsClient::new("a", "p");
    let b = StreamsClient::new("b", "q");
    a.beat(&mut harness).unwrap();
    let stop = StreamsHeartbeat {
        shutdown: true,
        ..b.request()
    };
    harness.streams(stop).unwrap();
    let response = a.beat(&mut harness).unwrap();
    assert!(statuses(&response).contains(&Status::Shutdown));
}

#[test]
fn a_lone_static_member_comes_back_with_other_tasks_for_the_same_topics() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    harness.topic("u", 2);
    let subtopology = |id: &str, sources: &[&str]| Subtopology {
        id: id.to_owned(),
        sources: sources.iter().map(|name| (*name).to_owned()).collect(),
        ..Subtopology::default()
    };
    let mut join = |member: &mut StreamsClient, parts| {
        member.instance = Some("i".to_owned());
        let join_request = StreamsHeartbeat {
            topology: Some(Topology { epoch: 0, parts }),
            ..member.request()
        };
        member.take(&harness.streams(join_request).unwrap());
        harness.pass_ms(3_000);
        settle(&mut harness, &mut [member]);
        let leave_request = StreamsHeartbeat {
            epoch: -2,
            ..member.request()
        };
        harness.streams(leave_request).unwrap();
    };
    let mut a = StreamsClient::new("a", "p");
    let mut successor = StreamsClient::new("next", "p");
    join(&mut a, vec![subtopology("0", &["t"]), subtopology("1", &["u"])]);
    assert_eq!(active(&a), [("0", 0), ("0", 1), ("1", 0), ("1", 1)]);
    join(&mut successor, vec![subtopology("0", &["t", "u"])]);
    assert_eq!(active(&successor), [("0", 0), ("0", 1)]);
}

/// Streams clients shut down on `GroupNotFound`, but rejoin on `UnknownMember`.
#[test]
fn a_member_of_a_group_that_is_gone_is_told_to_join_again/*>a_member_of_a_deleted_group_must_join_again*/() {
    let mut harness = Bench::new();
    harness.topic("t", 1);
    let mut a = StreamsClient::new("a", "p");
    a.beat(&mut harness).unwrap();
    harness.pass_ms(30 * 60_000);
    let gone = harness.tell(Request::DescribeStreams("g".to_owned()));
    assert_eq!(gone, Err(Error::GroupNotFound));
    assert_eq!(a.beat(&mut harness), Err(Error::UnknownMember));
    harness.stable(1);
    assert_eq!(a.beat(&mut harness), Err(Error::UnknownMember));
}

#[test]
fn an_application_that_was_stopped_can_start_again() {
    let mut harness = Bench::new();
    harness.topic("t", 1);
    let member = |id, instance: &str| StreamsClient {
        instance: Some(instance.to_owned()),
        ..StreamsClient::new(id, id)
    };
    let mut a = member("a", "i");
    let mut b = member("b", "j");
    let mut c = StreamsClient::new("c", "c");
    settle(&mut harness, &mut [&mut a, &mut b, &mut c]);
    let leave = |member: &StreamsClient, epoch| StreamsHeartbeat {
        epoch,
        ..member.request()
    };
    let stops = StreamsHeartbeat {
        shutdown: true,
        ..leave(&a, -2)
    };
    harness.streams(stops).unwrap();
    // The instance returns before the other members have received the shutdown.
    let mut early = member("a2", "i");
    let response = early.beat(&mut harness).unwrap();
    assert!(statuses(&response).contains(&Status::Shutdown));
    for (member, epoch) in [(&early, -2), (&b, -2), (&c, -1)] {
        harness.streams(leave(member, epoch)).unwrap();
    }
    let response = member("a3", "i").beat(&mut harness).unwrap();
    assert!(!statuses(&response).contains(&Status::Shutdown));
}

#[test]
fn a_static_member_that_joins_without_a_word_about_tasks_has_none/*>a_static_member_that_joins_without_reporting_tasks_owns_none*/() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.instance = Some("i".to_owned());
    a.beat(&mut harness).unwrap();
    harness.pass_ms(3_000);
    settle(&mut harness, &mut [&mut a]);
    let leave_request = StreamsHeartbeat {
        epoch: -2,
        ..a.request()
    };
    harness.streams(leave_request).unwrap();
    // Half of the absent member's tasks now go to `b`.
    b.beat(&mut harness).unwrap();
    let mut successor = StreamsClient::new("next", "p");
    successor.instance.clone_from(&a.instance);
    let join_request = StreamsHeartbeat {
        owned: None,
        ..successor.request()
    };
    successor.take(&harness.streams(join_request).unwrap());
    assert_eq!((successor.epoch, successor.tasks.active.len()), (b.epoch, 2));
}
