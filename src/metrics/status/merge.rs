//! Merges the reports of all nodes into the status of their cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::cluster::ClusterOverview;
use super::history::{HISTORY_POINTS_MAX, HISTORY_STEP_SECONDS};
use super::outage::outage_hints;
use super::report::{HistoryPoint, MetricsReport};
use crate::diagnosis::rules::{add_quota_cause, detect_tiny_batches};
use crate::diagnosis::{ALERTS, Hint};
use crate::mirror::MirrorMetrics;
use crate::recent::{ClientRates, ConsumerGroupMetrics, RecentMetrics, select_slowest};
use crate::throttling::LimitedClient;
use crate::tier::TieredTopicMetrics;

/// The age up to which a report counts as current. An older report only contributes to the history.
const REPORT_AGE_SECONDS_MAX: u64 = 5;

/// The time until a disk is full above which its hint is listed after the hints that affect
/// clients now.
const URGENT_DISK_SECONDS_MAX: u64 = 3600;

/// Returns a sort key that is lowest for the most urgent hint. Kinds of later versions rank below
/// the known kinds.
fn urgency_key(hint: &Hint) -> (bool, usize, u64) {
    let rank = ALERTS.iter().position(|alert| alert.hint_kind() == Some(hint.kind.as_str()));
    let seconds_left = hint.seconds_left.unwrap_or(u64::MAX);
    let can_wait = hint.kind == Hint::DISK_FILLING && seconds_left > URGENT_DISK_SECONDS_MAX;
    (can_wait, rank.unwrap_or(ALERTS.len()), seconds_left)
}

/// The latest report received from a node, with its age.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedReport<'a> {
    pub node: i32,
    pub age_seconds: u64,
    pub report: &'a MetricsReport,
}

impl ClusterOverview {
    /// Adds the metrics and hints of `reports` to a status that was built from the metadata: nodes,
    /// topics and partition counts. Reports from unknown nodes are ignored.
    #[must_use]
    pub fn with_reports(mut self, reports: &[ReceivedReport<'_>]) -> Self {
        self.hints = outage_hints(&self);

        let mut fresh_reports = Vec::new();
        for node in &mut self.nodes {
            let Some(received) = reports.iter().find(|received| received.node == node.id) else {
                continue;
            };

            merge_history(&mut self.history, received);
            node.version = Some(received.report.version.clone());
            if node.is_reachable && received.age_seconds <= REPORT_AGE_SECONDS_MAX {
                node.up_seconds = Some(received.report.up_seconds);
                // The lists are merged into the cluster's lists below.
                node.figures = Some(RecentMetrics {
                    topics: Vec::new(),
                    groups: Vec::new(),
                    clients: Vec::new(),
                    limited_clients: Vec::new(),
                    mirrors: Vec::new(),
                    tiered_topics: Vec::new(),
                    ..received.report.figures.clone()
                });
                fresh_reports.push(received);
            }
        }

        // The points were added newest first.
        self.history.reverse();

        let metrics: Vec<&RecentMetrics> =
            fresh_reports.iter().map(|received| &received.report.figures).collect();
        self.in_bytes_per_second = metrics.iter().map(|f| f.in_bytes_per_second).sum();
        self.in_records_per_second = metrics.iter().map(|f| f.in_records_per_second).sum();
        self.out_bytes_per_second = metrics.iter().map(|f| f.out_bytes_per_second).sum();

        let producing = fresh_reports.iter().filter(|n| n.report.figures.produce.count > 0);
        if let Some(slowest) =
            producing.max_by_key(|received| received.report.figures.produce.p99_us)
        {
            self.produce = slowest.report.figures.produce;
            self.phases = slowest.report.figures.phases;
            self.slowest_node = Some(slowest.node);
        }
        self.slowest_produces =
            select_slowest(metrics.iter().flat_map(|f| &f.slowest_produces).copied());

        self.add_topics(&metrics);
        self.tiered_topics =
            TieredTopicMetrics::merge_by_topic(metrics.iter().flat_map(|node| &node.tiered_topics));
        self.groups = merge_groups(&metrics);
        self.clients = merge_clients(&metrics);

        self.add_hints(fresh_reports.iter().flat_map(|received| &received.report.hints));
        self.add_throttling(&metrics);

        self
    }

    /// Lists the throttled clients of all nodes, and names their quotas in the hints about their
    /// groups.
    fn add_throttling(&mut self, metrics: &[&RecentMetrics]) {
        let mut clients =
            LimitedClient::merge(metrics.iter().flat_map(|node| &node.limited_clients));
        clients.retain(LimitedClient::is_throttled);

        for hint in &mut self.hints {
            add_quota_cause(hint, &clients);
        }

        for client in &mut clients {
            client.groups.clear();
        }
        self.throttled_clients = clients;
    }

    /// Sums the nodes' metrics into the lists of topics and mirrors, and sorts the topics by
    /// traffic.
    fn add_topics(&mut self, metrics: &[&RecentMetrics]) {
        // The binary searches below need the topics in the order of their names.
        self.topics.sort_by(|a, b| a.name.cmp(&b.name));
        for load in metrics.iter().flat_map(|node| &node.topics) {
            if let Ok(index) = self.topics.binary_search_by(|t| t.name.cmp(&load.name)) {
                let topic = &mut self.topics[index];
                topic.in_bytes_per_second += load.in_bytes_per_second;
                topic.in_records_per_second += load.in_records_per_second;
                topic.out_bytes_per_second += load.out_bytes_per_second;
                topic.size_bytes += load.size_bytes;
            }
        }

        self.mirrors = MirrorMetrics::merge_by_topic(metrics.iter().flat_map(|node| &node.mirrors));
        for mirror in &mut self.mirrors {
            let index = self.topics.binary_search_by(|t| t.name.cmp(&mirror.topic));
            // The total lag is unknown unless the leaders of all partitions have reported.
            if index.is_ok_and(|index| mirror.partitions < self.topics[index].partitions) {
                mirror.lag_records = None;
                mirror.lag_seconds = None;
            }
        }

        self.topics.sort_by_key(|topic| {
            let rate = topic.in_bytes_per_second + topic.out_bytes_per_second;
            (topic.is_internal, Reverse((rate, topic.size_bytes)))
        });
    }

    /// Adds the nodes' hints without duplicates, and sorts all hints by urgency. Hints of several
    /// nodes about the same client become one hint with the summed rates.
    fn add_hints<'a>(&mut self, reported: impl Iterator<Item = &'a Hint>) {
        for hint in reported {
            if self.hints.iter().any(|existing| existing.has_same_subject(hint)) {
                continue;
            }

            let mut client_hints = self.clients.iter().filter_map(detect_tiny_batches);
            let summed = client_hints.find(|summed| summed.has_same_subject(hint));
            self.hints
                .push(Hint { since_ms: hint.since_ms, ..summed.unwrap_or_else(|| hint.clone()) });
        }

        self.hints.sort_by_key(urgency_key);
    }
}

