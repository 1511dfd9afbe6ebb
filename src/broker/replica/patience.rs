//! How long the start of a log waits for other replicas.

use std::time::Duration;

use corelog_base::{LogIndex, LogStart, Monotonic};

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

/// How long compaction waits for other replicas.
///
/// The wait counts from when a replica falls behind, not from when a pass is due. So a follower waits at the same time
/// as its leader, and a replica that stays away is waited for once and not before each pass.
#[derive(Default)]
pub(crate) struct CompactionWait {
    /// A start that some replica has not reached, and since when.
    lacked: Option<(LogIndex, Monotonic)>,
    /// The start that a pass has asked for, and that waits for the others.
    asked: Option<LogStart>,
}

impl CompactionWait {
    /// Called at each round, also if no pass is due. `all.target` is the end of this replica's log. Gives the highest
    /// index at which the log may start.
    pub(crate) fn limit(&mut self, all: Starts, now: Monotonic, wait_max: Duration) -> LogIndex {
        let Starts { wished, held } = all;
        let lacked = self.lacked.filter(|(start, _)| *start > held);
        self.lacked = lacked.or((wished > held).then_some((wished, now)));
        match self.lacked {
            Some((_, since)) if now.since(since) < wait_max => held,
            _ => wished,
        }
    }

    /// The start to move to now, if a pass asks for `wanted`. Under a steady load the newest start may always lie above
    /// the limit. So an earlier one is kept until the others have reached it.
    pub(crate) fn choose(&mut self, wanted: LogStart, limit: LogIndex) -> Option<LogStart> {
        let earlier = self.asked.take().filter(|asked| asked.index < wanted.index);
        let start = match earlier {
            Some(earlier) if wanted.index > limit => LogStart {
                offset: wanted.offset,
                ..earlier
            },
            _ => wanted,
        };
        self.asked = (start.index > limit).then_some(start);
        (start.index <= limit).then_some(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step: the second, the wished and the held start, and the one that is allowed. The wait is 10 s.
    fn check(steps: &[(u64, u64, u64, u64)]) {
        let mut patience = Patience::default();
        for (second, wished, held, allowed) in steps.iter().copied() {
            let wished = LogIndex(wished);
            let held = LogIndex(held);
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

    /// Each step: the second, the start that a pass wants (0 for none), the end of the log, the held start, and the start
    /// that is chosen (0 for none). The wait is 10 s.
    fn check_compaction(steps: &[(u64, u64, u64, u64, u64)]) {
        let mut wait = CompactionWait::default();
        for (second, wanted, end, held, chosen) in steps.iter().copied() {
            let wished = LogIndex(end);
            let held = LogIndex(held);
            let now = Monotonic::default() + Duration::from_secs(second);
            let limit = wait.limit(Starts { wished, held }, now, Duration::from_secs(10));
            let wanted = (wanted > 0).then(|| LogStart {
                index: LogIndex(wanted),
                ..LogStart::default()
            });
            let found = wanted.and_then(|wanted| wait.choose(wanted, limit));
            assert_eq!(
                found.map_or(0, |start| start.index.0),
                chosen,
                "at {second} s"
            );
        }
    }

    #[test]
    fn compaction_waits_once_from_when_a_replica_falls_behind() {
        check_compaction(&[
            (0, 0, 5, 1, 0),
            (9, 7, 8, 1, 0),
            (10, 8, 9, 1, 8),
            (11, 12, 13, 1, 12),
        ]);
        // It came back, and is waited for again.
        check_compaction(&[
            (0, 0, 5, 1, 0),
            (10, 4, 5, 1, 4),
            (11, 0, 5, 5, 0),
            (30, 8, 9, 5, 0),
        ]);
    }

    #[test]
    fn compaction_follows_a_replica_that_is_always_a_little_behind() {
        check_compaction(&[
            (0, 9, 10, 5, 0),
            (9, 19, 20, 15, 9),
            (18, 29, 30, 25, 0),
            (27, 39, 40, 35, 29),
        ]);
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
