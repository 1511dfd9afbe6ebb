//! Writes one partition to Kafka at equal offsets, one request at a time.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CopyState, MirrorCause, Offset};
use corelog_client::Connection;
use corelog_record::ProducerState;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use super::kafka::{
    Leaders, add_partitions, at_kafka, cause_of, check_not_replaced, wants_smaller,
};
use super::partition::{Grant, Partition};
use super::piece::{BATCH_BYTES_MAX, MARKERS_MAX, Piece};
use super::position::{Position, next_producer};
use super::reader::Reader;
use crate::{Error, Kind, Sides};

/// So many partitions work at a time, each with one fetch in memory and its own connections to Kafka.
const TURNS_MAX: usize = 16;
/// After this time a partition lets the others work.
const TURN_TIME_MAX: Duration = Duration::from_secs(1);
/// An idle partition looks this often whether somebody else has written to Kafka.
const IDLE_LOOK_EVERY: Duration = Duration::from_secs(10);
/// Markers all look alike, so a comparison reaches back beyond one request of them.
const COMPARED_OFFSETS: i64 = 2 * MARKERS_MAX as i64;

/// What all writers share.
pub(super) struct Turns {
    sides: Sides,
    permits: Semaphore,
    idle: Mutex<Vec<Leaders>>,
}

impl Turns {
    pub(super) fn new(sides: Sides) -> Self {
        Self {
            sides,
            permits: Semaphore::new(TURNS_MAX),
            idle: Mutex::default(),
        }
    }
}

pub(super) struct Writer {
    turns: Arc<Turns>,
    partition: Arc<Partition>,
    /// The hold under which the position was found.
    held_since: Option<Instant>,
    position: Position,
    producer: ProducerState,
    batch_bytes_max: usize,
    looked: Instant,
}

impl Writer {
    pub(super) fn new(turns: Arc<Turns>, partition: Arc<Partition>) -> Self {
        Self {
            turns,
            partition,
            held_since: None,
            position: Position::Unknown,
            producer: ProducerState::NONE,
            batch_bytes_max: BATCH_BYTES_MAX,
            looked: Instant::now(),
        }
    }

    /// Ends when the offsets can no longer be equal, which a turn says by `Kind::Refused`.
    pub(super) async fn run(mut self) {
        let turns = Arc::clone(&self.turns);
        let cluster_id = &turns.sides.destination_cluster;
        loop {
            self.partition.reported.notified().await;
            let _permit = turns.permits.acquire().await;
            let Some(grant) = self.partition.grant() else {
                continue;
            };
            if self.held_since.replace(grant.since) != Some(grant.since) {
                self.position = Position::Unknown;
            }
            if self.position.equal() >= Some(grant.ends.end)
                && self.looked.elapsed() < IDLE_LOOK_EVERY
            {
                continue;
            }
            let mut leaders = turns.idle.lock().await.pop().unwrap_or_default();
            // The box keeps the tasks of waiting partitions small.
            let outcome = Box::pin(self.turn(&turns.sides, &mut leaders, &grant)).await;
            turns.idle.lock().await.push(leaders);
            match outcome {
                Ok(()) if self.position.equal().is_none() => self.partition.doubt(),
                Ok(()) => {}
                Err(error) if matches!(error.kind, Kind::Refused) => {
                    let cause = match check_not_replaced(&turns.sides.source, &grant.topic) {
                        Ok(()) => MirrorCause::UnequalOffsets,
                        // Even new offsets don't lead back to another topic.
                        Err(_) => MirrorCause::Other,
                    };
                    self.partition
                        .set_trouble(CopyState::Stopped, cause, &error, cluster_id);
                    return;
                }
                Err(error) => {
                    self.position = Position::Unknown;
                    self.partition.set_trouble(
                        CopyState::Retrying,
                        cause_of(&error),
                        &error,
                        cluster_id,
                    );
                }
            }
        }
    }

