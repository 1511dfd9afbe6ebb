//! Groups of KIP-848.

use std::collections::BTreeSet;

use corelog_base::{LeaderEpoch, Offset, TopicId};

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event, Result};

/// Lets all of them heartbeat until nothing moves, and checks that nobody has what another has.
fn settle(bench: &mut Bench, clients: &mut [Client848]) {
    for _ in 0..10 {
        for index in 0..clients.len() {
            clients[index].beat(bench).unwrap();
            let mut all = BTreeSet::new();
            for client in clients.iter() {
                assert!(client.owned.iter().all(|p| all.insert(*p)), "two owners");
            }
        }
    }
}

fn loads(clients: &[Client848]) -> Vec<usize> {
    clients.iter().map(|client| client.owned.len()).collect()
}

#[test]
fn members_share_the_partitions_and_never_own_one_twice() {
    let mut bench = Bench::new();
    bench.topic("t", 12);
    let mut clients = Vec::new();
    for id in ["a", "b", "c", "d"] {
        clients.push(Client848::new(id));
        settle(&mut bench, &mut clients);
        assert_eq!(describe(&mut bench).state, "Stable");
        bench.reload();
    }
    assert_eq!(loads(&clients), [3, 3, 3, 3]);
    let before = clients[0].owned.clone();
    // A fourth of what the one that leaves had goes to each of the others; nobody else loses.
    let left = clients.pop().unwrap();
    let request = ConsumerHeartbeat {
        epoch: -1,
        ..left.request()
    };
    assert_eq!(beat(&mut bench, request).map(|told| told.epoch), Ok(-1));
    settle(&mut bench, &mut clients);
    assert_eq!(loads(&clients), [4, 4, 4]);
    assert!(before.is_subset(&clients[0].owned));
}

#[test]
fn a_partition_waits_for_its_owner_to_let_go() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = Client848::new("a");
    let mut b = Client848::new("b");
    a.beat(&mut bench).unwrap();
    assert_eq!(a.owned.len(), 2);
    b.beat(&mut bench).unwrap();
    assert_eq!((b.epoch, b.owned.len()), (2, 0));
    // It is told to keep one, and stays in its epoch until it says that it has let go.
    let still = a.request();
    let told = beat(&mut bench, still.clone()).unwrap();
    assert_eq!(told.epoch, 1);
    assert_eq!(told.assignment.map(|all| all[0].1.len()), Some(1));
    assert_eq!(beat(&mut bench, still).unwrap().epoch, 1);
    b.beat(&mut bench).unwrap();
    assert_eq!(b.owned.len(), 0);
    a.owned.pop_last();
    a.beat(&mut bench).unwrap();
    assert_eq!(a.epoch, 2);
    b.beat(&mut bench).unwrap();
    assert_eq!(b.owned.len(), 1);
}

#[test]
fn who_does_not_let_go_in_time_is_lost_and_who_is_silent_too() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = Client848::new("a");
    let mut b = Client848::new("b");
    a.beat(&mut bench).unwrap();
    b.beat(&mut bench).unwrap();
    let stubborn = a.request();
    for _ in 0..13 {
        let _ = beat(&mut bench, stubborn.clone());
        b.beat(&mut bench).unwrap();
        bench.pass_ms(5_000);
    }
    assert_eq!(beat(&mut bench, stubborn), Err(Error::UnknownMember));
    b.beat(&mut bench).unwrap();
    assert_eq!(b.owned.len(), 2);
    bench.pass_ms(45_001);
    assert_eq!(b.beat(&mut bench), Err(Error::UnknownMember));
    assert_eq!(describe(&mut bench).state, "Empty");
}

#[test]
fn epochs_are_fenced_and_a_lost_answer_is_repeated() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = Client848::new("a");
    let first = a.request();
    a.beat(&mut bench).unwrap();
    // Epoch 0 starts anew.
    assert_eq!(beat(&mut bench, first).map(|told| told.epoch), Ok(1));
    let mut b = Client848::new("b");
    b.beat(&mut bench).unwrap();
    let before = a.request();
    a.owned.pop_last();
    a.beat(&mut bench).unwrap();
    a.beat(&mut bench).unwrap();
    assert_eq!(a.epoch, 2);
    let behind = ConsumerHeartbeat {
        epoch: 1,
        ..a.request()
    };
    assert_eq!(beat(&mut bench, behind).map(|told| told.epoch), Ok(2));
    // It says that it has more than it was given.
    assert_eq!(beat(&mut bench, before), Err(Error::FencedMemberEpoch));
    for epoch in [3, 99] {
        let request = ConsumerHeartbeat {
            epoch,
            ..a.request()
        };
        assert_eq!(beat(&mut bench, request), Err(Error::FencedMemberEpoch));
    }
    let mut check = |generation, expected| {
        let asked = commit("g", membership(generation, "a"), "t", 1);
        assert_eq!(bench.tell(Request::Commit(asked)), expected);
    };
    check(2, Ok(Reply::Partitions(vec![Ok(())])));
    check(1, Err(Error::StaleMemberEpoch));
    let asked = commit("g", outside(), "t", 1);
    assert_eq!(bench.tell(Request::Commit(asked)), unknown());
}

