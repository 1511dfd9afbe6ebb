//! The [`Producer`], which chooses each record's partition and limits the buffered bytes.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Offset, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs, entropy};
use corelog_connect::SharedLookups;
use corelog_record::{
    BatchProducer, Codec, RecordHeader, StickyPartitioner, key_partition, record_bytes_max,
};
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::partition_sender::PartitionSender;
use crate::routing::pool::BrokerConnections;
use crate::{Client, Error, ErrorKind, TopicFilter, TopicPartition};

/// The replicas that must acknowledge a record before it counts as delivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// `acks=0`: a record counts as delivered when it is sent.
    None,
    /// `acks=1`: only the leader.
    Leader,
    /// `acks=all`: all in-sync replicas.
    All,
}

impl Acks {
    /// Returns the `acks` field of a Produce request.
    pub(crate) fn to_wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// The limits and behaviour of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    pub acks: Acks,
    pub codec: Codec,
    /// Whether batches carry sequence numbers, so that retries write no duplicates. Needs
    /// `Acks::All`.
    pub idempotent: bool,
    /// The size limit of one batch before compression. A larger record is sent alone.
    pub batch_bytes_max: usize,
    /// The size limit of all undelivered records. `send` waits while it is reached.
    pub buffered_bytes_max: u32,
    /// How long a batch is retried before it fails.
    pub delivery_timeout: Duration,
    /// Whether brokers may auto-create a missing topic.
    pub create_topics: bool,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            codec: Codec::None,
            idempotent: true,
            batch_bytes_max: 1_000_000,
            buffered_bytes_max: 32 << 20,
            delivery_timeout: Duration::from_secs(120),
            create_topics: false,
        }
    }
}

/// A record to write.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct NewRecord {
    pub topic: String,
    /// The partition to write to. `None` hashes the key as the Java client does, or uses the sticky
    /// partitioner if there is no key.
    pub partition: Option<PartitionIndex>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
    /// The record's timestamp. `None` uses the current time.
    pub timestamp: Option<TimestampMs>,
}

/// The partition, offset and timestamp of a record that was delivered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeliveredRecord {
    pub partition: Arc<TopicPartition>,
    /// The record's offset. `None` with `Acks::None`, and if the broker recognised a retried batch
    /// as a duplicate without reporting its offset.
    pub offset: Option<Offset>,
    /// The broker's log append time if it reported one, otherwise the record's own timestamp.
    pub timestamp: TimestampMs,
}

/// A future that resolves when a record is delivered or has failed. Dropping it doesn't cancel the
/// record.
#[derive(Debug)]
pub struct DeliveryFuture(oneshot::Receiver<Result<DeliveredRecord, Error>>);

impl Future for DeliveryFuture {
    type Output = Result<DeliveredRecord, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(context)
            .map(|result| result.unwrap_or_else(|_| Err(producer_closed_error())))
    }
}

fn producer_closed_error() -> Error {
    Error::new(ErrorKind::Closed, "the producer was closed")
}

/// A record that the producer has accepted but not yet delivered.
#[derive(Debug)]
pub(crate) struct PendingRecord {
    pub(crate) record: NewRecord,
    pub(crate) timestamp: TimestampMs,
    /// Resolves the caller's [`DeliveryFuture`].
    pub(crate) outcome_sender: oneshot::Sender<Result<DeliveredRecord, Error>>,
    /// The record's share of the producer's buffer, which is released on drop.
    pub(crate) _buffer_permit: OwnedSemaphorePermit,
}

impl PendingRecord {
    /// Returns an upper bound on the record's size in a batch.
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        encoded_bytes_max(&self.record)
    }
}

/// Returns an upper bound on the size of `record` in a batch, before compression.
fn encoded_bytes_max(record: &NewRecord) -> usize {
    record_bytes_max(record.key.as_deref(), record.value.as_deref(), &borrow_headers(record))
}

/// Returns the record's headers in the borrowed form that the batch builder takes.
pub(crate) fn borrow_headers(record: &NewRecord) -> Vec<RecordHeader<'_>> {
    let pairs = record.headers.iter();
    pairs.map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect()
}

/// Writes records to any topic.
///
/// Each partition has its own sender task. One batch is in flight while the next one fills, so the
/// order is kept and batches grow with the load. Clones share these tasks.
#[derive(Clone, Debug)]
pub struct Producer {
    shared: Arc<ProducerInner>,
}

/// The state that all clones of a [`Producer`] share.
#[derive(Debug)]
struct ProducerInner {
    context: Arc<ProducerContext>,
    /// The queue to each partition's sender task.
    queues: Mutex<BTreeMap<TopicPartition, mpsc::UnboundedSender<PendingRecord>>>,
    /// The partitioner of each topic, for records without a key.
    sticky_partitioners: Mutex<BTreeMap<String, StickyPartitioner>>,
    /// The time at which each topic's partition count was last refreshed.
    metadata_refreshed_at: Mutex<BTreeMap<String, Instant>>,
    /// The lookups of the partition counts that are not cached yet.
    count_lookups: SharedLookups<Result<i32, Error>>,
    /// One permit per free byte of [`ProducerOptions::buffered_bytes_max`].
    buffer_permits: Arc<Semaphore>,
}

