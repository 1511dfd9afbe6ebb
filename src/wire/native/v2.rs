//! The native messages that have a version 2. They are frozen, as [`super::v1`] is.

use rkyv::{Archive, Deserialize, Serialize};

use super::frame::messages;
use super::header::FLAG_RESPONSE;
use super::v1;

messages! {
    2;
    LoginRequest: Hello 0;
    LoginResponse: Hello FLAG_RESPONSE;
    MetadataRequest: Metadata 0;
    MetadataResponse: Metadata FLAG_RESPONSE,
        |m| [m.error].into_iter().chain(m.topics.iter().map(|topic| topic.error));
    ProduceRequest: Produce 0;
    ProduceResponse: Produce FLAG_RESPONSE, |m| m.parts.iter().map(|part| part.error);
    FetchRequest: Fetch 0;
    FetchResponse: Fetch FLAG_RESPONSE, |m| m.parts.iter().map(|part| part.error);
    SubscribeRequest: Subscribe 0;
    SubscribeResponse: Subscribe FLAG_RESPONSE,
        |m| [m.error].into_iter().chain(m.parts.iter().map(|part| part.fetched.error));
    ListOffsetsRequest: ListOffsets 0;
    ListOffsetsResponse: ListOffsets FLAG_RESPONSE, |m| m.parts.iter().map(|part| part.error);
}

/// The isolation level that returns the records of transactions regardless of their outcome.
pub const READ_UNCOMMITTED: u8 = 0;
/// The isolation level that returns nothing of open transactions, and lists the aborted ones.
pub const READ_COMMITTED: u8 = 1;

/// One step of a SASL login. It comes before the Hello of version 1, and does not replace it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct LoginRequest {
    /// The SASL mechanism, which is the same in each step.
    pub mechanism: String,
    /// The client's SASL token. It may contain a password, so never log it.
    pub token: Vec<u8>,
}

/// The broker's response to one step of a SASL login.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct LoginResponse {
    pub error: i16,
    /// A description of the error. Empty if there is none.
    pub message: String,
    /// The broker's SASL token.
    pub token: Vec<u8>,
    /// The mechanisms that the listener accepts, sent with `UNSUPPORTED_SASL_MECHANISM`.
    pub mechanisms: Vec<String>,
    /// The session's lifetime, sent in the last step, or 0 if unlimited. The connection is closed
    /// after it, unless the client has logged in again.
    pub lifetime_ms: u64,
}

/// Requests the leaders of topics' partitions, and the addresses of all nodes.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct MetadataRequest {
    /// The names of the topics, or `None` for all.
    pub topics: Option<Vec<String>>,
    /// Whether to create missing topics, if the broker also does so for Kafka's clients.
    pub create: bool,
    /// Whether the broker keeps pushing changes until an Unsubscribe. A watch must name its topics,
    /// and creates none.
    pub watch: bool,
}

/// The nodes and topics of a Metadata response, or of one frame of a watch. A watch first sends
/// each topic completely, and then only changes.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct MetadataResponse {
    pub error: i16,
    /// A description of the error. Empty if there is none.
    pub message: String,
    /// All nodes of the cluster. A watch leaves them out while none has changed.
    pub nodes: Vec<Node>,
    pub topics: Vec<Topic>,
}

/// A node's native address, and whether it is up.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Node {
    pub id: i32,
    /// The host that the node advertises to native clients.
    pub host: String,
    /// The port of core 0, which those of the other cores follow. 0 if the node has no native
    /// listener.
    pub port: u16,
    /// The number of cores.
    pub cores: u16,
    /// Whether the node is considered up. It is false if the responding node trusts its own links,
    /// and no node is known to reach this one.
    pub is_up: bool,
}

/// A topic's id with all or some of its partitions, or its error.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Topic {
    pub name: String,
    pub id: [u8; 16],
    pub error: i16,
    /// The topic's creation order within its cluster: higher if created later. 0 after an error.
    pub generation: u64,
    /// The total number of partitions, even if `partitions` lists only some.
    pub partition_count: u32,
    /// The partitions in index order. A watch may send only those that have changed.
    pub partitions: Vec<v1::Partition>,
}

/// Appends the record batches in the frame's payload to their partitions.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProduceRequest {
    /// The condition for success: 1 once committed, -1 if also `min.insync.replicas` are in sync.
    pub acks: i16,
    pub timeout_ms: u32,
    pub parts: Vec<v1::ProducePart>,
}

/// The result of each batch, in request order.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProduceResponse {
    pub parts: Vec<ProducedPart>,
}

/// The result of appending one batch.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProducedPart {
    pub error: i16,
    /// The offset of the batch's first record.
    pub base_offset: i64,
    pub log_start: i64,
    /// The broker's timestamp if the topic uses the log append time, and otherwise -1.
    pub append_time: i64,
}

/// Reads batches from partitions, and waits up to `wait_max_ms` for `bytes_min` of them.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FetchRequest {
    pub wait_max_ms: u32,
    pub bytes_min: u32,
    /// The limit of the response's payload. The first batch is sent even if it is larger.
    pub bytes_max: u32,
    /// The isolation level: [`READ_UNCOMMITTED`] or [`READ_COMMITTED`].
    pub isolation: u8,
    pub parts: Vec<v1::FetchPart>,
}

/// The result of each partition, in request order. The payload holds complete batches, back to
/// back.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FetchResponse {
    pub parts: Vec<FetchedPart>,
}

/// One partition's offsets and aborted transactions, and the range of its batches in the payload.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FetchedPart {
    pub error: i16,
    pub high_watermark: i64,
    /// The last stable offset, before which readers of committed records stop, or -1 if not
    /// reported.
    pub last_stable: i64,
    pub log_start: i64,
    /// The start of the partition's batches in the payload.
    pub position: u32,
    /// The total length of the partition's batches.
    pub bytes: u32,
    /// The aborted transactions that overlap these batches. Only sent with [`READ_COMMITTED`].
    pub aborted: Vec<AbortedTxn>,
}

/// An aborted transaction: a producer's records from offset `first` up to its next marker.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct AbortedTxn {
    /// The producer id.
    pub producer: i64,
    /// The first offset of the transaction.
    pub first: i64,
}

/// Starts a subscription, in which the broker pushes batches as they arrive, while there is credit.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct SubscribeRequest {
    /// The payload bytes that the broker may send before it gets more credit. A batch is sent while
    /// any credit is left, so it may be overdrawn by one batch.
    pub credit_bytes: u64,
    /// The limit of one frame's payload.
    pub bytes_max: u32,
    /// The isolation level: [`READ_UNCOMMITTED`] or [`READ_COMMITTED`].
    pub isolation: u8,
    pub parts: Vec<v1::FetchPart>,
}

/// One frame of a subscription, with the partitions that have batches or an error. After an error,
/// a partition sends nothing more.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct SubscribeResponse {
    pub error: i16,
    pub parts: Vec<PushedPart>,
}

/// One partition's entry in a subscription's frame.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct PushedPart {
    /// The partition's index in the Subscribe request.
    pub part: u32,
    pub fetched: FetchedPart,
}

/// Looks up offsets of partitions by timestamp. The isolation level determines the latest offset.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ListOffsetsRequest {
    /// The isolation level: [`READ_UNCOMMITTED`] or [`READ_COMMITTED`].
    pub isolation: u8,
    pub parts: Vec<v1::ListOffsetsPart>,
}

/// The result of each lookup, in request order.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ListOffsetsResponse {
    pub parts: Vec<v1::ListedPart>,
}
