//! Schedules the groups that write bulk runs, and moves their entries between runs and the journal.
//!
//! The state of one group is in `bulk.rs`.

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;

use corelog_base::{GroupId, GroupSlot, LogIndex, Monotonic, TimestampMs};
use corelog_rt::Notify;
use corelog_rt::local::Receiver;

use super::bulk::{BulkRun, BulkTurn, EntryPlacement, RunCursor, RunEligibility};
use super::bulk_choice::{MeanQueueDepth, PendingWrites};
use super::bulk_rate::BulkRate;
use super::group::UNFRAMED;
use super::log_state::LogState;
use super::short_runs::MeanRunWait;
use crate::codec::to_u64;
use crate::is_out_of_space;
use crate::journal::queues::JournalItem;

/// The maximum number of groups that write runs at the same time. The kernel merges their flushes,
/// and other groups accumulate longer runs meanwhile.
const WRITERS_MAX: usize = 32;
// Each writer has two runs in flight. The settler and a release have 16 writes each.
const _: () = assert!(3 * WRITERS_MAX < corelog_rt::CONCURRENT_WRITES_MAX);
/// The minimum size, in large entries, of a run that starts while its group has another in flight.
const SECOND_RUN_ENTRIES_MIN: u64 = 16;
/// Bulk writers use at most the budget of open segment files divided by this.
const OPEN_FILES_DIVISOR: usize = 8;

/// The groups of a core that have runs to write.
#[derive(Default)]
pub(crate) struct BulkQueue {
    rate: BulkRate,
    /// The mean of the core's bytes that wait for the disk.
    queue_depth: MeanQueueDepth,
    pub(super) mean_wait: MeanRunWait,
    /// The start of the latest round of runs.
    pub(super) last_round: Monotonic,
    /// The groups that wait for a writer. A group whose turn is no longer `Waiting` is
    /// skipped.
    waiting: VecDeque<GroupId>,
    /// The groups that have a writer task.
    writing: Vec<GroupId>,
    /// The time at which the last run completed, or the first of the current writers began.
    last_progress: Option<Monotonic>,
}

/// The progress of a bulk writer within its group's turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TurnProgress {
    /// No run has started yet.
    Starting,
    /// A run is being written.
    RunInFlight,
    /// All runs that were started have completed.
    BetweenRuns,
}

impl BulkQueue {
    /// Returns whether groups wait for a bulk writer.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns since when no run has completed, or None if no group is writing. Single runs are not
    /// timed, because each of many concurrent runs takes long on a disk that is merely slow.
    pub(crate) fn no_progress_since(&self) -> Option<Monotonic> {
        if self.writing.is_empty() {
            return None;
        }
        self.last_progress
    }
}

impl LogState {
    /// Decides whether the new entries from `first` on wait for a run, and schedules it. If this
    /// returns false, the caller queues them for the journal.
    pub(super) fn withhold_for_run(
        &mut self,
        slot: GroupSlot,
        first: LogIndex,
        clock: impl FnOnce() -> (Monotonic, TimestampMs),
    ) -> bool {
        // A run is not paced, and includes its group's unsettled batches. A repair that alternated
        // between journal and runs would make producers wait for megabytes, so the size alone
        // decides.
        let writes_once = self.limit_observer.limit.writes_once;
        let is_by_size = self.has_repair_and_producers() && !writes_once;
        let has_producers = self.has_producers();
        let bytes_min = if is_by_size {
            self.options.bulk.entry_bytes_min
        } else {
            self.options.bulk.batch_bytes_min(writes_once)
        };

        let Some((group, group_state)) = self.groups.by_slot_mut(slot) else {
            return false;
        };
        let follows_withheld = group_state.bulk.as_ref().is_some_and(|b| b.withheld_from.is_some());
        let Some((last, bytes)) = group_state.large_entries_from(first, bytes_min) else {
            return follows_withheld;
        };

        let unwritten = self.journal.unwritten_frames();
        // Assume that each queued write is as large as this append.
        let queued =
            to_u64(self.bulk.writing.len() + self.bulk.waiting.len() + self.journal.backlog_len());
        let pending = PendingWrites {
            queue_depth: &mut self.bulk.queue_depth,
            unwritten_from: unwritten.first_sequence,
            bytes: unwritten.bytes + queued * bytes,
            flush_cost_bytes: self.shared_disk.budget.flush_cost.bytes(),
            has_producers,
            writes_once,
        };

        // Entries that follow withheld ones wait for that run anyway.
        let prefers_run = group_state.prefers_run(first, bytes, pending, &self.options.bulk);
        if !prefers_run && !follows_withheld && !is_by_size {
            return false;
        }

        let (now, wall) = clock();
        let is_stream = self.bulk.rate.add(bytes, now, &self.options.bulk);
        if !is_stream && !writes_once {
            return follows_withheld;
        }

        let is_segment_free = !self.is_held(group);
        if !self.schedule_run(group, first..=last, is_segment_free, wall) {
            return follows_withheld;
        }

        if let Some((_, group_state)) = self.groups.by_slot_mut(slot)
            && let Some(bulk) = &mut group_state.bulk
        {
            bulk.withheld_from.get_or_insert(first);
        }
        true
    }

