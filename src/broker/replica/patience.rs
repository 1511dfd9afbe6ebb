//! How long the start of a log waits for other replicas.

use std::time::Duration;

use corelog_base::{LogIndex, Monotonic};

/// A replica that lacks the start of its leader's log is rebuilt from a snapshot. That costs more than catching up, so a
/// start that is to move waits for the others. It never waits for long, because they may be away for good.
#[derive(Default)]
pub(crate) struct Patience {
    /// The start that waits, and since when.
    waiting: Option<(LogIndex, Monotonic)>,
}

/// Two indexes at which a log could start.
#[derive(Clone, Copy)]
pub(crate) struct Starts {
    /// Nothing before this is needed here.
    pub(crate) wished: LogIndex,
    /// No other replica needs anything before this.
    pub(crate) held: LogIndex,
}

impl Patience {
    /// Where the log may start now. A later wish waits its own time: a replica that keeps up holds it by then.
    pub(crate) fn allow(&mut self, starts: Starts, now: Monotonic, wait_max: Duration) -> LogIndex {
        let Starts { wished, held } = starts;
        let waiting = self.waiting.take().filter(|(start, _)| *start > held);
        let (start, since) = waiting.unwrap_or((wished, now));
        if wished <= held {
            return wished;
        }
        if now.since(since) < wait_max {
            self.waiting = Some((start, since));
            return held;
        }
        self.waiting = (start < wished).then_some((wished, now));
        start.min(wished)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step: the second, the wished and the held start, and the one that is allowed. The wait is 10 s.
    fn check(steps: &[(u64, u64, u64, u64)]) {
        let mut patience = Patience::default();
        for (second, wished, held, allowed) in steps.iter().copied() {
            let (wished, held) = (LogIndex(wished), LogIndex(held));
            let now = Monotonic::default() + Duration::from_secs(second);
            let found = patience.allow(Starts { wished, held }, now, Duration::from_secs(10));
            assert_eq!(found, LogIndex(allowed), "at {second} s");
        }
    }

    #[test]
    fn a_replica_that_is_away_or_slow_holds_no_start_for_longer_than_the_wait() {
        check(&[(0, 5, 1, 1), (9, 8, 1, 1), (10, 8, 1, 5), (20, 9, 1, 8)]);
        check(&[(0, 5, 1, 1), (9, 5, 2, 2), (10, 5, 3, 5)]);
    }

    #[test]
    fn a_replica_that_keeps_up_is_never_passed() {
        check(&[
            (0, 5, 4, 4),
            (9, 8, 7, 7),
            (18, 11, 10, 10),
            (27, 11, 12, 11),
        ]);
    }
}
