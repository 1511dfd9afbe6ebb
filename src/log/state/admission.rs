//! Decides which appends the log accepts and which must wait for memory, and queues them for the
//! disk.

use std::time::Duration;

use corelog_base::{
    GroupId, GroupSlot, GroupTableKey, HardState, LogEntry, LogIndex, Monotonic, TimestampMs,
};

use super::group::TailEntry;
use super::lifecycle::GroupLifecycle;
use super::log_state::LogState;
use crate::codec::to_u64;
use crate::journal::queues::JournalItem;
use crate::{Durability, Error, ErrorKind, LogEvent};

/// Waiting producers are woken when the memory budget divided by this is free.
const PRESSURE_RELIEF_DIVISOR: u64 = 4;
/// The wait for memory after which a batch counts as starved. A disk that is merely busy frees
/// memory much sooner.
const STARVED_AFTER: Duration = Duration::from_secs(3);

impl LogState {
    /// Checks that the log and the group are open and intact, and that an entry of `bytes` is not
    /// too large. Returns the group's id and slot.
    pub(crate) fn check_appendable(
        &self,
        key: GroupTableKey,
        bytes: u64,
    ) -> Result<(GroupId, GroupSlot), Error> {
        let slot = self.groups.slot(key);
        let lookup = slot.and_then(|slot| self.groups.by_slot(slot));
        let refusal = |kind| {
            let error = Error::new(kind, "append");
            match (key, lookup) {
                (GroupTableKey::Id(group), _) | (_, Some((group, _))) => error.with_group(group),
                (GroupTableKey::Slot(_), None) => error,
            }
        };

        if self.disk.is_closing() {
            return Err(refusal(ErrorKind::Closed));
        }
        if self.disk.is_fenced() {
            return Err(refusal(ErrorKind::Fenced));
        }

        let (Some(slot), Some((group, group_state))) = (slot, lookup) else {
            return Err(refusal(ErrorKind::NoSuchGroup));
        };
        if group_state.lifecycle != GroupLifecycle::Open {
            return Err(refusal(ErrorKind::NoSuchGroup));
        }

        if let Some(corruption) = group_state.corruption.first() {
            let range = corruption.base_offset..corruption.next_offset;
            return Err(Error::corrupt("append", group, range));
        }
        if bytes > self.options.journal.entry_bytes_max() {
            return Err(refusal(ErrorKind::TooLarge));
        }

        Ok((group, slot))
    }

    /// Checks that an append is allowed, and that there is disk space and memory for it. Raises
    /// memory pressure if memory is lacking.
    pub(crate) fn admit(&mut self, key: GroupTableKey, bytes: u64) -> Result<(), Error> {
        let (group, _) = self.check_appendable(key, bytes)?;
        if self.disk.is_full() || !self.journal.can_hold_entry(bytes) {
            return Err(Error::new(ErrorKind::DiskFull, "admit append").with_group(group));
        }

        if !self.has_memory_for(bytes) {
            // The refused caller waits for `Pressure(false)`, which is only sent after
            // `Pressure(true)`. So raise the pressure here, even if the budget is not used up.
            let memory = &mut self.memory;
            memory.refused_bytes = memory.refused_bytes.max(bytes);
            self.set_pressure(true);
            return Err(Error::new(ErrorKind::Overloaded, "admit append").with_group(group));
        }
        Ok(())
    }

    /// Returns whether a follower has memory for entries that follow the index `after`.
    ///
    /// Nothing else on this node limits how much a leader sends. Above twice the budget, a group
    /// may extend its log only once all its entries are settled. So every group still receives what
    /// it needs to commit.
    pub(crate) fn admits_follower_append(&self, group: GroupId, after: LogIndex) -> bool {
        let is_over_budget = self.memory.unsettled_bytes / 2 >= self.options.unsettled_bytes_max;
        if !is_over_budget {
            return true;
        }
        let Some(group_state) = self.groups.get(&group) else {
            return true;
        };

        let extends_log = after >= group_state.last().index;
        !extends_log || group_state.unsettled_bytes == 0
    }

    /// Returns whether `bytes` more fit into the budget for unsettled entries.
    fn has_memory_for(&self, bytes: u64) -> bool {
        self.fits_budget(bytes, self.memory.unsettled_bytes)
    }

    /// Returns whether `bytes` fit into the unsettled budget beside `used_bytes`. An empty budget
    /// accepts an entry of any size.
    fn fits_budget(&self, bytes: u64, used_bytes: u64) -> bool {
        used_bytes == 0 || used_bytes + bytes <= self.options.unsettled_bytes_max
    }

