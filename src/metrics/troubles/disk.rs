//! What is usual for a node's disk: how long a flush takes, and how fast the free space shrinks.

use std::collections::{BTreeMap, VecDeque};

use crate::recent::{RecentFigures, Timing};

/// Samples that are kept: an hour of them.
const SAMPLES_MAX: usize = 360;
/// A flush is slow from this time on if it also takes `SLOW_FACTOR` times the usual.
const SLOW_US: u64 = 15_000;
const SLOW_FACTOR: u64 = 8;
/// A flush is slow from this time on, whatever is usual.
const ALWAYS_SLOW_US: u64 = 100_000;
/// Fewer flushes say nothing about a disk, unless they take `STALL_US`.
const FLUSHES_MIN: u64 = 5;
const STALL_US: u64 = 1_000_000;
/// A sudden growth is measured over so many seconds.
const SHORT_SECONDS: u64 = 20;
/// A slow growth needs so many seconds of history.
const LONG_SECONDS_MIN: u64 = 600;
/// A disk is in trouble if it is full within these times: by a sudden growth, by a slow one, or while it uses up space
/// that was freed. The less a pace says about the future, the shorter its time.
const SUDDEN_SECONDS_MAX: u64 = 6 * 3_600;
const STEADY_SECONDS_MAX: u64 = 24 * 3_600;
const REFILL_SECONDS_MAX: u64 = 3_600;

/// The medians of flushes while the disk was not slow, the oldest first. So a slow disk never becomes usual.
#[derive(Default)]
pub(crate) struct Flushes(VecDeque<u64>);

impl Flushes {
    pub(crate) fn sample(&mut self, flush: Timing) {
        if flush.count > 0 && !is_long(flush.p50_us, self.usual_us()) {
            if self.0.len() == SAMPLES_MAX {
                self.0.pop_front();
            }
            self.0.push_back(flush.p50_us);
        }
    }

    pub(crate) fn usual_us(&self) -> Option<u64> {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len().checked_sub(1)? / 2).copied()
    }
}

/// How long a flush takes, if the disk is slow. The mean finds a disk that does a few fast flushes between its stalls.
pub(super) fn slow_flush_us(figures: &RecentFigures) -> Option<u64> {
    let Timing { count, p50_us, .. } = figures.flush;
    let is_known = count >= FLUSHES_MIN || count > 0 && p50_us >= STALL_US;
    let median = Some(p50_us).filter(|us| is_long(*us, figures.usual_flush_us));
    let mean = Some(figures.flush_mean_us).filter(|us| is_long(*us, None));
    median.or(mean).filter(|_| is_known)
}

fn is_long(us: u64, usual_us: Option<u64>) -> bool {
    let is_unusual = usual_us.is_some_and(|usual| us >= usual * SLOW_FACTOR);
    us >= ALWAYS_SLOW_US || us >= SLOW_US && is_unusual
}

/// How a disk fills.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Forecast {
    /// None if it doesn't fill.
    pub(crate) full_in_seconds: Option<u64>,
    /// That is soon enough for a hint.
    pub(crate) is_soon: bool,
    /// The topic that grows fastest, with its bytes per second. None if other files take most of the new space.
    pub(crate) fastest: Option<(String, u64)>,
}

/// Retention frees space in steps, and between two steps every disk seems to fill. So a disk only fills as fast as it
/// sinks below the lowest free space of the hour before. Space that was freed only once is no such step.
#[derive(Default)]
pub(crate) struct Space {
    /// Seconds with the lowest free bytes since the sample before, the oldest first.
    lows: VecDeque<(u64, u64)>,
    /// The lowest free bytes since the last sample.
    low: Option<u64>,
    /// Seconds with the size of each topic, the oldest first: just enough to cover `SHORT_SECONDS`.
    sizes: VecDeque<(u64, BTreeMap<String, u64>)>,
}

