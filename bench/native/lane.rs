//! The Produce requests of one native connection. Each carries one batch, and the partitions take
//! turns.

use std::collections::VecDeque;

use bytes::Bytes;
use corelog_base::{Monotonic, PartitionIndex, crc32c};
use corelog_connect::Security;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::{Api, HEADER_BYTES, Header, encode, v1, v2};

use super::greeting::{greet, meta};
use super::layout::Owner;
use crate::login::Session;
use crate::payload::Template;
use crate::protocol::Answer;
use crate::socket::{NATIVE_LIMITS, Socket};
use crate::{Acks, Error, Kind};

const TIMEOUT_MS/*>PRODUCE_TIMEOUT_MS*/: u32 = 30_000;
/// The bytes of a frame's header that hold the correlation id.
const CORRELATION_AT/*>CORRELATION_ID_RANGE*/: std::ops::Range<usize> = 8..16;
/// The bytes of a frame's header that hold the checksum.
const CHECKSUM_AT/*>CHECKSUM_RANGE*/: std::ops::Range<usize> = 28..32;

/// Encodes the native Produce requests of one connection, and decodes their responses.
#[derive(Debug)]
pub(crate) struct Lane/*>NativeProduceCodec*/ {
    owner/*>leader*/: Owner,
    acks: Acks,
    /// The negotiated version of Produce, or 0 before the connection is open.
    version: u16,
    template: Template,
    /// A pre-encoded request head per partition. Empty with compression, where the batch's length
    /// varies.
    heads: Vec<Head>,
    /// The index into the leader's partitions for the next request.
    turn/*>next_partition*/: usize,
    /// The correlation id of the latest request.
    correlation/*>correlation_id*/: u64,
    /// The correlation ids of the requests that await a response, oldest first.
    due/*>in_flight*/: VecDeque<u64>,
}

/// The bytes of an encoded Produce request that precede its batch.
#[derive(Debug)]
struct Head/*>RequestHead*/ {
    bytes: Vec<u8>,
    /// The length of the prefix that the checksum covers: header and archive, without padding.
    checked/*>checksummed_bytes*/: usize,
}

impl Head {
    /// Copies the first part of an encoded request.
    fn of/*>from_encoded*/(bytes: &[u8]) -> Result<Self, Error> {
        let header = Header::parse(bytes, NATIVE_LIMITS)?;
        Ok(Self {
            bytes: bytes.to_vec(),
            checked: HEADER_BYTES + header.meta_bytes as usize,
        })
    }

    /// Overwrites the correlation id, updates the checksum, and returns the bytes to send.
    fn number/*>set_correlation_id*/(&mut self, correlation_id: u64) -> &[u8] {
        self.bytes[CORRELATION_AT].copy_from_slice(&correlation_id.to_le_bytes());
        // The checksum is computed with its own field set to zero.
        self.bytes[CHECKSUM_AT].fill(0);
        let checksum = crc32c(&self.bytes[..self.checked]);
        self.bytes[CHECKSUM_AT].copy_from_slice(&checksum.to_le_bytes());
        &self.bytes
    }
}

impl Lane {
    pub(super) fn new(leader: Owner, acks: Acks, template: Template) -> Self {
        Self {
            owner: leader,
            acks,
            version: 0,
            template,
            heads: Vec::new(),
            turn: 0,
            correlation: 0,
            due: VecDeque::new(),
        }
    }

    /// Connects to the leader and negotiates the version. Pre-encodes the requests if the batch has
    /// a fixed length.
    pub(crate) fn connect(&mut self, security: &Security) -> Result<(Socket, Session), Error> {
        let (socket, session, version) = greet(&self.owner.address, Api::Produce, security)?;
        self.version = version;
        if let Some(bytes) = self.template.fixed_bytes() {
            let batch = Bytes::from(vec![0; bytes]);
            let heads = self.owner.partitions.iter().map(|span| {
                let parts = self.encode(span.index, 0, batch.clone())?;
                let first = parts.first().map(|part| part.as_ref());
                Head::of(first.unwrap_or_default())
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
            topic: self.owner.topic.0,
            partition: partition.0,
            position: 0,
            bytes: bytes.map_err(|_| Error::usage("a batch has at most 64 MiB"))?,
        };
        let request = v1::ProduceRequest {
            acks: self.acks.number(),
            timeout_ms: TIMEOUT_MS,
            parts: vec![part],
        };
        let batch = vec![batch];
        Ok(match self.version {
            1 => encode(correlation_id, 0, &request, batch)?,
            _ => encode(correlation_id, 0, &v2::ProduceRequest::from(request), batch)?,
        })
    }

    /// Queues a Produce request for the next partition, with the `intended` start time in its
    /// batch.
    pub(crate) fn send(&mut self, socket: &mut Socket, intended: Monotonic) -> Result<(), Error> {
        self.correlation += 1;
        let correlation_id = self.correlation;
        let index = self.turn;
        self.turn = (index + 1) % self.owner.partitions.len();
        self.due.push_back(correlation_id);
        if let Some(head) = self.heads.get_mut(index) {
            let batch = self.template.stamp(intended);
            return socket.send([head.number(correlation_id), batch, &[]]);
        }
        // A compressed batch varies in length, so the whole request is encoded each time.
        let batch = Bytes::copy_from_slice(self.template.stamp(intended));
        let partition = self.owner.partitions[index].index;
        for part in self.encode(partition, correlation_id, batch)? {
            socket.send([&part, &[], &[]])?;
        }
        Ok(())
    }

    /// Decodes a Produce response, which may arrive out of order. Returns the index of its request
    /// among those in flight, oldest first, and the outcome.
    pub(crate) fn answer/*>decode_response*/(&mut self, frame: &[u8]) -> Result<(usize, Answer), Error> {
        let header = Header::parse(frame, NATIVE_LIMITS)?;
        let index = self.due.iter().position(|id| *id == header.correlation);
        let Some(index) = index.filter(|_| header.is_response() && !header.has_more()) else {
            let message = "a Produce response matches no request";
            return Err(Error::new(Kind::Protocol, message));
        };
        self.due.remove(index);
        let meta = meta(frame, Api::Produce, self.version)?;
        let error = match header.version {
            1 => {
                let response = meta.read::<v1::ProduceResponse>()?;
                response.parts.first().map(|part| part.error.to_native())
            }
            2 => {
                let response = meta.read::<v2::ProduceResponse>()?;
                response.parts.first().map(|part| part.error.to_native())
            }
            _ => None,
        };
        match error.map(ErrorCode) {
            Some(ErrorCode::NONE) => Ok((index, Answer::Acknowledged)),
            Some(code) => Ok((index, Answer::Refused(code.to_string()))),
            None => Err(Error::new(Kind::Protocol, "a Produce response has no result for its partition")),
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
            let part = v1::ProducePart {
                topic: [3; 16],
                partition: 2,
                position: 0,
                bytes: 5,
            };
            let request = v1::ProduceRequest {
                acks: -1,
                timeout_ms: TIMEOUT_MS,
                parts: vec![part],
            };
            encode(correlation_id, 0, &request, vec![Bytes::from_static(b"batch")]).unwrap()
        };
        let mut head = Head::of(&request(0)[0]).unwrap();
        for correlation_id in [1, 77, u64::MAX] {
            assert_eq!(head.number(correlation_id), &request(correlation_id)[0][..]);
        }
    }
}
