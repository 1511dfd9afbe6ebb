//! What version 2 changes. Frozen, as [`super::v1`] is.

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

/// Records of transactions are seen whatever becomes of them.
pub const UNCOMMITTED: u8 = 0;
/// Nothing of transactions that are open, and the aborted ones are named.
pub const COMMITTED: u8 = 1;

/// One step of a SASL login. It comes before the Hello of version 1, and does not replace it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct LoginRequest {
    /// The same at each step.
    pub mechanism: String,
    /// It may hold a password: never log it.
    pub token: Vec<u8>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct LoginResponse {
    pub error: i16,
    /// In words; empty without an error.
    pub message: String,
    pub token: Vec<u8>,
    /// With error 33: those that the listener accepts.
    pub mechanisms: Vec<String>,
    /// At the last step: the connection is closed after this time, unless the client has logged in again. 0 for never.
    pub lifetime_ms: u64,
}

/// Asks where partitions are led, and where the nodes listen.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct MetadataRequest {
    /// None: all.
    pub topics: Option<Vec<String>>,
    /// As in version 1.
    pub create: bool,
    /// Makes it a subscription, which pushes changes until an Unsubscribe. It needs named topics, and creates none.
    pub watch: bool,
}

impl From<v1::MetadataRequest> for MetadataRequest {
    fn from(before: v1::MetadataRequest) -> Self {
        Self {
            topics: before.topics,
            create: before.create,
            watch: false,
        }
    }
}

/// The one answer, or a frame of a watch. A watch sends each topic whole at first, and then what has changed.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct MetadataResponse {
    pub error: i16,
    /// In words; empty without an error.
    pub message: String,
    /// All nodes of the cluster. A watch leaves them out while none has changed.
    pub nodes: Vec<Node>,
    pub topics: Vec<Topic>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Node {
    pub id: i32,
    /// The host that its native clients are told.
    pub host: String,
    /// Of core 0; the other cores have the ports after it. 0 if the node has no native listener.
    pub port: u16,
    pub cores: u16,
    /// False if the node that answers is sure of its own links, and knows of no node that reaches this one.
    pub is_up: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Topic {
    pub name: String,
    pub id: [u8; 16],
    pub error: i16,
    /// Of two topics of one cluster, the one that was created later has the higher number. 0 with an error.
    pub generation: u64,
    /// How many partitions it has, whether `partitions` has all of them or not.
    pub partition_count: u32,
    /// Ascending.
    pub partitions: Vec<v1::Partition>,
}

/// As in version 1.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProduceRequest {
    pub acks: i16,
    pub timeout_ms: u32,
    pub parts: Vec<v1::ProducePart>,
}

impl From<v1::ProduceRequest> for ProduceRequest {
    fn from(before: v1::ProduceRequest) -> Self {
        Self {
            acks: before.acks,
            timeout_ms: before.timeout_ms,
            parts: before.parts,
        }
    }
}

/// Says where the log begins, and which time was stamped.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProduceResponse {
    pub parts: Vec<Produced>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Produced {
    pub error: i16,
    pub base_offset: i64,
    pub log_start: i64,
    /// -1 unless the topic stamps the time of the append.
    pub append_time: i64,
}

impl From<v1::Produced> for Produced {
    fn from(before: v1::Produced) -> Self {
        Self {
            error: before.error,
            base_offset: before.base_offset,
            log_start: -1,
            append_time: -1,
        }
    }
}

impl From<v1::ProduceResponse> for ProduceResponse {
    fn from(before: v1::ProduceResponse) -> Self {
        Self {
            parts: before.parts.into_iter().map(Produced::from).collect(),
        }
    }
}

/// Says what of transactions is wanted.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FetchRequest {
    pub wait_max_ms: u32,
    pub bytes_min: u32,
    pub bytes_max: u32,
    /// [`UNCOMMITTED`] or [`COMMITTED`].
    pub isolation: u8,
    pub parts: Vec<v1::FetchPart>,
}

impl From<v1::FetchRequest> for FetchRequest {
    fn from(before: v1::FetchRequest) -> Self {
        Self {
            wait_max_ms: before.wait_max_ms,
            bytes_min: before.bytes_min,
            bytes_max: before.bytes_max,
            isolation: UNCOMMITTED,
            parts: before.parts,
        }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FetchResponse {
    pub parts: Vec<Fetched>,
}

impl From<v1::FetchResponse> for FetchResponse {
    fn from(before: v1::FetchResponse) -> Self {
        Self {
            parts: before.parts.into_iter().map(Fetched::from).collect(),
        }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Fetched {
    pub error: i16,
    pub high_watermark: i64,
    /// Where readers of committed transactions stop (exclusive); -1 is not told.
    pub last_stable: i64,
    pub log_start: i64,
    pub position: u32,
    pub bytes: u32,
    /// With [`COMMITTED`]: the aborted transactions that reach into these batches.
    pub aborted: Vec<Aborted>,
}

/// Records of this producer from `first` on, up to its next marker, are aborted.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Aborted {
    pub producer: i64,
    pub first: i64,
}

impl From<v1::Fetched> for Fetched {
    fn from(before: v1::Fetched) -> Self {
        Self {
            error: before.error,
            high_watermark: before.high_watermark,
            last_stable: -1,
            log_start: before.log_start,
            position: before.position,
            bytes: before.bytes,
            aborted: Vec::new(),
        }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct SubscribeRequest {
    pub credit_bytes: u64,
    pub bytes_max: u32,
    /// [`UNCOMMITTED`] or [`COMMITTED`].
    pub isolation: u8,
    pub parts: Vec<v1::FetchPart>,
}

impl From<v1::SubscribeRequest> for SubscribeRequest {
    fn from(before: v1::SubscribeRequest) -> Self {
        Self {
            credit_bytes: before.credit_bytes,
            bytes_max: before.bytes_max,
            isolation: UNCOMMITTED,
            parts: before.parts,
        }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct SubscribeResponse {
    pub error: i16,
    pub parts: Vec<Sent>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Sent {
    pub part: u32,
    pub fetched: Fetched,
}

impl From<v1::Sent> for Sent {
    fn from(before: v1::Sent) -> Self {
        Self {
            part: before.part,
            fetched: before.fetched.into(),
        }
    }
}

impl From<v1::SubscribeResponse> for SubscribeResponse {
    fn from(before: v1::SubscribeResponse) -> Self {
        Self {
            error: before.error,
            parts: before.parts.into_iter().map(Sent::from).collect(),
        }
    }
}

/// The latest offset is that of the isolation.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ListOffsetsRequest {
    /// [`UNCOMMITTED`] or [`COMMITTED`].
    pub isolation: u8,
    pub parts: Vec<v1::ListPart>,
}

impl From<v1::ListOffsetsRequest> for ListOffsetsRequest {
    fn from(before: v1::ListOffsetsRequest) -> Self {
        Self {
            isolation: UNCOMMITTED,
            parts: before.parts,
        }
    }
}

/// As in version 1.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ListOffsetsResponse {
    pub parts: Vec<v1::Listed>,
}

impl From<v1::ListOffsetsResponse> for ListOffsetsResponse {
    fn from(before: v1::ListOffsetsResponse) -> Self {
        Self {
            parts: before.parts,
        }
    }
}