#[test]
fn requests_that_say_too_little_or_nonsense() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let good = Client848::new("a").request();
    for (bad, error) in [
        (
            ConsumerHeartbeat {
                topics: None,
                ..good.clone()
            },
            Error::InvalidRequest,
        ),
        (
            ConsumerHeartbeat {
                rebalance_ms: None,
                ..good.clone()
            },
            Error::InvalidRequest,
        ),
        (
            ConsumerHeartbeat {
                epoch: -2,
                ..good.clone()
            },
            Error::InvalidRequest,
        ),
        (
            ConsumerHeartbeat {
                instance: Some(String::new()),
                ..good.clone()
            },
            Error::InvalidRequest,
        ),
        (
            ConsumerHeartbeat {
                assignor: Some("best".to_owned()),
                ..good.clone()
            },
            Error::UnsupportedAssignor,
        ),
        (
            ConsumerHeartbeat {
                pattern: Some("a(".to_owned()),
                ..good.clone()
            },
            Error::InvalidRegularExpression,
        ),
        (
            ConsumerHeartbeat {
                epoch: 1,
                ..good.clone()
            },
            Error::GroupNotFound,
        ),
    ] {
        assert_eq!(beat(&mut bench, bad), Err(error));
    }
    assert_eq!(beat(&mut bench, good).map(|told| told.epoch), Ok(1));
}

#[test]
fn a_pattern_follows_the_topics() {
    let mut bench = Bench::new();
    bench.topic("orders-eu", 1);
    bench.topic("other-orders-eu", 1);
    bench.topic("__consumer_offsets", 50);
    bench.topic("__users_own", 1);
    let mut a = Client848::new("a");
    let pattern = |client: &Client848, text: &str| ConsumerHeartbeat {
        topics: None,
        pattern: Some(text.to_owned()),
        ..client.request()
    };
    let request = pattern(&a, "orders-.*|__.*");
    a.send(&mut bench, request).unwrap();
    assert_eq!(a.owned.len(), 2);
    bench.topic("orders-us", 3);
    bench.event(Event::TopicsChanged);
    bench.reload();
    for _ in 0..2 {
        let request = pattern(&a, "orders-.*|__.*");
        a.send(&mut bench, request).unwrap();
    }
    assert_eq!(a.owned.len(), 5);
    let request = pattern(&a, "orders-us");
    let told = beat(&mut bench, request).unwrap();
    assert_eq!(told.assignment.map(|all| all.len()), Some(1));
    // One that does not match whole names matches nothing.
    assert_eq!(
        describe(&mut bench).members[0].pattern.as_deref(),
        Some("orders-us")
    );
}

#[test]
fn a_topic_that_grows_is_noticed() {
    let mut bench = Bench::new();
    let id = bench.topic("t", 1);
    let mut a = Client848::new("a");
    a.beat(&mut bench).unwrap();
    bench.topics.0.insert("t".to_owned(), (id, 3));
    a.beat(&mut bench).unwrap();
    assert_eq!(a.owned.len(), 1);
    bench.event(Event::TopicsChanged);
    a.beat(&mut bench).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (2, 3));
}

#[test]
fn a_static_member_keeps_its_place_while_it_is_away() {
    let mut bench = Bench::new();
    bench.topic("t", 4);
    let mut clients = vec![Client848::new("a"), Client848::new("b")];
    clients[0].instance = Some("i".to_owned());
    settle(&mut bench, &mut clients);
    let had = clients[0].owned.clone();

    let mut next = Client848::new("a2");
    next.instance = Some("i".to_owned());
    assert_eq!(next.beat(&mut bench), Err(Error::UnreleasedInstance));
    let away = ConsumerHeartbeat {
        epoch: -2,
        ..clients[0].request()
    };
    assert_eq!(beat(&mut bench, away).map(|told| told.epoch), Ok(-2));
    clients[1].beat(&mut bench).unwrap();
    assert_eq!(clients[1].owned.len(), 2);
    bench.reload();
    next.beat(&mut bench).unwrap();
    assert_eq!(next.owned, had);
    assert_eq!(clients[0].beat(&mut bench), Err(Error::FencedInstance));
}

#[test]
fn one_that_joins_a_thousand_stops_nobody() {
    let mut bench = Bench::new();
    bench.topic("t", 2_000);
    let mut clients: Vec<Client848> = (0..100)
        .map(|index| Client848::new(&format!("m{index:03}")))
        .collect();
    for client in &mut clients {
        client.beat(&mut bench).unwrap();
    }
    settle(&mut bench, &mut clients);
    let before: Vec<_> = clients.iter().map(|client| client.owned.clone()).collect();
    clients.push(Client848::new("new"));
    settle(&mut bench, &mut clients);
    assert!(clients[100].owned.len() >= 19);
    for (client, before) in clients.iter().zip(&before) {
        assert!(client.owned.is_subset(before), "nobody moves to make room");
    }
}

