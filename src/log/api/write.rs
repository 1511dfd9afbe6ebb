//! Appends and commits entries.

use corelog_base::{Entry, GroupId, HardState, Key, LogIndex};

use crate::write::owned_entries::own;
use crate::{Error, Kind, Log};

impl Log {
    /// Whether an append of `bytes` would be taken now: ask before proposing.
    ///
    /// # Errors
    /// `Fenced`, `Corrupt`, `DiskFull`, `Overloaded`, `TooLarge`, `NoSuchGroup`, `Closed`.
    pub fn admit(&self, group: impl Into<Key>, bytes: u64) -> Result<(), Error> {
        let admitted = self.with(|c| c.admit(group.into(), bytes));
        if admitted
            .as_ref()
            .is_err_and(|error| error.kind == Kind::Overloaded)
        {
            self.wake.settle.notify();
            self.wake.events.notify();
        }
        admitted
    }

    /// Puts entries and a hard state into the pending journal frame. The entries are contiguous;
    /// the first may cut off what the group has from its index on. Never blocks; `admit` is what
    /// bounds it. Events follow.
    ///
    /// # Errors
    /// `Fenced`, `Corrupt`, `NoSuchGroup`, `TooLarge`, `Closed`: nothing was taken.
    ///
    /// # Panics
    /// If an index leaves a gap, or cuts off what was committed: a bug of the caller.
    pub fn append(
        &self,
        group: GroupId,
        mut entries: Vec<Entry>,
        hard_state: Option<HardState>,
    ) -> Result<(), Error> {
        own(&mut entries);
        let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
        let (has_runs, has_events, is_to_look) = self.with(|c| {
            let clock = || (self.rt.now(), self.stamp());
            c.append(group, entries, hard_state, clock)?;
            Ok((c.bulk.has_waiting(), c.has_events(), c.claim_space(bytes)))
        })?;
        if is_to_look {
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

    /// Up to here entries may be settled. Never goes back.
    pub fn commit(&self, group: impl Into<Key>, index: LogIndex) {
        if self.with(|c| c.commit(group.into(), index)) {
            self.wake.settle.notify();
        }
    }

    /// How much of the budget for unsettled entries is free.
    pub fn unsettled_bytes_free(&self) -> u64 {
        self.with(|c| c.unsettled_bytes_free())
    }

    /// Whether a follower takes entries behind the one at `after`. If not, its leader sends them again. The
    /// budget of a follower is twice that of [`Log::admit`], so that what is led here never fills it.
    pub fn may_follow(&self, group: GroupId, after: LogIndex) -> bool {
        let may = self.with(|c| c.may_follow(group, after));
        if !may {
            self.wake.settle.notify();
        }
        may
    }

    /// To be called once a second while the node has peers. From the first call on, [`Log::close`] does it too.
    pub fn journal_commits(&self) {
        let has_work = self.with(|c| {
            c.track_commits();
            c.journal_commits();
            c.journal.has_carried()
        });
        if has_work {
            self.wake.write.notify();
        }
    }
}
