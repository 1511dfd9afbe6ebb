//! The requests that listeners send to a group coordinator, and its replies. They own their data,
//! because they travel to the core that leads the group's partition.

use core::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, Offset, Principal, TopicId};

use super::connection::ClientConnection;
use super::mirror::{MirrorGroupView, MirrorWrite};
use super::streams::{StreamsGroupDescription, StreamsHeartbeat, StreamsHeartbeatResult};
use crate::{ProducerIdAndEpoch, Result};

/// A request to a group coordinator.
#[derive(Clone, PartialEq, Debug)]
pub enum GroupRequest {
    Join(JoinGroupParams),
    Sync(SyncGroupParams),
    /// A heartbeat of the classic protocol.
    Heartbeat(ClassicHeartbeat),
    Leave(LeaveGroupParams),
    /// Commits offsets.
    Commit(OffsetCommitParams),
    /// Commits offsets that take effect once the producer's transaction commits.
    TransactionalCommit(TransactionalCommit),
    /// Reads committed offsets.
    Fetch(OffsetFetchParams),
    /// Lists the groups of this coordinator.
    List(ListGroupsFilter),
    /// Describes the classic group with this id.
    Describe(String),
    /// Deletes the group with this id.
    Delete(String),
    DeleteOffsets(DeleteOffsets),
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// Describes the consumer group (KIP-848) with this id.
    DescribeConsumer(String),
    ShareHeartbeat(Box<ShareHeartbeat>),
    /// Describes the share group with this id.
    DescribeShare(String),
    /// Records that a share group without members has state in these partitions. Creates the group
    /// if needed.
    InitSharePartitions {
        group: String,
        partitions: Vec<(TopicId, i32)>,
    },
    /// Records that a share group without members no longer has state in a topic.
    RemoveShareTopic {
        group: String,
        topic: TopicId,
    },
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    /// Describes the Kafka Streams group with this id.
    DescribeStreams(String),
    /// Reads a group's offsets with their authors, and the mirror's notes.
    MirrorRead(String),
    /// Conditionally changes a group's offsets and notes, for the mirror.
    MirrorWrite(MirrorWrite),
}

/// The reply of a group coordinator to a successful request.
#[derive(Clone, PartialEq, Debug)]
pub enum GroupReply {
    Joined(JoinGroupResult),
    /// The client must join again with this member id (KIP-394).
    MemberIdRequired(String),
    Synced(SyncGroupResult),
    /// The request has succeeded, and has no result.
    Done,
    /// The outcome for each leaving member, in the order of the request.
    Left(Vec<Result<()>>),
    /// The outcome for each partition, in the order of the request.
    Partitions(Vec<Result<()>>),
    Fetched(Vec<FetchedTopicOffsets>),
    Listed(Vec<GroupOverview>),
    Described(ClassicGroupDescription),
    /// The reply to a heartbeat in a consumer group or a share group.
    Heartbeat(MemberHeartbeatResult),
    DescribedConsumer(ConsumerGroupDescription),
    DescribedShare(ShareGroupDescription),
    StreamsHeartbeat(Box<StreamsHeartbeatResult>),
    DescribedStreams(StreamsGroupDescription),
    MirrorView(MirrorGroupView),
    /// The number of the changes in a `MirrorWrite` that were skipped, because their conditions did
    /// not hold.
    MirrorSkipped(usize),
}

impl GroupRequest {
    /// Returns whether the request never appends a record.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(
            self,
            GroupRequest::Heartbeat(_)
                | GroupRequest::Fetch(_)
                | GroupRequest::List(_)
                | GroupRequest::Describe(_)
                | GroupRequest::DescribeConsumer(_)
                | GroupRequest::DescribeShare(_)
                | GroupRequest::DescribeStreams(_)
                | GroupRequest::MirrorRead(_)
        )
    }
}

/// The client id and the host of a member, as the description of its group shows them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberClient {
    pub id: String,
    pub host: String,
}

/// A JoinGroup request of the classic protocol.
#[derive(Clone, PartialEq, Debug)]
pub struct JoinGroupParams {
    pub group: String,
    pub client: MemberClient,
    /// The member id. It is empty in a first request.
    pub member: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    pub protocol_type: String,
    /// The supported protocols in order of preference, each with its opaque metadata.
    pub protocols: Vec<(String, Bytes)>,
    pub capabilities: JoinCapabilities,
}

/// The features that a member's version of JoinGroup supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JoinCapabilities {
    /// Whether the member can receive an id and join again with it (version 4).
    pub supports_member_id_required: bool,
    /// Whether the member, as the leader, can be instructed to keep the assignment (version 9).
    pub supports_skip_assignment: bool,
}

/// The result of a successful JoinGroup.
#[derive(Clone, PartialEq, Debug)]
pub struct JoinGroupResult {
    pub generation: i32,
    pub protocol_type: String,
    /// The name of the protocol that the group has selected.
    pub protocol: String,
    /// The member id of the group's leader.
    pub leader: String,
    /// The id of the member that has joined.
    pub member: String,
    /// Whether the leader must keep the current assignment instead of computing one.
    pub skip_assignment: bool,
    /// All members, in the reply to the leader. It is empty for the others.
    pub members: Vec<JoinedMember>,
}

