//! Produces through the client library for Kafka's protocol.

use corelog_base::PartitionIndex;
use corelog_client::{Acks, Client, ClientOptions, NewRecord, ProducerOptions};

use super::CLIENT_ID;
use crate::payload::RequestRecords;
use crate::protocol::{BUFFERED_BYTES_MAX, ProduceOutcome};
use crate::{Error, RunSettings};

/// A corelog-client producer that is bound to the benchmark's topic.
#[derive(Debug)]
pub(crate) struct KafkaLibraryProducer {
    producer: corelog_client::Producer,
    topic: String,
}

impl KafkaLibraryProducer {
    /// Connects to the cluster. The producer is idempotent with `acks=all`.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub(crate) async fn connect(settings: &RunSettings) -> Result<Self, Error> {
        let target = &settings.target;
        let load = &settings.load;

        let options = ClientOptions {
            client_id: CLIENT_ID.to_owned(),
            request_timeout: target.request_timeout,
            ..ClientOptions::default()
        };
        let client =
            Client::connect_secure(&target.bootstrap, options, target.security.clone()).await?;

        let acks = match load.acks {
            crate::Acks::None => Acks::None,
            crate::Acks::Leader => Acks::Leader,
            crate::Acks::All => Acks::All,
        };
        let options = ProducerOptions {
            acks,
            codec: load.compression,
            idempotent: acks == Acks::All,
            buffered_bytes_max: BUFFERED_BYTES_MAX,
            ..ProducerOptions::default()
        };

        Ok(Self {
            producer: corelog_client::Producer::new(&client, options)?,
            topic: target.topic.clone(),
        })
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
                Some(code) => code.to_string(),
                None => format!("{:?}", error.kind),
            }),
        }
    }

    /// Queues all `records`, and then waits for their acknowledgements. Returns the first error.
    async fn deliver(
        &self,
        partition: PartitionIndex,
        records: &RequestRecords,
    ) -> Result<(), corelog_client::Error> {
        let mut deliveries = Vec::new();
        for value in records.values() {
            let record = NewRecord {
                topic: self.topic.clone(),
                partition: Some(partition),
                key: records.key(),
                value: Some(value),
                ..NewRecord::default()
            };
            deliveries.push(self.producer.send(record).await?);
        }

        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }
}
