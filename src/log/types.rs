//! The types of the public interface: identities, events, restored groups, statistics.

use std::ops::Range;

use bytes::Bytes;
use corelog_base::{
    Entry, GroupId, HardState, LogIndex, LogStart, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, Term, TopicId,
};

/// A journal's identity: random, given at creation, never reused. Not a core.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct JournalId(pub u64);

/// What became true in this core's log, in the order in which it did.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Every entry of the group up to `index` is as durable as the group's configuration asks.
    /// `term` is that entry's: if it was cut off meanwhile, the event is stale.
    Persisted {
        group: GroupId,
        index: LogIndex,
        term: Term,
    },
    /// The hard state is flushed.
    HardStatePersisted {
        group: GroupId,
        hard_state: HardState,
    },
    /// A write or flush failed: this core appends nothing more. Sent once.
    Fenced { why: String },
    /// True: stop reading connections. False: go on.
    Pressure(bool),
    /// Every entry up to `index` is in segments. Compaction of the Raft log may follow.
    Settled { group: GroupId, index: LogIndex },
    /// Bytes of this group on disk are not what was written; found by a read.
    Corrupt {
        group: GroupId,
        range: Range<Offset>,
    },
    /// The disk gives nothing for these offsets; found by a read, which has failed.
    Unreadable {
        group: GroupId,
        range: Range<Offset>,
    },
}

/// Where a term begins in a group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TermStart {
    pub term: Term,
    /// The index of its first entry.
    pub index: LogIndex,
    /// The group's offset before that entry.
    pub offset: Offset,
}

/// A position in a group's log: up to and including `index`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    pub index: LogIndex,
    /// Of the entry at `index`; 0 at the very beginning.
    pub term: Term,
    /// The group's offset after the entry at `index`.
    pub next_offset: Offset,
}

impl Position {
    /// Up to and including this entry.
    pub(crate) fn of(entry: &Entry) -> Self {
        Self {
            index: entry.index,
            term: entry.term,
            next_offset: entry.next_offset,
        }
    }
}

/// Producer state as of an index, encoded by `partition`; opaque here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    pub index: LogIndex,
    pub data: Bytes,
}

/// Asked at each settle, on the log's core: the committed producer state of a group, as of an
/// index that is at least the last one given to `Log::commit`... or older: restart replays the
/// rest from `Checkpoint::index` on.
pub trait Checkpoints: 'static {
    fn checkpoint(&self, group: GroupId) -> Option<Checkpoint>;

    /// Asked by compaction: aborted transactions of which records may lie in `from..upto`.
    fn aborted(&self, group: GroupId, from: Offset, upto: Offset) -> Vec<AbortedRange>;

    /// The files that were put aside and may tell of more such transactions, ascending. Each must be there, unless its
    /// last marker lies below the log start or in a compacted segment.
    fn aborted_aside(&self, _group: GroupId, _from: Offset, _upto: Offset) -> Vec<AsideFile> {
        Vec::new()
    }

    /// Reads what was put aside: the same as `aborted`.
    fn read_aborted(&self, _aside: &[u8], _from: Offset, _upto: Offset) -> Vec<AbortedRange> {
        Vec::new()
    }

    /// Asked by compaction: what a producer that is known wrote last.
    fn last_of(&self, group: GroupId, producer: ProducerId) -> Option<LastOf>;
}

/// Where the records of an aborted transaction lie.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedRange {
    pub producer: ProducerId,
    /// The first record.
    pub first: Offset,
    /// The marker.
    pub last: Offset,
}

/// The end of what a producer wrote: compaction keeps the header of that batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastOf {
    pub epoch: ProducerEpoch,
    /// Of its last record; None if only a marker has this epoch.
    pub offset: Option<Offset>,
}

/// No producer state: for tests and tools.
pub struct NoCheckpoints;

impl Checkpoints for NoCheckpoints {
    fn checkpoint(&self, _group: GroupId) -> Option<Checkpoint> {
        None
    }

    fn aborted(&self, _group: GroupId, _from: Offset, _upto: Offset) -> Vec<AbortedRange> {
        Vec::new()
    }

    fn last_of(&self, _group: GroupId, _producer: ProducerId) -> Option<LastOf> {
        None
    }
}

