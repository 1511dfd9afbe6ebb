//! How far one partition is. It lasts from one session to the next, and gives the reports.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::{CopyState, MirrorCause, MirrorProgress, MirrorReport, MirrorStanding, Offset};
use corelog_client::{MirrorEnds, RawFetched};
use tokio::time::Instant;

use super::fetcher::FetchLane;
use super::level::{LevelTime, TombstoneRetention};
use crate::rules::reported_stop;

const STARTING: &str = "the mirror process is starting";
const MARKS_MAX: usize = 32;
/// After a longer pause, a start or a failure, new offsets count as written right after the last answer.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Without an answer for so long, a lag of zero means nothing.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A partition that is behind is no longer running after so long without an append.
const STALL_MAX: Duration = Duration::from_secs(10);
/// The same while other partitions fill the source's answers, as in a large first copy.
const QUEUED_STALL_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Default)]
pub(super) struct Tracker(Arc<Mutex<Progress>>);

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Claim {
    #[default]
    Open,
    Held,
    Standby,
}

/// What a report says of a partition that is not running.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Trouble {
    pub(super) state: CopyState,
    pub(super) cause: MirrorCause,
    pub(super) message: String,
}

/// The offsets at the end of the source's log for which it delivers no batch.
#[derive(Clone, Debug)]
pub(super) struct EmptyTail {
    pub(super) offsets: Range<Offset>,
    pub(super) since: Instant,
    /// Compaction is the only explanation that remains.
    pub(super) is_gap: bool,
}

/// An end of the source's log that the mirror has yet to reach.
#[derive(Clone, Copy)]
struct Mark {
    end: Offset,
    /// When the source got the oldest offset after the mark before.
    since: Instant,
    /// When the source's log last ended here.
    seen: Instant,
}

/// The time for which a partition has been behind without an append.
#[derive(Clone, Copy)]
struct Stall {
    since: Instant,
    /// Other partitions have filled the source's last answer.
    is_queued: bool,
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) claim: Claim,
    pub(super) log_start: Offset,
    pub(super) end: Offset,
    /// With the time of the answer.
    source_start: Option<(Offset, Instant)>,
    pub(super) source_end: Option<Offset>,
    pub(super) skipped_offsets: u64,
    pub(super) trouble: Option<Trouble>,
    /// Sessions that have ended since the last success.
    pub(super) failure_count: u32,
    /// The mirror has reached an end that it saw at the source.
    has_caught_up: bool,
    /// When `source_end` was seen.
    seen: Option<Instant>,
    marks: VecDeque<Mark>,
    level: LevelTime,
    tombstone_retention: TombstoneRetention,
    stall: Option<Stall>,
    pub(super) lane: FetchLane,
    empty_tail: Option<EmptyTail>,
}

impl Trouble {
    pub(super) fn new(state: CopyState, cause: MirrorCause, message: impl Into<String>) -> Self {
        Self {
            state,
            cause,
            message: message.into(),
        }
    }

    fn of(report: &MirrorReport) -> Self {
        Self::new(report.state, report.cause, &report.message)
    }
}

