//! The mirror *hold*, which keeps a partition from deleting records that mirroring still needs.
//!
//! | partition | keeps the offsets from | against |
//! |---|---|---|
//! | a mirror | its source's log start | retention |
//! | mirrored in reverse | the first one not yet copied | retention, compaction, DeleteRecords |
//!
//! Only the leader decides. Followers obey its log starts and its compaction bounds.

use std::time::Duration;

use corelog_base::{HoldState, MirrorHold, MirrorRole, Offset, TimestampMs};
use corelog_partition::CaughtUpTime;
use corelog_tier::ObjectRow;

use super::facts::{age, checked_age};
use crate::replica::clock::time_before;
use crate::replica::{Replica, ReplicaContext};

/// The free disk space below which records are no longer kept for mirroring.
const HOLD_FREE_DISK_PERCENT_MIN: u64 = 20;
/// The free disk space below which a mirror hold is reported as ending soon.
const HOLD_FREE_DISK_PERCENT_WARNING: u64 = 25;
/// The shortest stall of mirroring that is stored in the log. A restart of the mirror process is
/// shorter, so it costs no entries.
const STORED_STALL_MIN: Duration = Duration::from_secs(60);
/// The time within which the next mirror report corrects the stale end offset of a delayed one.
const REPORT_CORRECTION_TIME: Duration = Duration::from_secs(5);

impl Replica {
    /// Lowers the log start offset that retention calls for, so that the records held for mirroring
    /// stay.
    pub(in crate::replica) fn limit_to_mirror_hold(
        &self,
        wanted: Offset,
        now: TimestampMs,
        cx: &ReplicaContext<'_>,
    ) -> Offset {
        let mut start = wanted;

        if let Some(held_start) = self.hold_start(cx)
            && !self.has_hold_ended(wanted, now, cx)
        {
            start = start.min(held_start);
        }
        if let Some(held_start) = self.promotion_hold_start(wanted, now, cx) {
            start = start.min(held_start);
        }

        start
    }

    /// Caps `wanted`, the end of the records to remove, at what reverse mirroring has copied. This
    /// applies to all compaction too, because a gap in the offsets can't be written to Kafka.
    pub(in crate::replica) fn limit_to_reverse_end(
        &self,
        wanted: Offset,
        now: TimestampMs,
        cx: &ReplicaContext<'_>,
    ) -> Offset {
        match self.reverse_mirror_end(cx) {
            Some(held_start) if !self.has_hold_ended(wanted, now, cx) => held_start.min(wanted),
            _ => wanted,
        }
    }

    /// Returns whether DeleteRecords must only hide the records below `start` from clients, because
    /// reverse mirroring still needs some.
    ///
    /// A fetch with replica id -20000 and the permission ClusterAction still reads hidden records.
    pub(in crate::replica) fn must_hide_records(
        &self,
        start: Offset,
        cx: &ReplicaContext<'_>,
    ) -> bool {
        // DeleteRecords has no permit, so the local metadata may not show the reverse mirroring
        // yet.
        let end = self.reverse_mirror_end(cx).or(self.latest_mirror_facts().reverse_end);
        end.is_some_and(|end| end < start)
    }

    /// Returns the log start offset that frees the hidden records which reverse mirroring no longer
    /// needs. `None` if there are none.
    pub(in crate::replica) fn purge_start(
        &self,
        now: TimestampMs,
        cx: &ReplicaContext<'_>,
    ) -> Option<Offset> {
        let start = self.partition.topic_start();
        let hidden_below = self.partition.visible_start();
        if hidden_below == start {
            return None;
        }

        // A standby that ends below the log start, such as a new one, resumes at the start that
        // clients see.
        let is_overtaken = self.facts_tracker().is_some_and(|tracker| {
            tracker.reported_reverse_end().is_some_and(|end| end < start)
                && tracker.time_without_progress(cx.env.now()) >= REPORT_CORRECTION_TIME
        });

        // Reverse mirroring can't pass corrupt records, and DeleteRecords is how an operator gives
        // them up.
        let corrupt = self.maintenance.corrupt_above(self.partition.local_start());
        if is_overtaken || corrupt.is_some_and(|range| range.start < hidden_below) {
            return Some(hidden_below);
        }

        let limit = self.limit_to_reverse_end(hidden_below, now, cx);
        (limit > start).then_some(limit)
    }

