//! Version 1 of the messages for coordinators of groups (KIP-848). Frozen, as [`super::v1`] is.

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

/// The key is a group's id.
pub const GROUP: u8 = 0;
/// The key is a transactional id.
pub const TRANSACTION: u8 = 1;

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FindCoordinatorRequest {
    /// [`GROUP`] or [`TRANSACTION`].
    pub kind: u8,
    pub key: String,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FindCoordinatorResponse {
    pub error: i16,
    /// In words; empty without an error.
    pub message: String,
    pub node: i32,
    pub core: u16,
}

/// The sender of a request, as its group knows it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Member {
    pub group: String,
    /// The member makes its own. Empty, with epoch -1, for a commit without membership.
    pub id: String,
    /// In a heartbeat, 0 joins and -1 leaves. A static member that will return leaves with -2.
    pub epoch: i32,
    /// Of a static member.
    pub instance: Option<String>,
}

/// Joins, stays or leaves. It always says the member's whole state, and has no place in the order of responses.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct GroupHeartbeatRequest {
    pub member: Member,
    /// How long the member may take to release a partition.
    pub rebalance_timeout_ms: u32,
    pub topics: Vec<String>,
    /// A regular expression for whole names. Empty for none.
    pub pattern: String,
    pub assignor: Option<String>,
    /// The partitions that the member reads, or has not released yet.
    pub owned: Vec<Partitions>,
    /// While the epoch stays and the assignment equals `owned`, the coordinator holds the answer, for one heartbeat
    /// interval at most. It sends a change at once. The member's next heartbeat ends the wait, and then only that one's
    /// answer counts.
    pub hold: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Partitions {
    pub topic: [u8; 16],
    pub partitions: Vec<i32>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct GroupHeartbeatResponse {
    pub error: i16,
    /// In words; empty without an error.
    pub message: String,
    pub epoch: i32,
    /// The next heartbeat is due this long after the last one was sent.
    pub interval_ms: u32,
    /// The member is removed this long after its last heartbeat has arrived.
    pub session_timeout_ms: u32,
    /// The whole assignment.
    pub assigned: Vec<Assigned>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Assigned {
    pub topic: [u8; 16],
    /// Empty if the node knows no topic with this id, or the client may not describe it.
    pub name: String,
    pub partitions: Vec<i32>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct OffsetCommitRequest {
    pub member: Member,
    pub parts: Vec<CommitPart>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct CommitPart {
    pub topic: [u8; 16],
    pub partition: i32,
    /// Of the next record to read.
    pub offset: i64,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct OffsetCommitResponse {
    /// Of the group, the member or the coordinator. Then `parts` is empty.
    pub error: i16,
    /// Each part's error, in the order of the request.
    pub parts: Vec<i16>,
}

/// Asks for stable offsets: a partition with an offset in an open transaction gets error 88.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct OffsetFetchRequest {
    pub group: String,
    pub topics: Vec<Partitions>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct OffsetFetchResponse {
    /// Of the group or the coordinator. Then `parts` is empty.
    pub error: i16,
    /// One per partition, in the order of the request.
    pub parts: Vec<Committed>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Committed {
    pub error: i16,
    /// -1 if the group has none.
    pub offset: i64,
}
