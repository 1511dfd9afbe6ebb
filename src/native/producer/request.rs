//! Produce requests.

use bytes::Bytes;
use corelog_base::TopicId;
use corelog_wire::native::{Api, encode, transactions, v1, v2};

use super::builder::Options;
use super::open::Place;
use crate::Error;
use crate::connection::Connection;

/// The descriptions of so many parts, and their answers, fit a frame.
const PARTS_MAX: usize = 10_000;

/// One request: a batch of each of some partitions of one core.
#[derive(Default)]
pub(super) struct Parts {
    pub places: Vec<Place>,
    batches: Vec<Bytes>,
    bytes: usize,
}

/// The version that this producer speaks to a leader. Version 3 is for transactions only.
pub(super) fn version(leader: &Connection, options: &Options) -> Result<u16, Error> {
    match (
        leader.hello().version(Api::Produce)?,
        &options.transactional_id,
    ) {
        (version, None) => Ok(version.min(2)),
        (3.., Some(_)) => Ok(3),
        (_, Some(_)) => Err(leader.hello().lacks("transactions")),
    }
}

impl Parts {
    pub(super) fn add(&mut self, place: Place, batch: Bytes) {
        self.places.push(place);
        self.bytes += batch.len();
        self.batches.push(batch);
    }

    pub(super) fn has_room(&self, batch: &Bytes, bytes_max: usize) -> bool {
        self.is_empty() || (self.places.len() < PARTS_MAX && self.bytes + batch.len() <= bytes_max)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// # Errors
    /// `Length` if it does not fit a frame.
    pub(super) fn encode(
        self,
        correlation: u64,
        version: u16,
        options: &Options,
        timeout_ms: u32,
        topic: impl Fn(Place) -> TopicId,
    ) -> Result<Vec<Bytes>, corelog_wire::Error> {
        let mut position = 0;
        let parts = self.places.iter().zip(&self.batches);
        let parts = parts.map(|(place, batch)| {
            let bytes = u32::try_from(batch.len()).unwrap_or(u32::MAX);
            let part = v1::ProducePart {
                topic: topic(*place).0,
                partition: place.partition.0,
                position,
                bytes,
            };
            position = position.saturating_add(bytes);
            part
        });
        let request = v1::ProduceRequest {
            acks: options.acks.number(),
            timeout_ms,
            parts: parts.collect(),
        };
        match (&options.transactional_id, version) {
            (Some(id), _) => {
                let request = transactions::ProduceRequest {
                    transactional_id: id.clone(),
                    acks: request.acks,
                    timeout_ms,
                    parts: request.parts,
                };
                encode(correlation, 0, &request, self.batches)
            }
            (None, 1) => encode(correlation, 0, &request, self.batches),
            (None, _) => encode(
                correlation,
                0,
                &v2::ProduceRequest::from(request),
                self.batches,
            ),
        }
    }
}
