//! Retention and compaction of one replica, which need a permit.
//!
//! A node's metadata may be stale, because the node has just started or is partitioned from the
//! controller. So a deletion takes three steps:
//!
//! 1. The replica plans what it would delete now: a [`DeletionPlan`].
//! 2. Its core catches up with the metadata by a quorum read, which yields a [`DeletionPermit`].
//! 3. The replica decides again, by the current settings and the permit's time. It deletes no more
//!    than it planned in step 1.
//!
//! A setting that was changed before step 1 is obeyed in step 3. A record that was committed after
//! step 1 is not deleted, and causes no other record to be deleted.
//!
//! The leader writes both bounds to the log. Retention is a new log start, which all replicas obey.
//! Each replica compacts its own segments, so a follower needs a permit too, and stays below its
//! leader's bound. `tier/retention.rs` adds the rules for tiered partitions.

use std::time::Duration;

use corelog_base::{LogIndex, LogStartEntry, Offset, TimestampMs};
use corelog_consensus::ConsensusInput;
use corelog_log::RetentionTimes;

use super::log_start_delay::LOG_START_WAIT;
use crate::replica::clock::RetentionCheckTime;
use crate::replica::tier::TierDeletion;
use crate::replica::{Replica, ReplicaContext};
use crate::step::job::StartKind;

/// The permission to delete data. It proves that the node has applied all metadata that was
/// committed when it requested the permit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DeletionPermit {
    /// The time against which the age of records, offsets, producers and transactional ids is
    /// measured.
    pub(crate) time: TimestampMs,
}

/// The most that a replica may delete once it has a permit. The plan rests on the local clock, and
/// on metadata that may be stale.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct DeletionPlan {
    /// The log start offset that retention calls for, and the ages from which it was computed.
    retention: Option<(Offset, RetentionTimes)>,
    /// The end of the records that DeleteRecords has hidden and that reverse mirroring no longer
    /// needs.
    purge_end: Option<Offset>,
    /// The offset below which records may be compacted.
    compaction_end: Option<Offset>,
    tier: Option<TierDeletion>,
}

impl Replica {
    /// Applies retention and compaction by the current settings, but no further than `plan` (step
    /// 3). The permit must have been requested after the plan was made.
    pub(crate) fn execute_deletion(
        &mut self,
        plan: DeletionPlan,
        permit: DeletionPermit,
        cx: &mut ReplicaContext<'_>,
    ) {
        if self.may_propose() {
            let now = permit.time;
            let mut retention_start = None;
            if let Some((planned_start, ages)) = plan.retention
                && let Some(wanted) = self.retention_start(&RetentionTimes { now, ..ages }, cx)
            {
                let start = self.limit_to_mirror_hold(wanted, now, cx);
                retention_start =
                    Some(self.limit_to_gap_start(StartKind::Topic, start.min(planned_start), cx));
            }

            // `None` is the smallest value, so nothing is purged unless both decisions agree.
            let purge_end = plan.purge_end.min(self.purge_start(now, cx));
            if let Some(start) = retention_start.max(purge_end)
                && start > self.partition.topic_start()
            {
                self.record_forced_release(start, cx);
                self.record_topic_start_move(cx);
                self.propose_topic_start(start, cx);
            }

            if let Some(deletion) = plan.tier {
                self.execute_tier_deletion(deletion, now, cx);
            }
        }

        if let Some(planned_end) = plan.compaction_end
            && self.may_compact()
        {
            self.request_compaction(planned_end, permit, cx);
        }
    }

    /// Returns what retention and compaction would delete now (step 1), or `None` if nothing is
    /// due. On a leader, this also updates the mirror hold.
    pub(in crate::replica) fn plan_deletion(
        &mut self,
        time: RetentionCheckTime,
        cx: &mut ReplicaContext<'_>,
    ) -> Option<DeletionPlan> {
        let mut plan = DeletionPlan::default();

        if self.accepts_appends() {
            let end = self.partition.high_watermark();
            let write_times = &mut self.maintenance.write_times;
            let ages = write_times.observe(end, time, cx.env.wall());

            let wanted = self.retention_start(&ages, cx);
            self.update_mirror_hold(wanted, time.wall, cx);
            if let Some(wanted) = wanted {
                let start = self.limit_to_mirror_hold(wanted, time.wall, cx);
                let start = self.limit_to_gap_start(StartKind::Topic, start, cx);
                if start > self.partition.topic_start() && self.is_topic_start_due(start, cx) {
                    plan.retention = Some((start, ages));
                }
            }

            plan.purge_end = self.purge_start(time.wall, cx);
            plan.tier = self.plan_tier_deletion(ages, cx);
        }

        let backoff = cx.image.broker_settings().compaction_backoff;
        let since_compaction = time.now.since(self.maintenance.compaction_requested_at);
        if self.may_compact() && since_compaction >= backoff {
            plan.compaction_end = Some(self.partition.last_stable());
        }

        let is_empty = plan == DeletionPlan::default();
        if is_empty { None } else { Some(plan) }
    }

    /// Returns whether the topic is compacted, and the replica is a ready leader or a healthy
    /// follower.
    ///
    /// A formerly tiered partition waits until its uploaded records are gone. Otherwise compaction
    /// could remove a tombstone whose key still has a value in the bucket.
    fn may_compact(&self) -> bool {
        let is_healthy_follower =
            self.partition.leading_epoch().is_none() && self.check_health().is_ok();
        self.assignment.settings.cleanup.compact
            && !self.has_uploaded_records()
            && (is_healthy_follower || self.accepts_appends())
    }

