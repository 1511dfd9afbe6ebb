//! The single path from a node's metrics to its hints, so that the log, `/metrics` and the status
//! page agree.

use std::sync::Arc;

use crate::diagnosis::{HintChange, SampledFinding};
use crate::interval::IntervalMetrics;
use crate::status::{MetricsReport, NodeHistory};
use crate::window::MetricsWindow;

/// Turns the metrics of each interval into a node's report and hints.
pub struct NodeMonitor {
    window: MetricsWindow,
    history: NodeHistory,
}

impl NodeMonitor {
    pub fn new(node: i32) -> Self {
        let window = MetricsWindow::default();
        let history = NodeHistory::new(node);
        Self { window, history }
    }

    /// Processes the metrics of one interval. `second` counts from the node's start.
    ///
    /// Returns the metrics with the hints and the disk forecast filled in, the node's report, and
    /// the hints that have begun or ended.
    pub fn observe(
        &mut self,
        second: u64,
        metrics: IntervalMetrics,
    ) -> (Arc<IntervalMetrics>, MetricsReport, Vec<HintChange>) {
        self.history.set_node_count(metrics.cluster.nodes as usize);
        self.history.observe_background(second, &metrics.background);
        let mirror_findings = metrics.mirrors.iter().filter_map(SampledFinding::of_mirror);
        self.history.set_findings(mirror_findings.chain(metrics.findings.clone()).collect());
        let changes = self.history.observe(second, metrics.end_ms, self.window.add(metrics));
        let report = self.history.report();

        let latest = self.window.latest_mut();
        let annotated = Arc::make_mut(latest);
        annotated.hints = self.history.active_hints().cloned().collect();
        annotated.disk = report.figures.disk;
        (Arc::clone(latest), report, changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BackgroundWorkMetrics;

    /// Returns the messages of the hints that begin or end within ten minutes. `backlog_mb` gives
    /// the backlog at each second.
    fn hint_messages(backlog_mb: fn(u64) -> u64) -> Vec<String> {
        let mut monitor = NodeMonitor::new(3);
        let changes = (0..600).flat_map(|second| {
            let background = vec![BackgroundWorkMetrics {
                kind: "compaction",
                backlog_bytes: backlog_mb(second) * 1_000_000,
                ..BackgroundWorkMetrics::default()
            }];
            let metrics = IntervalMetrics { background, ..IntervalMetrics::default() };
            monitor.observe(second, metrics).2
        });

        let message = |(HintChange::Began(hint) | HintChange::Ended(hint))| hint.message;
        changes.map(message).collect()
    }

    #[test]
    fn a_backlog_that_grows_for_minutes_is_named() {
        let expected = "node 3: background work (compaction) is falling behind; its backlog has grown for 5 minutes to 300 MB";
        assert_eq!(hint_messages(|second| second + second % 20 * 50), [expected]);
    }

    #[test]
    fn a_starved_consumer_has_a_hint_until_its_reports_end() {
        let mut monitor = NodeMonitor::new(3);
        let has_hint = |second: &u64| {
            let background = vec![BackgroundWorkMetrics {
                starved_reader_count: [20, 41, 62].contains(second).into(),
                ..BackgroundWorkMetrics::default()
            }];
            let metrics = IntervalMetrics { background, ..IntervalMetrics::default() };
            let (metrics, ..) = monitor.observe(*second, metrics);
            metrics.hints.iter().any(|hint| hint.kind == "slow_catch_up")
        };

        assert_eq!(Vec::from_iter((0..200).filter(has_hint)), Vec::from_iter(30..102));
    }

    #[test]
    fn a_disk_has_a_hint_only_if_it_stays_saturated() {
        let messages = |is_saturated: fn(u64) -> bool| {
            let mut monitor = NodeMonitor::new(3);
            let changes = (0..60).flat_map(|second| {
                let disk_writes = crate::DiskWriteTotals {
                    entry_bytes: second * 50_000_000,
                    journal_bytes: second * 5_000_000,
                    is_saturated: is_saturated(second),
                };
                let metrics = IntervalMetrics { seconds: 1.0, disk_writes, ..Default::default() };
                monitor.observe(second, metrics).2
            });
            Vec::from_iter(
                changes.map(|(HintChange::Began(hint) | HintChange::Ended(hint))| hint.message),
            )
        };

        let expected = "node 3: the disk is the limit; the node stores 50 MB/s of records, and writes 1.1 bytes per byte";
        assert_eq!(messages(|_| true), [expected]);
        assert_eq!(messages(|second| second % 20 < 7), [""; 0]);
    }

    #[test]
    fn bursts_and_a_constant_backlog_give_no_hint() {
        assert_eq!(hint_messages(|second| second % 200 * 50), [""; 0]);
        assert_eq!(hint_messages(|second| 5_000 + second / 60), [""; 0]);
    }
}