    /// Records for health reports if a ready leader removes held records below `end` because disk
    /// space is low.
    pub(in crate::replica) fn record_forced_release(
        &mut self,
        end: Offset,
        cx: &ReplicaContext<'_>,
    ) {
        if self.hold_start(cx).is_some_and(|start| start < end) && self.must_free_disk(end, cx) {
            let facts = &mut self.facts_tracker_mut(cx.env.now()).latest;
            facts.released_below = facts.released_below.max(Some(end));
        }
    }

    /// Updates a ready leader's mirror hold and facts, once per round of maintenance.
    /// `retention_start` is the log start offset that retention calls for.
    pub(in crate::replica) fn update_mirror_hold(
        &mut self,
        retention_start: Option<Offset>,
        now: TimestampMs,
        cx: &mut ReplicaContext<'_>,
    ) {
        let generation = self.partition.role().generation;
        // Generation 0 means that the partition has never had a mirror role.
        if generation == 0 {
            return;
        }
        let target = self.mirror_target(cx.image);
        if target.is_none_or(|target| target.generation != generation) {
            return;
        }

        if self.reverse_mirror_end(cx).is_some() {
            self.record_forced_release(cx.env.compacted_end(self.assignment.group), cx);
        }
        self.update_hold_facts(cx);

        let hold = self.hold_start(cx).map(|from| MirrorHold {
            from,
            state: self.hold_state(from, retention_start, now, cx),
        });
        self.mirroring.set_hold(hold);
        self.store_facts_if_due(cx);
    }

    /// Records whether mirroring has stalled, and drops the facts that no longer apply.
    fn update_hold_facts(&mut self, cx: &ReplicaContext<'_>) {
        let held_start = self.hold_start(cx);
        let reverse_end = self.reverse_mirror_end(cx);
        let is_waiting = held_start.is_some() && reverse_end < Some(self.partition.last_stable());
        let is_reversed = self.is_mirrored_in_reverse(cx.image);

        let now = cx.env.now();
        let tracker = self.facts_tracker_mut(now);
        let stall = tracker.time_without_progress(now);
        if !is_waiting {
            tracker.record_progress(now);
        } else if stall >= STORED_STALL_MIN.min(hold_time(cx) / 2) {
            // With a short hold time, store the stall by the time that it is reported as
            // `EndsSoonByTime`, which is at half of the hold time.
            let since = time_before(cx.env.wall(), stall);
            tracker.latest.stalled_since.get_or_insert(since);
        }

        let facts = &mut tracker.latest;
        // Drop times in the future, which came from a clock that was ahead.
        for time in [&mut facts.promoted_at, &mut facts.stalled_since] {
            time.take_if(|time| checked_age(*time, cx.env.wall()).is_none());
        }

        if !is_reversed {
            facts.reverse_end = None;
        }
        facts.released_below.take_if(|released_end| {
            held_start.is_none_or(|held_start| held_start >= *released_end)
        });
    }

    /// Returns whether the hold from `held_start` is in force, ends soon or has ended, and for
    /// which reason.
    fn hold_state(
        &self,
        held_start: Offset,
        retention_start: Option<Offset>,
        now: TimestampMs,
        cx: &ReplicaContext<'_>,
    ) -> HoldState {
        let facts = self.latest_mirror_facts();
        let stall = self.mirror_stall_time(now);
        let wanted_start = retention_start.max(Some(self.partition.visible_start()));
        let kept_start = held_start.max(self.partition.topic_start());
        let is_needed = wanted_start > Some(kept_start) || facts.stalled_since.is_some();

        if facts.released_below.is_some() {
            HoldState::EndedByDisk
        } else if stall >= hold_time(cx) {
            HoldState::EndedByTime
        } else if is_needed && cx.env.free_disk_percent() < HOLD_FREE_DISK_PERCENT_WARNING {
            HoldState::EndsSoonByDisk
        } else if stall >= hold_time(cx) / 2 {
            HoldState::EndsSoonByTime
        } else {
            HoldState::Holding
        }
    }

