//! Tests a partition's in-flight queue, one response at a time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Offset, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs};
use corelog_record::{BatchHeader, Codec, verify};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::ack::{Ack, Placed};
use super::lane::{Identity, Lane};
use super::open::{Open, Place};
use super::record::Record;
use crate::{Error, Kind};

const DAY: Duration = Duration::from_secs(86_400);
pub(super) const PLACE/*>PARTITION*/: Place = Place {
    topic: 0,
    partition: PartitionIndex(0),
};

/// Returns an accumulator with one topic of one partition.
pub(super) fn one_partition() -> Open {
    let mut accumulator = Open::new(Codec::None, 1 << 20);
    accumulator.grow(0, 1);
    accumulator
}

/// An in-flight queue, with an accumulator that feeds it and the acknowledgement of each record.
struct Bench/*>Fixture*/ {
    lane/*>queue*/: Lane,
    open/*>accumulator*/: Open,
    room/*>buffer_space*/: Arc<Semaphore>,
    acks: Vec<Option<Ack>>,
    request/*>last_request_id*/: u64,
}

fn identity(epoch: i16) -> Identity {
    Identity {
        id: ProducerId(9),
        epoch: ProducerEpoch(epoch),
    }
}

fn broker/*>broker_error*/(code: ErrorCode) -> Error {
    Error::new(Kind::Broker(code), "a test")
}

fn placed/*>appended_at*/(base: i64) -> Placed {
    Placed {
        base_offset: Offset(base),
        append_time: None,
    }
}

/// Verifies a batch, and returns its producer epoch and base sequence.
fn numbers/*>epoch_and_sequence*/(batch: &Bytes) -> (i16, i32) {
    verify(batch).unwrap();
    let header = BatchHeader::parse(batch).unwrap();
    (header.producer_epoch.0, header.base_sequence)
}

impl Bench {
    fn new(epoch: i16) -> Self {
        Self {
            lane: Lane::new(Some(identity(epoch)), 5),
            open: one_partition(),
            room: Arc::new(Semaphore::new(1 << 20)),
            acks: Vec::new(),
            request: 0,
        }
    }

    /// Sends a batch of so many records, as the next request.
    fn send(&mut self, records: usize) -> Bytes {
        for _ in 0..records {
            let permit = self.room.clone().try_acquire_many_owned(10).unwrap();
            let record = Record::new("value");
            let pushed = self.open.push(PLACE, &record, 50, TimestampMs(1), permit);
            self.acks.push(Some(pushed.unwrap().0));
        }
        assert!(self.lane.has_room());
        let batch = self.open.take(PLACE).unwrap();
        self.request += 1;
        self.lane.send(batch, Instant::now() + DAY, self.request)
    }

    fn resend(&mut self) -> Option<Bytes> {
        self.request += 1;
        self.lane.resend(Instant::now(), self.request)
    }

    fn answer/*>respond*/(&mut self, request: u64, result: Result<Placed, Error>) {
        self.lane.answered(request, result);
    }

    /// Returns a fixture whose first batch is acknowledged, so that several may be in flight.
    fn established(epoch: i16) -> Self {
        let mut fixture = Self::new(epoch);
        fixture.send(1);
        fixture.answer(1, Ok(placed(0)));
        fixture
    }

    async fn ack(&mut self, index: usize) -> Result<i64, Kind> {
        let ack = self.acks[index].take().unwrap().await;
        ack.map(|a| a.offset.0).map_err(|error| error.kind)
    }

    fn is_open/*>is_pending*/(&mut self, index: usize) -> bool {
        let waker = std::task::Waker::noop();
        let mut context = std::task::Context::from_waker(waker);
        let ack = self.acks[index].as_mut().unwrap();
        std::pin::Pin::new(ack).poll(&mut context).is_pending()
    }
}

#[tokio::test]
async fn batches_of_a_replaced_leader_keep_their_numbers_and_its_late_answers_are_ignored() {
    let mut fixture = Bench::established(0);
    let sent = [fixture.send(2), fixture.send(1)];
    fixture
        .lane
        .abandon(&Error::new(Kind::Disconnected, "a test"));
    assert!(fixture.lane.drained().is_some());
    fixture.lane.pause(Instant::now());
    assert_eq!([fixture.resend(), fixture.resend()], sent.map(Some));
    fixture.answer(2, Err(broker(ErrorCode::INVALID_RECORD)));
    fixture.answer(3, Ok(placed(99)));
    fixture.answer(4, Ok(placed(1)));
    fixture.answer(5, Ok(placed(3)));
    assert_eq!((fixture.ack(1).await, fixture.ack(3).await), (Ok(1), Ok(3)));
}