/// A member and its protocol metadata, as JoinGroup reports it to the group's leader.
#[derive(Clone, PartialEq, Debug)]
pub struct JoinedMember {
    pub id: String,
    pub instance: Option<String>,
    pub metadata: Bytes,
}

/// The member id, instance id and generation with which a request identifies its sender.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberIdentity {
    /// The generation of a classic group, or the member epoch. -1 if the sender is not a member.
    pub generation: i32,
    pub member: String,
    pub instance: Option<String>,
}

impl MemberIdentity {
    /// Returns whether a commit without a generation is allowed: the group is empty, or the commit
    /// is transactional and names no member.
    pub(crate) fn may_commit_as_non_member(
        &self,
        is_group_empty: bool,
        transactional: bool,
    ) -> bool {
        let is_anonymous = self.member.is_empty() && self.instance.is_none();
        self.generation < 0 && (is_group_empty || transactional && is_anonymous)
    }
}

/// A SyncGroup request of the classic protocol.
#[derive(Clone, PartialEq, Debug)]
pub struct SyncGroupParams {
    pub group: String,
    pub membership: MemberIdentity,
    /// The protocol type that the group must have. `None` skips the check.
    pub protocol_type: Option<String>,
    /// The protocol that the group must have selected. `None` skips the check.
    pub protocol: Option<String>,
    /// The encoded assignment of each member. Only the leader sends these.
    pub assignments: Vec<(String, Bytes)>,
}

/// The result of a successful SyncGroup, with the member's encoded assignment.
#[derive(Clone, PartialEq, Debug)]
pub struct SyncGroupResult {
    pub protocol_type: String,
    pub protocol: String,
    pub assignment: Bytes,
}

/// A Heartbeat request of the classic protocol.
#[derive(Clone, PartialEq, Debug)]
pub struct ClassicHeartbeat {
    pub group: String,
    pub membership: MemberIdentity,
}

/// A LeaveGroup request, which removes one or more members.
#[derive(Clone, PartialEq, Debug)]
pub struct LeaveGroupParams {
    pub group: String,
    pub members: Vec<MemberToRemove>,
}

/// A member that a LeaveGroup request names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberToRemove {
    /// The member id. It is empty if a static member is named by its instance id alone.
    pub member: String,
    pub instance: Option<String>,
}

/// A request to commit a group's offsets.
#[derive(Clone, PartialEq, Debug)]
pub struct OffsetCommitParams {
    pub group: String,
    pub membership: MemberIdentity,
    /// The time for which the offsets are retained, whether or not the group has members. `None`
    /// uses the broker's rule.
    pub retention_ms: Option<i64>,
    pub topics: Vec<CommitTopic>,
    /// The connection of the request, or `None` if no client has sent it.
    pub connection: Option<ClientConnection>,
}

impl OffsetCommitParams {
    /// Returns each partition with its topic, in the order of the request.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&CommitTopic, &CommitPartition)> {
        self.topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition)))
    }
}

/// An offset commit that is part of a producer's transaction.
#[derive(Clone, PartialEq, Debug)]
pub struct TransactionalCommit {
    pub producer: ProducerIdAndEpoch,
    pub commit: OffsetCommitParams,
}

/// The offsets to commit for one topic.
#[derive(Clone, PartialEq, Debug)]
pub struct CommitTopic {
    pub name: String,
    pub id: TopicId,
    pub partitions: Vec<CommitPartition>,
}

/// The offset to commit for one partition.
#[derive(Clone, PartialEq, Debug)]
pub struct CommitPartition {
    pub partition: i32,
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or -1 if it is unknown.
    pub leader_epoch: LeaderEpoch,
    pub metadata: String,
}

/// A request to read a group's committed offsets.
#[derive(Clone, PartialEq, Debug)]
pub struct OffsetFetchParams {
    pub group: String,
    /// The identity to validate, or `None` if the sender is not a member.
    pub membership: Option<MemberIdentity>,
    /// The topics with their partitions. `None` requests all.
    pub topics: Option<Vec<(String, Vec<i32>)>>,
    /// Whether a partition fails while an open transaction has a pending offset for it.
    pub require_stable: bool,
}

/// The committed offsets of one topic, in the reply to an offset fetch.
#[derive(Clone, PartialEq, Debug)]
pub struct FetchedTopicOffsets {
    pub name: String,
    /// The result for each partition. `Ok(None)` means that no offset is committed.
    pub partitions: Vec<(i32, Result<Option<FetchedOffset>>)>,
}

/// A committed offset, in the reply to an offset fetch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedOffset {
    pub offset: Offset,
    /// The leader epoch that was committed with the offset, or -1 if it is unknown.
    pub leader_epoch: LeaderEpoch,
    /// The client's metadata, exactly as it was committed.
    pub metadata: String,
}

