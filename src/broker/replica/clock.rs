//! A wall clock that is not believed when it jumps ahead, but in the end.

use std::time::Duration;

use corelog_base::{Monotonic, TimestampMs};

/// What the wall clock says must hold for one whole window. So a jump ahead counts after one to two.
const WINDOW: Duration = Duration::from_secs(1800);

/// What records, offsets and transactional ids expire by. It is never ahead of the wall clock, and it
/// goes on steadily while that one jumps ahead: an hour too much would delete an hour of records. A host
/// that started with a clock in the past, or that slept, is believed after an hour.
pub(crate) struct SteadyClock {
    /// The wall clock less the steady one, in ms, as it is believed.
    believed: i64,
    /// When this window began, and the least and the most that the difference was in it.
    since: Monotonic,
    least: i64,
    most: i64,
}

impl SteadyClock {
    pub(crate) fn new(now: Monotonic, wall: TimestampMs) -> Self {
        let difference = difference(now, wall);
        Self {
            believed: difference,
            since: now,
            least: difference,
            most: difference,
        }
    }

    /// To be called once in a few seconds.
    pub(crate) fn look(&mut self, now: Monotonic, wall: TimestampMs) {
        let difference = difference(now, wall);
        self.least = self.least.min(difference);
        self.most = self.most.max(difference);
        if now.since(self.since) >= WINDOW {
            self.believed = self.believed.clamp(self.least, self.most);
            (self.since, self.least, self.most) = (now, difference, difference);
        }
    }

    pub(crate) fn read(&self, now: Monotonic, wall: TimestampMs) -> TimestampMs {
        let steady = millis(now).saturating_add(self.believed);
        TimestampMs(steady.min(wall.0))
    }
}

fn difference(now: Monotonic, wall: TimestampMs) -> i64 {
    wall.0.saturating_sub(millis(now))
}

fn millis(now: Monotonic) -> i64 {
    let since_boot = now.since(Monotonic::default());
    i64::try_from(since_boot.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::Random;

    const HOUR: i64 = 3_600_000;
    const START: i64 = 1_700_000_000_000;

    /// Looks every ten seconds, for so many hours, at a wall clock that is off by what `skew` says.
    fn run(hours: i64, mut skew: impl FnMut(i64) -> i64, mut seen: impl FnMut(i64, i64)) {
        let at = |ms: i64| Monotonic::default() + Duration::from_millis(ms as u64);
        let wall = |ms: i64, skew: i64| TimestampMs(START + ms + skew);
        let mut clock = SteadyClock::new(at(0), wall(0, skew(0)));
        for ms in (0..hours * HOUR).step_by(10_000) {
            let wall = wall(ms, skew(ms));
            clock.look(at(ms), wall);
            let read = clock.read(at(ms), wall);
            assert!(read <= wall, "never ahead of the wall clock");
            seen(ms, read.0 - START - ms);
        }
    }

    #[test]
    fn a_clock_that_began_in_the_past_is_believed_after_an_hour() {
        let skew = |ms| if ms < 60_000 { -START } else { 0 };
        run(3, skew, |ms, off| match ms {
            ..HOUR => assert!(off <= 0),
            _ => assert_eq!(off, 0, "at {ms}"),
        });
    }

    #[test]
    fn jumps_ahead_count_only_once_they_last() {
        for seed in 0..50 {
            let mut random = Random::new(seed);
            // Up to ten minutes in a row that are an hour or a year ahead or behind.
            let (mut until, mut now) = (0, 0);
            let skew = |ms| {
                if ms >= until {
                    let off = [0, HOUR, -HOUR, 9_000 * HOUR][random.below(4) as usize];
                    now = if now == 0 { off } else { 0 };
                    until = ms + 10_000 * (1 + random.below(60) as i64);
                }
                if ms == 0 { 0 } else { now }
            };
            run(24, skew, |_, off| assert!(off <= 0, "seed {seed}"));
        }
    }
}
