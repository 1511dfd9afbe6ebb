//! The accumulator: batches that are filling, or that wait to be sent.

use std::collections::{BTreeMap, VecDeque};

use corelog_base::{PartitionIndex, TimestampMs, entropy};
use corelog_record::{BatchBuilder, Codec, Sticky};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::ack::{Ack, Settled, Settlement, Settles};
use super::destination::Destination;
use super::lane::Identity;
use super::partitioner::Choice;
use super::record::Record;
use crate::error::closed;
use crate::{Error, Kind};

/// The maximum number of topics in a producer's life. It keeps the routes and sequences of each
/// one.
const TOPICS_MAX: usize = 10_000;

/// A topic's index within one producer, in order of first use.
pub(super) type TopicIndex = usize;

/// A partition of one of a producer's topics.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place/*>ProducerPartition*/ {
    pub topic: TopicIndex,
    pub partition: PartitionIndex,
}

/// A batch that was not sent yet, and has no sequence number.
pub(super) struct OpenBatch/*>UnsentBatch*/ {
    /// A number that is unique within the producer, and higher for later batches.
    pub id: u64,
    pub builder: BatchBuilder,
    pub settles/*>completion*/: Settles,
    /// The buffer space of the batch's records.
    pub room/*>buffer_permit*/: OwnedSemaphorePermit,
    /// The time at which the first record was added.
    pub since/*>created_at*/: Instant,
    /// The id and epoch of the batch's transaction. The batch is never sent with others, so it
    /// can't enter a later transaction.
    pub transaction: Option<Identity>,
}

/// The incomplete batches of a transaction that has failed, with its error.
pub(super) struct Remains/*>FailedTransaction*/ {
    pub error: Error,
    /// The partitions that may have batches in flight.
    pub places/*>partitions*/: Vec<Place>,
    pub unsent: Vec<OpenBatch>,
}

/// The unsent batches of one partition.
#[derive(Default)]
struct Queue/*>PartitionQueue*/ {
    /// The batches in order. All but the last are full.
    batches: VecDeque<OpenBatch>,
    /// Whether the driver will check this queue without another wake-up.
    told/*>is_driver_notified*/: bool,
}

/// The unsent batches of one topic, by partition.
struct Queues/*>TopicQueues*/ {
    /// The topic's current number of partitions. There may be more queues, if it was created again
    /// with fewer.
    partitions/*>partition_count*/: i32,
    queues: Vec<Queue>,
    /// The sticky partitioner's state, for records without a key.
    sticky: Sticky,
}

/// Collects a producer's records into batches per partition, until the driver takes them. The
/// handles and the driver share it under one lock.
pub(super) struct Open/*>RecordAccumulator*/ {
    topics: Vec<Queues>,
    names/*>topic_indexes*/: BTreeMap<String, TopicIndex>,
    /// The topics that the driver has not taken yet, in index order.
    added/*>new_topics*/: Vec<Destination>,
    /// The partitions that have got records since the driver last checked.
    fresh/*>newly_ready*/: Vec<Place>,
    /// The partition of each batch that has no result yet, sent or not, by batch id.
    unsettled/*>incomplete*/: BTreeMap<u64, Place>,
    next_id/*>last_batch_id*/: u64,
    codec: Codec,
    batch_bytes_max: usize,
    /// The id and epoch of the latest transaction.
    transaction: Option<Identity>,
    /// The reason why the latest transaction can't commit. No record is accepted or sent until the
    /// next one begins.
    failure/*>transaction_error*/: Option<Error>,
    /// Whether the driver has stopped.
    is_closed: bool,
}

impl Open {
    pub(super) fn new(codec: Codec, batch_bytes_max: usize) -> Self {
        Self {
            topics: Vec::new(),
            names: BTreeMap::new(),
            added: Vec::new(),
            fresh: Vec::new(),
            unsettled: BTreeMap::new(),
            next_id: 0,
            codec,
            batch_bytes_max,
            transaction: None,
            failure: None,
            is_closed: false,
        }
    }

    pub(super) fn index_of(&self, topic: &str) -> Option<TopicIndex> {
        self.names.get(topic).copied()
    }

    /// Adds a topic, unless another caller has done so meanwhile, and returns its index.
    pub(super) fn add/*>add_topic*/(&mut self, destination: Destination) -> Result<TopicIndex, Error> {
        let topic = &destination.topic;
        let index = self.topics.len();
        if let Some(existing) = self.index_of(&topic.name) {
            return Ok(existing);
        }
        if index >= TOPICS_MAX {
            let context =
                format!("a producer writes to {TOPICS_MAX} topics at most: build another one");
            return Err(Error::new(Kind::Invalid, context));
        }
        self.names.insert(topic.name.clone(), index);
        self.grow(index, topic.partitions.len());
        self.added.push(destination);
        Ok(index)
    }

