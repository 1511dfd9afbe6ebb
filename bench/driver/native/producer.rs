//! Produces through the native client library, which follows a partition to its new leader.

use std::fmt;

use corelog_base::PartitionIndex;
use corelog_native::{Acks, ErrorCode, Record};

use super::connection::connect_client;
use crate::payload::RequestRecords;
use crate::protocol::{BUFFERED_BYTES_MAX, ProduceOutcome};
use crate::{Error, RunSettings};

/// A corelog-native producer that is bound to the benchmark's topic.
pub(crate) struct NativeLibraryProducer(corelog_native::Producer);

impl fmt::Debug for NativeLibraryProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Producer").finish_non_exhaustive()
    }
}

impl NativeLibraryProducer {
    /// Connects to the cluster. The producer is idempotent with `acks=all`.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub(crate) async fn connect(settings: &RunSettings) -> Result<Self, Error> {
        let target = &settings.target;
        let load = &settings.load;
        let acks = match load.acks {
            crate::Acks::None | crate::Acks::Leader => Acks::Committed,
            crate::Acks::All => Acks::All,
        };

        let client = connect_client(target, Some(target.request_timeout)).await?;
        let builder = client
            .producer(&target.topic)
            .acks(acks)
            .idempotent(acks == Acks::All)
            .compression(load.compression)
            .buffer_bytes(BUFFERED_BYTES_MAX);
        Ok(Self(builder.build().await?))
    }

    /// Sends `records` to `partition`, and returns whether they were acknowledged or why not.
    pub(crate) async fn produce(
        &self,
        partition: PartitionIndex,
        records: &RequestRecords,
    ) -> ProduceOutcome {
        match self.deliver(partition, records).await {
            Ok(()) => ProduceOutcome::Acknowledged,
            Err(error) => ProduceOutcome::Refused(match error.code() {
                Some(code) => ErrorCode(code).to_string(),
                None => format!("{:?}", error.kind),
            }),
        }
    }

    /// Queues all `records`, and then waits for their acknowledgements. Returns the first error.
    async fn deliver(
        &self,
        partition: PartitionIndex,
        records: &RequestRecords,
    ) -> Result<(), corelog_native::Error> {
        let mut acks = Vec::new();
        for value in records.values() {
            let mut record = Record::new(value).partition(partition);
            record.key = records.key();
            acks.push(self.0.send(record).await?);
        }

        for ack in acks {
            ack.await?;
        }
        Ok(())
    }
}
