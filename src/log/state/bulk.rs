//! Bulk writes: a group's large batches bypass the journal, so that they are written only once. See
//! *Bulk* in `docs/internals/formats.md`.
//!
//! A *run* of entries is written to the newest segment after the settled bytes, and flushed there.
//! These entries are then *placed*. The journal receives references to them, and they are persisted
//! when the references are flushed. Settling them only adds a record to the segment's map.
//!
//! ```text
//! index      4   5 | 6   7 | 8   9   10  11 | 12  13
//!          settled | placed|    in a run    | in no run yet
//!                                ^            ^ cursor.next_index
//!                                withheld_from
//! ```
//!
//! Entry 8 was journaled with its data, for example because it is small. The run includes it so
//! that the segment has no gap, and the journal then receives a carried reference to it. So no
//! entry waits for the settler. The placed entries are also always the first unsettled ones, which
//! version 0.1.0 expects of a journal.
//!
//! Carried references are framed first. Nothing is placed behind an unsettled entry that takes no
//! offset, and a segment is sealed only when all its placed entries are settled. Placed entries
//! that are truncated leave bytes that no map names. Their replacement is journaled with its data,
//! which cuts their references off, before these bytes are overwritten.

use std::ops::RangeInclusive;

use corelog_base::{EntryKind, LogEntry, LogIndex, Offset, TimestampMs, crc32c_append};
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::{Notify, oneshot};

use super::bulk_choice::MeanQueueDepth;
use super::group::GroupState;
use super::lifecycle::GroupLifecycle;
use crate::codec::to_u64;
use crate::journal::reference::PlacedLocation;
use crate::segment::framing::is_bare;
use crate::segment::map::ChunkCrc;

/// The size limit of one run. A run with a single entry may exceed it.
const RUN_BYTES_MAX: u64 = 1 << 23;
/// The maximum number of small journaled entries that a run includes. Their references would
/// otherwise cost the journal more than the large entry saves.
const SMALL_ENTRIES_MAX: u64 = 64;

/// The state of one group's bulk writes, which go directly to its newest segment.
#[derive(Default)]
pub(crate) struct BulkState {
    pub(super) turn: BulkTurn,
    /// The mean of the group's bytes that wait for the disk.
    pub(super) queue_depth: MeanQueueDepth,
    /// The bytes of the recent appends that favoured a run, minus those that didn't.
    pub(super) streak_bytes: u64,
    /// The point at which the next run begins. If it is None, the results of runs in flight are
    /// discarded.
    pub(crate) cursor: Option<RunCursor>,
    /// The first entry that is withheld from the journal until a run has written it.
    pub(super) withheld_from: Option<LogIndex>,
    /// The last entry for which a run is to be written.
    pub(super) due_through: LogIndex,
    /// The last large entry that went to the journal because runs must wait for a settle cycle. 0
    /// if there is none.
    pub(super) blocked_through: LogIndex,
    /// The tasks to notify when a run completes or the group's turn ends.
    waiters: Vec<Sender<()>>,
    /// Wakes the task that writes the group's runs.
    pub(super) notify: Notify,
}

/// A group's status in the queue for the core's limited number of bulk writers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum BulkTurn {
    /// No run is due, and the segment file belongs to the settler.
    #[default]
    Idle,
    /// The group waits in the core's queue.
    Waiting,
    /// A bulk writer has exclusive use of the segment file.
    Writing,
}

/// The point in the newest segment at which the next run begins, after all runs that are written or
/// in flight.
#[derive(Clone)]
pub(crate) struct RunCursor {
    /// The base offset of the segment.
    pub base_offset: Offset,
    /// The index of the entry that belongs at `position`.
    pub next_index: LogIndex,
    /// The byte position in the segment.
    pub position: u64,
    /// The bytes after the last full block, which the next run writes first.
    pub tail: Vec<u8>,
    /// CRC32C of the current chunk, from its start up to `position`.
    pub chunk_crc: u32,
    /// The position up to which the segment's blocks are known to be preallocated.
    pub preallocated_end: u64,
}

/// The location of one entry of a run, and the checksums of the blocks that end in it.
pub(crate) struct EntryPlacement {
    pub location: PlacedLocation,
    pub chunk_sums: Box<[ChunkCrc]>,
}

/// Consecutive entries that go directly to a segment in one write.
pub(crate) struct BulkRun {
    pub entries: Vec<LogEntry>,
    /// The point in the segment at which the run begins.
    pub start: RunCursor,
    /// The size of the leading entries whose data are also in the journal.
    pub journaled_bytes: u64,
}

