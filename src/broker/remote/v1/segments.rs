//! Files of a partition, for a copy that begins anew.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, LogIndex, Offset, Term, TimestampMs};
use corelog_log::{Position, SegmentFile};

use crate::remote::{HistoryPart, HistoryPiece};

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct HistoryPartV1 {
    group: u64,
    part: PartV1,
}

/// No segment has so many generations. In `Bytes`, it asks for records instead: `bytes` of them, from `base_offset`
/// on, without as many bytes as the position says. A broker that does not know of it finds no such segment, and
/// says so.
const RECORDS: u32 = u32::MAX;

#[derive(Archive, Serialize, Deserialize)]
enum PartV1 {
    List,
    Map(SegmentV1),
    Bytes(SegmentV1, u64),
    Aside(i64),
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum HistoryPieceV1 {
    List(Vec<SegmentV1>, Vec<i64>),
    Data(Vec<u8>),
}

/// `index`, `term` and `next_offset` are of its last entry.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct SegmentV1 {
    base_offset: i64,
    index: u64,
    term: u64,
    next_offset: i64,
    bytes: u64,
    generation: u32,
    begun: i64,
}

impl From<&SegmentFile> for SegmentV1 {
    fn from(file: &SegmentFile) -> Self {
        Self {
            base_offset: file.base_offset.0,
            index: file.last.index.0,
            term: file.last.term.0,
            next_offset: file.last.next_offset.0,
            bytes: file.bytes,
            generation: file.generation,
            begun: file.begun.0,
        }
    }
}

impl From<SegmentV1> for SegmentFile {
    fn from(file: SegmentV1) -> Self {
        Self {
            base_offset: Offset(file.base_offset),
            last: Position {
                index: LogIndex(file.index),
                term: Term(file.term),
                next_offset: Offset(file.next_offset),
            },
            bytes: file.bytes,
            generation: file.generation,
            begun: TimestampMs(file.begun),
        }
    }
}

impl HistoryPartV1 {
    pub(super) fn new(group: GroupId, part: &HistoryPart) -> Self {
        let part = match part {
            HistoryPart::List => PartV1::List,
            HistoryPart::Map(file) => PartV1::Map(file.into()),
            HistoryPart::Bytes(file, position) => PartV1::Bytes(file.into(), *position),
            HistoryPart::Aside(name) => PartV1::Aside(name.0),
            HistoryPart::Records { from, skip, bytes } => {
                let asked = SegmentV1 {
                    base_offset: from.0,
                    index: 0,
                    term: 0,
                    next_offset: from.0,
                    bytes: u64::from(*bytes),
                    generation: RECORDS,
                    begun: 0,
                };
                PartV1::Bytes(asked, *skip)
            }
        };
        let group = group.0;
        Self { group, part }
    }

    pub(super) fn into_part(self) -> (GroupId, HistoryPart) {
        let part = match self.part {
            PartV1::List => HistoryPart::List,
            PartV1::Map(file) => HistoryPart::Map(file.into()),
            PartV1::Bytes(asked, skip) if asked.generation == RECORDS => HistoryPart::Records {
                from: Offset(asked.base_offset),
                skip,
                bytes: u32::try_from(asked.bytes).unwrap_or(u32::MAX),
            },
            PartV1::Bytes(file, position) => HistoryPart::Bytes(file.into(), position),
            PartV1::Aside(name) => HistoryPart::Aside(Offset(name)),
        };
        (GroupId(self.group), part)
    }
}

impl From<&HistoryPiece> for HistoryPieceV1 {
    fn from(piece: &HistoryPiece) -> Self {
        match piece {
            HistoryPiece::List { segments, aside } => Self::List(
                segments.iter().map(SegmentV1::from).collect(),
                aside.iter().map(|name| name.0).collect(),
            ),
            HistoryPiece::Data(data) => Self::Data(data.to_vec()),
        }
    }
}

impl From<HistoryPieceV1> for HistoryPiece {
    fn from(piece: HistoryPieceV1) -> Self {
        match piece {
            HistoryPieceV1::List(segments, aside) => Self::List {
                segments: segments.into_iter().map(SegmentFile::from).collect(),
                aside: aside.into_iter().map(Offset).collect(),
            },
            HistoryPieceV1::Data(data) => Self::Data(data.into()),
        }
    }
}
