//! Takes this core's samples for metrics.

use bytes::Bytes;

use crate::Broker;
use crate::api::PartitionKey;
use crate::core::sampling;
use crate::sample::{CoreSample, GroupsSample};

impl Broker {
    /// Returns this core's state, and its counts since the last call. Sends no request, and yields
    /// to other tasks between slices.
    pub async fn sample(&self) -> CoreSample {
        sampling::sample_core(&self.0).await
    }

    /// Returns the offsets of the consumer and share groups that this core coordinates, for lag
    /// metrics. May wait a few seconds for other nodes.
    pub async fn sample_groups(&self) -> GroupsSample {
        sampling::sample_groups(&self.0).await
    }

    /// Counts `batches` as delivered to a client. The listener must report this, because it may
    /// read a partition several times for one response.
    pub fn count_delivered(&self, key: PartitionKey, batches: &[Bytes]) {
        if !batches.is_empty() {
            let bytes = batches.iter().map(|batch| batch.len() as u64).sum();
            let shard = &self.0.shard;
            shard.with(|shard| shard.meter_mut().record_delivery(key, bytes));
        }
    }
}