    /// Marks entries as due for runs, and queues the group or wakes its writer. Returns false if
    /// runs can't write them. See
    /// [`GroupState::mark_due_for_run`](super::group::GroupState::mark_due_for_run).
    fn schedule_run(
        &mut self,
        group: GroupId,
        due: RangeInclusive<LogIndex>,
        is_segment_free: bool,
        now: TimestampMs,
    ) -> bool {
        if self.disk.is_stopping() || self.disk.is_full() {
            return false;
        }
        let Some(group_state) = self.groups.get_mut(&group) else {
            return false;
        };

        // Until a truncation is durable, recovery may read the truncated entries past the segment's
        // end.
        let is_segment_free = is_segment_free
            && !group_state.has_unflushed_truncation(self.journal.flushed_through());
        let eligibility = group_state.mark_due_for_run(
            due,
            is_segment_free,
            now,
            self.options.bulk.batch_bytes_min(self.limit_observer.limit.writes_once),
        );
        if eligibility != RunEligibility::Eligible {
            return false;
        }
        let Some(bulk) = &mut group_state.bulk else {
            return false;
        };

        match bulk.turn {
            BulkTurn::Idle => {
                bulk.turn = BulkTurn::Waiting;
                self.bulk.waiting.push_back(group);
            }
            BulkTurn::Waiting => {}
            BulkTurn::Writing => bulk.notify.notify(),
        }
        true
    }

    /// Schedules a run for the entries that were blocked until the settle cycle that has just
    /// ended. Returns true if it did.
    ///
    /// Otherwise a steady stream would keep the settler busy for ever, and never find the segment
    /// free.
    pub(crate) fn resume_bulk(&mut self, group: GroupId, now: TimestampMs) -> bool {
        let Some(group_state) = self.groups.get(&group) else {
            return false;
        };
        let Some(bulk) = &group_state.bulk else {
            return false;
        };
        if !group_state.is_bulk_blocked() {
            return false;
        }

        let index = bulk.blocked_through;
        self.schedule_run(group, index..=index, true, now)
    }

    /// Gives the next waiting group its turn to write runs, if a writer is available. Returns the
    /// group, and the signal that wakes its task.
    pub(crate) fn begin_bulk_turn(&mut self, now: Monotonic) -> Option<(GroupId, Notify)> {
        while self.bulk.writing.len() < self.bulk_writers_max() {
            let group = self.bulk.waiting.pop_front()?;
            if let Some(group_state) = self.groups.get_mut(&group)
                && let Some(bulk) = &mut group_state.bulk
                && bulk.turn == BulkTurn::Waiting
            {
                bulk.turn = BulkTurn::Writing;
                self.bulk.last_progress = self.bulk.no_progress_since().or(Some(now));
                self.bulk.writing.push(group);
                return Some((group, bulk.notify.clone()));
            }
        }
        None
    }

    /// Returns how many groups may write runs at the same time. Each of them keeps a file open.
    fn bulk_writers_max(&self) -> usize {
        WRITERS_MAX.min(self.options.segment_files_max as usize / OPEN_FILES_DIVISOR).max(1)
    }

    /// Returns the next run of a group whose turn it is. After its first run, the group yields to
    /// those that wait for a writer, or waits for the next round.
    pub(crate) fn next_run(
        &self,
        group: GroupId,
        progress: TurnProgress,
        now: TimestampMs,
    ) -> Option<BulkRun> {
        let is_crowded =
            self.bulk.has_waiting() && self.bulk.writing.len() >= self.bulk_writers_max();
        let has_rounds = self.round_interval().is_some();
        let must_yield = (is_crowded || has_rounds) && progress != TurnProgress::Starting;
        if must_yield || self.disk.is_stopping() {
            return None;
        }

        let entries_min = match progress {
            TurnProgress::RunInFlight => SECOND_RUN_ENTRIES_MIN,
            TurnProgress::Starting | TurnProgress::BetweenRuns => 0,
        };
        let bytes_min = entries_min.saturating_mul(self.options.bulk.entry_bytes_min);
        self.groups.get(&group)?.next_run(bytes_min, now)
    }

