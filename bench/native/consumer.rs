//! Consumes through the native client library, which follows a partition to its new leader.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use corelog_base::{Monotonic, Offset, PartitionIndex};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::greeting::{connect, runtime};
use super::reader::WAIT;
use crate::payload::Stamp;
use crate::settings::Target;
use crate::spread::Span;
use crate::tally::Consumed;
use crate::{Error, clock};

/// A blocking wrapper around the native client library's consumer.
pub(crate) struct Consumer/*>NativeLibraryConsumer*/ {
    consumer: corelog_native::Consumer,
    /// The library's runtime. It runs only during [`Self::wait`], on the calling thread.
    runtime: Runtime,
    /// The end offset of each partition when the run started, or `None` if the consumer follows new
    /// records.
    ends/*>end_offsets*/: Option<BTreeMap<PartitionIndex, Offset>>,
    /// The records of the latest poll, until they have been counted.
    records: Vec<corelog_native::Consumed>,
    /// When the latest poll began.
    asked/*>polled_at*/: Monotonic,
    /// When the latest poll returned.
    came/*>received_at*/: Monotonic,
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").finish_non_exhaustive()
    }
}

impl Consumer {
    /// Connects a consumer of the partitions in `spans`. Reading starts at the earliest offsets
    /// with `reads_history`, otherwise at the latest.
    pub(super) fn new(target: &Target, spans: &[Span], reads_history: bool) -> Result<Self, Error> {
        let runtime = runtime()?;
        let start = |span: &Span| (span.index, if reads_history { span.first } else { span.end });
        let consumer = runtime.block_on(async {
            let client = connect(target, Some(target.request_timeout)).await?;
            let builder = client
                .consumer(&target.topic)
                .partitions(spans.iter().map(|span| span.index))
                .positions(spans.iter().map(start).collect());
            Ok::<_, Error>(builder.build().await?)
        })?;
        let now = clock::now();
        Ok(Self {
            consumer,
            runtime,
            ends: reads_history.then(|| spans.iter().map(|span| (span.index, span.end)).collect()),
            records: Vec::new(),
            asked: now,
            came: now,
        })
    }

    /// Returns whether all history has been read. Always false for a consumer that follows new
    /// records.
    pub(crate) fn is_done(&self) -> bool {
        let is_read =
            |(index, end): (&PartitionIndex, &Offset)| self.consumer.position(*index) >= Some(*end);
        let ends = self.ends.as_ref();
        ends.is_some_and(|ends| ends.iter().all(is_read))
    }

    /// Waits for the next batch, for at most [`WAIT`].
    pub(crate) fn wait/*>poll*/(&mut self) -> Result<(), Error> {
        self.asked = clock::now();
        let next = async { timeout(WAIT, self.consumer.next_batch()).await };
        self.records = match self.runtime.block_on(next) {
            Ok(Ok(records)) => records,
            Ok(Err(error)) if !error.is_retriable() => return Err(error.into()),
            // The library retries. Records that never arrive make the run invalid.
            Ok(Err(_)) | Err(_) => Vec::new(),
        };
        self.came = clock::now();
        Ok(())
    }

    /// Adds the records that the last [`Self::wait`] received to `stats`.
    pub(crate) fn count/*>count_received*/(&mut self, stats: &mut Consumed) {
        let mut records = 0;
        let mut bytes = 0;
        for record in self.records.drain(..) {
            match &self.ends {
                // A record that was written after the run started is not part of the history.
                Some(ends) if ends.get(&record.partition) <= Some(&record.offset) => continue,
                Some(_) => {}
                // The library gathers the records of several requests into one batch, so any record may have a stamp.
                None => stats.batch(record.value.as_deref().and_then(Stamp::of), self.came),
            }
            let parts = record.key.iter().chain(&record.value);
            records += 1;
            bytes += parts.map(Bytes::len).sum::<usize>() as u64;
        }
        if records > 0 {
            stats.arrived(records, bytes, self.asked, self.came);
        }
    }
}
