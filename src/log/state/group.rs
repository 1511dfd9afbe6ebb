//! One group in memory: its tail of entries, what it must never forget, its segments.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use corelog_base::{
    Entry, EntryKind, GroupId, HardState, LogIndex, LogStart, Offset, PartitionIndex, Term, TopicId,
};

use super::bulk::Bulk;
use super::lifecycle::Lifecycle;
use super::loan::Loan;
use super::read_state::ReadState;
use super::repair_state::RepairState;
use crate::codec::count;
use crate::disk::layout::folder;
use crate::journal::frame::RowHint;
use crate::journal::group_record::{GroupRecord, start_within};
use crate::journal::reference::{Place, Stored};
use crate::segment::files::{Folder, SegmentFiles};
use crate::segment::fillers::Fillers;
use crate::segment::framing::{Framing, is_bare};
use crate::segment::map::{ChunkSum, term_at};
use crate::{CorruptRange, GroupConfig, Position, TermStart};

/// The sequence of an entry that is in no frame yet.
pub(crate) const UNFRAMED: u64 = u64::MAX;
/// What an entry costs in memory beside its data.
const ENTRY_OVERHEAD: u64 = 96;

/// An entry in memory, and the frame that holds its newest copy in the journal.
pub(crate) struct TailEntry {
    pub entry: Entry,
    pub sequence: u64,
    /// Where its data are in the newest segment, if they are not in the journal.
    pub place: Option<Place>,
    /// Of the blocks that end in these data, if they were placed by this process.
    pub sums: Option<Box<[ChunkSum]>>,
    /// CRC32C of its data, if the journal has kept that.
    pub crc: Option<u32>,
}

impl TailEntry {
    /// Whether zeros stand for its data: it is only here so that the journal keeps its reference.
    pub(crate) fn is_lost(&self) -> bool {
        self.place.is_some_and(|place| place.stored == Stored::Lost)
    }
}

/// What the journal holds of a group beside its entries.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Journaled {
    /// The frame that holds the newest group record; 0 if none does.
    pub record_sequence: u64,
    /// The settled index that this record names.
    pub record_settled: LogIndex,
    /// A record waits to be framed.
    pub record_queued: bool,
    /// See `commits.rs`.
    pub has_commit_moved: bool,
    pub hint: RowHint,
}

pub(crate) struct Group {
    /// For log lines, once the owner has told it.
    pub name: Option<Box<str>>,
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub config: GroupConfig,
    pub hard_state: HardState,
    pub start: LogStart,
    /// The newest start that is flushed: nothing above it is forgotten.
    pub flushed_start: LogStart,
    pub corruption: Vec<CorruptRange>,
    pub(super) lifecycle: Lifecycle,
    /// See [`crate::RestoredGroup::has_lost_state`].
    pub has_lost_state: bool,
    /// See [`crate::RestoredGroup::replica`].
    pub replica: u64,
    /// See [`crate::RestoredGroup::members`].
    pub members: Option<(LogIndex, Bytes)>,
    pub committed: LogIndex,
    pub settled: Position,
    /// Ascending; contiguous but for corruption. Some at the front may be settled: the tail cache.
    pub tail: VecDeque<TailEntry>,
    pub terms: Vec<TermStart>,
    pub journaled: Journaled,
    pub segments: SegmentFiles,
    pub reads: ReadState,
    pub repair: RepairState,
    /// Delays compaction while another replica copies segments of this log.
    pub loan: Loan,
    /// Waits in the queue of groups that are due to be settled.
    pub is_queued: bool,
    /// Entries from this one on were in the journal, or placed behind the newest segment's end, and were cut
    /// off. Until the journal says so, a start finds them, and looks for the data of the latter there.
    pub cut_off: Option<LogIndex>,
    /// Some once large entries were to go around the journal.
    pub bulk: Option<Box<Bulk>>,
    /// Memory of entries that are not settled.
    pub unsettled_bytes: u64,
    /// Segment bytes of entries that are committed and not settled.
    pub settleable_bytes: u64,
}

/// What an append changed in memory, in bytes of the unsettled budget.
pub(crate) struct Appended {
    pub added: u64,
    pub removed: u64,
}

