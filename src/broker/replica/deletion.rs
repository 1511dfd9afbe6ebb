//! Retention and compaction of one replica, which need a permit.
//!
//! A node's metadata may be old: it has just started, or it is cut off. So deleting takes three steps:
//!
//! 1. The replica notes what it would delete now: a [`Deletion`].
//! 2. Its core catches up with the metadata by a quorum read, which gives a [`Permit`].
//! 3. The replica decides again, by the settings that it has then and by the permit's time. It deletes no more than it
//!    noted in step 1.
//!
//! A setting that was changed before step 1 is obeyed in step 3. A record that was committed after step 1 is neither
//! deleted nor the reason why another one is.
//!
//! The leader puts both bounds into the log. Retention is a new log start, which all replicas obey. Each replica
//! compacts its own segments, so a follower needs a permit too, and stays below its leader's bound.

use std::time::Duration;

use corelog_base::{LogIndex, Offset, TimestampMs};
use corelog_cluster::LEVEL_OF_SAFETY_RULES;
use corelog_consensus::In;
use corelog_log::Ages;

use super::commit::propose_start;
use super::cx::Cx;
use super::mirror_hold::{
    limit_retention, limit_to_way_back, note_removal, purge_start, review_hold,
};
use super::replica::Replica;
use super::write_times::Look;

/// The node has all metadata that was committed when it asked for this.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Permit {
    /// What the age of records, offsets, producers and transactional ids is judged by.
    pub(crate) time: TimestampMs,
}

/// What a replica would delete, by metadata that may be old and by its own clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Deletion {
    /// The start that retention asks for, and the ages that it went by.
    retention: Option<(Offset, Ages)>,
    /// Records below were hidden by DeleteRecords, and the way back no longer needs them.
    purge: Option<Offset>,
    /// Records below may be compacted.
    compaction: Option<Offset>,
}

/// Step 3. The permit must have been asked for after the deletion was noted.
pub(crate) fn delete(replica: &mut Replica, noted: Deletion, permit: Permit, cx: &mut Cx<'_>) {
    if may_propose(replica) {
        let now = permit.time;
        let retention = noted.retention.and_then(|(bound, ages)| {
            let wanted = retention_start(replica, &Ages { now, ..ages }, cx)?;
            Some(limit_retention(replica, wanted, now, cx).min(bound))
        });
        let purge = noted.purge.min(purge_start(replica, now, cx));
        if let Some(start) = retention.max(purge)
            && start > replica.partition.log_start()
        {
            note_removal(replica, start, cx);
            propose_start(replica, start, cx);
        }
    }
    if let Some(bound) = noted.compaction.filter(|_| may_compact(replica)) {
        compact(replica, bound, permit, cx);
    }
}

/// Step 1. None if there is nothing to delete.
pub(super) fn note(replica: &mut Replica, look: Look, cx: &mut Cx<'_>) -> Option<Deletion> {
    let mut retention = None;
    let mut purge = None;
    if replica.takes_appends() {
        let end = replica.partition.high_watermark();
        let ages = replica.upkeep.written.look(end, look, cx.outside.wall());
        let wanted = retention_start(replica, &ages, cx);
        review_hold(replica, wanted, look.wall, cx);
        retention = wanted
            .map(|wanted| (limit_retention(replica, wanted, look.wall, cx), ages))
            .filter(|(start, _)| *start > replica.partition.log_start());
        purge = purge_start(replica, look.wall, cx);
    }
    let backoff = cx.image.broker_settings().compaction_backoff;
    let is_due = may_compact(replica) && look.now.since(replica.upkeep.compaction_asked) >= backoff;
    let compaction = is_due.then(|| replica.partition.last_stable());
    (retention.is_some() || purge.is_some() || is_due).then_some(Deletion {
        retention,
        purge,
        compaction,
    })
}

/// An entry of the kind `LogStart` with a negative number is no start. It is the leader's bound of compaction, negated.
pub(super) fn compaction_bound(said: Offset) -> Option<Offset> {
    said.0.checked_neg().filter(|bound| *bound > 0).map(Offset)
}

/// A leader that is transferring its leadership waits until nothing is under way.
fn may_propose(replica: &Replica) -> bool {
    replica.takes_appends() && !replica.is_transferring
}

fn may_compact(replica: &Replica) -> bool {
    let follows = replica.partition.leading().is_none() && replica.check_health().is_ok();
    replica.assigned.settings.cleanup.compact && (follows || replica.takes_appends())
}

/// None if the log start stays.
fn retention_start(replica: &Replica, ages: &Ages, cx: &Cx<'_>) -> Option<Offset> {
    let partition = &replica.partition;
    let start = cx.outside.retention(replica.assigned.group, ages)?.offset;
    (start > partition.log_start() && start <= partition.high_watermark()).then_some(start)
}

/// Asks the log to compact records below `noted`.
fn compact(replica: &mut Replica, noted: Offset, permit: Permit, cx: &mut Cx<'_>) {
    let group = replica.assigned.group;
    // What was aborted there is gone.
    let compacted = cx.outside.compacted_upto(group);
    replica.partition.producers_mut().trim(compacted);
    // The log may be another one by now.
    let mut permitted = noted.min(replica.partition.last_stable());
    // A follower stays below its leader's bound, which includes the hold.
    if replica.partition.leading().is_some() || replica.assigned.is_lone() {
        permitted = limit_to_way_back(replica, permitted, permit.time, cx);
    }
    let upto = agree_on_bound(replica, permitted, cx);
    if !cx.consensus.rebuilds_follower(group) {
        cx.outside.shorten_loan(group);
    }
    let start = cx.outside.compact(group, permit.time, upto);
    let limit = start_limit(replica, cx);
    let start = start.and_then(|start| replica.upkeep.compaction_waits.choose(start, limit));
    let Some(start) = start else {
        replica.upkeep.compaction_asked = cx.outside.now();
        return;
    };
    // Asked again as soon as that is flushed.
    cx.outside.set_start(group, start);
    cx.fx.inputs.push(In::Compact { group, start });
}

/// Compacted entries can't be sent to a replica that catches up: it needs all segments instead. So compaction waits for
/// other replicas as long as it waits for consumers, which is `delete.retention.ms`, unless room is short.
fn start_limit(replica: &mut Replica, cx: &Cx<'_>) -> LogIndex {
    let wait_max = if cx.outside.is_short() {
        Duration::ZERO
    } else {
        replica.assigned.settings.compaction.delete_retention
    };
    let all = cx.starts(replica.assigned.group, LogIndex(u64::MAX));
    let waits = &mut replica.upkeep.compaction_waits;
    waits.limit(all, cx.outside.now(), wait_max)
}

/// How far this replica compacts, if its own permit reaches up to `permitted`. A leader tells the others.
fn agree_on_bound(replica: &Replica, permitted: Offset, cx: &mut Cx<'_>) -> Offset {
    // Below this level, the leader may run a version that names no bound.
    if replica.assigned.is_lone() || cx.image.level() < LEVEL_OF_SAFETY_RULES {
        return permitted;
    }
    let said = replica.upkeep.compaction_bound;
    if replica.partition.leading().is_none() {
        return permitted.min(said);
    }
    // One entry per pass is enough. The followers' segments end elsewhere, so it names all that is permitted.
    let compacted = cx.outside.compacted_upto(replica.assigned.group);
    if compacted.min(permitted) > said && may_propose(replica) {
        propose_start(replica, Offset(-permitted.0), cx);
    }
    permitted
}

#[cfg(test)]
#[path = "deletion_test.rs"]
mod tests;
