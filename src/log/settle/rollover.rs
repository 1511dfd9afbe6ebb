//! Rolls a group's newest segment before it is full, so that retention and compaction can process
//! its records.

use std::time::Duration;

use corelog_base::{GroupId, TimestampMs};

use crate::Log;
use crate::scheduler::WorkKind;
use crate::segment::framing::{Framing, is_bare, max_timestamp};
use crate::state::group::Group;

/// The smallest size at which a segment is rolled because of `retention.bytes`. Each roll costs
/// about ten flushes.
const KEPT_BYTES_MIN/*>RETENTION_ROLL_BYTES_MIN*/: u64 = 1 << 20;
/// The length of the settle queue at which rolls are postponed.
///
/// Groups that were created together become due together. While settling is paced, the scheduler
/// spreads their rolls instead.
const DUE_MAX/*>QUEUED_GROUPS_MAX*/: usize = 128;

/// Requests the settler to seal the newest segment and begin the next one, if that is due.
pub(crate) fn roll_if_due(log: &Log, group: GroupId, now: TimestampMs) {
    let is_queued = log.with(|core| {
        // A held group is rolled too: under a steady load, a paced job may hold it nearly always.
        let is_busy = core.due_count() >= DUE_MAX && !log.scheduler.is_paced(WorkKind::Settling);
        let state = core.groups.get_mut(&group).filter(|_| !is_busy);
        let Some(state) = state.filter(|state| is_due_to_roll(state, group, now)) else {
            return false;
        };
        state.segments.roll();
        core.ask(group);
        true
    });
    if is_queued {
        log.wake.settle.notify();
    }
}

/// Whether the newest segment has reached its maximum age, or the size of `retention.bytes`.
///
/// Unsettled entries count as part of the segment. A sealed segment can be due too, because it
/// stays the newest until another one begins.
fn is_due_to_roll(state: &Group, group: GroupId, now: TimestampMs) -> bool {
    let is_eligible =
        Framing::of(group) == Framing::Kafka && state.corruption.is_empty() && !state.is_removed();
    if !is_eligible {
        return false;
    }
    let active = state.segments.active();
    let bytes = active.map_or(0, |map| map.whole) + state.settleable_bytes;
    let retention_bytes = state.config.retention_bytes;
    if retention_bytes.is_some_and(|retention_bytes| bytes >= retention_bytes.max(KEPT_BYTES_MIN)) {
        return true;
    }
    let lag_max = state.config.compaction.and_then(|config| config.lag_max);
    let age_max = state.config.segment_age_max;
    let cutoff = before(now, lag_max.map_or(age_max, |lag_max| lag_max.min(age_max)));
    match state.segments.newest() {
        Some(map) if map.whole > 0 => map.begun <= cutoff,
        // Late records with old timestamps must not roll a segment at every check.
        Some(map) if map.begun > cutoff => false,
        _ => waits_since(state, group).is_some_and(|time| time <= cutoff),
    }
}

/// Returns the largest timestamp in the first committed batch that is not settled, if there is such
/// a batch. It is -1 if the batch has no timestamp.
fn waits_since/*>first_unsettled_timestamp*/(state: &Group, group: GroupId) -> Option<TimestampMs> {
    let from = state.place(state.settled.index.next());
    let to = state.place(state.committed.next());
    let mut unsettled = state.tail.range(from..to).map(|tail_entry| &tail_entry.entry);
    let first = unsettled.find(|entry| !is_bare(entry))?;
    Some(max_timestamp(Framing::of(group), first))
}

/// Returns the time that is `age` before `now`.
pub(crate) fn before/*>time_before*/(now: TimestampMs, age: Duration) -> TimestampMs {
    let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    TimestampMs(now.0.saturating_sub(age))
}
