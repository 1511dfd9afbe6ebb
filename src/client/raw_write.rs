//! Writes for a caller that counts sequences and offsets itself. No write is repeated here.

use bytes::Bytes;
use corelog_base::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use corelog_record::ProducerState;
use corelog_wire::kafka::{
    InitProducerIdRequest, InitProducerIdResponse, PartitionProduceData, ProduceRequest,
    ProduceResponse, TopicProduceData,
};
use tokio::time::sleep_until;

use crate::backoff::Backoff;
use crate::error::check;
use crate::lane::message;
use crate::offsets::milliseconds;
use crate::routed::{LeaderCall, leader};
use crate::transactions::AbortMarker;
use crate::{Broker, Client, Connection, Error, Kind, PartitionProducer, TopicPartition};

impl Client {
    /// A new idempotent producer at sequence 0, from any broker.
    ///
    /// # Errors
    /// If the cluster cannot be asked, or refuses.
    pub async fn init_producer(&self) -> Result<ProducerState, Error> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        let mut backoff = Backoff::new(self);
        loop {
            let asked = self.call_any(&request).await;
            match asked.and_then(|reply| producer_of(&reply.read()?)) {
                Ok(producer) => return Ok(producer),
                Err(error) => self.recover(&mut backoff, error).await?,
            }
        }
    }

    /// A partition's leader by [`Client::known`].
    ///
    /// # Errors
    /// The topic's error, or that the partition is unknown or offline.
    pub fn known_leader(&self, partition: &TopicPartition) -> Result<Broker, Error> {
        let known = self.known();
        let node = leader(&known, partition)?;
        let gone = || Error::new(Kind::Connect, format!("broker {node} is not known"));
        known.brokers.get(&node).cloned().ok_or_else(gone)
    }
}

impl Connection {
    /// Waits while the broker throttles this connection, so that the next request leaves at once.
    pub async fn unthrottled(&self) {
        while let Some(end) = self.throttled_until() {
            sleep_until(end).await;
        }
    }

    /// Writes one batch with `acks=all`, and returns its base offset.
    ///
    /// # Errors
    /// Those of [`Connection::call`], or the partition's. The batch may still be committed.
    pub async fn produce_raw(
        &self,
        partition: &TopicPartition,
        batch: Bytes,
    ) -> Result<Offset, Error> {
        let data = PartitionProduceData {
            index: partition.partition.0,
            records: batch.into(),
        };
        let topic = TopicProduceData {
            name: &partition.topic,
            partition_data: vec![data].into(),
            ..Default::default()
        };
        let wait = self.request_timeout();
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: milliseconds(wait),
            topic_data: vec![topic].into(),
        };
        // These versions take zstd, and topics by name.
        let reply = self.call(7..=12, &request, wait).await?;
        let response: ProduceResponse<'_> = reply.read()?;
        let topic = response.responses.first();
        let result = topic.and_then(|topic| topic.partition_responses.first());
        let result = result.ok_or_else(|| unanswered(partition))?;
        check(result.error_code, message(&result).as_deref(), || {
            format!("write to {partition}")
        })?;
        Ok(Offset(result.base_offset))
    }

    /// Writes `count` abort markers, each of which takes an offset. Kafka gives one outcome per producer, so only the
    /// high watermark proves that all are committed.
    ///
    /// # Errors
    /// Those of [`Connection::call`], or the partition's. Any number of the markers may still be committed.
    pub async fn write_abort_markers(
        &self,
        partition: &TopicPartition,
        producer: ProducerState,
        count: u32,
    ) -> Result<(), Error> {
        let producer = PartitionProducer {
            producer: producer.id,
            epoch: producer.epoch.0,
            coordinator_epoch: 0,
            last_timestamp: TimestampMs::NONE,
            open_from: None,
        };
        let items: Vec<_> = (0..count).map(|_| (partition.clone(), producer)).collect();
        let outcomes = AbortMarker.ask(self, &items).await?;
        outcomes.into_iter().try_for_each(|(_, outcome)| outcome)
    }
}

pub(crate) fn unanswered(partition: &TopicPartition) -> Error {
    Error::new(
        Kind::Protocol,
        format!("the broker says nothing of {partition}"),
    )
}

fn producer_of(response: &InitProducerIdResponse) -> Result<ProducerState, Error> {
    check(response.error_code, None, || {
        "get a producer id".to_string()
    })?;
    Ok(ProducerState {
        id: ProducerId(response.producer_id),
        epoch: ProducerEpoch(response.producer_epoch),
        base_sequence: 0,
    })
}
