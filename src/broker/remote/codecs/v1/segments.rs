//! The encodings of the requests for a replica's files, and of their responses.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, LogIndex, Offset, Term, TimestampMs};
use corelog_log::{Position, SegmentFile};

use crate::remote::{SegmentPart, SegmentPiece};

/// The wire form of a request for a part of the files of a group's replica.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct SegmentPartV1/*>SegmentRequestV1*/ {
    group: u64,
    part: PartV1,
}

/// A generation that no segment reaches, which turns a `Bytes` request into a request for batches.
///
/// The request then reads `bytes` bytes from the batch at `base_offset` on, and the position is the
/// number of bytes to skip. An older broker responds that there is no such segment.
const RECORDS/*>RECORDS_REQUEST_GENERATION*/: u32 = u32::MAX;

/// The wire form of a [`SegmentPart`], which selects the data to read from a replica's files.
#[derive(Archive, Serialize, Deserialize)]
enum PartV1/*>SegmentSelectorV1*/ {
    /// Lists the segments and the spill files of aborted transactions.
    List,
    /// Reads a segment's map.
    Map(SegmentV1),
    /// Reads a segment from a byte position. See [`RECORDS`] for a second meaning.
    Bytes(SegmentV1, u64),
    /// Reads the spill file of aborted transactions that is named by this offset.
    Aside/*>SpillFile*/(i64),
}

/// The wire form of a [`SegmentPiece`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum SegmentPieceV1/*>SegmentResponseV1*/ {
    /// The replica's segments, and the offsets that name its spill files.
    List(Vec<SegmentV1>, Vec<i64>),
    Data(Vec<u8>),
}

/// The wire form of a [`SegmentFile`], which describes one segment.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct SegmentV1/*>SegmentFileV1*/ {
    base_offset: i64,
    index/*>last_index*/: u64,
    term/*>last_term*/: u64,
    /// The offset after the segment's last entry.
    next_offset: i64,
    bytes: u64,
    generation: u32,
    begun/*>created_at_ms*/: i64,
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
                let pseudo_segment = SegmentV1 {
                    base_offset: from.0,
                    index: 0,
                    term: 0,
                    next_offset: from.0,
                    bytes: u64::from(*bytes),
                    generation: RECORDS,
                    begun: 0,
                };
                PartV1::Bytes(pseudo_segment, *skip)
            }
        };
        let group = group.0;
        Self { group, part }
    }

    /// Decodes the group and the request for its files.
    pub(super) fn into_part/*>into_request*/(self) -> (GroupId, SegmentPart) {
        let part = match self.part {
            PartV1::List => SegmentPart::List,
            PartV1::Map(file) => SegmentPart::Map(file.into()),
            PartV1::Bytes(pseudo_segment, skip) if pseudo_segment.generation == RECORDS => SegmentPart::Records {
                from: Offset(pseudo_segment.base_offset),
                skip,
                bytes: u32::try_from(pseudo_segment.bytes).unwrap_or(u32::MAX),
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