/// The decision whether entries can be written by a run.
///
/// A settle cycle must come first if the group has no segment, at a segment's end, after an entry
/// without records, and after a truncation. Meanwhile batches go to the journal, and the group is
/// due at once.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RunEligibility {
    /// A run will write the entries.
    Eligible,
    /// A run is possible only after a settle cycle.
    AfterSettling,
    /// The group is corrupt or not open, or a run would include too many small entries.
    Ineligible,
}

impl BulkState {
    /// Returns a receiver that is notified when a run completes or the group's turn ends.
    pub(super) fn watch_progress(&mut self) -> Receiver<()> {
        let (sender, receiver) = oneshot();
        self.waiters.push(sender);
        receiver
    }

    pub(super) fn wake_waiters(&mut self) {
        for waiter in self.waiters.drain(..) {
            // The waiter may have been dropped.
            let _ = waiter.send(());
        }
    }
}

/// Returns whether an entry is a batch that is stored in the segment file, and not in its map.
fn has_records(entry: &LogEntry) -> bool {
    entry.kind == EntryKind::Batch && !is_bare(entry)
}

impl GroupState {
    /// Returns whether the group writes runs or is queued to, so that the settler may not append to
    /// its segment.
    pub(crate) fn is_in_bulk(&self) -> bool {
        self.bulk.as_ref().is_some_and(|b| b.turn != BulkTurn::Idle)
    }

    /// Returns whether a run has already written the first unsettled entry to the segment.
    pub(crate) fn is_first_placed(&self) -> bool {
        let first = self.tail.get(self.tail_index(self.settled.index.next()));
        first.is_some_and(|t| t.entry.index > self.settled.index && t.location.is_some())
    }

    /// Returns whether a run has written any unsettled entry. It need not be the first, since a
    /// corrupt frame may have lost earlier references.
    pub(crate) fn has_placed(&self) -> bool {
        let from = self.tail_index(self.settled.index.next());
        self.tail.range(from..).any(|t| t.location.is_some())
    }

    /// Returns whether large entries go to the journal until more entries are settled.
    pub(super) fn is_bulk_blocked(&self) -> bool {
        let bulk = self.bulk.as_ref();
        bulk.is_some_and(|bulk| bulk.blocked_through > self.settled.index)
    }

    /// Returns whether the newest segment, created at `begun`, must be sealed whatever its size.
    pub(crate) fn is_to_be_sealed(&self, begun: TimestampMs, now: TimestampMs) -> bool {
        let age_ms = now.0.saturating_sub(begun.0);
        let age_ms_max = i64::try_from(self.config.segment_age_max.as_millis()).unwrap_or(i64::MAX);
        self.segments.is_seal_due() || age_ms >= age_ms_max
    }

    /// Returns the last index and total size of the batches from `first` on that have at least
    /// `bytes_min`.
    pub(super) fn large_entries_from(
        &self,
        first: LogIndex,
        bytes_min: u64,
    ) -> Option<(LogIndex, u64)> {
        let mut last_index = None;
        let mut total_bytes = 0;
        for tail in self.tail.range(self.tail_index(first)..) {
            let bytes = to_u64(tail.entry.data.len());
            if bytes >= bytes_min && has_records(&tail.entry) {
                last_index = Some(tail.entry.index);
                total_bytes += bytes;
            }
        }

        Some((last_index?, total_bytes))
    }

    /// Marks entries to be written by runs, if a run can reach the first of them. `is_segment_free`
    /// means that no other task may be writing to the newest segment.
    pub(super) fn mark_due_for_run(
        &mut self,
        due: RangeInclusive<LogIndex>,
        is_segment_free: bool,
        now: TimestampMs,
        entry_bytes_min: u64,
    ) -> RunEligibility {
        let is_usable = self.corruption.is_empty() && self.lifecycle == GroupLifecycle::Open;
        if !is_usable {
            return RunEligibility::Ineligible;
        }

        let is_running = self.is_in_bulk();
        let mut cursor = self.bulk.as_mut().and_then(|bulk| bulk.cursor.take());
        let from = cursor.as_ref().map_or(self.settled.index.next(), |c| c.next_index);

        // Estimate the number of large entries from the unsettled bytes. Any beyond that are small.
        let entries_max = SMALL_ENTRIES_MAX + self.unsettled_bytes / entry_bytes_min.max(1);
        let is_worthwhile = is_running || due.start().0.saturating_sub(from.0) <= entries_max;
        if cursor.is_none() && is_worthwhile && is_segment_free && !is_running {
            cursor = self.cursor_from_map();
        }

        let eligibility = match &cursor {
            _ if !is_worthwhile => RunEligibility::Ineligible,
            Some(cursor) if is_running || self.can_run_reach(cursor, *due.start(), now) => {
                RunEligibility::Eligible
            }
            _ => RunEligibility::AfterSettling,
        };

        let bulk = self.bulk.get_or_insert_default();
        bulk.cursor = cursor;
        match eligibility {
            RunEligibility::Eligible => {
                bulk.due_through = *due.end();
                bulk.blocked_through = LogIndex(0);
            }
            RunEligibility::AfterSettling => bulk.blocked_through = *due.end(),
            RunEligibility::Ineligible => bulk.blocked_through = LogIndex(0),
        }
        eligibility
    }

