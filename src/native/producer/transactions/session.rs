//! A producer's ownership of its transactional id, and its requests to coordinators.

use std::time::Duration;

use corelog_base::{Pauses, ProducerEpoch, ProducerId, entropy};
use corelog_connect::{Backoff, Failure};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::transactions::{
    ArchivedProducer, EndTransactionRequest, EndTransactionResponse, InitTransactionsRequest,
    InitTransactionsResponse, Producer, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::super::lane::Identity;
use crate::coordinator::Coordinator;
use crate::error::check;
use crate::options::UNKNOWN_TOPIC_TRIES;
use crate::reply::Reply;
use crate::{Client, Error, GroupOffsets, Kind};

/// The longest pause between attempts at a coordinator. It is short, because markers are written,
/// and a member gets its next epoch, within moments.
const PAUSE_MAX/*>RETRY_PAUSE_MAX*/: Duration = Duration::from_millis(100);

/// The way in which a transaction is to end.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum End/*>EndDecision*/ {
    Commit,
    Abort,
}

/// A producer's transactional id, with its current epoch and its transaction coordinator.
#[derive(Clone)]
pub(super) struct Session/*>TransactionSession*/ {
    pub client: Client,
    pub id/*>transactional_id*/: String,
    /// The producer id and epoch of the open transaction, or of the next one.
    pub identity: Identity,
    coordinator: Coordinator,
}

impl Session {
    /// Sends InitTransactions, with retries. That takes over the transactional id, and fences its
    /// previous producer.
    pub(super) async fn start(client: Client, id: String, timeout_ms: u32) -> Result<Self, Error> {
        let coordinator = Coordinator::of_transaction(&client, &id);
        let request = InitTransactionsRequest {
            transactional_id: id.clone(),
            timeout_ms,
            current: None,
        };
        let decode = |reply: &Reply| -> Result<Identity, Error> {
            let response = reply.meta.read::<InitTransactionsResponse>()?;
            let code = response.error.to_native();
            check(code, reason(code), || {
                format!("take the transactional id '{id}'")
            })?;
            Ok(identity_of(&response.producer))
        };
        let mut backoff = Tries::new(&client);
        let identity = loop {
            match coordinator.call(&request, Duration::ZERO, decode).await {
                Ok(identity) => break identity,
                Err(error) => backoff.again(error).await?,
            }
        };
        tracing::info!(transactional_id = %id, ?identity, "took a transactional id");
        Ok(Self {
            client,
            id,
            identity,
            coordinator,
        })
    }

    /// Returns the producer id and epoch in the form that requests carry.
    fn producer/*>wire_identity*/(&self) -> Producer {
        Producer {
            id: self.identity.id.0,
            epoch: self.identity.epoch.0,
        }
    }

    /// Adds offsets to the open transaction, at their group's coordinator.
    pub(super) async fn send_offsets(
        &self,
        group: &Coordinator,
        offsets: &GroupOffsets,
    ) -> Result<(), Error> {
        let mut backoff = Tries::new(&self.client);
        loop {
            let request = TxnOffsetCommitRequest {
                transactional_id: self.id.clone(),
                producer: self.producer(),
                offsets: offsets.request()?,
            };
            let count = request.offsets.parts.len();
            let decode = |reply: &Reply| check_offsets(reply, offsets.group(), count);
            match group.call(&request, Duration::ZERO, decode).await {
                Ok(()) => return Ok(()),
                Err(error) => backoff.again(error).await?,
            }
        }
    }

    /// Sends one EndTransaction request, which is safe to repeat. Returns the next transaction's
    /// identity, which has a new producer id once the epochs are used up.
    pub(super) async fn end/*>try_end*/(&self, end: End) -> Result<Identity, Error> {
        let request = EndTransactionRequest {
            transactional_id: self.id.clone(),
            producer: self.producer(),
            commit: end == End::Commit,
        };
        let decode = |reply: &Reply| -> Result<Identity, Error> {
            let response = reply.meta.read::<EndTransactionResponse>()?;
            let code = response.error.to_native();
            check(code, reason(code), || {
                format!("end a transaction of '{}'", self.id)
            })?;
            Ok(identity_of(&response.producer))
        };
        self.coordinator.call(&request, Duration::ZERO, decode).await
    }
}

fn identity_of/*>decode_identity*/(producer: &ArchivedProducer) -> Identity {
    Identity {
        id: ProducerId(producer.id.to_native()),
        epoch: ProducerEpoch(producer.epoch.to_native()),
    }
}

