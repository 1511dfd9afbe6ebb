//! The reply that each request to a group coordinator gets.

use corelog_base::{TopicId, TypedRequest, typed_requests};

use super::groups::{
    self, ClassicGroupDescription, ClassicHeartbeat, ConsumerGroupDescription, FetchedTopicOffsets,
    GroupOverview, GroupReply, GroupRequest, JoinGroupParams, JoinGroupResult, LeaveGroupParams,
    ListGroupsFilter, MemberHeartbeatResult, OffsetCommitParams, OffsetFetchParams,
    ShareGroupDescription, SyncGroupParams, SyncGroupResult,
};
use super::mirror::{self, MirrorGroupView};
use super::streams::{self, StreamsGroupDescription, StreamsHeartbeatResult};
use crate::Result;

typed_requests! {
    GroupRequest => GroupReply;

    pub Sync(params: SyncGroupParams) => Synced(SyncGroupResult);
    pub Heartbeat(heartbeat: ClassicHeartbeat) => ();
    pub Leave(params: LeaveGroupParams) => Left(Vec<Result<()>>);
    pub ConsumerHeartbeat(heartbeat: Box<groups::ConsumerHeartbeat>)
        => Heartbeat(MemberHeartbeatResult);
    pub ShareHeartbeat(heartbeat: Box<groups::ShareHeartbeat>) => Heartbeat(MemberHeartbeatResult);
    pub StreamsHeartbeat(heartbeat: Box<streams::StreamsHeartbeat>)
        => StreamsHeartbeat(Box<StreamsHeartbeatResult>);

    pub Commit(params: OffsetCommitParams) => Partitions(Vec<Result<()>>);
    pub TransactionalCommit(commit: groups::TransactionalCommit) => Partitions(Vec<Result<()>>);
    pub Fetch(params: OffsetFetchParams) => Fetched(Vec<FetchedTopicOffsets>);
    pub DeleteOffsets(params: groups::DeleteOffsets) => Partitions(Vec<Result<()>>);

    pub List(filter: ListGroupsFilter) => Listed(Vec<GroupOverview>);
    pub Describe(group: String) => Described(ClassicGroupDescription);
    pub DescribeConsumer(group: String) => DescribedConsumer(ConsumerGroupDescription);
    pub DescribeShare(group: String) => DescribedShare(ShareGroupDescription);
    pub DescribeStreams(group: String) => DescribedStreams(StreamsGroupDescription);
    pub Delete(group: String) => ();
    pub InitSharePartitions { group: String, partitions: Vec<(TopicId, i32)> } => ();
    pub RemoveShareTopic { group: String, topic: TopicId } => ();

    pub MirrorRead(group: String) => MirrorView(MirrorGroupView);
    pub MirrorWrite(write: mirror::MirrorWrite) => MirrorSkipped(usize);
}

/// The typed form of [`GroupRequest::Join`], which has two replies.
pub struct Join(pub JoinGroupParams);

/// The reply to a [`Join`] request.
pub enum JoinReply {
    Joined(JoinGroupResult),
    /// The client must join again with this member id (KIP-394).
    MemberIdRequired(String),
}

impl TypedRequest<GroupRequest> for Join {
    type Reply = JoinReply;

    fn into_enum(self) -> GroupRequest {
        GroupRequest::Join(self.0)
    }

    fn try_unpack_reply(reply: GroupReply) -> Option<JoinReply> {
        match reply {
            GroupReply::Joined(joined) => Some(JoinReply::Joined(joined)),
            GroupReply::MemberIdRequired(id) => Some(JoinReply::MemberIdRequired(id)),
            _ => None,
        }
    }
}
