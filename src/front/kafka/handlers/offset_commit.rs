//! OffsetCommit: topics by name, or since version 10 by id.

use corelog_base::{LeaderEpoch, Offset};
use corelog_coordinator::groups::{Commit, CommitPartition, Request};
use corelog_wire::kafka::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};

use super::super::call::{Call, Malformed};
use super::groups::{ask, membership};
use crate::connection::Reply;
use crate::operation::TopicRef;
use crate::operation::offsets::{Refusals, confirm_names};

/// The first version that identifies topics by id.
const IDS_VERSION_MIN/*>TOPIC_IDS_VERSION_MIN*/: i16 = 10;
/// The client id with which the mirror of version 0.3.0 commits offsets. A newer mirror must be
/// able to replace those offsets.
const MIRROR_CLIENT_ID: &str = "corelog-mirror";

/// Handles OffsetCommit: stores a group's offsets, and returns one error code per partition.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = OffsetCommitRequest::decode(call.version, call.body())?;
    let names_confirmed = match call.version {
        IDS_VERSION_MIN.. => Ok(()),
        _ => confirm_names(&call.context.broker).await,
    };
    let authorizer = call.rights();
    let mut filter = Refusals::default();
    let topics = request.topics.iter().filter_map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| CommitPartition {
            partition: partition.partition_index,
            offset: Offset(partition.committed_offset),
            leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
            metadata: partition.committed_metadata.unwrap_or_default().to_owned(),
        });
        filter.sift(&authorizer, request.group_id, named(call, &topic), partitions)
    });
    let commit = Commit {
        group: request.group_id.to_owned(),
        membership: membership(
            request.generation_id_or_member_epoch,
            request.member_id,
            request.group_instance_id,
        ),
        retention_ms: (request.retention_time_ms >= 0).then_some(request.retention_time_ms),
        topics: topics.collect(),
    };
    let group_request = if commit.membership.generation < 0 && call.client_id() == MIRROR_CLIENT_ID {
        Request::MirrorCommit(commit)
    } else {
        Request::Commit(commit)
    };
    let reply = match names_confirmed {
        Ok(()) => ask(call, request.group_id, group_request).await,
        Err(code) => Err(code),
    };
    let mut codes = filter.merge(reply).into_iter();
    let topic_responses = request.topics.iter().map(|topic| {
        let outcomes = topic.partitions.iter().zip(&mut codes);
        OffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: outcomes
                .map(|(partition, error_code)| OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code,
                })
                .collect(),
        }
    });
    Ok(call.reply(&OffsetCommitResponse {
        topics: topic_responses.collect(),
        ..Default::default()
    }))
}

/// Returns the topic's id or name, whichever the request's version uses.
fn named/*>to_topic_ref*/<'t>(call: &Call, topic: &OffsetCommitRequestTopic<'t>) -> TopicRef<'t> {
    match call.version {
        IDS_VERSION_MIN.. => TopicRef::Id(topic.topic_id),
        _ => TopicRef::Name(topic.name),
    }
}
