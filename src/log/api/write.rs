//! Appends and commits entries.

use corelog_base::{GroupId, GroupTableKey, HardState, LogEntry, LogIndex};
use corelog_rt::prepare_pages_after;

use crate::write::owned_entries::{copy_to_own_numa_node, detach_small_entries};
use crate::{Error, ErrorKind, Log};

impl Log {
    /// Checks whether the log would accept an append of `bytes` now. Call it before proposing.
    ///
    /// # Errors
    /// `Fenced`, `Corrupt`, `DiskFull`, `Overloaded`, `TooLarge`, `NoSuchGroup`, `Closed`.
    pub fn admit(&self, group: impl Into<GroupTableKey>, bytes: u64) -> Result<(), Error> {
        let admitted = self.with(|state| state.admit(group.into(), bytes));
        if let Err(error) = &admitted
            && error.kind == ErrorKind::Overloaded
        {
            self.wake.settle.notify();
            self.wake.events.notify();
        }
        admitted
    }

    /// Adds contiguous entries and a hard state to the pending journal frame.
    ///
    /// The first entry truncates the group's log at its index. The call never blocks, so only
    /// [`Log::admit`] bounds the memory. [`Log::events`] reports when the append is persisted.
    ///
    /// # Errors
    /// `Fenced`, `Corrupt`, `NoSuchGroup`, `TooLarge`, `Closed`: nothing was appended.
    ///
    /// # Panics
    /// If an index leaves a gap, or truncates committed entries. Both are bugs of the caller.
    pub fn append(
        &self,
        group: GroupId,
        mut entries: Vec<LogEntry>,
        hard_state: Option<HardState>,
    ) -> Result<(), Error> {
        detach_small_entries(&mut entries);
        copy_to_own_numa_node(&mut entries);
        for entry in &entries {
            prepare_pages_after(&entry.data);
        }

        let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
        let (has_runs, has_events, is_space_check_due) = self.with(|state| {
            let clock = || (self.rt.now(), self.timestamp_now());
            state.append(group, entries, hard_state, clock)?;
            Ok((state.bulk.has_waiting(), state.has_events(), state.claim_space(bytes)))
        })?;

        if is_space_check_due {
            self.wake.monitor.notify();
        }
        if has_runs {
            self.wake.bulk.notify();
        }
        self.wake.write.notify();
        if has_events {
            self.wake.events.notify();
        }
        Ok(())
    }

    /// Advances the group's commit index, so that the entries through `index` may be settled. A
    /// lower index is ignored.
    pub fn commit(&self, group: impl Into<GroupTableKey>, index: LogIndex) {
        if self.with(|state| state.commit(group.into(), index)) {
            self.wake.settle.notify();
        }
    }

    /// Returns the free part of the memory budget for unsettled entries.
    pub fn unsettled_bytes_free(&self) -> u64 {
        self.with(|state| state.unsettled_bytes_free())
    }

    /// Returns whether producers wait for memory, or little of that budget is free.
    pub fn is_short_of_memory(&self) -> bool {
        self.with(|state| state.is_short_of_memory())
    }

    /// Returns whether a follower has memory for entries that follow the index `after`. If not, its
    /// leader sends them again.
    ///
    /// Followers have twice the budget of [`Log::admit`], so the leaders on this core never use it
    /// up.
    pub fn admits_follower_append(&self, group: GroupId, after: LogIndex) -> bool {
        let is_admitted = self.with(|state| state.admits_follower_append(group, after));
        if !is_admitted {
            self.wake.settle.notify();
        }
        is_admitted
    }

    /// Queues the commit indexes that have advanced for the journal.
    ///
    /// Call it once per second while the node has peers. After the first call, [`Log::close`] does
    /// the same.
    pub fn persist_commit_indexes(&self) {
        let has_work = self.with(|state| {
            state.track_commits();
            state.persist_commit_indexes();
            state.journal.has_carried()
        });
        if has_work {
            self.wake.write.notify();
        }
    }
}