    /// Moves the group's cursor to the `end` of a run that has started, so that the next run
    /// follows it.
    pub(crate) fn record_run_started(&mut self, group: GroupId, end: RunCursor) {
        if let Some(group_state) = self.groups.get_mut(&group)
            && let Some(bulk) = &mut group_state.bulk
            && let Some(cursor) = &mut bulk.cursor
        {
            *cursor = end;
        }
    }

    /// Records where the entries of a durable run lie, and queues references to them for the
    /// journal. Ignores the run if the group has left bulk mode meanwhile.
    ///
    /// # Panics
    /// If an entry of the run was truncated or settled, although the group still has its cursor.
    pub(crate) fn complete_run(
        &mut self,
        group: GroupId,
        run: &BulkRun,
        placements: Vec<EntryPlacement>,
        now: Monotonic,
    ) {
        self.bulk.last_progress = Some(now);
        let Some(group_state) = self.groups.get_mut(&group) else {
            return;
        };
        let has_left_bulk = group_state.bulk.as_ref().is_none_or(|bulk| bulk.cursor.is_none());
        if has_left_bulk {
            return;
        }

        let mut next = run.start.next_index;
        // A release may have queued some of these entries already. Their references must not
        // overtake those of earlier entries.
        let end = LogIndex(next.0 + to_u64(placements.len()));
        self.journal.withdraw_carried(group, next..end);

        for (entry, placement) in run.entries.iter().zip(placements) {
            let index = entry.index;
            let term = entry.term;
            assert!(
                index > group_state.settled.index,
                "the entries of a run in flight are not settled"
            );

            let tail_index = group_state.tail_index(index);
            let tail = &mut group_state.tail[tail_index];
            assert_eq!((tail.entry.index, tail.entry.term), (index, term));
            tail.location = Some(placement.location);
            tail.chunk_sums = Some(placement.chunk_sums);

            // Carried items are framed first. So recovery never finds a reference after an
            // unsettled entry that is only in the journal.
            let item = JournalItem::Entry { group: group.into(), index, term };
            if tail.sequence == UNFRAMED {
                self.journal.enqueue(item);
            } else {
                self.journal.enqueue_carried(item);
            }
            next = index.next();
        }

        let last = group_state.last().index;
        if let Some(bulk) = &mut group_state.bulk {
            let withheld_from = bulk.withheld_from.map(|from| from.max(next));
            bulk.withheld_from = withheld_from.filter(|from| *from <= last);
            bulk.wake_waiters();
        }

        self.fill_frame();
    }

    /// Sends the entries of a failed run to the journal. Fences the log instead, unless the disk is
    /// full or the file is missing.
    pub(crate) fn handle_failed_run(&mut self, group: GroupId, error: &io::Error) {
        if is_out_of_space(error) {
            // The journal waits for space.
            self.record_out_of_space("write entries to a segment", error);
        } else if error.kind() == io::ErrorKind::NotFound {
            // The task that settles these entries creates a new file.
        } else {
            self.fence(format!("write entries to a segment: {error}"));
        }

        // The next writer reopens the file, which flushes any length that this run has left.
        if let Some(group_state) = self.groups.get(&group)
            && let Some(map) = group_state.segments.newest_map()
        {
            self.cache.write_files.take(map.id());
        }
        self.leave_bulk(group);
    }

    /// Ends a group's turn, after its writer has finished all runs and dropped the file. Queues the
    /// group again if it has more to write.
    pub(crate) fn end_bulk_turn(&mut self, group: GroupId, now: TimestampMs) {
        self.bulk.writing.retain(|writer| *writer != group);
        let Some(group_state) = self.groups.get_mut(&group) else {
            return;
        };
        let has_more_runs = !self.disk.is_stopping() && group_state.has_run(now);
        let Some(bulk) = &mut group_state.bulk else {
            return;
        };

        if has_more_runs {
            bulk.turn = BulkTurn::Waiting;
            self.bulk.waiting.push_back(group);
            bulk.wake_waiters();
        } else {
            bulk.turn = BulkTurn::Idle;
            self.enqueue_withheld(group);
        }
    }

