//! Groups of Kafka Streams: members, their tasks, and the topics that they need.

use std::collections::BTreeSet;

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event};

/// Heartbeats until nobody is told of anything new.
fn settle(bench: &mut Bench, members: &mut [&mut StreamsClient]) {
    for _ in 0..6 {
        for member in &mut *members {
            member.beat(bench).unwrap();
        }
    }
}

fn active(member: &StreamsClient) -> Vec<(&str, i32)> {
    let tasks = member.tasks.active.iter();
    tasks
        .map(|(part, partition)| (part.as_str(), *partition))
        .collect()
}

fn describe(bench: &mut Bench) -> DescribedStreams {
    match bench.tell(Request::DescribeStreams("g".to_owned())) {
        Ok(Reply::DescribedStreams(described)) => described,
        other => panic!("{other:?}"),
    }
}

fn statuses(told: &StreamsBeat) -> Vec<Status> {
    told.statuses.iter().map(|(status, _)| *status).collect()
}

#[test]
fn a_new_group_has_its_topics_made_and_waits_for_more_members() {
    let mut bench = Bench::new();
    let mut a = StreamsClient::new("a", "p");
    let told = a.beat(&mut bench).unwrap();
    assert_eq!(statuses(&told), [Status::MissingSources, Status::Delayed]);
    assert_eq!((a.epoch, describe(&mut bench).state), (1, "NotReady"));
    bench.topic("t", 2);
    bench.event(Event::TopicsChanged);
    let told = a.beat(&mut bench).unwrap();
    assert_eq!(statuses(&told), [Status::MissingInternal, Status::Delayed]);
    let names = told.missing.iter().map(|t| (t.name.as_str(), t.partitions));
    assert_eq!(names.collect::<Vec<_>>(), [("between", 2), ("counts", 2)]);
    let told = a.beat(&mut bench).unwrap();
    assert_eq!(
        (statuses(&told), active(&a)),
        (vec![Status::Delayed], vec![])
    );
    // Whoever loads the group now doesn't know that it waits.
    bench.reload();
    a.beat(&mut bench).unwrap();
    assert_eq!(active(&a), [("0", 0), ("0", 1), ("1", 0), ("1", 1)]);
    assert_eq!(describe(&mut bench).state, "Stable");
}

#[test]
fn tasks_move_once_their_owner_has_let_go() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.beat(&mut bench).unwrap();
    bench.pass_ms(3_000);
    settle(&mut bench, &mut [&mut a]);
    b.beat(&mut bench).unwrap();
    assert_eq!(active(&b), []);
    let before = a.tasks.clone();
    a.beat(&mut bench).unwrap();
    assert_eq!(a.tasks.active.len(), 2);
    b.beat(&mut bench).unwrap();
    assert_eq!(
        active(&b),
        [],
        "the other one has yet to say that it let go"
    );
    settle(&mut bench, &mut [&mut a, &mut b]);
    assert_eq!(b.tasks.active.len(), 2);
    let both = a.tasks.active.union(&b.tasks.active).cloned();
    assert_eq!(both.collect::<BTreeSet<_>>(), before.active);
    // The one that is killed is replaced after its session.
    bench.pass_ms(30_000);
    a.beat(&mut bench).unwrap();
    bench.pass_ms(16_000);
    settle(&mut bench, &mut [&mut a]);
    assert_eq!(a.tasks, before);
}

#[test]
fn copies_of_a_state_are_in_other_programs_and_are_used() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    bench.settings.streams.standbys = 1;
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.beat(&mut bench).unwrap();
    b.beat(&mut bench).unwrap();
    bench.pass_ms(3_000);
    settle(&mut bench, &mut [&mut a, &mut b]);
    let counting = |tasks: &BTreeSet<Task>| -> BTreeSet<Task> {
        tasks
            .iter()
            .filter(|(part, _)| part == "1")
            .cloned()
            .collect()
    };
    assert_eq!(a.tasks.standby, counting(&b.tasks.active));
    assert_eq!(b.tasks.standby, counting(&a.tasks.active));
    let told = bench.streams(a.request()).unwrap();
    let endpoints = told.endpoints.unwrap();
    assert_eq!(endpoints[0].endpoint, ("a".to_owned(), 1));
    assert_eq!(endpoints[0].standby["between"].len(), 1);
    let known = StreamsHeartbeat {
        endpoints_epoch: told.endpoints_epoch,
        ..a.request()
    };
    assert_eq!(bench.streams(known).unwrap().endpoints, None);
    b.epoch = -1;
    b.tasks = Tasks::default();
    b.beat(&mut bench).unwrap();
    settle(&mut bench, &mut [&mut a]);
    assert_eq!((a.tasks.active.len(), a.tasks.standby.len()), (4, 0));
}

