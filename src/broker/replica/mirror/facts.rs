//! A leader derives [`MirrorFacts`] from the reports of the mirror process, and stores them in
//! control entries.
//!
//! Each entry wakes the replicas and stays in a segment's map, so entries are rare. The leader
//! decides by the facts in its memory. The stored facts may lag, but only in the safe direction:
//! until the next report, a new leader keeps more records and assumes that its log caught up longer
//! ago.
//!
//! With default settings, an idle mirror costs at most eight entries per day, and idle reverse
//! mirroring none.

use std::time::Duration;

use corelog_base::{
    LastCaughtUp, MirrorProgress, MirrorReport, MirrorRole, MirroringState, Monotonic, Offset,
    TimestampMs,
};
use corelog_log::DiskFill;
use corelog_partition::{CaughtUpTime, ControlSections, MirrorFacts, Partition};

use crate::replica::clock::time_before;
use crate::replica::{Replica, ReplicaContext};

/// The interval at which offsets that have only risen are stored. An idle log stores its caught-up
/// time no more often.
pub(super) const FACTS_STORE_INTERVAL: Duration = Duration::from_secs(600);
/// How many times the caught-up time is stored within the source's `delete.retention.ms`.
const CAUGHT_UP_STORES_PER_RETENTION: u32 = 8;
/// The least that the caught-up time must advance before it is stored again.
const CAUGHT_UP_STORE_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The interval at which the caught-up time is stored if the source doesn't compact. The source may
/// enable compaction later.
const CAUGHT_UP_STORE_INTERVAL_DEFAULT: Duration = Duration::from_secs(6 * 3600);
/// The time after which facts whose entry has not committed are proposed again.
const FACTS_COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The tolerated difference between the clocks of two leaders.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

/// Tracks a partition's mirror facts during one leader epoch and one mirror role, and decides when
/// to store them in the log.
pub(super) struct MirrorFactsTracker {
    /// The current facts, which may be newer than those in the log.
    pub(super) latest: MirrorFacts,
    /// The time at which the other cluster last made progress, or at which the tracking began.
    progress_at: Monotonic,
    /// Whether the end offset of reverse mirroring in `latest` comes from a report, and not from
    /// the log.
    is_reverse_end_reported: bool,
    /// How far the caught-up time must advance before it is stored again.
    caught_up_store_interval: Duration,
    /// The time at which facts were last proposed, or at which the tracking began.
    proposed_at: Monotonic,
    /// Whether the last proposed facts are still uncommitted.
    awaits_commit: bool,
}

impl MirrorFactsTracker {
    /// Records that the other cluster has made progress, which ends a stall.
    pub(super) fn record_progress(&mut self, now: Monotonic) {
        self.progress_at = now;
        self.latest.stalled_since = None;
    }

    pub(super) fn time_without_progress(&self, now: Monotonic) -> Duration {
        now.since(self.progress_at)
    }

    /// Returns the first offset that reverse mirroring has not copied, if it was reported to this
    /// leader.
    pub(super) fn reported_reverse_end(&self) -> Option<Offset> {
        if self.is_reverse_end_reported { self.latest.reverse_end } else { None }
    }

    /// Records that the proposed facts have committed.
    pub(super) fn record_commit(&mut self) {
        self.awaits_commit = false;
    }

    /// Records the source's log start offset, and derives from its `delete.retention.ms` how often
    /// to store the caught-up time.
    fn record_source_progress(&mut self, progress: MirrorProgress, now: Monotonic) {
        if progress.source_start.is_some() {
            self.record_progress(now);
        }

        // The first batches may arrive before the source's start is reported.
        let source_start = progress.source_start.or(self.latest.source_start);
        self.latest.source_start = Some(source_start.unwrap_or_default());

        self.caught_up_store_interval = match progress.delete_retention {
            Some(retention) => retention / CAUGHT_UP_STORES_PER_RETENTION,
            None => CAUGHT_UP_STORE_INTERVAL_DEFAULT,
        };
    }

