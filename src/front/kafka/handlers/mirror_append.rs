//! MirrorAppend: appends batches of another cluster at their original offsets, and takes the mirror
//! process's reports.
//!
//! The topic's rules for producers don't apply, because the source has accepted these batches. The
//! checks here ensure that every replica can commit them.
//!
//! The request needs ClusterAction on the cluster, and Write on the topic.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use corelog_base::{MirrorPartitionStatus, Offset, PartitionIndex, TopicId};
use corelog_broker::{MirrorHolder, MirrorLogRange, MirrorPart, PartitionKey};
use corelog_cluster::{AclOperation, ResourceType};
use corelog_record::{BatchHeader, EndMarker, iter_batches, verify_batch};
use corelog_wire::kafka::{
    ErrorCode, MirrorAppendPart, MirrorAppendRequest, MirrorAppendResponse, MirrorAppendResult,
};

use super::super::call::{ApiError, KafkaCall, MalformedRequest};
use super::parts::merge_outcomes;
use super::produce::SubmittedAppend;
use super::produce_response::ERROR_MESSAGES_MAX;
use crate::access::RequiredAcls;
use crate::connection::{Reply, Started};
use crate::operation::{AuthorizationResult, BatchRejection, TimeSlice, non_negative};

/// The highest end offset of a mirrored batch. It leaves a promoted partition more offsets than it
/// can ever use.
const MIRRORED_OFFSET_MAX: Offset = Offset(1 << 62);

/// A decoded and validated MirrorAppend request, before its batches are split out of the body.
struct MirrorAppendPlan {
    /// The mirror process that has sent the request.
    holder: MirrorHolder,
    timeout: Duration,
    /// The result of validating each part of the request.
    validations: Vec<Result<(), ApiError>>,
    /// The valid parts, each with the position of its batches in the body. The batches have no
    /// bytes yet.
    valid_parts: Vec<(usize, MirrorPart)>,
}

/// Validates a MirrorAppend request, and submits or defers it. When the future ends, later requests
/// can't overtake its batches.
///
/// It lends no check to other cores, because it decompresses no records.
pub(in super::super) async fn start(call: KafkaCall) -> Started<SubmittedAppend> {
    let plan = match decode_and_validate(&call).await {
        Ok(plan) => plan,
        Err(malformed) => return Started::Done(call.refuse(&malformed)),
    };

    if call.session.has_deferred_requests() {
        return Started::Deferred(Box::pin(submit(call, plan)));
    }
    submit(call, plan).await
}

/// Submits the valid parts of a request.
async fn submit(call: KafkaCall, plan: MirrorAppendPlan) -> Started<SubmittedAppend> {
    let (responder, body, credit) = call.take_body();
    let parts = attach_batch_bytes(body, plan.valid_parts);
    let validations = plan.validations;
    let broker = &responder.context.broker;
    let submitted = broker.submit_mirror(plan.holder, parts, plan.timeout).await;

    Started::Submitted(SubmittedAppend::Mirror(Box::pin(async move {
        let outcomes = responder.context.broker.finish_mirror(submitted).await;
        let outcomes = merge_outcomes(validations, outcomes);

        let mut messages_left = ERROR_MESSAGES_MAX;
        let parts = outcomes.iter().map(|outcome| build_part_result(outcome, &mut messages_left));
        let reply =
            responder.reply(&MirrorAppendResponse { parts: parts.collect(), ..Default::default() });

        // The batches are slices of the frame, so its memory stays reserved until here.
        drop(credit);
        reply
    })))
}

/// Decodes the request and validates each part. Yields between parts if that takes long.
async fn decode_and_validate(call: &KafkaCall) -> Result<MirrorAppendPlan, MalformedRequest> {
    let request = MirrorAppendRequest::decode(call.version, call.body())?;
    let mut plan = MirrorAppendPlan {
        holder: MirrorHolder { id: request.holder, connection: call.session.liveness() },
        timeout: Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)),
        validations: Vec::new(),
        valid_parts: Vec::new(),
    };

    let rt = call.context.broker.runtime();
    let mut time_slice = TimeSlice::begin(rt);
    for part in request.parts.iter() {
        let position = part.records.range().map_or(0, |range| range.start);
        match validate_part(call, request.holder, &part) {
            Ok(valid_part) => {
                plan.valid_parts.push((position, valid_part));
                plan.validations.push(Ok(()));
            }
            Err(error) => plan.validations.push(Err(error)),
        }
        time_slice.yield_if_expired(rt).await;
    }

    Ok(plan)
}

/// Authorizes and validates one part, and converts it to the broker's type without the bytes of its
/// batches.
fn validate_part(
    call: &KafkaCall,
    holder: u64,
    part: &MirrorAppendPart<'_>,
) -> Result<MirrorPart, ApiError> {
    let invalid = |message: &str| ApiError::new(ErrorCode::INVALID_REQUEST, message);
    call.authorizer().authorize_topic_id(part.topic_id)?;
    let log_start = non_negative(part.log_start).map(Offset);
    if log_start.is_some() {
        authorize_trim(call, part.topic_id)?;
    }

    let records = part.records.bytes().unwrap_or_default();
    if holder == 0 && (!records.is_empty() || log_start.is_some() || part.report.is_some()) {
        return Err(invalid("holder 0 may only set the detail"));
    }
    if let Some(detail) = part.detail
        && (part.partition != 0 || detail.len() > MirrorPartitionStatus::DETAIL_BYTES_MAX)
    {
        return Err(invalid("only partition 0 takes a detail, of up to 64 KiB"));
    }

    let headers = validate_batches(records).map_err(|refusal| refusal.error)?;
    let report = match &part.report {
        Some(report) => {
            Some(report.to_report().ok_or_else(|| invalid("the report has an unknown state"))?)
        }
        None => None,
    };

    Ok(MirrorPart {
        key: PartitionKey { topic: part.topic_id, partition: PartitionIndex(part.partition) },
        generation: part.generation,
        source: part.source,
        batches: headers.into_iter().map(|h| (h, BytesMut::new())).collect(),
        log_start,
        report,
        progress: part.progress.to_progress(),
        detail: part.detail.map(Bytes::copy_from_slice),
    })
}