    /// Sets a topic's number of partitions, and creates missing queues. `topic` is an existing
    /// index, or the next one.
    pub(super) fn grow/*>set_partition_count*/(&mut self, topic: TopicIndex, partitions: usize) {
        if topic == self.topics.len() {
            self.topics.push(Queues {
                partitions: 0,
                queues: Vec::new(),
                sticky: Sticky::new(entropy()),
            });
        }
        let topic = &mut self.topics[topic];
        topic.partitions = i32::try_from(partitions).unwrap_or(i32::MAX);
        if topic.queues.len() < partitions {
            topic.queues.resize_with(partitions, Queue::default);
        }
    }

    pub(super) fn partitions/*>partition_count*/(&self, topic: TopicIndex) -> i32 {
        self.topics[topic].partitions
    }

    /// Returns the partition for a record of `bytes`, or `Invalid` if the chosen one doesn't exist.
    pub(super) fn choose/*>choose_partition*/(
        &mut self,
        topic: TopicIndex,
        choice: Choice<'_>,
        bytes: usize,
    ) -> Result<Place, Error> {
        let queues = &mut self.topics[topic];
        let count = queues.partitions;
        let partition = choice.among(count, &mut queues.sticky, bytes);
        if !(0..count).contains(&partition.0) {
            let context = format!("there is no partition {partition}: the topic has {count}");
            return Err(Error::new(Kind::Invalid, context));
        }
        Ok(Place { topic, partition })
    }

    /// Appends a record to its partition's last batch, or to a new one if that is full. Returns the
    /// record's acknowledgement, and whether the driver must be woken.
    pub(super) fn push/*>append*/(
        &mut self,
        key: Place,
        record: &Record,
        bytes: usize,
        now: TimestampMs,
        permit: OwnedSemaphorePermit,
    ) -> Result<(Ack, bool), Error> {
        // The driver may have stopped since the caller got its permit.
        if self.is_closed {
            return Err(closed());
        }
        self.check()?;
        // Without batches the driver doesn't tick, even if this partition still waits for a connection.
        let was_idle = self.is_empty();
        let queue = queue(&mut self.topics, key);
        let is_full = |batch: &OpenBatch| {
            batch.builder.uncompressed_bytes().saturating_add(bytes) > self.batch_bytes_max
        };
        if queue.batches.back().is_none_or(is_full) {
            let completion = Settlement::new(key.partition);
            self.next_id += 1;
            self.unsettled.insert(self.next_id, key);
            // The batch starts with an empty permit, into which each record's permit is merged.
            let empty = permit.semaphore().clone().try_acquire_many_owned(0);
            let empty = empty.map_err(|_| closed())?;
            queue.batches.push_back(OpenBatch {
                id: self.next_id,
                builder: BatchBuilder::new(self.codec),
                settles: Settles(completion),
                room: empty,
                since: Instant::now(),
                transaction: self.transaction,
            });
        }
        let batch = queue.batches.back_mut().expect("the queue has a batch with free space");
        let record_index = batch.builder.count().unsigned_abs();
        let timestamp = record.timestamp.unwrap_or(now);
        let pushed = batch.builder.push(
            timestamp,
            record.key.as_deref(),
            record.value.as_deref(),
            &record.wire_headers(),
        );
        if let Err(error) = pushed {
            if batch.builder.is_empty() {
                self.unsettled.remove(&batch.id);
                queue.batches.pop_back();
            }
            return Err(error.into());
        }
        batch.room.merge(permit);
        let ack = batch.settles.0.ack(record_index);
        let must_wake = !queue.told || was_idle;
        if must_wake {
            queue.told = true;
            self.fresh.push(key);
        }
        Ok((ack, must_wake))
    }

    /// Moves the partitions with new records into `ready`, and returns the newly added topics.
    pub(super) fn take_fresh/*>take_new_work*/(&mut self, ready: &mut Vec<Place>) -> Vec<Destination> {
        ready.append(&mut self.fresh);
        std::mem::take(&mut self.added)
    }

    /// Takes a partition's oldest unsent batch, unless the transaction has failed. After `None`,
    /// the next record wakes the driver.
    pub(super) fn take/*>take_batch*/(&mut self, key: Place) -> Option<OpenBatch> {
        let queue = queue(&mut self.topics, key);
        let batch = queue.batches.pop_front_if(|_| self.failure.is_none());
        queue.told = batch.is_some();
        batch
    }

    /// Takes a partition's unsent batches that were created before `cutoff`.
    pub(super) fn take_older/*>take_created_before*/(&mut self, key: Place, cutoff: Instant) -> Vec<OpenBatch> {
        let queue = queue(&mut self.topics, key);
        let mut older = Vec::new();
        while let Some(batch) = queue.batches.pop_front_if(|batch| batch.since < cutoff) {
            older.push(batch);
        }
        // The driver may go to sleep now, so the next record must wake it.
        queue.told &= !queue.batches.is_empty();
        older
    }

