//! MirrorAppend: batches of another cluster at their own offsets, and the mirror process's reports.
//!
//! The topic's rules for producers don't apply, because the source has accepted these batches. The checks here ensure that
//! every replica can commit them.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use corelog_base::{MirrorStanding, Offset, PartitionIndex, TopicId};
use corelog_broker::{MirrorEnds, MirrorHolder, MirrorPart, PartitionKey};
use corelog_cluster::{AclOperation, ResourceType};
use corelog_record::{BatchHeader, EndMarker, batches, verify};
use corelog_wire::kafka::{
    ErrorCode, MirrorAppendPart, MirrorAppendRequest, MirrorAppendResponse, MirrorAppendResult,
};

use super::super::call::{Call, Fault, Malformed};
use super::parts::merge;
use super::produce_response::REASONS_MAX;
use crate::access::Needs;
use crate::connection::{Reply, Started, Task};
use crate::operation::{Checked, Refusal, Turn};

/// Leaves a promoted partition more offsets than it can ever use.
const OFFSET_MAX: Offset = Offset(1 << 62);

struct Plan {
    holder: MirrorHolder,
    timeout: Duration,
    /// One per part of the request.
    checks: Vec<Result<(), Fault>>,
    /// The good parts, each with the position of its batches in the body. The batches have no bytes yet.
    parts: Vec<(usize, MirrorPart)>,
}

/// When the task ends, the batches have their place in the order.
pub(in super::super) fn start(call: Call) -> Task<Started> {
    Box::pin(async move {
        let plan = match read(&call).await {
            Ok(plan) => plan,
            Err(malformed) => return Started::Done(call.refuse(&malformed)),
        };
        let (caller, body, credit) = call.take_body();
        let parts = split(body, plan.parts);
        let checks = plan.checks;
        let broker = &caller.context.broker;
        let submitted = broker.submit_mirror(plan.holder, parts, plan.timeout).await;
        Started::Later(Box::pin(async move {
            let outcomes = caller.context.broker.finish_mirror(submitted).await;
            let outcomes = merge(checks, outcomes);
            let mut reasons_left = REASONS_MAX;
            let parts = outcomes.iter().map(|one| result(one, &mut reasons_left));
            let reply = caller.reply(&MirrorAppendResponse {
                parts: parts.collect(),
                ..Default::default()
            });
            drop(credit);
            reply
        }))
    })
}

async fn read(call: &Call) -> Result<Plan, Malformed> {
    let request = MirrorAppendRequest::decode(call.version, call.body())?;
    let mut plan = Plan {
        holder: MirrorHolder {
            id: request.holder,
            connection: call.session.liveness(),
        },
        timeout: Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)),
        checks: Vec::new(),
        parts: Vec::new(),
    };
    let rt = call.context.broker.runtime();
    let mut turn = Turn::begin(rt);
    for part in request.parts.iter() {
        let position = part.records.range().map_or(0, |range| range.start);
        let checked = check(call, request.holder, &part);
        let checked = checked.map(|part| plan.parts.push((position, part)));
        plan.checks.push(checked);
        turn.next(rt).await;
    }
    Ok(plan)
}

fn check(call: &Call, holder: u64, part: &MirrorAppendPart<'_>) -> Result<MirrorPart, Fault> {
    let invalid = |why: &str| Fault::new(ErrorCode::INVALID_REQUEST, why);
    call.rights().topic_id(part.topic_id)?;
    let log_start = (part.log_start >= 0).then_some(Offset(part.log_start));
    if log_start.is_some() {
        may_trim(call, part.topic_id)?;
    }
    let records = part.records.bytes().unwrap_or_default();
    if holder == 0 && (!records.is_empty() || log_start.is_some() || part.report.is_some()) {
        return Err(invalid("holder 0 may only set the detail"));
    }
    if let Some(detail) = part.detail
        && (part.partition != 0 || detail.len() > MirrorStanding::DETAIL_BYTES_MAX)
    {
        return Err(invalid("only partition 0 takes a detail, of up to 64 KiB"));
    }
    let unknown = || invalid("the report has an unknown state");
    let report = part.report.as_ref();
    let report = report.map(|report| report.to_report().ok_or_else(unknown));
    let headers = headers(records).map_err(|refusal| refusal.fault)?;
    Ok(MirrorPart {
        key: PartitionKey {
            topic: part.topic_id,
            partition: PartitionIndex(part.partition),
        },
        generation: part.generation,
        source: part.source,
        batches: headers.into_iter().map(|h| (h, BytesMut::new())).collect(),
        log_start,
        report: report.transpose()?,
        progress: part.progress.to_progress(),
        detail: part.detail.map(Bytes::copy_from_slice),
    })
}

