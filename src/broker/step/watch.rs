//! The messages about watches. A *watch* is a consumer's request to be notified when a partition
//! changes after the consumer has read it to its end.

use corelog_base::CoreId;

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
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WatchNotice {
    pub(crate) id: WatchId,
    pub(crate) generation: u64,
    /// The number of bytes that have become readable since the previous notice, as far as known.
    pub(crate) bytes: u64,
    /// Whether the watch has ended, so that only a read can find the partition's state.
    pub(crate) has_ended: bool,
}

/// A change to watches that are armed. It has no effect on a watch that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WatchChange {
    /// Replaces the limits, because the waiting fetch lacks fewer bytes now.
    Narrow(WatchLimits),
    /// Removes the watch without a notice.
    Cancel,
}
