//! What this core has measured.

use bytes::Bytes;

use crate::Broker;
use crate::api::PartitionKey;
use crate::core::sampling;
use crate::sample::{CoreSample, GroupsSample};

impl Broker {
    /// What this core has counted since the last call, and its state. It asks nobody, and lets other tasks run meanwhile.
    pub async fn sample(&self) -> CoreSample {
        sampling::core(&self.0).await
    }

    /// How far the groups that are coordinated on this core have read. It may wait a few seconds for other nodes.
    pub async fn sample_groups(&self) -> GroupsSample {
        sampling::groups(&self.0).await
    }

    /// A client gets these batches. Only a listener knows that, because it may read a partition several times for one
    /// response.
    pub fn count_delivered(&self, key: PartitionKey, batches: &[Bytes]) {
        if !batches.is_empty() {
            let bytes = batches.iter().map(|batch| batch.len() as u64).sum();
            let shard = &self.0.shard;
            shard.with(|shard| shard.meter_mut().delivered(key, bytes));
        }
    }
}
