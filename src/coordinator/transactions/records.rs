//! Records of `__transaction_state`, as Kafka 4.4 writes them.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, ProducerEpoch, ProducerId, TimestampMs};
use corelog_wire::kafka::internal::{
    TransactionLogKey, TransactionLogPartitions, TransactionLogValue,
};

use super::Protocol;
use super::transaction::{EPOCH_MAX, Phase, Transaction};
use crate::{Producer, Stored};

/// The version of a record's value, which Kafka writes from transaction version 1 on.
const VALUE_VERSION: i16 = 1;
/// The transaction version from which each transaction has its own epoch.
const VERSION_OF_EPOCHS/*>KIP_890_TRANSACTION_VERSION*/: i16 = 2;
const NO_ID/*>NO_PRODUCER_ID*/: i64 = -1;
const NO_EPOCH/*>NO_PRODUCER_EPOCH*/: i16 = -1;

fn key/*>record_key*/(id: &str) -> bytes::Bytes {
    let key = TransactionLogKey {
        transactional_id: id,
    };
    key.encode().expect("an id from a request can be stored")
}

/// Returns the record that deletes a transactional id.
pub(super) fn gone/*>tombstone*/(id: &str) -> Stored {
    Stored {
        key: key(id),
        value: None,
    }
}

/// Returns the record with the whole state of a transactional id.
pub(super) fn stored/*>encode_state*/(id: &str, transaction: &Transaction) -> Stored {
    let topics = transaction.partitions.iter();
    let partitions = topics.map(|(topic, indexes)| TransactionLogPartitions {
        topic,
        partition_ids: indexes.iter().copied().collect(),
    });
    let has_partitions = !matches!(transaction.phase, Phase::Empty);
    let encode_id = |id: Option<ProducerId>| id.map_or(NO_ID, |id| id.0);
    let value = TransactionLogValue {
        producer_id: transaction.producer.id.0,
        producer_epoch: transaction.producer.epoch.0,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: status(transaction.phase),
        transaction_partitions: has_partitions.then(|| partitions.collect()),
        transaction_last_update_timestamp_ms: transaction.updated.0,
        transaction_start_timestamp_ms: transaction.started.0,
        previous_producer_id: encode_id(transaction.previous),
        next_producer_id: encode_id(transaction.next),
        client_transaction_version: match transaction.protocol {
            Protocol::Classic => 0,
            Protocol::Epochs => VERSION_OF_EPOCHS,
        },
        next_producer_epoch: match transaction.next {
            Some(_) => 0,
            None => NO_EPOCH,
        },
        last_producer_epoch: transaction.last_epoch.map_or(NO_EPOCH, |epoch| epoch.0),
    };
    let value = value.encode(VALUE_VERSION);
    Stored {
        key: key(id),
        value: Some(value.expect("the fields of requests fit into a record")),
    }
}

/// Restores the state of a transactional id from its record. Returns `None` if the id has expired.
pub(super) fn restored/*>decode_state*/(value: &TransactionLogValue<'_>) -> Option<Transaction> {
    let decode_id = |id: i64| (id >= 0).then_some(ProducerId(id));
    let mut transaction = Transaction::new(Producer {
        id: ProducerId(value.producer_id),
        epoch: ProducerEpoch(value.producer_epoch),
    });
    transaction.phase = phase(value.transaction_status)?;
    transaction.previous = decode_id(value.previous_producer_id);
    transaction.next = decode_id(value.next_producer_id);
    transaction.timeout_ms = value.transaction_timeout_ms;
    transaction.protocol = match value.client_transaction_version {
        VERSION_OF_EPOCHS.. => Protocol::Epochs,
        _ => Protocol::Classic,
    };
    for topic in value.transaction_partitions.iter().flat_map(|t| t.iter()) {
        let indexes: BTreeSet<i32> = topic.partition_ids.iter().collect_tree();
        transaction
            .partitions
            .insert(topic.topic.to_owned(), indexes);
    }
    transaction.started = TimestampMs(value.transaction_start_timestamp_ms);
    transaction.updated = TimestampMs(value.transaction_last_update_timestamp_ms);
    transaction.last_epoch = last_epoch(value, &transaction);
    if value.producer_epoch < 0 {
        // A log may hold an epoch that has overflowed. Partitions then have the highest epoch, and
        // accept a marker with it under the classic protocol.
        transaction.producer.epoch = ProducerEpoch(i16::MAX);
        transaction.protocol = Protocol::Classic;
    }
    Some(transaction)
}

/// Returns the producer's epoch before its last bump.
///
/// Not every record has it. For a transaction that has ended under KIP-890 it is derived, because
/// the producer may have missed the reply with its new epoch.
fn last_epoch/*>decode_last_epoch*/(value: &TransactionLogValue<'_>, transaction: &Transaction) -> Option<ProducerEpoch> {
    let ended = matches!(
        transaction.phase,
        Phase::Prepared { .. } | Phase::Complete { .. }
    );
    let last = match (value.last_producer_epoch, value.producer_epoch) {
        (NO_EPOCH, _) if !ended || transaction.protocol == Protocol::Classic => return None,
        (NO_EPOCH, 0) => transaction.previous.map_or(NO_EPOCH, |_| EPOCH_MAX),
        (NO_EPOCH, epoch) => epoch.saturating_sub(1),
        (stored, _) => stored,
    };
    (last >= 0).then_some(ProducerEpoch(last))
}

/// Returns Kafka's number for the state of a transaction.
fn status/*>encode_status*/(phase: Phase) -> i8 {
    match phase {
        Phase::Empty => 0,
        Phase::Ongoing => 1,
        Phase::Prepared { committed: true } => 2,
        Phase::Prepared { committed: false } => 3,
        Phase::Complete { committed: true } => 4,
        Phase::Complete { committed: false } => 5,
    }
}

/// Decodes Kafka's number for the state of a transaction. Returns `None` for 6, an expired id, and
/// for unknown numbers.
///
/// 7 is Kafka's transient `PrepareEpochFence`. It is never written here, and is read as ongoing.
fn phase/*>decode_status*/(status: i8) -> Option<Phase> {
    Some(match status {
        0 => Phase::Empty,
        1 | 7 => Phase::Ongoing,
        2 => Phase::Prepared { committed: true },
        3 => Phase::Prepared { committed: false },
        4 => Phase::Complete { committed: true },
        5 => Phase::Complete { committed: false },
        _ => return None,
    })
}
