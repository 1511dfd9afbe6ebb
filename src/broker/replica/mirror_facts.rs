//! A leader derives [`MirrorFacts`] from the reports of the mirror process, and stores them in
//! control entries.
//!
//! Each entry wakes the replicas and stays in a segment's map, so entries are rare. The leader
//! decides by the facts in its memory. The stored facts may lag, but only in the safe direction:
//! until the next report, a new leader keeps more records and assumes that its log caught up longer
//! ago.

use std::time::Duration;

use corelog_base::{
    CopyState, LastLevel, MirrorProgress, MirrorReport, Monotonic, Offset, Role, TimestampMs,
};
use corelog_cluster::LEVEL_OF_MIRROR_FACTS;
use corelog_log::Fill;
use corelog_partition::{ControlSections, LevelTime, MirrorFacts, Partition};

use super::commit::propose_control;
use super::cx::Cx;
use super::replica::Replica;
use super::role::target;

/// The interval at which offsets that have only risen are stored. An idle log stores its caught-up
/// time no more often.
pub(super) const STORE_EVERY/*>FACTS_STORE_INTERVAL*/: Duration = Duration::from_secs(600);
/// How many times the caught-up time is stored within the source's `delete.retention.ms`.
const LEVELS_PER_RETENTION/*>CAUGHT_UP_STORES_PER_RETENTION*/: u32 = 8;
/// The least that the caught-up time must advance before it is stored again.
const LEVEL_STEP_MIN/*>CAUGHT_UP_STORE_INTERVAL_MIN*/: Duration = Duration::from_secs(5);
/// The interval at which the caught-up time is stored if the source doesn't compact. The source may
/// enable compaction later.
const LEVEL_STEP_DEFAULT/*>CAUGHT_UP_STORE_INTERVAL_DEFAULT*/: Duration = Duration::from_secs(6 * 3600);
/// The time after which facts whose entry has not committed are proposed again.
const COMMIT_WAIT/*>FACTS_COMMIT_TIMEOUT*/: Duration = Duration::from_secs(10);
/// The tolerated difference between the clocks of two leaders.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

/// Tracks a partition's mirror facts during one leader epoch and one mirror role, and decides when
/// to store them in the log.
pub(super) struct FactsTracker/*>MirrorFactsTracker*/ {
    /// The current facts, which may be newer than those in the log.
    pub(super) latest: MirrorFacts,
    /// The time at which the other cluster last made progress, or at which the tracking began.
    progress_at: Monotonic,
    /// Whether the end offset of reverse mirroring in `latest` comes from a report, and not from
    /// the log.
    is_way_back_reported/*>is_reverse_end_reported*/: bool,
    /// How far the caught-up time must advance before it is stored again.
    level_step/*>caught_up_store_interval*/: Duration,
    /// The time at which facts were last proposed, or at which the tracking began.
    proposed_at: Monotonic,
    /// Whether the last proposed facts are still uncommitted.
    awaits_commit: bool,
}

impl FactsTracker {
    /// Records that the other cluster has made progress, which ends a stall.
    pub(super) fn note_progress/*>record_progress*/(&mut self, now: Monotonic) {
        self.progress_at = now;
        self.latest.stalled_since = None;
    }

    pub(super) fn time_without_progress(&self, now: Monotonic) -> Duration {
        now.since(self.progress_at)
    }

    /// Returns the first offset that reverse mirroring has not copied, if it was reported to this
    /// leader.
    pub(super) fn reported_way_back_end/*>reported_reverse_end*/(&self) -> Option<Offset> {
        self.latest
            .way_back_end
            .filter(|_| self.is_way_back_reported)
    }

    /// Records that the proposed facts have committed.
    pub(super) fn note_commit/*>record_commit*/(&mut self) {
        self.awaits_commit = false;
    }

