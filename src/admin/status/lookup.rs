//! Lookups: queries to all nodes about one topic or group.
//!
//! Requests and responses travel as JSON. Keys may be added, but none may change its name or
//! meaning. The requesting node applies the viewer's ACLs.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use corelog_base::{NodeId, TopicId};
use corelog_cluster::{Image, LEVEL_OF_LOOKUPS};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::breakdown::{Backlog, Load};
use super::description::Coordination;
use super::desk::Desk;
use super::errand::Errand;
use super::refusal::Refusal;
use super::survey::CORE_MAX;

/// The maximum size of a response to a lookup, which shares a connection with votes and heartbeats.
const ANSWER_BYTES_MAX/*>RESPONSE_BYTES_MAX*/: usize = 2 << 20;

/// A query to all nodes for details of one topic or group that their reports don't contain.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) enum Lookup/*>LookupRequest*/ {
    /// Requests the rates and sizes of a range of partitions of the topic with this id.
    Loads([u8; 16], Range<i32>),
    /// Requests the lag of each group that consumes the topic with this id.
    Readers([u8; 16]),
    /// Requests the description and the offsets of the group with this id.
    Group(String),
}

/// One node's response to a lookup. Only the requested fields are filled in.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Found/*>LookupResponse*/ {
    /// The rates and sizes of the topic's partitions, by partition index.
    pub(super) loads: BTreeMap<i32, Load>,
    /// The lag of each group in the topic, by group id.
    pub(super) readers: BTreeMap<String, Backlog>,
    /// The group's description, if the responding node coordinates it.
    pub(super) group: Coordination,
    /// The group's offsets, by topic name and partition index. Those of a share group are spread
    /// over the nodes.
    pub(super) offsets: BTreeMap<String, BTreeMap<i32, Offsets>>,
}

/// A group's committed offset and lag in one partition.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Offsets/*>GroupPartitionOffsets*/ {
    pub(super) committed: Option<i64>,
    /// The partition's high watermark, if known.
    pub(super) end: Option<i64>,
    pub(super) lag: Backlog,
}

/// The responses of all nodes to one lookup.
#[derive(Default)]
pub(super) struct Gathered/*>LookupResponses*/ {
    pub(super) found/*>by_node*/: BTreeMap<NodeId, Found>,
    /// A message for each node that has failed or not responded.
    pub(super) gaps/*>failures*/: Vec<String>,
}

/// One node's response to a lookup, or its error message, as sent between nodes.
type Answer/*>LookupResult*/ = Result<Found, String>;

impl Desk {
    /// Runs a lookup on all nodes, including this one, and gathers their responses. A node that
    /// fails is noted in the result, and does not fail the lookup.
    pub(super) async fn look_up(&self, image: &Image, lookup: Lookup) -> Result<Gathered, Refusal> {
        let permit = timeout(CORE_MAX, self.0.lookups.acquire()).await;
        let _permit =
            permit.map_err(|_| Refusal::unavailable("too many viewers are querying this node: try again"))?;
        let request = encode(&lookup);
        let remote = self.ask(|reply_to| Errand::Lookup(request, reply_to));
        let (local, remote) = tokio::join!(self.find(lookup), remote);
        let mut results = BTreeMap::from([(self.attached()?.node, local)]);
        for (node, json) in remote? {
            // A response that can't be decoded counts as missing.
            results.extend(serde_json::from_slice::<Answer>(&json).map(|result| (node, result)));
        }
        let no_response_reason = if image.level() < LEVEL_OF_LOOKUPS {
            "can't be queried until the upgrade is finalized"
        } else {
            "has not responded"
        };
        let mut responses = Gathered::default();
        for node in image.nodes().map(|node| node.id) {
            match results.remove(&node) {
                Some(Ok(response)) => drop(responses.found.insert(node, response)),
                Some(Err(message)) => responses.gaps.push(format!("node {node}: {message}")),
                None => responses.gaps.push(format!("node {node} {no_response_reason}")),
            }
        }
        Ok(responses)
    }

    /// Runs another node's lookup on this node. The request and the result are JSON.
    pub(super) async fn answer_lookup/*>handle_peer_lookup*/(self, request: Bytes) -> Bytes {
        let response = encode(&match serde_json::from_slice(&request) {
            Ok(lookup) => self.find(lookup).await,
            Err(_) => Err("its version does not support this request".to_owned()),
        });
        if response.len() <= ANSWER_BYTES_MAX {
            response
        } else {
            encode(&Answer::Err(
                "the response is too large to send, so open that node's page".to_owned(),
            ))
        }
    }

    /// Builds this node's response to a lookup, from its per-partition stats and its group
    /// coordinators.
    async fn find/*>look_up_locally*/(&self, lookup: Lookup) -> Answer {
        let mut response = Found::default();
        match lookup {
            Lookup::Loads(topic, partitions) => {
                response.loads = self.breakdowns().loads(TopicId(topic), &partitions);
            }
            Lookup::Readers(topic) => {
                for row in self
                    .breakdowns()
                    .lags()
                    .filter(|row| row.key.topic.0 == topic)
                {
                    let total_lag = response
                        .readers
                        .entry(row.group.to_string())
                        .or_insert(Backlog::ZERO);
                    *total_lag = total_lag.plus(row.lag);
                }
            }
            Lookup::Group(id) => {
                let core_requests = &self.0.errands;
                let described = core_requests
                    .ask(CORE_MAX, |reply_to| Errand::Group(id.clone(), reply_to))
                    .await.map_err(|error| error.to_string())?;
                response.group = described.map_err(|error| error.to_string())?;
                let image = core_requests.ask(CORE_MAX, Errand::Image).await.map_err(|error| error.to_string())?;
                for row in self.breakdowns().lags().filter(|row| *row.group == *id) {
                    let Some(topic) = image.topic(row.key.topic) else {
                        continue;
                    };
                    let offsets = Offsets {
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

fn encode/*>encode_json*/(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message)
        .expect("all keys are strings or numbers")
        .into()
}

#[cfg(test)]
#[path = "lookup_test.rs"]
mod tests;
