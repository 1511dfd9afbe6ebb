//! Releasing journal files. See *Release of a journal file* in the formats.

use corelog_base::{Entry, GroupId};
use corelog_rt::oneshot;

use super::job::SettleJob;
use super::reflush::flush_newest;
use crate::Log;
use crate::codec::count;
use crate::journal::intake::Item;
use crate::state::core::Core;
use crate::state::frames::live_upto;
use crate::state::group::{Group, TailEntry, UNFRAMED, memory_of};

/// A group with at least this much in a file that is to be released is settled, not carried.
const SETTLE_BYTES_MIN: u64 = 64 << 10;
/// Groups that are settled side by side for a release.
const SIDE_BY_SIDE: usize = 16;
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
    fn release_due(&mut self) -> Option<u64> {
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
    pub(super) fn worth_settling(&self, sequence: u64) -> Vec<GroupId> {
        let mut live: Vec<(u64, GroupId)> = Vec::new();
        for (id, group) in self.groups.iter().filter(|(_, g)| !g.removed) {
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
    fn unsure(&self) -> Vec<GroupId> {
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
    fn bytes_to_carry(&self, sequence: u64) -> u64 {
        let live = self
            .groups
            .values()
            .filter(|g| !g.removed)
            .flat_map(|group| live_upto(group, sequence));
        count(self.groups.len()) * RECORD_BYTES + live.map(memory_of).sum::<u64>()
    }

    /// Queues everything that is still needed from frames up to `sequence` to be written again.
    fn carry(&mut self, sequence: u64) {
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
            if group.removed {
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

/// Releases the oldest journal file whenever it is time, until the journal is closed. While the log
/// closes, only what waits for room is a reason.
pub(crate) async fn release_files(log: Log) {
    loop {
        let due = log.with(|c| {
            if c.journal.is_closed() || c.disk.is_fenced() {
                return None;
            }
            let may =
                !c.disk.is_settle_stalled() && (!c.disk.is_closing() || c.journal.is_blocked());
            Some(c.release_due().filter(|_| may))
        });
        match due {
            None => return,
            Some(None) => log.wake.release.notified().await,
            Some(Some(sequence)) => release(&log, sequence).await,
        }
    }
}

async fn release(log: &Log, sequence: u64) {
    for groups in log
        .with(|c| c.worth_settling(sequence))
        .chunks(SIDE_BY_SIDE)
    {
        settle_all(log, groups).await;
    }
    for group in log.with(|c| c.unsure()) {
        if let Err(error) = flush_newest(log, group).await {
            log.failed("flush segments", &error);
            return;
        }
    }
    if log.with(|c| c.disk.is_settle_stalled() || c.disk.is_fenced()) {
        return;
    }
    // A frame that waits for space would hold up whatever frees some.
    if log.with(|c| c.disk.is_exhausted() && !c.journal.can_carry(c.bytes_to_carry(sequence))) {
        return log.wake.release.notified().await;
    }
    let Some(flushed) = log.with(|c| {
        c.carry(sequence);
        c.carry_barrier()
    }) else {
        return;
    };
    log.wake.write.notify();
    // None: the log was fenced meanwhile.
    if flushed.await.is_none() {
        return;
    }
    log.with(|c| {
        if !c.is_live_upto(sequence) {
            let is_repaired = c.journal.is_oldest_corrupt();
            c.stats.scrub.repaired += u64::from(is_repaired);
            c.journal.release(sequence);
        }
    });
    log.wake.write.notify();
}

async fn settle_all(log: &Log, groups: &[GroupId]) {
    let mut ends = Vec::new();
    for group in groups {
        let (sender, receiver) = oneshot();
        let log = log.clone();
        let group = *group;
        let worker = log.clone();
        log.start_journal(async move {
            let hold = worker.hold(group).await;
            SettleJob::awaited(&worker).settle(&hold).await;
            worker.release_hold(hold);
            // The one who waits may be gone.
            let _ = sender.send(());
        });
        ends.push(receiver);
    }
    for end in ends {
        end.await;
    }
}
