//! Lookups: queries to all nodes about one topic or group.
//!
//! Requests and responses travel as JSON. Keys may be added, but none may change its name or
//! meaning. The requesting node applies the viewer's ACLs.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use corelog_base::{NodeId, TopicId};
use corelog_cluster::MetadataImage;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::breakdown::{ConsumerLag, PartitionLoad};
use super::collector::CORE_REQUEST_TIMEOUT;
use super::error::StatusError;
use super::group_snapshot::{GroupLookupOutcome, describe_local_group};
use super::log_extents::{LogExtent, local_extents};
use super::service::StatusService;
use super::transactions::{TransactionOutcome, TransactionalBatch, local_outcomes};

/// The maximum size of a response to a lookup, which shares a connection with votes and heartbeats.
const RESPONSE_BYTES_MAX: usize = 2 << 20;

/// A query to all nodes for details of one topic or group that their reports don't contain.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) enum LookupRequest {
    /// Requests the rates and sizes of a range of partitions of the topic with this id.
    Loads([u8; 16], Range<i32>),
    /// Requests the lag of each group that consumes the topic with this id.
    Readers([u8; 16]),
    /// Requests the description and the offsets of the group with this id.
    Group(String),
    /// Requests the extents of a range of partitions of the topic with this id.
    Extents([u8; 16], Range<i32>),
    /// Requests the outcomes of transactional batches in the topic with this id.
    Outcomes([u8; 16], Vec<TransactionalBatch>),
}

/// One node's response to a lookup. Only the requested fields are filled in.
///
/// A node's periodic report has only the sums of these lags.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LookupResponse {
    /// The rates and sizes of the topic's partitions, by partition index.
    pub(super) loads: BTreeMap<i32, PartitionLoad>,
    /// The lag of each group in the topic, by group id.
    pub(super) readers: BTreeMap<String, ConsumerLag>,
    /// The group's description, if the responding node coordinates it.
    pub(super) group: GroupLookupOutcome,
    /// The group's offsets, by topic name and partition index. Those of a share group are spread
    /// over the nodes.
    pub(super) offsets: BTreeMap<String, BTreeMap<i32, GroupPartitionOffsets>>,
    /// The extents of the partitions that the responding node leads, by partition index.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) extents: BTreeMap<i32, LogExtent>,
    /// The outcomes of the batches in partitions that the responding node leads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) outcomes: Vec<(TransactionalBatch, TransactionOutcome)>,
}

/// A group's committed offset and lag in one partition.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct GroupPartitionOffsets {
    pub(super) committed: Option<i64>,
    /// The partition's high watermark, if known.
    pub(super) end: Option<i64>,
    pub(super) lag: ConsumerLag,
}

/// The responses of all nodes to one lookup.
#[derive(Default)]
pub(super) struct LookupResponses {
    pub(super) by_node: BTreeMap<NodeId, LookupResponse>,
    /// A message for each node that has failed or not responded.
    pub(super) failures: Vec<String>,
}

/// One node's response to a lookup, or its error message, as sent between nodes.
type LookupResult = Result<LookupResponse, String>;

impl StatusService {
    /// Runs a lookup on all nodes, including this one, and gathers their responses. A node that
    /// fails is noted in the result, and does not fail the lookup.
    ///
    /// A lookup waits two seconds for the responses.
    pub(super) async fn look_up(
        &self,
        image: &MetadataImage,
        lookup: LookupRequest,
    ) -> Result<LookupResponses, StatusError> {
        let permit = timeout(CORE_REQUEST_TIMEOUT, self.0.lookup_permits.acquire()).await;
        let _permit = permit.map_err(|_| {
            StatusError::unavailable("too many viewers are querying this node: try again")
        })?;

        let request = encode_json(&lookup);
        let remote = self.call_core(async |broker| broker.look_up_on_peers(request).await);
        let (local, remote) = tokio::join!(self.look_up_locally(lookup), remote);

        let mut results = BTreeMap::from([(self.broker_context()?.local_node, local)]);
        for (node, json) in remote? {
            // A response that can't be decoded counts as missing.
            results
                .extend(serde_json::from_slice::<LookupResult>(&json).map(|result| (node, result)));
        }

        let mut responses = LookupResponses::default();
        for node in image.nodes().map(|node| node.id) {
            match results.remove(&node) {
                Some(Ok(response)) => drop(responses.by_node.insert(node, response)),
                Some(Err(message)) => responses.failures.push(format!("node {node}: {message}")),
                None => responses.failures.push(format!("node {node} has not responded")),
            }
        }

        Ok(responses)
    }

    /// Runs another node's lookup on this node. The request and the result are JSON.
    pub(super) async fn handle_peer_lookup(self, request: Bytes) -> Bytes {
        let response = encode_json(&match serde_json::from_slice(&request) {
            Ok(lookup) => self.look_up_locally(lookup).await,
            Err(_) => Err("its version does not support this request".to_owned()),
        });
        if response.len() <= RESPONSE_BYTES_MAX {
            response
        } else {
            encode_json(&LookupResult::Err(
                "the response is too large to send, so open that node's page".to_owned(),
            ))
        }
    }

    /// Builds this node's response to a lookup, from its per-partition stats, its logs and its
    /// group coordinators.
    async fn look_up_locally(&self, lookup: LookupRequest) -> LookupResult {
        let mut response = LookupResponse::default();
        match lookup {
            LookupRequest::Loads(topic, partitions) => {
                response.loads = self.breakdowns().loads(TopicId(topic), &partitions);
            }
            LookupRequest::Readers(topic) => {
                for row in self.breakdowns().lags().filter(|row| row.key.topic.0 == topic) {
                    let total_lag =
                        response.readers.entry(row.group.to_string()).or_insert(ConsumerLag::ZERO);
                    *total_lag = total_lag.combine(row.lag);
                }
            }
            LookupRequest::Extents(topic, partitions) => {
                let request =
                    async move |broker| local_extents(&broker, TopicId(topic), partitions).await;
                let extents = self.call_core(request).await;
                response.extents = extents.map_err(|error| error.message().to_owned())?;
            }
            LookupRequest::Outcomes(topic, batches) => {
                let request =
                    async move |broker| local_outcomes(&broker, TopicId(topic), batches).await;
                let outcomes = self.call_core(request).await;
                response.outcomes = outcomes.map_err(|error| error.message().to_owned())?;
            }
            LookupRequest::Group(id) => {
                let core_calls = &self.0.core_calls;
                let group_id = id.clone();
                let described = core_calls
                    .call(CORE_REQUEST_TIMEOUT, async move |broker| {
                        describe_local_group(&broker, &group_id).await
                    })
                    .await
                    .map_err(|error| error.to_string())?;
                response.group = described.map_err(|error| error.to_string())?;

                let image = core_calls
                    .call(CORE_REQUEST_TIMEOUT, async |broker| broker.shared_image())
                    .await
                    .map_err(|error| error.to_string())?;
                for row in self.breakdowns().lags().filter(|row| *row.group == *id) {
                    let Some(topic) = image.topic(row.key.topic) else {
                        continue;
                    };

                    let offsets = GroupPartitionOffsets {
                        committed: row.committed.map(|offset| offset.0),
                        end: row.end.map(|offset| offset.0),
                        lag: row.lag,
                    };
                    let partitions = response.offsets.entry(topic.name.clone()).or_default();
                    partitions.insert(row.key.partition.0, offsets);
                }
            }
        }

        Ok(response)
    }
}

fn encode_json(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("all keys are strings or numbers").into()
}

#[cfg(test)]
#[path = "lookup_test.rs"]
mod tests;
