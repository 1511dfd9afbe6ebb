//! What the housekeeping thread does while the cores serve: it shows their figures, and watches their heartbeats.

use std::sync::Arc;
use std::time::{Duration, Instant};

use corelog_broker::{Finding, FindingKind, Subject};
use corelog_front::http::Board;

use crate::cores::metrics::render;
use crate::cores::supervisor::Supervisor;
use crate::cores::watchdog::Watchdog;
use crate::data_dir::empty_folders::remove_empty_topic_folders;
use crate::figures::Observer;
use crate::host::signals::Signals;
use crate::host::systemd::{Cores, Systemd};

const CORE_STUCK: FindingKind = FindingKind::problem("core_stuck");

/// How often statistics and heartbeats are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Until a signal (Ok), or until a core fails.
pub(crate) async fn serve_until(
    signals: &mut Signals,
    supervisor: &mut Supervisor,
    board: &Board,
    systemd: &Systemd,
) -> Result<(), String> {
    tokio::spawn(remove_empty_topic_folders(supervisor.plan().dir.clone()));
    let mut watchdog = Watchdog::new(supervisor.heartbeats(), Instant::now());
    let mut looks = tokio::time::interval(LOOK_EVERY);
    let (plan, samples, began) = (supervisor.plan(), supervisor.samples(), Instant::now());
    let mut observer = Observer::new(plan.node.id, plan.node.cores);
    let show = |figures: Option<_>| {
        figures
            .into_iter()
            .for_each(|f| board.set_figures(Arc::new(f)))
    };
    loop {
        tokio::select! {
            () = signals.next() => return Ok(()),
            report = supervisor.next() => return report.map(|_| ()),
            Ok((core, sample)) = samples.recv_async() => show(observer.take(began.elapsed(), core, sample)),
            _ = looks.tick() => {
                corelog_logging::log_due_repeats();
                let alive = watchdog.look(Instant::now());
                let stuck = alive.iter().position(|alive| !alive);
                systemd.cores_are(stuck.map_or(Cores::Turning, |_| Cores::Stuck));
                let why = stuck.map(|core| format!("core {core} makes no progress"));
                let finding = why.clone().map(Finding::new);
                supervisor.plan().findings.put(CORE_STUCK, Subject::Node, finding);
                board.set_unready(why.or_else(|| supervisor.unready()));
                board.set_metrics(render(supervisor.stats(), &alive));
                show(observer.look(began.elapsed(), &alive, supervisor.connections()));
            }
        }
    }
}
