//! Delays the advance of a log's start while other replicas still need the entries below it.

use std::time::Duration;

use corelog_base::{LogIndex, LogStart, Monotonic};

/// How long any log start waits for a lagging replica. A replica that `may-stop` has just counted
/// on must not need a snapshot a moment later, so this is well above the lag that it accepts.
pub(crate) const LOG_START_WAIT: Duration = Duration::from_secs(5);

/// Delays the advance of the log start for lagging replicas, for a limited time.
///
/// A replica that falls behind its leader's log start is rebuilt from a snapshot, which costs more
/// than catching up. The delay is short, because the replica may never return.
#[derive(Default)]
pub(crate) struct LogStartDelay {
    /// The log start that is being delayed.
    pending: Option<AwaitedIndex>,
}

/// An index that some replica has not reached, and the time at which the wait for it began.
#[derive(Clone, Copy)]
struct AwaitedIndex {
    index: LogIndex,
    since: Monotonic,
}

/// How far the start of a Raft log could advance, for the local replica and for all replicas.
#[derive(Clone, Copy)]
pub(crate) struct LogStartBounds {
    /// The index below which the local replica needs no entries.
    pub(crate) desired: LogIndex,
    /// The index below which no other replica needs entries.
    pub(crate) replicated: LogIndex,
}

impl LogStartDelay {
    /// Returns the index at which the log may start now. A later desired start gets its own delay
    /// of [`LOG_START_WAIT`], in which an in-sync replica reaches it.
    pub(crate) fn allowed_start(&mut self, bounds: LogStartBounds, now: Monotonic) -> LogIndex {
        let LogStartBounds { desired, replicated } = bounds;
        let pending = self.pending.take();
        if desired <= replicated {
            return desired;
        }

        // A delay ends once all replicas have reached its start. The next one begins then.
        let from_now = AwaitedIndex { index: desired, since: now };
        let awaited = pending.filter(|awaited| awaited.index > replicated).unwrap_or(from_now);
        if now.since(awaited.since) < LOG_START_WAIT {
            self.pending = Some(awaited);
            return replicated;
        }

        // The delay has expired, but only for the start that it was begun for.
        if awaited.index < desired {
            self.pending = Some(from_now);
        }
        awaited.index.min(desired)
    }
}

/// Delays compaction for lagging replicas, for a limited time.
///
/// The delay counts from when a replica falls behind, not from when a pass is due. So a follower
/// waits at the same time as its leader, and an absent replica delays only one pass.
#[derive(Default)]
pub(crate) struct CompactionDelay {
    /// The end that the local log had when a replica was first observed to lag behind it.
    unreplicated: Option<AwaitedIndex>,
    /// The log start that a compaction pass has requested, and that waits for other replicas.
    pending_start: Option<LogStart>,
}

impl CompactionDelay {
    /// Returns the highest index at which the log may start. The desired start in `bounds` is the
    /// end of the local log. Must be called in each round, even if no pass is due.
    pub(crate) fn start_limit(
        &mut self,
        bounds: LogStartBounds,
        now: Monotonic,
        wait_max: Duration,
    ) -> LogIndex {
        let LogStartBounds { desired, replicated } = bounds;

        self.unreplicated = match self.unreplicated {
            Some(awaited) if awaited.index > replicated => Some(awaited),
            _ if desired > replicated => Some(AwaitedIndex { index: desired, since: now }),
            _ => None,
        };

        match self.unreplicated {
            Some(awaited) if now.since(awaited.since) < wait_max => replicated,
            _ => desired,
        }
    }

    /// Returns the log start to move to now for a pass that requests `wanted`, or `None` if the
    /// pass must wait.
    ///
    /// Under steady load, the newest request may always lie above `limit`. So an earlier request is
    /// kept until the other replicas have reached it.
    pub(crate) fn choose_start(&mut self, wanted: LogStart, limit: LogIndex) -> Option<LogStart> {
        let start = match self.pending_start.take() {
            Some(earlier) if earlier.index < wanted.index && wanted.index > limit => {
                LogStart { offset: wanted.offset, ..earlier }
            }
            _ => wanted,
        };

        if start.index > limit {
            self.pending_start = Some(start);
            return None;
        }
        Some(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks steps of (tenths of the wait, desired start, replicated start, allowed start).
    fn check(steps: &[(u32, u64, u64, u64)]) {
        let mut delay = LogStartDelay::default();
        for (tenths, desired, replicated, allowed) in steps.iter().copied() {
            let desired = LogIndex(desired);
            let replicated = LogIndex(replicated);
            let now = Monotonic::default() + LOG_START_WAIT * tenths / 10;

            let actual = delay.allowed_start(LogStartBounds { desired, replicated }, now);
            assert_eq!(actual, LogIndex(allowed), "at {tenths} tenths");
        }
    }

    #[test]
    fn a_replica_that_is_away_or_slow_holds_no_start_for_longer_than_the_wait() {
        check(&[(0, 5, 1, 1), (9, 8, 1, 1), (10, 8, 1, 5), (20, 9, 1, 8)]);
        check(&[(0, 5, 1, 1), (9, 5, 2, 2), (10, 5, 3, 5)]);
    }

    /// Checks steps of (second, requested start, log end, replicated start, chosen start), with a
    /// delay of 10 s. A start of 0 means none.
    fn check_compaction(steps: &[(u64, u64, u64, u64, u64)]) {
        let mut delay = CompactionDelay::default();
        for (second, wanted, end, replicated, chosen) in steps.iter().copied() {
            let desired = LogIndex(end);
            let replicated = LogIndex(replicated);
            let now = Monotonic::default() + Duration::from_secs(second);

            let limit = delay.start_limit(
                LogStartBounds { desired, replicated },
                now,
                Duration::from_secs(10),
            );

            let wanted =
                (wanted > 0).then(|| LogStart { index: LogIndex(wanted), ..LogStart::default() });
            let actual = wanted.and_then(|wanted| delay.choose_start(wanted, limit));
            assert_eq!(actual.map_or(0, |start| start.index.0), chosen, "at {second} s");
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

        // The replica caught up in between, so it gets a new delay.
        check_compaction(&[(0, 0, 5, 1, 0), (10, 4, 5, 1, 4), (11, 0, 5, 5, 0), (30, 8, 9, 5, 0)]);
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
        check(&[(0, 5, 4, 4), (9, 8, 7, 7), (18, 11, 10, 10), (27, 11, 12, 11)]);
    }
}
