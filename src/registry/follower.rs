//! Keeps the state in memory up to date with `_schemas`.
//!
//! One task does all reading, in *rounds*. A round reads to the high watermark. A request waits for
//! a round that begins after it has arrived, so concurrent requests share their reads.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use corelog_admin::CoreCallQueue;
use corelog_base::{Offset, PartitionIndex, TopicId};
use corelog_broker::{Broker, OffsetQuery, PartitionKey};
use corelog_cluster::{MetadataImage, SCHEMAS_TOPIC};
use corelog_record::{BatchHeader, RecordIter, iter_batches, records_section};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::error::{RefusalCode, RegistryError, Result};
use crate::state::RegistryState;

/// How long core 0 may take for a call. A hung leader is replaced within this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request waits for a round, which may have to load the whole topic.
const ROUND_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long after the first failed round requests still wait for a new leader.
const ELECTION_WAIT_MAX: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The age up to which requests check ACLs against the same image. So core 0 gets ten calls per
/// second, however many ids are looked up.
const IMAGE_AGE_MAX: Duration = Duration::from_millis(100);
/// The maximum decompressed size of one batch.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The reader of `_schemas`, which owns the state.
#[derive(Default)]
pub(crate) struct TopicFollower {
    pub(crate) core: CoreCallQueue,
    replica: Mutex<StateReplica>,
    image: Mutex<Option<(Instant, Arc<MetadataImage>)>>,
    is_round_wanted: Notify,
    rounds: watch::Sender<Rounds>,
}

/// The state, and the place in the log up to which it was read.
#[derive(Default)]
pub(crate) struct StateReplica {
    pub(crate) state: RegistryState,
    /// The log that the state comes from. `None` while there is no topic.
    pub(crate) log: Option<LogPosition>,
    /// Whether the state has reached the end of its log once.
    pub(crate) is_loaded: bool,
    /// The id above which this node gives new ones. It is drawn when the first is needed.
    pub(crate) skipped_to: OnceLock<i32>,
}

/// A place in one history of `_schemas`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogPosition {
    pub(crate) topic: TopicId,
    /// The generation of the guard for ids. A recovery gives the same offsets other records.
    pub(crate) generation: u32,
    /// The log start when loading began.
    pub(crate) start: Offset,
    /// The first offset that was not applied.
    pub(crate) next: Offset,
}

#[derive(Default)]
struct Rounds {
    begun_count: u64,
    ended_count: u64,
    /// The error of the last round, and since when rounds have failed.
    failure: Option<(RegistryError, Instant)>,
}

/// Whether compaction has removed records from a range that was read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Continuity {
    Complete,
    HasGaps,
}

impl LogPosition {
    pub(crate) fn key(self) -> PartitionKey {
        PartitionKey { topic: self.topic, partition: PartitionIndex(0) }
    }
}

impl TopicFollower {
    /// Runs a round whenever one is wanted.
    pub(crate) async fn run(&self) -> ! {
        loop {
            self.is_round_wanted.notified().await;
            self.rounds.send_modify(|rounds| rounds.begun_count += 1);
            let result = self.run_round().await;

            if result.is_err() && !self.replica().is_loaded {
                // A load that goes on much later could miss tombstones.
                *self.replica() = StateReplica::default();
            }
            self.rounds.send_modify(|rounds| {
                let since = rounds.failure.take().map_or_else(Instant::now, |(_, since)| since);
                rounds.failure = result.err().map(|error| (error, since));
                rounds.ended_count += 1;
            });
        }
    }

