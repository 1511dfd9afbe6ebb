//! ShareAcknowledge: a share consumer acknowledges the records that it has acquired.

use corelog_wire::kafka::{
    ErrorCode, ShareAcknowledgePartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
};

use super::super::call::{Call, Malformed};
use super::super::share_sessions::{CLOSE, Entry, OPEN, Place};
use super::shares::{acknowledge, by_topic, close, enter, millis, patience, settings, verdicts};
use crate::connection::Reply;

/// Handles ShareAcknowledge: passes each partition's acknowledgements to its coordinator, and
/// closes the session at its final epoch.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ShareAcknowledgeRequest::decode(call.version, call.body())?;
    let error_response = |error_code: ErrorCode| ShareAcknowledgeResponse {
        error_code,
        error_message: error_code.name(),
        ..Default::default()
    };
    let (Some(group), Some(member)) = (request.group_id, request.member_id) else {
        return Ok(call.reply(&error_response(ErrorCode::INVALID_REQUEST)));
    };
    let member = (group.to_owned(), member.to_owned());
    let epoch = request.share_session_epoch;
    let session_result = match epoch {
        // Only a fetch opens a session.
        OPEN => Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
        _ => {
            let update = Entry {
                epoch,
                adds: &[],
                forgets: &[],
            };
            enter(call, &member, &update).await
        }
    };
    if let Err(code) = session_result {
        return Ok(call.reply(&error_response(code)));
    }
    let deadline = patience(&call.context);
    let mut results: Vec<(Place, ErrorCode)> = Vec::new();
    for topic in request.topics.iter() {
        for partition in topic.partitions.iter() {
            let key = (topic.topic_id, partition.partition_index);
            let batches = verdicts(&partition.acknowledgement_batches);
            let error = acknowledge(call, &member, key, batches, deadline).await;
            results.push((key, error));
        }
    }
    if epoch == CLOSE {
        close(call, &member).await;
    }
    let topics = by_topic(results);
    let responses = topics
        .iter()
        .map(|(topic_id, partitions)| ShareAcknowledgeTopicResponse {
            topic_id: *topic_id,
            partitions: partitions
                .iter()
                .map(|(index, code)| ShareAcknowledgePartitionData {
                    partition_index: *index,
                    error_code: *code,
                    ..Default::default()
                })
                .collect(),
        });
    Ok(call.reply(&ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: millis(settings(call, group).lock),
        responses: responses.collect(),
        ..Default::default()
    }))
}