    /// Returns the partitions that have batches without a result, sorted.
    pub(super) fn busy/*>incomplete_partitions*/(&self) -> Vec<Place> {
        let mut keys: Vec<Place> = self.unsettled.values().copied().collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Forgets completed batches, and fails the transaction if one has failed. Both happen under
    /// one lock, so a commit that has flushed can't miss the failure.
    pub(super) fn settled/*>mark_completed*/(&mut self, completed: &Settled) {
        for id in &completed.ids {
            self.unsettled.remove(id);
        }
        if let Some(error) = &completed.error {
            self.fail(error);
        }
    }

    /// Makes all further records part of the transaction with this id and epoch.
    pub(super) fn begin/*>begin_transaction*/(&mut self, identity: Identity) {
        assert!(self.is_empty(), "the previous transaction's batches are complete");
        self.transaction = Some(identity);
        self.failure = None;
    }

    /// Marks the transaction, if there is one, as unable to commit. The first error is kept.
    pub(super) fn fail/*>fail_transaction*/(&mut self, error: &Error) {
        if self.transaction.is_some() && self.failure.is_none() {
            self.failure = Some(error.clone());
        }
    }

    /// Returns the error that prevents the transaction from committing, if there is one.
    pub(super) fn check/*>check_transaction*/(&self) -> Result<(), Error> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Takes all unsent batches if the transaction has failed. They are taken in one step, because
    /// the queues belong to the next transaction once the last batch is complete.
    pub(super) fn take_remains/*>take_failed_transaction*/(&mut self) -> Option<Remains> {
        let error = self.failure.clone()?;
        let keys = self.busy();
        let mut unsent = Vec::new();
        for key in &keys {
            unsent.extend(std::mem::take(queue(&mut self.topics, *key)).batches);
        }
        Some(Remains {
            error,
            places: keys,
            unsent,
        })
    }

    /// Returns the id of the newest batch.
    pub(super) fn last_id/*>last_batch_id*/(&self) -> u64 {
        self.next_id
    }

    /// Returns whether all batches up to and including `id` have a result.
    pub(super) fn is_settled_up_to/*>is_complete_through*/(&self, id: u64) -> bool {
        self.unsettled.keys().next().is_none_or(|first| *first > id)
    }

    /// Returns whether every batch has a result.
    pub(super) fn is_empty(&self) -> bool {
        self.unsettled.is_empty()
    }

    /// Fails all unsent batches with `Closed`, and rejects further records.
    pub(super) fn clear/*>close*/(&mut self) {
        if !self.is_empty() {
            self.fail(&closed());
        }
        self.is_closed = true;
        self.topics
            .iter_mut()
            .for_each(|topic| topic.queues.clear());
        self.unsettled.clear();
    }
}

fn queue/*>queue_mut*/(topics: &mut [Queues], key: Place) -> &mut Queue {
    &mut topics[key.topic].queues[key.partition.0.unsigned_abs() as usize]
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::super::lane_test::{PLACE, one_partition};
    use super::*;

    #[test]
    fn a_record_wakes_an_idle_driver_that_has_not_seen_the_queue_empty() {
        let mut accumulator = one_partition();
        let space = Arc::new(Semaphore::new(9));
        for _ in 0..2 {
            let space = Arc::clone(&space).try_acquire_owned().unwrap();
            let pushed = accumulator.push(PLACE, &Record::new("v"), 1, TimestampMs(0), space);
            assert!(pushed.unwrap().1);
            let ids = vec![accumulator.take(PLACE).unwrap().id];
            accumulator.settled(&Settled {
                ids,
                ..Settled::default()
            });
        }
    }

    #[test]
    fn a_record_after_one_that_has_expired_wakes_the_driver() {
        let mut accumulator = one_partition();
        let space = Arc::new(Semaphore::new(9));
        for _ in 0..2 {
            let space = Arc::clone(&space).try_acquire_owned().unwrap();
            let pushed = accumulator.push(PLACE, &Record::new("v"), 1, TimestampMs(0), space);
            assert!(pushed.unwrap().1);
            let later = Instant::now() + std::time::Duration::from_secs(1);
            assert_eq!(accumulator.take_older(PLACE, later).len(), 1);
        }
    }

    #[test]
    fn what_comes_after_the_end_is_refused() {
        let mut accumulator = one_partition();
        let space = Arc::new(Semaphore::new(100));
        let space = space.try_acquire_many_owned(100).unwrap();
        accumulator.clear();
        let pushed = accumulator.push(PLACE, &Record::new("late"), 4, TimestampMs(0), space);
        assert_eq!(pushed.err().map(|error| error.kind), Some(Kind::Closed));
    }
}