#[test]
fn every_group_notices_that_its_topic_grows() {
    for index in 0..32 {
        let mut bench = Bench::new();
        let name = format!("t{index}");
        let id = bench.topic(&name, 1);
        let mut a = Client848::new("a");
        a.topics = vec![name.clone()];
        a.beat(&mut bench).unwrap();
        bench.topics.0.insert(name, (id, 3));
        bench.event(Event::TopicsChanged);
        a.beat(&mut bench).unwrap();
        assert_eq!(a.owned.len(), 3, "t{index}");
    }
}

#[test]
fn a_member_may_come_before_it_knows_what_to_read() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = Client848::new("a");
    a.topics.clear();
    a.beat(&mut bench).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (1, 0));
    bench.reload();
    a.topics = vec!["t".to_owned()];
    a.beat(&mut bench).unwrap();
    assert_eq!(a.owned.len(), 2);
}

fn commit_one(bench: &mut Bench, epoch: i32, (id, partition): (TopicId, i32)) -> Result<Reply> {
    let mut asked = commit("g", membership(epoch, "a"), "t", 1);
    asked.topics[0].id = id;
    asked.topics[0].partitions = vec![CommitPartition {
        partition,
        offset: Offset(1),
        leader_epoch: LeaderEpoch(-1),
        metadata: String::new(),
    }];
    bench.tell(Request::Commit(asked))
}

#[test]
fn what_a_member_kept_is_committed_by_its_older_epoch_too() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = Client848::new("a");
    let mut b = Client848::new("b");
    a.beat(&mut bench).unwrap();
    let all = a.owned.clone();
    b.beat(&mut bench).unwrap();
    a.beat(&mut bench).unwrap();
    // The answer to this one is under way while it commits.
    a.beat(&mut bench).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (2, 1));
    let kept = *a.owned.first().unwrap();
    let lost = *all.difference(&a.owned).next().unwrap();
    for _ in 0..2 {
        let done = Ok(Reply::Partitions(vec![Ok(())]));
        assert_eq!(commit_one(&mut bench, 1, kept), done);
        assert_eq!(commit_one(&mut bench, 2, kept), done);
        let stale = Err(Error::StaleMemberEpoch);
        assert_eq!(commit_one(&mut bench, 1, lost), stale);
        assert_eq!(commit_one(&mut bench, 0, kept), stale);
        assert_eq!(commit_one(&mut bench, 3, kept), stale);
        bench.reload();
    }
    // It comes back later, and with it a new beginning.
    let leaves = ConsumerHeartbeat {
        epoch: -1,
        ..b.request()
    };
    beat(&mut bench, leaves).unwrap();
    a.beat(&mut bench).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (3, 2));
    assert_eq!(
        commit_one(&mut bench, 2, lost),
        Err(Error::StaleMemberEpoch)
    );
    assert!(commit_one(&mut bench, 2, kept).is_ok());
}

#[test]
fn a_static_member_that_came_back_outlives_the_coordinator() {
    let mut bench = Bench::new();
    bench.topic("t", 4);
    let mut clients = vec![Client848::new("a"), Client848::new("b")];
    clients[0].instance = Some("i".to_owned());
    settle(&mut bench, &mut clients);
    let away = ConsumerHeartbeat {
        epoch: -2,
        ..clients[0].request()
    };
    beat(&mut bench, away).unwrap();
    let epoch = describe(&mut bench).epoch;
    clients[0] = Client848::new("a2");
    clients[0].instance = Some("i".to_owned());
    clients[0].beat(&mut bench).unwrap();
    // Nothing has changed for anybody else.
    assert_eq!(describe(&mut bench).epoch, epoch);
    for tombstones in [true, false] {
        let log = compacted(&bench.log, bench.log.len(), tombstones);
        let mut next = bench.twin(log);
        clients[0].beat(&mut next).unwrap();
        settle(&mut next, &mut clients);
        assert_eq!(loads(&clients), [2, 2]);
    }
}

#[test]
fn a_member_whose_address_changed_outlives_compaction() {
    let mut bench = Bench::new();
    bench.topic("t", 4);
    let mut a = Client848::new("a");
    a.beat(&mut bench).unwrap();
    let moved = ConsumerHeartbeat {
        client: Client {
            id: "c".to_owned(),
            host: "/10.0.0.2".to_owned(),
        },
        ..a.request()
    };
    a.send(&mut bench, moved).unwrap();
    let log = compacted(&bench.log, bench.log.len(), false);
    let mut next = bench.twin(log);
    a.beat(&mut next).unwrap();
    assert_eq!((a.epoch, a.owned.len()), (1, 4));
}
