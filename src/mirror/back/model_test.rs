//! Tests the rules of reverse mirroring against a model of Kafka.
//!
//! Faults: a request is late by less than [`super::position::REST`], or is applied in part; its
//! response is lost; uncommitted batches are truncated; a process restarts; corelog loses the
//! holder. Property: Kafka's log becomes equal to corelog's.

use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Random, TimestampMs};
use corelog_record::{
    BatchBuilder, BatchHeader, Codec, EndMarker, Header, Policy, ProducerState, stamp,
    stamp_append_time, validate,
};
use tokio::time::Instant;

use super::history::{Fetched, History};
use super::hold::{Hold, LEASE};
use super::piece::{BATCH_BYTES_MAX, MARKERS_MAX, pieces};
use super::position::{Position, next_producer};

const TICK: Duration = Duration::from_millis(500);

fn producer(id: i64, epoch: i16) -> ProducerState {
    ProducerState {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
        base_sequence: 0,
    }
}

fn marker(committed: bool) -> BytesMut {
    EndMarker {
        committed,
        coordinator_epoch: 0,
    }
    .batch(ProducerId(1), ProducerEpoch(0), TimestampMs(0))
}

#[derive(Default)]
struct Log/*>ModelLog*/ {
    batches: Vec<Bytes>,
    aborted: Vec<(Offset, ProducerId)>,
}

impl Log {
    /// Builds a log of transactions with these record counts. A negative count means an abort.
    fn of/*>with_transactions*/(transactions: &[i64]) -> Self {
        let mut log = Self::default();
        for count in transactions {
            let mut batch = BatchBuilder::new(Codec::None);
            batch.transactional().producer(producer(1, 0));
            for offset in log.end().0..log.end().0 + count.abs() {
                let headers = [Header {
                    key: b"h",
                    value: None,
                }];
                batch
                    .push(
                        TimestampMs(offset),
                        None,
                        Some(&offset.to_be_bytes()),
                        &headers,
                    )
                    .unwrap();
            }
            let first = (log.end(), ProducerId(1));
            log.aborted.extend((*count < 0).then_some(first));
            log.push(batch.finish());
            log.push(marker(*count > 0));
        }
        log
    }

    fn end(&self) -> Offset {
        self.batches
            .last()
            .map_or(Offset(0), |last| header(last).next_offset())
    }

    fn push(&mut self, mut batch: BytesMut) {
        stamp(&mut batch, self.end(), LeaderEpoch(0));
        self.batches.push(batch.freeze());
    }

    fn fetch(&self, offsets: Range<Offset>) -> Fetched {
        Fetched {
            batches: self.batches.concat().into(),
            aborted: self.aborted.clone(),
            wanted: offsets,
        }
    }

    fn difference/*>first_difference*/(&self, other: &Self) -> Option<Offset> {
        let [digest, other_digest] = [self, other].map(|log| {
            let mut history = History::default();
            history.add(&log.fetch(Offset(0)..log.end())).unwrap();
            history
        });
        digest.compare(&other_digest).first_difference
    }
}

fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).unwrap()
}

#[derive(Default)]
struct Kafka/*>ModelKafka*/ {
    log: Log,
    committed/*>high_watermark*/: Offset,
    /// The batches in flight, each with its time of arrival.
    late/*>delayed_batches*/: Vec<(Instant, BytesMut)>,
}

impl Kafka {
    /// Appends the delayed batches that are due, and sometimes truncates or commits the log.
    fn tick(&mut self, now: Instant, random: &mut Random) {
        for (_, batch) in self.late.extract_if(.., |(due, _)| *due <= now) {
            self.log.push(batch);
        }
        match random.below(12) {
            0 => self
                .log
                .batches
                .retain(|batch| header(batch).base_offset < self.committed),
            1 => self.committed = self.log.end(),
            _ => {}
        }
    }

    /// Applies a write, or delays a part of it. Returns whether it is acknowledged.
    fn write(&mut self, mut batches: Vec<BytesMut>, now: Instant, random: &mut Random) -> bool {
        if random.chance(400) {
            batches.truncate(random.below(4) as usize);
            let due = now + TICK * random.below(4) as u32;
            self.late
                .extend(batches.into_iter().map(|batch| (due, batch)));
            return false;
        }
        batches.into_iter().for_each(|batch| self.log.push(batch));
        self.committed = self.log.end();
        true
    }
}

#[derive(Default)]
struct Process/*>ModelProcess*/ {
    hold/*>lease*/: Option<Hold>,
    since/*>lease_start*/: Option<Instant>,
    position: Position,
}

impl Process {
    /// Observes Kafka's log end, and sends one write if the rules allow that.
    fn turn(&mut self, corelog: &Log, kafka: &mut Kafka, now: Instant, random: &mut Random) {
        let Some(since) = self.hold.and_then(|hold| hold.exclusive_since(now)) else {
            return;
        };
        if self.since.replace(since) != Some(since) {
            self.position = Position::Unknown;
        }
        if let Some(end) = self
            .position
            .observe(&(kafka.committed..kafka.log.end()), now..now)
        {
            self.position = Position::Equal(end);
        }
        let Some(end) = self.position.equal().filter(|end| *end < corelog.end()) else {
            return;
        };
        let write = pieces(&corelog.fetch(end..corelog.end()), 150)
            .unwrap()
            .0
            .remove(0);
        let batches = match write.stamped(&mut producer(7, 0)) {
            Some(batch) => vec![batch.into()],
            None => (0..write.count).map(|_| marker(false)).collect(),
        };
        self.position = if kafka.write(batches, now, random) {
            Position::Equal(write.end())
        } else {
            Position::Unknown
        };
    }
}

