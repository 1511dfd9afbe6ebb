//! The producer's public handle, and the state that it shares with the driver.

use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use corelog_base::TimestampMs;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, TryAcquireError};

use super::ack::{Ack, Settled};
use super::builder::{Options, find};
use super::open::{Open, TopicIndex};
use super::record::Record;
use crate::error::closed;
use crate::{Client, Error, Kind};

/// The memory that a record is charged in the buffer, in addition to its encoded size.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// The index of the topic that the producer was built for.
const FIRST/*>DEFAULT_TOPIC*/: TopicIndex = 0;

/// The state that a producer's handles and its driver share.
pub(super) struct Shared/*>ProducerShared*/ {
    open/*>accumulator*/: Mutex<Open>,
    /// The free space of the buffer, with one permit per byte.
    pub room/*>buffer_space*/: Arc<Semaphore>,
    /// The total size of the buffer.
    pub room_bytes/*>buffer_bytes*/: u32,
    /// Wakes the driver when there is work, or when the last handle is dropped.
    pub wake/*>wake_driver*/: Notify,
    /// Whether all handles were dropped.
    pub abandoned/*>is_abandoned*/: AtomicBool,
    /// Wakes the callers of `flush` when a batch has succeeded or failed.
    settled/*>batch_completed*/: Notify,
}

impl Shared {
    pub(super) fn new(options: &Options) -> Self {
        let permits = usize::try_from(options.buffer_bytes).unwrap_or(usize::MAX);
        Self {
            open: Mutex::new(Open::new(options.codec, options.batch_bytes)),
            room: Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS))),
            room_bytes: options.buffer_bytes,
            wake: Notify::new(),
            abandoned: AtomicBool::new(false),
            settled: Notify::new(),
        }
    }

    /// Locks the accumulator.
    pub(super) fn open/*>accumulator*/(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records completed batches in the accumulator, and wakes the callers of `flush`.
    pub(super) fn settled/*>mark_completed*/(&self, completed: &Settled) {
        self.open().settled(completed);
        self.settled.notify_waiters();
    }

    /// Marks the open transaction as failed, and wakes the driver to fail its batches at once.
    pub(super) fn fail/*>fail_transaction*/(&self, error: &Error) {
        self.open().fail(error);
        self.wake.notify_one();
    }

    /// Fails all unsent records and later sends with `Closed`, because the driver has stopped.
    pub(super) fn end/*>close*/(&self) {
        self.room.close();
        self.open().clear();
        self.settled.notify_waiters();
    }
}

/// Writes records to its topic, and to others by [`Producer::send_to`]. Clones share it.
///
/// When the last clone is dropped, buffered records are still sent; [`Producer::close`] waits for
/// them. If the runtime shuts down, pending acknowledgements fail with `Closed`.
#[derive(Clone)]
pub struct Producer {
    handle/*>inner*/: Arc<Handle>,
}

/// The part that clones of a [`Producer`] share. Dropping it lets the driver finish.
struct Handle/*>ProducerInner*/ {
    shared: Arc<Shared>,
    client: Client,
    topic: String,
    options: Options,
}

// The client only looks topics up, and no code of the application runs meanwhile.
impl RefUnwindSafe for Handle {}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.abandoned.store(true, Ordering::Release);
        self.shared.wake.notify_one();
    }
}

impl Producer {
    pub(super) fn new(
        shared: Arc<Shared>,
        client: Client,
        topic: String,
        options: Options,
    ) -> Self {
        Self {
            handle: Arc::new(Handle {
                shared,
                client,
                topic,
                options,
            }),
        }
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.handle.shared
    }

    /// Adds a record to the buffer, and waits for space if the buffer is full. The returned [`Ack`]
    /// resolves when the record is written, and may be dropped. Records of one partition are
    /// written in the order of these calls.
    ///
    /// # Cancel safety
    /// Safe: a call that is dropped while it waits has buffered nothing.
    ///
    /// # Errors
    /// `Invalid` for a record larger than the buffer, or a partition that the topic does not have.
    pub async fn send(&self, record: Record) -> Result<Ack, Error> {
        self.hand_over(FIRST, &self.handle.topic, &record).await
    }

    /// Sends a record to any topic, as [`Producer::send`] does. All topics share the buffer, the
    /// connections and the requests. The first record of a topic waits until the topic is found. A
    /// topic that is missing, forbidden or deleted fails only its own records.
    ///
    /// ```no_run
    /// # use corelog_native::{Client, Error, Record};
    /// # async fn run(client: Client) -> Result<(), Error> {
    /// let producer = client.producer("orders").build().await?;
    /// let order = producer.send(Record::new("book")).await?;
    /// let note = producer.send_to("audit", Record::new("a book was ordered")).await?;
    /// println!("{} and {}", order.await?.offset, note.await?.offset);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// Safe: a call that is dropped while it waits has buffered nothing.
    ///
    /// # Errors
    /// As [`Producer::send`]; an unknown or forbidden topic; `Invalid` beyond 10,000 topics in a producer's life.
    pub async fn send_to(&self, topic: &str, record: Record) -> Result<Ack, Error> {
        let existing = self.shared().open().index_of(topic);
        let index = match existing {
            Some(index) => index,
            // Boxed, so that the future of every other call stays small.
            None => Box::pin(self.add(topic)).await?,
        };
        self.hand_over(index, topic, &record).await
    }

