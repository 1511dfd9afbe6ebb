//! Reads the timestamps of records for the metrics collector. It needs them for the lag in time of
//! records that arrived before it began to measure.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use corelog_base::{Offset, TimestampMs};
use corelog_broker::PartitionKey;
use corelog_record::iter_batches;

use super::service::StatusService;

/// The largest timestamp of the first batch from an offset on, by partition and offset.
pub type BatchTimestamps = BTreeMap<(PartitionKey, Offset), TimestampMs>;

/// The state of the reads of timestamps, which run one after the other.
#[derive(Default)]
pub(super) struct TimestampReads(Mutex<ReadProgress>);

#[derive(Default)]
struct ReadProgress {
    is_running: bool,
    /// The results that the collector has not taken yet.
    finished: BatchTimestamps,
}

impl TimestampReads {
    fn lock(&self) -> MutexGuard<'_, ReadProgress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StatusService {
    /// Starts to read the timestamps at the offsets that `choose` returns, unless earlier reads are
    /// still running. A read that fails has no result. Call this on the housekeeping thread.
    pub fn start_timestamp_reads(&self, choose: impl FnOnce() -> Vec<(PartitionKey, Offset)>) {
        let mut progress = self.0.timestamp_reads.lock();
        let offsets = if progress.is_running { Vec::new() } else { choose() };
        if offsets.is_empty() {
            return;
        }

        progress.is_running = true;
        let service = self.clone();
        tokio::spawn(async move {
            let reads = &service.0.timestamp_reads;
            for (key, offset) in offsets {
                let timestamp = service.read_timestamp(key, offset).await;
                reads.lock().finished.extend(timestamp.map(|time| ((key, offset), time)));
            }
            reads.lock().is_running = false;
        });
    }

    /// Takes the timestamps that have been read since the last call.
    pub fn take_timestamps(&self) -> BatchTimestamps {
        std::mem::take(&mut self.0.timestamp_reads.lock().finished)
    }

    /// Reads the largest timestamp of the first batch of records from `offset` on. That needs no
    /// decompression.
    async fn read_timestamp(&self, key: PartitionKey, offset: Offset) -> Option<TimestampMs> {
        let read = self.call_core(async move |broker| broker.read_at_leader(key, offset).await);
        let batches = read.await.ok()?.ok()?;
        let mut headers = iter_batches(&batches).map_while(Result::ok).map(|(header, _)| header);
        Some(headers.find(|header| !header.attributes.is_control())?.max_timestamp)
    }
}
