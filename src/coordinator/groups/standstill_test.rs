//! Tests that no member expires because the broker has stalled or its disk was full. No heartbeats
//! can be received meanwhile.

use std::time::Duration;

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event};

const HOUR: Duration = Duration::from_secs(3_600);

impl Bench {
    /// Advances the clock by an hour without ticks, and then delivers one late tick.
    pub(super) fn stand_still/*>stall*/(&mut self) {
        self.now = self.now + HOUR;
        self.event(Event::Tick);
    }
}

#[test]
fn members_of_kip_848_stay_and_are_lost_if_they_are_silent_after_it/*>consumers_survive_a_stall_and_expire_if_they_stay_silent*/() {
    let mut harness = Bench::new();
    harness.topic("t", 4);
    let mut a = Client848::new("a");
    let mut b = Client848::new("b");
    a.beat(&mut harness).unwrap();
    // Member `a` has yet to revoke the partitions that `b` is to receive.
    b.beat(&mut harness).unwrap();
    a.send(
        &mut harness,
        ConsumerHeartbeat {
            owned: None,
            ..a.request()
        },
    )
    .unwrap();
    harness.stand_still();
    a.beat(&mut harness).unwrap();
    b.beat(&mut harness).unwrap();
    assert_eq!((a.owned.len(), b.owned.len()), (2, 2));
    harness.pass_ms(44_000);
    b.beat(&mut harness).unwrap();
    harness.pass_ms(2_000);
    assert_eq!(a.beat(&mut harness), Err(Error::UnknownMember));
}

#[test]
fn members_of_kafka_streams_stay_and_get_their_tasks_after_it/*>streams_members_survive_a_stall_and_get_their_tasks*/() {
    let mut harness = Bench::new();
    harness.topic("t", 2);
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.beat(&mut harness).unwrap();
    // The group still waits for more members.
    harness.stand_still();
    b.beat(&mut harness).unwrap();
    harness.pass_ms(3_000);
    for _ in 0..2 {
        a.beat(&mut harness).unwrap();
        b.beat(&mut harness).unwrap();
    }
    assert_eq!((a.tasks.active.len(), b.tasks.active.len()), (2, 2));
    harness.stand_still();
    a.beat(&mut harness).unwrap();
    harness.pass_ms(44_000);
    a.beat(&mut harness).unwrap();
    harness.pass_ms(2_000);
    assert_eq!(b.beat(&mut harness), Err(Error::UnknownMember));
}

#[test]
fn a_classic_group_ends_its_rebalance_after_it/*>a_classic_group_completes_its_rebalance_after_a_stall*/() {
    let mut harness = Bench::new();
    let members = harness.stable(2);
    let token = harness.ask(Request::Join(join("g", &members[0].member, &["range"])));
    harness.stand_still();
    // The second member could not rejoin during the stall.
    let second = harness.ask(Request::Join(join("g", &members[1].member, &["range"])));
    let first = harness.joined(token);
    let second = harness.joined(second);
    assert_eq!((first.generation, second.generation), (2, 2));
    harness.stand_still();
    harness.sync(&first, &[]);
    harness.sync(&second, &[]);
    assert_eq!(harness.state("g"), Ok("Stable"));
    harness.stand_still();
    assert!(is_done(&harness.heartbeat(&first)));
    harness.pass_ms(11_000);
    assert_eq!(harness.heartbeat(&first), unknown());
}