    /// Looks up a topic on its first use, and registers it with the accumulator and the driver.
    async fn add/*>add_topic*/(&self, topic: &str) -> Result<TopicIndex, Error> {
        let destination = find(&self.handle.client, topic, &self.handle.options).await?;
        let index = self.shared().open().add(destination)?;
        self.shared().wake.notify_one();
        Ok(index)
    }

    /// Waits for buffer space, and appends the record to a batch.
    async fn hand_over/*>reserve_and_append*/(
        &self,
        index: TopicIndex,
        topic: &str,
        record: &Record,
    ) -> Result<Ack, Error> {
        let shared = &self.handle.shared;
        let bytes = record.bytes();
        let cost = self.held(bytes)?;
        let permit = match Arc::clone(&shared.room).try_acquire_many_owned(cost) {
            Ok(permit) => permit,
            Err(TryAcquireError::Closed) => return Err(closed()),
            Err(TryAcquireError::NoPermits) => {
                let permit = Arc::clone(&shared.room).acquire_many_owned(cost).await;
                permit.map_err(|_| closed())?
            }
        };
        self.push(index, topic, record, bytes, permit)
    }

    /// Sends a record as [`Producer::send`] does, but never waits. Returns `Ok(None)`, without
    /// taking the record, if the buffer is full.
    ///
    /// # Errors
    /// As [`Producer::send`].
    pub fn try_send(&self, record: &Record) -> Result<Option<Ack>, Error> {
        let bytes = record.bytes();
        let cost = self.held(bytes)?;
        match Arc::clone(&self.handle.shared.room).try_acquire_many_owned(cost) {
            Ok(permit) => self
                .push(FIRST, &self.handle.topic, record, bytes, permit)
                .map(Some),
            Err(TryAcquireError::NoPermits) => Ok(None),
            Err(TryAcquireError::Closed) => Err(closed()),
        }
    }

    /// Returns the buffer space that a record of `bytes` takes, or an error if that exceeds the
    /// whole buffer.
    fn held/*>buffer_cost*/(&self, bytes: usize) -> Result<u32, Error> {
        let cost = u32::try_from(bytes.saturating_add(RECORD_OVERHEAD_BYTES)).ok();
        cost.filter(|cost| *cost <= self.handle.shared.room_bytes)
            .ok_or_else(|| Error::new(Kind::Invalid, "the record is larger than the buffer"))
    }

    /// Chooses the record's partition, appends the record to a batch, and wakes the driver if
    /// necessary.
    fn push/*>append*/(
        &self,
        index: TopicIndex,
        topic: &str,
        record: &Record,
        bytes: usize,
        permit: OwnedSemaphorePermit,
    ) -> Result<Ack, Error> {
        let shared = &self.handle.shared;
        let count = || shared.open().partitions(index);
        // A custom partitioner is application code, so it runs before the lock is taken.
        let choice = self.handle.options.partitioner.choose(topic, record, count);
        let now = now();
        let mut accumulator = shared.open();
        let key = accumulator.choose(index, choice, bytes)?;
        let (ack, must_wake) = accumulator.push(key, record, bytes, now, permit)?;
        drop(accumulator);
        if must_wake {
            shared.wake.notify_one();
        }
        Ok(ack)
    }

    /// Waits until every record that was sent so far is written or has failed.
    ///
    /// # Cancel safety
    /// Safe: the records are sent all the same.
    pub async fn flush(&self) {
        let shared = &self.handle.shared;
        let last = shared.open().last_id();
        loop {
            let completed = shared.settled.notified();
            tokio::pin!(completed);
            // Register before the check, so that no completion is missed.
            completed.as_mut().enable();
            if shared.open().is_settled_up_to(last) {
                return;
            }
            completed.await;
        }
    }

    /// Waits until every record is written or has failed, and drops this handle. Clones remain
    /// usable.
    ///
    /// # Cancel safety
    /// Safe: the records are sent all the same.
    pub async fn close(self) {
        self.flush().await;
    }
}

/// Returns the system time as a record timestamp.
fn now/*>wall_clock*/() -> TimestampMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let millis = since.map_or(0, |time| time.as_millis());
    TimestampMs(i64::try_from(millis).unwrap_or(i64::MAX))
}
