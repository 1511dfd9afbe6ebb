//! The per-partition items of requests to a shard.
//!
//! A listener's *part* identifies its partition by topic and index. The corresponding *item*
//! identifies it by its Raft group.

use bytes::BytesMut;
use corelog_base::{GroupId, LeaderEpoch, Monotonic, Offset, ProducerEpoch, ProducerId};
use corelog_record::BatchHeader;

use crate::api::{EndMarker, Isolation, MarkerEpochRule, OffsetQuery, TransactionVerification};

/// A vector that stores one item without allocating, for lists that rarely have more.
pub(crate) type SmallList<T> = smallvec::SmallVec<[T; 1]>;

/// The timestamps of a request that its listener has sampled for latency metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestTiming {
    /// The number of requests that this sample represents.
    pub weight: u64,
    /// When the request was read from its connection.
    pub received_at: Monotonic,
    /// When the request's handler started.
    pub handler_started_at: Monotonic,
}

/// One batch to append to a partition of the receiving shard.
pub(crate) struct ProduceItem {
    pub(crate) group: GroupId,
    /// Whether the coordinator has confirmed that the partition is in the batch's transaction.
    pub(crate) verified: TransactionVerification,
    pub(crate) header: BatchHeader,
    pub(crate) batch: BytesMut,
}

/// A transaction marker to write to a partition of the receiving shard.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct MarkerItem {
    pub(crate) group: GroupId,
    pub(crate) producer: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) marker: EndMarker,
    /// Whether the marker's producer epoch must be higher than that of the transaction.
    pub(crate) epoch_rule: MarkerEpochRule,
}

/// A query for the status of a producer's transaction in a partition of the receiving shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransactionStatusItem {
    pub(crate) group: GroupId,
    pub(crate) producer: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

/// A read from a partition of the receiving shard, starting at an offset.
#[derive(Clone, Copy)]
pub(crate) struct FetchItem {
    pub(crate) group: GroupId,
    pub(crate) offset: Offset,
    /// The leader epoch that the client expects. `None` skips the check.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) bytes_max: u64,
}

/// An offset lookup (ListOffsets) in a partition of the receiving shard.
#[derive(Clone, Copy)]
pub(crate) struct ListOffsetItem {
    pub(crate) group: GroupId,
    pub(crate) isolation: Isolation,
    /// The leader epoch that the client expects. `None` skips the check.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) query: OffsetQuery,
}

/// A lookup of a leader epoch's end offset in a partition of the receiving shard.
#[derive(Clone, Copy)]
pub(crate) struct EpochLookupItem {
    pub(crate) group: GroupId,
    /// The leader epoch that the client expects. `None` skips the check.
    pub(crate) current_epoch: Option<LeaderEpoch>,
    /// The epoch whose end offset is requested.
    pub(crate) requested_epoch: LeaderEpoch,
}

/// A request to advance the log start (DeleteRecords) of a partition of the receiving shard.
#[derive(Clone, Copy)]
pub(crate) struct TrimItem {
    pub(crate) group: GroupId,
    /// The first offset to keep. `None` means the high watermark.
    pub(crate) before: Option<Offset>,
}
