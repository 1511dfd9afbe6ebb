//! The messages for group coordinators (KIP-848), in version 1. They are frozen, as [`super::v1`]
//! is.

use rkyv::{Archive, Deserialize, Serialize};

use super::frame::messages;
use super::header::FLAG_RESPONSE;

messages! {
    1;
    FindCoordinatorRequest: FindCoordinator 0;
    FindCoordinatorResponse: FindCoordinator FLAG_RESPONSE, |m| [m.error];
    GroupHeartbeatRequest: GroupHeartbeat 0;
    GroupHeartbeatResponse: GroupHeartbeat FLAG_RESPONSE, |m| [m.error];
    OffsetCommitRequest: OffsetCommit 0;
    OffsetCommitResponse: OffsetCommit FLAG_RESPONSE,
        |m| [m.error].into_iter().chain(m.parts.iter().copied());
    OffsetFetchRequest: OffsetFetch 0;
    OffsetFetchResponse: OffsetFetch FLAG_RESPONSE,
        |m| [m.error].into_iter().chain(m.parts.iter().map(|part| part.error));
}

/// The `kind` of a FindCoordinator request whose key is a group id.
pub const KEY_KIND_GROUP: u8 = 0;
/// The `kind` of a FindCoordinator request whose key is a transactional id.
pub const KEY_KIND_TRANSACTION: u8 = 1;

/// Finds the coordinator of a group or of a transactional id.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FindCoordinatorRequest {
    /// The type of the key: [`KEY_KIND_GROUP`] or [`KEY_KIND_TRANSACTION`].
    pub kind: u8,
    /// The group id or the transactional id.
    pub key: String,
}

/// The node and the core that host a coordinator.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FindCoordinatorResponse {
    pub error: i16,
    /// A description of the error. Empty if there is none.
    pub message: String,
    pub node: i32,
    pub core: u16,
}

/// The identity of the group member that sends a request.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct GroupMemberIdentity {
    pub group: String,
    /// The member id, which the member generates. Empty, with epoch -1, for a commit without
    /// membership.
    pub id: String,
    /// The member epoch. In a heartbeat, 0 joins and -1 leaves. A static member that will return
    /// leaves with -2.
    pub epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
}

/// Joins, stays in or leaves a group. It always carries the member's complete state, and its
/// response may arrive out of order.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct GroupHeartbeatRequest {
    pub member: GroupMemberIdentity,
    /// How long the member may take to release a partition.
    pub rebalance_timeout_ms: u32,
    /// The names of the subscribed topics.
    pub topics: Vec<String>,
    /// A regular expression that must match a topic's entire name. Empty if there is none.
    pub pattern: String,
    /// The server-side assignor. `None` lets the coordinator choose.
    pub assignor: Option<String>,
    /// The partitions that the member reads, or has not released yet.
    pub owned: Vec<PartitionsOfTopic>,
    /// Whether the coordinator may delay its response (a long poll).
    ///
    /// It does so while the epoch is unchanged and the assignment equals `owned`, for one heartbeat
    /// interval at most. A change is sent at once. The member's next heartbeat ends the wait, and
    /// then only the newer response counts.
    pub hold: bool,
}

/// A topic id, with some of the topic's partition indexes.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct PartitionsOfTopic {
    pub topic: [u8; 16],
    pub partitions: Vec<i32>,
}

/// A member's epoch, heartbeat timing and assignment.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct GroupHeartbeatResponse {
    pub error: i16,
    /// A description of the error. Empty if there is none.
    pub message: String,
    pub epoch: i32,
    /// The time from sending one heartbeat until the next is due.
    pub interval_ms: u32,
    /// The time after the arrival of its last heartbeat at which the member is removed.
    pub session_timeout_ms: u32,
    /// The member's complete assignment.
    pub assigned: Vec<AssignedTopic>,
}

/// The partitions of one topic that are assigned to a member.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct AssignedTopic {
    pub topic: [u8; 16],
    /// The topic's name. Empty if the node has no topic with this id, or the client may not
    /// describe it.
    pub name: String,
    pub partitions: Vec<i32>,
}

/// Stores a group's offsets.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct OffsetCommitRequest {
    pub member: GroupMemberIdentity,
    pub parts: Vec<CommitPart>,
}

/// The offset to commit for one partition.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct CommitPart {
    pub topic: [u8; 16],
    pub partition: i32,
    /// The offset of the next record to read.
    pub offset: i64,
}

/// The result of an offset commit, as a whole and per partition.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct OffsetCommitResponse {
    /// An error of the group, the member or the coordinator. If it is set, `parts` is empty.
    pub error: i16,
    /// The error code of each partition, in request order.
    pub parts: Vec<i16>,
}

/// Reads a group's stable offsets. A partition with an offset in an open transaction gets
/// `UNSTABLE_OFFSET_COMMIT`.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct OffsetFetchRequest {
    pub group: String,
    pub topics: Vec<PartitionsOfTopic>,
}

/// A group's committed offsets for the requested partitions.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct OffsetFetchResponse {
    /// An error of the group or the coordinator. If it is set, `parts` is empty.
    pub error: i16,
    /// The result for each partition, in request order.
    pub parts: Vec<CommittedPart>,
}

/// The committed offset of one partition, or its error.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct CommittedPart {
    pub error: i16,
    /// The committed offset, or -1 if the group has none.
    pub offset: i64,
}
