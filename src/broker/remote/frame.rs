//! The messages between brokers in decoded form. `calls.rs` assigns each one its encoding.

use std::convert::Infallible;

use bytes::{Bytes, BytesMut};
use corelog_base::{CoreId, GroupId, LogIndex, NodeId, Offset};
use corelog_consensus::PeerMessage;
use corelog_coordinator::{shares, transactions};
use corelog_record::BatchHeader;

use super::{SegmentRequest, SegmentResponse};
use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::items::MarkerItem;
use crate::api::{
    ClockReport, InspectionResult, LookupService, OffsetQuery, ProducedBatch, QuorumStatus,
    RemainingReplica, ReplicaInspection,
};
use crate::status::cluster::IsrUpdates;
use crate::status::leaders::LeaderAnnouncement;
use crate::status::report::{DiskReport, HealthReport};
use crate::status::witness::WitnessReport;
use crate::{Outcomes, Result};

/// One message between two brokers: a request, a response, or a notification that gets no response.
#[derive(PartialEq, Debug)]
pub(crate) enum Frame {
    /// A Raft message for one group.
    Raft(PeerMessage),
    /// Raft messages without entries, such as the heartbeats of many groups, in their order.
    RaftBundle(Vec<PeerMessage>),
    Request {
        /// The sender's core that waits for the response.
        reply_core: CoreId,
        /// The request's id among the pending requests of `reply_core`.
        slot: u64,
        request: PeerRequest,
    },
    Response {
        /// The slot of the request that this frame responds to.
        slot: u64,
        response: PeerResponse,
    },
    /// The Raft groups that the sender leads, or no longer leads.
    Leaders(Vec<LeaderAnnouncement>),
    /// The out-of-sync replicas of Raft groups that the sender leads.
    Isr(IsrUpdates),
    /// The sender's free disk space and replica sizes, for the controller.
    Disk(DiskReport),
    /// The ends of the records that the sender's low disk needs dropped, for their leaders.
    EarlyDrop(Vec<(GroupId, Offset)>),
    /// A node that an operator wants to lead the partitions whose preferred replica it has.
    ElectPreferred(NodeId),
}

/// A request from one broker to another.
#[derive(PartialEq, Debug)]
pub(crate) enum PeerRequest {
    /// Requests a change of the metadata from the controller.
    Admin(AdminRequest),
    /// Requests the state of the controller quorum.
    Quorum,
    /// Writes transaction markers to partitions that the receiver leads.
    Markers(Vec<MarkerItem>),
    /// Adds partitions to a transaction, or verifies that they are in it. The id is that of the
    /// Raft group that hosts the coordinator.
    Transaction(GroupId, transactions::TxnRequest),
    /// Reads or changes a share group's state in a partition that the sender leads. The id is that
    /// of the Raft group that hosts the coordinator.
    Share(GroupId, shares::ShareStateRequest),
    /// Requests the end offset of a partition that the receiver leads.
    EndOffset(GroupId),
    /// Requests a description of the receiver's replica of an offline partition.
    RemainingReplica(GroupId),
    /// Checks what the receiver's replica holds, before records are given up.
    Inspect(GroupId, ReplicaInspection),
    /// Reads from or appends to a partition that the receiver leads.
    Forwarded(ForwardedRequest),
    /// Requests a part of a partition's files, to rebuild or repair a replica.
    Segment(GroupId, SegmentRequest),
    /// Requests a health report that covers all cores of the receiver.
    Health,
    /// Requests the receiver's view of these nodes, which the sender can't reach.
    Witness(Vec<NodeId>),
    /// Tests whether the receiver can read the object with this key from the bucket.
    ProbeObject(String),
    /// Requests the metrics that the receiver has published for the status page.
    Status,
    /// Runs the handler of a service beside the broker. The query is opaque to the broker.
    Lookup(LookupService, Bytes),
}

/// An operation that a node forwards to a partition's leader, for dead letters, the status page
/// or the schema registry.
#[derive(PartialEq, Debug)]
pub(crate) enum ForwardedRequest {
    /// Reads batches, starting at an offset.
    Read(GroupId, Offset),
    /// Appends one batch, like a producer with `acks=all`.
    Append(GroupId, BatchHeader, BytesMut),
    /// Looks up an offset, like Kafka's ListOffsets.
    Offset(GroupId, OffsetQuery),
    /// Appends one batch, if the log is as its writer has read it.
    AppendIfUnchanged(ConditionalAppend),
}

/// A batch without a producer, with the conditions on which it is appended.
#[derive(PartialEq, Debug)]
pub(crate) struct ConditionalAppend {
    pub(crate) group: GroupId,
    /// The generation that the topic's log must have in the leader's metadata.
    pub(crate) generation: u32,
    /// The header of `batch`. The log must end at its base offset.
    pub(crate) header: BatchHeader,
    pub(crate) batch: BytesMut,
}

/// A broker's response to a [`PeerRequest`].
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum PeerResponse {
    /// The controller's result of a change of the metadata.
    Admin {
        /// The last metadata entry that the sender has applied. The requester waits until it has
        /// applied this entry too.
        applied: LogIndex,
        reply: Result<AdminReply>,
    },
    /// The state of the controller quorum, and the sender's clocks.
    Quorum(Result<QuorumStatus>, Option<ClockReport>),
    /// The result of each transaction marker, or of a forwarded append.
    Produced(Outcomes<ProducedBatch>),
    /// A transaction coordinator's result, or a share coordinator's error.
    Transaction(corelog_coordinator::Result<transactions::TxnReply>),
    /// A share coordinator's successful result.
    Share(shares::ShareStateReply),
    /// A partition's end offset, or the result of a forwarded offset lookup.
    Offset(Result<Offset>),
    /// The sender's replica of an offline partition. `None` if it has no usable replica, and an
    /// error if it can't determine that yet.
    RemainingReplica(Result<Option<RemainingReplica>>),
    /// The result of inspecting a replica, or `None` if it is not available yet.
    Inspected(Option<InspectionResult>),
    /// The result of a forwarded read: complete batches, back to back.
    Records(Result<Bytes>),
    /// The requested part of a partition's files.
    Segment(Result<SegmentResponse>),
    /// The merged health reports of the sender's cores.
    Health(Box<HealthReport>),
    /// The sender's view of the nodes that the requester can't reach.
    Witness(WitnessReport),
    ObjectProbed {
        is_readable: bool,
    },
    /// Metrics for the status page, or a lookup's result. The bytes are opaque to the broker.
    Status(Bytes),
}

/// The error for a frame that is malformed, or has an unknown version or kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FrameError;

/// Lets a wire type whose conversion can't fail implement `From` instead of `TryFrom`.
impl From<Infallible> for FrameError {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}

#[cfg(test)]
#[path = "frame_test.rs"]
mod tests;