#[test]
fn a_static_member_finds_its_tasks_again() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.instance = Some("i".to_owned());
    a.beat(&mut bench).unwrap();
    b.beat(&mut bench).unwrap();
    bench.pass_ms(3_000);
    settle(&mut bench, &mut [&mut a, &mut b]);
    let epoch = describe(&mut bench).epoch;
    let mut next = StreamsClient::new("next", "p");
    next.instance.clone_from(&a.instance);
    assert_eq!(next.beat(&mut bench), Err(Error::UnreleasedInstance));
    let had = a.tasks.clone();
    bench
        .streams(StreamsHeartbeat {
            epoch: -2,
            ..a.request()
        })
        .unwrap();
    bench.reload();
    next.beat(&mut bench).unwrap();
    assert_eq!((&next.tasks, next.epoch), (&had, epoch));
    assert_eq!(a.beat(&mut bench), Err(Error::FencedInstance));
}

#[test]
fn offsets_are_committed_by_members_in_their_epoch_and_by_tools_once_all_have_left() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let mut a = StreamsClient::new("a", "p");
    a.beat(&mut bench).unwrap();
    bench.pass_ms(3_000);
    settle(&mut bench, &mut [&mut a]);
    let mut put = |own| bench.tell(Request::Commit(commit("g", own, "t", 1)));
    assert!(put(membership(a.epoch, "a")).is_ok());
    let stale = Err(Error::StaleMemberEpoch);
    assert_eq!(
        put(membership(a.epoch - 1, "a")),
        stale,
        "it had no task then"
    );
    assert_eq!(put(outside()), Err(Error::UnknownMember));
    // Another member changes the epoch, and not whose task it is.
    let had = a.epoch;
    let mut b = StreamsClient::new("b", "q");
    settle(&mut bench, &mut [&mut a, &mut b]);
    assert!(a.epoch > had);
    assert_eq!((active(&a), active(&b)), (vec![("1", 0)], vec![("0", 0)]));
    let mut put = |topic| bench.tell(Request::Commit(commit("g", membership(had, "a"), topic, 2)));
    assert!(put("between").is_ok());
    assert_eq!(put("t"), Err(Error::StaleMemberEpoch));
    let topics = vec![("t".to_owned(), vec![0])];
    let group = "g".to_owned();
    let delete = Request::DeleteOffsets(DeleteOffsets { group, topics });
    let kept = Ok(Reply::Partitions(vec![Err(Error::SubscribedTopic)]));
    assert_eq!(bench.tell(delete.clone()), kept);
    assert_eq!(
        bench.tell(Request::Delete("g".to_owned())),
        Err(Error::NonEmptyGroup)
    );
    for member in [&a, &b] {
        let leave = StreamsHeartbeat {
            epoch: -1,
            topology: None,
            ..member.request()
        };
        bench.streams(leave).unwrap();
    }
    assert!(
        bench
            .tell(Request::Commit(commit("g", outside(), "t", 3)))
            .is_ok()
    );
    assert_eq!(bench.committed("g", "t"), Some(3));
    assert_eq!(bench.tell(delete), Ok(Reply::Partitions(vec![Ok(())])));
    assert!(is_done(&bench.tell(Request::Delete("g".to_owned()))));
}

/// An application is stopped, and started with the other protocol.
#[test]
fn an_application_changes_its_protocol_and_keeps_its_offsets() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let joined = bench.stable(1);
    let own = membership(joined[0].generation, &joined[0].member);
    bench
        .tell(Request::Commit(commit("g", own, "t", 7)))
        .unwrap();
    let mut a = StreamsClient::new("a", "p");
    assert_eq!(a.beat(&mut bench), Err(Error::GroupNotFound));
    bench.leave(&joined[0].member).unwrap();
    a.beat(&mut bench).unwrap();
    bench.reload();
    assert_eq!(bench.committed("g", "t"), Some(7));
    assert_eq!(describe(&mut bench).members.len(), 1);
    let refused = bench.tell(Request::Join(join("g", "", &["range"])));
    assert_eq!(refused, Err(Error::InconsistentProtocol));
    a.epoch = -1;
    a.beat(&mut bench).unwrap();
    bench.stable(1);
    bench.reload();
    assert_eq!(bench.committed("g", "t"), Some(7));
    assert_eq!(bench.state("g"), Ok("Stable"));
}