/// Checks that the client may advance the topic's log start, which needs Delete or AlterConfigs.
///
/// Every mirror of a log that starts above offset 0 trims its filler batches. So AlterConfigs is
/// accepted too, since it can already shorten the retention.
fn authorize_trim(call: &KafkaCall, topic: TopicId) -> AuthorizationResult {
    let authorizer = call.authorizer();
    let config_authorizer =
        authorizer.requiring(RequiredAcls::on_topic(AclOperation::AlterConfigs));

    // Test without an audit line first, so that a client with only Delete causes no denial in the
    // log.
    let may_alter_configs = call.context.broker.image(|image| {
        let topic = image.topic(topic);
        topic.is_some_and(|topic| {
            config_authorizer.is_visible(image, ResourceType::Topic, &topic.name)
        })
    });

    if may_alter_configs {
        config_authorizer.authorize_topic_id(topic)
    } else {
        authorizer.requiring(RequiredAcls::on_topic(AclOperation::Delete)).authorize_topic_id(topic)
    }
}

/// Checks that `records` holds complete and intact batches with contiguous offsets, and returns
/// their headers.
fn validate_batches(records: &[u8]) -> Result<Vec<BatchHeader>, BatchRejection> {
    let refuse = |message: &str| Err(ApiError::new(ErrorCode::INVALID_RECORD, message).into());
    let mut headers: Vec<BatchHeader> = Vec::new();
    let mut remaining = iter_batches(records);
    let mut bytes = 0;

    while let Some((_, batch)) = remaining.next().transpose()? {
        let header = verify_batch(batch)?;
        header.attributes.codec()?;
        if header.base_offset < Offset(0) || header.next_offset() > MIRRORED_OFFSET_MAX {
            return refuse("a batch's offsets must lie between 0 and 2^62");
        }
        EndMarker::parse(&header, batch)?;

        if headers.last().is_some_and(|last| last.next_offset() != header.base_offset) {
            return refuse("a batch does not start where the one before it ends");
        }

        bytes += batch.len();
        headers.push(header);
    }

    if bytes == records.len() { Ok(headers) } else { refuse("the last batch is incomplete") }
}

/// Splits the bytes of each batch out of the request's body, without a copy.
fn attach_batch_bytes(mut body: BytesMut, mut parts: Vec<(usize, MirrorPart)>) -> Vec<MirrorPart> {
    let body_bytes = body.len();
    for (position, part) in parts.iter_mut().filter(|(_, p)| !p.batches.is_empty()) {
        let consumed = body_bytes - body.len();
        body.advance(*position - consumed);
        for (header, batch) in &mut part.batches {
            *batch = body.split_to(header.batch_bytes as usize);
        }
    }

    parts.into_iter().map(|(_, part)| part).collect()
}

/// Builds the response's entry for one part. An error has a message only while `messages_left` is
/// above 0, and counts it down.
fn build_part_result<'a>(
    outcome: &'a Result<MirrorLogRange, ApiError>,
    messages_left: &mut usize,
) -> MirrorAppendResult<'a> {
    match outcome {
        Ok(ends) => MirrorAppendResult {
            log_start: ends.log_start.0,
            end: ends.end.0,
            ..Default::default()
        },
        Err(api_error) => {
            let mut error_message = None;
            if *messages_left > 0 {
                *messages_left -= 1;
                error_message = api_error.message.as_deref();
            }

            MirrorAppendResult { error_code: api_error.code, error_message, ..Default::default() }
        }
    }
}

/// Builds the error response for a client that lacks the ACL on the cluster.
pub(in super::super) fn refuse(call: &KafkaCall, message: &str) -> Result<Reply, MalformedRequest> {
    MirrorAppendRequest::decode(call.version, call.body())?;
    Ok(call.reply(&MirrorAppendResponse {
        error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        error_message: Some(message),
        ..Default::default()
    }))
}

#[cfg(test)]
mod tests {
    use corelog_base::{TimestampMs, crc32c};
    use corelog_record::{BatchBuilder, Codec, filler_batch};

    use super::*;

    /// Returns a batch with a valid CRC and these attributes, whose record has no key.
    fn with_attributes(low_byte: u8) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(TimestampMs(1), None, None, &[]).unwrap();
        let mut batch = builder.finish().to_vec();
        batch[22] = low_byte;
        let crc = crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        batch
    }

    #[test]
    fn only_batches_that_every_replica_can_commit_pass() {
        let filler_at = |base| filler_batch(Offset(base), 5).to_vec();
        let good = [with_attributes(0), filler_at(1), filler_at(6)].concat();
        assert_eq!(validate_batches(&good).unwrap().len(), 3);

        let mut corrupt = filler_at(0);
        corrupt[30] ^= 1;
        for (case, bad) in [
            ("a gap", [filler_at(0), filler_at(6)].concat()),
            ("a cut", good[..good.len() - 1].to_vec()),
            ("a wrong CRC", corrupt),
            ("a negative offset", filler_at(-1)),
            ("a huge offset", filler_at(i64::MAX - 5)),
            ("a control record without a key", with_attributes(0x30)),
            ("an unknown codec", with_attributes(7)),
        ] {
            assert!(validate_batches(&bad).is_err(), "{case}");
        }
    }
}
