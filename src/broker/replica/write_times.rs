//! Which records of a partition were written a moment ago, whatever time they name.

use std::collections::VecDeque;
use std::time::Duration;

use corelog_base::{Monotonic, Offset, TimestampMs};
use corelog_log::Ages;

/// So many marks are kept within the time that counts: a record is found old at most a quarter late.
const MARKS: u32 = 4;

/// What upkeep has seen of a partition's end. After a start everything counts as just written.
#[derive(Default)]
pub(crate) struct Written {
    /// The end at some moments, the oldest first; `MARKS` and one at most.
    marks: VecDeque<(Offset, Monotonic)>,
    /// Everything below was there long enough.
    old: Offset,
    /// The end at the last look, and when that was seen first.
    last: Option<(Offset, TimestampMs)>,
}

/// The time of one round of retention.
#[derive(Clone, Copy)]
pub(crate) struct Look {
    pub(crate) now: Monotonic,
    pub(crate) wall: TimestampMs,
    /// For how long records are new.
    pub(crate) interval: Duration,
}

impl Written {
    /// `end`: behind the last committed record. `stamp`: the time of records that name none.
    pub(crate) fn look(&mut self, end: Offset, at: Look, stamp: TimestampMs) -> Ages {
        let Look {
            now,
            wall,
            interval,
        } = at;
        let last = self.marks.back().map(|(_, since)| *since);
        if last.is_none_or(|last| now.since(last) >= interval / MARKS) {
            self.marks.push_back((end, now));
        }
        while let Some((mark, since)) = self.marks.front()
            && now.since(*since) >= interval
        {
            self.old = *mark;
            self.marks.pop_front();
        }
        let quiet = match self.last {
            Some((seen, since)) if seen == end => since,
            _ => stamp,
        };
        self.last = Some((end, quiet));
        Ages {
            now: wall,
            fresh: self.old,
            quiet,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_base::Random;

    #[test]
    fn what_is_new_is_never_taken_for_old_and_not_for_long() {
        for seed in 0..100 {
            let mut random = Random::new(seed);
            let interval = Duration::from_millis(1000 + random.below(300_000));
            let mut written = Written::default();
            let mut times: Vec<Monotonic> = Vec::new();
            let mut now = Monotonic::default();
            for _ in 0..2000 {
                let step = Duration::from_millis(1000 + random.below(200));
                now = now + step;
                times.extend((0..random.below(3)).map(|_| now));
                let look = Look {
                    now,
                    wall: TimestampMs(0),
                    interval,
                };
                let ages = written.look(Offset(times.len() as i64), look, look.wall);
                assert!(written.marks.len() <= MARKS as usize + 1);
                let old = usize::try_from(ages.fresh.0).unwrap();
                let age = |time: &Monotonic| now.since(*time);
                assert!(times[..old].iter().all(|time| age(time) >= interval));
                let late = interval + interval / MARKS + 3 * Duration::from_millis(1200);
                assert!(times[old..].iter().all(|time| age(time) <= late));
            }
        }
    }
}
