//! Serves the Kafka port while the node recovers its logs, with errors that clients retry.
//!
//! Only a single-node cluster responds like this, because a client takes the list of brokers in the
//! response for the whole cluster.
//!
//! ApiVersions, Produce, and Metadata for named topics get a response. Any other request closes the
//! connection, and the client reconnects.

use std::time::Duration;

use bytes::Bytes;
use corelog_cluster::{ClusterId, Node};
use corelog_rt::{Listener, Runtime};
use corelog_wire::kafka::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, Encoder, ErrorCode, Message, MetadataRequest,
    MetadataResponse, MetadataResponseBroker, MetadataResponseTopic, PartitionProduceResponse,
    ProduceRequest, ProduceResponse, TopicProduceResponse, frame_bytes,
};

use super::api::ApiTable;
use super::call::Head;
use super::door::LENGTH_PREFIX_BYTES;
use super::handlers::api_versions;
use super::requests::unsupported;
use crate::connection::Reply;
use crate::recovering::{Answers, FRAME_BYTES_MAX, answer};
use crate::tls::ListenerTls;

/// A minimal Kafka server that replies with retriable errors while the node recovers.
#[derive(Clone)]
pub struct Recovering/*>KafkaRecoveryResponder*/ {
    /// The APIs that the node will serve. Clients keep this list for the connection.
    pub apis: &'static ApiTable,
    pub cluster: ClusterId,
    /// The local node, which Metadata lists as the only broker.
    pub node: Node,
    /// How long a client may take to send its next frame, and to receive the response.
    pub wait/*>client_timeout*/: Duration,
    pub tls: Option<ListenerTls>,
}

impl Answers for Recovering {
    const PREFIX_BYTES: usize = LENGTH_PREFIX_BYTES;

    fn frame_bytes(&self, prefix: &[u8]) -> Option<usize> {
        let bytes = frame_bytes(*prefix.first_chunk()?, FRAME_BYTES_MAX);
        Some(Self::PREFIX_BYTES + bytes.ok()?)
    }

    fn reply(&self, frame: &[u8]) -> Option<Vec<Bytes>> {
        self.reply_to(frame.get(Self::PREFIX_BYTES..)?)
    }
}

impl Recovering {
    /// Accepts and serves connections until the future is dropped, which closes all of them.
    pub async fn answer/*>serve*/(self, rt: &Runtime, listener: Listener) {
        let tls = self.tls.clone();
        let client_timeout = self.wait;
        answer(rt, self, listener, tls, client_timeout).await;
    }

    /// Returns the encoded response to a request, or `None` if the connection must be closed.
    fn reply_to(&self, frame: &[u8]) -> Option<Vec<Bytes>> {
        let header = Head::of(frame).ok()?;
        let Some(api) = self.apis.find(header.key, header.version) else {
            return match unsupported(header) {
                Reply::Send(response) if header.key == ApiKey::ApiVersions.number() => {
                    Some(response.parts)
                }
                _ => None,
            };
        };
        let body = frame.get(header.body_at()..)?;
        match api.key {
            ApiKey::ApiVersions => self.versions(header, body),
            ApiKey::Metadata => self.metadata(header, body),
            ApiKey::Produce => produce(header, body),
            _ => None,
        }
    }

    /// Returns an encoded ApiVersions response with the APIs that the node will serve after
    /// recovery.
    fn versions/*>handle_api_versions*/(&self, header: Head, body: &[u8]) -> Option<Vec<Bytes>> {
        let request = ApiVersionsRequest::decode(header.version, body).ok()?;
        let mut response = ApiVersionsResponse::default();
        match api_versions::check(&request, header.version, Some(self.cluster), self.node.id) {
            Ok(()) => response.api_keys = self.apis.advertised().into(),
            Err(code) => response.error_code = code,
        }
        encode(ApiKey::ApiVersions, header, &response)
    }

    /// Returns an encoded Metadata response with LEADER_NOT_AVAILABLE for each requested topic.
    /// Returns `None` if the request names no topic.
    fn metadata/*>handle_metadata*/(&self, header: Head, body: &[u8]) -> Option<Vec<Bytes>> {
        let request = MetadataRequest::decode(header.version, body).ok()?;
        // The topics are not known yet, and a client would take an empty list as complete.
        let requested_topics = request.topics.filter(|topics| !topics.is_empty())?;
        let topics: Vec<_> = requested_topics
            .iter()
            .map(|topic| MetadataResponseTopic {
                error_code: ErrorCode::LEADER_NOT_AVAILABLE,
                name: topic.name,
                topic_id: topic.topic_id,
                ..Default::default()
            })
            .collect();
        let cluster = self.cluster.to_string();
        let node = &self.node;
        let response = MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id: node.id.0,
                host: &node.host,
                port: i32::from(node.port),
                rack: node.rack.as_deref(),
            }]
            .into(),
            cluster_id: Some(&cluster),
            controller_id: node.id.0,
            topics: topics.into(),
            ..Default::default()
        };
        encode(ApiKey::Metadata, header, &response)
    }
}

/// Returns an encoded Produce response with LEADER_NOT_AVAILABLE for each partition. Returns `None`
/// if the connection must be closed.
fn produce/*>handle_produce*/(header: Head, body: &[u8]) -> Option<Vec<Bytes>> {
    let request = ProduceRequest::decode(header.version, body).ok()?;
    // With acks=0 there is no response, so closing the connection is the only way to report an
    // error.
    if request.acks == 0 {
        return None;
    }
    let responses: Vec<_> = request
        .topic_data
        .iter()
        .map(|topic| TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: topic
                .partition_data
                .iter()
                .map(|partition| PartitionProduceResponse {
                    index: partition.index,
                    error_code: ErrorCode::LEADER_NOT_AVAILABLE,
                    base_offset: -1,
                    ..Default::default()
                })
                .collect::<Vec<_>>()
                .into(),
        })
        .collect();
    let response = ProduceResponse {
        responses: responses.into(),
        ..Default::default()
    };
    encode(ApiKey::Produce, header, &response)
}

/// Encodes a response frame without counting it in metrics or quotas. Returns `None` if the
/// encoding fails.
pub(super) fn encode/*>encode_response*/<'m>(
    key: ApiKey,
    header: Head,
    message: &impl Message<'m>,
) -> Option<Vec<Bytes>> {
    let mut encoder = Encoder::answer(key, header.version, header.correlation_id);
    message.encode(header.version, &mut encoder);
    encoder.finish().ok()
}

#[cfg(test)]
#[path = "recovering_test.rs"]
mod recovering_test;
