//! The messages of transactions. Frozen, as [`super::v1`] is.
//!
//! As in KIP-890, a partition or a group joins a transaction by being written, and each end gives a new epoch.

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

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Debug)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

/// Aborts the id's open transaction, and fences its earlier producers.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct InitTransactionsRequest {
    pub transactional_id: String,
    pub timeout_ms: u32,
    /// Of a producer that goes on (KIP-360). It is refused if another one has taken the id.
    pub current: Option<Producer>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct InitTransactionsResponse {
    pub error: i16,
    pub producer: Producer,
}

/// Version 3 of Produce: version 2 for batches in a transaction. Other producers stay with version 2.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProduceRequest {
    pub transactional_id: String,
    pub acks: i16,
    pub timeout_ms: u32,
    pub parts: Vec<v1::ProducePart>,
}

/// As in version 2.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct ProduceResponse {
    pub parts: Vec<v2::Produced>,
}

/// For the group's coordinator.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct TxnOffsetCommitRequest {
    pub transactional_id: String,
    pub producer: Producer,
    pub offsets: OffsetCommitRequest,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct TxnOffsetCommitResponse {
    pub offsets: OffsetCommitResponse,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct EndTransactionRequest {
    pub transactional_id: String,
    pub producer: Producer,
    /// False aborts.
    pub commit: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct EndTransactionResponse {
    pub error: i16,
    /// For the next transaction, whose sequence numbers start at 0.
    pub producer: Producer,
}
