//! The last hour of one node's metrics, and the hints that are derived from it.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::report::{HistoryPoint, MetricsReport};
use crate::background::BackgroundWorkMetrics;
use crate::diagnosis::rules::RuleInput;
use crate::diagnosis::{
    ALERTS, BacklogTracker, DiskSpaceTracker, FlushBaseline, Hint, HintChange, HintTracker,
    LagHistories, SampledFinding,
};
use crate::recent::RecentMetrics;

/// The time between two points of the history.
pub const HISTORY_STEP_SECONDS: u64 = 10;
/// The number of points in the history, which covers one hour.
pub(crate) const HISTORY_POINTS_MAX: usize = 360;
/// The number of hints of one kind that are logged and get a Prometheus series. The worst are kept.
const HINTS_PER_KIND_MAX: usize = 100;
/// The number of hints of one kind in a report. It is low because people read them.
const REPORTED_HINTS_PER_KIND_MAX: usize = 10;
/// The number of clients in a report. Those with the highest load are kept.
const REPORTED_CLIENTS_MAX: usize = 20;

/// Keeps the last hour of a node's metrics, and evaluates the hint rules against it. Its memory is
/// bounded by the size of the metrics that it receives.
#[derive(Default)]
pub(crate) struct NodeHistory {
    node: i32,
    /// The number of nodes in the cluster.
    node_count: usize,
    /// The time of the latest metrics, counted from the node's start.
    latest_second: u64,
    latest: RecentMetrics,
    /// The node's throughput and latency over the last hour, oldest first.
    points: VecDeque<HistoryPoint>,
    /// The number of the last sampled point, counted in steps of [`HISTORY_STEP_SECONDS`] from the
    /// node's start.
    last_point_number: Option<u64>,
    flushes: FlushBaseline,
    space: DiskSpaceTracker,
    lags: LagHistories,
    backlogs: BacklogTracker,
    findings: Vec<SampledFinding>,
    hints: HintTracker,
}

impl NodeHistory {
    pub(crate) fn new(node: i32) -> Self {
        Self { node, ..Self::default() }
    }

    /// Sets the size of the cluster, which decides whether other replicas can hide this node's slow
    /// disk from producers.
    pub(crate) fn set_node_count(&mut self, node_count: usize) {
        self.node_count = node_count;
    }

    /// Records the backlogs of background work in one second. They are not part of a report.
    pub(crate) fn observe_background(&mut self, second: u64, background: &[BackgroundWorkMetrics]) {
        self.backlogs.observe(second, background);
    }

    /// Replaces the findings from which hints are derived. Other nodes receive only the hints.
    pub(crate) fn set_findings(&mut self, findings: Vec<SampledFinding>) {
        self.findings = findings;
    }

    /// Records the latest metrics, evaluates the rules, and returns the hints that have begun or
    /// ended. Call it about once per second.
    ///
    /// `second` counts from the node's start. `wall_ms` is the time since 1970.
    pub(crate) fn observe(
        &mut self,
        second: u64,
        wall_ms: i64,
        mut metrics: RecentMetrics,
    ) -> Vec<HintChange> {
        // The trackers subtract earlier times from this one, so it must not go back.
        let second = second.max(self.latest_second);
        self.sample_if_due(second, &metrics);
        let forecast = self.space.forecast(second, &metrics);
        metrics.disk.full_in_seconds = forecast.full_in_seconds;
        metrics.usual_flush_us = self.flushes.usual_us();
        self.lags.observe(second, wall_ms, &mut metrics.groups);
        // Sort before the rules run, so that the limit per kind keeps the worst hints.
        metrics.groups.sort_by_key(|g| Reverse(g.lag_records));
        metrics.clients.sort_by_key(|c| Reverse(c.cost()));

        let input = RuleInput {
            node: self.node,
            node_count: self.node_count,
            metrics: &metrics,
            forecast: &forecast,
            lags: &self.lags,
            backlogs: &self.backlogs,
            findings: &self.findings,
        };
        let detected = ALERTS
            .iter()
            .flat_map(|alert| alert.detect_hints(input).into_iter().take(HINTS_PER_KIND_MAX));
        let changes = self.hints.update(detected.collect(), second, wall_ms);

        metrics.topics.sort_by_key(|topic| {
            let rate = topic.in_bytes_per_second + topic.out_bytes_per_second;
            Reverse((rate, topic.size_bytes))
        });
        metrics.clients.truncate(REPORTED_CLIENTS_MAX);
        // Other nodes need a client's groups only to explain a hint.
        let lagging = Vec::from_iter(self.hints.active().filter_map(|hint| hint.group.as_ref()));
        metrics.limited_clients.retain_mut(|client| {
            client.groups.retain(|group| lagging.contains(&group));
            client.is_throttled() || !client.groups.is_empty()
        });
        self.latest_second = second;
        self.latest = metrics;
        changes
    }

    pub(crate) fn active_hints(&self) -> impl Iterator<Item = &Hint> {
        self.hints.active()
    }

    /// Builds the node's report from its latest metrics, history and active hints.
    pub(crate) fn report(&self) -> MetricsReport {
        let kinds = ALERTS.iter().filter_map(|alert| alert.hint_kind());
        let hints = kinds.flat_map(|kind| {
            let of_kind = self.active_hints().filter(move |hint| hint.kind == kind);
            of_kind.take(REPORTED_HINTS_PER_KIND_MAX)
        });

        MetricsReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            up_seconds: self.latest_second,
            figures: self.latest.clone(),
            points: self.points.iter().copied().collect(),
            hints: hints.cloned().collect(),
        }
    }

    /// Adds a point to the history and samples the disk, once per [`HISTORY_STEP_SECONDS`]. Points
    /// that a stalled process has missed are filled with zeros.
    fn sample_if_due(&mut self, second: u64, metrics: &RecentMetrics) {
        let number = second / HISTORY_STEP_SECONDS;
        let missed = match self.last_point_number.replace(number) {
            Some(previous) if previous == number => return,
            Some(previous) => number - previous - 1,
            None => 0,
        };

        let gap = (0..missed).take(HISTORY_POINTS_MAX).map(|_| HistoryPoint::default());
        self.points.extend(gap.chain([HistoryPoint::from_metrics(metrics)]));
        self.points.drain(..self.points.len().saturating_sub(HISTORY_POINTS_MAX));

        self.flushes.sample(metrics.flush);
        self.space.sample(second, metrics);
    }
}
