//! Bulk: the large batches of a group are written once, around the journal. See *Bulk* in the formats.
//!
//! A *run* of entries is written to the newest segment, behind what is settled, and flushed there. Then the journal gets
//! references, and the entries are persisted when these are flushed. Settling them is a record in the map.
//!
//! ```text
//! index      4   5 | 6   7 | 8   9   10  11 | 12  13
//!          settled | placed|    in a run    | in no run yet
//!                                ^ held_from  ^ chain.next
//! ```
//!
//! Entry 8 was journaled with its data, for example because it is small. The run takes it along, so that the segment has
//! no gap, and the journal then gets a carried reference to it. So no entry waits for the settler, and of the unsettled
//! entries the placed ones are always the first, as version 0.1.0 expects of a journal.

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

/// Written at once, unless one entry is larger.
const RUN_BYTES_MAX: u64 = 1 << 23;
/// So many small entries that the journal has are taken along. More would cost it more than the large one saves.
const SMALL_ENTRIES_MAX: u64 = 64;

/// What a group knows once it has had a large entry in a stream.
#[derive(Default)]
pub(crate) struct Bulk {
    pub(super) turn: Turn,
    pub(super) depth: Depth,
    /// The bytes of the latest appends that preferred a run, less those that didn't.
    pub(super) streak_bytes: u64,
    /// Without it, runs that are under way don't count.
    pub(crate) chain: Option<Chain>,
    /// The journal has heard nothing of the entries from this one on.
    pub(super) held_from: Option<LogIndex>,
    /// Runs are written until this entry is in one.
    pub(super) due_through: LogIndex,
    /// The last large entry that went to the journal because of something that a settle cycle clears.
    pub(super) blocked: LogIndex,
    /// They hear of each run that is done, and of the turn's end.
    waiters: Vec<Sender<()>>,
    /// Wakes the task whose turn it is.
    pub(super) notify: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Turn {
    /// The segment's file belongs to the settler.
    #[default]
    Idle,
    /// In the core's queue.
    Waiting,
    /// A task has the segment's file, and nobody else may write to it.
    Writing,
}

/// The end of what was placed in the newest segment, or is on its way there.
#[derive(Clone)]
pub(crate) struct Chain {
    pub base_offset: Offset,
    /// The entry that belongs at `position`.
    pub next: LogIndex,
    pub position: u64,
    /// The bytes behind the last whole block.
    pub tail: Vec<u8>,
    /// CRC32C of the chunk that `position` is in, up to there.
    pub sum: u32,
}

/// Where an entry of a run lies, and the sums of the blocks that end in it.
pub(crate) struct Placed {
    pub place: Place,
    pub sums: Box<[ChunkSum]>,
}

/// Entries to write at once, and where.
pub(crate) struct Run {
    pub entries: Vec<Entry>,
    pub chain: Chain,
    /// Of the first entries, which the journal has with their data.
    pub journaled_bytes: u64,
}

/// Whether entries can be placed.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Way {
    Open,
    /// Not before a settle cycle.
    Blocked,
    Closed,
}

impl Bulk {
    /// Answered when a run is done or the turn ends.
    pub(super) fn progress(&mut self) -> Receiver<()> {
        let (sender, receiver) = oneshot();
        self.waiters.push(sender);
        receiver
    }

    pub(super) fn wake_waiters(&mut self) {
        for waiter in self.waiters.drain(..) {
            // It may have been dropped.
            let _ = waiter.send(());
        }
    }
}

fn has_records(entry: &Entry) -> bool {
    entry.kind == EntryKind::Batch && !is_bare(entry)
}

impl Group {
    /// Whether the end of the newest segment belongs to runs now.
    pub(crate) fn is_in_bulk(&self) -> bool {
        self.bulk.as_ref().is_some_and(|b| b.turn != Turn::Idle)
    }

    /// Whether the first unsettled entry lies in the newest segment.
    pub(crate) fn is_first_placed(&self) -> bool {
        let first = self.tail.get(self.place(self.settled.index.next()));
        first.is_some_and(|t| t.entry.index > self.settled.index && t.place.is_some())
    }

    /// Whether any unsettled entry does. A corrupt frame may have taken the references to those before it.
    pub(crate) fn has_placed(&self) -> bool {
        let from = self.place(self.settled.index.next());
        self.tail.range(from..).any(|t| t.place.is_some())
    }

    /// Whether large entries go to the journal until more is settled.
    pub(super) fn is_bulk_blocked(&self) -> bool {
        let bulk = self.bulk.as_ref();
        bulk.is_some_and(|bulk| bulk.blocked > self.settled.index)
    }

    /// Whether the newest segment takes no more, whatever its size.
    pub(crate) fn is_to_be_sealed(&self, begun: TimestampMs, now: TimestampMs) -> bool {
        let aged = now.0.saturating_sub(begun.0);
        let age_max = i64::try_from(self.config.segment_age_max.as_millis()).unwrap_or(i64::MAX);
        self.segments.is_seal_due() || aged >= age_max
    }

