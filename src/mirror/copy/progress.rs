//! How far one partition is. It lasts from one session to the next, and gives the reports.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use corelog_base::{CopyState, MirrorReport, MirrorStanding, Offset};
use corelog_client::MirrorEnds;
use tokio::time::Instant;

use crate::rules::reported_divergence;

const STARTING: &str = "the mirror process is starting";
const MARKS_MAX: usize = 32;
/// After a longer pause, a start or a failure, new offsets count as written right after the last answer.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Without an answer for so long, a lag of zero means nothing.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(super) struct Tracker(Arc<Mutex<Progress>>);

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Claim {
    #[default]
    Open,
    Held,
    Standby,
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) claim: Claim,
    pub(super) log_start: Offset,
    pub(super) end: Offset,
    pub(super) source_start: Offset,
    pub(super) source_end: Option<Offset>,
    pub(super) skipped_offsets: u64,
    pub(super) trouble: Option<(CopyState, String)>,
    /// Sessions that have ended since the last success.
    pub(super) failure_count: u32,
    /// The mirror has reached an end that it saw at the source.
    has_caught_up: bool,
    /// When `source_end` was seen.
    seen: Option<Instant>,
    /// Ends of the source beyond ours, each with the time of its oldest offset.
    marks: VecDeque<(Offset, Instant)>,
}

impl Tracker {
    pub(super) fn lock(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Progress {
    /// Takes over from the last holder, as far as the leader remembers its report.
    pub(super) fn inherit(&mut self, standing: &MirrorStanding, now: Instant) {
        *self = Self {
            claim: self.claim,
            failure_count: self.failure_count,
            trouble: self.trouble.take(),
            ..Self::default()
        };
        self.trouble
            .get_or_insert_with(|| (CopyState::Retrying, STARTING.to_owned()));
        if let Some(stop) = reported_divergence(standing) {
            self.trouble = Some((CopyState::Stopped, stop.to_string()));
        }
        if let Some((report, age)) = standing
            .report
            .as_ref()
            .filter(|(report, _)| report.source_end.is_some())
        {
            (self.source_end, self.skipped_offsets) = (report.source_end, report.skipped_offsets);
            if report.state == CopyState::Stranded {
                self.trouble = Some((report.state, report.message.clone()));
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
        }
        if source_end > self.marks.back().map_or(self.end, |(end, _)| *end) {
            self.marks.push_back((source_end, since));
        }
        if self.marks.len() > MARKS_MAX {
            // The two closest marks become one with the older time, so the lag is never understated.
            let span = |index: &usize| self.marks[index + 1].1 - self.marks[index - 1].1;
            let index = (1..MARKS_MAX).min_by_key(span).unwrap_or(1);
            self.marks[index - 1].0 = self.marks[index].0;
            self.marks.remove(index);
        }
    }

    /// The source has answered, but other partitions have filled the answer.
    pub(super) fn passed_over(&mut self, source_end: Offset, now: Instant) {
        self.saw(source_end, now);
        self.trouble.take_if(|(_, why)| why.as_str() == STARTING);
    }

    pub(super) fn reached(&mut self, ends: MirrorEnds) {
        (self.log_start, self.end) = (ends.log_start, ends.end);
        self.has_caught_up |= self.marks.front().is_some_and(|(end, _)| *end <= ends.end);
        self.marks.retain(|(end, _)| *end > ends.end);
    }

    pub(super) fn succeeded(&mut self) {
        (self.trouble, self.failure_count) = (None, 0);
    }

    /// For how long the source may have had the oldest offset that the mirror lacks.
    pub(super) fn lag(&self, now: Instant) -> Duration {
        let since = self.marks.front().map(|(_, since)| *since).or(self.seen);
        since.map_or(Duration::ZERO, |since| now - since)
    }

    pub(super) fn keeps_up(&self, now: Instant) -> bool {
        self.has_caught_up && self.trouble.is_none() && self.lag(now) <= PAUSE_MAX
    }

    pub(super) fn lag_records(&self) -> u64 {
        let from = self.end.max(self.source_start);
        self.source_end
            .map_or(0, |end| end.0.max(from.0).abs_diff(from.0))
    }

    /// `remark` is the message if the partition has nothing worse to say.
    pub(super) fn report(&self, remark: &str, now: Instant) -> MirrorReport {
        let is_level = self.marks.is_empty();
        let (state, message) = match &self.trouble {
            Some(trouble) => trouble.clone(),
            None if is_level && self.lag(now) > SILENCE_MAX => (
                CopyState::Retrying,
                "the source is slow to answer".to_owned(),
            ),
            None if remark.is_empty()
                && self.source_start > self.log_start
                && self.end >= self.source_start =>
            {
                let message = format!(
                    "the source has deleted the records before offset {}. Only --follow-deletes follows that",
                    self.source_start
                );
                (CopyState::Running, message)
            }
            None => (CopyState::Running, remark.to_owned()),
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
            cause: corelog_base::MirrorCause::Other,
            message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::Stop;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_missing_offset_also_after_a_restart() {
        let start = Instant::now();
        let at = |seconds: i64| start + Duration::from_secs(seconds.unsigned_abs());
        let ends = MirrorEnds {
            log_start: Offset(0),
            end: Offset(600),
        };
        let mut first = Progress::default();
        for second in 1..=1000 {
            first.saw(Offset(second), at(second));
        }
        assert_eq!(first.marks.len(), MARKS_MAX);
        first.reached(ends);
        let report = first.report("", at(1000));
        assert!((399..480).contains(&report.lag.as_secs()), "{report:?}");
        assert_eq!(report.lag_records, 400);

        let (mut second, age) = (Progress::default(), Duration::from_secs(50));
        let standing = MirrorStanding {
            end: ends.end,
            report: Some((report.clone(), age)),
            ..MirrorStanding::default()
        };
        second.inherit(&standing, at(1050));
        second.reached(ends);
        second.saw(Offset(1050), at(1050));
        assert_eq!(second.lag(at(1050)), report.lag + age);
    }

    #[test]
    fn a_restart_keeps_only_a_stop_for_another_last_batch() {
        let now = Instant::now();
        for (stop, state) in [
            (Stop::Diverged(Offset(5)), CopyState::Stopped),
            (Stop::Diverged(Offset(4)), CopyState::Retrying),
            (Stop::Deleted, CopyState::Retrying),
        ] {
            let report = MirrorReport {
                state: CopyState::Stopped,
                message: stop.to_string(),
                ..MirrorReport::default()
            };
            let standing = MirrorStanding {
                end: Offset(6),
                report: Some((report, Duration::ZERO)),
                ..MirrorStanding::default()
            };
            let mut progress = Progress::default();
            progress.inherit(&standing, now);
            assert_eq!(progress.report("", now).state, state, "{stop}");
        }
    }

    #[test]
    fn a_silent_source_is_not_taken_for_an_idle_one() {
        let (mut progress, now) = (Progress::default(), Instant::now());
        progress.saw(Offset(0), now);
        assert_eq!(progress.report("", now + PAUSE_MAX).lag, Duration::ZERO);
        assert_eq!(
            progress.report("", now + SILENCE_MAX * 2).state,
            CopyState::Retrying
        );
    }
}
