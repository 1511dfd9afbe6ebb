//! Builds Produce requests.

use bytes::Bytes;
use corelog_base::TopicId;
use corelog_wire::native::{encode, transactions, v1, v2};

use super::accumulator::ProducerPartition;
use super::builder::ProducerOptions;

/// The maximum number of batches per request, so that their descriptions and their results each fit
/// a frame.
const PARTS_MAX: usize = 10_000;

/// The batches of one Produce request to one core, at most one per partition.
#[derive(Default)]
pub(super) struct ProduceRequestBuilder {
    /// The partition of each batch, in the same order.
    pub partitions: Vec<ProducerPartition>,
    batches: Vec<Bytes>,
    payload_bytes: usize,
}

impl ProduceRequestBuilder {
    pub(super) fn add(&mut self, key: ProducerPartition, batch: Bytes) {
        self.partitions.push(key);
        self.payload_bytes += batch.len();
        self.batches.push(batch);
    }

    /// Returns whether `batch` can be added within the limits. The first batch always can.
    pub(super) fn fits(&self, batch: &Bytes, bytes_max: usize) -> bool {
        self.is_empty()
            || (self.partitions.len() < PARTS_MAX && self.payload_bytes + batch.len() <= bytes_max)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Encodes the request as a frame, with the batches as its payload.
    ///
    /// # Errors
    /// `Length` if the request does not fit a frame.
    pub(super) fn encode(
        self,
        correlation: u64,
        options: &ProducerOptions,
        timeout_ms: u32,
        topic_id: impl Fn(ProducerPartition) -> TopicId,
    ) -> Result<Vec<Bytes>, corelog_wire::Error> {
        let mut position = 0;
        let parts = self.partitions.iter().zip(&self.batches).map(|(key, batch)| {
            let bytes = u32::try_from(batch.len()).unwrap_or(u32::MAX);
            let part = v1::ProducePart {
                topic: topic_id(*key).0,
                partition: key.partition.0,
                position,
                bytes,
            };
            position = position.saturating_add(bytes);
            part
        });

        let parts = parts.collect();
        let acks = options.acks.wire_value();
        match options.transactional_id.clone() {
            Some(transactional_id) => {
                let request =
                    transactions::ProduceRequest { transactional_id, acks, timeout_ms, parts };
                encode(correlation, 0, &request, self.batches)
            }
            None => {
                let request = v2::ProduceRequest { acks, timeout_ms, parts };
                encode(correlation, 0, &request, self.batches)
            }
        }
    }
}