    /// Adds entries and a hard state to a group, and queues them for the journal or a bulk run.
    /// `clock` is called only if a run is considered. See [`crate::Log::append`].
    pub(crate) fn append(
        &mut self,
        group: GroupId,
        entries: Vec<LogEntry>,
        hard_state: Option<HardState>,
        clock: impl FnOnce() -> (Monotonic, TimestampMs),
    ) -> Result<(), Error> {
        let largest_bytes = entries.iter().map(|e| e.data.len()).max().unwrap_or(0);
        let (_, slot) = self.check_appendable(group.into(), to_u64(largest_bytes))?;

        // The group record makes the group exist on disk, so it precedes the entries.
        if let Some(hard_state) = hard_state {
            self.set_hard_state(slot, hard_state);
        }

        let first = entries.first().map(|entry| entry.index);
        let last = entries.last().map(|entry| (entry.index, entry.term));
        if let Some(first) = first
            && let Some((_, group_state)) = self.groups.by_slot(slot)
            && first <= group_state.last().index
        {
            self.leave_bulk_for_truncation(group, first);
        }

        let mut is_persisted_at_once = false;
        if let Some((_, group_state)) = self.groups.by_slot_mut(slot) {
            is_persisted_at_once = group_state.config.durability == Durability::Memory;
            for entry in entries {
                let appended = group_state.push(entry);
                self.memory.unsettled_bytes += appended.added_bytes;
                self.memory.unsettled_bytes -= appended.removed_bytes;
            }
        }

        if let Some(first) = first {
            let is_withheld = self.withhold_for_run(slot, first, clock);
            if !is_withheld {
                self.enqueue_entries(slot, first);
            }
        }

        #[cfg(debug_assertions)]
        let is_persisted_at_once = is_persisted_at_once
            || crate::planted::is_enabled(crate::planted::PlantedBug::AcknowledgesEarly);
        if let Some((index, term)) = last
            && is_persisted_at_once
        {
            self.events.push(LogEvent::Persisted { group, index, term });
        }

        self.fill_frame();
        self.update_pressure();
        Ok(())
    }

    /// Stores a hard state, and queues a group record unless its term and vote are already durable.
    ///
    /// A change of only the commit index may be lost. It is reported as persisted at once, and is
    /// written with the next record.
    fn set_hard_state(&mut self, slot: GroupSlot, hard_state: HardState) {
        let Some((group, group_state)) = self.groups.by_slot_mut(slot) else {
            return;
        };
        let previous = std::mem::replace(&mut group_state.hard_state, hard_state);

        let journaled = &group_state.journaled;
        let has_same_vote = previous.term == hard_state.term && previous.vote == hard_state.vote;
        let is_record_flushed = journaled.record_sequence != 0
            && journaled.record_sequence <= self.journal.flushed_through();
        if has_same_vote && is_record_flushed && !journaled.record_queued {
            self.events.push(LogEvent::HardStatePersisted { group, hard_state });
            return;
        }

        group_state.journaled.record_queued = true;
        self.journal.enqueue(JournalItem::GroupRecord { group, reports_hard_state: true });
    }

    /// Queues the group's entries from `first` on for the journal.
    fn enqueue_entries(&mut self, slot: GroupSlot, first: LogIndex) {
        let Some((_, group_state)) = self.groups.by_slot(slot) else {
            return;
        };
        for TailEntry { entry, .. } in group_state.tail.range(group_state.tail_index(first)..) {
            self.journal.enqueue(JournalItem::Entry {
                group: slot.into(),
                index: entry.index,
                term: entry.term,
            });
        }
    }

    /// Returns whether a batch has been refused memory for seconds, and the disk is the cause.
    ///
    /// Followers may exceed the budget. So on a slow disk they can starve the leaders on this core
    /// indefinitely.
    pub(crate) fn is_starved(&mut self, now: Monotonic) -> bool {
        let refused_bytes = self.memory.refused_bytes;
        if refused_bytes == 0 || self.has_memory_for(refused_bytes) {
            self.memory.starved_since = None;
            return false;
        }

        let since = *self.memory.starved_since.get_or_insert(now);
        // The disk is not the cause if the entries that wait for a quorum block the batch by
        // themselves.
        now.since(since) > STARVED_AFTER
            && self.fits_budget(refused_bytes, self.bytes_awaiting_quorum())
    }

    /// Returns the unsettled memory of the groups whose entries are all flushed, and wait to be
    /// committed. A faster disk could not free it.
    fn bytes_awaiting_quorum(&self) -> u64 {
        let flushed_through = self.journal.flushed_through();
        let waiting = self.groups.iter().filter(|(_, group)| {
            let last = group.tail.back();
            last.is_some_and(|t| t.sequence <= flushed_through && t.entry.index > group.committed)
        });
        waiting.map(|(_, group)| group.unsettled_bytes).sum()
    }

    /// Raises memory pressure when the budget is used up. Lowers it once a quarter is free and the
    /// largest refused append fits.
    pub(crate) fn update_pressure(&mut self) {
        let used = self.memory.unsettled_bytes;
        let limit = self.options.unsettled_bytes_max;

        let has_pressure = if self.memory.has_pressure {
            let relief_limit = limit - limit / PRESSURE_RELIEF_DIVISOR;
            used >= relief_limit || !self.has_memory_for(self.memory.refused_bytes)
        } else {
            used >= limit
        };
        self.set_pressure(has_pressure);
    }

    /// Sets the memory pressure, and emits an event if it has changed.
    fn set_pressure(&mut self, has_pressure: bool) {
        if has_pressure == self.memory.has_pressure {
            return;
        }

        self.memory.has_pressure = has_pressure;
        if !has_pressure {
            self.memory.refused_bytes = 0;
        }
        self.events.push(LogEvent::Pressure(has_pressure));
    }

    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Returns whether producers wait for memory, or too little is free to wake them if they did.
    pub(crate) fn is_short_of_memory(&self) -> bool {
        let relief_bytes = self.options.unsettled_bytes_max / PRESSURE_RELIEF_DIVISOR;
        self.memory.has_pressure || self.unsettled_bytes_free() < relief_bytes
    }

    /// Returns how much of the budget for unsettled entries is free.
    pub(crate) fn unsettled_bytes_free(&self) -> u64 {
        let budget = self.options.unsettled_bytes_max;
        budget.saturating_sub(self.memory.unsettled_bytes)
    }
}
