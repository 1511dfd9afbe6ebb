//! The housekeeping thread's loop while the cores serve: it publishes their metrics, and watches
//! their heartbeats.

use std::time::{Duration, Instant};

use corelog_admin::http::Board;
use corelog_broker::{Finding, FindingKind, Subject};
use corelog_metrics::{Figures, HintChange, Monitor};
use corelog_rt::{Runtime, timeout};
use futures_lite::future::{or, pending};

use crate::cores::metrics::render;
use crate::cores::supervisor::Supervisor;
use crate::cores::watchdog::Watchdog;
use crate::error::Error;
use crate::figures::Observer;
use crate::host::systemd::Cores;
use crate::process::Process;

/// The health problem that a core makes no progress.
const CORE_STUCK: FindingKind = FindingKind::problem("core_stuck");

/// How often the heartbeats are checked and the statistics are published.
const LOOK_EVERY/*>CHECK_INTERVAL*/: Duration = Duration::from_secs(1);

/// Keeps `/ready` and the metrics current while the cores serve. Returns only if a core fails, with
/// its error.
pub(crate) async fn attend_cores/*>monitor_cores*/(
    rt: &Runtime,
    supervisor: &mut Supervisor<'_>,
    http_state: &Board,
    process: Option<&Process>,
) -> Error {
    let mut monitor = process.map(|process| Watch::new(process, supervisor));
    loop {
        let stuck = monitor.as_mut().and_then(|monitor| monitor.look(supervisor));
        http_state.set_unready(stuck.or_else(|| supervisor.unready()));
        let samples = supervisor.samples();
        let sampling = async {
            while let (Ok((core, sample)), Some(monitor)) = (samples.recv_async().await, &mut monitor) {
                let metrics = monitor.observer.take(monitor.began.elapsed(), core, sample);
                monitor.show(metrics);
            }
            pending().await
        };
        if let Ok(Err(error)) = timeout(rt, LOOK_EVERY, or(supervisor.next(), sampling)).await {
            return error;
        }
    }
}

/// Checks the heartbeats of the cores, and publishes their metrics. The simulator has none, because
/// it has no real threads.
struct Watch/*>CoreMonitor*/<'a> {
    process: &'a Process,
    watchdog: Watchdog,
    observer/*>collector*/: Observer,
    /// Derives the hints and the node's report from each interval's metrics.
    monitor: Monitor,
    began/*>started_at*/: Instant,
}

impl<'a> Watch<'a> {
    fn new(process: &'a Process, supervisor: &Supervisor<'_>) -> Self {
        let plan = supervisor.plan();
        let started_at = Instant::now();
        Self {
            process,
            watchdog: Watchdog::new(process.heartbeats(), started_at),
            observer: Observer::new(plan.node.id, plan.node.cores),
            monitor: Monitor::new(plan.node.id.0),
            began: started_at,
        }
    }

    /// Checks the heartbeats, and updates systemd, health and `/metrics`. Returns a message if a
    /// core is stuck.
    fn look/*>check_cores*/(&mut self, supervisor: &Supervisor<'_>) -> Option<String> {
        corelog_logging::log_due_repeats();
        let alive = self.watchdog.look(Instant::now());
        let stuck = alive.iter().position(|alive| !alive);
        self.process
            .systemd()
            .cores_are(stuck.map_or(Cores::Turning, |_| Cores::Stuck));
        let message = stuck.map(|core| format!("core {core} makes no progress"));
        let finding = message.clone().map(Finding::new);
        supervisor
            .plan()
            .findings
            .put(CORE_STUCK, Subject::Node, finding);
        self.process
            .board()
            .set_metrics(render(supervisor.stats(), &alive));
        let metrics = self.observer.look(self.began.elapsed());
        self.show(metrics);
        message
    }

    /// Publishes an interval's metrics, if any, to the HTTP listener. Logs hints that begin or end.
    fn show/*>publish*/(&mut self, metrics: Option<Figures>) {
        let Some(metrics) = metrics else { return };
        let second = self.began.elapsed().as_secs();
        let (metrics, report, changes) = self.monitor.observe(second, metrics);
        for change in changes {
            match change {
                HintChange::Began(hint) => tracing::warn!(hint = hint.kind, "{}", hint.message),
                HintChange::Ended(hint) => {
                    tracing::info!(hint = hint.kind, "this has ended: {}", hint.message)
                }
            }
        }
        let http_state = self.process.board();
        http_state.desk().set_report(report, &metrics.cluster);
        http_state.desk().add_breakdown(self.observer.take_breakdown());
        http_state.set_figures(metrics);
    }
}
