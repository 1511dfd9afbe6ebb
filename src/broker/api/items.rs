//! What is asked of one partition's replica, as requests carry it.

use bytes::BytesMut;
use corelog_base::{GroupId, LeaderEpoch, Monotonic, Offset, ProducerEpoch, ProducerId};
use corelog_record::BatchHeader;

use crate::api::{EndMarker, Isolation, MarkerEpoch, OffsetQuery, Verified};

/// A list that mostly has one item, which then needs no allocation.
pub(crate) type Few<T> = smallvec::SmallVec<[T; 1]>;

/// A produce request that its listener has chosen to time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Timed {
    /// For how many it stands.
    pub weight: u64,
    pub read: Monotonic,
    /// Its handler began.
    pub began: Monotonic,
}

pub(crate) struct ProduceItem {
    pub(crate) group: GroupId,
    pub(crate) verified: Verified,
    pub(crate) header: BatchHeader,
    pub(crate) batch: BytesMut,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct MarkerItem {
    pub(crate) group: GroupId,
    pub(crate) producer: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) marker: EndMarker,
    pub(crate) rule: MarkerEpoch,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct StandingItem {
    pub(crate) group: GroupId,
    pub(crate) producer: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

#[derive(Clone, Copy)]
pub(crate) struct FetchItem {
    pub(crate) group: GroupId,
    pub(crate) offset: Offset,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) bytes_max: u64,
}

#[derive(Clone, Copy)]
pub(crate) struct OffsetItem {
    pub(crate) group: GroupId,
    pub(crate) isolation: Isolation,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) query: OffsetQuery,
}

#[derive(Clone, Copy)]
pub(crate) struct EpochItem {
    pub(crate) group: GroupId,
    pub(crate) current: Option<LeaderEpoch>,
    pub(crate) asked: LeaderEpoch,
}

#[derive(Clone, Copy)]
pub(crate) struct TrimItem {
    pub(crate) group: GroupId,
    pub(crate) before: Option<Offset>,
}