impl Tracker {
    pub(super) fn lock(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Progress {
    /// Starts a session from the leader's answer to a request that was sent at `requested`.
    pub(super) fn resume(&mut self, standing: &MirrorStanding, requested: Instant) {
        // A log that went back, as to a backup, lacks what this process remembers of it.
        if self.claim != Claim::Held || standing.end < self.end {
            self.inherit(standing, requested);
        }
        self.reached(MirrorEnds {
            log_start: standing.log_start,
            end: standing.end,
        });
        self.raise_level(LevelTime::of(standing.last_level, requested));
        if let LevelTime::At(time) = self.level
            && standing.end > Offset(0)
        {
            self.seen.get_or_insert(time);
        }
    }

    /// Takes over from the last holder, as far as the leader remembers its report.
    fn inherit(&mut self, standing: &MirrorStanding, now: Instant) {
        *self = Self {
            claim: self.claim,
            tombstone_retention: self.tombstone_retention,
            failure_count: self.failure_count,
            trouble: self.trouble.take(),
            ..Self::default()
        };
        self.trouble
            .get_or_insert_with(|| Trouble::new(CopyState::Retrying, MirrorCause::Other, STARTING));
        if reported_stop(standing).is_some() {
            self.trouble = standing
                .report
                .as_ref()
                .map(|(report, _)| Trouble::of(report));
        }
        if let Some((report, age)) = standing
            .report
            .as_ref()
            .filter(|(report, _)| report.source_end.is_some())
        {
            (self.source_end, self.skipped_offsets) = (report.source_end, report.skipped_offsets);
            if report.state == CopyState::Stranded {
                self.trouble = Some(Trouble::of(report));
            }
            if standing.end > Offset(0) {
                self.assume_lag(report.lag.saturating_add(*age), now);
            }
        }
    }

    /// Has no effect if the lag is known.
    pub(super) fn assume_lag(&mut self, lag: Duration, now: Instant) {
        self.seen = self.seen.or(now.checked_sub(lag));
    }

    pub(super) fn level(&self) -> LevelTime {
        self.level
    }

    pub(super) fn raise_level(&mut self, level: LevelTime) {
        self.level = self.level.max(level);
    }

    pub(super) fn set_delete_retention(&mut self, value: Option<Duration>, now: Instant) {
        self.tombstone_retention.set(value, self.level, now);
    }

    /// The source's shortest `delete.retention.ms` since the log was last level.
    pub(super) fn shortest_delete_retention(&self) -> Option<Duration> {
        self.tombstone_retention.shortest_since(self.level)
    }

    /// The time since the log was last level. Where that is unknown, the lag stands in for it.
    pub(super) fn level_age(&self, now: Instant) -> Duration {
        self.level.age(now).unwrap_or_else(|| self.lag(now))
    }

    /// Records the source's answer to a fetch that was sent at `requested`.
    pub(super) fn saw_answer(&mut self, raw: &RawFetched, requested: Instant) {
        self.source_start = Some((raw.log_start, requested));
        self.empty_tail.take_if(|tail| {
            !raw.batches.is_empty() && !tail.is_gap || tail.offsets.end != raw.high_watermark
        });
        // No record is missing in a gap, and a lag would keep a promotion from starting.
        let source_end = self.last_gap().map_or(raw.high_watermark, |gap| gap.start);
        self.saw(source_end, requested);
        // A partition that has waited for its turn gets new time for its append.
        let stall = self
            .stall
            .filter(|stall| !stall.is_queued || raw.batches.is_empty());
        let since = stall.map_or(requested, |stall| stall.since);
        self.stall = (source_end > self.end).then_some(Stall {
            since,
            is_queued: false,
        });
    }

    /// Records that the source delivers no batch for the last offsets of its log.
    pub(super) fn saw_empty_tail(
        &mut self,
        offsets: Range<Offset>,
        now: Instant,
    ) -> &mut EmptyTail {
        self.trouble
            .take_if(|trouble| trouble.state == CopyState::Retrying);
        self.empty_tail.take_if(|tail| tail.offsets != offsets);
        self.empty_tail.get_or_insert(EmptyTail {
            offsets,
            since: now,
            is_gap: false,
        })
    }

    fn last_gap(&self) -> Option<&Range<Offset>> {
        let tail = self.empty_tail.as_ref()?;
        (tail.is_gap && tail.offsets.start == self.end).then_some(&tail.offsets)
    }

    pub(super) fn saw(&mut self, source_end: Offset, now: Instant) {
        self.source_end = Some(source_end);
        if source_end < self.end {
            return;
        }
        let is_watching = self.has_caught_up && self.failure_count == 0;
        let since = self
            .seen
            .replace(now)
            .filter(|seen| !is_watching || now - *seen > PAUSE_MAX)
            .unwrap_or(now);
        if source_end == self.end {
            self.marks.clear();
            self.has_caught_up = true;
            self.raise_level(LevelTime::At(now));
        }
        match self.marks.back_mut() {
            Some(last) if last.end == source_end => last.seen = now,
            Some(last) if last.end > source_end => {}
            _ if source_end == self.end => {}
            _ => self.marks.push_back(Mark {
                end: source_end,
                since,
                seen: now,
            }),
        }
        if self.marks.len() > MARKS_MAX {
            // The two closest marks become one with the older time, so the lag is never understated.
            let span = |index: &usize| self.marks[index + 1].since - self.marks[index - 1].since;
            let index = (1..MARKS_MAX).min_by_key(span).unwrap_or(1);
            self.marks[index].since = self.marks[index - 1].since;
            self.marks.remove(index - 1);
        }
    }

    /// The source has answered, but other partitions have filled the answer.
    pub(super) fn passed_over(&mut self, raw: &RawFetched, requested: Instant) {
        self.saw_answer(raw, requested);
        if let Some(stall) = &mut self.stall {
            stall.is_queued = self.empty_tail.is_none();
        }
        self.trouble.take_if(|trouble| trouble.message == STARTING);
    }

    pub(super) fn reached(&mut self, ends: MirrorEnds) {
        while let Some(&mark) = self.marks.front().filter(|mark| mark.end <= ends.end) {
            self.has_caught_up = true;
            self.raise_level(LevelTime::At(mark.seen));
            self.marks.pop_front();
        }
        if ends.end > self.end {
            self.stall = (!self.marks.is_empty()).then(|| Stall {
                since: Instant::now(),
                is_queued: false,
            });
        }
        self.log_start = ends.log_start;
        self.end = ends.end;
    }

    pub(super) fn succeeded(&mut self) {
        (self.trouble, self.failure_count) = (None, 0);
    }

    /// For how long the source may have had the oldest offset that the mirror lacks.
    pub(super) fn lag(&self, now: Instant) -> Duration {
        let since = self.marks.front().map(|mark| mark.since).or(self.seen);
        since.map_or(Duration::ZERO, |since| now - since)
    }

    pub(super) fn keeps_up(&self, now: Instant) -> bool {
        self.has_caught_up && self.trouble.is_none() && self.lag(now) <= PAUSE_MAX
    }

    pub(super) fn lag_records(&self) -> u64 {
        let from = self.end.max(self.source_start());
        self.source_end
            .map_or(0, |end| end.0.max(from.0).abs_diff(from.0))
    }

    /// A sort key that puts small backlogs first, and first copies last.
    pub(super) fn backlog_rank(&self) -> (bool, u64) {
        (!self.has_caught_up, self.lag_records())
    }

    fn source_start(&self) -> Offset {
        self.source_start.map_or(Offset(0), |(start, _)| start)
    }

    /// The facts that the mirror's leader stores.
    pub(super) fn facts(&self, delete_retention: Option<Duration>, now: Instant) -> MirrorProgress {
        let recent_start = self
            .source_start
            .filter(|(_, seen)| now - *seen <= SILENCE_MAX);
        MirrorProgress {
            level: match self.level {
                LevelTime::At(time) => Some((self.end, now - time)),
                LevelTime::Unknown | LevelTime::Never => None,
            },
            source_start: recent_start.map(|(start, _)| start),
            delete_retention,
        }
    }

    /// The trouble of a partition for which no request has failed.
    fn silent_trouble(&self, now: Instant) -> Option<Trouble> {
        let end = self.end;
        let (cause, message) = match self.stall {
            Some(stall) if stall.is_queued && now - stall.since > QUEUED_STALL_MAX => (
                MirrorCause::Other,
                format!(
                    "offset {end} waits behind other partitions. Raise --rate, or split the \
                     topics among several mirror processes"
                ),
            ),
            Some(stall) if !stall.is_queued && now - stall.since > STALL_MAX => (
                MirrorCause::NoProgress,
                format!(
                    "the mirror lags, and makes no progress at offset {end}. A slow remote \
                     tier, a quota or a low --rate can cause that"
                ),
            ),
            _ if self.seen.is_some_and(|seen| now - seen > SILENCE_MAX) => (
                MirrorCause::Other,
                "the source is slow to answer".to_owned(),
            ),
            _ => return None,
        };
        Some(Trouble::new(CopyState::Retrying, cause, message))
    }

    /// The message of a running partition.
    fn remark(&self, topic_remark: &str, now: Instant) -> String {
        let source_start = self.source_start();
        if let Some(gap) = self.last_gap() {
            format!(
                "compaction has removed offsets {} to {} at the end of the source's log. A switch \
                 fills that gap",
                gap.start,
                gap.end.plus(-1)
            )
        } else if !topic_remark.is_empty() {
            topic_remark.to_owned()
        } else if self
            .stall
            .is_some_and(|stall| now - stall.since > STALL_MAX)
        {
            "the partition waits for its turn behind others".to_owned()
        } else if source_start > self.log_start && self.end >= source_start {
            format!(
                "the source has deleted the records before offset {source_start}. Only \
                 --follow-deletes follows that"
            )
        } else {
            String::new()
        }
    }

    /// `remark` is the message if the partition has nothing worse to say.
    pub(super) fn report(&self, remark: &str, now: Instant) -> MirrorReport {
        let is_level = self.marks.is_empty();
        let (state, cause, message) =
            match self.trouble.clone().or_else(|| self.silent_trouble(now)) {
                Some(trouble) => (trouble.state, trouble.cause, trouble.message),
                None => (
                    CopyState::Running,
                    MirrorCause::Other,
                    self.remark(remark, now),
                ),
            };
        let is_current = is_level && state == CopyState::Running;
        MirrorReport {
            state,
            source_end: self.source_end,
            lag_records: self.lag_records(),
            lag: if is_current {
                Duration::ZERO
            } else {
                self.lag(now)
            },
            skipped_offsets: self.skipped_offsets,
            cause,
            message,
        }
    }
}

#[cfg(test)]
#[path = "progress_test.rs"]
mod tests;
