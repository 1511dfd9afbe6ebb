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

use std::ops::RangeInclusive;

use corelog_base::{Entry, EntryKind, LogIndex, Offset, TimestampMs, crc32c_append};
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::{Notify, oneshot};

use super::bulk_choice::Depth;
use super::group::Group;
use super::lifecycle::Lifecycle;
use crate::codec::count;
use crate::journal::reference::Place;
use crate::segment::framing::is_bare;
use crate::segment::map::ChunkSum;

/// The size limit of one run. A run with a single entry may exceed it.
const RUN_BYTES_MAX: u64 = 1 << 23;
/// The maximum number of small journaled entries that a run includes. Their references would
/// otherwise cost the journal more than the large entry saves.
const SMALL_ENTRIES_MAX: u64 = 64;

/// The state of one group's bulk writes, which go directly to its newest segment.
#[derive(Default)]
pub(crate) struct Bulk/*>BulkState*/ {
    pub(super) turn: Turn,
    /// The mean of the group's bytes that wait for the disk.
    pub(super) depth/*>queue_depth*/: Depth,
    /// The bytes of the recent appends that favoured a run, minus those that didn't.
    pub(super) streak_bytes: u64,
    /// The point at which the next run begins. If it is None, the results of runs in flight are
    /// discarded.
    pub(crate) chain/*>cursor*/: Option<Chain>,
    /// The first entry that is withheld from the journal until a run has written it.
    pub(super) held_from/*>withheld_from*/: Option<LogIndex>,
    /// The last entry for which a run is to be written.
    pub(super) due_through: LogIndex,
    /// The last large entry that went to the journal because runs must wait for a settle cycle. 0
    /// if there is none.
    pub(super) blocked/*>blocked_through*/: LogIndex,
    /// The tasks to notify when a run completes or the group's turn ends.
    waiters: Vec<Sender<()>>,
    /// Wakes the task that writes the group's runs.
    pub(super) notify: Notify,
}

/// A group's status in the queue for the core's limited number of bulk writers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Turn/*>BulkTurn*/ {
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
pub(crate) struct Chain/*>RunCursor*/ {
    /// The base offset of the segment.
    pub base_offset: Offset,
    /// The index of the entry that belongs at `position`.
    pub next/*>next_index*/: LogIndex,
    /// The byte position in the segment.
    pub position: u64,
    /// The bytes after the last full block, which the next run writes first.
    pub tail: Vec<u8>,
    /// CRC32C of the current chunk, from its start up to `position`.
    pub sum/*>chunk_crc*/: u32,
}

/// The location of one entry of a run, and the checksums of the blocks that end in it.
pub(crate) struct Placed/*>EntryPlacement*/ {
    pub place/*>location*/: Place,
    pub sums/*>chunk_sums*/: Box<[ChunkSum]>,
}

/// Consecutive entries that go directly to a segment in one write.
pub(crate) struct Run/*>BulkRun*/ {
    pub entries: Vec<Entry>,
    /// The point in the segment at which the run begins.
    pub chain/*>start*/: Chain,
    /// The size of the leading entries whose data are also in the journal.
    pub journaled_bytes: u64,
}

/// The decision whether entries can be written by a run.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Way/*>RunEligibility*/ {
    /// A run will write the entries.
    Open/*>Eligible*/,
    /// A run is possible only after a settle cycle.
    Blocked/*>AfterSettling*/,
    /// The group is corrupt or not open, or a run would include too many small entries.
    Closed/*>Ineligible*/,
}

