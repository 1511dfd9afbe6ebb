//! ListOffsets: finds a partition's earliest or latest offset, or an offset by timestamp.

use corelog_base::{LeaderEpoch, PartitionIndex, TimestampMs, TopicId};
use corelog_broker::{Error, Isolation, OffsetFound, OffsetPart, OffsetQuery, PartitionKey};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{ArchivedListPart, Listed};
use corelog_wire::native::{v1, v2};

use super::super::call::{Call, Malformed};
use super::fetch::isolation;
use crate::connection::Reply;
use crate::operation::{ask_leaders, code};

/// The memory to reserve for a decoded request, as a multiple of its frame's size.
const WORK_TIMES/*>DECODED_SIZE_FACTOR*/: u64 = 6;

/// The special timestamp that requests the latest offset, as in Kafka.
const LATEST_TIMESTAMP: i64 = -1;
/// The special timestamp that requests the earliest offset.
const EARLIEST_TIMESTAMP: i64 = -2;
/// The special timestamp that requests the offset of the record with the highest timestamp.
const MAX_TIMESTAMP: i64 = -3;

/// Handles version 1 of ListOffsets, which includes uncommitted records.
pub(in super::super) async fn handle_v1(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(call.frame_bytes() * WORK_TIMES).await;
    let view = call.view()?;
    let request = view.read::<v1::ListOffsetsRequest>()?;
    let parts = find(call, &request.parts, Isolation::Uncommitted).await;
    Ok(call
        .reply(&v1::ListOffsetsResponse { parts })
        .holding(credit))
}

/// Handles version 2 of ListOffsets, which adds the isolation level.
pub(in super::super) async fn handle_v2(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(call.frame_bytes() * WORK_TIMES).await;
    let view = call.view()?;
    let request = view.read::<v2::ListOffsetsRequest>()?;
    let parts = find(call, &request.parts, isolation(request.isolation)).await;
    Ok(call
        .reply(&v2::ListOffsetsResponse { parts })
        .holding(credit))
}

/// Authorizes and looks up the requested offsets. Returns one response entry per partition, in the
/// request's order.
async fn find/*>look_up_offsets*/(call: &Call, parts: &[ArchivedListPart], isolation: Isolation) -> Vec<Listed> {
    let requested = parts.iter().map(|requested| {
        call.rights().topic_id(TopicId(requested.topic))?;
        part(requested, isolation).ok_or(ErrorCode::INVALID_REQUEST)
    });
    let requested: Vec<Result<OffsetPart, ErrorCode>> = requested.collect();
    let valid = requested.iter().flatten().copied().collect();
    let broker = &call.context.broker;
    let query = async |parts| broker.list_offsets(parts).await;
    let outcomes = ask_leaders(broker, valid, |part: &OffsetPart| part.key, query).await;
    let mut outcomes = outcomes.into_iter();
    // The broker saw only the valid partitions, so merge its outcomes with the refusals.
    let parts = requested.iter().map(|part| match part {
        Ok(_) => listed(outcomes.next().unwrap_or(Err(Error::Stopping))),
        Err(code) => failed(*code),
    });
    parts.collect()
}

/// Converts one partition of a request to the broker's query. Returns `None` for a negative
/// timestamp without a meaning.
fn part/*>decode_part*/(part: &ArchivedListPart, isolation: Isolation) -> Option<OffsetPart> {
    let query = match part.time.to_native() {
        time @ 0.. => OffsetQuery::AtTime(TimestampMs(time)),
        LATEST_TIMESTAMP => OffsetQuery::Latest,
        EARLIEST_TIMESTAMP => OffsetQuery::Earliest,
        MAX_TIMESTAMP => OffsetQuery::MaxTimestamp,
        _ => return None,
    };
    let epoch = part.epoch.to_native();
    Some(OffsetPart {
        key: PartitionKey {
            topic: TopicId(part.topic),
            partition: PartitionIndex(part.partition.to_native()),
        },
        isolation,
        leader_epoch: (epoch >= 0).then_some(LeaderEpoch(epoch)),
        query,
    })
}

/// Converts the outcome of one offset lookup to its response entry.
fn listed/*>response_entry*/(outcome: Result<OffsetFound, Error>) -> Listed {
    match outcome {
        Ok(located) => Listed {
            error: 0,
            offset: located.offset.0,
            time: located.timestamp.0,
            epoch: located.epoch.0,
        },
        Err(error) => failed(code(&error)),
    }
}

/// Builds the response entry of a partition whose lookup has failed.
fn failed/*>error_entry*/(code: ErrorCode) -> Listed {
    Listed {
        error: code.0,
        offset: -1,
        time: -1,
        epoch: -1,
    }
}
