//! The messages of transactions. Frozen, as [`super::v1`] is.
//!
//! As in KIP-890, a partition or a group joins a transaction by being written, and each end gives a
//! new epoch.

use rkyv::{Archive, Deserialize, Serialize};

use super::frame::messages;
use super::groups::{OffsetCommitRequest, OffsetCommitResponse};
use super::header::FLAG_RESPONSE;
use super::{v1, v2};

messages! {
    1;
    InitTransactionsRequest: InitTransactions 0;
    InitTransactionsResponse: InitTransactions FLAG_RESPONSE, |m| [m.error];
    TxnOffsetCommitRequest: TxnOffsetCommit 0;
    TxnOffsetCommitResponse: TxnOffsetCommit FLAG_RESPONSE, |m| [m.offsets.first_error()];
    EndTransactionRequest: EndTransaction 0;
    EndTransactionResponse: EndTransaction FLAG_RESPONSE, |m| [m.error];
}

messages! {
    3;
    ProduceRequest: Produce 0;
    ProduceResponse: Produce FLAG_RESPONSE, |m| m.parts.iter().map(|part| part.error);
}

/// The producer id and epoch under which a transaction runs.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Debug)]
pub struct TxnProducer {
    pub id: i64,
    pub epoch: i16,
}

/// Takes over a transactional id: aborts its open transaction, and fences its earlier producers.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct InitTransactionsRequest {
    pub transactional_id: String,
    /// The time after which the coordinator aborts an open transaction.
    pub timeout_ms: u32,
    /// The id and epoch of a producer that wants to continue (KIP-360). It is refused if another
    /// producer has taken the transactional id.
    pub current: Option<TxnProducer>,
}

/// The producer id and epoch for the first transaction.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct InitTransactionsResponse {
    pub error: i16,
    pub producer: TxnProducer,
}

/// Appends batches as part of a transaction. This is version 3 of Produce, and other producers keep
/// using version 2.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProduceRequest {
    pub transactional_id: String,
    pub acks: i16,
    pub timeout_ms: u32,
    pub parts: Vec<v1::ProducePart>,
}

/// The result of each batch in request order, as in version 2.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProduceResponse {
    pub parts: Vec<v2::ProducedPart>,
}

/// Adds a group's offsets to a transaction. It is sent to the group's coordinator.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct TxnOffsetCommitRequest {
    pub transactional_id: String,
    pub producer: TxnProducer,
    pub offsets: OffsetCommitRequest,
}

/// The result of adding offsets to a transaction.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct TxnOffsetCommitResponse {
    pub offsets: OffsetCommitResponse,
}

/// Commits or aborts a transaction.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct EndTransactionRequest {
    pub transactional_id: String,
    pub producer: TxnProducer,
    /// True to commit, false to abort.
    pub commit: bool,
}

/// The result of a commit or an abort.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct EndTransactionResponse {
    pub error: i16,
    /// The id and epoch for the next transaction, whose sequence numbers start at 0.
    pub producer: TxnProducer,
}
