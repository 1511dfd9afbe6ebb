//! Tests the size, the fairness and the pacing of send windows.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use super::*;

const PIECE_BYTES: u64 = 256 << 10;
const NOW: Monotonic = Monotonic(7_000_000_000);

fn way/*>background_key*/(node: i32) -> Way {
    Way {
        node: NodeId(node),
        may_wait: true,
    }
}

/// Reads that wait for space in one window.
struct Reads/*>WaitingReads*/(Way, VecDeque<Receiver<()>>);

impl Reads {
    fn new(windows: &mut Windows, key: Way, count: usize) -> Self {
        let receivers = (0..count).map(|_| windows.enter(key, GroupId(0), PIECE_BYTES));
        Self(key, receivers.collect())
    }

    /// Lets each admitted read send `bytes`, and returns how many did.
    fn send(&mut self, windows: &mut Windows, bytes: u64) -> u64 {
        let mut context = Context::from_waker(Waker::noop());
        let mut is_admitted = |read: &mut Receiver<()>| Pin::new(read).poll(&mut context).is_ready();
        let mut count = 0;
        while self.1.pop_front_if(&mut is_admitted).is_some() {
            let sent = Flight {
                group: GroupId(count),
                cargo: Cargo::Entries(LogIndex(1)..LogIndex(2)),
                bytes,
                sent: NOW,
            };
            windows.leave(self.0, PIECE_BYTES, Some(sent));
            count += 1;
        }
        count
    }
}

#[test]
fn a_node_gets_more_once_it_has_answered() {
    let windows = &mut Windows::default();
    let mut reads = Reads::new(windows, way(2), 12);
    assert_eq!(reads.send(windows, PIECE_BYTES), 4);
    windows.land(NOW, |_| true);
    assert_eq!(reads.send(windows, PIECE_BYTES), 0);
    let later = NOW + SILENCE_MAX;
    windows.land(later, |piece| piece.group != GroupId(1));
    assert_eq!(reads.send(windows, PIECE_BYTES), 1, "the others are slow");
    windows.land(later + SILENCE_MAX, |_| true);
    assert_eq!(reads.send(windows, PIECE_BYTES), 4, "acks may be lost");
    windows.land(NOW, |_| false);
    assert_eq!(reads.send(windows, PIECE_BYTES), 3);
    windows.land(NOW, |_| false);
    assert!(windows.all.is_empty());
}

#[test]
fn a_slow_node_holds_up_neither_other_nodes_nor_copies_that_are_waited_for/*>a_slow_node_holds_up_neither_other_nodes_nor_replicas_that_are_waited_for*/() {
    let windows = &mut Windows::default();
    let mut sent = |key| Reads::new(windows, key, 100).send(windows, PIECE_BYTES);
    let foreground = Way {
        may_wait: false,
        ..way(2)
    };
    assert_eq!([sent(way(2)), sent(way(3)), sent(foreground)], [4, 4, 24]);
}

#[test]
fn small_flights_are_many_and_a_large_one_is_alone/*>a_window_holds_many_small_pieces_and_few_large_ones*/() {
    let sent = |bytes| {
        let windows = &mut Windows::default();
        let mut reads = Reads::new(windows, way(2), 1_000);
        reads.send(windows, bytes);
        windows.land(NOW, |_| false);
        reads.send(windows, bytes)
    };
    assert_eq!(sent(100), 97);
    assert_eq!(
        sent(50 << 20),
        4,
        "the reads that were admitted before the first one finished"
    );
}

/// Consensus requests 256 KiB, and each batch has 1 MiB.
#[test]
fn large_batches_do_not_overrun_the_window_by_much() {
    let windows = &mut Windows::default();
    let foreground = Way {
        may_wait: false,
        ..way(2)
    };
    assert_eq!(
        Reads::new(windows, foreground, 100).send(windows, 1 << 20),
        6 + 3
    );
}

#[test]
fn the_window_grows_with_what_producers_write_while_an_answer_is_awaited/*>the_window_grows_with_what_producers_write_during_a_round_trip*/() {
    let sent = |mib_per_second: u64, round_trip_ms| {
        let windows = &mut Windows::default();
        windows.tick(Monotonic(NOW.0 - 1_024_000_000), 0);
        windows.tick(NOW, (mib_per_second << 20) * 1_024 / 1_000);
        let mut reads = Reads::new(windows, way(2), 100);
        reads.send(windows, PIECE_BYTES);
        windows.land(NOW + Duration::from_millis(round_trip_ms), |_| false);
        reads.send(windows, PIECE_BYTES)
    };
    assert_eq!(
        [sent(0, 110), sent(10, 1), sent(10, 110), sent(100, 110)],
        [4, 4, 12, 24]
    );
}

#[test]
fn a_window_that_yields_is_spread_over_the_time_of_an_answer/*>a_window_that_yields_is_spread_over_a_round_trip*/() {
    let pause_ms = |window_bytes, round_trip_ms| {
        let windows = &mut Windows::default();
        windows.limit(way(2), Some(window_bytes));
        Reads::new(windows, way(2), 1).send(windows, PIECE_BYTES);
        let now = NOW + Duration::from_millis(round_trip_ms);
        windows.land(now, |_| false);
        assert_eq!(windows.pace(way(2), PIECE_BYTES, now), Duration::ZERO);
        windows.pace(way(2), PIECE_BYTES, now).as_millis()
    };
    assert_eq!(pause_ms(2 * PIECE_BYTES, 8), 4);
    assert_eq!(pause_ms(PIECE_BYTES / 4, 8), 32);
    assert_eq!(pause_ms(PIECE_BYTES / 4, 900), PAUSE_MAX.as_millis());
}

#[test]
fn a_read_that_producers_come_to_wait_for_leaves_the_queue_of_those_that_yield() {
    let windows = &mut Windows::default();
    windows.limit(way(2), Some(1));
    let mut reads = [1, 2, 3].map(|group| windows.enter(way(2), GroupId(group), PIECE_BYTES));
    windows.keep_waiting(|_, group| group != GroupId(3));
    let mut context = Context::from_waker(Waker::noop());
    let results = reads
        .each_mut()
        .map(|read| Pin::new(read).poll(&mut context));
    assert_eq!(
        results,
        [Poll::Ready(Some(())), Poll::Pending, Poll::Ready(None)]
    );
}