/// The last entry with members: its index and its data.
pub(crate) fn newest_members<'a>(
    entries: impl DoubleEndedIterator<Item = &'a Entry>,
) -> Option<(LogIndex, Bytes)> {
    let found = entries.rev().find(|entry| entry.kind == EntryKind::Members);
    found.map(|entry| (entry.index, entry.data.clone()))
}

/// The highest log start that entries tell of; 0 if none does.
pub(crate) fn newest_start<'a>(entries: impl Iterator<Item = &'a Entry>) -> Offset {
    Offset(start_numbers(entries).fold(0, i64::max))
}

/// The highest bound of compaction that entries tell of; 0 if none does. It is written as a negative log start.
pub(crate) fn newest_bound<'a>(entries: impl Iterator<Item = &'a Entry>) -> Offset {
    let bounds = start_numbers(entries).filter_map(i64::checked_neg);
    Offset(bounds.fold(0, i64::max))
}

fn start_numbers<'a>(entries: impl Iterator<Item = &'a Entry>) -> impl Iterator<Item = i64> {
    let starts = entries.filter(|entry| entry.kind == EntryKind::LogStart);
    let number = |entry: &Entry| entry.data.as_ref().try_into().ok();
    starts.filter_map(number).map(i64::from_le_bytes)
}

pub(crate) fn memory_of(entry: &Entry) -> u64 {
    count(entry.data.len()) + ENTRY_OVERHEAD
}

impl Group {
    pub(crate) fn new(
        dir: &Path,
        topic: TopicId,
        partition: PartitionIndex,
        config: GroupConfig,
    ) -> Self {
        Self {
            name: None,
            topic,
            partition,
            config,
            hard_state: HardState::default(),
            start: LogStart::default(),
            flushed_start: LogStart::default(),
            corruption: Vec::new(),
            lifecycle: Lifecycle::Open,
            has_lost_state: false,
            replica: 0,
            members: None,
            committed: LogIndex(0),
            settled: Position::default(),
            tail: VecDeque::new(),
            terms: Vec::new(),
            journaled: Journaled::default(),
            segments: SegmentFiles::new(Folder::new(folder(dir, topic, partition))),
            reads: ReadState::default(),
            repair: RepairState::default(),
            loan: Loan::default(),
            is_queued: false,
            cut_off: None,
            bulk: None,
            unsettled_bytes: 0,
            settleable_bytes: 0,
        }
    }

    /// As a start may find it: what is committed and in no frame yet would count as lost, and a log
    /// cannot begin behind its end.
    pub(crate) fn record(&self) -> GroupRecord {
        let written = self.written();
        GroupRecord {
            topic: self.topic,
            partition: self.partition,
            hard_state: HardState {
                commit: self.hard_state.commit.min(written.index),
                ..self.hard_state
            },
            start: start_within(self.start, written),
            settled: self.flushed_settled(),
            // Each start finds corrupt batches by their references, until they are repaired.
            corruption: if self.has_corrupt_batches() {
                Vec::new()
            } else {
                self.corruption.clone()
            },
            removed: self.is_removed(),
            replaced: self.lifecycle == Lifecycle::InstallingSnapshot,
            forgetful: self.has_lost_state,
            replica: self.replica,
            members: self.members.clone(),
            last: Some(written),
        }
    }

    /// The last entry that is in a frame or in a segment. Those behind it wait for their frame; they
    /// may be committed all the same, where memory is durable enough.
    pub(crate) fn written(&self) -> Position {
        let settled = self.settled.index;
        let is_written = |t: &TailEntry| t.entry.index <= settled || t.sequence != UNFRAMED;
        let after = self.tail.partition_point(is_written);
        let last = after.checked_sub(1).and_then(|at| self.tail.get(at));
        let last = last.filter(|t| t.entry.index > settled);
        last.map_or(self.settled, |t| Position::of(&t.entry))
    }

    /// What is settled and will still be after a power loss.
    pub(crate) fn flushed_settled(&self) -> Position {
        self.segments.flushed_upto().unwrap_or(self.settled)
    }

    pub(crate) fn last(&self) -> Position {
        self.tail
            .back()
            .map_or(self.settled, |t| Position::of(&t.entry))
    }