    /// Returns a cursor at the settled end of the newest segment. Returns None if that segment is
    /// sealed, may not be durable, or already has placed entries.
    fn cursor_from_map(&self) -> Option<RunCursor> {
        let map = self.segments.newest_map()?;
        let is_appendable =
            !map.sealed && !self.segments.needs_reflush() && map.settled == self.settled;
        if !is_appendable || self.has_placed() {
            return None;
        }

        Some(RunCursor {
            base_offset: map.base_offset,
            next_index: self.settled.index.next(),
            position: map.settled_bytes,
            tail: map.tail.to_vec(),
            chunk_crc: crc32c_append(map.partial_chunk_crc(), &map.tail),
            preallocated_end: 0,
        })
    }

    /// Returns whether runs that begin at `cursor` can include the entry at `index`.
    fn can_run_reach(&self, cursor: &RunCursor, index: LogIndex, now: TimestampMs) -> bool {
        self.placeable_entries(cursor, now).any(|entry| entry.index == index)
    }

    /// Returns the entries from `cursor` on that fit into its segment.
    ///
    /// They end before an entry without records. Such an entry has no reference, so it must be
    /// settled before anything is placed after it.
    fn placeable_entries(
        &self,
        cursor: &RunCursor,
        now: TimestampMs,
    ) -> impl Iterator<Item = &LogEntry> {
        let map = self
            .segments
            .active_map()
            .filter(|map| map.base_offset == cursor.base_offset)
            .expect("a run cursor points into the unsealed newest segment");

        let is_open = !self.is_to_be_sealed(map.created_at, now);
        let mut end = cursor.position;
        let entries = self.tail.range(self.tail_index(cursor.next_index)..).map(|t| &t.entry);
        entries.take_while(move |entry| {
            end += to_u64(entry.data.len());
            is_open && has_records(entry) && end <= self.config.segment_bytes_max
        })
    }

    /// Returns the cursor, if entries from there on are due for a run.
    fn cursor_if_due(&self) -> Option<&RunCursor> {
        let bulk = self.bulk.as_ref()?;
        bulk.cursor.as_ref().filter(|c| c.next_index <= bulk.due_through)
    }

    /// Returns whether a run is due, and its first entry can be placed.
    pub(super) fn has_run(&self, now: TimestampMs) -> bool {
        let cursor = self.cursor_if_due();
        cursor.is_some_and(|cursor| self.can_run_reach(cursor, cursor.next_index, now))
    }

    /// Returns the next run to write, if it has at least `bytes_min` bytes.
    pub(super) fn next_run(&self, bytes_min: u64, now: TimestampMs) -> Option<BulkRun> {
        let cursor = self.cursor_if_due()?;

        let mut entry_count = 0;
        let mut bytes = 0;
        for entry in self.placeable_entries(cursor, now) {
            let bytes_with_entry = bytes + to_u64(entry.data.len());
            if bytes_with_entry > RUN_BYTES_MAX && entry_count > 0 {
                break;
            }
            entry_count += 1;
            bytes = bytes_with_entry;
        }
        if entry_count == 0 || bytes < bytes_min {
            return None;
        }

        let entries: Vec<LogEntry> =
            self.placeable_entries(cursor, now).take(entry_count).cloned().collect();
        let withheld_from = self.bulk.as_ref()?.withheld_from;
        let journaled_bytes = entries
            .iter()
            .take_while(|entry| withheld_from.is_none_or(|withheld| entry.index < withheld))
            .map(|entry| to_u64(entry.data.len()))
            .sum();

        Some(BulkRun { journaled_bytes, entries, start: cursor.clone() })
    }
}