/// Every mirror of a log that starts late trims its fillers. So AlterConfigs, which can shorten retention, stands in for Delete.
fn may_trim(call: &Call, topic: TopicId) -> Checked {
    let rights = call.rights();
    let configuring = rights.needing(Needs::on_topic(AclOperation::AlterConfigs));
    let configures = call.context.broker.image(|image| {
        let topic = image.topic(topic);
        topic.is_some_and(|topic| configuring.sees(image, ResourceType::Topic, &topic.name))
    });
    if configures {
        configuring.topic_id(topic)
    } else {
        rights
            .needing(Needs::on_topic(AclOperation::Delete))
            .topic_id(topic)
    }
}

/// Of whole and sound batches without gaps between their offsets.
fn headers(records: &[u8]) -> Result<Vec<BatchHeader>, Refusal> {
    let refuse = |why: &str| Err(Fault::new(ErrorCode::INVALID_RECORD, why).into());
    let mut headers: Vec<BatchHeader> = Vec::new();
    let mut walk = batches(records);
    let mut bytes = 0;
    while let Some((_, batch)) = walk.next().transpose()? {
        let header = verify(batch)?;
        header.attributes.codec()?;
        if header.base_offset < Offset(0) || header.next_offset() > OFFSET_MAX {
            return refuse("a batch's offsets must lie between 0 and 2^62");
        }
        EndMarker::parse(&header, batch)?;
        if headers
            .last()
            .is_some_and(|last| last.next_offset() != header.base_offset)
        {
            return refuse("a batch does not start where the one before it ends");
        }
        bytes += batch.len();
        headers.push(header);
    }
    if bytes == records.len() {
        Ok(headers)
    } else {
        refuse("the last batch is not whole")
    }
}

/// Gives each batch its bytes, without a copy.
fn split(mut body: BytesMut, mut parts: Vec<(usize, MirrorPart)>) -> Vec<MirrorPart> {
    let whole = body.len();
    for (position, part) in parts.iter_mut().filter(|(_, p)| !p.batches.is_empty()) {
        let taken = whole - body.len();
        body.advance(*position - taken);
        for (header, batch) in &mut part.batches {
            *batch = body.split_to(header.batch_bytes as usize);
        }
    }
    parts.into_iter().map(|(_, part)| part).collect()
}

fn result<'a>(
    outcome: &'a Result<MirrorEnds, Fault>,
    reasons_left: &mut usize,
) -> MirrorAppendResult<'a> {
    match outcome {
        Ok(ends) => MirrorAppendResult {
            log_start: ends.log_start.0,
            end: ends.end.0,
            ..Default::default()
        },
        Err(fault) => {
            let error_message = fault.message.as_deref().filter(|_| *reasons_left > 0);
            *reasons_left = reasons_left.saturating_sub(1);
            MirrorAppendResult {
                error_code: fault.code,
                error_message,
                ..Default::default()
            }
        }
    }
}

/// Answers a request that lacks the ACL on the cluster.
pub(in super::super) fn refuse(call: &Call, why: &str) -> Result<Reply, Malformed> {
    MirrorAppendRequest::decode(call.version, call.body())?;
    Ok(call.reply(&MirrorAppendResponse {
        error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        error_message: Some(why),
        ..Default::default()
    }))
}

#[cfg(test)]
mod tests {
    use corelog_base::{TimestampMs, crc32c};
    use corelog_record::{BatchBuilder, Codec, filler};

    use super::*;

    /// A batch with a right CRC and these attributes, whose record has no key.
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
        let at = |base| filler(Offset(base), 5).to_vec();
        let good = [with_attributes(0), at(1), at(6)].concat();
        assert_eq!(headers(&good).unwrap().len(), 3);
        let mut corrupt = at(0);
        corrupt[30] ^= 1;
        for (what, bad) in [
            ("a gap", [at(0), at(6)].concat()),
            ("a cut", good[..good.len() - 1].to_vec()),
            ("a wrong CRC", corrupt),
            ("a negative offset", at(-1)),
            ("a huge offset", at(i64::MAX - 5)),
            ("a control record without a key", with_attributes(0x30)),
            ("an unknown codec", with_attributes(7)),
        ] {
            assert!(headers(&bad).is_err(), "{what}");
        }
    }
}
