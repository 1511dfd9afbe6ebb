//! Whose turn it is to write around the journal, and how a group's entries get into runs and out of them.
//!
//! The state of one group is in `bulk.rs`.

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;

use corelog_base::{GroupId, LogIndex, Monotonic, Slot, TimestampMs};
use corelog_rt::Notify;
use corelog_rt::local::Receiver;

use super::bulk::{Bulk, Chain, Placed, Run, Turn, Way};
use super::bulk_choice::{Depth, Others};
use super::bulk_rate::BulkRate;
use super::core::Core;
use super::group::UNFRAMED;
use crate::codec::count;
use crate::is_full;
use crate::journal::intake::Item;

/// Groups that write at the same time. The kernel merges their flushes; the others gather longer runs meanwhile.
const WRITERS_MAX: usize = 32;
// Each has two runs under way, and the settler and a release have 16 writes each.
const _: () = assert!(3 * WRITERS_MAX < corelog_rt::WRITES_MAX);
/// A run is written beside an earlier one of its group if it is worth so many large entries.
const SECOND_RUN_ENTRIES: u64 = 16;

/// The groups of a core that have runs to write.
#[derive(Default)]
pub(crate) struct BulkQueue {
    rate: BulkRate,
    depth: Depth,
    /// One whose turn is not `Waiting` any more is passed over.
    waiting: VecDeque<GroupId>,
    writing: Vec<GroupId>,
    /// When the first of them began, or the last run was done.
    advanced: Option<Monotonic>,
}

/// What a turn has written so far.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Course {
    Begins,
    /// A run is under way.
    Writes,
    /// All of its runs are done.
    Pauses,
}

impl BulkQueue {
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Since when the disk has finished no run. One that is only slow takes long for each of many runs.
    pub(crate) fn waits_since(&self) -> Option<Monotonic> {
        self.advanced.filter(|_| !self.writing.is_empty())
    }
}

impl Core {
    /// Whether the entries that were appended from `first` on wait for a run. If not, they are for the journal.
    pub(super) fn holds_back(
        &mut self,
        slot: Slot,
        first: LogIndex,
        clock: impl FnOnce() -> (Monotonic, TimestampMs),
    ) -> bool {
        // A run is not paced, and takes its group's unsettled batches along. A repair that changed its way now and then
        // would make producers wait for MiB, so the size alone decides.
        let is_by_size = self.is_repaired_beside_producers();
        let has_producers = self.has_producers();
        let bytes_min = if is_by_size {
            self.options.bulk.entry_bytes_min
        } else {
            self.options.bulk.batch_bytes_min()
        };
        let Some((group, state)) = self.groups.at_mut(slot) else {
            return false;
        };
        let is_behind_held = state.bulk.as_ref().is_some_and(|b| b.held_from.is_some());
        let Some((last, bytes)) = state.large_from(first, bytes_min) else {
            return is_behind_held;
        };
        let (unwritten_from, journal_bytes) = self.journal.unwritten();
        // Each is taken to be of this size.
        let queued =
            count(self.bulk.writing.len() + self.bulk.waiting.len() + self.journal.backlog_items());
        let others = Others {
            depth: &mut self.bulk.depth,
            unwritten_from,
            bytes: journal_bytes + queued * bytes,
            flush_cost_bytes: self.claims.budget.flush_cost_bytes(),
            has_producers,
        };
        // Entries behind held ones wait for that run anyway.
        if !state.prefers_run((first, bytes), others, &self.options.bulk)
            && !is_behind_held
            && !is_by_size
        {
            return false;
        }
        let (now, wall) = clock();
        let is_free = !self.is_held(group);
        let is_due = self.bulk.rate.add(bytes, now, &self.options.bulk)
            && self.make_due(group, first..=last, (is_free, wall));
        let state = self.groups.at_mut(slot);
        if is_due && let Some(bulk) = state.and_then(|(_, state)| state.bulk.as_mut()) {
            bulk.held_from.get_or_insert(first);
        }
        is_due || is_behind_held
    }

    /// Whether runs will take these entries. See [`Group::open_way`](super::group::Group::open_way).
    fn make_due(
        &mut self,
        group: GroupId,
        due: RangeInclusive<LogIndex>,
        (is_free, now): (bool, TimestampMs),
    ) -> bool {
        let takes_writes = !self.disk.is_stopping() && !self.disk.is_full();
        let Some(state) = self.groups.get_mut(&group).filter(|_| takes_writes) else {
            return false;
        };
        // A start may still look behind the segment's end for what was cut off.
        let is_free = is_free && !state.needs_cut_off(self.journal.flushed_through());
        let way = state.open_way(due, (is_free, now), self.options.bulk.batch_bytes_min());
        let Some(bulk) = state.bulk.as_mut().filter(|_| way == Way::Open) else {
            return false;
        };
        match bulk.turn {
            Turn::Idle => {
                bulk.turn = Turn::Waiting;
                self.bulk.waiting.push_back(group);
            }
            Turn::Waiting => {}
            Turn::Writing => bulk.notify.notify(),
        }
        true
    }

