//! Produces through the client library for Kafka's protocol.

use corelog_base::PartitionIndex;
use corelog_client::{Acks, Client, NewRecord, Options, ProducerOptions};

use super::CLIENT_ID;
use crate::payload::Records;
use crate::protocol::{Answer, BUFFERED_BYTES_MAX};
use crate::{Error, Settings};

/// A corelog-client producer that is bound to the benchmark's topic.
#[derive(Debug)]
pub(crate) struct Producer/*>KafkaLibraryProducer*/ {
    producer: corelog_client::Producer,
    topic: String,
}

impl Producer {
    /// Connects to the cluster. The producer is idempotent with `acks=all`.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub(crate) async fn connect(settings: &Settings) -> Result<Self, Error> {
        let target = &settings.target;
        let load = &settings.load;
        let options = Options {
            client_id: CLIENT_ID.to_owned(),
            request_timeout: target.request_timeout,
            ..Options::default()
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
    pub(crate) async fn write/*>produce*/(&self, partition: PartitionIndex, records: &Records) -> Answer {
        match self.deliver(partition, records).await {
            Ok(()) => Answer::Acknowledged,
            Err(error) => Answer::Refused(match error.code() {
                Some(code) => code.to_string(),
                None => format!("{:?}", error.kind),
            }),
        }
    }

    /// Queues all `records`, and then waits for their acknowledgements. Returns the first error.
    async fn deliver(
        &self,
        partition: PartitionIndex,
        records: &Records,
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
