//! Batches in transactions: what their coordinator says of them before they are appended.
//!
//! A partition takes batches of a transaction that is open there. A first batch is verified: older
//! clients have named its partition to the coordinator, newer ones (KIP-890) leave that to the
//! broker. So no batch that comes late, after its transaction has ended, opens one that nobody ends.

use std::collections::BTreeMap;

use corelog_broker::{PartitionKey, Standing, StandingPart, Verified};
use corelog_coordinator::transactions::{Add, Partitions, Protocol, Reply, Request, Verify};
use corelog_coordinator::{Error, Producer};
use corelog_record::BatchHeader;
use corelog_wire::kafka::ProduceRequest;

use super::super::call::{Call, Fault};
use super::super::error::coordinator_code;
use super::transactions::ask;
use crate::operation::Checked;

/// From this version on, partitions join a transaction by being written.
const IMPLICIT_VERSION_MIN: i16 = 12;

/// A batch in a transaction, and the name of its topic.
pub(super) struct Batch {
    pub(super) key: PartitionKey,
    pub(super) topic: String,
    pub(super) producer: Producer,
}

impl Batch {
    /// None for a batch that is in no transaction.
    pub(super) fn of(key: PartitionKey, header: &BatchHeader, topic: &str) -> Option<Self> {
        header.attributes.is_transactional().then(|| Self {
            key,
            topic: topic.to_owned(),
            producer: Producer {
                id: header.producer_id,
                epoch: header.producer_epoch,
            },
        })
    }
}

/// One forbidden transactional id refuses the whole request.
pub(super) fn check_transactions(call: &Call, request: &ProduceRequest<'_>) -> Checked {
    if !call.context.access.is_enforced() {
        return Ok(());
    }
    for topic in request.topic_data.iter() {
        for partition in topic.partition_data.iter() {
            let batch = partition.records.bytes().unwrap_or_default();
            call.rights().batch(request.transactional_id, batch)?;
        }
    }
    Ok(())
}

/// What is known of each batch's transaction, or why the batch is refused.
pub(super) async fn verify(
    call: &Call,
    id: &str,
    batches: &[Batch],
) -> Vec<Result<Verified, Fault>> {
    let parts = batches.iter().map(|batch| StandingPart {
        key: batch.key,
        producer: batch.producer.id,
        epoch: batch.producer.epoch,
    });
    let standings = call.context.broker.standings(parts.collect()).await;
    let found = standings.iter().map(|found| known(call.version, found));
    let mut found: Vec<Result<Verified, Fault>> = found.collect();
    let mut first: BTreeMap<Producer, Vec<usize>> = BTreeMap::new();
    for (place, (batch, found)) in batches.iter().zip(&found).enumerate() {
        if !matches!(found, Ok(Verified::No) | Err(_)) {
            first.entry(batch.producer).or_default().push(place);
        }
    }
    for (producer, places) in first {
        let outcomes = ask_about(call, id, producer, batches, &places).await;
        for (place, outcome) in places.into_iter().zip(outcomes) {
            if let Err(error) = outcome {
                found[place] = Err(Fault::new(coordinator_code(error), error.to_string()));
            }
        }
    }
    found
}

/// What is known of a batch where its partition says this; more than nothing if its coordinator agrees.
fn known(
    version: i16,
    standing: &Result<Standing, corelog_broker::Error>,
) -> Result<Verified, Fault> {
    use corelog_broker::Error;
    match standing {
        Ok(Standing::Closed { .. }) if version >= IMPLICIT_VERSION_MIN => Ok(Verified::ByEpoch),
        Ok(Standing::Closed { ended }) => Ok(Verified::After(*ended)),
        // The leader learns just now what is committed. It would keep the batch until it knows, and then
        // refuse it for good, because nobody has verified it.
        Err(error @ Error::NotLeader { leader: None, .. }) => Err(Fault::from(error)),
        // What is open goes on; what is fenced or led elsewhere is refused by the partition itself.
        Ok(Standing::Open | Standing::Fenced) | Err(_) => Ok(Verified::No),
    }
}

async fn ask_about(
    call: &Call,
    id: &str,
    producer: Producer,
    batches: &[Batch],
    places: &[usize],
) -> Vec<Result<(), Error>> {
    let named = places.iter().map(|place| {
        let batch = &batches[*place];
        (batch.topic.clone(), batch.key.partition.0)
    });
    let request = match call.version {
        IMPLICIT_VERSION_MIN.. => {
            let mut partitions = Partitions::new();
            for (topic, index) in named {
                partitions.entry(topic).or_default().insert(index);
            }
            Request::Add(Add {
                id: id.to_owned(),
                producer,
                protocol: Protocol::Epochs,
                partitions,
            })
        }
        _ => Request::Verify(Verify {
            id: id.to_owned(),
            producer,
            partitions: named.collect(),
        }),
    };
    match ask(&call.context, id, request).await {
        Ok(Reply::Partitions(outcomes)) => outcomes,
        Ok(_) => vec![Ok(()); places.len()],
        Err(error) => vec![Err(error); places.len()],
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{LeaderEpoch, NodeId, Offset};
    use corelog_wire::kafka::ErrorCode;

    use super::*;

    #[test]
    fn what_a_new_leader_does_not_know_yet_is_asked_again() {
        let moved = |leader| corelog_broker::Error::NotLeader {
            leader,
            epoch: LeaderEpoch(2),
        };
        let fault = known(9, &Err(moved(None))).unwrap_err();
        assert_eq!(fault.code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        // The partition names the leader itself.
        let elsewhere = known(9, &Err(moved(Some(NodeId(2)))));
        assert_eq!(elsewhere.unwrap(), Verified::No);
        let ended = Some(Offset(7));
        for (version, expected) in [(11, Verified::After(ended)), (12, Verified::ByEpoch)] {
            let closed = known(version, &Ok(Standing::Closed { ended }));
            assert_eq!(closed.unwrap(), expected);
        }
    }
}