    /// The settler has ended a cycle, which may have cleared the way. Then runs take over what is left. Otherwise a
    /// steady stream would keep the settler at work for ever, and never find the segment free.
    pub(crate) fn resume_bulk(&mut self, group: GroupId, now: TimestampMs) -> bool {
        let state = self.groups.get(&group).filter(|g| g.is_bulk_blocked());
        let blocked = state.and_then(|g| g.bulk.as_ref()).map(|b| b.blocked);
        blocked.is_some_and(|index| self.make_due(group, index..=index, (true, now)))
    }

    /// The next group whose task may start, and what wakes this task.
    pub(crate) fn begin_turn(&mut self, now: Monotonic) -> Option<(GroupId, Notify)> {
        while self.bulk.writing.len() < self.writers_max() {
            let group = self.bulk.waiting.pop_front()?;
            let bulk = self.groups.get_mut(&group).and_then(|g| g.bulk.as_mut());
            if let Some(bulk) = bulk.filter(|bulk| bulk.turn == Turn::Waiting) {
                bulk.turn = Turn::Writing;
                self.bulk.advanced = self.bulk.waits_since().or(Some(now));
                self.bulk.writing.push(group);
                return Some((group, bulk.notify.clone()));
            }
        }
        None
    }

    /// Each has a file open.
    fn writers_max(&self) -> usize {
        WRITERS_MAX
            .min(self.options.segment_files_max as usize / 8)
            .max(1)
    }

    /// The next run of a group whose turn it is. It makes way for groups that wait.
    pub(crate) fn next_run(&self, group: GroupId, course: Course, now: TimestampMs) -> Option<Run> {
        let is_crowded = self.bulk.has_waiting() && self.bulk.writing.len() >= self.writers_max();
        if self.disk.is_stopping() || is_crowded && course != Course::Begins {
            return None;
        }
        let entries_min = match course {
            Course::Writes => SECOND_RUN_ENTRIES,
            Course::Begins | Course::Pauses => 0,
        };
        let bytes_min = entries_min.saturating_mul(self.options.bulk.entry_bytes_min);
        self.groups.get(&group)?.next_run(bytes_min, now)
    }

    /// A run is on its way; the next one goes behind it.
    pub(crate) fn run_started(&mut self, group: GroupId, end: Chain) {
        let bulk = self.groups.get_mut(&group).and_then(|g| g.bulk.as_mut());
        if let Some(chain) = bulk.and_then(|bulk| bulk.chain.as_mut()) {
            *chain = end;
        }
    }

    /// The data of a run are durable where `placed` says: the journal may refer to them.
    ///
    /// # Panics
    /// If an entry of it was cut off or settled, and the chain is still there.
    pub(crate) fn run_done(
        &mut self,
        group: GroupId,
        run: &Run,
        placed: Vec<Placed>,
        now: Monotonic,
    ) {
        self.bulk.advanced = Some(now);
        let counts = |bulk: &Bulk| bulk.chain.is_some();
        let state = self.groups.get_mut(&group);
        let Some(state) = state.filter(|g| g.bulk.as_deref().is_some_and(counts)) else {
            return;
        };
        let mut next = run.chain.next;
        // A release may have queued later ones of these entries. Their references must not pass those of earlier ones.
        let end = LogIndex(next.0 + count(placed.len()));
        self.journal.withdraw_carried(group, next..end);
        for (entry, placed) in run.entries.iter().zip(placed) {
            let index = entry.index;
            let term = entry.term;
            assert!(
                index > state.settled.index,
                "only runs write behind a chain"
            );
            let at = state.place(index);
            let tail = &mut state.tail[at];
            assert_eq!((tail.entry.index, tail.entry.term), (index, term));
            (tail.place, tail.sums) = (Some(placed.place), Some(placed.sums));
            let group = group.into();
            // What is carried is framed first, so no start finds a reference behind an entry with its data.
            match tail.sequence {
                UNFRAMED => self.journal.enqueue(Item::Entry { group, index, term }),
                _ => self.journal.carry(Item::Entry { group, index, term }),
            }
            next = index.next();
        }
        let last = state.last().index;
        if let Some(bulk) = &mut state.bulk {
            let held_from = bulk.held_from.map(|from| from.max(next));
            bulk.held_from = held_from.filter(|from| *from <= last);
            bulk.wake_waiters();
        }
        self.fill();
    }

