//! What is usual for each consumer group: where its lag is heading, and from which lag it has caught up before.

use std::collections::{BTreeMap, VecDeque};

use crate::recent::Group;

/// A trend is measured over up to so many seconds. A lag rises between two commits and falls with each, so it spans many.
const TREND_SECONDS: u64 = 60;
const TREND_SECONDS_MIN: u64 = 10;
/// A smaller lag only rises and falls with the commits.
const KEEPS_UP_SECONDS: u64 = 10;
/// No group lags below this.
const LAG_SECONDS_MIN: u64 = 30;
/// Every group lags above this, whatever is usual for it.
const LAG_SECONDS_MAX: u64 = 600;
/// A group without members that lags by more than this is no longer in use.
const ABANDONED_SECONDS: u64 = 86_400;
/// A lag of fewer records that doesn't grow may be the markers of transactions, which no consumer commits.
const STANDING_RECORDS_MIN: u64 = 1_000;
const GROWING_RECORDS_MIN: u64 = 10;
/// How long a group remembers the lag from which it has caught up.
const USUAL_KEPT_SECONDS: u64 = 3_600;

/// By group id. It has only the groups of the latest figures.
#[derive(Default)]
pub(crate) struct Lags(BTreeMap<String, Lag>);

#[derive(Default)]
struct Lag {
    /// Seconds with the lag in records and in seconds, the oldest first.
    samples: VecDeque<(u64, u64, u64)>,
    /// The largest lag in seconds since the group has last caught up.
    peak: u64,
    /// The largest peak from which it has caught up, with the second in which it did.
    usual: Option<(u64, u64)>,
}

impl Lags {
    pub(crate) fn sample(&mut self, second: u64, groups: &[Group]) {
        let mut before = std::mem::take(&mut self.0);
        for group in groups {
            let mut lag = before.remove(&group.id).unwrap_or_default();
            lag.sample(second, group);
            self.0.insert(group.id.clone(), lag);
        }
    }

    /// In records per minute.
    pub(crate) fn trend(&self, second: u64, group: &Group) -> Option<i64> {
        let (then, was, was_seconds) = *self.0.get(&group.id)?.samples.front()?;
        let span = Some(second - then).filter(|span| *span >= TREND_SECONDS_MIN)?;
        if was_seconds.max(group.lag_seconds) < KEEPS_UP_SECONDS {
            return Some(0);
        }
        let change = i128::from(group.lag_records) - i128::from(was);
        i64::try_from(change * 60 / i128::from(span)).ok()
    }

    /// The group has its trend.
    pub(crate) fn is_lagging(&self, group: &Group) -> bool {
        let usual = self.0.get(&group.id).and_then(|lag| lag.usual);
        let allowed = usual.map_or(0, |(peak, _)| peak.saturating_mul(2));
        let is_late = group.lag_seconds >= allowed.clamp(LAG_SECONDS_MIN, LAG_SECONDS_MAX);
        let is_abandoned = group.members == Some(0) && group.lag_seconds > ABANDONED_SECONDS;
        let stays_behind = match group.trend_records_per_minute {
            Some(1..) => group.lag_records >= GROWING_RECORDS_MIN,
            Some(0) => group.lag_records >= STANDING_RECORDS_MIN && group.members != Some(0),
            _ => false,
        };
        is_late && stays_behind && !is_abandoned
    }
}

impl Lag {
    fn sample(&mut self, second: u64, group: &Group) {
        self.samples
            .retain(|(then, ..)| second - then < TREND_SECONDS);
        self.samples
            .push_back((second, group.lag_records, group.lag_seconds));
        self.usual = self
            .usual
            .filter(|(_, then)| second - then < USUAL_KEPT_SECONDS);
        if group.lag_seconds < self.peak / 2 {
            self.usual = self.usual.max(Some((self.peak, second)));
            self.peak = 0;
        }
        self.peak = self.peak.max(group.lag_seconds);
    }
}
