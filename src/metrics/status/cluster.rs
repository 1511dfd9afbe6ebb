//! The status of the whole cluster, as one node sees it.

use std::cmp::Reverse;

use crate::{LimitedClient, SlowProduce, TieredTopicMetrics};
use serde::{Deserialize, Serialize};

use super::report::HistoryPoint;
use crate::diagnosis::Hint;
use crate::humanize::format_name;
use crate::mirror::MirrorMetrics;
use crate::recent::{
    ClientRates, ConsumerGroupMetrics, LatencyPercentiles, ProducePhaseLatencies, RecentMetrics,
};

/// The maximum length of each list of topics, groups, clients, reassignments and mirrors that a
/// viewer gets.
const LIST_ITEMS_MAX: usize = 1_000;

/// The level of detail that a client requests for the cluster's status. The discriminants are part
/// of the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatusDetail {
    /// The hints alone.
    Hints = 1,
    /// Everything except the findings, which need a request to every core of every node.
    Metrics = 2,
    /// Hints, metrics and the findings of the health check.
    Everything = 3,
}

/// Something whose name and metrics are shown only if the viewer may describe it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatusResource<'a> {
    Topic(&'a str),
    Group(&'a str),
    /// The clients of a principal. Their ids often contain the name of a group, and their traffic
    /// is that of topics. So another principal needs Describe on all topics and groups.
    ClientsOf(&'a str),
}

impl StatusResource<'_> {
    /// The topic name that only an ACL for all topics matches.
    pub const ALL_TOPICS: Self = Self::Topic("*");
    /// The group name that only an ACL for all groups matches.
    pub const ALL_GROUPS: Self = Self::Group("*");
}

/// The health, load and hints of the whole cluster, as the status page and `corelog top` show them.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterOverview {
    /// The current time on the responding node, in milliseconds since 1970.
    pub now_ms: i64,
    /// The id of the node that built this status.
    pub answered_by: i32,
    pub cluster_id: Option<String>,
    /// Always true. Without it, the commands of 0.6 assume that nodes don't exchange their metrics.
    pub is_upgrade_finalized: bool,
    pub partitions: u32,
    /// The number of offline partitions.
    pub offline: u32,
    /// The number of under-replicated partitions.
    pub under_replicated: u32,
    /// The active hints of all nodes, most urgent first.
    pub hints: Vec<Hint>,
    /// The problems and warnings of `corelog cluster health`.
    pub findings: Vec<StatusFinding>,
    pub nodes: Vec<NodeOverview>,
    pub in_bytes_per_second: u64,
    pub in_records_per_second: u64,
    pub out_bytes_per_second: u64,
    /// The produce latency on `slowest_node`.
    pub produce: LatencyPercentiles,
    /// The latency of each produce phase on `slowest_node`.
    pub phases: ProducePhaseLatencies,
    /// The node with the highest 99th percentile of produce latency.
    pub slowest_node: Option<i32>,
    /// The slowest recent produce requests of all nodes, slowest first.
    pub slowest_produces: Vec<SlowProduce>,
    /// The cluster's throughput and latency, with one point per [`crate::HISTORY_STEP_SECONDS`],
    /// oldest first.
    pub history: Vec<HistoryPoint>,
    /// The topics, busiest first, with internal topics at the end.
    pub topics: Vec<TopicOverview>,
    /// The number of topics that the viewer may describe, including those truncated from `topics`.
    pub topic_count: usize,
    /// The consumer groups, largest lag first.
    pub groups: Vec<ConsumerGroupMetrics>,
    /// The number of groups before `groups` was truncated.
    pub group_count: usize,
    /// The clients, highest load first.
    pub clients: Vec<ClientRates>,
    /// The clients that a quota slows down on any node, without their groups.
    pub throttled_clients: Vec<LimitedClient>,
    /// The partition reassignments in progress.
    pub moves: Vec<ReassignmentOverview>,
    /// The number of reassignments before `moves` was truncated.
    pub move_count: usize,
    /// The mirrored topics, worst state first.
    pub mirrors: Vec<MirrorMetrics>,
    /// The number of mirrored topics before `mirrors` was truncated.
    pub mirror_count: usize,
    /// The tiered topics, worst state first. They cover only the leaders that have reported.
    pub tiered_topics: Vec<TieredTopicMetrics>,
    /// The number of tiered topics before `tiered_topics` was truncated.
    pub tiered_topic_count: usize,
}

