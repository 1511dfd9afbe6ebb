//! When a disk will be full.

use std::collections::VecDeque;

/// The pace is that of this time, in seconds. Retention frees whole segments, so a short time would see only the rise.
const WINDOW: f64 = 600.0;
/// A shorter watch says nothing: a start fills the journal's files at once.
const WINDOW_MIN: f64 = 30.0;
const MARK_EVERY: f64 = 5.0;

/// The free bytes of the last minutes. Times are seconds of any clock that doesn't jump.
#[derive(Default)]
pub struct Trend(VecDeque<(f64, u64)>);

impl Trend {
    /// In how many seconds nothing is left at this pace. None if no less is free than before.
    pub fn look(&mut self, now: f64, left_bytes: u64) -> Option<f64> {
        if self.0.back().is_none_or(|(at, _)| now - at >= MARK_EVERY) {
            self.0.push_back((now, left_bytes));
        }
        while self.0.pop_front_if(|(at, _)| now - *at > WINDOW).is_some() {}
        let (then, before) = *self.0.front()?;
        let taken = before.checked_sub(left_bytes).filter(|taken| *taken > 0);
        match left_bytes {
            0 => Some(0.0),
            _ if now - then < WINDOW_MIN => None,
            _ => Some(left_bytes as f64 / taken? as f64 * (now - then)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(seconds: u64, left: impl Fn(u64) -> u64, expected: Option<f64>) {
        let mut trend = Trend::default();
        let told = (0..=seconds).map(|second| trend.look(second as f64, left(second)));
        assert_eq!(told.fold(None, |_, last| last).map(f64::round), expected);
        assert!(trend.0.len() <= 121);
    }

    #[test]
    fn a_disk_is_full_at_the_pace_of_the_last_ten_minutes() {
        check(3_600, |second| 100_000 - 10 * second, Some(6_400.0));
        check(20, |second| 100_000 - 10 * second, None);
        check(3_600, |_| 100_000, None);
        check(3_600, |second| 100_000 - 10 * second.min(2_000), None);
        check(3_600, |second| 100_000 + second, None);
        check(1, |_| 0, Some(0.0));
    }
}