    /// The grant is older than the look at Kafka's end, and nothing beyond the grant's end is written. So a process that
    /// has missed a failback never sends Kafka's own records back to it.
    async fn turn(
        &mut self,
        sides: &Sides,
        leaders: &mut Leaders,
        grant: &Grant,
    ) -> Result<(), Error> {
        let at = self.partition.at.clone();
        check_not_replaced(&sides.source, &grant.topic)?;
        if sides.source.known_leader(&at).is_err() {
            add_partitions(&sides.source, &grant.topic).await?;
        }
        // The whole turn uses one connection: another leader may have another end.
        let leader = leaders.of(&sides.source, &at).await?;
        let (pieces, next) = match self.position.equal() {
            Some(end) if end < grant.ends.log_start => return Err(missing(end)),
            Some(end) if end < grant.ends.end => {
                let reader = Reader::destination(sides, &at).with_held_records();
                reader
                    .pieces(end..grant.ends.end, self.batch_bytes_max)
                    .await?
            }
            _ => (Vec::new(), Offset(0)),
        };
        if let Some(rested) = self.look(&leader).await? {
            return self.resume(sides, grant, rested).await;
        }
        let started = Instant::now();
        let mut pieces = pieces.into_iter();
        while let Some(end) = self.position.equal() {
            let piece = match pieces.next() {
                Some(piece) if piece.base == end => piece,
                None if next <= end => {
                    self.partition.set_equal(end);
                    break;
                }
                _ => return Err(missing(end)),
            };
            leader.unthrottled().await;
            // Writes name the topic, and that wait may have been long.
            check_not_replaced(&sides.source, &grant.topic)?;
            if self.partition.grant().map(|now| now.since) != Some(grant.since) {
                break;
            }
            self.write(&leader, &piece).await?;
            // There may be more to do, so the next turn waits for no report.
            self.partition.reported.notify_one();
            if self.position.equal() != Some(piece.end()) {
                break;
            }
            self.partition.set_equal(piece.end());
            if started.elapsed() > TURN_TIME_MAX {
                break;
            }
        }
        Ok(())
    }

    async fn look(&mut self, leader: &Connection) -> Result<Option<Offset>, Error> {
        self.looked = Instant::now();
        let uncommitted = leader
            .uncommitted_offsets(&self.partition.at)
            .await
            .map_err(at_kafka)?;
        Ok(self
            .position
            .observe(&uncommitted, self.looked..Instant::now()))
    }

    /// Goes on at Kafka's end, if the records before that end are corelog's.
    async fn resume(&mut self, sides: &Sides, grant: &Grant, end: Offset) -> Result<(), Error> {
        let at = &self.partition.at;
        let promoted = grant.promotion_offset;
        let ours = Reader::destination(sides, at).with_held_records();
        let theirs = Reader::source(sides, at);
        if end < promoted {
            return Err(unequal(&format!(
                "the source ends at offset {end}, before the promotion offset {promoted}"
            )));
        }
        // The grant's end may be older than the last write of another process.
        if end > grant.ends.end && end > ours.end().await? {
            return Err(unequal(&format!(
                "somebody else has written to the source, which ends at offset {end}"
            )));
        }
        let compared = end.plus(-COMPARED_OFFSETS).max(promoted)..end;
        let history = theirs.history(compared.clone()).await?;
        if let Some(offset) = ours
            .history(compared)
            .await?
            .compare(&history)
            .first_difference
        {
            return Err(unequal(&format!(
                "the source has another record at offset {offset}"
            )));
        }
        self.producer = match next_producer(history.last_producer, self.producer) {
            Some(producer) => producer,
            None => sides.source.init_producer().await.map_err(at_kafka)?,
        };
        self.position = Position::Equal(end);
        if end >= grant.ends.end {
            self.partition.set_equal(end);
        }
        self.partition.reported.notify_one();
        Ok(())
    }

    async fn write(&mut self, leader: &Connection, piece: &Piece) -> Result<(), Error> {
        let at = &self.partition.at;
        let mut producer = self.producer;
        let Some(batch) = piece.stamped(&mut producer) else {
            leader
                .write_abort_markers(at, producer, piece.count)
                .await
                .map_err(at_kafka)?;
            // The answer names no offset.
            self.position = Position::Equal(piece.end());
            return self.look(leader).await.map(drop);
        };
        match leader.produce_raw(at, batch).await.map_err(at_kafka) {
            Ok(base) if base == piece.base => {
                (self.position, self.producer) = (Position::Equal(piece.end()), producer)
            }
            Ok(base) => {
                return Err(unequal(&format!(
                    "the source has stored offset {} at offset {base}",
                    piece.base
                )));
            }
            Err(error) if wants_smaller(&error, piece) => self.batch_bytes_max /= 2,
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn missing(offset: Offset) -> Error {
    unequal(&format!(
        "offset {offset} was deleted or compacted before it went back"
    ))
}

fn unequal(why: &str) -> Error {
    let message = format!("{why}, so the offsets cannot stay equal");
    Error::new(Kind::Refused, message)
}
