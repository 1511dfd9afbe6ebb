//! Inspects a replica before an operator gives up others: what does it hold, and is it sound?

use std::time::Duration;

use corelog_base::{GroupId, Offset};

use super::blocks;
use super::cx::{Cx, Driver};
use super::state::Scrub;
use crate::api::{Inspected, Inspection};
use crate::replica::condition::Condition;
use crate::step::job::{ConfirmJob, Job};
use crate::step::message::{Reply, ReplyTo};

/// How long other replicas get to repair what a scrub has found, and how often the scrub looks.
const REPAIR_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Answers from memory. Only a confirmation waits for a look at the disk, because a log is deleted on its word.
pub(crate) fn answer(cx: &mut Cx<'_>, reply_to: ReplyTo, group: GroupId, inspection: Inspection) {
    match (inspection, inspect(cx, group, inspection)) {
        (Inspection::Holds(end), Some(told)) if told.holds => {
            let job = ConfirmJob {
                reply_to,
                group,
                end,
            };
            cx.fx.jobs.push(Job::Confirm(job));
        }
        (_, told) => cx.fx.reply(reply_to, Reply::Inspected(told)),
    }
}

/// A file may have gone that nobody has read since.
pub(crate) async fn confirm(core: &impl Driver, job: ConfirmJob) {
    let has_files = core.log().has_all_files(job.group).await;
    core.repair(|cx| {
        let told = inspect(cx, job.group, Inspection::Holds(job.end)).map(|told| Inspected {
            holds: told.holds && has_files,
            ..told
        });
        cx.fx.reply(job.reply_to, Reply::Inspected(told));
    });
}

/// Starts a scrub if one is asked for. None while this node starts, and if the group is another core's.
fn inspect(cx: &mut Cx<'_>, id: GroupId, inspection: Inspection) -> Option<Inspected> {
    let view = cx.view;
    if !view.boot.is_complete() || !view.owns(id) {
        return None;
    }
    let is_here = view.consensus.configuration(id).is_some();
    let scrub = cx.state.scrub(id, view.now());
    if inspection == Inspection::Read && is_here && scrub.is_none() {
        cx.state.scrubs.insert(id, Scrub::UnderWay);
        cx.fx.jobs.push(Job::Scrub(id));
    }
    let condition = view.conditions.of(id);
    // Consensus may have dropped a failed replica. Its log is still on disk for the next start.
    let has_log = is_here || condition.has_failed();
    let has_state = has_log && !condition.has_lost_state() && view.consensus.refused(id).is_none();
    let is_unsound = matches!(scrub, Some(Scrub::Done { is_sound, .. }) if !is_sound);
    let stays_corrupt = view.replicas.get(&id).is_some_and(|replica| {
        let start = replica.partition().log_start();
        replica.upkeep.corrupt_above(start).is_some()
    });
    let is_corrupt = is_unsound || stays_corrupt || cx.state.is_repairing(id);
    let is_sound = has_state && !is_corrupt && condition == Condition::Serving;
    Some(Inspected {
        has_state,
        is_corrupt,
        is_read: matches!(scrub, Some(Scrub::Done { .. })),
        holds: matches!(inspection, Inspection::Holds(end) if is_sound && cx.log.has_committed(id, end)),
    })
}

/// Reads all segments of a replica. Corrupt blocks are repaired from other replicas, if there are any.
pub(crate) async fn run(core: &impl Driver, group: GroupId) {
    let rt = core.rt();
    let log = core.log();
    let stats = log.stats(group);
    let (mut from, end) = stats.map_or((Offset(0), Offset(0)), |log| (log.start, log.end));
    // Memory has these batches, so the log repairs them by itself.
    drop(log.scrub_placed(group).await);
    let mut is_sound = true;
    while from < end && !core.is_stopping() {
        let upto = log.segment_end(group, from).min(end);
        let corrupt = match log.holes(group, from..Offset(i64::MAX)).await {
            Ok(holes) => {
                let hole = holes.into_iter().find(|hole| hole.is_needed);
                hole.map(|hole| hole.offsets)
            }
            Err(_) => Some(from..upto),
        };
        if let Some(range) = corrupt {
            core.repair(|cx| {
                if blocks::has_others(&cx.view, group) {
                    blocks::start(cx, group, range)
                } else {
                    is_sound = false;
                }
            });
        }
        from = upto;
    }
    let until = rt.now() + REPAIR_MAX;
    let is_repairing = || core.repair(|cx| cx.state.is_repairing(group));
    while is_repairing() && rt.now() < until && !core.is_stopping() {
        rt.sleep(LOOK_EVERY).await;
    }
    let at = rt.now();
    core.repair(|cx| {
        if let Some(scrub) = cx.state.scrubs.get_mut(&group) {
            *scrub = Scrub::Done { at, is_sound };
        }
    });
}
