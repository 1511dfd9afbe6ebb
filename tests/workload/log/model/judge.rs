//! Whether what a restart has found of a group is something that a crash may leave.

use corelog_base::{Entry, GroupId, HardState, LogIndex, LogStart, Term};
use corelog_log::RestoredGroup;

use super::{GroupModel, Sure, apply};

/// Which of the possible states a restart has found.
pub(crate) struct Found {
    /// It is the log that was to take the place of another one.
    is_next: bool,
    appended: usize,
    hard_state: HardState,
    start: LogStart,
}

impl GroupModel {
    /// How many of the entries that were appended in this life a start must find.
    fn least(&self) -> usize {
        if self.lost_power {
            self.sure.flushed
        } else {
            self.sure.written
        }
    }

    /// Whether a crash may make the log forget the group.
    pub(crate) fn may_be_missing(&self) -> bool {
        self.base.is_empty()
            && self.least() == 0
            && self.hard_states_flushed == 0
            && self.hard_states[0] == HardState::default()
    }

    /// The state in which a restart has found the group.
    ///
    /// # Panics
    /// If it is none of those that a crash may leave.
    pub(crate) fn judge(&self, id: GroupId, found: &RestoredGroup) -> Found {
        if let Some(next) = &self.next
            && next.hard_state().term == found.hard_state.term
        {
            return Found {
                is_next: true,
                ..next.judge(id, found)
            };
        }
        assert_eq!(found.corruption, [], "{id:?} is damaged");
        if Some(found.settled.index) == self.checkpoint.as_ref().map(|c| c.index) {
            assert_eq!(found.checkpoint, self.checkpoint, "{id:?}");
        }
        assert_eq!((found.topic, found.partition), (self.topic, self.partition));
        let hard_states = &self.hard_states[self.hard_states_flushed..];
        // A commit alone may be forgotten, or be known better from what is settled.
        let is_it =
            |h: &HardState| (h.term, h.vote) == (found.hard_state.term, found.hard_state.vote);
        assert!(
            hard_states.iter().any(is_it) && found.hard_state.commit <= self.committed,
            "{id:?} has {:?}, none of {hard_states:?}",
            found.hard_state
        );
        assert!(
            self.starts.contains(&found.start) || self.was_at_end(found.start),
            "{id:?} starts at {:?}, none of {:?}",
            found.start,
            self.starts
        );
        let mut state = self.base.clone();
        let mut candidates = Vec::new();
        for count in 0..=self.appended.len() {
            if count > 0 {
                apply(&mut state, &self.appended[count - 1].entry);
            }
            if count >= self.least() {
                let last = state
                    .last()
                    .map_or((LogIndex(0), Term(0)), |e| (e.index, e.term));
                if matches(&state, found) {
                    return Found {
                        is_next: false,
                        appended: count,
                        hard_state: found.hard_state,
                        start: found.start,
                    };
                }
                candidates.push(last);
            }
        }
        panic!(
            "{id:?} was found settled to {:?} with {:?}, last {:?}; a crash may leave one of {candidates:?}",
            found.settled,
            found
                .entries
                .iter()
                .map(|e| (e.index, e.term))
                .collect::<Vec<_>>(),
            found.last(),
        );
    }

    /// A start that lies behind what was in the journal when its record was written is at the end of
    /// that, until the next record: entries that were only in memory may be lost.
    fn was_at_end(&self, start: LogStart) -> bool {
        let mut entries = self
            .base
            .iter()
            .chain(self.appended.iter().map(|a| &a.entry));
        let is_end = |entry: &Entry| {
            let end = (entry.index.next(), entry.term, entry.next_offset);
            end == (start.index, start.term_before, start.offset)
        };
        self.starts[0].index <= start.index
            && self.starts.iter().any(|later| later.index > start.index)
            && entries.any(is_end)
    }

    /// The log is open, and what was found is durable: a new life begins with it.
    pub(crate) fn adopt(&mut self, found: &Found) {
        self.end_begin(found.is_next);
        let mut state = std::mem::take(&mut self.base);
        for appended in &self.appended[..found.appended] {
            apply(&mut state, &appended.entry);
        }
        self.committed = self.committed.min(LogIndex(state.len() as u64));
        self.now = state.clone();
        self.base = state;
        self.appended.clear();
        // Another process tells nothing of them.
        self.gone.clear();
        self.sure = Sure::default();
        self.lost_power = false;
        self.hard_states = vec![found.hard_state];
        self.hard_states_flushed = 0;
        self.starts = vec![found.start];
    }
}

/// Whether a state of the model is what was found. What is settled is compared by its position
/// here and byte for byte once the log is open.
fn matches(state: &[Entry], found: &RestoredGroup) -> bool {
    let last = found.last();
    let end = state.last();
    if end.map_or(0, |e| e.index.0) != last.index.0 || end.map_or(0, |e| e.term.0) != last.term.0 {
        return false;
    }
    let settled = found.settled.index.0 as usize;
    if let Some(entry) = settled.checked_sub(1).and_then(|at| state.get(at))
        && (entry.term, entry.next_offset) != (found.settled.term, found.settled.next_offset)
    {
        return false;
    }
    let first = found.start.index.0 as usize - 1;
    let from = settled.max(first);
    let entries = found.entries.iter().filter(|e| e.index.0 as usize > from);
    entries.eq(state.iter().skip(from))
}