#[test]
fn two_processes_keep_the_offsets_equal_through_lost_answers_and_restarts() {
    let corelog = Log::of(&[3, -5, 1, 9, -1, -2, 2, 4, -7, 1]);
    for seed in 1..=100 {
        let mut random = Random::new(seed);
        let mut kafka = Kafka::default();
        let mut now = Instant::now();
        let mut processes = [Process::default(), Process::default()];
        let mut holder = None;
        for _ in 0..5000 {
            now += TICK;
            kafka.tick(now, &mut random);
            for (id, process) in processes.iter_mut().enumerate() {
                match random.below(100) {
                    0 => *process = Process::default(),
                    1..4 => holder = None,
                    4..60 => {
                        let is_accepted = *holder.get_or_insert(id) == id;
                        process.hold =
                            is_accepted.then_some(Hold::renewed(process.hold, now, Duration::ZERO));
                    }
                    _ => {}
                }
                process.turn(&corelog, &mut kafka, now, &mut random);
            }
        }
        let outcome = (
            kafka.committed,
            kafka.log.end(),
            corelog.difference(&kafka.log),
        );
        assert_eq!(outcome, (corelog.end(), corelog.end(), None), "seed {seed}");
    }
}

#[test]
fn a_hold_starts_after_a_lease_and_a_late_answer_breaks_it/*>a_lease_starts_after_a_wait_and_a_late_response_breaks_it*/() {
    let start = Instant::now();
    let first = Hold::renewed(None, start, Duration::ZERO);
    let second = Hold::renewed(Some(first), start + TICK, TICK);
    let times = [LEASE - TICK, LEASE, LEASE + TICK];
    assert_eq!(
        times.map(|time| second.exclusive_since(start + time).is_some()),
        [false, true, false]
    );
    let late = Hold::renewed(Some(first), start + TICK, LEASE - TICK);
    assert_eq!(late.exclusive_since(start + LEASE), None);
}

#[test]
fn pieces_start_inside_batches_and_never_bridge_a_gap/*>writes_start_inside_batches_and_never_bridge_a_gap*/() {
    let mut log = Log::of(&[3, -130, 2, 2]);
    // Compaction takes the marker between the last two transactions.
    log.batches.remove(5);
    let (writes, next) = pieces(&log.fetch(Offset(1)..Offset(139)), BATCH_BYTES_MAX).unwrap();
    let writes: Vec<_> = writes
        .iter()
        .map(|write| (write.base.0, write.count))
        .collect();
    assert_eq!(
        writes,
        [(1, 2), (3, MARKERS_MAX), (131, 4), (135, 2), (138, 1)]
    );
    assert_eq!(next, Offset(139));
}

#[test]
fn a_batch_goes_as_a_plain_one_and_its_sequence_wraps() {
    let mut log = Log::of(&[3]);
    let mut first = BytesMut::from(&log.batches[0][..]);
    stamp_append_time(&mut first, TimestampMs(99));
    log.batches[0] = first.freeze();
    let (writes, _) = pieces(&log.fetch(Offset(0)..log.end()), BATCH_BYTES_MAX).unwrap();
    let mut current = ProducerState {
        base_sequence: i32::MAX,
        ..producer(7, 0)
    };
    let sent = validate(&writes[0].stamped(&mut current).unwrap(), &Policy::default()).unwrap();
    assert_eq!(
        (sent.attributes.0, sent.producer_id, current.base_sequence),
        (0, current.id, 2)
    );
    assert_eq!(log.difference(&Log::of(&[3])), None);
}

#[test]
fn a_foreign_record_or_marker_is_a_difference_and_compaction_is_none() {
    let corelog = Log::of(&[2, 2]);
    assert_eq!(corelog.difference(&Log::of(&[3])), Some(Offset(2)));
    assert_eq!(corelog.difference(&Log::of(&[1])), Some(Offset(1)));
    let mut kafka = Log::of(&[2]);
    let first = kafka.batches.remove(0);
    assert_eq!(corelog.difference(&kafka), None);
    kafka.push(first.into());
    assert_eq!(corelog.difference(&kafka), Some(Offset(3)));
}

#[test]
fn the_next_producer_fences_the_last() {
    for (logged, current, next) in [
        (None, ProducerState::NONE, None),
        (None, producer(7, 0), Some(producer(7, 1))),
        (Some(producer(7, 3)), producer(8, 9), Some(producer(7, 4))),
        (Some(producer(7, 3)), producer(7, 5), Some(producer(7, 6))),
        (Some(producer(7, i16::MAX - 1)), producer(7, 5), None),
    ] {
        assert_eq!(next_producer(logged, current), next);
    }
}
