//! Batches that fill, and those that wait to be sent.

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

/// A producer keeps the routes and sequences of each topic that it has written to.
const TOPICS_MAX: usize = 10_000;

/// A producer counts its topics in the order of their first use.
pub(super) type TopicIndex = usize;

/// A partition of one of a producer's topics.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place {
    pub topic: TopicIndex,
    pub partition: PartitionIndex,
}

/// A batch of one partition before it has its number.
pub(super) struct OpenBatch {
    pub id: u64,
    pub builder: BatchBuilder,
    pub settles: Settles,
    pub room: OwnedSemaphorePermit,
    /// When its first record came.
    pub since: Instant,
    /// It is never sent under another id or epoch, so it cannot enter a later transaction.
    pub transaction: Option<Identity>,
}

/// The unsettled batches of a transaction that has failed.
pub(super) struct Remains {
    pub error: Error,
    /// Their lanes may have batches under way.
    pub places: Vec<Place>,
    pub unsent: Vec<OpenBatch>,
}

#[derive(Default)]
struct Queue {
    /// Full ones, in order; the last may be filled further.
    batches: VecDeque<OpenBatch>,
    /// The driver knows that there is something.
    told: bool,
}

struct Queues {
    /// Of the topic; there may be more queues, if it was made anew with fewer.
    partitions: i32,
    queues: Vec<Queue>,
    sticky: Sticky,
}

/// What handles and the driver share under one lock.
pub(super) struct Open {
    topics: Vec<Queues>,
    names: BTreeMap<String, TopicIndex>,
    /// Topics that the driver doesn't know yet, in order.
    added: Vec<Destination>,
    /// Partitions that have something since the driver last looked.
    fresh: Vec<Place>,
    /// The batches that are not settled. Numbers ascend.
    unsettled: BTreeMap<u64, Place>,
    next_id: u64,
    codec: Codec,
    batch_bytes_max: usize,
    /// The last transaction that has begun.
    transaction: Option<Identity>,
    /// Why that transaction cannot commit. No record is taken or sent until the next one.
    failure: Option<Error>,
    /// The driver has ended.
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