    /// Where in the tail the entry `index` is, or would be. Found at once but where corruption left a
    /// gap: a search through a long tail misses the processor's caches at every step.
    pub(crate) fn place(&self, index: LogIndex) -> usize {
        let (Some(first), Some(last)) = (self.tail.front(), self.tail.back()) else {
            return 0;
        };
        if index <= first.entry.index {
            return 0;
        }
        if index > last.entry.index {
            return self.tail.len();
        }
        let distance = index.0 - first.entry.index.0;
        match usize::try_from(distance) {
            Ok(at) if self.tail.get(at).is_some_and(|t| t.entry.index == index) => at,
            _ => self.tail.partition_point(|t| t.entry.index < index),
        }
    }

    /// Puts an entry at the end, after cutting off what it replaces.
    ///
    /// # Panics
    /// If it leaves a gap or cuts off what is committed.
    pub(crate) fn push(&mut self, entry: Entry) -> Appended {
        let mut removed = 0;
        if entry.index <= self.last().index {
            assert!(entry.index > self.committed, "a committed entry is final");
            removed = self.cut(entry.index);
        }
        let last = self.last();
        assert_eq!(entry.index, last.index.next(), "no gap");
        assert_eq!(entry.base_offset, last.next_offset, "offsets follow");
        if self.terms.last().is_none_or(|t| t.term < entry.term) {
            self.terms.push(TermStart {
                term: entry.term,
                index: entry.index,
                offset: entry.base_offset,
            });
        }
        let added = memory_of(&entry);
        self.unsettled_bytes += added;
        self.tail.push_back(TailEntry {
            entry,
            sequence: UNFRAMED,
            place: None,
            sums: None,
            crc: None,
        });
        Appended { added, removed }
    }

    fn cut(&mut self, from: LogIndex) -> u64 {
        assert!(from > self.settled.index, "a settled entry is final");
        let at = self.place(from);
        // What is in no frame is found by no start, wherever its data are. Frames are filled in order, so all
        // before a framed entry is framed too.
        let is_found = self.tail.range(at..).any(|t| t.sequence != UNFRAMED);
        // An earlier cut below this one is in a frame then, which is flushed before that of what comes now.
        if is_found || self.cut_off.is_some_and(|before| before >= from) {
            self.cut_off = Some(from);
        }
        let removed: u64 = self.tail.drain(at..).map(|t| memory_of(&t.entry)).sum();
        self.unsettled_bytes -= removed;
        while self.terms.last().is_some_and(|t| t.index >= from) {
            self.terms.pop();
        }
        removed
    }

    /// Moves the committed index.
    pub(crate) fn commit(&mut self, group: GroupId, index: LogIndex) {
        let index = index.min(self.last().index);
        if index > self.committed {
            let framing = Framing::of(group);
            let from = self.place(self.committed.next());
            let to = self.place(index.next());
            self.settleable_bytes += self
                .tail
                .range(from..to)
                .map(|t| framing.bytes_of(&t.entry))
                .sum::<u64>();
            let entries = self.tail.range(from..to).map(|t| &t.entry);
            if let Some(found) = newest_members(entries) {
                self.members = self.members.take().max(Some(found));
            }
            self.committed = index;
        }
    }

    /// After a settle: returns the memory that went from unsettled to cached.
    pub(crate) fn settle(&mut self, group: GroupId, settled: Position) -> u64 {
        assert!(settled.index >= self.settled.index && settled.index <= self.committed);
        let framing = Framing::of(group);
        let from = self.place(self.settled.index.next());
        let to = self.place(settled.index.next());
        let mut memory = 0;
        let mut bytes = 0;
        for t in self.tail.range(from..to) {
            memory += memory_of(&t.entry);
            bytes += framing.bytes_of(&t.entry);
        }
        self.settled = settled;
        self.unsettled_bytes -= memory;
        self.settleable_bytes -= bytes;
        memory
    }

