//! Parts of a partition's files, as another broker fetches them: what compaction has left below its log's start
//! index, and records that are corrupt there.

use bytes::Bytes;
use corelog_base::Offset;
use corelog_log::SegmentFile;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SegmentPart {
    /// What there is.
    List,
    /// What the other log needs to know of a segment.
    Map(SegmentFile),
    /// Bytes of a segment from this position on.
    Bytes(SegmentFile, u64),
    /// What was put aside under this name.
    Aside(Offset),
    /// Bytes of batches, to fill a hole: see [`corelog_log::Log::read_for_repair`].
    Records { from: Offset, skip: u64, bytes: u32 },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum SegmentPiece {
    List {
        /// Ascending.
        segments: Vec<SegmentFile>,
        aside: Vec<Offset>,
    },
    /// Empty behind the end of a segment, and for what is not aside any more.
    Data(Bytes),
}
