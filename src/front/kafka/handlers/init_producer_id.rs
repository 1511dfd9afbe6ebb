//! InitProducerId: a fresh id for an idempotent producer, or a transactional id's, with an epoch
//! above all others.

use std::time::Duration;

use corelog_coordinator::transactions::{Init, Reply as Answer, Request};
use corelog_coordinator::{Error, Producer};
use corelog_rt::timeout;
use corelog_wire::kafka::{ErrorCode, InitProducerIdRequest, InitProducerIdResponse};

use super::super::call::{Call, Malformed};
use super::super::error::coordinator_code;
use super::transactions::{NO_ID, ask, producer};
use crate::connection::Reply;

/// How long a node that is cut off tries to get an id. It may still have some from before.
const CUT_OFF_WAIT_MAX: Duration = Duration::from_millis(500);

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = InitProducerIdRequest::decode(call.version, call.body())?;
    let failed = |error_code| InitProducerIdResponse {
        error_code,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let allowed = match request.transactional_id {
        Some(id) => call.rights().transactional_id(id),
        None => call.rights().producer_id(),
    };
    if let Err(denied) = allowed {
        return Ok(call.reply(&failed(denied.code())));
    }
    match request.transactional_id {
        // A producer that had an id and asks again (KIP-360) gets a new one too, as with Kafka.
        None => {}
        Some(id) => {
            return Ok(match transactional(call, id, &request).await {
                Ok(producer) => call.reply(&InitProducerIdResponse {
                    producer_id: producer.id.0,
                    producer_epoch: producer.epoch.0,
                    ..Default::default()
                }),
                Err(code) => call.reply(&failed(code)),
            });
        }
    }
    let broker = &call.context.broker;
    let given = match broker.is_cut_off() {
        false => broker.producer_id().await,
        // Only the controller has new ids. The client gets one from another node once it has lost this connection.
        true => match timeout(broker.runtime(), CUT_OFF_WAIT_MAX, broker.producer_id()).await {
            Ok(given) => given,
            Err(_) => return Ok(Reply::Close),
        },
    };
    let response = match given {
        Ok((id, epoch)) => InitProducerIdResponse {
            producer_id: id.0,
            producer_epoch: epoch.0,
            ..Default::default()
        },
        Err(_) => failed(NO_ID),
    };
    Ok(call.reply(&response))
}

async fn transactional(
    call: &Call,
    id: &str,
    request: &InitProducerIdRequest<'_>,
) -> Result<Producer, ErrorCode> {
    // A producer that goes on says both; one that begins says neither.
    let current = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (0.., 0..) => Some(producer(request.producer_id, request.producer_epoch)),
        _ => return Err(ErrorCode::INVALID_REQUEST),
    };
    if id.is_empty() {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let fresh = call.context.broker.producer_id().await;
    let (fresh, _) = fresh.map_err(|_| NO_ID)?;
    let init = Request::Init(Init {
        id: id.to_owned(),
        timeout_ms: request.transaction_timeout_ms,
        current,
        fresh,
    });
    match ask(&call.context, id, init).await {
        Ok(Answer::Producer(producer)) => Ok(producer),
        Ok(_) => unreachable!("a producer gets its id"),
        Err(Error::TimedOut) => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
        Err(error) => Err(coordinator_code(error)),
    }
}