    /// Returns the first offset of the partition's mirror hold, even if the hold has ended.
    fn hold_start(&self, cx: &ReplicaContext<'_>) -> Option<Offset> {
        if self.partition.role().role != MirrorRole::Mirror {
            return self.reverse_mirror_end(cx);
        }

        let topic = cx.image.topic(self.assignment.key.topic)?;
        if topic.has_shortened_retention() || hold_time(cx).is_zero() {
            return None;
        }

        // A former primary keeps everything until the first report: the new primary may have raised
        // its retention since the switch.
        let facts = self.latest_mirror_facts();
        if facts.source_start.is_none() && facts.caught_up == CaughtUpTime::Never {
            return Some(Offset(0));
        }

        facts.source_start
    }

    /// Returns the first offset that reverse mirroring has not copied. `None` unless records are
    /// held for reverse mirroring.
    pub(in crate::replica) fn reverse_mirror_end(&self, cx: &ReplicaContext<'_>) -> Option<Offset> {
        let role = self.partition.role();
        if !self.is_mirrored_in_reverse(cx.image) || role.role == MirrorRole::Mirror {
            return None;
        }
        if hold_time(cx).is_zero() {
            return None;
        }

        // Before the first report, all records since the promotion count as not copied.
        let end = self.latest_mirror_facts().reverse_end.or(role.promotion_offset);
        Some(end.unwrap_or_default())
    }

    /// Returns the source's log start offset, while it still limits retention after a promotion.
    ///
    /// Kafka deletes whole segments, and closes them later than corelog. A consumer group that has
    /// just moved may still need that surplus. So the mirrored records count as one segment: they
    /// stay until retention would delete all of them, or more than `segment.bytes`.
    ///
    /// This hold ends `mirror.hold.ms` after the promotion.
    fn promotion_hold_start(
        &self,
        wanted: Offset,
        now: TimestampMs,
        cx: &ReplicaContext<'_>,
    ) -> Option<Offset> {
        let facts = self.latest_mirror_facts();
        let start = facts.source_start?;
        let is_promotion_recent = age(facts.promoted_at?, now) < hold_time(cx);
        if !is_promotion_recent || self.partition.topic_start() > start {
            return None;
        }

        let is_part_of_one_segment = wanted < self.partition.role().promotion_offset?
            && self.stored_bytes_below(wanted, cx) <= self.assignment.settings.segment_bytes;
        if !is_part_of_one_segment || self.must_free_disk(wanted, cx) {
            return None;
        }

        Some(start)
    }

    /// Returns a lower bound on the size of the records below `end`, on disk or in the bucket.
    fn stored_bytes_below(&self, end: Offset, cx: &ReplicaContext<'_>) -> u64 {
        let local_bytes = cx.env.bytes_below(self.assignment.group, end);
        let Some(state) = self.partition.tier_state() else {
            return local_bytes;
        };

        let start = self.partition.topic_start();
        let uploaded_bytes = state
            .rows()
            .iter()
            .filter(|row| start <= row.start && row.end <= end)
            .map(ObjectRow::retained_bytes)
            .sum();

        // Records may be in both places, so the two sizes must not be added.
        local_bytes.max(uploaded_bytes)
    }

    /// Returns whether the hold on the records below `end` has ended, because mirroring has stalled
    /// for too long or disk space is low.
    fn has_hold_ended(&self, end: Offset, now: TimestampMs, cx: &ReplicaContext<'_>) -> bool {
        self.mirror_stall_time(now) >= hold_time(cx) || self.must_free_disk(end, cx)
    }

    /// Returns how long mirroring has been stalled, or zero if no stall is recorded.
    fn mirror_stall_time(&self, now: TimestampMs) -> Duration {
        self.latest_mirror_facts().stalled_since.map_or(Duration::ZERO, |since| age(since, now))
    }

    /// Returns whether the disk is too full to hold the records below `end`. Records that are only
    /// in the bucket take none of it.
    fn must_free_disk(&self, end: Offset, cx: &ReplicaContext<'_>) -> bool {
        let partition = &self.partition;
        let is_only_in_bucket = partition.tier_state().is_some() && end <= partition.local_start();
        !is_only_in_bucket && cx.env.free_disk_percent() < HOLD_FREE_DISK_PERCENT_MIN
    }
}

/// Returns `mirror.hold.ms`: how long records are kept while mirroring is stalled.
fn hold_time(cx: &ReplicaContext<'_>) -> Duration {
    cx.image.broker_settings().mirror_hold
}

#[cfg(test)]
#[path = "hold_test.rs"]
mod tests;
