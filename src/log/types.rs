//! The types of the public interface: identities, events, restored groups, statistics.

use std::ops::Range;

use bytes::Bytes;
use corelog_base::{
    GroupId, HardState, LogEntry, LogIndex, LogStart, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, Term, TopicId,
};

/// The identity of a journal. It is drawn at random, never reused, and independent of the core that
/// owns the journal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct JournalId(pub u64);

/// A notification from a core's log to the broker. Events arrive in the order in which they
/// occurred.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogEvent {
    /// The group's entries through `index` are as durable as its configuration requires. `term` is
    /// that entry's term. The event is stale if the entry was truncated meanwhile.
    Persisted { group: GroupId, index: LogIndex, term: Term },
    /// The hard state is flushed.
    HardStatePersisted { group: GroupId, hard_state: HardState },
    /// A write or flush failed: this core appends nothing more. Sent once.
    Fenced { reason: String },
    /// Memory pressure has begun (true) or ended (false). Connections should not be read meanwhile.
    Pressure(bool),
    /// The entries through `index` are in segments. Compaction of the Raft log may follow.
    Settled { group: GroupId, index: LogIndex },
    /// A read has found that the bytes of these offsets differ from those written.
    Corrupt { group: GroupId, range: Range<Offset> },
    /// A read has failed, because a file is missing or the disk reports these offsets as lost.
    /// They may become readable again. A [transient](crate::Error::is_transient) error is
    /// reported as `ReadFailed` instead.
    Unreadable { group: GroupId, range: Range<Offset> },
    /// A read of these offsets has failed with a [transient](crate::Error::is_transient) error,
    /// which proves nothing about the data.
    ReadFailed { group: GroupId, range: Range<Offset> },
}

/// The point at which a term begins in a group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TermStart {
    pub term: Term,
    /// The index of the term's first entry.
    pub index: LogIndex,
    /// The base offset of the term's first entry.
    pub offset: Offset,
}

/// The point in a group's log just after the entry at `index`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogPosition {
    pub index: LogIndex,
    /// The term of the entry at `index`, or 0 at the very beginning.
    pub term: Term,
    /// The group's offset after the entry at `index`.
    pub next_offset: Offset,
}

impl LogPosition {
    /// Returns the position just after `entry`.
    pub(crate) fn after_entry(entry: &LogEntry) -> Self {
        Self { index: entry.index, term: entry.term, next_offset: entry.next_offset }
    }
}

/// The state of a partition's producers as of an index. The crate `partition` encodes it, and the
/// log treats it as opaque.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    pub index: LogIndex,
    pub data: Bytes,
}

/// The callbacks through which settling and compaction get a group's producer and transaction state
/// from its owner. They run on the log's core.
pub trait ProducerStateSource: 'static {
    /// Returns the committed producer state, which each settle cycle stores. It may be older than
    /// the commit index, because a restart replays the entries after [`Checkpoint::index`].
    fn checkpoint(&self, group: GroupId) -> Option<Checkpoint>;

    /// Returns the aborted transactions in memory that may have records in `from..end`, for
    /// compaction.
    fn aborted_transactions(&self, group: GroupId, from: Offset, end: Offset) -> Vec<AbortedRange>;

    /// Returns the spill files that may list further aborted transactions in this range, in
    /// ascending order. Each must exist, unless its last marker lies below the log start or in a
    /// compacted segment.
    fn spill_files(&self, _group: GroupId, _from: Offset, _end: Offset) -> Vec<SpillFile> {
        Vec::new()
    }

    /// Decodes a spill file, and returns its aborted transactions that may have records in this
    /// range.
    fn decode_aborted(&self, _aside: &[u8], _from: Offset, _end: Offset) -> Vec<AbortedRange> {
        Vec::new()
    }

    /// Returns a producer's last write, for compaction, or None if the producer is unknown.
    fn last_write_of(&self, group: GroupId, producer: ProducerId) -> Option<LastProducerWrite>;
}

/// The offset range of an aborted transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedRange {
    pub producer: ProducerId,
    /// The offset of the transaction's first record.
    pub first: Offset,
    /// The offset of the abort marker.
    pub last: Offset,
}

/// The last write of a producer. Compaction keeps the header of that batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastProducerWrite {
    pub epoch: ProducerEpoch,
    /// The offset of the producer's last record, or None if only a marker has this epoch.
    pub offset: Option<Offset>,
}

/// A [`ProducerStateSource`] without any producers or transactions, for tests and tools.
pub struct NoProducerState;

impl ProducerStateSource for NoProducerState {
    fn checkpoint(&self, _group: GroupId) -> Option<Checkpoint> {
        None
    }

    fn aborted_transactions(
        &self,
        _group: GroupId,
        _from: Offset,
        _end: Offset,
    ) -> Vec<AbortedRange> {
        Vec::new()
    }

    fn last_write_of(&self, _group: GroupId, _producer: ProducerId) -> Option<LastProducerWrite> {
        None
    }
}

/// A range of entries that were lost to corruption. A sole replica responds to reads of their
/// offsets with `KAFKA_STORAGE_ERROR` (56).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CorruptRange {
    /// The first index that is lost.
    pub first: LogIndex,
    /// The last lost index, inclusive. It is `u64::MAX` if anything from `first` on may be lost.
    pub last: LogIndex,
    /// The first lost offset.
    pub base_offset: Offset,
    /// The end of the lost offsets, exclusive, or `i64::MAX` if it is unknown.
    pub next_offset: Offset,
}

