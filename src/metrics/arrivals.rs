//! When the records of a partition arrived, for a group's lag in seconds.
//!
//! The records' own timestamps would need a read from the disk, and a producer may set them to anything. So the high
//! watermark is watched instead. Old stretches are merged, and their records are taken to have come evenly.

/// With so many, a stretch is at most a third as long as it is old, over a week of steady writes.
const STRETCHES_MAX: usize = 64;

/// Times are seconds of any clock that doesn't jump.
#[derive(Clone, Debug)]
pub struct Arrivals {
    /// Ascending. The first one has all that was there at the first look.
    stretches: Vec<Stretch>,
    looked: f64,
}

/// The records from the end of the stretch before up to `end` (exclusive) came between these times.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    from: f64,
    until: f64,
    end: i64,
}

impl Arrivals {
    pub fn new(now: f64, end: i64) -> Self {
        let from = now;
        let until = now;
        Self {
            stretches: vec![Stretch { from, until, end }],
            looked: now,
        }
    }

    /// The high watermark at the last look.
    pub fn end(&self) -> i64 {
        self.stretches.last().map_or(0, |last| last.end)
    }

    /// The time of the last look.
    pub fn looked(&self) -> f64 {
        self.looked
    }

    pub fn look(&mut self, now: f64, end: i64) {
        let from = std::mem::replace(&mut self.looked, now);
        if end > self.end() {
            if self.stretches.len() == STRETCHES_MAX {
                self.merge_two(now);
            }
            let until = now;
            return self.stretches.push(Stretch { from, until, end });
        }
        // A replica that trails the leader tells it now, or the log has lost its end.
        let at = self.stretches.partition_point(|stretch| stretch.end < end);
        self.stretches.truncate(at + 1);
        self.stretches[at].end = end;
    }

    /// For how long the record at this offset has been there. None if it isn't there yet.
    pub fn age(&self, now: f64, offset: i64) -> Option<f64> {
        let at = self
            .stretches
            .partition_point(|stretch| stretch.end <= offset);
        let stretch = self.stretches.get(at)?;
        let Some(before) = at.checked_sub(1) else {
            return Some(now - stretch.until);
        };
        let first = self.stretches[before].end;
        let part = (offset - first + 1) as f64 / (stretch.end - first) as f64;
        Some(now - stretch.from - part * (stretch.until - stretch.from))
    }

    /// The age of the oldest record that was seen to arrive after `since`.
    pub fn age_since(&self, now: f64, since: f64) -> Option<f64> {
        let first = self.stretches[1..].iter().find(|one| one.until > since)?;
        Some(now - first.from.max(since))
    }

    /// The neighbours that are shortest together, compared with their age. The first stretch stays as it is.
    fn merge_two(&mut self, now: f64) {
        let blur = |at: usize| {
            let from = self.stretches[at].from;
            let until = self.stretches[at + 1].until;
            (at, (until - from) / (now - until + 1.0))
        };
        let pairs = (1..self.stretches.len() - 1).map(blur);
        if let Some((at, _)) = pairs.min_by(|one, other| one.1.total_cmp(&other.1)) {
            self.stretches[at].from = self.stretches.remove(at).from;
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
        let mut arrivals = Arrivals::new(0.0, 500);
        let mut ends = vec![500];
        for second in 1..=100_000 {
            ends.push(ends[second - 1] + rate(second));
            arrivals.look(second as f64, ends[second]);
        }
        assert_eq!(arrivals.stretches.len(), STRETCHES_MAX);
        for age in [1, 10, 300, 3_600, 13_000, 20_000, 57_000, 99_000] {
            let found = arrivals.age(100_000.0, ends[100_000 - age] - 1).unwrap();
            assert!((found / age as f64 - 1.0).abs() < 0.25, "{found} for {age}");
        }
        assert_eq!(arrivals.age(100_000.0, 0), Some(100_000.0));
        assert_eq!(arrivals.age(100_000.0, arrivals.end()), None);
    }

    #[test]
    fn a_record_after_a_long_pause_is_young_and_an_end_may_go_back() {
        let mut arrivals = Arrivals::new(0.0, 10);
        arrivals.look(5_000.0, 10);
        arrivals.look(5_001.0, 11);
        assert_eq!(arrivals.age(5_003.0, 10), Some(2.0));
        arrivals.look(5_004.0, 7);
        assert_eq!(
            (arrivals.end(), arrivals.age(5_004.0, 6)),
            (7, Some(5_004.0))
        );
        assert_eq!(arrivals.age(5_004.0, 10), None);
    }
}
