//! The messages by which the metadata core frees its node's disk of uploaded records.

use corelog_base::{GroupId, Offset};
use corelog_log::DatedSegment;

use crate::status::tier_owner::PrefixUse;

/// Partitions, each with the end of the local records that a low disk needs dropped.
pub(crate) type DropEnds = Vec<(GroupId, Offset)>;

/// A request to one core. The next round replaces a dropped one.
#[derive(Debug)]
pub(crate) enum LowDiskRequest {
    /// Passes on the use of the prefix, and lists up to about `bytes` of segments per replica.
    Report { prefix_use: PrefixUse, bytes: u64 },
    /// Names the records of this core's replicas that were chosen.
    Drop(DropEnds),
}

/// The need for space that one or all cores see, and the segments that could meet it.
#[derive(Default, Debug)]
pub(crate) struct SpaceReport {
    /// The bytes that the node's disk lacks.
    pub(crate) shortfall_bytes: u64,
    /// The bytes that running deletions will free.
    pub(crate) deleting_bytes: u64,
    pub(crate) segments: Vec<DroppableSegment>,
}

/// A segment of a partition whose settings let it go early.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DroppableSegment {
    pub(crate) group: GroupId,
    pub(crate) segment: DatedSegment,
    pub(crate) has_last_record: bool,
}
