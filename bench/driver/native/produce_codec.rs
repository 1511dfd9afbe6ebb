//! The Produce requests of one native connection. Each carries one batch, and the partitions take
//! turns.

use std::collections::VecDeque;

use bytes::Bytes;
use corelog_base::{Monotonic, PartitionIndex, crc32c};
use corelog_connect::Security;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::{Api, HEADER_BYTES, Message, NativeHeader, encode, v1, v2};

use super::connection::{open_connection, response_meta};
use super::discovery::LeaderCore;
use crate::connection::login::LoginSession;
use crate::connection::socket::{FramedSocket, NATIVE_LIMITS};
use crate::payload::BatchTemplate;
use crate::protocol::ProduceOutcome;
use crate::{Acks, Error, ErrorKind};

const PRODUCE_TIMEOUT_MS: u32 = 30_000;
/// The bytes of a frame's header that hold the correlation id.
const CORRELATION_ID_RANGE: std::ops::Range<usize> = 8..16;
/// The bytes of a frame's header that hold the checksum.
const CHECKSUM_RANGE: std::ops::Range<usize> = 28..32;

/// Encodes the native Produce requests of one connection, and decodes their responses.
#[derive(Debug)]
pub(crate) struct NativeProduceCodec {
    leader: LeaderCore,
    acks: Acks,
    template: BatchTemplate,
    /// A pre-encoded request head per partition. Empty with compression, where the batch's length
    /// varies.
    heads: Vec<RequestHead>,
    /// The index into the leader's partitions for the next request.
    next_partition: usize,
    /// The correlation id of the latest request.
    correlation_id: u64,
    /// The correlation ids of the requests that await a response, oldest first.
    in_flight: VecDeque<u64>,
}

/// The bytes of an encoded Produce request that precede its batch.
#[derive(Debug)]
struct RequestHead {
    bytes: Vec<u8>,
    /// The length of the prefix that the checksum covers: header and archive, without padding.
    checksummed_bytes: usize,
}

impl RequestHead {
    /// Copies the first part of an encoded request.
    fn from_encoded(bytes: &[u8]) -> Result<Self, Error> {
        let header = NativeHeader::parse(bytes, NATIVE_LIMITS)?;
        Ok(Self {
            bytes: bytes.to_vec(),
            checksummed_bytes: HEADER_BYTES + header.meta_bytes as usize,
        })
    }

    /// Overwrites the correlation id, updates the checksum, and returns the bytes to send.
    fn set_correlation_id(&mut self, correlation_id: u64) -> &[u8] {
        self.bytes[CORRELATION_ID_RANGE].copy_from_slice(&correlation_id.to_le_bytes());
        // The checksum is computed with its own field set to zero.
        self.bytes[CHECKSUM_RANGE].fill(0);
        let checksum = crc32c(&self.bytes[..self.checksummed_bytes]);
        self.bytes[CHECKSUM_RANGE].copy_from_slice(&checksum.to_le_bytes());
        &self.bytes
    }
}

impl NativeProduceCodec {
    pub(crate) fn new(leader: LeaderCore, acks: Acks, template: BatchTemplate) -> Self {
        Self {
            leader,
            acks,
            template,
            heads: Vec::new(),
            next_partition: 0,
            correlation_id: 0,
            in_flight: VecDeque::new(),
        }
    }

    /// Connects to the leader. Pre-encodes the requests if the batch has a fixed length.
    pub(crate) fn connect(
        &mut self,
        security: &Security,
    ) -> Result<(FramedSocket, LoginSession), Error> {
        let (socket, session) = open_connection(&self.leader.address, security)?;

        if let Some(bytes) = self.template.fixed_bytes() {
            let batch = Bytes::from(vec![0; bytes]);
            let heads = self.leader.partitions.iter().map(|span| {
                let parts = self.encode(span.index, 0, batch.clone())?;
                let first = parts.first().map(|part| part.as_ref());
                RequestHead::from_encoded(first.unwrap_or_default())
            });
            self.heads = heads.collect::<Result<_, Error>>()?;
        }

        Ok((socket, session))
    }

