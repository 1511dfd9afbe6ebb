//! The entries and the persistent state of a Raft group, shared by consensus, log and partition.

use bytes::Bytes;

use crate::{LogIndex, NodeId, Offset, Term};

/// The type of a log entry's payload. The numbers are stored on disk and sent between brokers, so
/// they must not change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum EntryKind {
    /// The empty entry with which a leader opens its term. Takes no offset.
    Opening = 0,
    /// One record batch v2, stamped with its base offset and leader epoch. Takes offsets.
    Batch = 1,
    /// A change of the group's Raft configuration, encoded by `consensus`. Takes no offset.
    Members = 2,
    /// Advances the log start. The payload is the new start offset as a little-endian i64. Takes no
    /// offset.
    ///
    /// The value 0 moves nothing. It records that all replicas have lost the end of the log before
    /// this entry.
    LogStart = 3,
    /// Records of the cluster's metadata, encoded by `cluster`. Takes one offset.
    Metadata = 4,
    /// A change of the partition's state with a tagged body, encoded by `partition`. Takes no
    /// offset.
    Control = 5,
}

impl EntryKind {
    /// Decodes a stored kind. Returns `None` for an unknown number.
    pub fn from_u8(byte: u8) -> Option<Self> {
        Some(match byte {
            0 => Self::Opening,
            1 => Self::Batch,
            2 => Self::Members,
            3 => Self::LogStart,
            4 => Self::Metadata,
            5 => Self::Control,
            _ => return None,
        })
    }
}

/// One entry of a Raft log. If it takes no offset, `base_offset` equals `next_offset`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEntry {
    pub index: LogIndex,
    pub term: Term,
    pub kind: EntryKind,
    /// The partition's log end offset before this entry.
    pub base_offset: Offset,
    /// The partition's log end offset after this entry.
    pub next_offset: Offset,
    /// The payload, in the format that `kind` selects.
    pub data: Bytes,
}

/// Raft's persistent state of a voter: term, vote and commit index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    pub term: Term,
    /// The id of the replica that received this voter's vote in `term`, or 0 if it has not voted.
    pub vote: u64,
    /// The highest index that is known to be committed.
    pub commit: LogIndex,
}

/// A member of a Raft group: a broker, and the id of its replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RaftMember {
    pub node: NodeId,
    /// The replica id, above 0. Each assignment gets a new one, which is never reused.
    pub id: u64,
}

/// The start of a group's log. Everything before it has been deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogStart {
    /// The first index that is kept.
    pub index: LogIndex,
    /// The term of the entry before `index`, or 0 if there was none.
    pub term_before: Term,
    /// The first offset that may be read.
    pub offset: Offset,
}

impl Default for LogStart {
    fn default() -> Self {
        Self { index: LogIndex(1), term_before: Term(0), offset: Offset(0) }
    }
}
