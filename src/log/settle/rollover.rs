//! Rolls the newest segment of a group that does not fill it, so that retention and compaction can
//! take what is in it.

use std::time::Duration;

use corelog_base::{GroupId, TimestampMs};

use crate::Log;
use crate::scheduler::WorkKind;
use crate::segment::framing::{Framing, is_bare, max_timestamp};
use crate::state::group::Group;

/// One that keeps less is closed at this size: each closing costs some ten flushes.
const KEPT_BYTES_MIN: u64 = 1 << 20;
/// No group is closed while so many wait to be settled: those that were created together grow old
/// together. While settling is paced, the scheduler spreads them instead.
const DUE_MAX: usize = 128;

/// Has the newest segment closed and the next one begun, if it is time for that.
pub(crate) fn roll_if_due(log: &Log, group: GroupId, now: TimestampMs) {
    let asks = log.with(|c| {
        // A held group is rolled too: under a steady load, a paced job may hold it nearly always.
        let busy = c.due_count() >= DUE_MAX && !log.scheduler.is_paced(WorkKind::Settling);
        let state = c.groups.get_mut(&group).filter(|_| !busy);
        let Some(state) = state.filter(|state| is_due_to_roll(state, group, now)) else {
            return false;
        };
        state.segments.roll();
        c.ask(group);
        true
    });
    if asks {
        log.wake.settle.notify();
    }
}

/// Whether the newest segment is as old as one may get, or holds all that the group is to keep.
/// What is in no segment yet counts as part of it. One that is sealed is due as well: it stays the
/// newest until another one begins.
fn is_due_to_roll(state: &Group, id: GroupId, now: TimestampMs) -> bool {
    let usable =
        Framing::of(id) == Framing::Kafka && state.corruption.is_empty() && !state.is_removed();
    if !usable {
        return false;
    }
    let open = state.segments.active();
    let bytes = open.map_or(0, |map| map.whole) + state.settleable_bytes;
    let kept = state.config.retention_bytes;
    if kept.is_some_and(|kept| bytes >= kept.max(KEPT_BYTES_MIN)) {
        return true;
    }
    let lag = state.config.compaction.and_then(|config| config.lag_max);
    let age = state.config.segment_age_max;
    let old = before(now, lag.map_or(age, |lag| lag.min(age)));
    match state.segments.newest() {
        Some(map) if map.whole > 0 => map.begun <= old,
        // Old records that come late do not close a segment each time somebody looks.
        Some(map) if map.begun > old => false,
        _ => waits_since(state, id).is_some_and(|time| time <= old),
    }
}

/// The time of the first committed batch that is in no segment; -1 if it has none.
fn waits_since(state: &Group, id: GroupId) -> Option<TimestampMs> {
    let from = state.place(state.settled.index.next());
    let to = state.place(state.committed.next());
    let mut waiting = state.tail.range(from..to).map(|t| &t.entry);
    let first = waiting.find(|entry| !is_bare(entry))?;
    Some(max_timestamp(Framing::of(id), first))
}

/// The time that is `age` before `now`.
pub(crate) fn before(now: TimestampMs, age: Duration) -> TimestampMs {
    let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    TimestampMs(now.0.saturating_sub(age))
}