    /// A run could not be written: its entries go by way of the journal, if that may go on.
    pub(crate) fn run_failed(&mut self, group: GroupId, error: &io::Error) {
        if is_full(error) {
            // The journal waits for space.
            self.note_full("write entries to a segment", error);
        } else if error.kind() == io::ErrorKind::NotFound {
            // Whoever settles these entries puts another file there.
        } else {
            self.fence(format!("write entries to a segment: {error}"));
        }
        // The next writer opens the file anew, and so flushes the length that this run may have left.
        if let Some(map) = self.groups.get(&group).and_then(|g| g.segments.newest()) {
            self.cache.written.take(map.id());
        }
        self.leave_bulk(group);
    }

    /// Nothing of the group is under way any more, and its task has closed the file.
    pub(crate) fn end_turn(&mut self, group: GroupId, now: TimestampMs) {
        self.bulk.writing.retain(|writer| *writer != group);
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        let goes_on = !self.disk.is_stopping() && state.has_run(now);
        let Some(bulk) = &mut state.bulk else {
            return;
        };
        if goes_on {
            bulk.turn = Turn::Waiting;
            self.bulk.waiting.push_back(group);
            bulk.wake_waiters();
        } else {
            bulk.turn = Turn::Idle;
            self.release_held(group);
        }
    }

    /// Ends the chain. All entries that wait go to the journal at once, also those of runs that are under way.
    pub(crate) fn leave_bulk(&mut self, group: GroupId) {
        let bulk = self.groups.get_mut(&group).and_then(|g| g.bulk.as_mut());
        let Some(bulk) = bulk else {
            return;
        };
        bulk.chain = None;
        if bulk.turn == Turn::Waiting {
            bulk.turn = Turn::Idle;
        }
        self.release_held(group);
    }

    /// The entries from `first` on are about to be cut off.
    pub(super) fn cut_bulk(&mut self, group: GroupId, first: LogIndex) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        let cut = state.tail.get(state.place(first));
        let is_placed = cut.is_some_and(|t| t.place.is_some());
        let Some(bulk) = &mut state.bulk else {
            return;
        };
        let is_written = bulk.chain.as_ref().is_some_and(|chain| chain.next > first);
        self.stats.bulk_truncations += u64::from(is_placed || is_written);
        bulk.held_from = bulk.held_from.filter(|from| *from < first);
        (bulk.due_through, bulk.blocked) = (LogIndex(0), LogIndex(0));
        self.leave_bulk(group);
    }

    /// Queues the entries that no run will take for the journal. The caller fills the frame.
    fn release_held(&mut self, group: GroupId) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        let Some(bulk) = &mut state.bulk else {
            return;
        };
        bulk.wake_waiters();
        let due = std::mem::take(&mut bulk.due_through);
        if bulk.chain.as_ref().is_none_or(|chain| chain.next <= due) {
            bulk.blocked = bulk.blocked.max(due);
        }
        let Some(from) = bulk.held_from.take().filter(|_| !self.disk.is_fenced()) else {
            return;
        };
        for tail in state.tail.range(state.place(from)..) {
            self.journal.enqueue(Item::Entry {
                group: group.into(),
                index: tail.entry.index,
                term: tail.entry.term,
            });
        }
    }

    /// The log stops: no more turns begin.
    pub(crate) fn leave_waiting(&mut self) {
        while let Some(group) = self.bulk.waiting.pop_front() {
            self.leave_bulk(group);
        }
        self.fill();
    }

    /// Some while a task has the group's newest segment open for runs.
    pub(crate) fn bulk_writer(&mut self, group: GroupId) -> Option<Receiver<()>> {
        let bulk = self.groups.get_mut(&group)?.bulk.as_mut()?;
        (bulk.turn == Turn::Writing).then(|| bulk.progress())
    }

    /// Some while the next entries to settle are on their way into the segment.
    pub(crate) fn run_before_cycle(&mut self, group: GroupId) -> Option<Receiver<()>> {
        let state = self.groups.get_mut(&group)?;
        let has_work = state.committed > state.settled.index;
        let waits = has_work && state.is_in_bulk() && !state.is_first_placed();
        let bulk = state.bulk.as_mut().filter(|_| waits)?;
        Some(bulk.progress())
    }

    /// The groups that keep entries from the journal, each with its last entry.
    pub(crate) fn held_back(&self) -> Vec<(GroupId, LogIndex)> {
        let writing = self.bulk.writing.iter();
        let groups = writing.chain(&self.bulk.waiting);
        let last = |group: &GroupId| Some((*group, self.groups.get(group)?.last().index));
        groups.filter_map(last).collect()
    }

    /// Some while the journal has heard nothing of this entry.
    pub(crate) fn run_before_flush(
        &mut self,
        group: GroupId,
        index: LogIndex,
    ) -> Option<Receiver<()>> {
        let bulk = self.groups.get_mut(&group)?.bulk.as_mut()?;
        let is_held = bulk.held_from.is_some_and(|from| from <= index);
        is_held.then(|| bulk.progress())
    }
}
