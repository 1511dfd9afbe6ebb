//! Decodes Produce responses.

use corelog_base::{Offset, TimestampMs};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::{Api, Message, transactions, v2};

use super::ack::AppendedBatch;
use crate::error::check_code;
use crate::reply::Reply;
use crate::{Error, Kind};

/// Returns the usual cause of a refusal, or an empty text. A Produce response has only the code.
fn refusal_hint(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::MESSAGE_TOO_LARGE => "it exceeds the topic's max.message.bytes",
        ErrorCode::INVALID_RECORD => {
            "one of its records is invalid, such as one without a key in a compacted topic, \
             or without a registered schema in a topic that validates schemas"
        }
        _ => "",
    }
}

/// Decodes the result of each batch from a Produce response, in request order.
///
/// # Errors
/// `Protocol` if the reply is not a Produce response for `count` batches.
pub(super) fn decode_outcomes(
    reply: &Reply,
    count: usize,
) -> Result<Vec<Result<AppendedBatch, Error>>, Error> {
    let parts = if reply.meta.header().version == transactions::ProduceResponse::VERSION {
        reply.check_api(Api::Produce, transactions::ProduceResponse::VERSION)?;
        &reply.meta.read::<transactions::ProduceResponse>()?.parts
    } else {
        reply.check_api(Api::Produce, v2::ProduceResponse::VERSION)?;
        &reply.meta.read::<v2::ProduceResponse>()?.parts
    };
    if parts.len() != count {
        let context = "the Produce response doesn't match the requested partitions";
        return Err(Error::new(Kind::Protocol, context));
    }

    let outcomes = parts.iter().map(|part| {
        let error = part.error.to_native();
        check_code(error, refusal_hint(ErrorCode(error)), || "write a batch".to_owned())?;
        Ok(AppendedBatch {
            base_offset: Offset(part.base_offset.to_native()),
            append_time: Some(TimestampMs(part.append_time.to_native())).filter(|time| time.0 >= 0),
        })
    });
    Ok(outcomes.collect())
}