/// Returns an explanation for a transaction coordinator's error code, or an empty string.
fn reason/*>explain_code*/(code: i16) -> &'static str {
    match ErrorCode(code) {
        ErrorCode::PRODUCER_FENCED => "another producer has taken the id",
        ErrorCode::INVALID_PRODUCER_ID_MAPPING => "the id has expired, or another producer has it",
        ErrorCode::INVALID_TRANSACTION_TIMEOUT => "the timeout is above transaction.max.timeout.ms",
        _ => "",
    }
}

/// Checks that a TxnOffsetCommit response accepts all `count` offsets.
fn check_offsets/*>check_offsets_response*/(reply: &Reply, group: &str, count: usize) -> Result<(), Error> {
    let response = &reply.meta.read::<TxnOffsetCommitResponse>()?.offsets;
    for code in std::iter::once(&response.error).chain(response.parts.iter()) {
        check(code.to_native(), "", || {
            format!("add offsets of group '{group}' to the transaction")
        })?;
    }
    if response.parts.len() != count {
        let context = "the TxnOffsetCommit response doesn't match the requested partitions";
        return Err(Error::new(Kind::Protocol, context));
    }
    Ok(())
}

/// The retry state of one request to a coordinator.
struct Tries/*>CoordinatorBackoff*/(Backoff);

/// An error for which a stale member epoch also counts as retriable, because the next request
/// carries the current epoch.
struct Failed/*>CoordinatorFailure*/(Error);

impl Tries {
    fn new(client: &Client) -> Self {
        let options = client.options();
        let max = options.backoff_max.min(PAUSE_MAX);
        let pauses = Pauses::new(options.backoff_min, max, entropy());
        Self(Backoff::new(pauses, options.retry_for).unknown_topic_tries(UNKNOWN_TOPIC_TRIES))
    }

    /// Sleeps before the next attempt, or returns `error` if it is not to be retried.
    async fn again/*>wait_before_retry*/(&mut self, error: Error) -> Result<(), Error> {
        let log_retry = |Failed(error): Failed, pause: Duration| {
            tracing::debug!(%error, ?pause, "retrying a request to the coordinator");
        };
        let waited = self.0.again(Failed(error), log_retry).await;
        waited.map_err(|failed| failed.0)
    }
}

impl Failure for Failed {
    fn may_pass(&self) -> bool {
        match self.0.kind {
            Kind::Broker(ErrorCode::ILLEGAL_GENERATION | ErrorCode::STALE_MEMBER_EPOCH) => true,
            _ => self.0.is_retriable(),
        }
    }

    fn names_unknown_topic(&self) -> bool {
        self.0.is_unknown_topic() || self.0.kind == Kind::Broker(ErrorCode::UNKNOWN_TOPIC_ID)
    }
}

#[cfg(test)]
mod tests {
    use corelog_wire::native::groups::OffsetCommitResponse;
    use corelog_wire::native::{Header, Limits, META_BYTES_MAX, encode};

    use super::*;

    /// Checks a response to a request with two offsets. The error is whether they would be sent
    /// again.
    fn outcome(error: ErrorCode, parts: &[ErrorCode]) -> Result<(), bool> {
        let offsets = OffsetCommitResponse {
            error: error.0,
            parts: parts.iter().map(|code| code.0).collect(),
        };
        let frame = encode(1, 0, &TxnOffsetCommitResponse { offsets }, vec![]);
        let frame: Vec<u8> = frame.unwrap().concat();
        let limits = Limits {
            meta_bytes_max: META_BYTES_MAX,
            payload_bytes_max: 0,
        };
        let header = Header::parse(&frame, limits).unwrap();
        let reply = Reply::of(header, frame.into()).unwrap();
        check_offsets(&reply, "g", 2).map_err(|error| Failed(error).may_pass())
    }

    #[test]
    fn offsets_are_in_the_transaction_only_if_each_was_accepted() {
        let none = ErrorCode::NONE;
        let old = ErrorCode::ILLEGAL_GENERATION;
        assert_eq!(outcome(none, &[none, none]), Ok(()));
        assert_eq!(outcome(none, &[none]), Err(false));
        assert_eq!(outcome(none, &[none, old]), Err(true));
        assert_eq!(outcome(ErrorCode::STALE_MEMBER_EPOCH, &[]), Err(true));
        assert_eq!(outcome(ErrorCode::UNKNOWN_MEMBER_ID, &[]), Err(false));
    }
}
