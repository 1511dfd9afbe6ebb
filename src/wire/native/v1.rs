//! Version 1 of the native messages. These types are frozen: a change needs a new version.
//!
//! Errors are Kafka's codes, with 0 for success. As in Kafka, -1 means "none" in offsets, times and
//! epochs. Topics are identified by their 16-byte ids.
//!
//! Produce, Fetch and ListOffsets begin at version 2, and have only the types of their parts here.

use rkyv::{Archive, Deserialize, Serialize};

use super::frame::messages;
use super::header::FLAG_RESPONSE;

messages! {
    1;
    HelloRequest: Hello 0;
    HelloResponse: Hello FLAG_RESPONSE, |m| [m.error];
    MetadataRequest: Metadata 0;
    MetadataResponse: Metadata FLAG_RESPONSE,
        |m| [m.error].into_iter().chain(m.topics.iter().map(|topic| topic.error));
    CreateTopicRequest: CreateTopic 0;
    CreateTopicResponse: CreateTopic FLAG_RESPONSE, |m| [m.error];
    DeleteTopicRequest: DeleteTopic 0;
    DeleteTopicResponse: DeleteTopic FLAG_RESPONSE, |m| [m.error];
    InitProducerRequest: InitProducer 0;
    InitProducerResponse: InitProducer FLAG_RESPONSE, |m| [m.error];
    SubscribeRequest: Subscribe 0;
    SubscribeResponse: Subscribe FLAG_RESPONSE,
        |m| [m.error].into_iter().chain(m.parts.iter().map(|part| part.fetched.error));
    CreditRequest: Credit 0;
    UnsubscribeRequest: Unsubscribe 0;
    DescribeTopicRequest: DescribeTopic 0;
    DescribeTopicResponse: DescribeTopic FLAG_RESPONSE, |m| [m.error];
}

/// The versions of one API that the sender of a Hello supports, both inclusive.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ApiVersionRange {
    pub api: u16,
    pub min: u16,
    pub max: u16,
}

/// Introduces the client, and offers its API versions. It is the first request of a connection.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct HelloRequest {
    /// The name that the client gives itself, for logs.
    pub client: String,
    /// The name and version of the client library.
    pub software: String,
    pub ranges: Vec<ApiVersionRange>,
}

/// A broker's identity, addresses and supported API versions.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct HelloResponse {
    pub error: i16,
    /// A description of the error. Empty if there is none.
    pub message: String,
    pub node: i32,
    /// The cluster id.
    pub cluster: [u8; 16],
    pub ranges: Vec<ApiVersionRange>,
    /// The node's advertised host.
    pub host: String,
    /// The port of each core of the node.
    pub ports: Vec<u16>,
    /// The core that this connection has reached.
    pub core: u16,
    /// The largest payload that the broker accepts in one frame.
    pub payload_bytes_max: u32,
    /// The metadata of as many topics as fit the frame. Others need a Metadata request.
    pub topics: Vec<Topic>,
}

/// A topic's id and partitions, or its error.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Topic {
    pub name: String,
    pub id: [u8; 16],
    pub error: i16,
    pub partitions: Vec<Partition>,
}

/// A partition and its current leader.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Partition {
    pub index: i32,
    /// The leading node, or -1 if there is none.
    pub leader: i32,
    /// The leader epoch.
    pub epoch: i32,
    /// The core that owns the partition on the leading node.
    pub core: u16,
}

/// Requests the partitions and leaders of topics.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct MetadataRequest {
    /// The names of the topics, or `None` for all.
    pub topics: Option<Vec<String>>,
    /// Whether to create missing topics, if the broker also does so for Kafka's clients.
    pub create: bool,
}

/// The partitions and leaders of the requested topics.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct MetadataResponse {
    pub error: i16,
    pub message: String,
    pub topics: Vec<Topic>,
}

/// A setting of a topic to create.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Config {
    pub name: String,
    pub value: String,
}

