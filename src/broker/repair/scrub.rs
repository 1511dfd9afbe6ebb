//! Inspects a replica before other replicas or their logs are given up: which records it holds, and
//! whether they are intact.

use std::time::Duration;

use corelog_base::{GroupId, Offset};

use super::blocks;
use super::cx::{Cx, Driver};
use super::state::Scrub;
use crate::api::{Inspected, Inspection};
use crate::replica::condition::Condition;
use crate::step::job::{ConfirmJob, Job};
use crate::step::message::{Reply, ReplyTo};

/// How long a scrub waits for the repair of the corruption that it has found.
const REPAIR_MAX/*>REPAIR_WAIT_MAX*/: Duration = Duration::from_secs(5);
/// How often a scrub checks whether the repair has ended.
const LOOK_EVERY/*>POLL_INTERVAL*/: Duration = Duration::from_millis(100);

/// Replies to a request to inspect a replica, from memory if possible. Before it confirms that the
/// replica holds a log's records, a job checks the disk, because the requester will delete that
/// log.
pub(crate) fn answer/*>handle_inspection*/(cx: &mut Cx<'_>, reply_to: ReplyTo, group: GroupId, inspection: Inspection) {
    match (inspection, inspect(cx, group, inspection)) {
        (Inspection::Holds(end), Some(report)) if report.holds => {
            let job = ConfirmJob {
                reply_to,
                group,
                end,
            };
            cx.fx.jobs.push(Job::Confirm(job));
        }
        (_, report) => cx.fx.reply(reply_to, Reply::Inspected(report)),
    }
}

/// Replies whether the replica holds a log's records, after checking that all its files exist. A
/// file may have disappeared since it was last read.
pub(crate) async fn confirm/*>confirm_on_disk*/(core: &impl Driver, job: ConfirmJob) {
    let has_files = core.log().has_all_files(job.group).await;
    // Inspect again, because the replica may have changed during the check.
    core.repair(|cx| {
        let report = inspect(cx, job.group, Inspection::Holds(job.end)).map(|report| Inspected {
            holds: report.holds && has_files,
            ..report
        });
        cx.fx.reply(job.reply_to, Reply::Inspected(report));
    });
}

/// Returns the state of a local replica, and starts a scrub if `inspection` requests one. Returns
/// `None` during startup, and if another core owns the group.
fn inspect(cx: &mut Cx<'_>, group: GroupId, inspection: Inspection) -> Option<Inspected> {
    let view = cx.view;
    if !view.boot.is_complete() || !view.owns(group) {
        return None;
    }
    let is_in_consensus = view.consensus.configuration(group).is_some();
    let scrub = cx.state.scrub(group, view.now());
    if inspection == Inspection::Read && is_in_consensus && scrub.is_none() {
        cx.state.scrubs.insert(group, Scrub::UnderWay);
        cx.fx.jobs.push(Job::Scrub(group));
    }
    let condition = view.conditions.of(group);
    // Consensus may have dropped a failed replica. Its log is still on disk for the next start.
    let has_log = is_in_consensus || condition.has_failed();
    let has_state = has_log && !condition.has_lost_state() && view.consensus.refused(group).is_none();
    let has_scrub_failed = matches!(scrub, Some(Scrub::Done { is_sound: is_intact, .. }) if !is_intact);
    let stays_corrupt = view.replicas.get(&group).is_some_and(|replica| {
        let start = replica.partition().log_start();
        replica.upkeep.corrupt_above(start).is_some()
    });
    let is_corrupt = has_scrub_failed || stays_corrupt || cx.state.is_repairing(group);
    let is_intact = has_state && !is_corrupt && condition == Condition::Serving;
    Some(Inspected {
        has_state,
        is_corrupt,
        is_read: matches!(scrub, Some(Scrub::Done { .. })),
        holds: matches!(inspection, Inspection::Holds(end) if is_intact && cx.log.has_committed(group, end)),
    })
}

/// Scrubs a replica: reads and verifies all its segments, and records the outcome. Corrupt blocks
/// are repaired from other replicas, if there are any.
pub(crate) async fn run(core: &impl Driver, group: GroupId) {
    let rt = core.rt();
    let log = core.log();
    let stats = log.stats(group);
    let (mut from, end) = stats.map_or((Offset(0), Offset(0)), |stats| (stats.start, stats.end));
    // These batches are still in memory, so the log repairs them by itself.
    drop(log.scrub_placed(group).await);
    let mut is_intact = true;
    while from < end && !core.is_stopping() {
        let segment_end = log.segment_end(group, from).min(end);
        let corrupt = match log.holes(group, from..Offset(i64::MAX)).await {
            Ok(holes) => {
                let hole = holes.into_iter().find(|hole| hole.is_needed);
                hole.map(|hole| hole.offsets)
            }
            Err(_) => Some(from..segment_end),
        };
        if let Some(range) = corrupt {
            core.repair(|cx| {
                if blocks::has_others(&cx.view, group) {
                    blocks::start(cx, group, range)
                } else {
                    is_intact = false;
                }
            });
        }
        from = segment_end;
    }
    let deadline = rt.now() + REPAIR_MAX;
    let is_repairing = || core.repair(|cx| cx.state.is_repairing(group));
    while is_repairing() && rt.now() < deadline && !core.is_stopping() {
        rt.sleep(LOOK_EVERY).await;
    }
    let finished_at = rt.now();
    core.repair(|cx| {
        if let Some(scrub) = cx.state.scrubs.get_mut(&group) {
            *scrub = Scrub::Done { at: finished_at, is_sound: is_intact };
        }
    });
}
