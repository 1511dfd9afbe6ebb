//! The broker stands still, or its disk has no room: nobody can be heard meanwhile, and nobody is
//! lost for it.

use std::time::Duration;

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event};

const HOUR: Duration = Duration::from_secs(3_600);

impl Bench {
    /// The next tick comes late.
    pub(super) fn stand_still(&mut self) {
        self.now = self.now + HOUR;
        self.event(Event::Tick);
    }
}

#[test]
fn members_of_kip_848_stay_and_are_lost_if_they_are_silent_after_it() {
    let mut bench = Bench::new();
    bench.topic("t", 4);
    let mut a = Client848::new("a");
    let mut b = Client848::new("b");
    a.beat(&mut bench).unwrap();
    // One has yet to let go of what the other is to have.
    b.beat(&mut bench).unwrap();
    a.send(
        &mut bench,
        ConsumerHeartbeat {
            owned: None,
            ..a.request()
        },
    )
    .unwrap();
    bench.stand_still();
    a.beat(&mut bench).unwrap();
    b.beat(&mut bench).unwrap();
    assert_eq!((a.owned.len(), b.owned.len()), (2, 2));
    bench.pass_ms(44_000);
    b.beat(&mut bench).unwrap();
    bench.pass_ms(2_000);
    assert_eq!(a.beat(&mut bench), Err(Error::UnknownMember));
}

#[test]
fn members_of_kafka_streams_stay_and_get_their_tasks_after_it() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let mut a = StreamsClient::new("a", "p");
    let mut b = StreamsClient::new("b", "q");
    a.beat(&mut bench).unwrap();
    // The group still waits for more members.
    bench.stand_still();
    b.beat(&mut bench).unwrap();
    bench.pass_ms(3_000);
    for _ in 0..2 {
        a.beat(&mut bench).unwrap();
        b.beat(&mut bench).unwrap();
    }
    assert_eq!((a.tasks.active.len(), b.tasks.active.len()), (2, 2));
    bench.stand_still();
    a.beat(&mut bench).unwrap();
    bench.pass_ms(44_000);
    a.beat(&mut bench).unwrap();
    bench.pass_ms(2_000);
    assert_eq!(b.beat(&mut bench), Err(Error::UnknownMember));
}

#[test]
fn a_classic_group_ends_its_rebalance_after_it() {
    let mut bench = Bench::new();
    let members = bench.stable(2);
    let asked = bench.ask(Request::Join(join("g", &members[0].member, &["range"])));
    bench.stand_still();
    // The other one could not ask.
    let other = bench.ask(Request::Join(join("g", &members[1].member, &["range"])));
    let one = bench.joined(asked);
    let other = bench.joined(other);
    assert_eq!((one.generation, other.generation), (2, 2));
    bench.stand_still();
    bench.sync(&one, &[]);
    bench.sync(&other, &[]);
    assert_eq!(bench.state("g"), Ok("Stable"));
    bench.stand_still();
    assert!(is_done(&bench.heartbeat(&one)));
    bench.pass_ms(11_000);
    assert_eq!(bench.heartbeat(&one), unknown());
}
