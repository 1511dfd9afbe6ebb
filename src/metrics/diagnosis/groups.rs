//! Tracks each consumer group's usual pause between commits, and the trend of its lag.
//!
//! A node knows only what a group has committed, not what it has read. Between two commits, every
//! lag seems to grow. So the trend is measured from commit to commit, unless a commit is overdue.

use std::collections::{HashMap, VecDeque};

use crate::recent::ConsumerGroupMetrics;

/// The shortest period over which the trend of a lag is measured.
const TREND_SECONDS_MIN: u64 = 20;
/// The lag below which the trend counts as steady. Such a lag only rises and falls with the
/// commits.
const CAUGHT_UP_LAG_SECONDS: u64 = 10;
/// The lower bound of a group's allowed lag, which is twice its longest recent pause between
/// commits.
const ALLOWED_LAG_SECONDS_MIN: u64 = 30;
/// The upper bound of a group's allowed lag, however rarely it commits.
const ALLOWED_LAG_SECONDS_MAX: u64 = 600;
/// The allowed lag of a group with members, until two commits have shown how long it pauses.
const INITIAL_ALLOWED_LAG_SECONDS: u64 = 300;
/// The lag, and the time since the last commit, above which a group without members counts as
/// unused, and gets no hint. The lag alone may come from a timestamp that a producer has chosen.
const ABANDONED_LAG_SECONDS: u64 = 86_400;
/// The smallest constant lag that causes a hint. A smaller lag may consist of transaction markers,
/// which no consumer commits.
const CONSTANT_LAG_RECORDS_MIN: u64 = 1_000;
/// The smallest lag that causes a hint if it grows, or if a commit is overdue.
const GROWING_LAG_RECORDS_MIN: u64 = 10;
/// The time for which a group's longest pause between commits is remembered.
const PAUSE_RETENTION_SECONDS: u64 = 3_600;

/// The lag history of each consumer group in the latest metrics, by group id.
#[derive(Default)]
pub(crate) struct LagHistories(HashMap<String, LagHistory>);

/// The recent lag and commit pattern of one consumer group.
#[derive(Default)]
struct LagHistory {
    /// Samples of `(second, lag in records, lag in seconds)`, oldest first. Just enough are kept
    /// for a trend.
    samples: VecDeque<(u64, u64, u64)>,
    /// The group's `last_commit_ms` at the previous observation.
    last_commit_ms: Option<i64>,
    /// The group's `uncommitted_seconds` at the previous observation.
    uncommitted_seconds: u64,
    /// The second in which the last commit was observed.
    last_commit_second: Option<u64>,
    is_abandoned: bool,
    /// The lag in records after the last commit, or when the group was first observed.
    lag_after_commit: u64,
    /// The longest recent pause between two commits in seconds, and the second in which it ended.
    longest_pause: Option<(u64, u64)>,
}

impl LagHistories {
    /// Records each group's lag, fills in its trend, and drops the history of all other groups.
    /// Call it every second. `wall_ms` is the time since 1970.
    pub(crate) fn observe(
        &mut self,
        second: u64,
        wall_ms: i64,
        groups: &mut [ConsumerGroupMetrics],
    ) {
        let mut previous = std::mem::take(&mut self.0);
        for group in groups {
            let existing = previous.remove_entry(&group.id);
            let (id, mut history) =
                existing.unwrap_or_else(|| (group.id.clone(), LagHistory::new(group)));
            history.observe(second, group);
            history.is_abandoned = is_abandoned(group, wall_ms);
            group.trend_records_per_minute = history.trend_records_per_minute();
            self.0.insert(id, history);
        }
    }

    /// Returns whether the group has gone without a commit for at least its allowed lag, while
    /// records were waiting.
    pub(super) fn is_commit_overdue(&self, group: &ConsumerGroupMetrics) -> bool {
        self.0.get(&group.id).is_some_and(|history| history.is_commit_overdue(group))
    }

    /// Returns whether the group should get a hint: it has reached its allowed lag, and has stopped
    /// committing or is not catching up. Abandoned groups are exempt.
    pub(crate) fn is_lagging(&self, group: &ConsumerGroupMetrics) -> bool {
        let Some(history) = self.0.get(&group.id) else {
            return false;
        };

        // A group without members may have left its backlog on purpose.
        let tolerated_records = match group.members {
            Some(0) => history.lag_after_commit,
            _ => 0,
        };
        let has_stopped = history.is_commit_overdue(group)
            && group.lag_records >= tolerated_records + GROWING_LAG_RECORDS_MIN;

        let stays_behind = match group.trend_records_per_minute {
            Some(1..) => group.lag_records >= GROWING_LAG_RECORDS_MIN,
            Some(0) => group.lag_records >= CONSTANT_LAG_RECORDS_MIN && group.members != Some(0),
            _ => false,
        };

        group.lag_seconds >= history.allowed_lag_seconds(group)
            && (has_stopped || stays_behind)
            && !history.is_abandoned
    }
}