    /// Records the source's log start offset, and derives from its `delete.retention.ms` how often
    /// to store the caught-up time.
    fn note_source/*>record_source_progress*/(&mut self, progress: MirrorProgress, now: Monotonic) {
        if progress.source_start.is_some() {
            self.note_progress(now);
        }
        // The first batches may arrive before the source's start is reported.
        let source_start = progress.source_start.or(self.latest.source_start);
        self.latest.source_start = Some(source_start.unwrap_or_default());
        self.level_step = progress
            .delete_retention
            .map_or(LEVEL_STEP_DEFAULT, |retention| retention / LEVELS_PER_RETENTION);
    }

    /// Records that reverse mirroring has copied all records below `end`.
    fn note_way_back/*>record_reverse_end*/(&mut self, end: Offset, now: Monotonic) {
        if self.latest.way_back_end < Some(end) {
            self.note_progress(now);
        }
        self.latest.way_back_end = Some(end);
        self.is_way_back_reported = true;
    }

    /// Returns whether the latest facts differ enough from `stored` to justify a control entry.
    fn is_store_due(&self, stored: &MirrorFacts, now: Monotonic) -> bool {
        let latest = &self.latest;
        let waited = now.since(self.proposed_at);
        if self.awaits_commit && waited < COMMIT_WAIT {
            return false;
        }
        let interval_min = if latest.end == stored.end {
            STORE_EVERY
        } else {
            LEVEL_STEP_MIN
        };
        let is_caught_up_time_due = match (stored.level, latest.level) {
            (LevelTime::At(old), LevelTime::At(new)) => {
                age(old, new) >= self.level_step.max(interval_min) || new < old
            }
            (old, new) => old != new,
        };
        // Only an offset that has risen may lag in the log. Any other change is stored at once.
        let is_offset_due = |old: Option<Offset>, new: Option<Offset>| {
            old != new && (old.is_none() || new < old || waited >= STORE_EVERY)
        };
        is_caught_up_time_due
            || stored.promoted_at != latest.promoted_at
            || stored.stalled_since != latest.stalled_since
            || is_offset_due(stored.source_start, latest.source_start)
            || is_offset_due(stored.way_back_end, latest.way_back_end)
            || is_offset_due(stored.released_upto, latest.released_upto)
    }
}

/// Returns whether all nodes can decode mirror facts. Facts in the log prove that too, because the
/// local metadata may be older than the log.
pub(super) fn stores_facts/*>can_store_facts*/(replica: &Replica, cx: &Cx<'_>) -> bool {
    cx.image.level() >= LEVEL_OF_MIRROR_FACTS
        || *replica.partition.mirror_facts() != MirrorFacts::default()
}

/// Returns the tracker of mirror facts, if the replica is a ready leader and has created one.
pub(super) fn tracker/*>facts_tracker*/(replica: &Replica) -> Option<&FactsTracker> {
    replica
        .feed
        .as_ref()?
        .facts
        .as_ref()
        .filter(|_| replica.partition.is_ready())
}

/// Returns a ready leader's tracker of mirror facts, and creates it from the stored facts if
/// needed.
pub(super) fn tracker_mut/*>facts_tracker_mut*/(replica: &mut Replica, now: Monotonic) -> &mut FactsTracker {
    replica
        .feed
        .get_or_insert_default()
        .facts
        .get_or_insert_with(|| FactsTracker {
            latest: *replica.partition.mirror_facts(),
            progress_at: now,
            is_way_back_reported: false,
            level_step: LEVEL_STEP_DEFAULT,
            proposed_at: now,
            awaits_commit: false,
        })
}

/// Returns the mirror facts in the leader's memory, or else those stored in the log.
pub(super) fn latest_facts(replica: &Replica) -> &MirrorFacts {
    tracker(replica).map_or(replica.partition.mirror_facts(), |tracker| &tracker.latest)
}

/// Returns how long ago this mirror last had all records of its source.
pub(super) fn last_level/*>last_caught_up*/(replica: &Replica, now: TimestampMs) -> LastLevel {
    match latest_facts(replica).level {
        LevelTime::Unknown => LastLevel::Unknown,
        LevelTime::Never => LastLevel::Never,
        LevelTime::At(time) => checked_age(time, now).map_or(LastLevel::Never, LastLevel::Ago),
    }
}