/// Creates one topic.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct CreateTopicRequest {
    pub name: String,
    /// The number of partitions, or -1 for the broker's default.
    pub partitions: i32,
    /// The replication factor, or -1 for the broker's default.
    pub replicas: i16,
    pub configs: Vec<Config>,
    /// Whether to only validate the request, and create nothing.
    pub dry: bool,
}

/// The result of creating a topic.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct CreateTopicResponse {
    pub error: i16,
    pub message: String,
}

/// Deletes one topic and its records.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct DeleteTopicRequest {
    pub name: String,
}

/// The result of deleting a topic.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct DeleteTopicResponse {
    pub error: i16,
    pub message: String,
}

/// Requests a new producer id for an idempotent producer.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct InitProducerRequest {
    /// Unused, and always 0.
    pub flags: u32,
}

/// A new producer id, with its first epoch.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct InitProducerResponse {
    pub error: i16,
    pub id: i64,
    pub epoch: i16,
}

/// The destination of one record batch of Kafka's format 2, and its range in the payload.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProducePart {
    pub topic: [u8; 16],
    pub partition: i32,
    /// The start of the batch in the payload.
    pub position: u32,
    /// The length of the batch.
    pub bytes: u32,
}

/// One partition to read, with its start offset and its size limit.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FetchPart {
    pub topic: [u8; 16],
    pub partition: i32,
    /// The leader epoch that the client expects, or -1 to skip the check.
    pub epoch: i32,
    pub offset: i64,
    pub bytes_max: u32,
}

/// One partition's offsets, and the range of its batches in the payload.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FetchedPart {
    pub error: i16,
    pub high_watermark: i64,
    pub log_start: i64,
    /// The start of the partition's batches in the payload.
    pub position: u32,
    /// The total length of the partition's batches.
    pub bytes: u32,
}

/// Starts a subscription, in which the broker pushes batches as they arrive, while there is credit.
/// Only `corelog bench` of 0.6 sends this version.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct SubscribeRequest {
    /// Payload bytes that may be sent before more credit is given. A batch is sent while any credit
    /// is left, so it may be overdrawn by one batch.
    pub credit_bytes: u64,
    /// The limit of one frame's payload.
    pub bytes_max: u32,
    pub parts: Vec<FetchPart>,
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

/// Allows a subscription to send more payload bytes.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct CreditRequest {
    /// The correlation id of the subscription.
    pub subscription: u64,
    /// The credit to add.
    pub bytes: u64,
}

/// Ends a subscription or a metadata watch.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct UnsubscribeRequest {
    /// The correlation id of the subscription.
    pub subscription: u64,
}

/// One partition, and the timestamp to look up in it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ListOffsetsPart {
    pub topic: [u8; 16],
    pub partition: i32,
    /// The leader epoch that the client expects, or -1 to skip the check.
    pub epoch: i32,
    /// A time in ms, or as in Kafka: -1 the latest, -2 the earliest, -3 the largest timestamp.
    pub time: i64,
}

/// The offset that ListOffsets found in one partition, with its timestamp and leader epoch.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ListedPart {
    pub error: i16,
    pub offset: i64,
    pub time: i64,
    pub epoch: i32,
}

/// Requests a topic's settings and replication factor.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct DescribeTopicRequest {
    pub name: String,
}

/// A topic's replication factor and effective settings.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct DescribeTopicResponse {
    pub error: i16,
    pub message: String,
    /// The number of replicas per partition. If partitions differ, it is the lowest.
    pub replicas: i16,
    /// All settings, including those that are not set on the topic itself.
    pub configs: Vec<DescribedTopicConfig>,
}

/// One effective setting of a topic.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct DescribedTopicConfig {
    pub name: String,
    pub value: Option<String>,
    /// The value's source, by Kafka's numbers: 1 topic, 2 broker, 3 all brokers, 4 the broker's
    /// configuration file, 5 default.
    pub source: i8,
}
