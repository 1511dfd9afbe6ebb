//! AddOffsetsToTxn and EndTxn.

use corelog_coordinator::transactions::{Add, Protocol, Request};
use corelog_wire::kafka::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, EndTxnRequest, EndTxnResponse, ErrorCode,
};

use super::super::call::{Call, Malformed};
use super::super::error::coordinator_code;
use crate::connection::Reply;
use crate::operation::transactions::{Transaction, ask, offsets_partition, producer};

/// The first version of EndTxn in which each transaction has an epoch of its own (KIP-890).
const EPOCHS_VERSION_MIN: i16 = 5;

/// Handles AddOffsetsToTxn: adds the partition with a group's offsets to a transaction.
pub(in super::super) async fn add_offsets(call: &Call) -> Result<Reply, Malformed> {
    let request = AddOffsetsToTxnRequest::decode(call.version, call.body())?;
    let id = request.transactional_id;
    let authorizer = call.rights();
    if let Err(denied) = authorizer
        .transactional_id(id)
        .and_then(|()| authorizer.group(request.group_id))
    {
        return Ok(call.reply(&AddOffsetsToTxnResponse {
            error_code: denied.code(),
            ..Default::default()
        }));
    }
    let added = match offsets_partition(&call.context.broker, request.group_id).await {
        Ok(partitions) => {
            let add = Add {
                id: id.to_owned(),
                producer: producer(request.producer_id, request.producer_epoch),
                protocol: Protocol::Classic,
                partitions,
            };
            ask(&call.context.broker, id, Request::Add(add)).await
        }
        Err(error) => Err(error),
    };
    let error_code = added.map_or_else(coordinator_code, |_| ErrorCode::NONE);
    Ok(call.reply(&AddOffsetsToTxnResponse {
        error_code,
        ..Default::default()
    }))
}

/// Handles EndTxn: commits or aborts a transaction.
pub(in super::super) async fn end(call: &Call) -> Result<Reply, Malformed> {
    let request = EndTxnRequest::decode(call.version, call.body())?;
    let transaction = Transaction {
        id: request.transactional_id,
        producer: producer(request.producer_id, request.producer_epoch),
        protocol: match call.version {
            EPOCHS_VERSION_MIN.. => Protocol::Epochs,
            _ => Protocol::Classic,
        },
    };
    let ended = transaction.end(&call.rights(), request.committed).await;
    Ok(call.reply(&match ended {
        Ok(next) if call.version >= EPOCHS_VERSION_MIN => EndTxnResponse {
            producer_id: next.id.0,
            producer_epoch: next.epoch.0,
            ..Default::default()
        },
        Ok(_) => EndTxnResponse::default(),
        Err(error_code) => EndTxnResponse {
            error_code,
            ..Default::default()
        },
    }))
}