    /// Returns the log start offset that retention calls for, or `None` if the start doesn't move.
    fn retention_start(
        &mut self,
        ages: &RetentionTimes,
        cx: &ReplicaContext<'_>,
    ) -> Option<Offset> {
        let log_start = cx.env.retention_start(self.assignment.group, ages);
        let segments_start = log_start.map(|start| start.offset);
        let start = self.retention_start_with_rows(segments_start, ages, cx)?;

        if start <= self.partition.topic_start() || start > self.partition.high_watermark() {
            return None;
        }
        Some(start)
    }

    /// Requests the compaction of the records below `planned_end`. If the pass needs it, this first
    /// moves the start of the Raft log.
    fn request_compaction(
        &mut self,
        planned_end: Offset,
        permit: DeletionPermit,
        cx: &mut ReplicaContext<'_>,
    ) {
        let group = self.assignment.group;
        // Compaction has removed the records of the aborted transactions below this offset.
        let compacted_end = cx.env.compacted_end(group);
        self.partition.producers_mut().trim(compacted_end);

        // The log may have been replaced since the plan was made.
        let mut permitted = planned_end.min(self.partition.last_stable());
        // A follower stays below its leader's bound, which already respects the mirror hold.
        if self.partition.leading_epoch().is_some() || self.assignment.is_sole_replica() {
            permitted = self.limit_to_reverse_end(permitted, permit.time, cx);
        }
        let end = self.sync_compaction_bound(permitted, cx);

        if !cx.consensus.is_rebuilding_follower(group) {
            cx.env.shorten_segment_pin(group);
        }
        let wanted_start = cx.env.compact(group, permit.time, end);

        // The limit is needed only for a new start, but its delay must advance in each round.
        let index_max = self.compaction_start_limit(cx);
        let delay = &mut self.maintenance.compaction_delay;
        let Some(start) = wanted_start.and_then(|wanted| delay.choose_start(wanted, index_max))
        else {
            self.maintenance.compaction_requested_at = cx.env.now();
            return;
        };

        // The backoff is not restarted, so the request is repeated and succeeds once the start is
        // flushed.
        cx.env.set_start(group, start);
        cx.effects.consensus_inputs.push(ConsensusInput::Compact { group, start });
    }

    /// Returns the highest index to which compaction may move the start of the Raft log.
    ///
    /// Compacted entries can't be sent to a lagging replica, which then needs all segments instead.
    /// So compaction waits for replicas as long as for consumers (`delete.retention.ms`), and at
    /// least as long as any log start, unless disk space is low.
    ///
    /// Space is low if less than a fifth of the file system is free. A restart begins the wait
    /// again.
    fn compaction_start_limit(&mut self, cx: &ReplicaContext<'_>) -> LogIndex {
        let wait_max = if cx.env.is_disk_space_low() {
            Duration::ZERO
        } else {
            self.assignment.settings.compaction.delete_retention.max(LOG_START_WAIT)
        };

        let bounds = cx.log_start_bounds(self.assignment.group, LogIndex(u64::MAX));
        let delay = &mut self.maintenance.compaction_delay;
        delay.start_limit(bounds, cx.env.now(), wait_max)
    }

    /// Returns the offset below which this replica compacts, given that its own permit reaches
    /// `permitted`. A leader proposes its bound to the followers, and a follower stays below that
    /// bound.
    fn sync_compaction_bound(&self, permitted: Offset, cx: &mut ReplicaContext<'_>) -> Offset {
        if self.assignment.is_sole_replica() {
            return permitted;
        }

        let committed_bound = self.maintenance.compaction_bound;
        if self.partition.leading_epoch().is_none() {
            return permitted.min(committed_bound);
        }

        // The followers' segments end at other offsets, so the entry carries the whole permitted
        // range.
        if self.required_compaction_bound(permitted, cx) > committed_bound && self.may_propose() {
            self.propose_log_start(LogStartEntry::CompactionBound(permitted), cx);
        }
        permitted
    }

    /// Returns the offset that a leader's compaction bound must reach: the end of its closed
    /// segments below `permitted`. So followers don't wait for a slow leader's pass.
    ///
    /// Where the leader must compact first, it is the end of the leader's compacted segments.
    fn required_compaction_bound(&self, permitted: Offset, cx: &ReplicaContext<'_>) -> Offset {
        let group = self.assignment.group;
        let compacted_end = cx.env.compacted_end(group).min(permitted);
        if self.must_leader_compact_first(permitted, cx) {
            return compacted_end;
        }

        let closed_end = cx.env.intact_closed_end(group, permitted);
        compacted_end.max(closed_end.unwrap_or_default())
    }

    /// Returns whether a new compaction bound at `end` must wait until this leader has compacted
    /// beyond the previous one. That delays the new bound, but doesn't lower it.
    fn must_leader_compact_first(&self, end: Offset, cx: &ReplicaContext<'_>) -> bool {
        // The pass may find a corrupt block. Without a follower's unchanged bytes, its repair takes
        // a rebuild, for which the other replicas must be a quorum.
        let can_be_rebuilt = self.assignment.replica_count > 2;
        // Health learns from the leader's pass that low disk space has released a mirror hold.
        let passes_hold = self.reverse_mirror_end(cx).is_some_and(|held| held < end);

        !can_be_rebuilt || passes_hold
    }
}

#[cfg(test)]
#[path = "deletion_test.rs"]
mod tests;
