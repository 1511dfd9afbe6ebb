//! The fake broker's handlers for the native protocol.

use std::net::SocketAddr;

use bytes::Bytes;
use corelog_wire::native::v1::{
    self, ApiVersionRange, CreateTopicRequest, CreateTopicResponse, HelloResponse, ListedPart,
    Partition,
};
use corelog_wire::native::v2::{
    ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse, Node,
    ProduceRequest, ProduceResponse, ProducedPart, Topic,
};
use corelog_wire::native::{
    Api, FLAG_MORE, FrameMeta, META_BYTES_MAX, NativeFrameLimits, NativeHeader, encode,
};

use crate::{Error, ErrorKind};

/// The first bytes of a native frame. As the length of a Kafka frame they would exceed the limit,
/// so they identify the protocol.
pub(crate) const MAGIC: [u8; 2] = [0x63, 0x4c];
/// The number of partitions that the sink reports for every topic.
const PARTITIONS: i32 = 64;
/// The id that the sink reports for every topic.
const TOPIC_ID: [u8; 16] = [1; 16];
/// The size limits of the native frames that the sink accepts.
pub(crate) const LIMITS: NativeFrameLimits =
    NativeFrameLimits { meta_bytes_max: META_BYTES_MAX, payload_bytes_max: 128 << 20 };

/// Returns the API of the native request in `frame`, and its encoded response. `address` is the
/// sink's own.
pub(crate) fn handle_request(frame: &[u8], address: SocketAddr) -> Result<(Api, Vec<u8>), Error> {
    let header = NativeHeader::parse(frame, LIMITS)?;
    let meta = FrameMeta::from_frame(header, frame)?;
    let unsupported = || Error::new(ErrorKind::Protocol, "the sink does not support this API");
    let api = Api::from_number(header.api).ok_or_else(unsupported)?;

    let correlation = header.correlation;
    let parts: Vec<Bytes> = match api {
        Api::Hello => encode(correlation, 0, &hello_response(address), Vec::new())?,
        // The client library pings with version 1.
        Api::Metadata if header.version == 1 => {
            let pong =
                v1::MetadataResponse { error: 0, message: String::new(), topics: Vec::new() };
            encode(correlation, 0, &pong, Vec::new())?
        }
        Api::Metadata => encode_metadata_response(&meta, address)?,
        Api::Unsubscribe => Vec::new(),
        Api::CreateTopic => {
            meta.read::<CreateTopicRequest>()?;
            let response = CreateTopicResponse { error: 0, message: String::new() };
            encode(correlation, 0, &response, Vec::new())?
        }
        Api::ListOffsets => {
            let request = meta.read::<ListOffsetsRequest>()?;
            let empty = ListedPart { error: 0, offset: 0, time: -1, epoch: -1 };
            let response = ListOffsetsResponse { parts: vec![empty; request.parts.len()] };
            encode(correlation, 0, &response, Vec::new())?
        }
        Api::Produce => encode_produce_response(&meta)?,
        _ => return Err(unsupported()),
    };

    Ok((api, parts.concat()))
}

/// Describes the sink as a node with one core that listens at `address`.
fn hello_response(address: SocketAddr) -> HelloResponse {
    // The sink has no durability settings to report, and no coordinators.
    let apis = Api::ALL.into_iter().filter(|api| *api < Api::DescribeTopic);
    let ranges = apis.map(Api::range).map(|range| ApiVersionRange {
        api: range.api,
        min: range.min,
        max: range.max,
    });

    HelloResponse {
        error: 0,
        message: String::new(),
        node: 1,
        cluster: [1; 16],
        ranges: ranges.collect(),
        host: address.ip().to_string(),
        ports: vec![address.port()],
        core: 0,
        payload_bytes_max: 128 << 20,
        topics: Vec::new(),
    }
}

/// Encodes the response to the Metadata request in `meta`. A watch gets only this first frame,
/// because nothing ever changes.
fn encode_metadata_response(meta: &FrameMeta, address: SocketAddr) -> Result<Vec<Bytes>, Error> {
    let request = meta.read::<MetadataRequest>()?;
    let names = request.topics.as_ref().map_or(&[][..], |names| names);
    let topics = names.iter().map(|name| topic_metadata(name.as_str())).collect();

    let host = address.ip().to_string();
    let nodes = vec![Node { id: 1, host, port: address.port(), cores: 1, is_up: true }];
    let response = MetadataResponse { error: 0, message: String::new(), nodes, topics };
    let flags = if request.watch { FLAG_MORE } else { 0 };
    Ok(encode(meta.header().correlation, flags, &response, Vec::new())?)
}

/// Describes a topic whose partitions are all led by the sink.
fn topic_metadata(name: &str) -> Topic {
    let partitions = (0..PARTITIONS).map(|index| Partition { index, leader: 1, epoch: 1, core: 0 });
    Topic {
        name: name.to_owned(),
        id: TOPIC_ID,
        error: 0,
        generation: 1,
        partition_count: PARTITIONS.unsigned_abs(),
        partitions: partitions.collect(),
    }
}

/// Encodes a response that acknowledges every part of the Produce request in `meta`.
fn encode_produce_response(meta: &FrameMeta) -> Result<Vec<Bytes>, Error> {
    let count = meta.read::<ProduceRequest>()?.parts.len();
    let part = ProducedPart { error: 0, base_offset: 0, log_start: 0, append_time: -1 };
    let response = ProduceResponse { parts: vec![part; count] };
    Ok(encode(meta.header().correlation, 0, &response, Vec::new())?)
}