#[test]
fn another_topology_waits_until_all_have_left() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let mut a = StreamsClient::new("a", "p");
    let b = StreamsClient::new("b", "q");
    a.beat(&mut bench).unwrap();
    let mut other = b.request();
    other.topology.as_mut().unwrap().parts.pop();
    assert_eq!(bench.streams(other.clone()), Err(Error::OtherTopology));
    a.epoch = -1;
    a.beat(&mut bench).unwrap();
    bench.streams(other).unwrap();
    assert_eq!(describe(&mut bench).topology.unwrap().parts.len(), 1);
}

#[test]
fn one_member_stops_the_application() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let mut a = StreamsClient::new("a", "p");
    let b = StreamsClient::new("b", "q");
    a.beat(&mut bench).unwrap();
    let stop = StreamsHeartbeat {
        shutdown: true,
        ..b.request()
    };
    bench.streams(stop).unwrap();
    let told = a.beat(&mut bench).unwrap();
    assert!(statuses(&told).contains(&Status::Shutdown));
}

#[test]
fn a_lone_static_member_comes_back_with_other_tasks_for_the_same_topics() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    bench.topic("u", 2);
    let part = |id: &str, sources: &[&str]| Subtopology {
        id: id.to_owned(),
        sources: sources.iter().map(|name| (*name).to_owned()).collect(),
        ..Subtopology::default()
    };
    let mut join = |member: &mut StreamsClient, parts| {
        member.instance = Some("i".to_owned());
        let joins = StreamsHeartbeat {
            topology: Some(Topology { epoch: 0, parts }),
            ..member.request()
        };
        member.take(&bench.streams(joins).unwrap());
        bench.pass_ms(3_000);
        settle(&mut bench, &mut [member]);
        let leaves = StreamsHeartbeat {
            epoch: -2,
            ..member.request()
        };
        bench.streams(leaves).unwrap();
    };
    let mut a = StreamsClient::new("a", "p");
    let mut next = StreamsClient::new("next", "p");
    join(&mut a, vec![part("0", &["t"]), part("1", &["u"])]);
    assert_eq!(active(&a), [("0", 0), ("0", 1), ("1", 0), ("1", 1)]);
    join(&mut next, vec![part("0", &["t", "u"])]);
    assert_eq!(active(&next), [("0", 0), ("0", 1)]);
}

/// Clients end if there is no group. One that is not known joins anew.
#[test]
fn a_member_of_a_group_that_is_gone_is_told_to_join_again() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let mut a = StreamsClient::new("a", "p");
    a.beat(&mut bench).unwrap();
    bench.pass_ms(30 * 60_000);
    let gone = bench.tell(Request::DescribeStreams("g".to_owned()));
    assert_eq!(gone, Err(Error::GroupNotFound));
    assert_eq!(a.beat(&mut bench), Err(Error::UnknownMember));
    bench.stable(1);
    assert_eq!(a.beat(&mut bench), Err(Error::UnknownMember));
}

#[test]
fn an_application_that_was_stopped_can_start_again() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let member = |id, instance: &str| StreamsClient {
        instance: Some(instance.to_owned()),
        ..StreamsClient::new(id, id)
    };
    let mut a = member("a", "i");
    let mut b = member("b", "j");
    let mut c = StreamsClient::new("c", "c");
    settle(&mut bench, &mut [&mut a, &mut b, &mut c]);
    let leave = |member: &StreamsClient, epoch| StreamsHeartbeat {
        epoch,
        ..member.request()
    };
    let stops = StreamsHeartbeat {
        shutdown: true,
        ..leave(&a, -2)
    };
    bench.streams(stops).unwrap();
    // It is back before the others have heard of it.
    let mut early = member("a2", "i");
    let told = early.beat(&mut bench).unwrap();
    assert!(statuses(&told).contains(&Status::Shutdown));
    for (member, epoch) in [(&early, -2), (&b, -2), (&c, -1)] {
        bench.streams(leave(member, epoch)).unwrap();
    }
    let told = member("a3", "i").beat(&mut bench).unwrap();
    assert!(!statuses(&told).contains(&Status::Shutdown));
}

#[test]
fn a_static_member_that_joins_without_a_word_about_tasks_has_none() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.instance = Some("i".to_owned());
    a.beat(&mut bench).unwrap();
    bench.pass_ms(3_000);
    settle(&mut bench, &mut [&mut a]);
    let leaves = StreamsHeartbeat {
        epoch: -2,
        ..a.request()
    };
    bench.streams(leaves).unwrap();
    // Half of its tasks are no longer its own.
    b.beat(&mut bench).unwrap();
    let mut next = StreamsClient::new("next", "p");
    next.instance.clone_from(&a.instance);
    let joins = StreamsHeartbeat {
        owned: None,
        ..next.request()
    };
    next.take(&bench.streams(joins).unwrap());
    assert_eq!((next.epoch, next.tasks.active.len()), (b.epoch, 2));
}