    /// Records that reverse mirroring has copied all records below `end`.
    fn record_reverse_end(&mut self, end: Offset, now: Monotonic) {
        if self.latest.reverse_end < Some(end) {
            self.record_progress(now);
        }
        self.latest.reverse_end = Some(end);
        self.is_reverse_end_reported = true;
    }

    /// Returns whether the latest facts differ enough from `stored` to justify a control entry.
    fn is_store_due(&self, stored: &MirrorFacts, now: Monotonic) -> bool {
        let latest = &self.latest;
        let waited = now.since(self.proposed_at);
        if self.awaits_commit && waited < FACTS_COMMIT_TIMEOUT {
            return false;
        }

        let interval_min = if latest.end == stored.end {
            FACTS_STORE_INTERVAL
        } else {
            CAUGHT_UP_STORE_INTERVAL_MIN
        };
        let is_caught_up_time_due = match (stored.caught_up, latest.caught_up) {
            (CaughtUpTime::At(old), CaughtUpTime::At(new)) => {
                age(old, new) >= self.caught_up_store_interval.max(interval_min) || new < old
            }
            (old, new) => old != new,
        };

        // Only an offset that has risen may lag in the log. Any other change is stored at once.
        let is_offset_due = |old: Option<Offset>, new: Option<Offset>| {
            old != new && (old.is_none() || new < old || waited >= FACTS_STORE_INTERVAL)
        };

        is_caught_up_time_due
            || stored.promoted_at != latest.promoted_at
            || stored.skipped_offsets != latest.skipped_offsets
            || stored.stalled_since != latest.stalled_since
            || is_offset_due(stored.source_start, latest.source_start)
            || is_offset_due(stored.reverse_end, latest.reverse_end)
            || is_offset_due(stored.released_below, latest.released_below)
    }
}

impl Replica {
    /// Returns the tracker of mirror facts, if the replica is a ready leader and has created one.
    pub(super) fn facts_tracker(&self) -> Option<&MirrorFactsTracker> {
        if !self.partition.is_ready() {
            return None;
        }

        self.mirroring.facts()
    }

    /// Returns a ready leader's tracker of mirror facts, and creates it from the stored facts if
    /// needed.
    pub(super) fn facts_tracker_mut(&mut self, now: Monotonic) -> &mut MirrorFactsTracker {
        self.mirroring.facts_or_insert_with(|| MirrorFactsTracker {
            latest: *self.partition.mirror_facts(),
            progress_at: now,
            is_reverse_end_reported: false,
            caught_up_store_interval: CAUGHT_UP_STORE_INTERVAL_DEFAULT,
            proposed_at: now,
            awaits_commit: false,
        })
    }

    /// Returns the mirror facts in the leader's memory, or else those stored in the log.
    pub(super) fn latest_mirror_facts(&self) -> &MirrorFacts {
        match self.facts_tracker() {
            Some(tracker) => &tracker.latest,
            None => self.partition.mirror_facts(),
        }
    }

    /// Returns how long ago this mirror last had all records of its source.
    pub(super) fn last_caught_up(&self, now: TimestampMs) -> LastCaughtUp {
        match self.latest_mirror_facts().caught_up {
            CaughtUpTime::Unknown => LastCaughtUp::Unknown,
            CaughtUpTime::Never => LastCaughtUp::Never,
            CaughtUpTime::At(time) => {
                checked_age(time, now).map_or(LastCaughtUp::Never, LastCaughtUp::Ago)
            }
        }
    }

