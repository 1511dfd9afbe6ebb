//! The group record: what makes a group exist, and what it must never forget.

use bytes::Bytes;
use corelog_base::{HardState, LogIndex, LogStart, Offset, PartitionIndex, Term, TopicId};

use crate::codec::{count_u32, get, get_i32, get_i64, get_u16, get_u32, get_u64, put};
use crate::{CorruptRange, Position};

const VERSION: u16 = 1;
/// With the replica's id and members behind the corrupt ranges.
const VERSION_WITH_MEMBERS: u16 = 2;
const FLAG_REMOVED: u16 = 1;
const FLAG_REPLACED: u16 = 2;
const FLAG_FORGETFUL: u16 = 4;
/// The last entry stands behind everything else.
const FLAG_LAST: u16 = 8;
const FIXED_BYTES: usize = 104;
const CORRUPT_RANGE_BYTES: usize = 32;
/// More ranges than this are joined: the group is fenced in any case.
pub(crate) const CORRUPT_RANGES_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct GroupRecord {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub hard_state: HardState,
    pub start: LogStart,
    pub settled: Position,
    pub corruption: Vec<CorruptRange>,
    /// The group was deleted: nothing of it counts any more.
    pub removed: bool,
    /// Only with `removed`: the group lives on, with the log that this record tells of. Its folder lies
    /// beside the old one, or has taken its place.
    pub replaced: bool,
    /// See [`crate::RestoredGroup::has_lost_state`].
    pub forgetful: bool,
    /// See [`crate::RestoredGroup::replica`].
    pub replica: u64,
    /// See [`crate::RestoredGroup::members`].
    pub members: Option<(LogIndex, Bytes)>,
    /// The last entry that is in frames up to this one, or in a segment: a start misses what is lost of them. The
    /// first releases don't say it.
    pub last: Option<Position>,
}

impl GroupRecord {
    /// Where the log starts. Records that were only in memory are gone, and the start may lie behind them. What is
    /// corrupt is kept as it was.
    pub(crate) fn possible_start(&self, last: Position, corruption: &[CorruptRange]) -> LogStart {
        if corruption.is_empty() {
            start_within(self.start, last)
        } else {
            self.start
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        assert!(self.corruption.len() <= CORRUPT_RANGES_MAX);
        let mut bytes = vec![0u8; FIXED_BYTES + self.corruption.len() * CORRUPT_RANGE_BYTES];
        // The first release reads a group whose members have never changed.
        let version = if self.replica == 0 && self.members.is_none() {
            VERSION
        } else {
            VERSION_WITH_MEMBERS
        };
        if version == VERSION_WITH_MEMBERS {
            bytes.extend_from_slice(&self.replica.to_le_bytes());
        }
        if let Some((index, members)) = &self.members {
            put(&mut bytes, 100, count_u32(members.len()).to_le_bytes());
            bytes.extend_from_slice(&index.0.to_le_bytes());
            bytes.extend_from_slice(members);
        }
        if let Some(last) = self.last {
            bytes.extend_from_slice(&last.index.0.to_le_bytes());
            bytes.extend_from_slice(&last.term.0.to_le_bytes());
            bytes.extend_from_slice(&last.next_offset.0.to_le_bytes());
        }
        put(&mut bytes, 0, version.to_le_bytes());
        let removed = u16::from(self.removed) * FLAG_REMOVED;
        let replaced = u16::from(self.replaced) * FLAG_REPLACED;
        let forgetful = u16::from(self.forgetful) * FLAG_FORGETFUL;
        let last = u16::from(self.last.is_some()) * FLAG_LAST;
        let flags = removed | replaced | forgetful | last;
        put(&mut bytes, 2, flags.to_le_bytes());
        put(&mut bytes, 4, self.partition.0.to_le_bytes());
        put(&mut bytes, 8, self.topic.0);
        put(&mut bytes, 24, self.hard_state.term.0.to_le_bytes());
        put(&mut bytes, 32, self.hard_state.vote.to_le_bytes());
        put(&mut bytes, 40, self.hard_state.commit.0.to_le_bytes());
        put(&mut bytes, 48, self.start.index.0.to_le_bytes());
        put(&mut bytes, 56, self.start.term_before.0.to_le_bytes());
        put(&mut bytes, 64, self.start.offset.0.to_le_bytes());
        put(&mut bytes, 72, self.settled.index.0.to_le_bytes());
        put(&mut bytes, 80, self.settled.term.0.to_le_bytes());
        put(&mut bytes, 88, self.settled.next_offset.0.to_le_bytes());
        put(
            &mut bytes,
            96,
            count_u32(self.corruption.len()).to_le_bytes(),
        );
        for (range, at) in self
            .corruption
            .iter()
            .zip((FIXED_BYTES..).step_by(CORRUPT_RANGE_BYTES))
        {
            put(&mut bytes, at, range.first.0.to_le_bytes());
            put(&mut bytes, at + 8, range.last.0.to_le_bytes());
            put(&mut bytes, at + 16, range.base_offset.0.to_le_bytes());
            put(&mut bytes, at + 24, range.next_offset.0.to_le_bytes());
        }
        bytes
    }

    /// None if the bytes are not a record of a version that is known.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let has_members = match get_u16(bytes, 0)? {
            VERSION => false,
            VERSION_WITH_MEMBERS => true,
            _ => return None,
        };
        let corrupt = get_u32(bytes, 96)? as usize;
        if corrupt > CORRUPT_RANGES_MAX {
            return None;
        }
        let corruption = (FIXED_BYTES..)
            .step_by(CORRUPT_RANGE_BYTES)
            .take(corrupt)
            .map(|at| {
                Some(CorruptRange {
                    first: LogIndex(get_u64(bytes, at)?),
                    last: LogIndex(get_u64(bytes, at + 8)?),
                    base_offset: Offset(get_i64(bytes, at + 16)?),
                    next_offset: Offset(get_i64(bytes, at + 24)?),
                })
            })
            .collect::<Option<Vec<_>>>()?;
        let at = FIXED_BYTES + corrupt * CORRUPT_RANGE_BYTES;
        let (replica, members, end) = match (has_members, get_u32(bytes, 100)? as usize) {
            (false, _) => (0, None, at),
            (true, 0) => (get_u64(bytes, at)?, None, at + 8),
            (true, length) => {
                let index = LogIndex(get_u64(bytes, at + 8)?);
                let end = (at + 16).checked_add(length)?;
                let members = Bytes::copy_from_slice(bytes.get(at + 16..end)?);
                (get_u64(bytes, at)?, Some((index, members)), end)
            }
        };
        let flags = get_u16(bytes, 2)?;
        let last = match flags & FLAG_LAST {
            0 => None,
            _ => Some(get_position(bytes, end)?),
        };
        Some(Self {
            topic: TopicId(get(bytes, 8)?),
            partition: PartitionIndex(get_i32(bytes, 4)?),
            hard_state: HardState {
                term: Term(get_u64(bytes, 24)?),
                vote: get_u64(bytes, 32)?,
                commit: LogIndex(get_u64(bytes, 40)?),
            },
            start: LogStart {
                index: LogIndex(get_u64(bytes, 48)?),
                term_before: Term(get_u64(bytes, 56)?),
                offset: Offset(get_i64(bytes, 64)?),
            },
            settled: get_position(bytes, 72)?,
            corruption,
            removed: flags & FLAG_REMOVED != 0,
            replaced: flags & FLAG_REPLACED != 0,
            forgetful: flags & FLAG_FORGETFUL != 0,
            replica,
            members,
            last,
        })
    }
}

