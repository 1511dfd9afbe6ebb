//! Sends clients away from a node that is cut off from the others.
//!
//! Such a node knows no leaders and no coordinators, and clients keep asking the node that they are connected to. So it
//! closes the connection of a client that keeps asking, and the client tries another of the brokers that it was told of.
//! The first answers are still given: the other nodes may really be down, and then this node is all that tools can ask.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_broker::Broker;

/// For so long a client may ask in vain.
const PATIENCE: Duration = Duration::from_secs(2);
/// The same for a client that also writes or reads here. A partition with one replica needs no other node.
const BUSY_PATIENCE: Duration = Duration::from_secs(30);
/// A client that asks less often is content with the answers. Clients that miss a leader ask at least once per second.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// One connection's questions for leaders and coordinators since its node was cut off.
#[derive(Default)]
pub(crate) struct Lookups(Option<Streak>);

struct Streak {
    first: Monotonic,
    last: Monotonic,
    patience: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
enum Verdict {
    Answer,
    SendAway,
}

impl Lookups {
    /// A Produce or a Fetch has come.
    pub(crate) fn note_records(&mut self) {
        if let Some(streak) = &mut self.0 {
            streak.patience = BUSY_PATIENCE;
        }
    }

    /// A Metadata or a FindCoordinator has come. True if the connection is to be closed.
    pub(crate) fn sends_away(&mut self, broker: &Broker) -> bool {
        self.judge(broker.runtime().now(), broker.is_cut_off()) == Verdict::SendAway
    }

    fn judge(&mut self, now: Monotonic, is_cut_off: bool) -> Verdict {
        let streak = self.0.take();
        if !is_cut_off {
            return Verdict::Answer;
        }
        let streak = streak.filter(|streak| now.since(streak.last) <= PAUSE_MAX);
        let (first, patience) = streak.map_or((now, PATIENCE), |s| (s.first, s.patience));
        self.0 = Some(Streak {
            first,
            last: now,
            patience,
        });
        if now.since(first) >= patience {
            Verdict::SendAway
        } else {
            Verdict::Answer
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each event has its second: a question while `c`ut off, one while all is `w`ell, or `r`ecords.
    #[track_caller]
    fn check(events: &[(u64, char)], sent_away_at: Option<u64>) {
        let mut lookups = Lookups::default();
        let found = events.iter().find(|(second, event)| {
            if *event == 'r' {
                lookups.note_records();
                return false;
            }
            let now = Monotonic::default() + Duration::from_secs(*second);
            lookups.judge(now, *event == 'c') == Verdict::SendAway
        });
        assert_eq!(found.map(|(second, _)| *second), sent_away_at);
    }

    #[test]
    fn only_a_client_that_keeps_asking_a_node_that_is_cut_off_is_sent_away() {
        check(&[(0, 'c'), (1, 'c'), (2, 'c')], Some(2));
        check(&[(0, 'w'), (1, 'w'), (2, 'w'), (3, 'c'), (4, 'c')], None);
        check(&[(0, 'c'), (1, 'w'), (2, 'c'), (3, 'c')], None);
        check(&[(0, 'c'), (300, 'c'), (600, 'c')], None);
        let busy = [
            (0, 'c'),
            (1, 'r'),
            (9, 'c'),
            (18, 'c'),
            (27, 'c'),
            (36, 'c'),
        ];
        check(&busy, Some(36));
    }
}
