//! Estimates when the records of a partition arrived, to compute a consumer group's lag in seconds.
//!
//! The records' own timestamps would need a disk read, and a producer may set them to anything. So
//! the high watermark is sampled instead. Old spans between samples are merged, and their records
//! are assumed to have arrived at an even rate.

/// The number of spans kept per partition. Over a week of steady writes, this keeps a span's length
/// within a third of its age.
const SPANS_MAX: usize = 64;

/// A bounded history of a partition's high watermark, from which the age of a record is estimated.
/// Times are in seconds on any monotonic clock.
#[derive(Clone, Debug)]
pub struct ArrivalTimes {
    /// The spans in offset order. The first covers all records that existed at the first
    /// observation.
    spans: Vec<ArrivalSpan>,
    /// The time of the last observation, in seconds.
    last_observed: f64,
}

/// A range of offsets, and the period in which their records arrived.
#[derive(Clone, Copy, Debug)]
struct ArrivalSpan {
    /// The start of the period, in seconds.
    from: f64,
    /// The end of the period, in seconds.
    until: f64,
    /// The end of the range (exclusive). The range starts where the previous span ends.
    end_offset: i64,
}

impl ArrivalTimes {
    /// Starts the history with its first observation.
    pub fn new(now: f64, high_watermark: i64) -> Self {
        let from = now;
        let until = now;
        Self {
            spans: vec![ArrivalSpan { from, until, end_offset: high_watermark }],
            last_observed: now,
        }
    }

    /// Returns the high watermark at the last observation.
    pub fn high_watermark(&self) -> i64 {
        self.spans.last().map_or(0, |last| last.end_offset)
    }

    /// Returns the time of the last observation, in seconds.
    pub fn last_observed(&self) -> f64 {
        self.last_observed
    }

    /// Records the high watermark at the time `now`. If it has moved back, discards the arrival
    /// times beyond it.
    pub fn observe(&mut self, now: f64, high_watermark: i64) {
        let from = std::mem::replace(&mut self.last_observed, now);
        if high_watermark > self.high_watermark() {
            if self.spans.len() == SPANS_MAX {
                self.merge_shortest_pair(now);
            }
            let until = now;
            return self.spans.push(ArrivalSpan { from, until, end_offset: high_watermark });
        }

        // The high watermark moves back if a replica that trails the leader reports it now, or if
        // the log has lost its end.
        let index = self.spans.partition_point(|span| span.end_offset < high_watermark);
        self.spans.truncate(index + 1);
        self.spans[index].end_offset = high_watermark;
    }

    /// Estimates how long ago the record at `offset` arrived. Returns `None` if it has not arrived
    /// yet.
    pub fn age_seconds(&self, now: f64, offset: i64) -> Option<f64> {
        let index = self.spans.partition_point(|span| span.end_offset <= offset);
        let span = self.spans.get(index)?;
        let Some(previous) = index.checked_sub(1) else {
            // The record existed at the first observation, so this is only a lower bound.
            return Some(now - span.until);
        };

        let start_offset = self.spans[previous].end_offset;
        let fraction = (offset - start_offset + 1) as f64 / (span.end_offset - start_offset) as f64;
        Some(now - span.from - fraction * (span.until - span.from))
    }

    /// Returns whether the record at `offset` already existed at the first observation.
    pub fn is_before_observations(&self, offset: i64) -> bool {
        offset < self.spans[0].end_offset
    }

    /// Returns the age in seconds of the oldest record that was seen to arrive after `since`.
    pub fn age_since(&self, now: f64, since: f64) -> Option<f64> {
        let first = self.spans[1..].iter().find(|span| span.until > since)?;
        Some(now - first.from.max(since))
    }

    /// Merges the two adjacent spans whose combined length is smallest relative to their age. The
    /// first span is never merged.
    fn merge_shortest_pair(&mut self, now: f64) {
        let relative_length = |index: usize| {
            let from = self.spans[index].from;
            let until = self.spans[index + 1].until;
            (index, (until - from) / (now - until + 1.0))
        };

        let pairs = (1..self.spans.len() - 1).map(relative_length);
        if let Some((index, _)) = pairs.min_by(|a, b| a.1.total_cmp(&b.1)) {
            // The right side is evaluated first, so the assignment extends the later span of the
            // pair.
            self.spans[index].from = self.spans.remove(index).from;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_a_record_stays_right_for_a_day_in_bounded_memory() {
        // Ten records per second by day, and one by night.
        let rate = |second: usize| if second % 86_400 < 43_200 { 10 } else { 1 };
        let mut arrivals = ArrivalTimes::new(0.0, 500);
        let mut ends = vec![500];
        for second in 1..=100_000 {
            ends.push(ends[second - 1] + rate(second));
            arrivals.observe(second as f64, ends[second]);
        }

        assert_eq!(arrivals.spans.len(), SPANS_MAX);
        for age in [1, 10, 300, 3_600, 13_000, 20_000, 57_000, 99_000] {
            let estimate = arrivals.age_seconds(100_000.0, ends[100_000 - age] - 1).unwrap();
            assert!((estimate / age as f64 - 1.0).abs() < 0.25, "{estimate} for {age}");
        }

        assert_eq!(arrivals.age_seconds(100_000.0, 0), Some(100_000.0));
        assert_eq!(arrivals.age_seconds(100_000.0, arrivals.high_watermark()), None);
    }

    #[test]
    fn a_record_after_a_long_pause_is_young_and_an_end_may_go_back() {
        let mut arrivals = ArrivalTimes::new(0.0, 10);
        arrivals.observe(5_000.0, 10);
        arrivals.observe(5_001.0, 11);
        assert_eq!(arrivals.age_seconds(5_003.0, 10), Some(2.0));

        arrivals.observe(5_004.0, 7);
        assert_eq!(
            (arrivals.high_watermark(), arrivals.age_seconds(5_004.0, 6)),
            (7, Some(5_004.0))
        );
        assert_eq!(arrivals.age_seconds(5_004.0, 10), None);
    }
}