/// The filters of a ListGroups request. An empty filter matches every group.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ListGroupsFilter {
    /// The group states to list, compared without regard to case.
    pub states: Vec<String>,
    /// The group types to list, compared without regard to case.
    pub types: Vec<String>,
}

/// One group in the reply to ListGroups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupOverview {
    pub group: String,
    pub protocol_type: String,
    pub state: &'static str,
    /// The group type: `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
}

/// The state and the members of a classic group.
#[derive(Clone, PartialEq, Debug)]
pub struct ClassicGroupDescription {
    pub state: &'static str,
    pub protocol_type: String,
    /// The selected protocol. It is empty if there is none.
    pub protocol: String,
    pub members: Vec<ClassicMemberDescription>,
}

/// A member of a classic group, with its encoded subscription and assignment.
#[derive(Clone, PartialEq, Debug)]
pub struct ClassicMemberDescription {
    pub id: String,
    pub instance: Option<String>,
    pub client: MemberClient,
    pub metadata: Bytes,
    pub assignment: Bytes,
}

/// A request to delete a group's committed offsets for some partitions.
#[derive(Clone, PartialEq, Debug)]
pub struct DeleteOffsets {
    pub group: String,
    pub topics: Vec<(String, Vec<i32>)>,
}

/// A ConsumerGroupHeartbeat request (KIP-848). An optional field is `None` if it has not changed.
#[derive(Clone, PartialEq, Debug)]
pub struct ConsumerHeartbeat {
    pub group: String,
    pub client: MemberClient,
    /// The member id, which the client generates. It is empty in the first request of older
    /// clients.
    pub member: String,
    /// The member epoch. 0 joins, -1 leaves, and -2 leaves as a static member that will return.
    pub epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub rebalance_timeout_ms: Option<i32>,
    /// The names of the subscribed topics.
    pub topics: Option<Vec<String>>,
    /// The regular expression of the subscribed topics. An empty one removes it.
    pub pattern: Option<String>,
    /// The name of the preferred server-side assignor.
    pub assignor: Option<String>,
    /// The partitions that the member currently owns.
    pub owned: Option<Vec<(TopicId, Vec<i32>)>>,
    /// The identity whose ACLs limit the topics that a pattern matches. `None` if ACLs are not
    /// enforced.
    pub viewer: Option<TopicViewer>,
    /// The longest time for which the reply may be held until the assignment changes. It is held
    /// for one heartbeat interval at most.
    pub hold_max: Duration,
}

/// The client identity whose ACLs decide which topics a subscription pattern matches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicViewer {
    pub principal: Principal,
    pub address: IpAddr,
    pub is_super_user: bool,
    /// The revision of the ACLs. Patterns are matched again when it changes.
    pub acl_revision: u64,
}

/// The reply to a heartbeat in a consumer group or a share group.
#[derive(Clone, PartialEq, Debug)]
pub struct MemberHeartbeatResult {
    pub member: String,
    pub epoch: i32,
    /// The partitions that are assigned to the member, or `None` if they have not changed.
    pub assignment: Option<Vec<(TopicId, Vec<i32>)>>,
}

/// The state and the members of a consumer group (KIP-848).
#[derive(Clone, PartialEq, Debug)]
pub struct ConsumerGroupDescription {
    pub state: &'static str,
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<ConsumerMemberDescription>,
}

/// A member of a consumer group, with its subscription and its current and target assignments.
#[derive(Clone, PartialEq, Debug)]
pub struct ConsumerMemberDescription {
    pub id: String,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub epoch: i32,
    pub client: MemberClient,
    pub topics: Vec<String>,
    pub pattern: Option<String>,
    pub assigned: Vec<TopicPartitions>,
    pub target: Vec<TopicPartitions>,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
}

/// A topic's id, its name and some of its partitions. The name is empty if the topic was deleted.
pub type TopicPartitions = (TopicId, String, Vec<i32>);

/// A ShareGroupHeartbeat request. An optional field is `None` if it has not changed.
#[derive(Clone, PartialEq, Debug)]
pub struct ShareHeartbeat {
    pub group: String,
    pub client: MemberClient,
    pub member: String,
    /// The member epoch. 0 joins, and -1 leaves.
    pub epoch: i32,
    pub rack: Option<String>,
    /// The names of the subscribed topics.
    pub topics: Option<Vec<String>>,
}

/// The state and the members of a share group.
#[derive(Clone, PartialEq, Debug)]
pub struct ShareGroupDescription {
    pub state: &'static str,
    pub epoch: i32,
    pub members: Vec<ShareMemberDescription>,
    /// The partitions in which the group has delivery state.
    pub initialized_partitions: Vec<TopicPartitions>,
}

/// A member of a share group, with its subscription and its assignment.
#[derive(Clone, PartialEq, Debug)]
pub struct ShareMemberDescription {
    pub id: String,
    pub rack: Option<String>,
    pub epoch: i32,
    pub client: MemberClient,
    pub topics: Vec<String>,
    pub assigned: Vec<TopicPartitions>,
}