impl Space {
    pub(crate) fn sample(&mut self, second: u64, figures: &RecentFigures) {
        if figures.disk.total_bytes == 0 {
            return;
        }
        if self.lows.len() == SAMPLES_MAX {
            self.lows.pop_front();
        }
        let free = figures.disk.usable_bytes();
        let low = self.low.take().map_or(free, |low| low.min(free));
        self.lows.push_back((second, low));
        let sizes = figures.topics.iter();
        let sizes = sizes.map(|topic| (topic.name.clone(), topic.size_bytes));
        self.sizes.push_back((second, sizes.collect()));
        let is_old = |(then, _): &(u64, _)| second - then >= SHORT_SECONDS;
        while self.sizes.get(1).is_some_and(is_old) {
            self.sizes.pop_front();
        }
    }

    /// Called every second.
    pub(crate) fn forecast(&mut self, second: u64, figures: &RecentFigures) -> Forecast {
        if figures.disk.total_bytes == 0 {
            return Forecast::default();
        }
        let free = figures.disk.usable_bytes();
        self.low = Some(self.low.map_or(free, |low| low.min(free)));
        let (gained, fastest) = self.growth(second, figures);
        let sinks = self.sinking(second, SHORT_SECONDS, free);
        let known = self.lows.front().map_or(0, |(then, _)| second - then);
        let steady = if known >= LONG_SECONDS_MIN {
            self.sinking(second, known / 2, free)
        } else {
            0
        };
        let forecasts = [
            // Files are allocated in large steps, and other programs write in bursts. Neither is a trend.
            (sinks.min(gained * 2), SUDDEN_SECONDS_MAX),
            (steady, STEADY_SECONDS_MAX),
            (self.refilling(second, free).min(gained), REFILL_SECONDS_MAX),
        ];
        let forecasts = forecasts
            .iter()
            .filter_map(|(pace, soon)| Some((free.checked_div(*pace)?, *soon)));
        Forecast {
            full_in_seconds: forecasts.clone().map(|(left, _)| left).min(),
            is_soon: forecasts.clone().any(|(left, soon)| left <= soon),
            fastest: fastest.filter(|_| gained * 2 >= steady),
        }
    }

    /// The bytes per second at which freed space is used up again. 0 if about as much is freed again and again.
    fn refilling(&self, second: u64, free: u64) -> u64 {
        let lows = || self.lows.iter().map(|(_, low)| *low);
        let room = free.saturating_sub(lows().min().unwrap_or(free));
        let pairs = lows().zip(lows().skip(1));
        let mut rises: Vec<bool> = pairs.map(|(one, next)| next > one + room / 4).collect();
        // One deletion may take several samples.
        rises.dedup();
        if room == 0 || rises.iter().filter(|rises| **rises).count() > 1 {
            return 0;
        }
        let recent = self.lows.iter().map(|(then, low)| (second - then, low));
        let recent = recent.filter(|(age, _)| (SHORT_SECONDS..=3 * SHORT_SECONDS).contains(age));
        let paces = recent.map(|(age, low)| low.saturating_sub(free) / age);
        paces.max().unwrap_or(0)
    }

    /// The bytes per second by which `free` is below all that was seen until `span` seconds ago.
    fn sinking(&self, second: u64, span: u64, free: u64) -> u64 {
        let before = self.lows.iter().filter(|(then, _)| second - then >= span);
        let lowest = before.clone().map(|(_, low)| *low).min();
        let last = before.map(|(then, _)| *then).max();
        let both = lowest.zip(last);
        both.map_or(0, |(low, then)| low.saturating_sub(free) / (second - then))
    }

    /// The bytes per second that all topics gain, and the topic that gains most.
    fn growth(&self, second: u64, figures: &RecentFigures) -> (u64, Option<(String, u64)>) {
        let Some((then, before)) = self.sizes.front().filter(|(then, _)| *then < second) else {
            return (0, None);
        };
        let rates = figures.topics.iter().map(|topic| {
            let was = before.get(&topic.name).copied().unwrap_or(0);
            let rate = topic.size_bytes.saturating_sub(was) / (second - then);
            (rate, &topic.name)
        });
        let fastest = rates.clone().max().filter(|(rate, _)| *rate > 0);
        let fastest = fastest.map(|(rate, name)| (name.clone(), rate));
        (rates.map(|(rate, _)| rate).sum(), fastest)
    }
}