/// The state of a group as the recovery scan has restored it from disk.
#[derive(Clone, Debug)]
pub struct RestoredGroup {
    pub group: GroupId,
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The journal in which the group was found.
    pub journal: JournalId,
    pub hard_state: HardState,
    pub start: LogStart,
    /// The last entry that is in segments.
    pub settled: LogPosition,
    /// The entries after `settled`. They are contiguous except for the ranges in `corruption`.
    pub entries: Vec<LogEntry>,
    /// The start of each term since the log start, in ascending order.
    pub terms: Vec<TermStart>,
    pub checkpoint: Option<Checkpoint>,
    /// The ranges of lost entries. If there are any, appends are refused, and reads of their
    /// offsets fail with [`crate::ErrorKind::Corrupt`].
    pub corruption: Vec<CorruptRange>,
    /// This replica has lost an earlier log, and with it its votes. See
    /// [`crate::Log::set_lost_state`].
    pub has_lost_state: bool,
    /// The id of the replica that owns this log. It is 0 if version 0.1.0 created the log before
    /// any partition had moved.
    pub replica: u64,
    /// The index and data of the last membership entry that is known to be committed. None if the
    /// members have never changed.
    pub members: Option<(LogIndex, Bytes)>,
    /// The highest log start in the known settled entries, or 0.
    ///
    /// The process may have ended before it called [`crate::Log::advance_log_start`], and these
    /// entries are never applied again.
    pub settled_log_start: Offset,
    /// The highest offset below which a leader has permitted compaction in the known settled
    /// entries, or 0.
    pub settled_compaction_bound: Offset,
}

impl RestoredGroup {
    /// Returns the position of the last entry in the log.
    pub fn last(&self) -> LogPosition {
        self.entries.last().map_or(self.settled, LogPosition::after_entry)
    }
}

/// The size and offset range of one group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GroupStats {
    /// The size of the segments, plus the committed entries that are not settled yet.
    pub bytes: u64,
    /// The log start offset.
    pub start: Offset,
    /// The offset after the last entry.
    pub end: Offset,
    /// The number of segments.
    pub segments: u32,
}

/// The compaction statistics of one core. All fields but the last are counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompactionStats {
    /// The number of completed passes.
    pub passes: u64,
    /// The number of passes abandoned after an error, or because the group was trimmed or removed
    /// meanwhile.
    pub given_up: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// The number of records that compaction has removed.
    pub removed_records: u64,
    /// The longest time that compaction has occupied the core without yielding, in microseconds.
    pub held_us_max: u64,
}

/// The counters of one core's scrubber.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubStats {
    /// The number of complete passes over all data.
    pub passes: u64,
    pub read_bytes: u64,
    /// The number of segment chunks, maps and journals found corrupt. One that stays corrupt counts
    /// in each pass.
    pub corrupt: u64,
    /// The number of corrupt pieces that were repaired, whether the scrubber or a reader found
    /// them.
    pub repaired: u64,
}

/// The metrics of one core's log. Counters grow from the start of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CoreStats {
    /// The number of groups on this core.
    pub groups: u64,
    pub frames_written: u64,
    /// The data of all entries that have reached the journal, whole or as a reference.
    pub entry_bytes: u64,
    pub journal_bytes_written: u64,
    /// The bytes written to segments after they went through the journal.
    pub settled_bytes_written: u64,
    /// The bytes written directly to segments, bypassing the journal.
    pub bulk_bytes_written: u64,
    /// The number of bulk runs that included earlier journaled entries. The bytes of those entries
    /// count as settled.
    pub bulk_catch_ups: u64,
    /// The number of truncations that removed entries of a bulk run.
    pub bulk_truncations: u64,
    /// The bytes of entries that were written to the journal again.
    pub carried_bytes: u64,
    /// The memory of the entries that are not settled.
    pub unsettled_bytes: u64,
    /// The memory of the settled entries that are still cached.
    pub tail_cache_bytes: u64,
    pub block_cache_bytes: u64,
    /// The size to which the block cache may grow now.
    pub block_cache_bytes_max: u64,
    /// The reads of segment data that the block cache has served without the disk.
    pub block_cache_hits: u64,
    /// The other reads of segment data. Those that were read ahead count here too.
    pub block_cache_misses: u64,
    pub journal_files: u32,
    pub disk_reads: u64,
    pub compaction: CompactionStats,
    pub scrub: ScrubStats,
    /// What the node knows about the limit of its disk.
    pub disk_limit: crate::DiskLimit,
    /// A write or flush has failed, and the log accepts no more appends.
    pub fenced: bool,
    /// New records are refused for lack of space.
    pub disk_full: bool,
    /// The journal has no space even for the metadata.
    pub lacks_headroom: bool,
    /// The size of the file system, or 0 before the first measurement.
    pub disk_bytes: u64,
    pub disk_free_bytes: u64,
    pub disk_reserve_bytes: u64,
}

/// The offset range covered by a file of aborted transactions, as the group's owner lists it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SpillFile {
    /// The lowest offset that the file covers.
    pub first: Offset,
    /// The highest offset that the file covers, which is also its name.
    pub last: Offset,
}

impl SpillFile {
    /// Returns the offsets that the file covers, without those below `from`.
    pub(crate) fn offsets_from(self, from: Offset) -> Range<Offset> {
        self.first.max(from)..self.last.plus(1)
    }
}
