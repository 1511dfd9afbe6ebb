//! The builder of a transactional producer.

use std::time::Duration;

use super::producer::TransactionalProducer;
use super::session::TransactionSession;
use crate::{Client, Error, Kind, ProducerBuilder};

/// The maximum length of a transactional id. It is the longest string of Kafka's protocol, whose
/// tools show the id.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// The settings of a [`TransactionalProducer`]; see [`ProducerBuilder::transactional`].
#[derive(Clone)]
pub struct TransactionalBuilder {
    client: Client,
    producer: ProducerBuilder,
    transactional_id: String,
    timeout: Duration,
}

impl TransactionalBuilder {
    pub(in super::super) fn new(client: Client, producer: ProducerBuilder, id: String) -> Self {
        Self { client, producer, transactional_id: id, timeout: Duration::from_secs(60) }
    }

    /// Sets how long after its first write the coordinator aborts a transaction; 60 s by default.
    /// Must not be above the broker's `transaction.max.timeout.ms`. After a crash, readers of
    /// committed records may wait this long.
    pub fn timeout(mut self, time: Duration) -> Self {
        self.timeout = time;
        self
    }

    /// Finds the topic, and takes the transactional id. That fences each earlier producer with this
    /// id, and aborts its open transaction.
    ///
    /// # Cancel safety
    /// Safe, but the earlier producer may have been fenced.
    ///
    /// # Errors
    /// As [`ProducerBuilder::build`], or a forbidden id.
    pub async fn build(self) -> Result<TransactionalProducer, Error> {
        if !(1..=ID_BYTES_MAX).contains(&self.transactional_id.len()) {
            let context = format!("a transactional id has 1 to {ID_BYTES_MAX} bytes");
            return Err(Error::new(Kind::Invalid, context));
        }
        let Ok(timeout_ms @ 1..) = i32::try_from(self.timeout.as_millis()) else {
            let context = "a transaction's timeout is from 1 ms up to transaction.max.timeout.ms";
            return Err(Error::new(Kind::Invalid, context));
        };

        // Build the producer first, so that a wrong setting or topic fences no other producer.
        let producer = self.producer.build().await?;
        let session = TransactionSession::start(
            self.client,
            self.transactional_id,
            timeout_ms.unsigned_abs(),
        )
        .await?;
        Ok(TransactionalProducer::new(producer, session))
    }
}
