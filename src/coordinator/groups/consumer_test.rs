//! Tests of consumer groups (KIP-848).

use std::collections::BTreeSet;

use corelog_base::{LeaderEpoch, Offset, TopicId};

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event, Result};

/// Runs enough rounds of heartbeats for the group to converge, and asserts that no partition ever
/// has two owners.
fn settle/*>converge*/(harness: &mut Bench, clients: &mut [Client848]) {
    for _ in 0..10 {
        for index in 0..clients.len() {
            clients[index].beat(harness).unwrap();
            let mut owned = BTreeSet::new();
            for client in clients.iter() {
                assert!(client.owned.iter().all(|p| owned.insert(*p)), "two owners");
            }
        }
    }
}

fn loads/*>partition_counts*/(clients: &[Client848]) -> Vec<usize> {
    clients.iter().map(|client| client.owned.len()).collect()
}

#[test]
fn members_share_the_partitions_and_never_own_one_twice() {
    let mut harness = Bench::new();
    harness.topic("t", 12);
    let mut clients = Vec::new();
    for id in ["a", "b", "c", "d"] {
        clients.push(Client848::new(id));
        settle(&mut harness, &mut clients);
        assert_eq!(describe(&mut harness).state, "Stable");
        harness.reload();
    }
    assert_eq!(loads(&clients), [3, 3, 3, 3]);
    let before = clients[0].owned.clone();
    // Each remaining member gains one partition of the member that leaves, and loses none.
    let left = clients.pop().unwrap();
    let request = ConsumerHeartbeat {
        epoch: -1,
        ..left.request()
    };
    assert_eq!(beat(&mut harness, request).map(|response| response.epoch), Ok(-1));
    settle(&mut harness, &mut clients);
    assert_eq!(loads(&clients), [4, 4, 4]);
    assert!(before.is_subset(&clients[0].owned));
}

#[test]
fn a_partition_waits_for_its_owner_to_let_go() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = Client848::new("a");
    let mut b = Client848::new("b");
    a.beat(&mut harness).unwrap();
    assert_eq!(a.owned.len(), 2);
    b.beat(&mut harness).unwrap();
    assert_eq!((b.epoch, b.owned.len()), (2, 0));
    // Member `a` keeps one partition, and stays in its epoch until it confirms the revocation.
    let unrevoked = a.request();
    let response = beat(&mut harness, unrevoked.clone()).unwrap();
    assert_eq!(response.epoch, 1);
    assert_eq!(response.assignment.map(|topics| topics[0].1.len()), Some(1));
    assert_eq!(beat(&mut harness, unrevoked).unwrap().epoch, 1);
    b.beat(&mut harness).unwrap();
    assert_eq!(b.owned.len(), 0);
    a.owned.pop_last();
    a.beat(&mut harness).unwrap();
    assert_eq!(a.epoch, 2);
    b.beat(&mut harness).unwrap();
    assert_eq!(b.owned.len(), 1);
}

#[test]
fn who_does_not_let_go_in_time_is_lost_and_who_is_silent_too/*>a_member_that_does_not_revoke_in_time_or_falls_silent_is_removed*/() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = Client848::new("a");
    let mut b = Client848::new("b");
    a.beat(&mut harness).unwrap();
    b.beat(&mut harness).unwrap();
    let stubborn = a.request();
    for _ in 0..13 {
        let _ = beat(&mut harness, stubborn.clone());
        b.beat(&mut harness).unwrap();
        harness.pass_ms(5_000);
    }
    assert_eq!(beat(&mut harness, stubborn), Err(Error::UnknownMember));
    b.beat(&mut harness).unwrap();
    assert_eq!(b.owned.len(), 2);
    harness.pass_ms(45_001);
    assert_eq!(b.beat(&mut harness), Err(Error::UnknownMember));
    assert_eq!(describe(&mut harness).state, "Empty");
}

#[test]
fn epochs_are_fenced_and_a_lost_answer_is_repeated() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = Client848::new("a");
    let first = a.request();
    a.beat(&mut harness).unwrap();
    // Epoch 0 rejoins the group.
    assert_eq!(beat(&mut harness, first).map(|response| response.epoch), Ok(1));
    let mut b = Client848::new("b");
    b.beat(&mut harness).unwrap();
    let before = a.request();
    a.owned.pop_last();
    a.beat(&mut harness).unwrap();
    a.beat(&mut harness).unwrap();
    assert_eq!(a.epoch, 2);
    let behind = ConsumerHeartbeat {
        epoch: 1,
        ..a.request()
    };
    assert_eq!(beat(&mut harness, behind).map(|response| response.epoch), Ok(2));
    // With the previous epoch, a member may not claim more partitions than it is assigned.
    assert_eq!(beat(&mut harness, before), Err(Error::FencedMemberEpoch));
    for epoch in [3, 99] {
        let request = ConsumerHeartbeat {
            epoch,
            ..a.request()
        };
        assert_eq!(beat(&mut harness, request), Err(Error::FencedMemberEpoch));
    }
    let mut check = |generation, expected| {
        let request = commit("g", membership(generation, "a"), "t", 1);
        assert_eq!(harness.tell(Request::Commit(request)), expected);
    };
    check(2, Ok(Reply::Partitions(vec![Ok(())])));
    check(1, Err(Error::StaleMemberEpoch));
    let request = commit("g", outside(), "t", 1);
    assert_eq!(harness.tell(Request::Commit(request)), unknown());
}