/// The state that a producer shares with the sender tasks of its partitions.
#[derive(Debug)]
pub(crate) struct ProducerContext {
    pub(crate) client: Client,
    pub(crate) options: ProducerOptions,
    pub(crate) pool: BrokerConnections,
    /// The producer id and first epoch, requested when the first batch needs them.
    pub(crate) identity: OnceCell<ProducerIdentity>,
}

/// The producer id and epoch, by which a broker recognises retried batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ProducerIdentity {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

/// The memory that a buffered record is charged beyond its encoded size.
const RECORD_OVERHEAD_BYTES: usize = 128;
/// How long a topic's partition count is used before a refresh. A key's partition depends on it.
const METADATA_AGE_MAX: Duration = Duration::from_secs(60);

/// How often another partition is drawn for a record without a key, to find one with a leader.
const PARTITION_DRAWS_MAX: usize = 16;

impl Producer {
    /// Creates a producer. It sends no request before the first record.
    ///
    /// # Errors
    /// `Invalid` for options that contradict each other.
    pub fn new(client: &Client, options: ProducerOptions) -> Result<Self, Error> {
        if options.idempotent && options.acks != Acks::All {
            let message = "an idempotent producer needs acks from all replicas";
            return Err(Error::new(ErrorKind::Invalid, message));
        }

        let buffer_bytes = usize::try_from(options.buffered_bytes_max).unwrap_or(usize::MAX);
        let context = Arc::new(ProducerContext {
            client: client.clone(),
            options,
            pool: BrokerConnections::default(),
            identity: OnceCell::new(),
        });
        Ok(Self {
            shared: Arc::new(ProducerInner {
                context,
                queues: Mutex::default(),
                sticky_partitioners: Mutex::default(),
                metadata_refreshed_at: Mutex::default(),
                count_lookups: SharedLookups::default(),
                buffer_permits: Arc::new(Semaphore::new(buffer_bytes.min(Semaphore::MAX_PERMITS))),
            }),
        })
    }

    /// Queues a record, and returns a future for its delivery.
    ///
    /// Waits for space in the buffer and, on first use of a topic, for its metadata. The records of
    /// one partition are written in the order of these calls.
    ///
    /// # Errors
    /// `Invalid` if the record is larger than the buffer, or its partition doesn't exist. The
    /// broker's error if the topic is unknown.
    pub async fn send(&self, record: NewRecord) -> Result<DeliveryFuture, Error> {
        let bytes = encoded_bytes_max(&record);
        let charged_bytes = u32::try_from(bytes.saturating_add(RECORD_OVERHEAD_BYTES))
            .ok()
            .filter(|charged_bytes| {
                *charged_bytes <= self.shared.context.options.buffered_bytes_max
            })
            .ok_or_else(|| {
                Error::new(ErrorKind::Invalid, "the record is larger than the buffer")
            })?;

        let partition = self.choose_partition(&record, bytes).await?;
        let permit =
            Arc::clone(&self.shared.buffer_permits).acquire_many_owned(charged_bytes).await;

        let (sender, receiver) = oneshot::channel();
        let pending = PendingRecord {
            timestamp: record.timestamp.unwrap_or_else(wall_clock_now),
            record,
            outcome_sender: sender,
            _buffer_permit: permit.map_err(|_| producer_closed_error())?,
        };
        self.partition_queue(partition).send(pending).map_err(|_| producer_closed_error())?;
        Ok(DeliveryFuture(receiver))
    }

    /// Returns a record's partition: the one that it names, else by its key, else the sticky one.
    async fn choose_partition(
        &self,
        record: &NewRecord,
        bytes: usize,
    ) -> Result<TopicPartition, Error> {
        let count = self.partition_count(&record.topic).await?;
        let partition = match (record.partition, &record.key) {
            (Some(partition), _) if partition.0 < 0 || partition.0 >= count => {
                let topic = &record.topic;
                let context = format!(
                    "topic '{topic}' has no partition {partition}: it has {count}, from 0 on"
                );
                return Err(Error::new(ErrorKind::Invalid, context));
            }
            (Some(partition), _) => partition,
            (None, Some(key)) => key_partition(key, count),
            (None, None) => {
                let sticky = self.shared.sticky_partitioners.lock();
                let mut sticky = sticky.unwrap_or_else(PoisonError::into_inner);
                let topic = sticky.entry(record.topic.clone());
                let sticky = topic.or_insert_with(|| StickyPartitioner::new(entropy()));
                self.next_sticky_partition(&record.topic, sticky, bytes, count)
            }
        };

        Ok(TopicPartition::new(record.topic.clone(), partition))
    }

