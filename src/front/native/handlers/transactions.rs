//! InitTransactions and EndTransaction.

use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::transactions::{
    EndTransactionRequest, EndTransactionResponse, InitTransactionsRequest,
    InitTransactionsResponse, Producer,
};

use super::super::call::{Call, Malformed};
use super::names::{name, transaction};
use crate::connection::Reply;
use crate::operation::transactions;

/// How many times the frame a request takes, decoded.
const WORK_TIMES: u64 = 2;

pub(in super::super) async fn init(call: &Call) -> Result<Reply, Malformed> {
    let _credit = call.admit(call.frame_bytes() * WORK_TIMES).await;
    let view = call.view()?;
    let request = view.read::<InitTransactionsRequest>()?;
    let timeout_ms = i32::try_from(request.timeout_ms.to_native()).unwrap_or(i32::MAX);
    let current = request.current.as_ref();
    let current = current.map(|of| transactions::producer(of.id.to_native(), of.epoch.to_native()));
    let (error, producer) = told(match name(&request.transactional_id) {
        Ok(id) => transactions::init(&call.rights(), id, timeout_ms, current).await,
        Err(error) => Err(error.into()),
    });
    Ok(call.reply(&InitTransactionsResponse { error, producer }))
}

pub(in super::super) async fn end(call: &Call) -> Result<Reply, Malformed> {
    let _credit = call.admit(call.frame_bytes() * WORK_TIMES).await;
    let view = call.view()?;
    let request = view.read::<EndTransactionRequest>()?;
    let ended = match transaction(&request.transactional_id, &request.producer) {
        Ok(transaction) => transaction.end(&call.rights(), request.commit).await,
        Err(error) => Err(error.into()),
    };
    let (error, producer) = told(ended);
    Ok(call.reply(&EndTransactionResponse { error, producer }))
}

fn told(given: Result<corelog_coordinator::Producer, ErrorCode>) -> (i16, Producer) {
    let (error, id, epoch) = match given {
        Ok(producer) => (0, producer.id.0, producer.epoch.0),
        Err(code) => (code.0, -1, -1),
    };
    (error, Producer { id, epoch })
}
