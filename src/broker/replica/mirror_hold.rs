//! Keeps a partition from deleting what the other cluster of a mirror needs.
//!
//! | partition | keeps the offsets from | against |
//! |---|---|---|
//! | a mirror | its source's log start | retention |
//! | with a way back | the end of the way back | retention, compaction, DeleteRecords |
//!
//! Only the leader decides. Followers obey its log starts and its bounds of compaction.

use std::time::Duration;

use corelog_base::{HoldState, MirrorHold, Offset, Role, TimestampMs};

use super::cx::Cx;
use super::mirror_facts::{
    age, checked_age, latest_facts, store_if_due, stores_facts, time_before, tracker, tracker_mut,
};
use super::replica::Replica;
use super::role::target;

/// With less of the disk free, nothing is held.
const FREE_PERCENT_MIN: u64 = 20;
const FREE_PERCENT_WARNING: u64 = 25;
/// A shorter stall is not stored, so a restart of the mirror process costs no entries.
const STALL_MIN: Duration = Duration::from_secs(60);
/// A late report may name an old end. The next one corrects that within this time.
const REPORT_SETTLES: Duration = Duration::from_secs(5);

/// Limits the log start that retention asks for.
pub(super) fn limit_retention(
    replica: &Replica,
    wanted: Offset,
    now: TimestampMs,
    cx: &Cx<'_>,
) -> Offset {
    let held = held_from(replica, cx).filter(|_| !has_ended(replica, now, cx));
    let inherited = inherited_start(replica, wanted, now, cx);
    held.into_iter().chain(inherited).fold(wanted, Offset::min)
}

/// Limits an offset below which records are to be removed to what has gone back. That includes all
/// of compaction, because Kafka can't be given a gap.
pub(super) fn limit_to_way_back(
    replica: &Replica,
    wanted: Offset,
    now: TimestampMs,
    cx: &Cx<'_>,
) -> Offset {
    let held = way_back_end(replica, cx).filter(|_| !has_ended(replica, now, cx));
    held.map_or(wanted, |from| from.min(wanted))
}

/// Whether DeleteRecords may only hide the records below `start`.
pub(super) fn must_hide(replica: &Replica, start: Offset, cx: &Cx<'_>) -> bool {
    // DeleteRecords has no permit, so the metadata may not show the way back yet.
    let end = way_back_end(replica, cx).or(latest_facts(replica).way_back_end);
    end.is_some_and(|end| end < start)
}

/// The log start that frees the hidden records which nobody needs. None if there are none.
pub(super) fn purge_start(replica: &Replica, now: TimestampMs, cx: &Cx<'_>) -> Option<Offset> {
    let start = replica.partition.log_start();
    let hidden_below = replica.partition.visible_start();
    if hidden_below == start {
        return None;
    }
    // A standby that ends below the log start, such as a new one, goes on at the clients' start.
    let is_overtaken = tracker(replica).is_some_and(|tracker| {
        tracker
            .reported_way_back_end()
            .is_some_and(|end| end < start)
            && tracker.time_without_progress(cx.outside.now()) >= REPORT_SETTLES
    });
    // The way back cannot pass corrupt records, and a trim is the operator's way to give them up.
    let corrupt = replica.upkeep.corrupt_above(start);
    if is_overtaken || corrupt.is_some_and(|range| range.start < hidden_below) {
        return Some(hidden_below);
    }
    Some(limit_to_way_back(replica, hidden_below, now, cx)).filter(|limit| *limit > start)
}

/// Records for health that a ready leader removes the records below `upto`.
pub(super) fn note_removal(replica: &mut Replica, upto: Offset, cx: &Cx<'_>) {
    if held_from(replica, cx).is_some_and(|from| from < upto) && is_disk_short(cx) {
        let facts = &mut tracker_mut(replica, cx.outside.now()).latest;
        facts.released_upto = facts.released_upto.max(Some(upto));
    }
}

/// Updates a ready leader's hold, once per round. `wanted` is the start that retention asks for.
pub(super) fn review_hold(
    replica: &mut Replica,
    wanted: Option<Offset>,
    now: TimestampMs,
    cx: &mut Cx<'_>,
) {
    let generation = replica.partition.role().generation;
    if generation == 0 || !stores_facts(replica, cx) {
        return;
    }
    if target(replica, cx.image).is_none_or(|target| target.generation != generation) {
        return;
    }
    if way_back_end(replica, cx).is_some() {
        note_removal(
            replica,
            cx.outside.compacted_upto(replica.assigned.group),
            cx,
        );
    }
    update_facts(replica, cx);
    let hold = held_from(replica, cx).map(|from| MirrorHold {
        from,
        state: hold_state(replica, from, wanted, now, cx),
    });
    replica.feed.get_or_insert_default().hold = hold;
    store_if_due(replica, cx);
}

