//! Requests for parts of a replica's files, and their responses.
//!
//! Another broker uses them to fetch the segments that compaction has left below the log's start
//! index, and to replace its own corrupt records.

use bytes::Bytes;
use corelog_base::Offset;
use corelog_log::SegmentFile;

/// A request for a part of a replica's files, to rebuild or repair another replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SegmentRequest {
    /// Lists the segments and the spill files of aborted transactions.
    List,
    /// Reads a segment's map, which describes the segment's content.
    Map(SegmentFile),
    /// Reads a segment's bytes, starting at this position.
    Bytes(SegmentFile, u64),
    /// Reads the spill file of aborted transactions that is named by this offset.
    SpillFile(Offset),
    /// Reads raw bytes of batches to repair a corrupt range. See
    /// [`corelog_log::Log::read_for_repair`].
    Records { from: Offset, skip: u64, bytes: u32 },
}

/// The file listing or data that a replica returns for a [`SegmentRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum SegmentResponse {
    List {
        /// The replica's segments, in offset order.
        segments: Vec<SegmentFile>,
        /// The offsets that name the spill files of aborted transactions.
        spill_files: Vec<Offset>,
    },
    /// The requested bytes. They are empty past the end of a segment, or if the spill file no
    /// longer exists.
    Data(Bytes),
}
