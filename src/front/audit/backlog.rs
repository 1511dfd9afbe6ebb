//! The lines that wait for the writer. They keep their order, but each queue has its own bound.

use std::collections::BTreeMap;

use corelog_base::TimestampMs;

use super::line::{Event, Line, Verdict};
use super::sums::Sums;

/// So many principals are named as having lost lines. Further losses are told without a name.
const LOSERS_MAX: usize = 256;

#[derive(Default, Debug)]
pub(super) struct Backlog {
    encoded: Vec<u8>,
    /// By [`Queue`].
    used: [Used; 3],
    sums: Sums,
    /// Dropped lines that the log has yet to tell of, by principal.
    untold: BTreeMap<Option<String>, u64>,
}

/// What became of a line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// Also if there is no log.
    Queued,
    /// It counts in a line at the end of the interval.
    Summed,
    Dropped,
}

#[derive(Clone, Copy)]
enum Queue {
    Refusals,
    Allowed,
    /// And successful logins.
    Changes,
}

#[derive(Default, Debug)]
struct Used {
    bytes: usize,
    /// Each entry has a line that waits.
    by_principal: BTreeMap<Option<String>, usize>,
}

impl Backlog {
    pub(super) fn put(&mut self, line: Line) -> Fate {
        if self.sums.absorbs(&line) {
            return Fate::Summed;
        }
        let queue = Queue::of(&line);
        let used = &mut self.used[queue as usize];
        let own = used.by_principal.get(&line.principal).copied().unwrap_or(0);
        if used.bytes >= queue.bytes_max() || own >= queue.bytes_max() / 2 {
            // The name in a failed login is only a claim.
            let is_claim = line.event == Event::Login && line.verdict == Some(Verdict::Refused);
            self.note_loss(line.principal.filter(|_| !is_claim), 1);
            return Fate::Dropped;
        }
        let before = self.encoded.len();
        line.encode(&mut self.encoded);
        let bytes = self.encoded.len() - before;
        self.sums.note_written(&line, bytes);
        used.bytes += bytes;
        used.by_principal.insert(line.principal, own + bytes);
        Fate::Queued
    }

    pub(super) fn note_loss(&mut self, principal: Option<String>, count: u64) {
        let has_room = self.untold.len() < LOSERS_MAX || self.untold.contains_key(&principal);
        *self
            .untold
            .entry(principal.filter(|_| has_room))
            .or_default() += count;
    }

    /// Adds the sums to the lines that wait.
    pub(super) fn end_interval(&mut self) {
        for line in std::mem::take(&mut self.sums).into_lines() {
            line.encode(&mut self.encoded);
        }
    }

    /// Whole lines, each with its end.
    pub(super) fn take_lines(&mut self) -> Vec<u8> {
        self.used = Default::default();
        std::mem::take(&mut self.encoded)
    }

    pub(super) fn take_losses(&mut self, now: TimestampMs) -> Vec<Line> {
        let line = |(principal, count)| Line {
            principal,
            count: Some(count),
            ..Line::new(now, Event::Dropped)
        };
        std::mem::take(&mut self.untold)
            .into_iter()
            .map(line)
            .collect()
    }
}

impl Queue {
    fn of(line: &Line) -> Self {
        match (line.verdict, line.event) {
            (Some(Verdict::Refused), _) => Self::Refusals,
            (_, Event::Access) => Self::Allowed,
            _ => Self::Changes,
        }
    }

    /// One principal gets half. A usual line has 300 bytes, and one request may change 10,000 ACLs.
    fn bytes_max(self) -> usize {
        match self {
            Self::Refusals => 2 << 20,
            Self::Allowed => 6 << 20,
            Self::Changes => 12 << 20,
        }
    }
}