/// One node's entry in the cluster's status.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeOverview {
    pub id: i32,
    pub address: String,
    pub rack: Option<String>,
    /// Whether the node is a voter of the controller quorum.
    pub is_voter: bool,
    pub is_draining: bool,
    pub is_reachable: bool,
    /// The time at which `is_reachable` last changed, in milliseconds since 1970.
    pub since_ms: Option<i64>,
    /// The number of partitions that the node leads.
    pub leads: u32,
    /// The number of replicas on the node.
    pub replicas: u32,
    pub version: Option<String>,
    pub up_seconds: Option<u64>,
    /// The node's metrics, or `None` without a recent report. Their lists of topics, groups,
    /// clients and mirrors are empty, because these are merged into the cluster's lists.
    pub figures: Option<RecentMetrics>,
}

/// One topic's entry in the cluster's status, with its traffic summed over all nodes.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicOverview {
    pub name: String,
    pub is_internal: bool,
    pub partitions: u32,
    /// The replication factor.
    pub replicas: usize,
    pub in_bytes_per_second: u64,
    pub in_records_per_second: u64,
    pub out_bytes_per_second: u64,
    /// The total size of the topic's replicas on the nodes that have reported recently.
    pub size_bytes: u64,
}

/// A problem or a warning from the cluster's health check.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusFinding {
    pub kind: String,
    /// Whether the finding makes the cluster unhealthy. Otherwise it is a warning.
    pub is_problem: bool,
    pub node: Option<i32>,
    /// The topic and index of the first affected partition.
    pub partition: Option<(String, i32)>,
    /// The number of affected partitions.
    pub partition_count: u32,
    pub message: String,
    /// The command that is suggested to the operator.
    pub command: Option<String>,
}

/// A partition that is being reassigned.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ReassignmentOverview {
    pub topic: String,
    pub partition: i32,
    /// The node ids of the replicas before the reassignment.
    pub from: Vec<i32>,
    /// The node ids of the target replicas.
    pub to: Vec<i32>,
    pub reason: String,
}

impl StatusFinding {
    /// The kind of the placeholder that [`Self::pending`] returns.
    const PENDING_KIND: &str = "findings_pending";

    /// Returns a placeholder for findings that have not arrived yet. An empty list would mean that
    /// there are none.
    pub fn pending() -> Self {
        Self {
            kind: Self::PENDING_KIND.to_owned(),
            message: "some nodes have not reported their health yet".to_owned(),
            command: Some("corelog cluster health".to_owned()),
            ..Self::default()
        }
    }
}

impl StatusDetail {
    /// Decodes a level of detail. Returns `None` for 0 or less. Unknown higher levels, which a
    /// later client may request, mean everything.
    pub fn from_wire(number: i8) -> Option<Self> {
        match number {
            ..=0 => None,
            1 => Some(Self::Hints),
            2 => Some(Self::Metrics),
            3.. => Some(Self::Everything),
        }
    }
}

