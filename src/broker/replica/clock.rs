//! The time that a node believes. It follows the wall clock only where that has kept a change for a while.
//!
//! A node stamps by the later of the two, and judges ages by the earlier. So a jump in either direction makes nothing
//! look older than it is.

use corelog_base::{Monotonic, TimestampMs};

/// What the wall clock says must hold for one whole window. So a jump counts after one to two.
const WINDOW_MS: i64 = 1_800_000;
/// A start believes a clock that is at most this far ahead of the stored time. That is enough for a reboot.
const JUMP_MS_MIN: i64 = 300_000;
/// Stamps are those of the wall clock unless it is behind by more than this. No two clocks agree exactly.
const SLACK_MS: i64 = 1_000;

/// Of one core. Each time in it is kept as its difference to the monotonic clock, in ms.
pub(crate) struct SteadyClock {
    believed: i64,
    /// When the process started, in ms of the monotonic clock.
    started: i64,
    /// When this window began, in ms of the monotonic clock.
    since: i64,
    /// The least and the most that the wall clock has said in this window.
    least: i64,
    most: i64,
    /// The two times of [`Compared`].
    reached: Option<i64>,
    latest: Option<i64>,
}

/// What the next start goes on from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StoredTime {
    pub(crate) believed: TimestampMs,
    /// How much of the window has passed.
    pub(crate) waited_ms: i64,
    /// How far the wall clock was ahead of the believed time in the window, at least and at most.
    pub(crate) ahead_ms_min: i64,
    pub(crate) ahead_ms_max: i64,
}

/// What the clocks of a cluster say together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Compared {
    /// A majority of all clocks has reached this time. None if no majority has answered.
    pub(crate) reached: Option<TimestampMs>,
    /// A majority has not passed this time. If no majority has answered, it is the latest answer.
    pub(crate) latest: TimestampMs,
    /// The same of the wall clocks.
    pub(crate) latest_wall: TimestampMs,
}

impl SteadyClock {
    /// For a directory without a stored time.
    pub(crate) fn new(now: Monotonic, wall: TimestampMs) -> Self {
        let difference = difference(now, wall);
        Self {
            believed: difference,
            started: millis(now),
            since: millis(now),
            least: difference,
            most: difference,
            reached: None,
            latest: None,
        }
    }

    /// Nothing tells a long stop from a clock that is ahead, so both count as a jump.
    pub(crate) fn resume(stored: StoredTime, now: Monotonic, wall: TimestampMs) -> Self {
        let fresh = Self::new(now, wall);
        if (0..=JUMP_MS_MIN).contains(&wall.0.saturating_sub(stored.believed.0)) {
            return fresh;
        }
        let believed = difference(now, stored.believed);
        Self {
            believed,
            since: fresh.since - stored.waited_ms.clamp(0, WINDOW_MS),
            least: fresh
                .least
                .min(believed.saturating_add(stored.ahead_ms_min)),
            most: fresh.most.max(believed.saturating_add(stored.ahead_ms_max)),
            ..fresh
        }
    }

    pub(crate) fn stored(&self, now: Monotonic) -> StoredTime {
        StoredTime {
            believed: time(now, self.believed),
            waited_ms: millis(now) - self.since,
            ahead_ms_min: self.least.saturating_sub(self.believed),
            ahead_ms_max: self.most.saturating_sub(self.believed),
        }
    }

    /// To be called once in a few seconds.
    pub(crate) fn look(&mut self, now: Monotonic, wall: TimestampMs) {
        let difference = difference(now, wall);
        self.least = self.least.min(difference);
        self.most = self.most.max(difference);
        if millis(now) - self.since >= WINDOW_MS {
            self.believed = self.believed.clamp(self.least, self.most);
            (self.since, self.least, self.most) = (millis(now), difference, difference);
        }
    }

