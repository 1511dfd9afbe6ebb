//! Asks all nodes about one topic or group. Questions and answers travel as JSON: keys may be added, and none changes
//! its meaning. The node that asks applies the viewer's ACLs.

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

/// An answer shares a connection with votes and heartbeats.
const ANSWER_BYTES_MAX: usize = 2 << 20;

/// Topics go by their ids.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) enum Lookup {
    Loads([u8; 16], Range<i32>),
    Readers([u8; 16]),
    Group(String),
}

/// What one node knows. Only the parts that were asked for are filled in.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Found {
    pub(super) loads: BTreeMap<i32, Load>,
    /// By group.
    pub(super) readers: BTreeMap<String, Backlog>,
    pub(super) group: Coordination,
    /// By topic. Those of a share group are spread over the nodes.
    pub(super) offsets: BTreeMap<String, BTreeMap<i32, Offsets>>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Offsets {
    pub(super) committed: Option<i64>,
    pub(super) end: Option<i64>,
    pub(super) lag: Backlog,
}

#[derive(Default)]
pub(super) struct Gathered {
    pub(super) found: BTreeMap<NodeId, Found>,
    /// A sentence for each node that is missing.
    pub(super) gaps: Vec<String>,
}

type Answer = Result<Found, String>;

impl Desk {
    pub(super) async fn look_up(&self, image: &Image, lookup: Lookup) -> Result<Gathered, Refusal> {
        let turn = timeout(CORE_MAX, self.0.lookups.acquire()).await;
        let _turn =
            turn.map_err(|_| Refusal::unavailable("too many viewers ask this node: try again"))?;
        let question = encode(&lookup);
        let others = self.ask(|to| Errand::Lookup(question, to));
        let (own, others) = tokio::join!(self.find(lookup), others);
        let mut answers = BTreeMap::from([(self.attached()?.node, own)]);
        for (node, text) in others? {
            answers.extend(serde_json::from_slice::<Answer>(&text).map(|answer| (node, answer)));
        }
        let silence = if image.level() < LEVEL_OF_LOOKUPS {
            "can't be asked until the upgrade is finalized"
        } else {
            "has not answered"
        };
        let mut all = Gathered::default();
        for node in image.nodes().map(|node| node.id) {
            match answers.remove(&node) {
                Some(Ok(found)) => drop(all.found.insert(node, found)),
                Some(Err(why)) => all.gaps.push(format!("node {node}: {why}")),
                None => all.gaps.push(format!("node {node} {silence}")),
            }
        }
        Ok(all)
    }

    /// For another node.
    pub(super) async fn answer_lookup(self, question: Bytes) -> Bytes {
        let answer = encode(&match serde_json::from_slice(&question) {
            Ok(lookup) => self.find(lookup).await,
            Err(_) => Err("its version does not know this question".to_owned()),
        });
        if answer.len() <= ANSWER_BYTES_MAX {
            answer
        } else {
            encode(&Answer::Err(
                "the answer is too large to send, so open that node's page".to_owned(),
            ))
        }
    }

    async fn find(&self, lookup: Lookup) -> Answer {
        let mut found = Found::default();
        match lookup {
            Lookup::Loads(topic, partitions) => {
                found.loads = self.breakdowns().loads(TopicId(topic), &partitions);
            }
            Lookup::Readers(topic) => {
                for row in self
                    .breakdowns()
                    .lags()
                    .filter(|row| row.key.topic.0 == topic)
                {
                    let sum = found
                        .readers
                        .entry(row.group.to_string())
                        .or_insert(Backlog::ZERO);
                    *sum = sum.plus(row.lag);
                }
            }
            Lookup::Group(id) => {
                let errands = &self.0.errands;
                let described = errands
                    .ask(CORE_MAX, |to| Errand::Group(id.clone(), to))
                    .await?;
                found.group = described.map_err(|error| error.to_string())?;
                let image = errands.ask(CORE_MAX, Errand::Image).await?;
                for row in self.breakdowns().lags().filter(|row| *row.group == *id) {
                    let Some(topic) = image.topic(row.key.topic) else {
                        continue;
                    };
                    let offsets = Offsets {
                        committed: row.committed.map(|offset| offset.0),
                        end: row.end.map(|offset| offset.0),
                        lag: row.lag,
                    };
                    let partitions = found.offsets.entry(topic.name.clone()).or_default();
                    partitions.insert(row.key.partition.0, offsets);
                }
            }
        }
        Ok(found)
    }
}

fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message)
        .expect("all keys are strings or numbers")
        .into()
}

#[cfg(test)]
#[path = "lookup_test.rs"]
mod tests;
