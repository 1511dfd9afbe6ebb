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

/// The maximum number of writers that work at once, each with one fetch in memory and its own
/// connections to Kafka.
const TURNS_MAX/*>ACTIVE_WRITERS_MAX*/: usize = 16;
/// The time after which a writer yields its turn to other partitions.
const TURN_TIME_MAX: Duration = Duration::from_secs(1);
/// The interval at which an idle writer checks whether somebody else has written to Kafka.
const IDLE_LOOK_EVERY/*>IDLE_CHECK_INTERVAL*/: Duration = Duration::from_secs(10);
/// The number of trailing offsets that are compared before writing resumes. Markers are
/// indistinguishable, so this exceeds one request of them.
const COMPARED_OFFSETS: i64 = 2 * MARKERS_MAX as i64;

/// The permits and connections that the writers of all partitions use in turns.
pub(super) struct Turns/*>WriterPool*/ {
    sides: Sides,
    permits: Semaphore,
    /// The sets of connections that no writer is using.
    idle/*>idle_connections*/: Mutex<Vec<Leaders>>,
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

/// The task that writes one partition's records back to Kafka, at equal offsets.
pub(super) struct Writer/*>PartitionWriter*/ {
    turns/*>pool*/: Arc<Turns>,
    partition: Arc<Partition>,
    /// The start of the lease under which `position` was determined.
    held_since/*>lease_start*/: Option<Instant>,
    position: Position,
    producer: ProducerState,
    /// The limit on a batch's uncompressed size. It is halved when Kafka refuses a batch as too
    /// large.
    batch_bytes_max: usize,
    /// The time at which Kafka's log end was last requested.
    looked/*>end_checked_at*/: Instant,
}

impl Writer {
    pub(super) fn new(pool: Arc<Turns>, partition: Arc<Partition>) -> Self {
        Self {
            turns: pool,
            partition,
            held_since: None,
            position: Position::Unknown,
            producer: ProducerState::NONE,
            batch_bytes_max: BATCH_BYTES_MAX,
            looked: Instant::now(),
        }
    }

