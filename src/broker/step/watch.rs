//! The messages about watches. A *watch* is a consumer's request to be notified when a partition
//! changes after the consumer has read it to its end.
//!
//! A notice may *carry* the new records, which saves a waiting fetch the two messages of its read.
//! The partition's core then arms the watch again, as that read would. If no fetch waits, the
//! consumer's core drops the records, and the next fetch reads as usual.

use std::sync::Arc;

use corelog_base::{CoreId, GroupId, LeaderEpoch, Offset};

use crate::api::{FetchSource, FetchedPartition, Isolation};

/// Identifies a watch within a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct WatchId {
    /// The core of the consumer's connection.
    pub(crate) core: CoreId,
    /// The id of the consumer's fetcher on that core.
    pub(crate) fetcher: u64,
    /// The index of the partition's cursor in that fetcher.
    pub(crate) cursor: usize,
}

/// A request to arm a watch in the step that reads the partition. It replaces an earlier watch with
/// the same id.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchRequest {
    pub(crate) id: WatchId,
    /// The number by which the fetcher distinguishes this watch's notices from those of an earlier
    /// watch with the same id.
    pub(crate) generation: u64,
    pub(crate) limits: WatchLimits,
    /// How many notices in a row may carry records. The partition's core doesn't learn whether they
    /// are used, so this bounds the work and the memory for a consumer that has stopped.
    pub(crate) carrying_notices_max: u8,
}

/// Where a consumer that has read a partition to its end would continue.
#[derive(Clone, Copy)]
pub(crate) struct NextRead {
    pub(crate) offset: Offset,
    /// The leader epoch that the consumer expects, if any.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) source: FetchSource,
    /// The [`WatchRequest::carrying_notices_max`] of the watch that this read would arm.
    pub(crate) carrying_notices_max: u8,
}

/// A notice that has ended its watch and may carry records, with all that their read needs.
pub(crate) struct NoticeToFill {
    pub(crate) notice: WatchNotice,
    pub(crate) group: GroupId,
    pub(crate) isolation: Isolation,
    /// The limits with which the watch was armed.
    pub(crate) limits: WatchLimits,
    pub(crate) read: NextRead,
}

/// The result of a [`NextRead`] that has reached the end of its partition.
#[derive(Debug)]
pub(crate) struct CarriedRecords {
    /// The offset from which the records were read.
    pub(crate) offset: Offset,
    pub(crate) fetched: FetchedPartition,
    /// A reference that counts these records as in transit from their partition's core.
    pub(crate) _in_transit: Arc<()>,
}

/// How often a watch reports new bytes, and when it ends. The first change is always reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WatchLimits {
    /// The number of unreported bytes at which the watch sends another notice. At least 1.
    pub(crate) threshold_bytes: u64,
    /// The number of reported bytes at which the watch ends. At least 1.
    pub(crate) total_bytes: u64,
}

/// The report that a watched partition has changed.
#[derive(Debug)]
pub(crate) struct WatchNotice {
    pub(crate) id: WatchId,
    pub(crate) generation: u64,
    /// The number of bytes that have become readable since the previous notice, as far as known.
    pub(crate) bytes: u64,
    /// Whether the watch has ended, so that only a read can find the partition's state.
    pub(crate) has_ended: bool,
    /// The new records. The watch is armed again behind them, with the same generation.
    pub(crate) carried: Option<CarriedRecords>,
}

/// A change to watches that are armed. It has no effect on a watch that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WatchChange {
    /// Replaces the limits, because the waiting fetch lacks fewer bytes now.
    Narrow(WatchLimits),
    /// Removes the watch without a notice.
    Cancel,
}
