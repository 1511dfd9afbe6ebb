//! ListOffsets: finds a partition's earliest or latest offset, or an offset by timestamp.

use corelog_base::{LeaderEpoch, PartitionIndex, TimestampMs, TopicId};
use corelog_broker::{
    Error, Isolation, ListOffsetPart, OffsetLookupResult, OffsetQuery, PartitionKey,
};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{ArchivedListOffsetsPart, ListedPart};
use corelog_wire::native::v2;

use super::super::call::{MalformedFrame, NativeCall};
use super::fetch::decode_isolation;
use crate::connection::Reply;
use crate::operation::{broker_error_code, non_negative, query_leaders};

/// The memory to reserve for a decoded request, as a multiple of its frame's size.
const DECODED_SIZE_FACTOR: u64 = 6;

/// The special timestamp that requests the latest offset, as in Kafka.
const LATEST_TIMESTAMP: i64 = -1;
/// The special timestamp that requests the earliest offset.
const EARLIEST_TIMESTAMP: i64 = -2;
/// The special timestamp that requests the offset of the record with the highest timestamp.
const MAX_TIMESTAMP: i64 = -3;

/// Handles ListOffsets: responds with one offset or error per partition.
pub(in super::super) async fn handle(call: &NativeCall) -> Result<Reply, MalformedFrame> {
    let _credit = call.reserve_memory(call.frame_bytes() * DECODED_SIZE_FACTOR).await;
    let view = call.view()?;
    let request = view.read::<v2::ListOffsetsRequest>()?;

    let parts = look_up_offsets(call, &request.parts, decode_isolation(request.isolation)).await;
    Ok(call.reply(&v2::ListOffsetsResponse { parts }))
}

/// Authorizes and looks up the requested offsets. Returns one response entry per partition, in the
/// request's order.
async fn look_up_offsets(
    call: &NativeCall,
    parts: &[ArchivedListOffsetsPart],
    isolation: Isolation,
) -> Vec<ListedPart> {
    let requested: Vec<Result<ListOffsetPart, ErrorCode>> = parts
        .iter()
        .map(|part| {
            call.authorizer().authorize_topic_id(TopicId(part.topic))?;
            decode_part(part, isolation).ok_or(ErrorCode::INVALID_REQUEST)
        })
        .collect();

    let valid = requested.iter().flatten().copied().collect();
    let broker = &call.context.broker;
    let query = async |parts| broker.list_offsets(parts).await;
    let outcomes = query_leaders(broker, valid, |part: &ListOffsetPart| part.key, query).await;
    let mut outcomes = outcomes.into_iter();

    // The broker saw only the valid partitions, so merge its outcomes with the refusals.
    let parts = requested.iter().map(|part| match part {
        Ok(_) => response_entry(outcomes.next().unwrap_or(Err(Error::Stopping))),
        Err(code) => error_entry(*code),
    });
    parts.collect()
}

/// Converts one partition of a request to the broker's query. Returns `None` for a negative
/// timestamp without a meaning.
fn decode_part(part: &ArchivedListOffsetsPart, isolation: Isolation) -> Option<ListOffsetPart> {
    let query = match part.time.to_native() {
        time @ 0.. => OffsetQuery::AtTime(TimestampMs(time)),
        LATEST_TIMESTAMP => OffsetQuery::Latest,
        EARLIEST_TIMESTAMP => OffsetQuery::Earliest,
        MAX_TIMESTAMP => OffsetQuery::MaxTimestamp,
        _ => return None,
    };

    Some(ListOffsetPart {
        key: PartitionKey {
            topic: TopicId(part.topic),
            partition: PartitionIndex(part.partition.to_native()),
        },
        isolation,
        leader_epoch: non_negative(part.epoch.to_native()).map(LeaderEpoch),
        query,
    })
}

/// Converts the outcome of one offset lookup to its response entry.
fn response_entry(outcome: Result<OffsetLookupResult, Error>) -> ListedPart {
    match outcome {
        Ok(located) => ListedPart {
            error: 0,
            offset: located.offset.0,
            time: located.timestamp.0,
            epoch: located.epoch.0,
        },
        Err(error) => error_entry(broker_error_code(&error)),
    }
}

/// Builds the response entry of a partition whose lookup has failed.
fn error_entry(code: ErrorCode) -> ListedPart {
    ListedPart { error: code.0, offset: -1, time: -1, epoch: -1 }
}
