//! Prepares the release of an old journal file: chooses the groups to settle, and the entries to
//! carry into a newer file.

use corelog_base::{Entry, GroupId};

use super::core::Core;
use super::frames::live_upto;
use super::group::{Group, TailEntry, UNFRAMED, memory_of};
use crate::codec::count;
use crate::journal::intake::Item;

/// The bytes in a file due for release from which a group is settled instead of carried.
const SETTLE_BYTES_MIN: u64 = 64 << 10;
/// A generous estimate of the journal space that one group record takes.
const RECORD_BYTES/*>GROUP_RECORD_BYTES*/: u64 = 256;
/// A release normally carries at most a file's size divided by this.
const CARRIED_DIVISOR: u64 = 4;

impl Group {
    /// Returns the size of the entries that must stay in the journal: the uncommitted ones, or all
    /// unsettled ones of a corrupt group. After a restart, entries count as uncommitted until
    /// consensus resumes.
    fn held_bytes/*>unsettleable_bytes*/(&self) -> u64 {
        if !self.corruption.is_empty() {
            return self.unsettled_bytes;
        }
        let from = self.place(self.committed.next());
        let entries = self.tail.range(from..).filter(|t| t.sequence != UNFRAMED);
        entries.map(|t| memory_of(&t.entry)).sum()
    }

    /// Returns the entry that has replaced truncated ones, if it still waits for its frame.
    fn cuts_off/*>unframed_truncating_entry*/(&self) -> Option<&Entry> {
        let from = self.cut_off?;
        let tail = self.tail.get(self.place(from));
        let is_unframed = |t: &&TailEntry| t.entry.index == from && t.sequence == UNFRAMED;
        tail.filter(is_unframed).map(|t| &t.entry)
    }
}

impl Core {
    /// Returns the last sequence of the oldest journal file, if that file is due to be released.
    ///
    /// Entries that cannot be settled would only be copied from file to file. So they cause no
    /// release, and the journal is allowed extra files for them.
    pub(crate) fn release_due(&mut self) -> Option<u64> {
        let file_bytes = self.journal.file_bytes();
                // This much is carried without any extra file.
                let carried_max = file_bytes / CARRIED_DIVISOR;
        let record_bytes = count(self.groups.len()) * RECORD_BYTES;
        let mut unsettleable_bytes = 0;
        if self.unsettled_bytes() + record_bytes > carried_max {
            unsettleable_bytes = record_bytes + self.groups.values().map(Group::held_bytes).sum::<u64>();
        }
        let excess_bytes = unsettleable_bytes.saturating_sub(carried_max);
        self.journal.set_held_files(excess_bytes.div_ceil(file_bytes / 2));
        self.journal.release_due()
    }

    /// Returns the groups to settle before the file that ends with `sequence` is released. These
    /// are the groups with many bytes in it, and the largest others until the rest is small enough
    /// to carry.
    pub(crate) fn worth_settling/*>groups_to_settle_for_release*/(&self, sequence: u64) -> Vec<GroupId> {
        let mut live: Vec<(u64, GroupId)> = Vec::new();
        for (id, group) in self.groups.iter().filter(|(_, g)| !g.is_removed()) {
            let bytes: u64 = live_upto(group, sequence)
                .filter(|e| e.index <= group.committed)
                .map(memory_of)
                .sum();
            if bytes > 0 {
                live.push((bytes, *id));
            }
        }
        live.sort_unstable_by(|a, b| b.cmp(a));
        let mut remaining_bytes: u64 = live.iter().map(|(bytes, _)| bytes).sum();
        let carried_max = self.journal.file_bytes() / CARRIED_DIVISOR;
        live.into_iter()
            .take_while(|(bytes, _)| {
                let settles = *bytes >= SETTLE_BYTES_MIN || remaining_bytes > carried_max;
                remaining_bytes -= bytes;
                settles
            })
            .map(|(_, id)| id)
            .collect()
    }

    /// Returns the groups whose newest files must be rewritten, because they may be unflushed since
    /// startup or have stale batches.
    pub(crate) fn unsure/*>groups_needing_reflush*/(&self) -> Vec<GroupId> {
        let mut ids: Vec<GroupId> = self
            .groups
            .iter()
            .filter(|(_, g)| g.needs_reflush())
            .map(|(id, _)| *id)
            .collect();
        ids.sort_unstable();
        ids
    }

    /// Returns an upper bound of the bytes that are still needed from the frames through
    /// `sequence`.
    pub(crate) fn bytes_to_carry(&self, sequence: u64) -> u64 {
        let live = self
            .groups
            .values()
            .filter(|g| !g.is_removed())
            .flat_map(|group| live_upto(group, sequence));
        count(self.groups.len()) * RECORD_BYTES + live.map(memory_of).sum::<u64>()
    }

    /// Queues all entries and group records that are still needed from the frames through
    /// `sequence`, to be written again.
    pub(crate) fn carry/*>carry_live_entries*/(&mut self, sequence: u64) {
        let mut ids: Vec<GroupId> = self.groups.keys().copied().collect();
        // Sort, so that the frame's contents don't depend on the order of the table.
        ids.sort_unstable();
        for id in ids {
            let Some(group) = self.groups.get(&id) else {
                continue;
            };
            let journaled = &group.journaled;
            let is_stale = journaled.record_sequence <= sequence
                || journaled.record_settled < group.settled.index;
            let has_record = journaled.record_sequence != 0;
            if group.is_removed() {
                // Of a removed group, only the record is still needed.
                if has_record && is_stale {
                    self.queue_record(id);
                }
                continue;
            }
            let entries: Vec<Item> = live_upto(group, sequence)
                .chain(group.cuts_off())
                .map(|e| Item::Entry {
                    group: id.into(),
                    index: e.index,
                    term: e.term,
                })
                .collect();
            for entry in entries {
                self.journal.carry(entry);
            }
            if has_record && is_stale {
                self.queue_record(id);
            }
        }
    }
}
