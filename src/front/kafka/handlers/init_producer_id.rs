//! InitProducerId: a fresh id for an idempotent producer, or a transactional id's, with an epoch
//! above all others.

use std::time::Duration;

use corelog_rt::timeout;
use corelog_wire::kafka::{InitProducerIdRequest, InitProducerIdResponse};

use super::super::call::{Call, Malformed};
use crate::connection::Reply;
use crate::operation::transactions::{NO_ID, init, producer};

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
    let rights = call.rights();
    if let Some(id) = request.transactional_id {
        // A producer that goes on says both; one that begins says neither.
        let said = producer(request.producer_id, request.producer_epoch);
        let current = (said != producer(-1, -1)).then_some(said);
        let given = init(&rights, id, request.transaction_timeout_ms, current).await;
        return Ok(call.reply(&match given {
            Ok(producer) => InitProducerIdResponse {
                producer_id: producer.id.0,
                producer_epoch: producer.epoch.0,
                ..Default::default()
            },
            Err(code) => failed(code),
        }));
    }
    // A producer that had an id and asks again (KIP-360) gets a new one too, as with Kafka.
    if let Err(denied) = rights.producer_id() {
        return Ok(call.reply(&failed(denied.code())));
    }
    let broker = &call.context.broker;
    let given = if broker.is_cut_off() {
        // Only the controller has new ids. The client gets one from another node once it has lost this connection.
        match timeout(broker.runtime(), CUT_OFF_WAIT_MAX, broker.producer_id()).await {
            Ok(given) => given,
            Err(_) => return Ok(Reply::Close),
        }
    } else {
        broker.producer_id().await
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