impl ClusterOverview {
    /// Returns the status that one viewer may see: without the topics, groups and clients that
    /// `may_describe` refuses, and with lists of bounded length. The caller filters the findings.
    pub fn for_viewer(
        &self,
        detail: StatusDetail,
        may_describe: &dyn Fn(StatusResource<'_>) -> bool,
    ) -> Self {
        let may_see_topic = |name: &str| may_describe(StatusResource::Topic(name));
        let hints = self.hints.iter().filter_map(|hint| {
            redact_hint(self.without_hidden_lag(hint, may_describe), may_describe)
        });
        if detail == StatusDetail::Hints {
            return Self {
                now_ms: self.now_ms,
                answered_by: self.answered_by,
                hints: hints.collect(),
                ..Self::default()
            };
        }

        let mut visible = self.clone();
        visible.hints = hints.collect();
        visible.topics.retain(|listed| may_see_topic(&listed.name));
        visible.mirrors.retain(|listed| may_see_topic(&listed.topic));
        visible.tiered_topics.retain(|listed| may_see_topic(&listed.topic));
        visible.moves.retain(|listed| may_see_topic(&listed.topic));
        visible.groups =
            self.groups.iter().filter_map(|group| group.for_viewer(may_describe)).collect();
        visible.groups.sort_by_key(|group| Reverse(group.lag_records));

        let metrics = visible.nodes.iter_mut().flat_map(|node| &mut node.figures);
        for core in metrics.flat_map(|metrics| &mut metrics.cores) {
            core.busiest.take_if(|busiest| !may_see_topic(&busiest.topic));
        }

        let may_see_clients = |principal: &str| may_describe(StatusResource::ClientsOf(principal));
        visible.clients.retain(|client| may_see_clients(&client.principal));
        visible.throttled_clients.retain(|client| may_see_clients(&client.principal));

        // Count after filtering, so that the counts reveal nothing about hidden resources.
        visible.topic_count = visible.topics.len();
        visible.group_count = visible.groups.len();
        visible.move_count = visible.moves.len();
        visible.mirror_count = visible.mirrors.len();
        visible.tiered_topic_count = visible.tiered_topics.len();

        visible.tiered_topics.truncate(LIST_ITEMS_MAX);
        visible.mirrors.truncate(LIST_ITEMS_MAX);
        visible.topics.truncate(LIST_ITEMS_MAX);
        visible.groups.truncate(LIST_ITEMS_MAX);
        visible.clients.truncate(LIST_ITEMS_MAX);
        visible.moves.truncate(LIST_ITEMS_MAX);

        visible
    }

    /// Returns the hint, without its figures if they include a group's lag in a hidden topic.
    fn without_hidden_lag(
        &self,
        hint: &Hint,
        may_describe: &dyn Fn(StatusResource<'_>) -> bool,
    ) -> Hint {
        let mut redacted = hint.clone();
        let is_hidden = |name: &str| !may_describe(StatusResource::Topic(name));
        if let Some(id) = &hint.group
            && (hint.topic.as_deref().is_some_and(is_hidden)
                || self
                    .groups
                    .iter()
                    .any(|group| group.id == *id && group.has_hidden_lag(may_describe)))
        {
            let cause =
                hint.quota.as_ref().map(|quota| format!("; the quota {quota} throttles it"));
            redacted.message = format!(
                "group {} lags, at least partly in a topic that you may not describe{}",
                format_name(id),
                cause.unwrap_or_default()
            );
            redacted.without_topic = Some(redacted.message.clone());
        }

        redacted
    }

    /// Returns whether the cluster is healthy by the rule of `corelog cluster health`. Hints don't
    /// count.
    pub fn is_healthy(&self) -> bool {
        self.offline == 0
            && self.under_replicated == 0
            && self.nodes.iter().all(|node| node.is_reachable)
            && self.findings.iter().all(|finding| !finding.is_problem)
    }

    /// Returns `healthy`, `not healthy`, or `not known` while findings are pending. The status page
    /// uses the same words.
    pub fn health_label(&self) -> &'static str {
        let is_pending = self.findings.iter().any(|f| f.kind == StatusFinding::PENDING_KIND);
        match (self.is_healthy(), is_pending) {
            (false, _) => "not healthy",
            (true, true) => "not known",
            (true, false) => "healthy",
        }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a status has only strings as keys")
    }

    /// Parses a status from JSON.
    ///
    /// # Errors
    /// The parser's message, if `text` is not a valid status.
    pub fn from_json(text: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(text).map_err(|error| error.to_string())
    }
}

impl ConsumerGroupMetrics {
    /// Returns the row with only the lag in the topics that the viewer may describe. Returns `None`
    /// if the viewer may not describe the group.
    pub fn for_viewer(&self, may_describe: &dyn Fn(StatusResource<'_>) -> bool) -> Option<Self> {
        let mut visible = may_describe(StatusResource::Group(&self.id)).then(|| self.clone())?;
        let mut lags = visible.take_topic_lags();
        if self.has_hidden_lag(may_describe) {
            lags.retain(|lag| may_describe(StatusResource::Topic(&lag.topic)));
            visible.lag_records = lags.iter().map(|lag| lag.records).fold(0, u64::saturating_add);
            visible.lag_seconds = lags.iter().map(|lag| lag.seconds).max().unwrap_or(0);
            visible.uncommitted_seconds = self.uncommitted_seconds.min(visible.lag_seconds);
            visible.topic = lags.into_iter().max_by_key(|lag| lag.records).map(|lag| lag.topic);
            visible.is_lag_partial = true;
            visible.trend_records_per_minute = None;
        }

        Some(visible)
    }

    /// Returns whether the group lags in a topic that the viewer may not describe.
    pub(crate) fn has_hidden_lag(&self, may_describe: &dyn Fn(StatusResource<'_>) -> bool) -> bool {
        let mut topics = self.topic_lags.iter().map(|lag| &lag.topic).chain(&self.topic);
        topics.any(|name| !may_describe(StatusResource::Topic(name)))
    }
}

/// Removes the topic from a hint if the viewer may not describe it. Returns `None` if the hint then
/// has no message, or if the viewer may not describe its group or client.
pub(crate) fn redact_hint(
    mut hint: Hint,
    may_describe: &dyn Fn(StatusResource<'_>) -> bool,
) -> Option<Hint> {
    let without_topic = hint.without_topic.take();
    let is_hidden = |name: &mut String| !may_describe(StatusResource::Topic(name));
    if hint.topic.take_if(is_hidden).is_some() {
        hint.message = without_topic?;
        hint.partition = None;
    }

    // The hints of earlier releases have no principal.
    let principal = hint.principal.as_deref().unwrap_or_default();
    if hint.client.is_some() && !may_describe(StatusResource::ClientsOf(principal)) {
        return None;
    }

    let group = hint.group.as_deref();
    let may_see = group.is_none_or(|group| may_describe(StatusResource::Group(group)));
    may_see.then_some(hint)
}