impl Bulk {
    /// Returns a receiver that is notified when a run completes or the group's turn ends.
    pub(super) fn progress/*>watch_progress*/(&mut self) -> Receiver<()> {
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
fn has_records(entry: &Entry) -> bool {
    entry.kind == EntryKind::Batch && !is_bare(entry)
}

impl Group {
    /// Returns whether the group writes runs or is queued to, so that the settler may not append to
    /// its segment.
    pub(crate) fn is_in_bulk(&self) -> bool {
        self.bulk.as_ref().is_some_and(|b| b.turn != Turn::Idle)
    }

    /// Returns whether a run has already written the first unsettled entry to the segment.
    pub(crate) fn is_first_placed(&self) -> bool {
        let first = self.tail.get(self.place(self.settled.index.next()));
        first.is_some_and(|t| t.entry.index > self.settled.index && t.place.is_some())
    }

    /// Returns whether a run has written any unsettled entry. It need not be the first, since a
    /// corrupt frame may have lost earlier references.
    pub(crate) fn has_placed(&self) -> bool {
        let from = self.place(self.settled.index.next());
        self.tail.range(from..).any(|t| t.place.is_some())
    }

    /// Returns whether large entries go to the journal until more entries are settled.
    pub(super) fn is_bulk_blocked(&self) -> bool {
        let bulk = self.bulk.as_ref();
        bulk.is_some_and(|bulk| bulk.blocked > self.settled.index)
    }

    /// Returns whether the newest segment, created at `begun`, must be sealed whatever its size.
    pub(crate) fn is_to_be_sealed(&self, begun: TimestampMs, now: TimestampMs) -> bool {
        let age_ms = now.0.saturating_sub(begun.0);
        let age_ms_max = i64::try_from(self.config.segment_age_max.as_millis()).unwrap_or(i64::MAX);
        self.segments.is_seal_due() || age_ms >= age_ms_max
    }

    /// Returns the last index and total size of the batches from `first` on that have at least
    /// `bytes_min`.
    pub(super) fn large_from/*>large_entries_from*/(&self, first: LogIndex, bytes_min: u64) -> Option<(LogIndex, u64)> {
        let entries = self.tail.range(self.place(first)..).map(|t| &t.entry);
        let large = entries.filter(|e| count(e.data.len()) >= bytes_min && has_records(e));
        large.fold(None, |total, entry| {
            let earlier_bytes = total.map_or(0, |(_, bytes)| bytes);
            Some((entry.index, earlier_bytes + count(entry.data.len())))
        })
    }

    /// Marks entries to be written by runs, if a run can reach the first of them. `is_segment_free`
    /// means that no other task may be writing to the newest segment.
    pub(super) fn open_way/*>mark_due_for_run*/(
        &mut self,
        due: RangeInclusive<LogIndex>,
                is_segment_free: bool,
                now: TimestampMs,
        entry_bytes_min: u64,
    ) -> Way {
        let is_usable = self.corruption.is_empty() && self.lifecycle == Lifecycle::Open;
        if !is_usable {
            return Way::Closed;
        }
        let is_running = self.is_in_bulk();
        let mut cursor = self.bulk.as_mut().and_then(|bulk| bulk.chain.take());
        let from = cursor.as_ref().map_or(self.settled.index.next(), |c| c.next);
        // Estimate the number of large entries from the unsettled bytes. Any beyond that are small.
        let entries_max = SMALL_ENTRIES_MAX + self.unsettled_bytes / entry_bytes_min.max(1);
        let is_worthwhile = is_running || due.start().0.saturating_sub(from.0) <= entries_max;
        if cursor.is_none() && is_worthwhile && is_segment_free && !is_running {
            cursor = self.chain_from_map();
        }
        let eligibility = match &cursor {
            _ if !is_worthwhile => Way::Closed,
            Some(cursor) if is_running || self.reaches(cursor, *due.start(), now) => Way::Open,
            _ => Way::Blocked,
        };
        let bulk = self.bulk.get_or_insert_default();
        bulk.chain = cursor;
        match eligibility {
                        Way::Open => {
                            bulk.due_through = *due.end();
                            bulk.blocked = LogIndex(0);
                        }
            Way::Blocked => bulk.blocked = *due.end(),
            Way::Closed => bulk.blocked = LogIndex(0),
        }
        eligibility
    }

    /// Returns a cursor at the settled end of the newest segment. Returns None if that segment is
    /// sealed, may not be durable, or already has placed entries.
    fn chain_from_map/*>cursor_from_map*/(&self) -> Option<Chain> {
        let map = self.segments.newest()?;
        let is_appendable = !map.sealed && !self.segments.is_unsure() && map.settled == self.settled;
        (is_appendable && !self.has_placed()).then(|| Chain {
            base_offset: map.base_offset,
            next: self.settled.index.next(),
            position: map.whole,
            tail: map.tail.to_vec(),
            sum: crc32c_append(map.open_sum(), &map.tail),
        })
    }

    /// Returns whether runs that begin at `cursor` can include the entry at `index`.
    fn reaches/*>can_run_reach*/(&self, cursor: &Chain, index: LogIndex, now: TimestampMs) -> bool {
        self.placeable(cursor, now).any(|entry| entry.index == index)
    }

    /// Returns the entries from `cursor` on that fit into its segment.
    ///
    /// They end before an entry without records. Such an entry has no reference, so it must be
    /// settled before anything is placed after it.
    fn placeable/*>placeable_entries*/(&self, cursor: &Chain, now: TimestampMs) -> impl Iterator<Item = &Entry> {
        let map = self.segments.newest();
        let map = map.filter(|map| map.base_offset == cursor.base_offset && !map.sealed);
        let map = map.expect("a run cursor points into the unsealed newest segment");
        let is_open = !self.is_to_be_sealed(map.begun, now);
        let mut end = cursor.position;
        let entries = self.tail.range(self.place(cursor.next)..).map(|t| &t.entry);
        entries.take_while(move |entry| {
            end += count(entry.data.len());
            is_open && has_records(entry) && end <= self.config.segment_bytes_max
        })
    }

    /// Returns the cursor, if entries from there on are due for a run.
    fn due_chain/*>cursor_if_due*/(&self) -> Option<&Chain> {
        let bulk = self.bulk.as_ref()?;
        bulk.chain.as_ref().filter(|c| c.next <= bulk.due_through)
    }

    /// Returns whether a run is due, and its first entry can be placed.
    pub(super) fn has_run(&self, now: TimestampMs) -> bool {
        let cursor = self.due_chain();
        cursor.is_some_and(|cursor| self.reaches(cursor, cursor.next, now))
    }

    /// Returns the next run to write, if it has at least `bytes_min` bytes.
    pub(super) fn next_run(&self, bytes_min: u64, now: TimestampMs) -> Option<Run> {
        let cursor = self.due_chain()?;
        let mut entry_count = 0;
        let mut bytes = 0;
        for entry in self.placeable(cursor, now) {
            let bytes_with_entry = bytes + count(entry.data.len());
            if bytes_with_entry > RUN_BYTES_MAX && entry_count > 0 {
                break;
            }
                        entry_count += 1;
                        bytes = bytes_with_entry;
        }
        if entry_count == 0 || bytes < bytes_min {
            return None;
        }
        let entries: Vec<Entry> = self.placeable(cursor, now).take(entry_count).cloned().collect();
        let withheld_from = self.bulk.as_ref()?.held_from;
        let is_journaled = |entry: &&Entry| withheld_from.is_none_or(|withheld| entry.index < withheld);
        let journaled = entries.iter().take_while(is_journaled);
        Some(Run {
            journaled_bytes: journaled.map(|entry| count(entry.data.len())).sum(),
            entries,
            chain: cursor.clone(),
        })
    }
}
