//! A leader turns the reports of the mirror process into facts, and stores them by control entries.
//!
//! Each entry wakes the replicas and stays in a segment's map. So the leader decides by the facts in
//! its memory, and the stored ones may lag in the safe direction: a new leader keeps more records,
//! and takes its log for older, until the next report.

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

/// Offsets that have only risen are stored this often. An idle log stores its level no more often.
pub(super) const STORE_EVERY: Duration = Duration::from_secs(600);
/// The level is stored so many times within the source's `delete.retention.ms`.
const LEVELS_PER_RETENTION: u32 = 8;
const LEVEL_STEP_MIN: Duration = Duration::from_secs(5);
/// For a source that doesn't compact. It may begin to.
const LEVEL_STEP_DEFAULT: Duration = Duration::from_secs(6 * 3600);
/// An entry that has not committed is proposed again after this.
const COMMIT_WAIT: Duration = Duration::from_secs(10);
/// The clocks of two leaders may differ by so much.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

/// A partition's facts during one leadership and one role.
pub(super) struct FactsTracker {
    pub(super) latest: MirrorFacts,
    /// When the other cluster last made progress, or when the tracking began.
    progress_at: Monotonic,
    /// `latest.way_back_end` comes from a report, and not from the log.
    is_way_back_reported: bool,
    level_step: Duration,
    proposed_at: Monotonic,
    awaits_commit: bool,
}

impl FactsTracker {
    pub(super) fn note_progress(&mut self, now: Monotonic) {
        self.progress_at = now;
        self.latest.stalled_since = None;
    }

    pub(super) fn time_without_progress(&self, now: Monotonic) -> Duration {
        now.since(self.progress_at)
    }

    pub(super) fn reported_way_back_end(&self) -> Option<Offset> {
        self.latest
            .way_back_end
            .filter(|_| self.is_way_back_reported)
    }

    pub(super) fn note_commit(&mut self) {
        self.awaits_commit = false;
    }

    fn note_source(&mut self, progress: MirrorProgress, now: Monotonic) {
        if progress.source_start.is_some() {
            self.note_progress(now);
        }
        // The first batches may arrive before the source's start is reported.
        let known = progress.source_start.or(self.latest.source_start);
        self.latest.source_start = Some(known.unwrap_or_default());
        self.level_step = progress
            .delete_retention
            .map_or(LEVEL_STEP_DEFAULT, |kept| kept / LEVELS_PER_RETENTION);
    }

    fn note_way_back(&mut self, end: Offset, now: Monotonic) {
        if self.latest.way_back_end < Some(end) {
            self.note_progress(now);
        }
        self.latest.way_back_end = Some(end);
        self.is_way_back_reported = true;
    }

    /// Whether the latest facts differ enough from the stored ones for an entry.
    fn is_store_due(&self, stored: &MirrorFacts, now: Monotonic) -> bool {
        let latest = &self.latest;
        let waited = now.since(self.proposed_at);
        if self.awaits_commit && waited < COMMIT_WAIT {
            return false;
        }
        let step_min = if latest.end == stored.end {
            STORE_EVERY
        } else {
            LEVEL_STEP_MIN
        };
        let is_level_due = match (stored.level, latest.level) {
            (LevelTime::At(old), LevelTime::At(new)) => {
                age(old, new) >= self.level_step.max(step_min) || new < old
            }
            (old, new) => old != new,
        };
        let is_due = |old: Option<Offset>, new: Option<Offset>| {
            old != new && (old.is_none() || new < old || waited >= STORE_EVERY)
        };
        is_level_due
            || stored.promoted_at != latest.promoted_at
            || stored.stalled_since != latest.stalled_since
            || is_due(stored.source_start, latest.source_start)
            || is_due(stored.way_back_end, latest.way_back_end)
            || is_due(stored.released_upto, latest.released_upto)
    }
}

/// Whether all nodes can read facts. This node's metadata may be older than its log.
pub(super) fn stores_facts(replica: &Replica, cx: &Cx<'_>) -> bool {
    cx.image.level() >= LEVEL_OF_MIRROR_FACTS
        || *replica.partition.mirror_facts() != MirrorFacts::default()
}

/// The tracker of a ready leader, if it has begun one.
pub(super) fn tracker(replica: &Replica) -> Option<&FactsTracker> {
    replica
        .feed
        .as_ref()?
        .facts
        .as_ref()
        .filter(|_| replica.partition.is_ready())
}

/// The tracker of a ready leader, which begins with the stored facts.
pub(super) fn tracker_mut(replica: &mut Replica, now: Monotonic) -> &mut FactsTracker {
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

pub(super) fn latest_facts(replica: &Replica) -> &MirrorFacts {
    tracker(replica).map_or(replica.partition.mirror_facts(), |tracker| &tracker.latest)
}

pub(super) fn last_level(replica: &Replica, now: TimestampMs) -> LastLevel {
    match latest_facts(replica).level {
        LevelTime::Unknown => LastLevel::Unknown,
        LevelTime::Never => LastLevel::Never,
        LevelTime::At(time) => checked_age(time, now).map_or(LastLevel::Never, LastLevel::Ago),
    }
}

/// Takes the facts from the holder's report or append for the log's present role.
pub(super) fn note_report(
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
        let level_age = level_age(&replica.partition, report, progress);
        let is_void = last_level(replica, cx.outside.wall()) == LastLevel::Never;
        let tracker = tracker_mut(replica, now);
        if is_void {
            tracker.latest.level = LevelTime::Never;
        }
        if let Some(age) = level_age {
            let level = LevelTime::At(time_before(cx.outside.wall(), age));
            tracker.latest.level = tracker.latest.level.max(level);
        }
        if let Some(progress) = progress {
            tracker.note_source(progress, now);
        }
    } else if let Some(report) = report && let Some(end) = report.source_end
        && target(replica, cx.image).is_some_and(|target| target.reverse)
        // Otherwise the other log may have other records below its end.
        && report.state < CopyState::Stopped
        && end <= replica.partition.high_watermark()
    {
        tracker_mut(replica, now).note_way_back(end, now);
    }
    store_if_due(replica, cx);
}

pub(super) fn store_if_due(replica: &mut Replica, cx: &mut Cx<'_>) {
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

/// The time from `then` to `now`, or zero if the clock has gone back.
pub(super) fn age(then: TimestampMs, now: TimestampMs) -> Duration {
    Duration::from_millis(u64::try_from(now.0.saturating_sub(then.0)).unwrap_or(0))
}

/// The age of a stored time. None if a clock that was ahead has stamped it, so it proves nothing.
pub(super) fn checked_age(then: TimestampMs, now: TimestampMs) -> Option<Duration> {
    (age(now, then) <= CLOCK_SKEW_MAX).then(|| age(then, now))
}

pub(super) fn time_before(now: TimestampMs, age: Duration) -> TimestampMs {
    let millis = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    TimestampMs(now.0.saturating_sub(millis).max(0))
}

/// How long ago this log was level. None if the report doesn't show that: the process may describe
/// the log that a backup has replaced.
fn level_age(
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