    /// Adds a topic, unless another caller has done so meanwhile.
    pub(super) fn add(&mut self, destination: Destination) -> Result<TopicIndex, Error> {
        let topic = &destination.topic;
        let index = self.topics.len();
        if let Some(known) = self.index_of(&topic.name) {
            return Ok(known);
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

    /// A known topic, or the next one, has so many partitions now.
    pub(super) fn grow(&mut self, topic: TopicIndex, partitions: usize) {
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

    pub(super) fn partitions(&self, topic: TopicIndex) -> i32 {
        self.topics[topic].partitions
    }

    /// Where a record of `bytes` goes.
    pub(super) fn choose(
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

    /// Adds a record. Whether the driver must be told, too.
    pub(super) fn push(
        &mut self,
        place: Place,
        record: &Record,
        bytes: usize,
        now: TimestampMs,
        room: OwnedSemaphorePermit,
    ) -> Result<(Ack, bool), Error> {
        // The driver may have ended since the caller got its room.
        if self.is_closed {
            return Err(closed());
        }
        self.check()?;
        // Without batches the driver doesn't tick, even if this partition still waits for a connection.
        let was_idle = self.is_empty();
        let queue = queue(&mut self.topics, place);
        let full = |batch: &OpenBatch| {
            batch.builder.uncompressed_bytes().saturating_add(bytes) > self.batch_bytes_max
        };
        if queue.batches.back().is_none_or(full) {
            let settlement = Settlement::new(place.partition);
            self.next_id += 1;
            self.unsettled.insert(self.next_id, place);
            let empty = room.semaphore().clone().try_acquire_many_owned(0);
            let empty = empty.map_err(|_| closed())?;
            queue.batches.push_back(OpenBatch {
                id: self.next_id,
                builder: BatchBuilder::new(self.codec),
                settles: Settles(settlement),
                room: empty,
                since: Instant::now(),
                transaction: self.transaction,
            });
        }
        let batch = queue.batches.back_mut().expect("there is one");
        let at = batch.builder.count().unsigned_abs();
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
        batch.room.merge(room);
        let ack = batch.settles.0.ack(at);
        let tell = !queue.told || was_idle;
        if tell {
            queue.told = true;
            self.fresh.push(place);
        }
        Ok((ack, tell))
    }

    /// The partitions and the topics that the driver was not told of yet.
    pub(super) fn take_fresh(&mut self, into: &mut Vec<Place>) -> Vec<Destination> {
        into.append(&mut self.fresh);
        std::mem::take(&mut self.added)
    }

    /// The next batch of a partition; without one, the driver will be told of the next.
    pub(super) fn take(&mut self, place: Place) -> Option<OpenBatch> {
        let queue = queue(&mut self.topics, place);
        let batch = queue.batches.pop_front_if(|_| self.failure.is_none());
        queue.told = batch.is_some();
        batch
    }

    /// The batches of a partition that have waited since before `since`.
    pub(super) fn take_older(&mut self, place: Place, since: Instant) -> Vec<OpenBatch> {
        let queue = queue(&mut self.topics, place);
        let mut older = Vec::new();
        while let Some(batch) = queue.batches.pop_front_if(|batch| batch.since < since) {
            older.push(batch);
        }
        // The driver may go to sleep now, so the next record must wake it.
        queue.told &= !queue.batches.is_empty();
        older
    }

    /// The partitions that have unsettled batches.
    pub(super) fn busy(&self) -> Vec<Place> {
        let mut places: Vec<Place> = self.unsettled.values().copied().collect();
        places.sort_unstable();
        places.dedup();
        places
    }

    /// A failure is noted in the same step, so a commit that has flushed cannot miss it.
    pub(super) fn settled(&mut self, settled: &Settled) {
        for id in &settled.ids {
            self.unsettled.remove(id);
        }
        if let Some(error) = &settled.error {
            self.fail(error);
        }
    }

    /// The next records belong to this transaction.
    pub(super) fn begin(&mut self, identity: Identity) {
        assert!(self.is_empty(), "the last transaction is settled");
        self.transaction = Some(identity);
        self.failure = None;
    }

    /// The transaction, if there is one, cannot commit. The first reason counts.
    pub(super) fn fail(&mut self, error: &Error) {
        if self.transaction.is_some() && self.failure.is_none() {
            self.failure = Some(error.clone());
        }
    }

    /// # Errors
    /// Why the transaction cannot commit.
    pub(super) fn check(&self) -> Result<(), Error> {
        match &self.failure {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// All in one step: once the last of them is settled, the queues belong to the next transaction.
    pub(super) fn take_remains(&mut self) -> Option<Remains> {
        let error = self.failure.clone()?;
        let places = self.busy();
        let mut unsent = Vec::new();
        for place in &places {
            unsent.extend(std::mem::take(queue(&mut self.topics, *place)).batches);
        }
        Some(Remains {
            error,
            places,
            unsent,
        })
    }

    /// The number of the last batch that was begun.
    pub(super) fn last_id(&self) -> u64 {
        self.next_id
    }

    /// Whether all batches up to this one are settled.
    pub(super) fn is_settled_up_to(&self, id: u64) -> bool {
        self.unsettled.keys().next().is_none_or(|first| *first > id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unsettled.is_empty()
    }

    /// Gives up all that was not sent.
    pub(super) fn clear(&mut self) {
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

fn queue(topics: &mut [Queues], place: Place) -> &mut Queue {
    &mut topics[place.topic].queues[place.partition.0.unsigned_abs() as usize]
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::super::lane_test::{PLACE, one_partition};
    use super::*;

    #[test]
    fn a_record_wakes_an_idle_driver_that_has_not_seen_the_queue_empty() {
        let mut open = one_partition();
        let room = Arc::new(Semaphore::new(9));
        for _ in 0..2 {
            let room = Arc::clone(&room).try_acquire_owned().unwrap();
            let pushed = open.push(PLACE, &Record::new("v"), 1, TimestampMs(0), room);
            assert!(pushed.unwrap().1);
            let ids = vec![open.take(PLACE).unwrap().id];
            open.settled(&Settled {
                ids,
                ..Settled::default()
            });
        }
    }

    #[test]
    fn a_record_after_one_that_has_expired_wakes_the_driver() {
        let mut open = one_partition();
        let room = Arc::new(Semaphore::new(9));
        for _ in 0..2 {
            let room = Arc::clone(&room).try_acquire_owned().unwrap();
            let pushed = open.push(PLACE, &Record::new("v"), 1, TimestampMs(0), room);
            assert!(pushed.unwrap().1);
            let later = Instant::now() + std::time::Duration::from_secs(1);
            assert_eq!(open.take_older(PLACE, later).len(), 1);
        }
    }

    #[test]
    fn what_comes_after_the_end_is_refused() {
        let mut open = one_partition();
        let room = Arc::new(Semaphore::new(100));
        let room = room.try_acquire_many_owned(100).unwrap();
        open.clear();
        let pushed = open.push(PLACE, &Record::new("late"), 4, TimestampMs(0), room);
        assert_eq!(pushed.err().map(|error| error.kind), Some(Kind::Closed));
    }
}