#[test]
fn requests_that_say_too_little_or_nonsense/*>incomplete_or_invalid_heartbeats_are_refused*/() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let valid = Client848::new("a").request();
    for (invalid, error) in [
        (
            ConsumerHeartbeat {
                topics: None,
                ..valid.clone()
            },
            Error::InvalidRequest,
        ),
        (
            ConsumerHeartbeat {
                rebalance_ms: None,
                ..valid.clone()
            },
            Error::InvalidRequest,
        ),
        (
            ConsumerHeartbeat {
                epoch: -2,
                ..valid.clone()
            },
            Error::InvalidRequest,
        ),
        (
            ConsumerHeartbeat {
                instance: Some(String::new()),
                ..valid.clone()
            },
            Error::InvalidRequest,
        ),
        (
            ConsumerHeartbeat {
                assignor: Some("best".to_owned()),
                ..valid.clone()
            },
            Error::UnsupportedAssignor,
        ),
        (
            ConsumerHeartbeat {
                pattern: Some("a(".to_owned()),
                ..valid.clone()
            },
            Error::InvalidRegularExpression,
        ),
        (
            ConsumerHeartbeat {
                epoch: 1,
                ..valid.clone()
            },
            Error::GroupNotFound,
        ),
    ] {
        assert_eq!(beat(&mut harness, invalid), Err(error));
    }
    assert_eq!(beat(&mut harness, valid).map(|response| response.epoch), Ok(1));
}

#[test]
fn a_pattern_follows_the_topics() {
    let mut harness = Bench::new();
    harness.topic("orders-eu", 1);
    harness.topic("other-orders-eu", 1);
    harness.topic("__consumer_offsets", 50);
    harness.topic("__users_own", 1);
    let mut a = Client848::new("a");
    let pattern = |client: &Client848, text: &str| ConsumerHeartbeat {
        topics: None,
        pattern: Some(text.to_owned()),
        ..client.request()
    };
    let request = pattern(&a, "orders-.*|__.*");
    a.send(&mut harness, request).unwrap();
    assert_eq!(a.owned.len(), 2);
    harness.topic("orders-us", 3);
    harness.event(Event::TopicsChanged);
    harness.reload();
    for _ in 0..2 {
        let request = pattern(&a, "orders-.*|__.*");
        a.send(&mut harness, request).unwrap();
    }
    assert_eq!(a.owned.len(), 5);
    let request = pattern(&a, "orders-us");
    let response = beat(&mut harness, request).unwrap();
    assert_eq!(response.assignment.map(|topics| topics.len()), Some(1));
    // The description shows the pattern as the member sent it.
    assert_eq!(
        describe(&mut harness).members[0].pattern.as_deref(),
        Some("orders-us")
    );
}

#[test]
fn a_topic_that_grows_is_noticed() {
    let mut harness = Bench::new();
    let id = harness.topic("t", 1);
    let mut a = Client848::new("a");
    a.beat(&mut harness).unwrap();
    harness.topics.0.insert("t".to_owned(), (id, 3));
    a.beat(&mut harness).unwrap();
    assert_eq!(a.owned.len(), 1);
    harness.event(Event::TopicsChanged);
    a.beat(&mut harness).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (2, 3));
}

#[test]
fn a_static_member_keeps_its_place_while_it_is_away() {
    let mut harness = Bench::new();
    harness.topic("t", 4);
    let mut clients = vec![Client848::new("a"), Client848::new("b")];
    clients[0].instance = Some("i".to_owned());
    settle(&mut harness, &mut clients);
    let previously_owned = clients[0].owned.clone();

    let mut successor = Client848::new("a2");
    successor.instance = Some("i".to_owned());
    assert_eq!(successor.beat(&mut harness), Err(Error::UnreleasedInstance));
    let away = ConsumerHeartbeat {
        epoch: -2,
        ..clients[0].request()
    };
    assert_eq!(beat(&mut harness, away).map(|response| response.epoch), Ok(-2));
    clients[1].beat(&mut harness).unwrap();
    assert_eq!(clients[1].owned.len(), 2);
    harness.reload();
    successor.beat(&mut harness).unwrap();
    assert_eq!(successor.owned, previously_owned);
    assert_eq!(clients[0].beat(&mut harness), Err(Error::FencedInstance));
}

#[test]
fn one_that_joins_a_thousand_stops_nobody() {
    let mut harness = Bench::new();
    harness.topic("t", 2_000);
    let mut clients: Vec<Client848> = (0..100)
        .map(|index| Client848::new(&format!("m{index:03}")))
        .collect();
    for client in &mut clients {
        client.beat(&mut harness).unwrap();
    }
    settle(&mut harness, &mut clients);
    let before: Vec<_> = clients.iter().map(|client| client.owned.clone()).collect();
    clients.push(Client848::new("new"));
    settle(&mut harness, &mut clients);
    assert!(clients[100].owned.len() >= 19);
    for (client, before) in clients.iter().zip(&before) {
        assert!(client.owned.is_subset(before), "nobody moves to make room");
    }
}

