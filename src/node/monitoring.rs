//! The housekeeping thread's loop while the cores serve: it publishes their metrics, and watches
//! their heartbeats.

use std::time::{Duration, Instant};

use corelog_admin::http::HttpState;
use corelog_host::systemd::CoreLiveness;
use corelog_metrics::{
    Finding, FindingKind, FindingSubject, HintChange, IntervalMetrics, NodeMonitor,
};
use corelog_metrics_collector::MetricsCollector;
use corelog_node_error::Error;
use corelog_rt::{Runtime, timeout};
use futures_lite::future::{or, pending};

use crate::cores::metrics::render_core_metrics;
use crate::cores::supervisor::Supervisor;
use crate::cores::watchdog::Watchdog;
use crate::process::HostProcess;

/// The health problem that a core makes no progress.
const CORE_STUCK: FindingKind = FindingKind::problem("core_stuck");
/// The health problem that the machine no longer has the address of a listener.
const ADDRESS_LOST: FindingKind = FindingKind::problem("address_lost");

/// How often the heartbeats are checked and the statistics are published.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps `/ready` and the metrics current while the cores serve. Returns only if a core fails, with
/// its error.
pub(crate) async fn monitor_cores(
    rt: &Runtime,
    supervisor: &mut Supervisor<'_>,
    http_state: &HttpState,
    process: Option<&HostProcess>,
) -> Error {
    let mut monitor = process.map(|process| CoreMonitor::new(process, supervisor));
    loop {
        let stuck = monitor.as_mut().and_then(|monitor| monitor.check_cores(supervisor));
        let lost = process.and_then(|process| report_lost_address(process, supervisor));
        http_state.set_unready_reason(stuck.or(lost).or_else(|| supervisor.unready_reason()));

        let samples = supervisor.samples();
        let sampling = async {
            while let (Ok((core, sample)), Some(monitor)) =
                (samples.recv_async().await, &mut monitor)
            {
                let metrics =
                    monitor.collector.add_sample(monitor.started_at.elapsed(), core, sample);
                monitor.publish(metrics);
            }
            pending().await
        };

        if let Ok(Err(error)) =
            timeout(rt, CHECK_INTERVAL, or(supervisor.next_reply(), sampling)).await
        {
            return error;
        }
    }
}

/// Sets or clears the health problem of a lost address, and returns its message.
fn report_lost_address(process: &HostProcess, supervisor: &Supervisor<'_>) -> Option<String> {
    let message = process.address_watch().problem();
    let finding = message.clone().map(Finding::new);
    supervisor.plan().findings.put(ADDRESS_LOST, FindingSubject::Node, finding);
    message
}

/// Checks the heartbeats of the cores, and publishes their metrics. The simulator has none, because
/// it has no real threads.
struct CoreMonitor<'a> {
    process: &'a HostProcess,
    watchdog: Watchdog,
    collector: MetricsCollector,
    /// Derives the hints and the node's report from each interval's metrics.
    monitor: NodeMonitor,
    started_at: Instant,
}

impl<'a> CoreMonitor<'a> {
    fn new(process: &'a HostProcess, supervisor: &Supervisor<'_>) -> Self {
        let plan = supervisor.plan();
        let started_at = Instant::now();
        Self {
            process,
            watchdog: Watchdog::new(process.heartbeats(), started_at),
            collector: MetricsCollector::new(plan.node.id, plan.node.cores),
            monitor: NodeMonitor::new(plan.node.id.0),
            started_at,
        }
    }

    /// Checks the heartbeats, and updates systemd, health and `/metrics`. Returns a message if a
    /// core is stuck.
    fn check_cores(&mut self, supervisor: &Supervisor<'_>) -> Option<String> {
        corelog_logging::log_due_repeats();

        let alive = self.watchdog.check(Instant::now());
        let stuck = alive.iter().position(|is_alive| !is_alive);
        self.process
            .systemd()
            .set_core_liveness(stuck.map_or(CoreLiveness::Running, |_| CoreLiveness::Stuck));

        let message = stuck.map(|core| format!("core {core} makes no progress"));
        let finding = message.clone().map(Finding::new);
        supervisor.plan().findings.put(CORE_STUCK, FindingSubject::Node, finding);

        self.process.http_state().set_core_metrics(render_core_metrics(supervisor.stats(), &alive));
        let metrics = self.collector.finish_if_overdue(self.started_at.elapsed());
        self.publish(metrics);
        message
    }

    /// Publishes an interval's metrics, if any, to the HTTP listener. Logs hints that begin or end.
    fn publish(&mut self, metrics: Option<IntervalMetrics>) {
        let Some(metrics) = metrics else { return };

        let second = self.started_at.elapsed().as_secs();
        let (metrics, report, changes) = self.monitor.observe(second, metrics);
        for change in changes {
            match change {
                HintChange::Began(hint) => tracing::warn!(hint = hint.kind, "{}", hint.message),
                HintChange::Ended(hint) => {
                    tracing::info!(hint = hint.kind, "resolved: {}", hint.message)
                }
            }
        }

        let http_state = self.process.http_state();
        let status = http_state.status_service();
        status.publish_report(report, &metrics.cluster);
        status.add_breakdown(self.collector.take_breakdown());
        http_state.add_interval_stats(metrics);

        self.collector.add_timestamps(&status.take_timestamps());
        let now = self.started_at.elapsed();
        status.start_timestamp_reads(|| self.collector.take_due_timestamp_reads(now));
    }
}
