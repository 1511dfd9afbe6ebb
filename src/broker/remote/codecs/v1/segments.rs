//! The encodings of the requests for a replica's files, and of their responses.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, LogIndex, Offset, Term, TimestampMs};
use corelog_log::{LogPosition, SegmentFile};

use crate::remote::{SegmentRequest, SegmentResponse};

/// The wire form of a request for a part of the files of a group's replica.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct SegmentRequestV1 {
    group: u64,
    part: SegmentSelectorV1,
}

/// A generation that no segment reaches, which turns a `Bytes` request into a request for batches.
///
/// The request then reads `bytes` bytes from the batch at `base_offset` on, and the position is the
/// number of bytes to skip.
const RECORDS_REQUEST_GENERATION: u32 = u32::MAX;

/// The wire form of a [`SegmentRequest`], which selects the data to read from a replica's files.
#[derive(Archive, Serialize, Deserialize)]
enum SegmentSelectorV1 {
    /// Lists the segments and the spill files of aborted transactions.
    List,
    /// Reads a segment's map.
    Map(SegmentFileV1),
    /// Reads a segment from a byte position. See [`RECORDS_REQUEST_GENERATION`] for a second
    /// meaning.
    Bytes(SegmentFileV1, u64),
    /// Reads the spill file of aborted transactions that is named by this offset.
    SpillFile(i64),
}

/// The wire form of a [`SegmentResponse`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum SegmentResponseV1 {
    /// The replica's segments, and the offsets that name its spill files.
    List(Vec<SegmentFileV1>, Vec<i64>),
    Data(Vec<u8>),
}

/// The wire form of a [`SegmentFile`], which describes one segment.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct SegmentFileV1 {
    base_offset: i64,
    last_index: u64,
    last_term: u64,
    /// The offset after the segment's last entry.
    next_offset: i64,
    bytes: u64,
    generation: u32,
    created_at_ms: i64,
}

impl From<&SegmentFile> for SegmentFileV1 {
    fn from(file: &SegmentFile) -> Self {
        Self {
            base_offset: file.base_offset.0,
            last_index: file.last.index.0,
            last_term: file.last.term.0,
            next_offset: file.last.next_offset.0,
            bytes: file.bytes,
            generation: file.generation,
            created_at_ms: file.created_at.0,
        }
    }
}

impl From<SegmentFileV1> for SegmentFile {
    fn from(file: SegmentFileV1) -> Self {
        Self {
            base_offset: Offset(file.base_offset),
            last: LogPosition {
                index: LogIndex(file.last_index),
                term: Term(file.last_term),
                next_offset: Offset(file.next_offset),
            },
            bytes: file.bytes,
            generation: file.generation,
            created_at: TimestampMs(file.created_at_ms),
        }
    }
}

impl SegmentRequestV1 {
    pub(super) fn new(group: GroupId, part: &SegmentRequest) -> Self {
        let part = match part {
            SegmentRequest::List => SegmentSelectorV1::List,
            SegmentRequest::Map(file) => SegmentSelectorV1::Map(file.into()),
            SegmentRequest::Bytes(file, position) => {
                SegmentSelectorV1::Bytes(file.into(), *position)
            }
            SegmentRequest::SpillFile(name) => SegmentSelectorV1::SpillFile(name.0),
            SegmentRequest::Records { from, skip, bytes } => {
                let pseudo_segment = SegmentFileV1 {
                    base_offset: from.0,
                    last_index: 0,
                    last_term: 0,
                    next_offset: from.0,
                    bytes: u64::from(*bytes),
                    generation: RECORDS_REQUEST_GENERATION,
                    created_at_ms: 0,
                };
                SegmentSelectorV1::Bytes(pseudo_segment, *skip)
            }
        };

        Self { group: group.0, part }
    }

    /// Decodes the group and the request for its files.
    pub(super) fn into_request(self) -> (GroupId, SegmentRequest) {
        let part = match self.part {
            SegmentSelectorV1::List => SegmentRequest::List,
            SegmentSelectorV1::Map(file) => SegmentRequest::Map(file.into()),
            SegmentSelectorV1::Bytes(pseudo_segment, skip)
                if pseudo_segment.generation == RECORDS_REQUEST_GENERATION =>
            {
                SegmentRequest::Records {
                    from: Offset(pseudo_segment.base_offset),
                    skip,
                    bytes: u32::try_from(pseudo_segment.bytes).unwrap_or(u32::MAX),
                }
            }
            SegmentSelectorV1::Bytes(file, position) => {
                SegmentRequest::Bytes(file.into(), position)
            }
            SegmentSelectorV1::SpillFile(name) => SegmentRequest::SpillFile(Offset(name)),
        };

        (GroupId(self.group), part)
    }
}

impl From<&SegmentResponse> for SegmentResponseV1 {
    fn from(response: &SegmentResponse) -> Self {
        match response {
            SegmentResponse::List { segments, spill_files } => Self::List(
                segments.iter().map(SegmentFileV1::from).collect(),
                spill_files.iter().map(|name| name.0).collect(),
            ),
            SegmentResponse::Data(data) => Self::Data(data.to_vec()),
        }
    }
}

impl From<SegmentResponseV1> for SegmentResponse {
    fn from(response: SegmentResponseV1) -> Self {
        match response {
            SegmentResponseV1::List(segments, spill_files) => Self::List {
                segments: segments.into_iter().map(SegmentFile::from).collect(),
                spill_files: spill_files.into_iter().map(Offset).collect(),
            },
            SegmentResponseV1::Data(data) => Self::Data(data.into()),
        }
    }
}