/// Adds one node's points to `history`, which has the newest point first. Points are aligned by
/// their age, because the clocks of nodes differ.
fn merge_history(history: &mut Vec<HistoryPoint>, received: &ReceivedReport<'_>) {
    let missed =
        usize::try_from(received.age_seconds / HISTORY_STEP_SECONDS).unwrap_or(HISTORY_POINTS_MAX);
    for (index, point) in (missed..HISTORY_POINTS_MAX).zip(received.report.points.iter().rev()) {
        history.resize(history.len().max(index + 1), HistoryPoint::default());
        let sum = &mut history[index];
        sum.in_bytes += point.in_bytes;
        sum.out_bytes += point.out_bytes;
        sum.p99_us = sum.p99_us.max(point.p99_us);
    }
}

/// Merges the groups of all nodes into one list, largest lag first.
///
/// Each node reports only its part of a share group, so these parts are summed. Any other group is
/// reported twice only just after its coordinator has moved, and the first entry is kept.
fn merge_groups(metrics: &[&RecentMetrics]) -> Vec<ConsumerGroupMetrics> {
    let mut by_id: BTreeMap<&str, ConsumerGroupMetrics> = BTreeMap::new();
    for group in metrics.iter().flat_map(|node| &node.groups) {
        let add = |sum: &mut ConsumerGroupMetrics| {
            if group.members.is_none() {
                sum.topic_lags = [sum.take_topic_lags(), group.clone().take_topic_lags()].concat();
                sum.lag_records += group.lag_records;
                sum.is_lag_partial |= group.is_lag_partial;
                sum.is_age_partial |= group.is_age_partial;
                sum.lag_seconds = sum.lag_seconds.max(group.lag_seconds);
                let trends = sum.trend_records_per_minute.zip(group.trend_records_per_minute);
                sum.trend_records_per_minute = trends.map(|(a, b)| a + b);
            }
        };

        let entry = by_id.entry(&group.id);
        entry.and_modify(add).or_insert_with(|| group.clone());
    }

    let mut groups: Vec<ConsumerGroupMetrics> = by_id.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.lag_records));
    groups
}

/// Sums each client's rates over all nodes, and returns the clients with the highest load first.
fn merge_clients(metrics: &[&RecentMetrics]) -> Vec<ClientRates> {
    let mut by_name: BTreeMap<(&str, &str), ClientRates> = BTreeMap::new();
    for client in metrics.iter().flat_map(|node| &node.clients) {
        let add = |sum: &mut ClientRates| {
            sum.connections += client.connections;
            sum.busy_per_mille += client.busy_per_mille;
            sum.requests_per_second += client.requests_per_second;
            sum.produces_per_second += client.produces_per_second;
            sum.in_bytes_per_second += client.in_bytes_per_second;
            sum.out_bytes_per_second += client.out_bytes_per_second;
        };

        let entry = by_name.entry((&client.id, &client.principal));
        entry.and_modify(add).or_insert_with(|| client.clone());
    }

    let mut clients: Vec<ClientRates> = by_name.into_values().collect();
    clients.sort_by_key(|client| Reverse(client.cost()));
    clients
}