    /// The last large entry from `first` on, and the bytes of all these large ones.
    pub(super) fn large_from(&self, first: LogIndex, bytes_min: u64) -> Option<(LogIndex, u64)> {
        let entries = self.tail.range(self.place(first)..).map(|t| &t.entry);
        let large = entries.filter(|e| count(e.data.len()) >= bytes_min && has_records(e));
        large.fold(None, |found, entry| {
            let before = found.map_or(0, |(_, bytes)| bytes);
            Some((entry.index, before + count(entry.data.len())))
        })
    }

    /// Makes entries due for runs, if a run can reach the first of them. `is_free` says that no other task may be writing
    /// to the newest segment.
    pub(super) fn open_way(
        &mut self,
        due: RangeInclusive<LogIndex>,
        (is_free, now): (bool, TimestampMs),
        entry_bytes_min: u64,
    ) -> Way {
        let is_usable = self.corruption.is_empty() && self.lifecycle == Lifecycle::Open;
        if !is_usable {
            return Way::Closed;
        }
        let is_running = self.is_in_bulk();
        let mut chain = self.bulk.as_mut().and_then(|bulk| bulk.chain.take());
        let from = chain.as_ref().map_or(self.settled.index.next(), |c| c.next);
        let entries_max = SMALL_ENTRIES_MAX + self.unsettled_bytes / entry_bytes_min.max(1);
        let is_worth_it = is_running || due.start().0.saturating_sub(from.0) <= entries_max;
        if chain.is_none() && is_worth_it && is_free && !is_running {
            chain = self.chain_from_map();
        }
        let way = match &chain {
            _ if !is_worth_it => Way::Closed,
            Some(chain) if is_running || self.reaches(chain, *due.start(), now) => Way::Open,
            _ => Way::Blocked,
        };
        let bulk = self.bulk.get_or_insert_default();
        bulk.chain = chain;
        match way {
            Way::Open => (bulk.due_through, bulk.blocked) = (*due.end(), LogIndex(0)),
            Way::Blocked => bulk.blocked = *due.end(),
            Way::Closed => bulk.blocked = LogIndex(0),
        }
        way
    }

    fn chain_from_map(&self) -> Option<Chain> {
        let map = self.segments.newest()?;
        let is_sure = !map.sealed && !self.segments.is_unsure() && map.settled == self.settled;
        (is_sure && !self.has_placed()).then(|| Chain {
            base_offset: map.base_offset,
            next: self.settled.index.next(),
            position: map.whole,
            tail: map.tail.to_vec(),
            sum: crc32c_append(map.open_sum(), &map.tail),
        })
    }

    fn reaches(&self, chain: &Chain, index: LogIndex, now: TimestampMs) -> bool {
        self.placeable(chain, now).any(|entry| entry.index == index)
    }

    /// The entries behind a chain that can follow it in its segment. An entry without records ends them: it has no
    /// reference, and is settled before anything is placed behind it.
    fn placeable(&self, chain: &Chain, now: TimestampMs) -> impl Iterator<Item = &Entry> {
        let map = self.segments.newest();
        let map = map.filter(|map| map.base_offset == chain.base_offset && !map.sealed);
        let map = map.expect("a chain ends before its segment does");
        let is_open = !self.is_to_be_sealed(map.begun, now);
        let mut end = chain.position;
        let entries = self.tail.range(self.place(chain.next)..).map(|t| &t.entry);
        entries.take_while(move |entry| {
            end += count(entry.data.len());
            is_open && has_records(entry) && end <= self.config.segment_bytes_max
        })
    }

    fn due_chain(&self) -> Option<&Chain> {
        let bulk = self.bulk.as_ref()?;
        bulk.chain.as_ref().filter(|c| c.next <= bulk.due_through)
    }

    pub(super) fn has_run(&self, now: TimestampMs) -> bool {
        let chain = self.due_chain();
        chain.is_some_and(|chain| self.reaches(chain, chain.next, now))
    }

    /// The next run, if it has at least `bytes_min` bytes.
    pub(super) fn next_run(&self, bytes_min: u64, now: TimestampMs) -> Option<Run> {
        let chain = self.due_chain()?;
        let mut length = 0;
        let mut bytes = 0;
        for entry in self.placeable(chain, now) {
            let with = bytes + count(entry.data.len());
            if with > RUN_BYTES_MAX && length > 0 {
                break;
            }
            (length, bytes) = (length + 1, with);
        }
        if length == 0 || bytes < bytes_min {
            return None;
        }
        let entries: Vec<Entry> = self.placeable(chain, now).take(length).cloned().collect();
        let held_from = self.bulk.as_ref()?.held_from;
        let is_journaled = |entry: &&Entry| held_from.is_none_or(|held| entry.index < held);
        let journaled = entries.iter().take_while(is_journaled);
        Some(Run {
            journaled_bytes: journaled.map(|entry| count(entry.data.len())).sum(),
            entries,
            chain: chain.clone(),
        })
    }
}