fn get_position(bytes: &[u8], at: usize) -> Option<Position> {
    Some(Position {
        index: LogIndex(get_u64(bytes, at)?),
        term: Term(get_u64(bytes, at + 8)?),
        next_offset: Offset(get_i64(bytes, at + 16)?),
    })
}

/// The log start, as far as a log that ends with `last` can have it.
pub(crate) fn start_within(start: LogStart, last: Position) -> LogStart {
    let offset = start.offset.min(last.next_offset);
    if start.index <= last.index.next() {
        return LogStart { offset, ..start };
    }
    LogStart {
        index: last.index.next(),
        term_before: last.term,
        offset,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_and_every_cut_is_refused() {
        let record = GroupRecord {
            topic: TopicId([7; 16]),
            partition: PartitionIndex(3),
            hard_state: HardState {
                term: Term(4),
                vote: 9,
                commit: LogIndex(77),
            },
            start: LogStart {
                index: LogIndex(5),
                term_before: Term(1),
                offset: Offset(40),
            },
            settled: Position {
                index: LogIndex(60),
                term: Term(3),
                next_offset: Offset(900),
            },
            corruption: vec![CorruptRange {
                first: LogIndex(61),
                last: LogIndex(u64::MAX),
                base_offset: Offset(900),
                next_offset: Offset(i64::MAX),
            }],
            removed: true,
            replaced: true,
            forgetful: true,
            replica: 12,
            members: Some((LogIndex(50), Bytes::from_static(b"them"))),
            last: Some(Position {
                index: LogIndex(80),
                term: Term(4),
                next_offset: Offset(950),
            }),
        };
        let bytes = record.encode();
        for (replica, length) in [(0, 136), (7, 144)] {
            let alone = GroupRecord {
                replica,
                members: None,
                last: None,
                ..record.clone()
            };
            assert_eq!(alone.encode().len(), length);
            assert_eq!(GroupRecord::decode(&alone.encode()), Some(alone));
        }
        assert_eq!(GroupRecord::decode(&bytes), Some(record));
        for cut in 0..bytes.len() {
            assert_eq!(GroupRecord::decode(&bytes[..cut]), None, "cut at {cut}");
        }
    }
}
