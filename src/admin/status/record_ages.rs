//! Corrects a group's lag in time after a node has stopped or started.
//!
//! A coordinator measures when records arrive, and keeps that in memory. For records that are older
//! than its measurements, it reports the age of the measurements. The timestamps of such records
//! are read here. Other timestamps are not used, because a producer may set them to anything.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::{Offset, TimestampMs};
use corelog_broker::PartitionKey;
use corelog_metrics::ClusterOverview;
use corelog_record::iter_batches;
use tokio::time::{Instant, timeout_at};

use super::breakdown::ConsumerLag;
use super::service::StatusService;

/// How long after a node's start or loss a coordinator may begin to measure.
const TAKEOVER_SECONDS_MAX: u64 = 60;
/// How far a lag and a node's uptime may be apart because they were sampled at different times.
const SAMPLING_SECONDS_MAX: u64 = 5;
/// The maximum number of reads per request. The page's next request continues with the rest.
const READS_MAX: usize = 32;
/// The time for the reads of one request.
const READ_TIME_MAX: Duration = Duration::from_secs(1);
/// The maximum number of cached timestamps. A full cache is cleared.
const CACHED_MAX: usize = 10_000;

/// The timestamps that were read, so that a group that stands still causes no further reads.
#[derive(Default)]
pub(super) struct TimestampCache(Mutex<BTreeMap<(PartitionKey, Offset), TimestampMs>>);

impl TimestampCache {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(PartitionKey, Offset), TimestampMs>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a lag in time reaches back to when a node started or was lost. It is then only a
/// lower bound.
pub(super) fn is_age_partial(status: &ClusterOverview, lag: ConsumerLag) -> bool {
    let (Some(1..), Some(lag_seconds @ 1..)) = (lag.lag_records, lag.lag_seconds) else {
        return false;
    };

    let mut ages = status.nodes.iter().filter_map(|node| {
        if node.is_reachable {
            node.up_seconds
        } else {
            u64::try_from((status.now_ms - node.since_ms?) / 1000).ok()
        }
    });

    ages.any(|age| {
        let latest = age.saturating_sub(TAKEOVER_SECONDS_MAX);
        (latest..=age.saturating_add(SAMPLING_SECONDS_MAX)).contains(&lag_seconds)
    })
}

impl StatusService {
    /// Returns the timestamp of the batch at each offset, or `None` where it has not been read yet.
    pub(super) async fn batch_timestamps(
        &self,
        offsets: &[(PartitionKey, Offset)],
    ) -> Vec<Option<TimestampMs>> {
        let cache = &self.0.timestamps;
        if let Ok(_permit) = self.0.browse_permits.try_acquire() {
            let deadline = Instant::now() + READ_TIME_MAX;
            let unread = offsets.iter().filter(|offset| !cache.lock().contains_key(offset));
            for (key, offset) in Vec::from_iter(unread.take(READS_MAX).copied()) {
                let Ok(read) = timeout_at(deadline, self.read_timestamp(key, offset)).await else {
                    break;
                };

                let mut cached = cache.lock();
                if cached.len() >= CACHED_MAX {
                    cached.clear();
                }
                cached.extend(read.map(|timestamp| ((key, offset), timestamp)));
            }
        }

        let cached = cache.lock();
        offsets.iter().map(|offset| cached.get(offset).copied()).collect()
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