    /// The wall clock is believed at once as far as a majority confirms it. A minority can only make stamps later.
    pub(crate) fn hear(&mut self, compared: Compared, now: Monotonic, wall: TimestampMs) {
        // After a long stop of all nodes, none believes its clock yet, and only those clocks show that this one is behind.
        let is_new = millis(now) - self.started < 2 * WINDOW_MS;
        let latest = if is_new {
            compared.latest_wall
        } else {
            compared.latest
        };
        let latest = Some(difference(now, latest));
        let Some(reached) = compared.reached else {
            self.latest = self.latest.max(latest);
            return;
        };
        (self.reached, self.latest) = (Some(difference(now, reached)), latest);
        self.believed = self.believed.max(difference(now, reached.min(wall)));
    }

    /// The node has no peers, so the clocks of former ones count no more.
    pub(crate) fn forget_peers(&mut self) {
        (self.reached, self.latest) = (None, None);
    }

    /// What this node judges ages by, and tells other nodes.
    pub(crate) fn read(&self, now: Monotonic, wall: TimestampMs) -> TimestampMs {
        time(now, self.believed).min(wall)
    }

    /// The same, as far as a majority has reached it. 0 until a majority has answered.
    pub(crate) fn read_agreed(&self, now: Monotonic, wall: TimestampMs) -> TimestampMs {
        let reached = self
            .reached
            .map_or(TimestampMs(0), |reached| time(now, reached));
        reached.min(self.read(now, wall))
    }

    /// What this node stamps with.
    pub(crate) fn stamp(&self, now: Monotonic, wall: TimestampMs) -> TimestampMs {
        let later = time(now, self.believed.max(self.latest.unwrap_or(i64::MIN)));
        if later.0.saturating_sub(wall.0) > SLACK_MS {
            later
        } else {
            wall
        }
    }

    /// How far the wall clock is ahead of the believed time, or behind it if negative. None if it is near.
    pub(crate) fn jump_ms(&self, now: Monotonic, wall: TimestampMs) -> Option<i64> {
        let ahead_ms = difference(now, wall).saturating_sub(self.believed);
        (ahead_ms.saturating_abs() > JUMP_MS_MIN).then_some(ahead_ms)
    }
}

fn time(now: Monotonic, difference: i64) -> TimestampMs {
    TimestampMs(millis(now).saturating_add(difference))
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
    use std::time::Duration;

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
    fn the_wait_for_a_jump_in_either_direction_adds_up_across_restarts() {
        let life_ms = HOUR / 12;
        let boot = Monotonic::default();
        let end = boot + Duration::from_millis(life_ms as u64);
        for skew in [200 * HOUR, -200 * HOUR] {
            let mut stored = SteadyClock::new(boot, TimestampMs(START)).stored(boot);
            for life in 0..14 {
                let right = START + life * life_ms;
                let wall = TimestampMs(right + skew);
                let mut clock = SteadyClock::resume(stored, boot, wall);
                let believed = if life < 12 { right } else { wall.0 };
                assert_eq!(clock.read(boot, wall).0, believed.min(wall.0));
                assert_eq!(clock.stamp(boot, wall).0, believed.max(wall.0));
                assert_eq!(clock.jump_ms(boot, wall), (life < 12).then_some(skew));
                clock.look(end, TimestampMs(wall.0 + life_ms));
                stored = clock.stored(end);
            }
        }
    }

    #[test]
    fn a_majority_ends_the_wait_after_a_long_stop() {
        let now = Monotonic::default();
        let wall = TimestampMs(START + 200 * HOUR);
        let stored = SteadyClock::new(now, TimestampMs(START)).stored(now);
        let mut clock = SteadyClock::resume(stored, now, wall);
        for (reached, expected) in [(None, TimestampMs(0)), (Some(wall), wall), (None, wall)] {
            clock.hear(
                Compared {
                    reached,
                    latest: wall,
                    latest_wall: wall,
                },
                now,
                wall,
            );
            assert_eq!(clock.read_agreed(now, wall), expected);
        }
    }

    #[test]
    fn jumps_ahead_count_only_once_they_last() {
        for seed in 0..50 {
            let mut random = Random::new(seed);
            // Up to ten minutes in a row that are an hour or a year ahead or behind.
            let mut until = 0;
            let mut now = 0;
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