    /// Returns the partition for a record of `bytes` without a key. Prefers one that has a leader.
    fn next_sticky_partition(
        &self,
        topic: &str,
        sticky: &mut StickyPartitioner,
        bytes: usize,
        partition_count: i32,
    ) -> PartitionIndex {
        let cached = self.shared.context.client.cached_metadata();
        let partitions = cached.topics.get(topic).map(|topic| &topic.partitions);
        let has_leader = |index: &PartitionIndex| {
            let partition = partitions.and_then(|partitions| partitions.get(index));
            partition.is_none_or(|partition| partition.leader.is_some())
        };

        let mut next = sticky.next_partition(bytes, partition_count);
        for _ in 0..PARTITION_DRAWS_MAX {
            if has_leader(&next) {
                break;
            }
            sticky.reset();
            next = sticky.next_partition(bytes, partition_count);
        }

        next
    }

    /// Returns the topic's number of partitions, which is at least 1. Fetches metadata if the
    /// cached count is missing or old.
    async fn partition_count(&self, topic: &str) -> Result<i32, Error> {
        let context = &self.shared.context;
        let cached_count = || {
            let cached = context.client.cached_metadata();
            positive_count(cached.topics.get(topic)?.partitions.len())
        };

        let names = [topic];
        let is_refresh_due = self.claim_metadata_refresh(topic);
        if is_refresh_due && cached_count().is_some() {
            // If the refresh fails, the cached count stays in use.
            let _ = context.client.refresh_metadata(TopicFilter::Named(&names)).await;
        }

        if let Some(count) = cached_count() {
            return Ok(count);
        }

        let (context, name) = (Arc::clone(context), topic.to_owned());
        let lookup = async move { context.fetch_partition_count(&name).await };
        let count =
            self.shared.count_lookups.join_or_spawn(topic, &Handle::current(), lookup).await;
        count.ok_or_else(producer_closed_error)?
    }

    /// Returns whether the topic's partition count is due for a refresh. Only one caller gets true,
    /// and that caller does the refresh.
    fn claim_metadata_refresh(&self, topic: &str) -> bool {
        let refreshed_at = self.shared.metadata_refreshed_at.lock();
        let mut refreshed_at = refreshed_at.unwrap_or_else(PoisonError::into_inner);

        let now = Instant::now();
        let is_old = |time: &Instant| now.duration_since(*time) >= METADATA_AGE_MAX;
        let is_due = refreshed_at.get(topic).is_none_or(is_old);
        if is_due {
            refreshed_at.insert(topic.to_owned(), now);
        }
        is_due
    }

    /// Returns the queue of a partition's sender task, and spawns that task on first use.
    fn partition_queue(&self, partition: TopicPartition) -> mpsc::UnboundedSender<PendingRecord> {
        let queues = self.shared.queues.lock();
        let mut queues = queues.unwrap_or_else(PoisonError::into_inner);
        let queue = queues.entry(partition.clone()).or_insert_with(|| {
            // The channel needs no bound, because each record holds its share of the buffer.
            let (sender, receiver) = mpsc::unbounded_channel();
            let context = Arc::clone(&self.shared.context);
            tokio::spawn(PartitionSender::new(context, partition).run(receiver));
            sender
        });
        queue.clone()
    }

    /// Waits until every record queued so far is delivered or has failed.
    ///
    /// # Errors
    /// `Closed`.
    pub async fn flush(&self) -> Result<(), Error> {
        // The semaphore is fair, so this gets all permits once every earlier record has released
        // its own.
        let buffer_bytes = self.shared.context.options.buffered_bytes_max;
        let permit = self.shared.buffer_permits.acquire_many(buffer_bytes).await;
        permit.map(drop).map_err(|_| producer_closed_error())
    }
}

impl ProducerContext {
    /// Returns the producer's shared id and first epoch, and requests them on first use.
    pub(crate) async fn identity(&self) -> Result<ProducerIdentity, Error> {
        let identity = self.identity.get_or_try_init(|| self.new_identity());
        identity.await.copied()
    }

    /// Asks the cluster for the topic's number of partitions, which is at least 1.
    async fn fetch_partition_count(&self, topic: &str) -> Result<i32, Error> {
        let names = [topic];
        let filter = if self.options.create_topics {
            TopicFilter::NamedOrCreate(&names)
        } else {
            TopicFilter::Named(&names)
        };
        // Only the count is needed, so don't wait for leaders. An offline partition must not block
        // the others.
        let topics = self.client.topics_with_leader_wait(filter, Duration::ZERO).await?;

        let count = topics.get(topic).map(|topic| topic.partitions.len());
        count.and_then(positive_count).ok_or_else(|| {
            Error::new(ErrorKind::Protocol, format!("topic '{topic}' has no partitions"))
        })
    }

    /// Requests a new producer id from any broker.
    pub(crate) async fn new_identity(&self) -> Result<ProducerIdentity, Error> {
        let BatchProducer { id, epoch, .. } = self.client.init_producer().await?;
        Ok(ProducerIdentity { id, epoch })
    }
}

fn wall_clock_now() -> TimestampMs {
    let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let millis = since_epoch.map_or(0, |time| time.as_millis());
    TimestampMs(i64::try_from(millis).unwrap_or(i64::MAX))
}

/// Returns a number of partitions as the protocol's type, or `None` if it is 0 or too large.
fn positive_count(partitions: usize) -> Option<i32> {
    i32::try_from(partitions).ok().filter(|count| *count > 0)
}

#[cfg(test)]
#[path = "producer_test.rs"]
mod tests;
