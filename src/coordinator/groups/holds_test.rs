//! Held heartbeats: what ends them, and what they leave unchanged.

use std::time::Duration;

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event, Token};

impl Client848 {
    fn ask_held(&self, bench: &mut Bench) -> Token {
        bench.ask(Request::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
            hold_max: Duration::from_secs(30),
            ..self.request()
        })))
    }

    #[track_caller]
    fn hold(&self, bench: &mut Bench) -> Token {
        let token = self.ask_held(bench);
        assert_eq!(bench.answer(token), None);
        token
    }

    /// Takes an answer. Gives the epoch and the number of partitions.
    #[track_caller]
    fn hear(&mut self, bench: &mut Bench, token: Token) -> (i32, usize) {
        match bench.answer(token) {
            Some(Ok(Reply::Beat(told))) => self.take(told),
            other => panic!("{other:?}"),
        }
        (self.epoch, self.owned.len())
    }
}

/// A static member with all six partitions.
fn alone() -> (Bench, Client848) {
    let mut bench = Bench::new();
    let mut a = Client848::new("a");
    bench.topic("t", 6);
    a.instance = Some("i".to_owned());
    let token = a.ask_held(&mut bench);
    assert_eq!(a.hear(&mut bench, token), (1, 6));
    (bench, a)
}

/// A second member gets its half without any time passing.
fn pair() -> (Bench, Client848, Client848) {
    let (mut bench, mut a) = alone();
    let mut b = Client848::new("b");
    let token = a.hold(&mut bench);
    b.beat(&mut bench).unwrap();
    assert_eq!(a.hear(&mut bench, token), (1, 3));
    let token = b.hold(&mut bench);
    let committed = bench.log.len();
    a.beat(&mut bench).unwrap();
    assert_eq!(bench.answer_within(token, committed), None);
    assert_eq!(b.hear(&mut bench, token), (2, 3));
    (bench, a, b)
}

#[test]
fn a_leave_is_pushed_and_a_commit_that_crosses_the_push_counts() {
    let (mut bench, mut a, mut b) = pair();
    let token = a.hold(&mut bench);
    b.epoch = -1;
    b.beat(&mut bench).unwrap();
    for (owner, expected) in [(&a, None), (&b, Some(Error::StaleMemberEpoch))] {
        let mut commit = commit("g", membership(a.epoch, "a"), "t", 1);
        let topic = &mut commit.topics[0];
        (topic.id, topic.partitions[0].partition) = *owner.owned.first().unwrap();
        assert_eq!(bench.tell(Request::Commit(commit.clone())).err(), expected);
        let producer = producer(1);
        let staged = Request::TransactionalCommit(TransactionalCommit { producer, commit });
        assert_eq!(bench.tell(staged).err(), expected);
    }
    assert_eq!(a.hear(&mut bench, token), (3, 6));
}

#[test]
fn an_expiry_is_pushed_and_a_push_prolongs_no_session() {
    let (mut bench, mut a, _silent) = pair();
    bench.pass_ms(42_000);
    let token = a.hold(&mut bench);
    bench.pass_ms(3_000);
    assert_eq!(a.hear(&mut bench, token), (3, 6));
    bench.pass_ms(41_999);
    assert_eq!(describe(&mut bench).members.len(), 1);
    bench.pass_ms(1);
    assert_eq!(describe(&mut bench).state, "Empty");
}

#[test]
fn pushed_partitions_stay_with_their_member_until_it_releases_them() {
    let (mut bench, mut a, mut b) = pair();
    a.hold(&mut bench);
    b.epoch = -1;
    b.beat(&mut bench).unwrap();
    let mut c = Client848::new("c");
    c.beat(&mut bench).unwrap();
    assert!(c.owned.is_empty());
    let token = c.hold(&mut bench);
    // The push is lost, so the member is one epoch behind.
    a.beat(&mut bench).unwrap();
    a.beat(&mut bench).unwrap();
    assert_eq!(c.hear(&mut bench, token), (4, 3));
    assert!(a.owned.is_disjoint(&c.owned));
}

#[test]
fn new_partitions_and_classic_members_are_pushed_and_other_topics_are_not() {
    let (mut bench, mut a) = alone();
    let token = a.hold(&mut bench);
    bench.topic("other", 1);
    bench.event(Event::TopicsChanged);
    assert_eq!(bench.answer(token), None);
    bench.topics.0.get_mut("t").unwrap().1 = 8;
    bench.event(Event::TopicsChanged);
    assert_eq!(a.hear(&mut bench, token), (2, 8));
    let token = a.hold(&mut bench);
    bench.tell(Request::Join(classic_join("", &[]))).unwrap();
    assert_eq!(a.hear(&mut bench, token), (2, 4));
}

#[test]
fn a_hold_without_news_ends_in_time_and_stores_nothing() {
    for (interval_s, held_ms) in [(5, 5_000), (35, 5_000), (25, 10_000)] {
        let (mut bench, mut a) = alone();
        bench.settings.groups.consumer_heartbeat = Duration::from_secs(interval_s);
        let stored = bench.log.len();
        let replaced = a.hold(&mut bench);
        bench.pass_ms(1_000);
        let token = a.hold(&mut bench);
        assert_eq!(a.hear(&mut bench, replaced), (1, 6));
        bench.pass_ms(held_ms - 1);
        assert_eq!(bench.answer(token), None);
        bench.pass_ms(1);
        assert_eq!(a.hear(&mut bench, token), (1, 6));
        let token = a.hold(&mut bench);
        bench.stand_still();
        assert_eq!(a.hear(&mut bench, token), (1, 6));
        assert_eq!(bench.log.len(), stored);
    }
}

#[test]
fn a_member_that_is_removed_or_replaced_hears_it_at_once() {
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
        let (mut bench, a) = alone();
        let token = a.hold(&mut bench);
        bench.tell(request).unwrap();
        assert_eq!(bench.answer(token), Some(Err(error)));
    }
}