#[tokio::test]
async fn the_first_batch_goes_alone_and_five_after_it() {
    let mut fixture = Bench::new(0);
    assert_eq!(numbers(&fixture.send(2)), (0, 0));
    assert!(!fixture.lane.has_room());
    fixture.answer(1, Ok(placed(70)));
    for n in 0..5 {
        assert_eq!(numbers(&fixture.send(1)), (0, 2 + n));
    }
    assert!(!fixture.lane.has_room());
    assert_eq!(fixture.ack(0).await, Ok(70));
    assert_eq!(fixture.ack(1).await, Ok(71));
    fixture.answer(3, Ok(placed(73)));
    assert!(fixture.is_open(2));
    assert_eq!(fixture.ack(3).await, Ok(73));
    // The broker would forget the second batch, which may have to be tried again.
    assert!(!fixture.lane.has_room());
    fixture.answer(2, Ok(placed(72)));
    assert!(fixture.lane.has_room());
    assert_eq!(fixture.lane.take_settled().ids, [1, 3, 2]);
}

/// After a retriable error, the batches in flight are resent unchanged and in order, once all of
/// them have a response.
#[tokio::test]
async fn what_failed_is_sent_again_in_order() {
    let mut fixture = Bench::established(0);
    let sent: Vec<Bytes> = (0..3).map(|_| fixture.send(1)).collect();
    fixture.answer(2, Err(broker(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    fixture.answer(3, Err(broker(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)));
    assert!(!fixture.lane.has_room());
    assert!(fixture.lane.drained().is_none());
    assert_eq!(fixture.resend(), None);
    fixture.answer(4, Err(broker(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)));
    let error = fixture.lane.drained().unwrap().unwrap();
    assert_eq!(error.code(), Some(6));
    fixture.lane.pause(Instant::now() + DAY);
    assert_eq!(fixture.resend(), None);
    fixture.lane.pause(Instant::now());
    for batch in &sent {
        assert_eq!(fixture.resend().as_ref(), Some(batch));
    }
    assert_eq!(fixture.resend(), None);
    assert!(fixture.lane.has_room());
}

/// A batch that the broker rejects for good fails alone. The later ones were rejected for the gap,
/// so they get new sequences, and the first of them is sent alone.
#[tokio::test]
async fn a_refused_batch_does_not_take_others_along() {
    let mut fixture = Bench::established(0);
    (0..3).for_each(|_| drop(fixture.send(1)));
    fixture.answer(2, Err(broker(ErrorCode::MESSAGE_TOO_LARGE)));
    let too_large = Kind::Broker(ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(fixture.ack(1).await, Err(too_large));
    fixture.answer(3, Err(broker(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)));
    fixture.answer(4, Err(broker(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)));
    assert!(fixture.lane.drained().unwrap().is_none());
    fixture.lane.pause(Instant::now());
    assert_eq!(numbers(&fixture.resend().unwrap()), (1, 0));
    assert_eq!(fixture.resend(), None);
    let request = fixture.request - 1;
    fixture.answer(request, Ok(placed(5)));
    assert_eq!(fixture.ack(2).await, Ok(5));
    assert_eq!(numbers(&fixture.resend().unwrap()), (1, 1));
}

/// The first batch may have been written. With another sequence it would be written twice.
#[tokio::test]
async fn a_batch_in_doubt_keeps_its_number_though_the_next_is_refused() {
    let mut fixture = Bench::established(0);
    let sent: Vec<Bytes> = (0..3).map(|_| fixture.send(1)).collect();
    fixture.answer(2, Err(Error::new(Kind::Disconnected, "a test")));
    fixture.answer(3, Err(broker(ErrorCode::MESSAGE_TOO_LARGE)));
    fixture.answer(4, Err(broker(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)));
    assert!(fixture.lane.drained().unwrap().is_some());
    fixture.lane.pause(Instant::now());
    assert_eq!(fixture.resend(), Some(sent[0].clone()));
    let request = fixture.request;
    assert_eq!(fixture.resend(), None);
    fixture.answer(request, Ok(placed(1)));
    assert_eq!(numbers(&fixture.resend().unwrap()), (1, 0));
    assert!(!fixture.lane.has_room());
    let request = fixture.request;
    fixture.answer(request, Ok(placed(2)));
    assert_eq!(numbers(&fixture.send(1)), (1, 1));
    assert_eq!((fixture.ack(1).await, fixture.ack(3).await), (Ok(1), Ok(2)));
}

/// Only the broker's next response shows whether the first attempt wrote the rejected batch.
#[tokio::test]
async fn what_follows_a_refusal_in_doubt_is_written_once() {
    for was_written in [true, false] {
        let mut fixture = Bench::established(0);
        let sent: Vec<Bytes> = (0..2).map(|_| fixture.send(1)).collect();
        for request in [2, 3] {
            let broke = Error::new(Kind::Disconnected, "a test");
            fixture.answer(request, Err(broke));
        }
        assert!(fixture.lane.drained().unwrap().is_some());
        fixture.lane.pause(Instant::now());
        fixture.resend();
        let request = fixture.request;
        fixture.answer(request, Err(broker(ErrorCode::MESSAGE_TOO_LARGE)));
        assert!(fixture.lane.drained().unwrap().is_none());
        fixture.lane.pause(Instant::now());
        assert_eq!(fixture.resend(), Some(sent[1].clone()));
        let request = fixture.request;
        if was_written {
            fixture.answer(request, Ok(placed(2)));
            assert_eq!(numbers(&fixture.send(1)), (0, 3));
            continue;
        }
        let gap = broker(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
        fixture.answer(request, Err(gap));
        assert!(fixture.lane.drained().unwrap().is_none());
        fixture.lane.pause(Instant::now());
        assert_eq!(numbers(&fixture.resend().unwrap()), (1, 0));
        assert!(fixture.is_open(2));
    }
}

#[tokio::test]
async fn a_gap_that_nothing_explains_is_told_and_left_behind/*>an_unexplained_gap_is_reported_and_left_behind*/() {
    let mut fixture = Bench::established(0);
    fixture.send(1);
    fixture.send(1);
    fixture.answer(2, Err(broker(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)));
    assert_eq!(fixture.ack(1).await, Err(Kind::Sequence));
    assert_eq!(fixture.ack(2).await, Err(Kind::Sequence));
    // The late response matches no batch.
    fixture.answer(3, Ok(placed(3)));
    assert_eq!(numbers(&fixture.send(1)), (1, 0));
}

/// The outcome of the failed batches is unknown, so later batches must not look like their retries.
#[tokio::test]
async fn what_was_given_up_is_fenced() {
    let mut fixture = Bench::established(0);
    fixture.send(1);
    fixture.answer(2, Err(Error::new(Kind::Disconnected, "a test")));
    assert_eq!(fixture.lane.last_error().unwrap().kind, Kind::Disconnected);
    assert!(!fixture.lane.is_overdue(Instant::now()));
    assert!(fixture.lane.is_overdue(Instant::now() + DAY));
    let error = Error::new(Kind::TimedOut, "a test");
    fixture.lane.give_up(&error);
    assert_eq!(fixture.ack(1).await, Err(Kind::TimedOut));
    assert_eq!(numbers(&fixture.send(1)), (1, 0));
}

#[tokio::test]
async fn used_up_epochs_ask_for_another_number/*>used_up_epochs_need_a_new_producer_id*/() {
    let mut fixture = Bench::established(i16::MAX);
    fixture.lane.give_up(&Error::new(Kind::TimedOut, "a test"));
    assert!(fixture.lane.needs_identity() && !fixture.lane.has_room());
    fixture.lane.set_identity(identity(0));
    assert_eq!(numbers(&fixture.send(1)), (0, 0));
}

#[tokio::test]
async fn what_nobody_will_settle_says_so/*>a_dropped_batch_fails_as_closed*/() {
    let mut fixture = Bench::new(0);
    fixture.send(1);
    fixture.lane = Lane::new(None, 5);
    assert_eq!(fixture.ack(0).await, Err(Kind::Closed));
    let batch = fixture.send(1);
    assert_eq!(numbers(&batch), (-1, -1));
    assert!(fixture.lane.has_room());
}

#[tokio::test]
async fn in_a_transaction_no_batch_gets_new_numbers() {
    let mut fixture = Bench::new(0);
    fixture.open.begin(identity(7));
    assert_eq!(numbers(&fixture.send(2)), (7, 0));
    fixture.answer(1, Ok(placed(0)));
    fixture.lane.start_over();
    assert_eq!(numbers(&fixture.send(1)), (7, 2));
    assert_eq!(numbers(&fixture.send(1)), (7, 3));
    fixture.answer(2, Err(broker(ErrorCode::MESSAGE_TOO_LARGE)));
    assert!(fixture.lane.is_empty() && fixture.ack(3).await.is_err());
    fixture.open.settled(&fixture.lane.take_settled());
    assert_eq!(fixture.open.check().unwrap_err().code(), Some(10));
    fixture.open.begin(identity(8));
    assert_eq!(numbers(&fixture.send(1)), (8, 0));
    // The late response matches no batch.
    fixture.answer(3, Ok(placed(3)));
    assert!(fixture.is_open(4) && !fixture.lane.has_room());
}
