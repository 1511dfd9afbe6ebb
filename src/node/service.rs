//! What the housekeeping thread does while the cores serve: it shows their figures, and watches their heartbeats.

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

const CORE_STUCK: FindingKind = FindingKind::problem("core_stuck");

/// How often statistics and heartbeats are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Returns only if a core fails, and says why.
pub(crate) async fn attend_cores(
    rt: &Runtime,
    supervisor: &mut Supervisor<'_>,
    board: &Board,
    process: Option<&Process>,
) -> Error {
    let mut watch = process.map(|process| Watch::new(process, supervisor));
    loop {
        let stuck = watch.as_mut().and_then(|watch| watch.look(supervisor));
        board.set_unready(stuck.or_else(|| supervisor.unready()));
        let samples = supervisor.samples();
        let sampling = async {
            while let (Ok((core, sample)), Some(watch)) = (samples.recv_async().await, &mut watch) {
                let figures = watch.observer.take(watch.began.elapsed(), core, sample);
                watch.show(figures);
            }
            pending().await
        };
        if let Ok(Err(error)) = timeout(rt, LOOK_EVERY, or(supervisor.next(), sampling)).await {
            return error;
        }
    }
}

/// What only real threads have: heartbeats, and figures that somebody reads.
struct Watch<'a> {
    process: &'a Process,
    watchdog: Watchdog,
    observer: Observer,
    monitor: Monitor,
    began: Instant,
}

impl<'a> Watch<'a> {
    fn new(process: &'a Process, supervisor: &Supervisor<'_>) -> Self {
        let plan = supervisor.plan();
        let began = Instant::now();
        Self {
            process,
            watchdog: Watchdog::new(process.heartbeats(), began),
            observer: Observer::new(plan.node.id, plan.node.cores),
            monitor: Monitor::new(plan.node.id.0),
            began,
        }
    }

    /// Says which core is stuck, if one is.
    fn look(&mut self, supervisor: &Supervisor<'_>) -> Option<String> {
        corelog_logging::log_due_repeats();
        let alive = self.watchdog.look(Instant::now());
        let stuck = alive.iter().position(|alive| !alive);
        self.process
            .systemd()
            .cores_are(stuck.map_or(Cores::Turning, |_| Cores::Stuck));
        let why = stuck.map(|core| format!("core {core} makes no progress"));
        let finding = why.clone().map(Finding::new);
        supervisor
            .plan()
            .findings
            .put(CORE_STUCK, Subject::Node, finding);
        self.process
            .board()
            .set_metrics(render(supervisor.stats(), &alive));
        let figures = self.observer.look(self.began.elapsed());
        self.show(figures);
        why
    }

    fn show(&mut self, figures: Option<Figures>) {
        let Some(figures) = figures else { return };
        let second = self.began.elapsed().as_secs();
        let (figures, report, changes) = self.monitor.observe(second, figures);
        for change in changes {
            match change {
                HintChange::Began(hint) => tracing::warn!(hint = hint.kind, "{}", hint.message),
                HintChange::Ended(hint) => {
                    tracing::info!(hint = hint.kind, "this has ended: {}", hint.message)
                }
            }
        }
        let board = self.process.board();
        board.desk().set_report(report, &figures.cluster);
        board.desk().add_breakdown(self.observer.take_breakdown());
        board.set_figures(figures);
    }
}