#[test]
fn every_group_notices_that_its_topic_grows() {
    for index in 0..32 {
        let mut harness = Bench::new();
        let name = format!("t{index}");
        let id = harness.topic(&name, 1);
        let mut a = Client848::new("a");
        a.topics = vec![name.clone()];
        a.beat(&mut harness).unwrap();
        harness.topics.0.insert(name, (id, 3));
        harness.event(Event::TopicsChanged);
        a.beat(&mut harness).unwrap();
        assert_eq!(a.owned.len(), 3, "t{index}");
    }
}

#[test]
fn a_member_may_come_before_it_knows_what_to_read() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = Client848::new("a");
    a.topics.clear();
    a.beat(&mut harness).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (1, 0));
    harness.reload();
    a.topics = vec!["t".to_owned()];
    a.beat(&mut harness).unwrap();
    assert_eq!(a.owned.len(), 2);
}

/// Commits an offset for one partition as the member `a` in `epoch`.
fn commit_one/*>commit_partition*/(harness: &mut Bench, epoch: i32, topic_partition: (TopicId, i32)) -> Result<Reply> {
    let (id, partition) = topic_partition;
    let mut request = commit("g", membership(epoch, "a"), "t", 1);
    request.topics[0].id = id;
    request.topics[0].partitions = vec![CommitPartition {
        partition,
        offset: Offset(1),
        leader_epoch: LeaderEpoch(-1),
        metadata: String::new(),
    }];
    harness.tell(Request::Commit(request))
}

#[test]
fn what_a_member_kept_is_committed_by_its_older_epoch_too() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = Client848::new("a");
    let mut b = Client848::new("b");
    a.beat(&mut harness).unwrap();
    let initially_owned = a.owned.clone();
    b.beat(&mut harness).unwrap();
    a.beat(&mut harness).unwrap();
    // The commits below stand for ones sent while this response is in flight.
    a.beat(&mut harness).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (2, 1));
    let kept = *a.owned.first().unwrap();
    let revoked = *initially_owned.difference(&a.owned).next().unwrap();
    for _ in 0..2 {
        let done = Ok(Reply::Partitions(vec![Ok(())]));
        assert_eq!(commit_one(&mut harness, 1, kept), done);
        assert_eq!(commit_one(&mut harness, 2, kept), done);
        let stale = Err(Error::StaleMemberEpoch);
        assert_eq!(commit_one(&mut harness, 1, revoked), stale);
        assert_eq!(commit_one(&mut harness, 0, kept), stale);
        assert_eq!(commit_one(&mut harness, 3, kept), stale);
        harness.reload();
    }
    // The revoked partition returns, and counts as owned only from the new epoch on.
    let leave = ConsumerHeartbeat {
        epoch: -1,
        ..b.request()
    };
    beat(&mut harness, leave).unwrap();
    a.beat(&mut harness).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (3, 2));
    assert_eq!(
        commit_one(&mut harness, 2, revoked),
        Err(Error::StaleMemberEpoch)
    );
    assert!(commit_one(&mut harness, 2, kept).is_ok());
}

#[test]
fn a_static_member_that_came_back_outlives_the_coordinator() {
    let mut harness = Bench::new();
    harness.topic("t", 4);
    let mut clients = vec![Client848::new("a"), Client848::new("b")];
    clients[0].instance = Some("i".to_owned());
    settle(&mut harness, &mut clients);
    let away = ConsumerHeartbeat {
        epoch: -2,
        ..clients[0].request()
    };
    beat(&mut harness, away).unwrap();
    let epoch = describe(&mut harness).epoch;
    clients[0] = Client848::new("a2");
    clients[0].instance = Some("i".to_owned());
    clients[0].beat(&mut harness).unwrap();
    // The group's epoch is unchanged, so no other member is affected.
    assert_eq!(describe(&mut harness).epoch, epoch);
    for tombstones in [true, false] {
        let log = compacted(&harness.log, harness.log.len(), tombstones);
        let mut next = harness.twin(log);
        clients[0].beat(&mut next).unwrap();
        settle(&mut next, &mut clients);
        assert_eq!(loads(&clients), [2, 2]);
    }
}

#[test]
fn a_member_whose_address_changed_outlives_compaction() {
    let mut harness = Bench::new();
    harness.topic("t", 4);
    let mut a = Client848::new("a");
    a.beat(&mut harness).unwrap();
    let moved = ConsumerHeartbeat {
        client: Client {
            id: "c".to_owned(),
            host: "/10.0.0.2".to_owned(),
        },
        ..a.request()
    };
    a.send(&mut harness, moved).unwrap();
    let log = compacted(&harness.log, harness.log.len(), false);
    let mut next = harness.twin(log);
    a.beat(&mut next).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (1, 4));
}
