//! What is usual for each consumer group: how long it pauses between commits, and where its lag is heading.
//!
//! A node knows only what a group has committed, not what it has read. Between two commits every lag seems to grow. So
//! a trend goes from commit to commit, unless a commit is overdue.

use std::collections::{HashMap, VecDeque};

use crate::recent::Group;

/// A trend is measured over at least so many seconds.
const TREND_SECONDS_MIN: u64 = 20;
/// A smaller lag only rises and falls with the commits.
const KEEPS_UP_SECONDS: u64 = 10;
/// A group may lag by twice its usual pause, within these bounds.
const LAG_SECONDS_MIN: u64 = 30;
const LAG_SECONDS_MAX: u64 = 600;
/// Members may lag by so much until two commits have shown their pause.
const NEW_LAG_SECONDS_MAX: u64 = 300;
/// A group without members that lags by more than this is no longer in use.
const ABANDONED_SECONDS: u64 = 86_400;
/// A lag of fewer records that doesn't grow may be the markers of transactions, which no consumer commits.
const STANDING_RECORDS_MIN: u64 = 1_000;
const GROWING_RECORDS_MIN: u64 = 10;
/// How long a group's longest pause is remembered.
const USUAL_KEPT_SECONDS: u64 = 3_600;

/// By group id. It has only the groups of the latest figures.
#[derive(Default)]
pub(crate) struct Lags(HashMap<String, Lag>);

#[derive(Default)]
struct Lag {
    /// Seconds with the lag in records and in seconds, the oldest first: just enough for a trend.
    samples: VecDeque<(u64, u64, u64)>,
    /// As the figures before have said.
    last_commit_ms: Option<i64>,
    uncommitted_seconds: u64,
    /// The second of the last commit that was seen.
    committed: Option<u64>,
    /// The lag in records after that commit, or when the group was first seen.
    records_left: u64,
    /// The longest pause between two commits, with the second in which it ended.
    pause: Option<(u64, u64)>,
}

impl Lags {
    /// Called every second. Gives each group its trend.
    pub(crate) fn observe(&mut self, second: u64, groups: &mut [Group]) {
        let mut before = std::mem::take(&mut self.0);
        for group in groups {
            let known = before.remove_entry(&group.id);
            let (id, mut lag) = known.unwrap_or_else(|| (group.id.clone(), Lag::new(group)));
            lag.observe(second, group);
            group.trend_records_per_minute = lag.trend();
            self.0.insert(id, lag);
        }
    }

    pub(super) fn is_overdue(&self, group: &Group) -> bool {
        self.0
            .get(&group.id)
            .is_some_and(|lag| lag.is_overdue(group))
    }

    pub(super) fn is_lagging(&self, group: &Group) -> bool {
        let Some(lag) = self.0.get(&group.id) else {
            return false;
        };
        let is_abandoned = group.members == Some(0) && group.lag_seconds > ABANDONED_SECONDS;
        // A group without members may have left its backlog on purpose.
        let excused = match group.members {
            Some(0) => lag.records_left,
            _ => 0,
        };
        let has_stopped =
            lag.is_overdue(group) && group.lag_records >= excused + GROWING_RECORDS_MIN;
        let stays_behind = match group.trend_records_per_minute {
            Some(1..) => group.lag_records >= GROWING_RECORDS_MIN,
            Some(0) => group.lag_records >= STANDING_RECORDS_MIN && group.members != Some(0),
            _ => false,
        };
        group.lag_seconds >= lag.allowed_seconds(group)
            && (has_stopped || stays_behind)
            && !is_abandoned
    }
}

impl Lag {
    fn new(group: &Group) -> Self {
        Self {
            last_commit_ms: group.last_commit_ms,
            records_left: group.lag_records,
            ..Self::default()
        }
    }

    fn observe(&mut self, second: u64, group: &Group) {
        let waited = std::mem::replace(&mut self.uncommitted_seconds, group.uncommitted_seconds);
        let before = std::mem::replace(&mut self.last_commit_ms, group.last_commit_ms);
        // Members commit at different times. Only the commit counts that ends the longest wait.
        let has_committed =
            before != group.last_commit_ms && group.uncommitted_seconds <= waited.max(1);
        if has_committed {
            let since = self.committed.replace(second);
            let pause = since.map(|then| (waited.max(second - then), second));
            let kept = self
                .pause
                .filter(|(_, then)| second - then < USUAL_KEPT_SECONDS);
            (self.pause, self.records_left) = (kept.max(pause), group.lag_records);
        }
        if has_committed || group.uncommitted_seconds == 0 || self.is_overdue(group) {
            // The group has turned to older records, as in a new topic. That step is no trend.
            self.samples.retain(|(then, _, was)| {
                group.lag_seconds < was + (second - then) + LAG_SECONDS_MIN
            });
            self.samples
                .push_back((second, group.lag_records, group.lag_seconds));
            let is_old = |(then, ..): &(u64, u64, u64)| second - then >= TREND_SECONDS_MIN;
            while self.samples.get(1).is_some_and(is_old) {
                self.samples.pop_front();
            }
        }
    }

    fn allowed_seconds(&self, group: &Group) -> u64 {
        match (self.pause, group.members) {
            (Some((pause, _)), _) => (2 * pause).clamp(LAG_SECONDS_MIN, LAG_SECONDS_MAX),
            (None, Some(1..)) => NEW_LAG_SECONDS_MAX,
            (None, _) => LAG_SECONDS_MIN,
        }
    }

    fn is_overdue(&self, group: &Group) -> bool {
        group.uncommitted_seconds >= self.allowed_seconds(group)
    }

    /// In records per minute.
    fn trend(&self) -> Option<i64> {
        let (then, was, was_seconds) = *self.samples.front()?;
        let (now, records, seconds) = *self.samples.back()?;
        let span = Some(now - then).filter(|span| *span >= TREND_SECONDS_MIN)?;
        if was_seconds.max(seconds) < KEEPS_UP_SECONDS {
            return Some(0);
        }
        let change = i128::from(records) - i128::from(was);
        i64::try_from(change * 60 / i128::from(span)).ok()
    }
}