/// Updates the mirror facts from the holder's report or append, which must be for the log's current
/// role. Stores the facts if that is due.
pub(super) fn note_report/*>apply_mirror_report*/(
    replica: &mut Replica,
    report: Option<&MirrorReport>,
    progress: Option<MirrorProgress>,
    cx: &mut Cx<'_>,
) {
    if !stores_facts(replica, cx) {
        return;
    }
    let now = cx.outside.now();
    if replica.partition.role().role == Role::Mirror {
        let caught_up_ago = level_age(&replica.partition, report, progress);
        let has_no_valid_time = last_level(replica, cx.outside.wall()) == LastLevel::Never;
        let tracker = tracker_mut(replica, now);
        // Discard a time in the future, which would otherwise win against every correct one below.
        if has_no_valid_time {
            tracker.latest.level = LevelTime::Never;
        }
        if let Some(age) = caught_up_ago {
            let caught_up_at = LevelTime::At(time_before(cx.outside.wall(), age));
            tracker.latest.level = tracker.latest.level.max(caught_up_at);
        }
        if let Some(progress) = progress {
            tracker.note_source(progress, now);
        }
    } else if let Some(report) = report && let Some(end) = report.source_end
        && target(replica, cx.image).is_some_and(|target| target.reverse)
        // If mirroring has stopped, the other log may have different records below its end.
        && report.state < CopyState::Stopped
        && end <= replica.partition.high_watermark()
    {
        tracker_mut(replica, now).note_way_back(end, now);
    }
    store_if_due(replica, cx);
}

/// Proposes a control entry with the latest mirror facts, if they have changed enough. Does nothing
/// during a role change or a leader transfer, or on a full disk.
pub(super) fn store_if_due/*>store_facts_if_due*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    // Facts of the old role must not follow the entry of a new one.
    if replica.partition.is_changing_role()
        || replica.is_transferring
        || cx.outside.fill() > Fill::Free
    {
        return;
    }
    let now = cx.outside.now();
    let stored = *replica.partition.mirror_facts();
    let end = replica.partition.next_offset();
    let tracker = tracker_mut(replica, now);
    tracker.latest.end = end;
    if tracker.is_store_due(&stored, now) {
        tracker.proposed_at = now;
        tracker.awaits_commit = true;
        let sections = ControlSections {
            facts: Some(tracker.latest),
            ..ControlSections::default()
        };
        propose_control(replica, &sections, cx);
    }
}

/// Returns the time from `then` to `now`, or zero if the clock has gone back.
pub(super) fn age(then: TimestampMs, now: TimestampMs) -> Duration {
    Duration::from_millis(u64::try_from(now.0.saturating_sub(then.0)).unwrap_or(0))
}

/// Returns the age of a stored time. `None` if the time lies in the future, because then it came
/// from a clock that was ahead.
pub(super) fn checked_age(then: TimestampMs, now: TimestampMs) -> Option<Duration> {
    (age(now, then) <= CLOCK_SKEW_MAX).then(|| age(then, now))
}

/// Returns `now` minus `age`, but no time before the Unix epoch.
pub(super) fn time_before(now: TimestampMs, age: Duration) -> TimestampMs {
    let millis = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    TimestampMs(now.0.saturating_sub(millis).max(0))
}

/// Returns how long ago this log had all records of its source, according to the mirror process.
/// `None` if the report doesn't prove that: it may describe a log that a backup has since replaced.
fn level_age/*>reported_caught_up_age*/(
    partition: &Partition,
    report: Option<&MirrorReport>,
    progress: Option<MirrorProgress>,
) -> Option<Duration> {
    let (end, age) = match progress {
        // A log without records can miss no tombstone. So a first copy counts from its beginning.
        Some(_) if partition.log_start() == partition.next_offset() => return Some(Duration::ZERO),
        Some(progress) => progress.level?,
        // Version 0.3.0 reports only its lag.
        None => {
            let report = report
                .filter(|report| report.state == CopyState::Running && report.lag_records == 0)?;
            (report.source_end?, report.lag)
        }
    };
    (end <= partition.high_watermark()).then_some(age)
}
