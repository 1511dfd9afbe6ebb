//! The whole cluster, as one node sees it.

use crate::SlowProduce;
use serde::{Deserialize, Serialize};

use super::report::Point;
use crate::mirror::Mirror;
use crate::recent::{Client, Group, Phases, RecentFigures, Timing};
use crate::troubles::Hint;

/// So many topics, groups, clients, moves and mirrors are listed at most.
const LISTED_MAX: usize = 1_000;

/// How much of a status is asked for. The numbers are on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Detail {
    Hints = 1,
    /// All but the findings, which take a round through every core of every node.
    Figures = 2,
    Everything = 3,
}

/// Something that a viewer may or may not describe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// By the clock of the node that answers.
    pub now_ms: i64,
    pub answered_by: i32,
    pub cluster_id: Option<String>,
    /// Until then, nodes don't tell each other their figures.
    pub is_upgrade_finalized: bool,
    pub partitions: u32,
    pub offline: u32,
    pub under_replicated: u32,
    /// The worst first.
    pub hints: Vec<Hint>,
    /// The problems and warnings of `corelog cluster health`.
    pub findings: Vec<Finding>,
    pub nodes: Vec<Node>,
    pub in_bytes_per_second: u64,
    pub in_records_per_second: u64,
    pub out_bytes_per_second: u64,
    /// Of the node with the highest 99th percentile, which is `slowest_node`. So are the phases.
    pub produce: Timing,
    pub phases: Phases,
    pub slowest_node: Option<i32>,
    /// Of all nodes, the slowest first.
    pub slowest_produces: Vec<SlowProduce>,
    /// One per [`crate::POINT_SECONDS`], the oldest first.
    pub history: Vec<Point>,
    /// The busiest first. The counts include those that are not listed.
    pub topics: Vec<Topic>,
    pub topic_count: usize,
    /// The largest lag first.
    pub groups: Vec<Group>,
    pub group_count: usize,
    /// The most costly first.
    pub clients: Vec<Client>,
    pub moves: Vec<Move>,
    pub move_count: usize,
    /// The worst first.
    pub mirrors: Vec<Mirror>,
    pub mirror_count: usize,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    pub id: i32,
    pub address: String,
    pub rack: Option<String>,
    /// Of the controller quorum.
    pub is_voter: bool,
    pub is_draining: bool,
    pub is_reachable: bool,
    /// Since when it is reachable, or not.
    pub since_ms: Option<i64>,
    pub leads: u32,
    pub replicas: u32,
    pub version: Option<String>,
    pub up_seconds: Option<u64>,
    /// None if it has not told them just now. Its topics, groups and clients are in the cluster's lists.
    pub figures: Option<RecentFigures>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Topic {
    pub name: String,
    pub is_internal: bool,
    pub partitions: u32,
    pub replicas: usize,
    pub in_bytes_per_second: u64,
    pub in_records_per_second: u64,
    pub out_bytes_per_second: u64,
    /// Of all replicas on the nodes that have told their figures.
    pub size_bytes: u64,
}

/// A problem or a warning.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Finding {
    pub kind: String,
    pub is_problem: bool,
    pub node: Option<i32>,
    /// The first partition that it is about.
    pub partition: Option<(String, i32)>,
    pub partition_count: u32,
    pub message: String,
    pub command: Option<String>,
}

/// A partition that is being reassigned.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    pub reason: String,
}

impl Finding {
    const PENDING: &str = "findings_pending";

    /// Stands for the findings while they are awaited. An empty list would say that there are none.
    pub fn pending() -> Self {
        Self {
            kind: Self::PENDING.to_owned(),
            message: "not all nodes have said yet whether they have problems".to_owned(),
            command: Some("corelog cluster health".to_owned()),
            ..Self::default()
        }
    }
}

impl Detail {
    /// None for 0. A later client may ask for more than there is.
    pub fn of_number(number: i8) -> Option<Self> {
        match number {
            ..=0 => None,
            1 => Some(Self::Hints),
            2 => Some(Self::Figures),
            3.. => Some(Self::Everything),
        }
    }
}

impl Status {
    /// What one viewer gets: no name of a topic or group that `may_describe` refuses, and lists of a bounded length.
    pub fn shown(&self, detail: Detail, may_describe: &dyn Fn(Resource<'_>) -> bool) -> Self {
        let topic = |name: &str| may_describe(Resource::Topic(name));
        let hints = self.hints.iter();
        let hints = hints.filter_map(|hint| shown_hint(hint.clone(), may_describe));
        if detail == Detail::Hints {
            return Self {
                now_ms: self.now_ms,
                answered_by: self.answered_by,
                hints: hints.collect(),
                ..Self::default()
            };
        }
        let mut shown = self.clone();
        shown.hints = hints.collect();
        shown.topics.retain(|listed| topic(&listed.name));
        shown.mirrors.retain(|listed| topic(&listed.topic));
        shown.moves.retain(|listed| topic(&listed.topic));
        shown
            .groups
            .retain(|group| may_describe(Resource::Group(&group.id)));
        for group in &mut shown.groups {
            group.topic.take_if(|name| !topic(name));
        }
        let figures = shown.nodes.iter_mut().flat_map(|node| &mut node.figures);
        for core in figures.flat_map(|figures| &mut figures.cores) {
            core.busiest.take_if(|busiest| !topic(&busiest.topic));
        }
        for finding in &mut shown.findings {
            if finding
                .partition
                .take_if(|(name, _)| !topic(name))
                .is_some()
            {
                finding.message = format!("{} in a topic that you may not describe", finding.kind);
                finding.command = None;
            }
        }
        shown.topic_count = shown.topics.len();
        shown.group_count = shown.groups.len();
        shown.move_count = shown.moves.len();
        shown.mirror_count = shown.mirrors.len();
        shown.mirrors.truncate(LISTED_MAX);
        shown.topics.truncate(LISTED_MAX);
        shown.groups.truncate(LISTED_MAX);
        shown.clients.truncate(LISTED_MAX);
        shown.moves.truncate(LISTED_MAX);
        shown
    }

    /// By the rule of `corelog cluster health`. Hints don't count.
    pub fn is_healthy(&self) -> bool {
        (self.offline, self.under_replicated) == (0, 0)
            && self.nodes.iter().all(|node| node.is_reachable)
            && self.findings.iter().all(|finding| !finding.is_problem)
    }

    /// For people. The status page says the same.
    pub fn verdict(&self) -> &'static str {
        let is_pending = self.findings.iter().any(|f| f.kind == Finding::PENDING);
        match (self.is_healthy(), is_pending) {
            (false, _) => "not healthy",
            (true, true) => "not known",
            (true, false) => "healthy",
        }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a status has only strings as keys")
    }

    /// # Errors
    /// What is wrong with the text.
    pub fn from_json(text: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(text).map_err(|error| error.to_string())
    }
}

fn shown_hint(mut hint: Hint, may_describe: &dyn Fn(Resource<'_>) -> bool) -> Option<Hint> {
    let without_topic = hint.without_topic.take();
    let is_hidden = |name: &mut String| !may_describe(Resource::Topic(name));
    if hint.topic.take_if(is_hidden).is_some() {
        (hint.message, hint.partition) = (without_topic?, None);
    }
    let group = hint.group.as_deref();
    let may_see = group.is_none_or(|group| may_describe(Resource::Group(group)));
    may_see.then_some(hint)
}