    /// Drops settled entries up to `upto` from memory; returns the bytes.
    pub(crate) fn evict(&mut self, upto: LogIndex) -> u64 {
        let upto = upto.min(self.settled.index);
        let to = self.place(upto.next());
        let dropped = self.tail.drain(..to).map(|t| memory_of(&t.entry)).sum();
        if self.tail.is_empty() {
            self.tail.shrink_to(8);
        }
        dropped
    }

    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index.next() == self.start.index {
            return Some(self.start.term_before);
        }
        if index == self.settled.index {
            return Some(self.settled.term);
        }
        if index > self.last().index || index < self.start.index {
            return None;
        }
        term_at(&self.terms, index)
    }

    /// The corruption that `offset` falls into.
    pub(crate) fn corruption_at(&self, offset: Offset) -> Option<Range<Offset>> {
        self.corruption
            .iter()
            .map(|d| d.base_offset..d.next_offset)
            .find(|d| d.contains(&offset))
    }

    /// The first corrupt offset after `offset`.
    pub(crate) fn corruption_after(&self, offset: Offset) -> Option<Offset> {
        self.corruption
            .iter()
            .map(|d| d.base_offset)
            .filter(|d| *d > offset)
            .min()
    }

    /// Batches from memory, if the one that contains `from` is there.
    pub(crate) fn read_tail(
        &self,
        from: Offset,
        upto: Offset,
        bytes_max: u64,
        first_whole: bool,
        fillers: Fillers,
    ) -> Option<Vec<Bytes>> {
        let first = self.tail.front()?;
        if first.entry.base_offset > from {
            return None;
        }
        let at = self.tail.partition_point(|t| t.entry.next_offset <= from);
        let mut parts = Vec::new();
        let mut bytes = 0;
        for t in self.tail.range(at..) {
            let entry = &t.entry;
            if entry.base_offset >= upto || t.is_lost() {
                break;
            }
            if is_bare(entry) || fillers.after(bytes).skips(&entry.data, upto) {
                continue;
            }
            bytes += count(entry.data.len());
            if bytes > bytes_max && !(parts.is_empty() && first_whole) {
                break;
            }
            parts.push(entry.data.clone());
        }
        Some(parts)
    }

    /// Entries from memory, if the first is there.
    pub(crate) fn entries_tail(
        &self,
        from: LogIndex,
        to: LogIndex,
        bytes_max: u64,
    ) -> Option<Vec<Entry>> {
        let at = self.place(from);
        self.tail.get(at).filter(|t| t.entry.index == from)?;
        let mut bytes = 0;
        let mut next = from;
        let mut entries = Vec::new();
        for t in self.tail.range(at..) {
            bytes += count(t.entry.data.len());
            let full = bytes > bytes_max && !entries.is_empty();
            if t.entry.index >= to || t.entry.index != next || full || t.is_lost() {
                break;
            }
            next = next.next();
            entries.push(t.entry.clone());
        }
        Some(entries)
    }

    /// Whether the entry before this place waits for its frame.
    pub(crate) fn is_behind_unframed(&self, at: usize) -> bool {
        let before = at.checked_sub(1).and_then(|at| self.tail.get(at));
        before.is_some_and(|t| t.entry.index > self.settled.index && t.sequence == UNFRAMED)
    }

    /// Whether a start may find entries that were cut off: the journal does not hold what came in their
    /// place. What lies behind the newest segment's end may be needed then.
    pub(crate) fn needs_cut_off(&self, flushed_through: u64) -> bool {
        self.cut_off.is_some_and(|from| {
            let said = self
                .tail
                .get(self.place(from))
                .is_some_and(|t| t.entry.index == from && t.sequence <= flushed_through);
            from > self.settled.index && !said
        })
    }

    /// Returns the starts of the terms that have settled entries.
    pub(crate) fn terms_upto_settled(&self) -> Vec<TermStart> {
        let upto = self
            .terms
            .partition_point(|t| t.index <= self.settled.index);
        self.terms[..upto].to_vec()
    }

    /// The batches that only the journal has, from an offset on: the offset of the first, and their bytes.
    pub(crate) fn unsettled(&self, from: Offset) -> Option<(Offset, Vec<u8>)> {
        let entries = self.tail.range(self.place(self.settled.index.next())..);
        let entries = entries.filter(|t| !t.is_lost()).map(|tail| &tail.entry);
        let batches = entries.filter(|e| e.kind == EntryKind::Batch && e.next_offset > from);
        let batches: Vec<_> = batches.collect();
        let data: Vec<&[u8]> = batches.iter().map(|entry| &entry.data[..]).collect();
        Some((batches.first()?.base_offset, data.concat()))
    }

    /// Behind the last committed record.
    pub(crate) fn committed_end(&self) -> Offset {
        let committed = self.tail.range(..self.place(self.committed.next()));
        let end = committed.map(|tail| tail.entry.next_offset).next_back();
        end.unwrap_or(Offset(0)).max(self.settled.next_offset)
    }
}