/// Entries that were lost to corruption: a lone replica answers 56 for their offsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CorruptRange {
    /// The first index that is lost.
    pub first: LogIndex,
    /// The last one, inclusive; `u64::MAX` if unknown: anything from `first` on may be.
    pub last: LogIndex,
    pub base_offset: Offset,
    /// Exclusive; `i64::MAX` if unknown.
    pub next_offset: Offset,
}

/// What is known of a group after a scan.
#[derive(Clone, Debug)]
pub struct RestoredGroup {
    pub group: GroupId,
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The journal that held it.
    pub journal: JournalId,
    pub hard_state: HardState,
    pub start: LogStart,
    /// Everything up to here is in segments.
    pub settled: Position,
    /// Entries after `settled`, contiguous unless `corruption` says otherwise.
    pub entries: Vec<Entry>,
    /// Every term since the log start, ascending.
    pub terms: Vec<TermStart>,
    pub checkpoint: Option<Checkpoint>,
    /// Not empty: appends are refused, the offsets in it are answered with `Kind::Corrupt`.
    pub corruption: Vec<CorruptRange>,
    /// An earlier log of this replica was lost, and with it votes: see [`crate::Log::set_lost_state`].
    pub has_lost_state: bool,
    /// The id of the replica whose log this is; 0 if version 0.1.0 made it before any partition had moved.
    pub replica: u64,
    /// The last entry with members that is known to be committed: its index and its data. None if they have
    /// never changed.
    pub members: Option<(LogIndex, Bytes)>,
    /// The highest log start that settled entries tell of, as far as they are known; 0 if none does. The process may
    /// have ended before [`crate::Log::set_start`] was told, and no replica is given these entries again.
    pub start_said: Offset,
    /// The same for the offset below which a leader has permitted to compact.
    pub bound_said: Offset,
}

impl RestoredGroup {
    /// The last entry that the log holds.
    pub fn last(&self) -> Position {
        self.entries.last().map_or(self.settled, Position::of)
    }
}

/// Sizes of one group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GroupStats {
    /// In segments and unsettled memory together.
    pub bytes: u64,
    pub start: Offset,
    /// The offset after the last entry.
    pub end: Offset,
    pub segments: u32,
}

/// What compaction has done on one core. Counters but for the last.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompactionStats {
    /// Passes that were ended.
    pub passes: u64,
    /// Passes that were given up: a group that was trimmed or removed meanwhile, or an error.
    pub given_up: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Records that were left out.
    pub removed_records: u64,
    /// The longest that it held the core without letting others run.
    pub held_us_max: u64,
}

/// What the search for corruption has done on one core. Counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubStats {
    /// Times that all was looked at.
    pub passes: u64,
    pub read_bytes: u64,
    /// Chunks of segments, maps, and journals that were found corrupt. One that stays corrupt counts in each pass.
    pub corrupt: u64,
    /// Of these and of those that readers have found: pieces that were repaired.
    pub repaired: u64,
}

/// Figures of one core's log, for metrics. Counters grow from the start of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CoreStats {
    pub groups: u64,
    pub frames_written: u64,
    pub journal_bytes_written: u64,
    pub settled_bytes_written: u64,
    /// Written to segments around the journal.
    pub bulk_bytes_written: u64,
    /// Writes around the journal that took earlier entries of the journal along. Their bytes count as settled.
    pub bulk_catch_ups: u64,
    /// Truncations that cut off entries which were written around the journal.
    pub bulk_truncations: u64,
    pub carried_bytes: u64,
    pub unsettled_bytes: u64,
    pub tail_cache_bytes: u64,
    pub block_cache_bytes: u64,
    pub journal_files: u32,
    pub disk_reads: u64,
    pub compaction: CompactionStats,
    pub scrub: ScrubStats,
    pub fenced: bool,
    pub disk_full: bool,
    /// Not even the metadata finds room in the journal.
    pub lacks_headroom: bool,
    /// Of the file system. 0 until it has been looked at.
    pub disk_bytes: u64,
    pub disk_free_bytes: u64,
    pub disk_reserve_bytes: u64,
}

/// A file of aborted transactions, as a group's owner names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AsideFile {
    /// The lowest offset that it tells of.
    pub first: Offset,
    /// The highest one, which is the file's name.
    pub last: Offset,
}

impl AsideFile {
    /// The offsets that it tells of, without those below `from`.
    pub(crate) fn offsets_from(self, from: Offset) -> Range<Offset> {
        self.first.max(from)..self.last.plus(1)
    }
}
