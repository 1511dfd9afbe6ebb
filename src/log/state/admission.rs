//! Admission: which appends a log takes, which must wait for memory, and how they are queued for the disk.

use std::time::Duration;

use corelog_base::{Entry, GroupId, HardState, Key, LogIndex, Monotonic, Slot, TimestampMs};

use super::core::Core;
use super::group::TailEntry;
use super::lifecycle::Lifecycle;
use crate::codec::count;
use crate::journal::intake::Item;
use crate::{Durability, Error, Event, Kind};

/// Waiting producers are woken when a quarter of the budget is free.
const RELEASES: u64 = 4;
/// A disk that is merely busy makes room for a batch much sooner.
const STARVED_AFTER: Duration = Duration::from_secs(3);

impl Core {
    pub(crate) fn may_append(&self, key: Key, bytes: u64) -> Result<(GroupId, Slot), Error> {
        let slot = self.groups.slot(key);
        let found = slot.and_then(|slot| Some((slot, self.groups.at(slot)?)));
        let refused = |kind| {
            let error = Error::new(kind, "append");
            match (key, found) {
                (Key::Id(group), _) | (_, Some((_, (group, _)))) => error.group(group),
                (Key::Slot(_), None) => error,
            }
        };
        if self.disk.is_closing() {
            return Err(refused(Kind::Closed));
        }
        if self.disk.is_fenced() {
            return Err(refused(Kind::Fenced));
        }
        let Some((slot, (group, state))) =
            found.filter(|(_, (_, group))| group.lifecycle == Lifecycle::Open)
        else {
            return Err(refused(Kind::NoSuchGroup));
        };
        if let Some(corruption) = state.corruption.first() {
            let range = corruption.base_offset..corruption.next_offset;
            return Err(Error::corrupt("append", group, range));
        }
        if bytes > self.options.journal.entry_bytes_max() {
            return Err(refused(Kind::TooLarge));
        }
        Ok((group, slot))
    }

    pub(crate) fn admit(&mut self, key: Key, bytes: u64) -> Result<(), Error> {
        let (group, _) = self.may_append(key, bytes)?;
        if self.disk.is_full() || !self.journal.can_hold(bytes) {
            return Err(Error::new(Kind::DiskFull, "admit append").group(group));
        }
        if !self.has_memory(bytes) {
            // The refused caller waits for `Pressure(false)`, which is only sent after `Pressure(true)`. So raise
            // the pressure here, even if the budget is not used up.
            let memory = &mut self.memory;
            memory.refused_bytes = memory.refused_bytes.max(bytes);
            self.set_pressure(true);
            return Err(Error::new(Kind::Overloaded, "admit append").group(group));
        }
        Ok(())
    }

    /// What a leader sends is bounded by its own log, and by nothing here. Beyond this, a group takes more
    /// behind its end only once all that it has is settled: so each gets what it needs to commit.
    pub(crate) fn may_follow(&self, group: GroupId, after: LogIndex) -> bool {
        let is_much = self.memory.unsettled_bytes / 2 >= self.options.unsettled_bytes_max;
        let state = self.groups.get(&group).filter(|_| is_much);
        state.is_none_or(|state| state.unsettled_bytes == 0 || after < state.last().index)
    }

    fn has_memory(&self, bytes: u64) -> bool {
        self.fits(bytes, self.memory.unsettled_bytes)
    }

    /// Whether so much more fits into the budget. One entry always does, however large it is.
    fn fits(&self, bytes: u64, used: u64) -> bool {
        used == 0 || used + bytes <= self.options.unsettled_bytes_max
    }

