//! Distributions of durations: recorded with hdrhistogram, and kept as plain data.

use std::time::Duration;

use hdrhistogram::Histogram;

/// A longer duration counts as this one, in microseconds: an hour.
const MICROS_MAX: u64 = 3_600_000_000;
/// One decimal digit makes 16 buckets for each power of two, whose middles are within 3.2 % of their values.
const DIGITS: u8 = 1;

/// Takes the durations of one interval.
pub struct Recorder {
    histogram: Histogram<u64>,
    sum_seconds: f64,
}

/// How long things took. Those of several intervals can be merged.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Latencies {
    /// Microseconds and how many took about so long, ascending. At most 500.
    buckets: Vec<(u64, u64)>,
    sum_seconds: f64,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            histogram: Histogram::new_with_max(MICROS_MAX, DIGITS).expect("the bounds are valid"),
            sum_seconds: 0.0,
        }
    }
}

impl Recorder {
    /// So many took this long.
    pub fn record(&mut self, took: Duration, count: u64) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(MICROS_MAX);
        self.histogram
            .saturating_record_n(micros.min(MICROS_MAX), count);
        self.sum_seconds += took.as_secs_f64() * count as f64;
    }

    pub fn finish(&self) -> Latencies {
        let buckets = self.histogram.iter_recorded().map(|bucket| {
            let middle = self.histogram.median_equivalent(bucket.value_iterated_to());
            (middle, bucket.count_at_value())
        });
        Latencies {
            buckets: buckets.collect(),
            sum_seconds: self.sum_seconds,
        }
    }
}

impl Latencies {
    /// So many that all took this long.
    pub fn of(took: Duration, count: u64) -> Self {
        let mut recorder = Recorder::default();
        recorder.record(took, count);
        recorder.finish()
    }

    pub fn count(&self) -> u64 {
        self.count_within(f64::INFINITY)
    }

    /// How many took at most so many seconds.
    pub fn count_within(&self, seconds: f64) -> u64 {
        let end = self
            .buckets
            .partition_point(|(micros, _)| *micros as f64 / 1e6 <= seconds);
        let within = self.buckets[..end].iter();
        within.fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    pub fn sum_seconds(&self) -> f64 {
        self.sum_seconds
    }

    /// None if there is none.
    pub fn mean_seconds(&self) -> Option<f64> {
        let count = self.count();
        (count > 0).then(|| self.sum_seconds / count as f64)
    }

    /// The time within which this part of them ended: 0.99 for p99. None if there is none.
    pub fn quantile_seconds(&self, quantile: f64) -> Option<f64> {
        let wanted = self.count() as f64 * quantile.min(1.0);
        let mut seen = 0u64;
        let found = self.buckets.iter().find(|(_, count)| {
            seen = seen.saturating_add(*count);
            seen as f64 >= wanted
        });
        found.map(|(micros, _)| *micros as f64 / 1e6)
    }

    pub fn merge(&mut self, other: &Self) {
        // Both lists ascend, so one pass finds the place of each bucket.
        let mut at = 0;
        for &(micros, count) in &other.buckets {
            while at < self.buckets.len() && self.buckets[at].0 < micros {
                at += 1;
            }
            match self.buckets.get_mut(at) {
                Some(bucket) if bucket.0 == micros => bucket.1 = bucket.1.saturating_add(count),
                _ => self.buckets.insert(at, (micros, count)),
            }
        }
        self.sum_seconds += other.sum_seconds;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_of_merged_intervals_are_within_a_few_percent() {
        let mut even = Recorder::default();
        let mut odd = Recorder::default();
        for micros in 1..=100_000 {
            let recorder = if micros % 2 == 0 { &mut even } else { &mut odd };
            recorder.record(Duration::from_micros(micros), 3);
        }
        let mut all = even.finish();
        all.merge(&odd.finish());
        assert_eq!(all.count(), 300_000);
        for quantile in [0.01, 0.5, 0.99, 1.0] {
            let found = all.quantile_seconds(quantile).unwrap();
            assert!((found / (0.1 * quantile) - 1.0).abs() < 0.035, "{found}");
        }
        assert!((all.mean_seconds().unwrap() - 0.05).abs() < 1e-5);
        assert!(all.buckets.len() < 250);
    }

    #[test]
    fn nothing_has_no_quantile_and_no_duration_is_too_long() {
        let none = Recorder::default().finish();
        assert_eq!((none.quantile_seconds(0.5), none.count()), (None, 0));
        let long = Latencies::of(Duration::MAX, 2);
        assert_eq!((long.count(), long.count_within(60.0)), (2, 0));
        assert_eq!(Latencies::of(Duration::ZERO, 1).count_within(0.0), 1);
    }
}