/// Returns whether nobody seems to use a group any more.
fn is_abandoned(group: &ConsumerGroupMetrics, wall_ms: i64) -> bool {
    let is_old = |ms: i64| wall_ms.saturating_sub(ms) / 1000 > ABANDONED_LAG_SECONDS.cast_signed();
    group.members == Some(0)
        && group.lag_seconds > ABANDONED_LAG_SECONDS
        && group.last_commit_ms.is_none_or(is_old)
}

impl LagHistory {
    fn new(group: &ConsumerGroupMetrics) -> Self {
        Self {
            last_commit_ms: group.last_commit_ms,
            lag_after_commit: group.lag_records,
            ..Self::default()
        }
    }

    /// Updates the commit pattern from the group's latest metrics, and samples its lag unless the
    /// group is between two regular commits.
    fn observe(&mut self, second: u64, group: &ConsumerGroupMetrics) {
        let waited_seconds =
            std::mem::replace(&mut self.uncommitted_seconds, group.uncommitted_seconds);
        let previous_commit_ms = std::mem::replace(&mut self.last_commit_ms, group.last_commit_ms);
        // Members commit at different times. Count only the commit that ends the longest wait.
        let has_committed = previous_commit_ms != group.last_commit_ms
            && group.uncommitted_seconds <= waited_seconds.max(1);
        if has_committed {
            let previous_commit_second = self.last_commit_second.replace(second);
            let pause = previous_commit_second
                .map(|earlier| (waited_seconds.max(second - earlier), second));
            let unexpired_pause = self
                .longest_pause
                .filter(|(_, earlier)| second - earlier < PAUSE_RETENTION_SECONDS);
            self.longest_pause = unexpired_pause.max(pause);
            self.lag_after_commit = group.lag_records;
        }

        if has_committed || group.uncommitted_seconds == 0 || self.is_commit_overdue(group) {
            // If the lag has aged much faster than time has passed, the group has switched to older
            // records, as in a new topic. That jump is not a trend, so drop the samples before it.
            self.samples.retain(|(earlier, _, old_lag_seconds)| {
                group.lag_seconds < old_lag_seconds + (second - earlier) + ALLOWED_LAG_SECONDS_MIN
            });
            self.samples.push_back((second, group.lag_records, group.lag_seconds));

            let is_old = |(earlier, ..): &(u64, u64, u64)| second - earlier >= TREND_SECONDS_MIN;
            while self.samples.get(1).is_some_and(is_old) {
                self.samples.pop_front();
            }
        }
    }

    /// Returns the lag from which the group can get a hint: twice its longest recent pause between
    /// commits, within bounds.
    fn allowed_lag_seconds(&self, group: &ConsumerGroupMetrics) -> u64 {
        match (self.longest_pause, group.members) {
            (Some((pause, _)), _) => {
                (2 * pause).clamp(ALLOWED_LAG_SECONDS_MIN, ALLOWED_LAG_SECONDS_MAX)
            }
            (None, Some(1..)) => INITIAL_ALLOWED_LAG_SECONDS,
            (None, _) => ALLOWED_LAG_SECONDS_MIN,
        }
    }

    fn is_commit_overdue(&self, group: &ConsumerGroupMetrics) -> bool {
        group.uncommitted_seconds >= self.allowed_lag_seconds(group)
    }

    /// Returns the rate at which the lag changes, or `None` if the samples cover too short a
    /// period.
    fn trend_records_per_minute(&self) -> Option<i64> {
        let (start, old_records, old_seconds) = *self.samples.front()?;
        let (end, records, seconds) = *self.samples.back()?;
        let span = Some(end - start).filter(|span| *span >= TREND_SECONDS_MIN)?;

        if old_seconds.max(seconds) < CAUGHT_UP_LAG_SECONDS {
            return Some(0);
        }

        let change = i128::from(records) - i128::from(old_records);
        i64::try_from(change * 60 / i128::from(span)).ok()
    }
}
