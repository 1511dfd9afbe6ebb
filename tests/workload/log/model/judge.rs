//! Checks that a recovered group is in a state that a crash may leave.

use corelog_base::{Entry, GroupId, HardState, LogIndex, LogStart, Term};
use corelog_log::RestoredGroup;

use super::{GroupModel, Sure, apply};

/// Identifies which of a group's possible states recovery has restored.
pub(crate) struct Found/*>RecoveredState*/ {
    /// Whether recovery found the log of the pending snapshot instead of the old log.
    is_next/*>is_from_snapshot*/: bool,
    /// How many of the entries appended since the previous start have survived.
    appended/*>appended_count*/: usize,
    hard_state: HardState,
    start/*>log_start*/: LogStart,
}

impl GroupModel {
    /// Returns how many of the entries appended since the last start recovery must find.
    fn least/*>surviving_entries_min*/(&self) -> usize {
        if self.lost_power {
            self.sure.flushed
        } else {
            self.sure.written
        }
    }

    /// Returns whether a crash may lose the entire group, because nothing of it is known to be
    /// durable.
    pub(crate) fn may_be_missing(&self) -> bool {
        self.base.is_empty()
            && self.least() == 0
            && self.hard_states_flushed == 0
            && self.hard_states[0] == HardState::default()
    }

    /// Returns the state of the model that matches the restored group.
    ///
    /// # Panics
    /// If the group is corrupt, or not in a state that a crash may leave.
    pub(crate) fn judge/*>check_recovered*/(&self, id: GroupId, restored: &RestoredGroup) -> Found {
        // Each snapshot has a new term, so the term shows which of the two logs has survived.
        if let Some(next) = &self.next
            && next.hard_state().term == restored.hard_state.term
        {
            return Found {
                is_next: true,
                ..next.judge(id, restored)
            };
        }
        assert_eq!(restored.corruption, [], "{id:?} is damaged");
        if Some(restored.settled.index) == self.checkpoint.as_ref().map(|c| c.index) {
            assert_eq!(restored.checkpoint, self.checkpoint, "{id:?}");
        }
        assert_eq!((restored.topic, restored.partition), (self.topic, self.partition));
        let hard_states = &self.hard_states[self.hard_states_flushed..];
        // The commit index may differ: a crash may lose it, and settled entries may raise it.
        let has_same_vote =
            |hard_state: &HardState| (hard_state.term, hard_state.vote) == (restored.hard_state.term, restored.hard_state.vote);
        assert!(
            hard_states.iter().any(has_same_vote) && restored.hard_state.commit <= self.committed,
            "{id:?} has {:?}, none of {hard_states:?}",
            restored.hard_state
        );
        assert!(
            self.starts.contains(&restored.start) || self.was_at_end(restored.start),
            "{id:?} starts at {:?}, none of {:?}",
            restored.start,
            self.starts
        );
        // Replay the appends one by one. Any prefix that includes the durable ones is valid.
        let mut entries = self.base.clone();
        let mut candidates = Vec::new();
        for count in 0..=self.appended.len() {
            if count > 0 {
                apply(&mut entries, &self.appended[count - 1].entry);
            }
            if count >= self.least() {
                let last = entries
                    .last()
                    .map_or((LogIndex(0), Term(0)), |entry| (entry.index, entry.term));
                if matches(&entries, restored) {
                    return Found {
                        is_next: false,
                        appended: count,
                        hard_state: restored.hard_state,
                        start: restored.start,
                    };
                }
                candidates.push(last);
            }
        }
        panic!(
            "{id:?} was found settled to {:?} with {:?}, last {:?}; a crash may leave one of {candidates:?}",
            restored.settled,
            restored
                .entries
                .iter()
                .map(|entry| (entry.index, entry.term))
                .collect::<Vec<_>>(),
            restored.last(),
        );
    }

    /// Returns whether `start` may be a later log start that was clamped to the end of the
    /// journal's entries.
    ///
    /// The log clamps it until its next record in the journal, because entries that are only in
    /// memory may be lost.
    fn was_at_end/*>is_clamped_log_start*/(&self, start: LogStart) -> bool {
        let mut entries = self
            .base
            .iter()
            .chain(self.appended.iter().map(|appended| &appended.entry));
        let is_end = |entry: &Entry| {
            let end = (entry.index.next(), entry.term, entry.next_offset);
            end == (start.index, start.term_before, start.offset)
        };
        self.starts[0].index <= start.index
            && self.starts.iter().any(|later| later.index > start.index)
            && entries.any(is_end)
    }

    /// Makes the recovered state the model's new baseline. Call it when the log is open, which
    /// makes that state durable.
    pub(crate) fn adopt/*>reset_to*/(&mut self, recovered: &Found) {
        self.end_begin(recovered.is_next);
        let mut entries = std::mem::take(&mut self.base);
        for appended in &self.appended[..recovered.appended] {
            apply(&mut entries, &appended.entry);
        }
        self.committed = self.committed.min(LogIndex(entries.len() as u64));
        self.now = entries.clone();
        self.base = entries;
        self.appended.clear();
        // The new process reports no events for the replaced logs.
        self.gone.clear();
        self.sure = Sure::default();
        self.lost_power = false;
        self.hard_states = vec![recovered.hard_state];
        self.hard_states_flushed = 0;
        self.starts = vec![recovered.start];
    }
}

/// Returns whether the restored group has the `expected` entries. Settled entries are compared only
/// by their position here, and byte for byte after the log is open.
fn matches/*>matches_restored*/(expected: &[Entry], restored: &RestoredGroup) -> bool {
    let last = restored.last();
    let last_expected = expected.last();
    if last_expected.map_or(0, |entry| entry.index.0) != last.index.0 || last_expected.map_or(0, |entry| entry.term.0) != last.term.0 {
        return false;
    }
    let settled = restored.settled.index.0 as usize;
    if let Some(entry) = settled.checked_sub(1).and_then(|index| expected.get(index))
        && (entry.term, entry.next_offset) != (restored.settled.term, restored.settled.next_offset)
    {
        return false;
    }
    let first = restored.start.index.0 as usize - 1;
    let from = settled.max(first);
    let entries = restored.entries.iter().filter(|entry| entry.index.0 as usize > from);
    entries.eq(expected.iter().skip(from))
}