    /// Updates the mirror facts from the holder's report or append, which must be for the log's
    /// current role. Stores the facts if that is due.
    pub(super) fn apply_mirror_report(
        &mut self,
        report: Option<&MirrorReport>,
        progress: Option<MirrorProgress>,
        cx: &mut ReplicaContext<'_>,
    ) {
        let now = cx.env.now();
        if self.partition.role().role == MirrorRole::Mirror {
            let caught_up_ago = reported_caught_up_age(&self.partition, report, progress);
            let has_no_valid_time = self.last_caught_up(cx.env.wall()) == LastCaughtUp::Never;
            let tracker = self.facts_tracker_mut(now);

            // Discard a time in the future, which would otherwise win against every correct one
            // below.
            if has_no_valid_time {
                tracker.latest.caught_up = CaughtUpTime::Never;
            }
            if let Some(age) = caught_up_ago {
                let caught_up_at = CaughtUpTime::At(time_before(cx.env.wall(), age));
                tracker.latest.caught_up = tracker.latest.caught_up.max(caught_up_at);
            }

            if let Some(progress) = progress {
                tracker.record_source_progress(progress, now);
            }
            if let Some(report) = report {
                let skipped = &mut tracker.latest.skipped_offsets;
                *skipped = report.skipped_offsets.max(*skipped);
            }
        } else if let Some(report) = report
            && let Some(end) = report.source_end
            && self.is_mirrored_in_reverse(cx.image)
            // If mirroring has stopped, the other log may have different records below its end.
            && report.state < MirroringState::Stopped
            && end <= self.partition.high_watermark()
        {
            self.facts_tracker_mut(now).record_reverse_end(end, now);
        }

        self.store_facts_if_due(cx);
    }

    /// Proposes a control entry with the latest mirror facts, if they have changed enough. Does
    /// nothing during a role change or a leader transfer, or on a full disk.
    pub(super) fn store_facts_if_due(&mut self, cx: &mut ReplicaContext<'_>) {
        // Facts of the old role must not follow the entry of a new one.
        if self.partition.is_changing_role()
            || self.is_transferring
            || cx.env.disk_fill() > DiskFill::Free
        {
            return;
        }

        let now = cx.env.now();
        let stored = *self.partition.mirror_facts();
        let end = self.partition.next_offset();
        let tracker = self.facts_tracker_mut(now);
        tracker.latest.end = end;
        if !tracker.is_store_due(&stored, now) {
            return;
        }

        tracker.proposed_at = now;
        tracker.awaits_commit = true;
        let sections =
            ControlSections { facts: Some(tracker.latest), ..ControlSections::default() };
        self.propose_control(&sections, cx);
    }
}

/// Returns the time from `then` to `now`, or zero if the clock has gone back.
pub(super) fn age(then: TimestampMs, now: TimestampMs) -> Duration {
    Duration::from_millis(u64::try_from(now.0.saturating_sub(then.0)).unwrap_or(0))
}

/// Returns the age of a stored time. `None` if the time lies in the future, because then it came
/// from a clock that was ahead.
pub(super) fn checked_age(then: TimestampMs, now: TimestampMs) -> Option<Duration> {
    let is_in_future = age(now, then) > CLOCK_SKEW_MAX;
    if is_in_future { None } else { Some(age(then, now)) }
}

/// Returns how long ago this log had all records of its source, according to the mirror process.
/// `None` if the report doesn't prove that: it may describe a log that a backup has since replaced.
fn reported_caught_up_age(
    partition: &Partition,
    report: Option<&MirrorReport>,
    progress: Option<MirrorProgress>,
) -> Option<Duration> {
    let (end, age) = match progress {
        // A log without records can miss no tombstone. So a first copy counts from its beginning.
        Some(_) if partition.topic_start() == partition.next_offset() => {
            return Some(Duration::ZERO);
        }
        Some(progress) => progress.caught_up_to?,
        // Without progress, only the reported lag is left to go by.
        None => {
            let report = report?;
            if report.state != MirroringState::Running || report.lag_records != 0 {
                return None;
            }
            (report.source_end?, report.lag)
        }
    };

    (end <= partition.high_watermark()).then_some(age)
}
