//! OffsetCommit: topics by name, or since version 10 by id.

use std::time::Duration;

use corelog_base::{LeaderEpoch, Offset};
use corelog_coordinator::groups::{CommitPartition, OffsetCommitParams};
use corelog_coordinator::{ClientConnection, group_requests};
use corelog_rt::timeout;
use corelog_wire::kafka::{
    ErrorCode, OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};

use super::super::call::{KafkaCall, MalformedRequest};
use super::groups::{membership_from_wire, send_group_request};
use crate::connection::Reply;
use crate::operation::offsets::{OffsetCommitFilter, confirm_topic_names, is_superseded};
use crate::operation::{TopicRef, non_negative};

/// The first version that identifies topics by id.
const TOPIC_IDS_VERSION_MIN: i16 = 10;
/// How long a refused commit waits to see whether its client has closed the connection.
const CLOSE_WAIT: Duration = Duration::from_millis(20);

/// Handles OffsetCommit: stores a group's offsets, and returns one error code per partition.
pub(in super::super) async fn handle(call: &KafkaCall) -> Result<Reply, MalformedRequest> {
    let request = OffsetCommitRequest::decode(call.version, call.body())?;
    let (mut filter, mut reply) = commit(call, &request, call.session.connection()).await;

    // A late commit has the close right behind it. Without one, the client has a pool of
    // connections, and may advance its offsets on any of them.
    if reply.as_deref().is_ok_and(is_superseded) && Box::pin(stays_open(call)).await {
        let connection = ClientConnection { has_stayed_open: true, ..call.session.connection() };
        (filter, reply) = Box::pin(commit(call, &request, connection)).await;
    }

    // Such a client would retry a lower offset on this connection for ever, so the second refusal
    // closes it.
    let was_superseded = reply.as_deref().is_ok_and(is_superseded);
    if was_superseded
        && call.session.connection().closed_at.is_none()
        && call.session.mark_superseded()
    {
        return Ok(Reply::Close);
    }

    let mut codes = filter.merge_reply(reply).into_iter();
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

    Ok(call
        .reply(&OffsetCommitResponse { topics: topic_responses.collect(), ..Default::default() }))
}

/// Sends the allowed partitions of a request to the coordinator. Returns the filter with the
/// refused ones, and the coordinator's reply.
async fn commit(
    call: &KafkaCall,
    request: &OffsetCommitRequest<'_>,
    connection: ClientConnection,
) -> (OffsetCommitFilter, Result<Vec<corelog_coordinator::Result<()>>, ErrorCode>) {
    let names_confirmed = match call.version {
        TOPIC_IDS_VERSION_MIN.. => Ok(()),
        _ => confirm_topic_names(&call.context.broker).await,
    };

    let authorizer = call.authorizer();
    let mut filter = OffsetCommitFilter::default();
    let topics = request.topics.iter().filter_map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| CommitPartition {
            partition: partition.partition_index,
            offset: Offset(partition.committed_offset),
            leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
            metadata: partition.committed_metadata.unwrap_or_default().to_owned(),
        });
        filter.filter_topic(&authorizer, request.group_id, to_topic_ref(call, &topic), partitions)
    });
    let commit = OffsetCommitParams {
        group: request.group_id.to_owned(),
        membership: membership_from_wire(
            request.generation_id_or_member_epoch,
            request.member_id,
            request.group_instance_id,
        ),
        retention_ms: non_negative(request.retention_time_ms),
        topics: topics.collect(),
        connection: Some(connection),
    };

    let group = request.group_id;
    let reply = match names_confirmed {
        Ok(()) => send_group_request(call, group, group_requests::Commit(commit)).await,
        Err(code) => Err(code),
    };
    (filter, reply)
}

/// Returns whether the client is still connected after [`CLOSE_WAIT`].
async fn stays_open(call: &KafkaCall) -> bool {
    let rt = call.context.broker.runtime();
    let disconnect = call.session.disconnect();
    timeout(rt, CLOSE_WAIT, disconnect.wait()).await.is_err()
        && disconnect.confirm_connected().await
}

/// Returns the topic's id or name, whichever the request's version uses.
fn to_topic_ref<'t>(call: &KafkaCall, topic: &OffsetCommitRequestTopic<'t>) -> TopicRef<'t> {
    match call.version {
        TOPIC_IDS_VERSION_MIN.. => TopicRef::Id(topic.topic_id),
        _ => TopicRef::Name(topic.name),
    }
}