    /// Takes a turn whenever there is work. Ends when the offsets can no longer be equal, which a
    /// turn signals by a `Refused` error.
    pub(super) async fn run(mut self) {
        let pool = Arc::clone(&self.turns);
        let cluster_id = &pool.sides.destination_cluster;
        loop {
            self.partition.reported.notified().await;
            let _permit = pool.permits.acquire().await;
            let Some(grant) = self.partition.grant() else {
                continue;
            };
            // Another process may have written between two leases.
            if self.held_since.replace(grant.since) != Some(grant.since) {
                self.position = Position::Unknown;
            }
            if self.position.equal() >= Some(grant.ends.end)
                && self.looked.elapsed() < IDLE_LOOK_EVERY
            {
                continue;
            }
            let mut leaders = pool.idle.lock().await.pop().unwrap_or_default();
            // The box keeps the tasks of waiting partitions small.
            let outcome = Box::pin(self.turn(&pool.sides, &mut leaders, &grant)).await;
            pool.idle.lock().await.push(leaders);
            match outcome {
                Ok(()) if self.position.equal().is_none() => self.partition.doubt(),
                Ok(()) => {}
                Err(error) if matches!(error.kind, Kind::Refused) => {
                    let cause = match check_not_replaced(&pool.sides.source, &grant.topic) {
                        Ok(()) => MirrorCause::UnequalOffsets,
                        // Not even --new-offsets can fail back to a recreated topic.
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

    /// Fetches once from corelog, verifies Kafka's log end, and writes until the turn's time is up.
    ///
    /// The grant predates the check of Kafka's end, and nothing beyond the grant's end is written.
    /// So a process that has missed a failback never sends Kafka's own records back to it.
    async fn turn/*>take_turn*/(
        &mut self,
        sides: &Sides,
        leaders: &mut Leaders,
        grant: &Grant,
    ) -> Result<(), Error> {
        let partition = self.partition.at.clone();
        check_not_replaced(&sides.source, &grant.topic)?;
        if sides.source.known_leader(&partition).is_err() {
            add_partitions(&sides.source, &grant.topic).await?;
        }
        // The whole turn uses one connection: another leader may have another end.
        let leader = leaders.of(&sides.source, &partition).await?;
        let (writes, next) = match self.position.equal() {
            Some(end) if end < grant.ends.log_start => return Err(missing(end)),
            Some(end) if end < grant.ends.end => {
                let reader = Reader::destination(sides, &partition).with_held_records();
                reader
                    .pieces(end..grant.ends.end, self.batch_bytes_max)
                    .await?
            }
            _ => (Vec::new(), Offset(0)),
        };
        if let Some(stable_end) = self.look(&leader).await? {
            return self.resume(sides, grant, stable_end).await;
        }
        let started = Instant::now();
        let mut writes = writes.into_iter();
        while let Some(end) = self.position.equal() {
            let write = match writes.next() {
                Some(write) if write.base == end => write,
                None if next <= end => {
                    self.partition.set_equal(end);
                    break;
                }
                _ => return Err(missing(end)),
            };
            leader.unthrottled().await;
            // Writes address the topic by name, and the throttling may have lasted long.
            check_not_replaced(&sides.source, &grant.topic)?;
            if self.partition.grant().map(|current| current.since) != Some(grant.since) {
                break;
            }
            self.write(&leader, &write).await?;
            // There may be more to do, so the next turn waits for no report.
            self.partition.reported.notify_one();
            if self.position.equal() != Some(write.end()) {
                break;
            }
            self.partition.set_equal(write.end());
            if started.elapsed() > TURN_TIME_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Requests Kafka's log end, and updates the position. Returns the end if it has become stable,
    /// and the logs must be compared there.
    async fn look/*>observe_log_end*/(&mut self, leader: &Connection) -> Result<Option<Offset>, Error> {
        self.looked = Instant::now();
        let uncommitted = leader
            .uncommitted_offsets(&self.partition.at)
            .await
            .map_err(at_kafka)?;
        Ok(self
            .position
            .observe(&uncommitted, self.looked..Instant::now()))
    }

    /// Resumes at Kafka's log end with a new producer epoch. Fails with `Refused` unless the last
    /// records before that end equal corelog's.
    async fn resume(&mut self, sides: &Sides, grant: &Grant, end: Offset) -> Result<(), Error> {
        let partition = &self.partition.at;
        let promotion_offset = grant.promotion_offset;
        let destination = Reader::destination(sides, partition).with_held_records();
        let source = Reader::source(sides, partition);
        if end < promotion_offset {
            return Err(unequal(&format!(
                "the source ends at offset {end}, before the promotion offset {promotion_offset}"
            )));
        }
        // The grant's end may be older than the last write of another process.
        if end > grant.ends.end && end > destination.end().await? {
            return Err(unequal(&format!(
                "somebody else has written to the source, which ends at offset {end}"
            )));
        }
        let compared = end.plus(-COMPARED_OFFSETS).max(promotion_offset)..end;
        let source_digest = source.history(compared.clone()).await?;
        if let Some(offset) = destination
            .history(compared)
            .await?
            .compare(&source_digest)
            .first_difference
        {
            return Err(unequal(&format!(
                "the source has another record at offset {offset}"
            )));
        }
        self.producer = match next_producer(source_digest.last_producer, self.producer) {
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

    /// Sends one write, and verifies its offsets. If the batch is too large, it only halves the
    /// limit.
    async fn write(&mut self, leader: &Connection, write: &Piece) -> Result<(), Error> {
        let partition = &self.partition.at;
        let mut producer = self.producer;
        let Some(batch) = write.stamped(&mut producer) else {
            leader
                .write_abort_markers(partition, producer, write.count)
                .await
                .map_err(at_kafka)?;
            // The response has no offset, so verify the log end.
            self.position = Position::Equal(write.end());
            return self.look(leader).await.map(drop);
        };
        match leader.produce_raw(partition, batch).await.map_err(at_kafka) {
            Ok(base) if base == write.base => {
                self.position = Position::Equal(write.end());
                self.producer = producer;
            }
            Ok(base) => {
                return Err(unequal(&format!(
                    "the source has stored offset {} at offset {base}",
                    write.base
                )));
            }
            Err(error) if wants_smaller(&error, write) => self.batch_bytes_max /= 2,
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Returns the error for an offset that corelog removed before it was mirrored back.
fn missing/*>missing_offset_error*/(offset: Offset) -> Error {
    unequal(&format!(
        "offset {offset} was deleted or compacted before it went back"
    ))
}

/// Returns the `Refused` error that stops a partition's writer.
fn unequal/*>unequal_offsets_error*/(reason: &str) -> Error {
    let message = format!("{reason}, so the offsets cannot stay equal");
    Error::new(Kind::Refused, message)
}
