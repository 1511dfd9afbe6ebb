//! Which groups are due to be settled, and in which order.

use std::collections::VecDeque;

use corelog_base::{GroupId, Random};

use super::core::Core;
use super::group::Group;
use super::holds::Hold;

/// Groups that are settled at the same time: their flushes share the file system's commits.
const JOBS_MAX: usize = 16;

/// While memory is short, one of so many groups is asked for at a time.
const WAVES: usize = 8;

/// While memory is short, the settler looks for such groups each time that 1/64 of the budget was filled.
const LOOKS: u64 = 64;

/// The groups that wait for the settler.
#[derive(Default)]
pub(super) struct SettleQueue {
    /// Each group once, in the order in which they became due.
    due: VecDeque<GroupId>,
    /// The core's unsettled bytes when the settler last looked for the largest groups.
    looked_at_bytes: u64,
}

impl Group {
    pub(super) fn is_due_to_settle(&self, id: GroupId, settle_bytes: u64) -> bool {
        self.has_cycle(id, settle_bytes) || self.is_bulk_blocked()
    }

    /// Whether the next cycle is part of a stream that goes around the journal. It writes only a
    /// map, or it clears the way for runs, so pacing it would gain nothing.
    pub(crate) fn settles_for_runs(&self) -> bool {
        self.is_first_placed() || self.is_bulk_blocked()
    }

    /// Whether enough is committed for a cycle. Partitions and replicas that get the same load would be due together, and
    /// a producer would wait for all of them. So each cycle comes early, by up to a quarter.
    fn has_cycle(&self, id: GroupId, bytes_max: u64) -> bool {
        let chance = Random::new(id.0 << 32 ^ self.journaled.record_sequence).next_u64() >> 56;
        let early = bytes_max - bytes_max / 1024 * chance;
        // A cycle of placed batches writes no data, and need not come early.
        self.settleable_bytes >= bytes_max.min(self.config.segment_bytes_max)
            || self.settleable_bytes >= early && !self.is_first_placed()
    }
}

impl Core {
    /// Puts a group into the queue, once. What goes around the journal comes first: much memory
    /// comes free by one record in a map.
    pub(crate) fn ask(&mut self, group: GroupId) {
        if let Some(state) = self.groups.get_mut(&group)
            && !state.is_queued
        {
            state.is_queued = true;
            if state.is_first_placed() {
                self.settle_queue.due.push_front(group)
            } else {
                self.settle_queue.due.push_back(group)
            }
        }
    }

    /// The next group that is due and free, among those that `may_start`.
    pub(crate) fn pop_due(&mut self, may_start: impl Fn(&Group) -> bool) -> Option<Hold> {
        if self.disk.is_fenced() || self.disk.is_settle_stalled() || self.busy.len() >= JOBS_MAX {
            return None;
        }
        let mut at = 0;
        while let Some(group) = self.settle_queue.due.get(at).copied() {
            if self.busy.contains_key(&group) || !self.groups.get(&group).is_none_or(&may_start) {
                at += 1;
                continue;
            }
            self.settle_queue.due.remove(at);
            if let Some(state) = self.groups.get_mut(&group) {
                state.is_queued = false;
                return self.take(group);
            }
        }
        None
    }

    /// Asks for the groups with the most to settle, while memory is short. Not for all that have
    /// much: groups that are written to alike would be due together, again and again, and producers
    /// would wait for one great wave of flushes rather than have some all the time.
    pub(crate) fn ask_under_pressure(&mut self) {
        if !self.settle_queue.due.is_empty() {
            return;
        }
        self.settle_queue.looked_at_bytes = self.memory.unsettled_bytes;
        if self.memory.unsettled_bytes < self.settles_from_bytes() && !self.memory.pressure {
            return;
        }
        let block = u64::from(self.block);
        let mut large = self.settleable(|group| group.settleable_bytes > block);
        if large.is_empty() && self.memory.pressure {
            large = self.settleable(|group| group.settleable_bytes > 0);
        }
        // Entries without records take memory, too. A batch as large as the budget waits for the last one.
        if large.is_empty() && self.memory.pressure {
            large = self.settleable(|group| group.committed > group.settled.index);
        }
        large.sort_unstable_by(|a, b| b.cmp(a));
        large.truncate((self.groups.len() / WAVES).max(2 * JOBS_MAX));
        for (_, group) in large {
            self.ask(group);
        }
    }

    /// Groups that nobody works on, with something to settle that is worth it.
    fn settleable(&self, is_worth_it: impl Fn(&Group) -> bool) -> Vec<(u64, GroupId)> {
        let groups = self.groups.iter();
        groups
            .filter(|(id, group)| is_worth_it(group) && !self.busy.contains_key(id))
            .map(|(id, group)| (group.settleable_bytes, *id))
            .collect()
    }

    fn settles_from_bytes(&self) -> u64 {
        self.options.unsettled_bytes_max / 2
    }

    /// Whether the settler, which may sleep, would find work by `ask_under_pressure`. Not at each
    /// commit: it looks at all groups, so only when there is a good deal more than the last time.
    pub(crate) fn is_to_look(&self) -> bool {
        let memory = &self.memory;
        let more = self.settle_queue.looked_at_bytes + self.options.unsettled_bytes_max / LOOKS;
        let much = memory.unsettled_bytes >= self.settles_from_bytes().max(more);
        (much || memory.pressure) && self.settle_queue.due.is_empty() && self.busy.len() < JOBS_MAX
    }

    /// Takes up the work that stopped for lack of space.
    pub(super) fn ask_large(&mut self) {
        let limit = self.options.settle_bytes;
        let groups = self.groups.iter();
        let mut due: Vec<GroupId> = groups
            .filter(|(_, g)| g.settleable_bytes >= limit || g.segments.is_trim_due())
            .map(|(id, _)| *id)
            .collect();
        due.sort_unstable();
        for group in due {
            self.ask(group);
        }
    }

    /// A frame is flushed that says something of a group of which entries were cut off: settling may
    /// have waited for it. True if the group is due now.
    pub(crate) fn cut_is_said(&mut self, group: GroupId) -> bool {
        let flushed_through = self.journal.flushed_through();
        let state = self.groups.get_mut(&group);
        let Some(state) = state.filter(|g| !g.needs_cut_off(flushed_through)) else {
            return false;
        };
        state.cut_off = None;
        self.ask(group);
        true
    }

    /// The committed and unsettled bytes of the groups that are queued or held.
    pub(crate) fn due_bytes(&self) -> u64 {
        let queued = self
            .settle_queue
            .due
            .iter()
            .filter(|id| !self.is_held(**id));
        let groups = queued
            .chain(self.busy.keys())
            .filter_map(|id| self.groups.get(id));
        groups.map(|group| group.settleable_bytes).sum()
    }

    /// How many groups wait to be settled.
    pub(crate) fn due_count(&self) -> usize {
        self.settle_queue.due.len()
    }
}