/// Notes a stall, and drops the facts that no longer apply.
fn update_facts(replica: &mut Replica, cx: &Cx<'_>) {
    let from = held_from(replica, cx);
    let way_back_end = way_back_end(replica, cx);
    let is_waiting = from.is_some() && way_back_end < Some(replica.partition.last_stable());
    let has_way_back = target(replica, cx.image).is_some_and(|target| target.reverse);
    let now = cx.outside.now();
    let tracker = tracker_mut(replica, now);
    let stall = tracker.time_without_progress(now);
    if !is_waiting {
        tracker.note_progress(now);
    } else if stall >= STALL_MIN.min(hold_time(cx) / 2) {
        tracker
            .latest
            .stalled_since
            .get_or_insert(time_before(cx.outside.wall(), stall));
    }
    let facts = &mut tracker.latest;
    for time in [&mut facts.promoted_at, &mut facts.stalled_since] {
        time.take_if(|time| checked_age(*time, cx.outside.wall()).is_none());
    }
    facts.way_back_end.take_if(|_| !has_way_back);
    facts
        .released_upto
        .take_if(|upto| from.is_none_or(|from| from >= *upto));
}

fn hold_state(
    replica: &Replica,
    from: Offset,
    wanted: Option<Offset>,
    now: TimestampMs,
    cx: &Cx<'_>,
) -> HoldState {
    let facts = latest_facts(replica);
    let stall = stall_time(replica, now);
    let is_needed = wanted.max(Some(replica.partition.visible_start()))
        > Some(from.max(replica.partition.log_start()))
        || facts.stalled_since.is_some();
    if facts.released_upto.is_some() {
        HoldState::EndedByDisk
    } else if stall >= hold_time(cx) {
        HoldState::EndedByTime
    } else if is_needed && cx.outside.free_disk_percent() < FREE_PERCENT_WARNING {
        HoldState::EndsSoonByDisk
    } else if stall >= hold_time(cx) / 2 {
        HoldState::EndsSoonByTime
    } else {
        HoldState::Holding
    }
}

/// The first offset of the partition's hold, even if that has ended.
fn held_from(replica: &Replica, cx: &Cx<'_>) -> Option<Offset> {
    if replica.partition.role().role != Role::Mirror {
        return way_back_end(replica, cx);
    }
    let topic = cx.image.topic(replica.assigned.key.topic)?;
    let applies = !topic.has_own_retention() && !hold_time(cx).is_zero();
    latest_facts(replica).source_start.filter(|_| applies)
}

/// None unless records are held for a way back.
fn way_back_end(replica: &Replica, cx: &Cx<'_>) -> Option<Offset> {
    let role = replica.partition.role();
    let applies = target(replica, cx.image)?.reverse
        && role.role != Role::Mirror
        && stores_facts(replica, cx)
        && !hold_time(cx).is_zero();
    let end = latest_facts(replica).way_back_end.or(role.promotion_offset);
    applies.then(|| end.unwrap_or_default())
}

/// The source's log start, while it still limits retention after a promotion.
///
/// Kafka deletes whole segments, and closes them later than corelog. A group that has just moved
/// may still need that surplus. So the mirrored records count as one segment: they stay until
/// retention asks for all of them, or for `segment.bytes`.
fn inherited_start(
    replica: &Replica,
    wanted: Offset,
    now: TimestampMs,
    cx: &Cx<'_>,
) -> Option<Offset> {
    let facts = latest_facts(replica);
    let start = facts.source_start?;
    let applies = age(facts.promoted_at?, now) < hold_time(cx)
        && replica.partition.log_start() <= start
        && Some(wanted) < replica.partition.role().promotion_offset
        && cx.outside.bytes_below(replica.assigned.group, wanted)
            <= replica.assigned.settings.segment_bytes
        && !is_disk_short(cx);
    applies.then_some(start)
}

fn has_ended(replica: &Replica, now: TimestampMs, cx: &Cx<'_>) -> bool {
    stall_time(replica, now) >= hold_time(cx) || is_disk_short(cx)
}

fn stall_time(replica: &Replica, now: TimestampMs) -> Duration {
    latest_facts(replica)
        .stalled_since
        .map_or(Duration::ZERO, |since| age(since, now))
}

fn hold_time(cx: &Cx<'_>) -> Duration {
    cx.image.broker_settings().mirror_hold
}

fn is_disk_short(cx: &Cx<'_>) -> bool {
    cx.outside.free_disk_percent() < FREE_PERCENT_MIN
}

#[cfg(test)]
#[path = "mirror_hold_test.rs"]
mod tests;