    pub(crate) fn append(
        &mut self,
        group: GroupId,
        entries: Vec<Entry>,
        hard_state: Option<HardState>,
        clock: impl FnOnce() -> (Monotonic, TimestampMs),
    ) -> Result<(), Error> {
        let largest = entries.iter().map(|e| e.data.len()).max().unwrap_or(0);
        let (_, slot) = self.may_append(group.into(), count(largest))?;
        // What makes the group exist comes first.
        if let Some(hard_state) = hard_state {
            self.set_hard_state(slot, hard_state);
        }
        let first = entries.first().map(|entry| entry.index);
        let last = entries.last().map(|entry| (entry.index, entry.term));
        let end = self.groups.at(slot).map(|(_, state)| state.last().index);
        if let Some(first) = first.filter(|first| Some(*first) <= end) {
            self.cut_bulk(group, first);
        }
        let mut at_once = false;
        if let Some((_, state)) = self.groups.at_mut(slot) {
            at_once = state.config.durability == Durability::Memory;
            for entry in entries {
                let appended = state.push(entry);
                self.memory.unsettled_bytes += appended.added;
                self.memory.unsettled_bytes -= appended.removed;
            }
        }
        if let Some(first) = first
            && !self.holds_back(slot, first, clock)
        {
            self.enqueue(slot, first);
        }
        #[cfg(debug_assertions)]
        let at_once = at_once || crate::planted::is_awake(crate::planted::Bug::AcknowledgesEarly);
        if let Some((index, term)) = last
            && at_once
        {
            self.events.push(Event::Persisted { group, index, term });
        }
        self.fill();
        self.check_pressure();
        Ok(())
    }

    /// A new term or vote is flushed before it counts. A commit index alone may be forgotten: it
    /// goes along with the next record.
    fn set_hard_state(&mut self, slot: Slot, hard_state: HardState) {
        let Some((group, state)) = self.groups.at_mut(slot) else {
            return;
        };
        let before = std::mem::replace(&mut state.hard_state, hard_state);
        if before.term == hard_state.term
            && before.vote == hard_state.vote
            && state.journaled.record_sequence != 0
            && state.journaled.record_sequence <= self.journal.flushed_through()
            && !state.journaled.record_queued
        {
            self.events
                .push(Event::HardStatePersisted { group, hard_state });
            return;
        }
        state.journaled.record_queued = true;
        self.journal.enqueue(Item::Record {
            group,
            answer: true,
        });
    }

    /// Queues what was appended from `first` on for the journal.
    fn enqueue(&mut self, slot: Slot, first: LogIndex) {
        let Some((_, state)) = self.groups.at(slot) else {
            return;
        };
        for TailEntry { entry, .. } in state.tail.range(state.place(first)..) {
            self.journal.enqueue(Item::Entry {
                group: slot.into(),
                index: entry.index,
                term: entry.term,
            });
        }
    }

    /// Whether a batch has found no room for seconds, and the disk is to blame. Followers may take more than the budget,
    /// so on a slow disk they can keep it from what is led here for ever.
    pub(crate) fn is_starved(&mut self, now: Monotonic) -> bool {
        let refused = self.memory.refused_bytes;
        if refused == 0 || self.has_memory(refused) {
            self.memory.starved_since = None;
            return false;
        }
        let since = *self.memory.starved_since.get_or_insert(now);
        now.since(since) > STARVED_AFTER && self.fits(refused, self.bytes_without_quorum())
    }

    /// The memory of groups whose entries are all flushed, and wait to be committed. No disk could free it.
    fn bytes_without_quorum(&self) -> u64 {
        let flushed_through = self.journal.flushed_through();
        let waiting = self.groups.iter().filter(|(_, group)| {
            let last = group.tail.back();
            last.is_some_and(|t| t.sequence <= flushed_through && t.entry.index > group.committed)
        });
        waiting.map(|(_, group)| group.unsettled_bytes).sum()
    }

    pub(crate) fn check_pressure(&mut self) {
        let used = self.memory.unsettled_bytes;
        let limit = self.options.unsettled_bytes_max;
        self.set_pressure(if self.memory.pressure {
            used >= limit - limit / RELEASES || !self.has_memory(self.memory.refused_bytes)
        } else {
            used >= limit
        });
    }

    fn set_pressure(&mut self, next: bool) {
        if next == self.memory.pressure {
            return;
        }
        self.memory.pressure = next;
        if !next {
            self.memory.refused_bytes = 0;
        }
        self.events.push(Event::Pressure(next));
    }

    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Returns how much of the budget for unsettled entries is free.
    pub(crate) fn unsettled_bytes_free(&self) -> u64 {
        let budget = self.options.unsettled_bytes_max;
        budget.saturating_sub(self.memory.unsettled_bytes)
    }
}
