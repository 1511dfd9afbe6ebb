//! What the groups still need from an old journal file: which of them are settled before its
//! release, and what is carried into a newer file.

use corelog_base::{Entry, GroupId};

use super::core::Core;
use super::frames::live_upto;
use super::group::{Group, TailEntry, UNFRAMED, memory_of};
use crate::codec::count;
use crate::journal::intake::Item;

/// A group with at least this much in a file that is to be released is settled, not carried.
const SETTLE_BYTES_MIN: u64 = 64 << 10;
/// What the record of a group takes of the journal, generously.
const RECORD_BYTES: u64 = 256;

impl Group {
    /// What no release can move out of the journal: entries in it that are not committed, as all
    /// are until consensus has gone on after a start, and those of a corrupt group.
    fn held_bytes(&self) -> u64 {
        if !self.corruption.is_empty() {
            return self.unsettled_bytes;
        }
        let from = self.place(self.committed.next());
        let entries = self.tail.range(from..).filter(|t| t.sequence != UNFRAMED);
        entries.map(|t| memory_of(&t.entry)).sum()
    }

    /// The entry that says that others were cut off, while it waits for its frame.
    fn cuts_off(&self) -> Option<&Entry> {
        let from = self.cut_off?;
        let tail = self.tail.get(self.place(from));
        let waits = |t: &&TailEntry| t.entry.index == from && t.sequence == UNFRAMED;
        tail.filter(waits).map(|t| &t.entry)
    }
}

impl Core {
    /// The oldest file, if it is time to release it. What would only be copied from one file to the
    /// next does not count as a reason: the journal has more files for as long as it is there.
    pub(crate) fn release_due(&mut self) -> Option<u64> {
        let file_bytes = self.journal.file_bytes();
        // So much is carried without ado.
        let carried_max = file_bytes / 4;
        let records = count(self.groups.len()) * RECORD_BYTES;
        let mut held = 0;
        if self.unsettled_bytes() + records > carried_max {
            held = records + self.groups.values().map(Group::held_bytes).sum::<u64>();
        }
        let beyond = held.saturating_sub(carried_max);
        self.journal.set_held_files(beyond.div_ceil(file_bytes / 2));
        self.journal.release_due()
    }

    /// Groups to settle before the file that ends with `sequence` is released: those with much in
    /// it, and the largest of the others until the rest may be carried.
    pub(crate) fn worth_settling(&self, sequence: u64) -> Vec<GroupId> {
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
        let mut rest: u64 = live.iter().map(|(bytes, _)| bytes).sum();
        let carried_max = self.journal.file_bytes() / 4;
        live.into_iter()
            .take_while(|(bytes, _)| {
                let settles = *bytes >= SETTLE_BYTES_MIN || rest > carried_max;
                rest -= bytes;
                settles
            })
            .map(|(_, id)| id)
            .collect()
    }

    /// Groups whose newest files were found at the start and may not be flushed, or are to be repaired.
    pub(crate) fn unsure(&self) -> Vec<GroupId> {
        let mut all: Vec<GroupId> = self
            .groups
            .iter()
            .filter(|(_, g)| g.needs_reflush())
            .map(|(id, _)| *id)
            .collect();
        all.sort_unstable();
        all
    }

    /// At most so much is still needed from frames up to `sequence`.
    pub(crate) fn bytes_to_carry(&self, sequence: u64) -> u64 {
        let live = self
            .groups
            .values()
            .filter(|g| !g.is_removed())
            .flat_map(|group| live_upto(group, sequence));
        count(self.groups.len()) * RECORD_BYTES + live.map(memory_of).sum::<u64>()
    }

    /// Queues everything that is still needed from frames up to `sequence` to be written again.
    pub(crate) fn carry(&mut self, sequence: u64) {
        let mut ids: Vec<GroupId> = self.groups.keys().copied().collect();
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
                // Nothing of it counts but that.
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
