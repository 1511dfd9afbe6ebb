//! Files of a partition, for a replica that is rebuilt.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, LogIndex, Offset, Term, TimestampMs};
use corelog_log::{Position, SegmentFile};

use crate::remote::{SegmentPart, SegmentPiece};

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct SegmentPartV1 {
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
pub(in crate::remote) enum SegmentPieceV1 {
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

impl SegmentPartV1 {
    pub(super) fn new(group: GroupId, part: &SegmentPart) -> Self {
        let part = match part {
            SegmentPart::List => PartV1::List,
            SegmentPart::Map(file) => PartV1::Map(file.into()),
            SegmentPart::Bytes(file, position) => PartV1::Bytes(file.into(), *position),
            SegmentPart::Aside(name) => PartV1::Aside(name.0),
            SegmentPart::Records { from, skip, bytes } => {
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

    pub(super) fn into_part(self) -> (GroupId, SegmentPart) {
        let part = match self.part {
            PartV1::List => SegmentPart::List,
            PartV1::Map(file) => SegmentPart::Map(file.into()),
            PartV1::Bytes(asked, skip) if asked.generation == RECORDS => SegmentPart::Records {
                from: Offset(asked.base_offset),
                skip,
                bytes: u32::try_from(asked.bytes).unwrap_or(u32::MAX),
            },
            PartV1::Bytes(file, position) => SegmentPart::Bytes(file.into(), position),
            PartV1::Aside(name) => SegmentPart::Aside(Offset(name)),
        };
        (GroupId(self.group), part)
    }
}

impl From<&SegmentPiece> for SegmentPieceV1 {
    fn from(piece: &SegmentPiece) -> Self {
        match piece {
            SegmentPiece::List { segments, aside } => Self::List(
                segments.iter().map(SegmentV1::from).collect(),
                aside.iter().map(|name| name.0).collect(),
            ),
            SegmentPiece::Data(data) => Self::Data(data.to_vec()),
        }
    }
}

impl From<SegmentPieceV1> for SegmentPiece {
    fn from(piece: SegmentPieceV1) -> Self {
        match piece {
            SegmentPieceV1::List(segments, aside) => Self::List {
                segments: segments.into_iter().map(SegmentFile::from).collect(),
                aside: aside.into_iter().map(Offset).collect(),
            },
            SegmentPieceV1::Data(data) => Self::Data(data.into()),
        }
    }
}