    /// Waits until the state has all records that were committed before this call.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        let mut rounds = self.rounds.subscribe();
        let caught_up = async {
            loop {
                let wanted = rounds.borrow().begun_count + 1;
                self.is_round_wanted.notify_one();
                let ended = rounds.wait_for(|rounds| rounds.ended_count >= wanted).await;
                let failure = ended.ok().and_then(|rounds| rounds.failure.clone());

                match failure {
                    None => return Ok(()),
                    Some((error, since)) if since.elapsed() >= ELECTION_WAIT_MAX => {
                        return Err(error);
                    }
                    Some(_) => sleep(RETRY_PAUSE).await,
                }
            }
        };
        timeout(ROUND_WAIT_MAX, caught_up).await.unwrap_or_else(|_| Err(still_loading()))
    }

    /// Runs a query on the current state. Without a leader it runs on what is in memory, but then
    /// a miss proves nothing, and becomes a retriable error.
    pub(crate) async fn read<T>(&self, query: impl Fn(&RegistryState) -> Result<T>) -> Result<T> {
        loop {
            let caught_up = self.catch_up().await;
            match (self.read_memory(&query), caught_up) {
                (Some(Err(error)), Err(failure)) if error.is_miss() => return Err(failure),
                (Some(result), _) => return result,
                (None, Err(failure)) => return Err(failure),
                // The next round has begun to load the topic again.
                (None, Ok(())) => {}
            }
        }
    }

    /// Runs a query on the state as it is. Returns `None` while the topic is being loaded.
    pub(crate) fn read_memory<T>(&self, query: impl FnOnce(&RegistryState) -> T) -> Option<T> {
        let replica = self.replica();
        replica.is_loaded.then(|| query(&replica.state))
    }

    pub(crate) fn replica(&self) -> MutexGuard<'_, StateReplica> {
        self.replica.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a recent image of the metadata.
    pub(crate) async fn image(&self) -> Result<Arc<MetadataImage>> {
        let cached = self.image.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match cached {
            Some((fetched_at, image)) if fetched_at.elapsed() < IMAGE_AGE_MAX => Ok(image),
            _ => self.fetch_image().await,
        }
    }

    /// Returns the image that core 0 has now.
    pub(crate) async fn fetch_image(&self) -> Result<Arc<MetadataImage>> {
        let fetched_at = Instant::now();
        let image = self.call(async |broker| broker.shared_image()).await?;
        *self.image.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((fetched_at, image.clone()));
        Ok(image)
    }

    /// Makes a call of the broker on core 0.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        call: impl AsyncFnOnce(Broker) -> T + Send + 'static,
    ) -> Result<T> {
        self.core.call(CALL_TIMEOUT, call).await.map_err(store_failed)
    }

    async fn run_round(&self) -> Result<()> {
        let mut image = self.fetch_image().await?;
        if image.topic_named(SCHEMAS_TOPIC).is_none() {
            // Another node may just have created the topic.
            if !self.call(async |broker| broker.confirm_metadata().await).await? {
                return Err(store_failed("this node reaches no controller"));
            }
            image = self.fetch_image().await?;
        }
        let Some(topic) = image.topic_named(SCHEMAS_TOPIC).map(|topic| topic.id) else {
            *self.replica() = StateReplica { is_loaded: true, ..StateReplica::default() };
            return Ok(());
        };

        let generation = image.schema_id_guard().generation;
        let key = PartitionKey { topic, partition: PartitionIndex(0) };
        let known = self.replica().log;
        if known.is_some_and(|log| (log.topic, log.generation) == (topic, generation))
            && self.read_to_end(key).await? == Continuity::Complete
        {
            return Ok(());
        }

        // A gap ahead of the reader may have held a tombstone, so only a new load is right.
        loop {
            let start = self.call(async move |broker| {
                broker.offset_at_leader(key, OffsetQuery::Earliest).await
            });
            let start = start.await?.map_err(store_failed)?;
            let log = Some(LogPosition { topic, generation, start, next: start });
            *self.replica() = StateReplica { log, ..StateReplica::default() };
            self.read_to_end(key).await?;

            // Meanwhile compaction may have removed a record in favour of one beyond that end.
            if self.read_to_end(key).await? == Continuity::Complete {
                self.replica().is_loaded = true;
                return Ok(());
            }
        }
    }

    /// Applies the records up to the high watermark. A loaded state stops at the first gap.
    async fn read_to_end(&self, key: PartitionKey) -> Result<Continuity> {
        let end = self.call(async move |broker| broker.confirmed_high_watermark(key).await);
        let end = end.await?.map_err(store_failed)?;
        let mut continuity = Continuity::Complete;

        let mut next = self.replica().next_offset();
        if end < next {
            return Ok(Continuity::HasGaps);
        }
        while next < end {
            let read =
                self.call(async move |broker| broker.read_at_leader(key, next).await).await?;
            let batches = match read {
                Err(corelog_broker::Error::OffsetOutOfRange { .. }) if self.replica().is_loaded => {
                    return Ok(Continuity::HasGaps);
                }
                read => read.map_err(store_failed)?,
            };

            let mut replica = self.replica();
            for batch in iter_batches(&batches) {
                let (header, batch) = batch.map_err(store_failed)?;
                if replica.apply_batch(&header, batch)? == Continuity::HasGaps {
                    continuity = Continuity::HasGaps;
                }
            }

            if replica.next_offset() == next {
                return Err(store_failed(format!("its leader has no records at offset {next}")));
            }
            if continuity == Continuity::HasGaps && replica.is_loaded {
                // Nothing may be decided on this state.
                *replica = StateReplica::default();
                break;
            }
            next = replica.next_offset();
        }

        Ok(continuity)
    }
}

impl StateReplica {
    fn next_offset(&self) -> Offset {
        self.log.map_or(Offset(0), |log| log.next)
    }

    /// Applies those records of a batch that are new.
    fn apply_batch(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<Continuity> {
        let mut next = self.next_offset();
        let mut is_complete = true;

        let records = records_section(batch, DECOMPRESSED_BYTES_MAX).map_err(store_failed)?;
        for record in RecordIter::new(header, &records) {
            let record = record.map_err(store_failed)?;
            if record.offset < next {
                continue;
            }

            is_complete &= record.offset == next;
            next = record.offset.plus(1);
            if !header.attributes.is_control() {
                self.state.apply(record.offset, record.key.unwrap_or_default(), record.value);
            }
        }

        is_complete &= header.next_offset() <= next;
        if let Some(log) = &mut self.log {
            log.next = next.max(header.next_offset());
        }
        Ok(if is_complete { Continuity::Complete } else { Continuity::HasGaps })
    }
}

/// Returns the retriable error for a topic that can't be read or written now.
pub(crate) fn store_failed(cause: impl std::fmt::Display) -> RegistryError {
    RefusalCode::Unavailable.because(format!("the topic {SCHEMAS_TOPIC} is unavailable: {cause}"))
}

pub(crate) fn still_loading() -> RegistryError {
    store_failed("this node is still reading it")
}
