//! Tests of held heartbeats: the events that end them, and the state that they leave unchanged.

use std::time::Duration;

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event, Token};

impl Client848 {
    /// Sends a heartbeat whose response the coordinator may hold for 30 s.
    fn ask_held/*>send_holdable*/(&self, harness: &mut Bench) -> Token {
        harness.ask(Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
            hold_max: Duration::from_secs(30),
            ..self.request()
        })))
    }

    /// Sends a heartbeat, and asserts that its response is held.
    #[track_caller]
    fn hold/*>send_and_expect_held*/(&self, harness: &mut Bench) -> Token {
        let token = self.ask_held(harness);
        assert_eq!(harness.answer(token), None);
        token
    }

    /// Applies the response to `token`, and returns the client's epoch and number of partitions.
    #[track_caller]
    fn hear/*>receive*/(&mut self, harness: &mut Bench, token: Token) -> (i32, usize) {
        match harness.answer(token) {
            Some(Ok(Reply::Beat(response))) => self.take(response),
            other => panic!("{other:?}"),
        }
        (self.epoch, self.owned.len())
    }
}

/// Forms a group with one static member, which owns all six partitions.
fn alone/*>group_of_one*/() -> (Bench, Client848) {
    let mut harness = Bench::new();
    let mut a = Client848::new("a");
    harness.topic("t", 6);
    a.instance = Some("i".to_owned());
    let token = a.ask_held(&mut harness);
    assert_eq!(a.hear(&mut harness, token), (1, 6));
    (harness, a)
}

/// Forms a group with two members. The second receives its half without any time passing.
fn pair/*>group_of_two*/() -> (Bench, Client848, Client848) {
    let (mut harness, mut a) = alone();
    let mut b = Client848::new("b");
    let token = a.hold(&mut harness);
    b.beat(&mut harness).unwrap();
    assert_eq!(a.hear(&mut harness, token), (1, 3));
    let token = b.hold(&mut harness);
    let committed = harness.log.len();
    a.beat(&mut harness).unwrap();
    assert_eq!(harness.answer_within(token, committed), None);
    assert_eq!(b.hear(&mut harness, token), (2, 3));
    (harness, a, b)
}

#[test]
fn a_leave_is_pushed_and_a_commit_that_crosses_the_push_counts() {
    let (mut harness, mut a, mut b) = pair();
    let token = a.hold(&mut harness);
    b.epoch = -1;
    b.beat(&mut harness).unwrap();
    for (owner, expected) in [(&a, None), (&b, Some(Error::StaleMemberEpoch))] {
        let mut commit = commit("g", membership(a.epoch, "a"), "t", 1);
        let topic = &mut commit.topics[0];
        (topic.id, topic.partitions[0].partition) = *owner.owned.first().unwrap();
        assert_eq!(harness.tell(Request::Commit(commit.clone())).err(), expected);
        let producer = producer(1);
        let staged = Request::TransactionalCommit(TransactionalCommit { producer, commit });
        assert_eq!(harness.tell(staged).err(), expected);
    }
    assert_eq!(a.hear(&mut harness, token), (3, 6));
}

#[test]
fn an_expiry_is_pushed_and_a_push_prolongs_no_session() {
    let (mut harness, mut a, _silent) = pair();
    harness.pass_ms(42_000);
    let token = a.hold(&mut harness);
    harness.pass_ms(3_000);
    assert_eq!(a.hear(&mut harness, token), (3, 6));
    harness.pass_ms(41_999);
    assert_eq!(describe(&mut harness).members.len(), 1);
    harness.pass_ms(1);
    assert_eq!(describe(&mut harness).state, "Empty");
}

#[test]
fn pushed_partitions_stay_with_their_member_until_it_releases_them() {
    let (mut harness, mut a, mut b) = pair();
    a.hold(&mut harness);
    b.epoch = -1;
    b.beat(&mut harness).unwrap();
    let mut c = Client848::new("c");
    c.beat(&mut harness).unwrap();
    assert!(c.owned.is_empty());
    let token = c.hold(&mut harness);
    // The push is lost, so the member is one epoch behind.
    a.beat(&mut harness).unwrap();
    a.beat(&mut harness).unwrap();
    assert_eq!(c.hear(&mut harness, token), (4, 3));
    assert!(a.owned.is_disjoint(&c.owned));
}

#[test]
fn new_partitions_and_classic_members_are_pushed_and_other_topics_are_not() {
    let (mut harness, mut a) = alone();
    let token = a.hold(&mut harness);
    harness.topic("other", 1);
    harness.event(Event::TopicsChanged);
    assert_eq!(harness.answer(token), None);
    harness.topics.0.get_mut("t").unwrap().1 = 8;
    harness.event(Event::TopicsChanged);
    assert_eq!(a.hear(&mut harness, token), (2, 8));
    let token = a.hold(&mut harness);
    harness.tell(Request::Join(classic_join("", &[]))).unwrap();
    assert_eq!(a.hear(&mut harness, token), (2, 4));
}

#[test]
fn a_hold_without_news_ends_in_time_and_stores_nothing/*>a_hold_without_a_change_ends_in_time_and_stores_nothing*/() {
    for (interval_s, held_ms) in [(5, 5_000), (35, 5_000), (25, 10_000)] {
        let (mut harness, mut a) = alone();
        harness.settings.groups.consumer_heartbeat = Duration::from_secs(interval_s);
        let stored = harness.log.len();
        let replaced = a.hold(&mut harness);
        harness.pass_ms(1_000);
        let token = a.hold(&mut harness);
        assert_eq!(a.hear(&mut harness, replaced), (1, 6));
        harness.pass_ms(held_ms - 1);
        assert_eq!(harness.answer(token), None);
        harness.pass_ms(1);
        assert_eq!(a.hear(&mut harness, token), (1, 6));
        let token = a.hold(&mut harness);
        harness.stand_still();
        assert_eq!(a.hear(&mut harness, token), (1, 6));
        assert_eq!(harness.log.len(), stored);
    }
}

#[test]
fn a_member_that_is_removed_or_replaced_hears_it_at_once/*>a_member_that_is_removed_or_replaced_is_notified_at_once*/() {
    let leave = Leave {
        group: "g".to_owned(),
        members: vec![Leaver {
            member: "a".to_owned(),
            instance: None,
        }],
    };
    let successor = Join {
        instance: Some("i".to_owned()),
        ..classic_join("", &[])
    };
    for (request, error) in [
        (Request::Leave(leave), Error::UnknownMember),
        (Request::Join(successor), Error::FencedInstance),
        (
            Request::Join(classic_join("a", &[])),
            Error::FencedMemberEpoch,
        ),
    ] {
        let (mut harness, a) = alone();
        let token = a.hold(&mut harness);
        harness.tell(request).unwrap();
        assert_eq!(harness.answer(token), Some(Err(error)));
    }
}