    /// Encodes a Produce request for `batch`, and returns the parts of its frame.
    fn encode(
        &self,
        partition: PartitionIndex,
        correlation_id: u64,
        batch: Bytes,
    ) -> Result<Vec<Bytes>, Error> {
        let bytes = u32::try_from(batch.len());
        let part = v1::ProducePart {
            topic: self.leader.topic.0,
            partition: partition.0,
            position: 0,
            bytes: bytes.map_err(|_| Error::usage("a batch has at most 64 MiB"))?,
        };
        let request = v2::ProduceRequest {
            acks: self.acks.wire_value(),
            timeout_ms: PRODUCE_TIMEOUT_MS,
            parts: vec![part],
        };

        Ok(encode(correlation_id, 0, &request, vec![batch])?)
    }

    /// Queues a Produce request for the next partition, with the `intended` start time in its
    /// batch.
    pub(crate) fn send(
        &mut self,
        socket: &mut FramedSocket,
        intended: Monotonic,
    ) -> Result<(), Error> {
        self.correlation_id += 1;
        let correlation_id = self.correlation_id;
        let index = self.next_partition;
        self.next_partition = (index + 1) % self.leader.partitions.len();
        self.in_flight.push_back(correlation_id);

        if let Some(head) = self.heads.get_mut(index) {
            let batch = self.template.stamp(intended);
            return socket.send([head.set_correlation_id(correlation_id), batch, &[]]);
        }

        // A compressed batch varies in length, so the whole request is encoded each time.
        let batch = Bytes::copy_from_slice(self.template.stamp(intended));
        let partition = self.leader.partitions[index].index;
        for part in self.encode(partition, correlation_id, batch)? {
            socket.send([&part, &[], &[]])?;
        }
        Ok(())
    }

    /// Decodes a Produce response, which may arrive out of order. Returns the index of its request
    /// among those in flight, oldest first, and the outcome.
    pub(crate) fn decode_response(
        &mut self,
        frame: &[u8],
    ) -> Result<(usize, ProduceOutcome), Error> {
        let header = NativeHeader::parse(frame, NATIVE_LIMITS)?;
        let index = self.in_flight.iter().position(|id| *id == header.correlation);
        let Some(index) = index.filter(|_| header.is_response() && !header.has_more()) else {
            let message = "a Produce response matches no request";
            return Err(Error::new(ErrorKind::Protocol, message));
        };
        self.in_flight.remove(index);

        let meta = response_meta(frame, Api::Produce, v2::ProduceResponse::VERSION)?;
        let response = meta.read::<v2::ProduceResponse>()?;
        let error = response.parts.first().map(|part| part.error.to_native());

        match error.map(ErrorCode) {
            Some(ErrorCode::NONE) => Ok((index, ProduceOutcome::Acknowledged)),
            Some(code) => Ok((index, ProduceOutcome::Refused(code.to_string()))),
            None => Err(Error::new(
                ErrorKind::Protocol,
                "a Produce response has no result for its partition",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Overwriting the correlation id gives the same bytes as encoding the request with that id.
    #[test]
    fn heads_are_as_if_encoded() {
        let request = |correlation_id| {
            let part = v1::ProducePart { topic: [3; 16], partition: 2, position: 0, bytes: 5 };
            let request =
                v2::ProduceRequest { acks: -1, timeout_ms: PRODUCE_TIMEOUT_MS, parts: vec![part] };
            encode(correlation_id, 0, &request, vec![Bytes::from_static(b"batch")]).unwrap()
        };

        let mut head = RequestHead::from_encoded(&request(0)[0]).unwrap();
        for correlation_id in [1, 77, u64::MAX] {
            assert_eq!(head.set_correlation_id(correlation_id), &request(correlation_id)[0][..]);
        }
    }
}