    /// Ends a group's bulk mode, and queues all its withheld entries for the journal, including
    /// those of runs in flight.
    pub(crate) fn leave_bulk(&mut self, group: GroupId) {
        let bulk = self.groups.get_mut(&group).and_then(|g| g.bulk.as_mut());
        let Some(bulk) = bulk else {
            return;
        };

        bulk.cursor = None;
        if bulk.turn == BulkTurn::Waiting {
            bulk.turn = BulkTurn::Idle;
        }
        self.enqueue_withheld(group);
    }

    /// Ends a group's bulk mode, because its entries from `first` on are about to be truncated.
    pub(super) fn leave_bulk_for_truncation(&mut self, group: GroupId, first: LogIndex) {
        let Some(group_state) = self.groups.get_mut(&group) else {
            return;
        };
        let first_truncated = group_state.tail.get(group_state.tail_index(first));
        let is_placed = first_truncated.is_some_and(|t| t.location.is_some());
        let Some(bulk) = &mut group_state.bulk else {
            return;
        };

        let is_written = bulk.cursor.as_ref().is_some_and(|cursor| cursor.next_index > first);
        self.stats.bulk_truncations += u64::from(is_placed || is_written);

        bulk.withheld_from = bulk.withheld_from.filter(|from| *from < first);
        bulk.due_through = LogIndex(0);
        bulk.blocked_through = LogIndex(0);
        self.leave_bulk(group);
    }

    /// Queues the withheld entries for the journal, because no run will write them. The caller
    /// fills the frame.
    fn enqueue_withheld(&mut self, group: GroupId) {
        let Some(group_state) = self.groups.get_mut(&group) else {
            return;
        };
        let Some(bulk) = &mut group_state.bulk else {
            return;
        };

        bulk.wake_waiters();
        let due = std::mem::take(&mut bulk.due_through);

        // Remember the due entries that no run has reached, so that runs resume after a settle
        // cycle.
        if bulk.cursor.as_ref().is_none_or(|cursor| cursor.next_index <= due) {
            bulk.blocked_through = bulk.blocked_through.max(due);
        }

        let Some(from) = bulk.withheld_from.take() else {
            return;
        };
        if self.disk.is_fenced() {
            return;
        }

        for tail in group_state.tail.range(group_state.tail_index(from)..) {
            self.journal.enqueue(JournalItem::Entry {
                group: group.into(),
                index: tail.entry.index,
                term: tail.entry.term,
            });
        }
    }

    /// Sends the entries of all groups that wait for a bulk writer to the journal, because the log
    /// is stopping.
    pub(crate) fn cancel_waiting_turns(&mut self) {
        while let Some(group) = self.bulk.waiting.pop_front() {
            self.leave_bulk(group);
        }
        self.fill_frame();
    }

    /// Returns a receiver for the progress of the group's bulk writer, or None if it has no writer.
    pub(crate) fn watch_bulk_writer(&mut self, group: GroupId) -> Option<Receiver<()>> {
        let bulk = self.groups.get_mut(&group)?.bulk.as_mut()?;
        if bulk.turn != BulkTurn::Writing {
            return None;
        }
        Some(bulk.watch_progress())
    }

    /// Returns a receiver to wait on, if a run has yet to write the next entries to settle.
    pub(crate) fn watch_run_before_settle(&mut self, group: GroupId) -> Option<Receiver<()>> {
        let group_state = self.groups.get_mut(&group)?;
        let has_work = group_state.committed > group_state.settled.index;
        let must_wait = has_work && group_state.is_in_bulk() && !group_state.is_first_placed();
        if !must_wait {
            return None;
        }
        Some(group_state.bulk.as_mut()?.watch_progress())
    }

    /// Returns the groups that may withhold entries from the journal, each with its last index.
    pub(crate) fn groups_in_bulk(&self) -> Vec<(GroupId, LogIndex)> {
        self.bulk
            .writing
            .iter()
            .chain(&self.bulk.waiting)
            .filter_map(|group| Some((*group, self.groups.get(group)?.last().index)))
            .collect()
    }

    /// Returns a receiver to wait on, if the entry at `index` is still withheld from the journal
    /// for a run.
    pub(crate) fn watch_run_before_flush(
        &mut self,
        group: GroupId,
        index: LogIndex,
    ) -> Option<Receiver<()>> {
        let bulk = self.groups.get_mut(&group)?.bulk.as_mut()?;
        if index < bulk.withheld_from? {
            return None;
        }
        Some(bulk.watch_progress())
    }
}
