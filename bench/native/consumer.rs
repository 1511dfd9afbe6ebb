//! Consuming by the native client library, which follows a partition to its new leader.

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

pub(crate) struct Consumer {
    consumer: corelog_native::Consumer,
    /// It runs on the thread that waits, and only then.
    runtime: Runtime,
    /// Where each partition ended at the start, if only its history is read.
    ends: Option<BTreeMap<PartitionIndex, Offset>>,
    /// The last records, when they were waited for, and when they had come.
    records: Vec<corelog_native::Consumed>,
    asked: Monotonic,
    came: Monotonic,
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").finish_non_exhaustive()
    }
}

impl Consumer {
    pub(super) fn new(target: &Target, spans: &[Span], history: bool) -> Result<Self, Error> {
        let runtime = runtime()?;
        let start = |span: &Span| (span.index, if history { span.first } else { span.end });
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
            ends: history.then(|| spans.iter().map(|span| (span.index, span.end)).collect()),
            records: Vec::new(),
            asked: now,
            came: now,
        })
    }

    pub(crate) fn is_done(&self) -> bool {
        let is_read =
            |(index, end): (&PartitionIndex, &Offset)| self.consumer.position(*index) >= Some(*end);
        let ends = self.ends.as_ref();
        ends.is_some_and(|ends| ends.iter().all(is_read))
    }

    /// Waits for a batch, or until the wait has taken long enough.
    pub(crate) fn wait(&mut self) -> Result<(), Error> {
        self.asked = clock::now();
        let next = async { timeout(WAIT, self.consumer.next_batch()).await };
        self.records = match self.runtime.block_on(next) {
            Ok(Ok(records)) => records,
            Ok(Err(error)) if !error.is_retriable() => return Err(error.into()),
            // The library tries again. Records that never come make the run invalid.
            Ok(Err(_)) | Err(_) => Vec::new(),
        };
        self.came = clock::now();
        Ok(())
    }

    /// Counts what the last `wait` brought.
    pub(crate) fn count(&mut self, consumed: &mut Consumed) {
        let mut records = 0;
        let mut bytes = 0;
        for record in self.records.drain(..) {
            match &self.ends {
                Some(ends) if ends.get(&record.partition) <= Some(&record.offset) => continue,
                Some(_) => {}
                // The library gathers the records of several requests into one batch, so any record may have a stamp.
                None => consumed.batch(record.value.as_deref().and_then(Stamp::of), self.came),
            }
            let parts = record.key.iter().chain(&record.value);
            records += 1;
            bytes += parts.map(Bytes::len).sum::<usize>() as u64;
        }
        if records > 0 {
            consumed.arrived(records, bytes, self.asked, self.came);
        }
    }
}
