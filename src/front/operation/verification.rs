//! Verifies transactional batches with their coordinator before they are appended.
//!
//! A partition accepts the batches of a transaction that is already open there. The first batch
//! needs verification. Older clients have added its partition to the transaction themselves, and
//! newer ones (KIP-890) leave that to the broker. So a batch that arrives after its transaction has
//! ended can't open a hanging transaction.

use std::collections::BTreeMap;

use corelog_base::Role;
use corelog_broker::{Broker, Error, PartitionKey, Standing, StandingPart, Verified};
use corelog_coordinator::Producer;
use corelog_coordinator::transactions::Protocol;

use super::accept::{Accepted, Batches};
use super::fault::Fault;
use super::transactions::Transaction;

/// The data that is needed to verify one transactional batch.
struct Batch/*>TransactionalBatch*/ {
    /// The batch's index among the accepted batches of its request.
    place/*>index*/: usize,
    key: PartitionKey,
    topic/*>topic_name*/: String,
    producer: Producer,
    /// The topic's mirroring role and generation before the verification started.
    target/*>mirror_role*/: Target,
}

/// A topic's role in mirroring, and its generation.
type Target/*>VersionedMirrorRole*/ = (Role, u32);

impl Batches {
    /// Verifies the transactional batches with their coordinator, and removes the refused ones.
    /// Returns for each previous index the batch's new index or its error.
    ///
    /// The connection's next request must not start before this ends, or its batches could overtake
    /// these.
    pub(crate) async fn verify/*>verify_transactions*/(
        &mut self,
        broker: &Broker,
        transactional_id: &str,
        protocol: Protocol,
    ) -> Vec<Result<usize, Fault>> {
        let indexed = self.accepted.iter().enumerate();
        let batches: Vec<Batch> = indexed
            .filter_map(|(index, accepted)| Batch::of(broker, index, accepted))
            .collect();
        let mut new_indexes: Vec<Result<usize, Fault>> = (0..self.accepted.len()).map(Ok).collect();
        if batches.is_empty() {
            return new_indexes;
        }
        let results = judge(broker, transactional_id, protocol, &batches).await;
        for (batch, verification) in batches.iter().zip(results) {
            match verification {
                Ok(verified) => self.accepted[batch.place].verified = verified,
                Err(api_error) => new_indexes[batch.place] = Err(api_error),
            }
        }
        // Renumber the remaining batches.
        for (new, index) in new_indexes.iter_mut().flatten().enumerate() {
            *index = new;
        }
        let mut is_kept = new_indexes.iter().map(Result::is_ok);
        self.accepted.retain(|_| is_kept.next() == Some(true));
        new_indexes
    }
}

impl Batch {
    /// Describes an accepted batch. Returns `None` if it is not transactional, or its topic no
    /// longer exists.
    fn of/*>from_accepted*/(broker: &Broker, index: usize, accepted: &Accepted) -> Option<Self> {
        let key = accepted.key;
        let header = &accepted.header;
        if !header.attributes.is_transactional() {
            return None;
        }
        Some(Self {
            place: index,
            key,
            topic: broker.image(|image| image.topic(key.topic).map(|topic| topic.name.clone()))?,
            producer: Producer {
                id: header.producer_id,
                epoch: header.producer_epoch,
            },
            target: target(broker, key),
        })
    }
}

/// Returns the mirroring role and generation of a partition's topic. A topic without mirroring is
/// writable in generation 0.
fn target/*>current_mirror_role*/(broker: &Broker, key: PartitionKey) -> Target {
    let role = broker.image(|image| {
        let target = image.topic(key.topic)?.mirror()?;
        Some((target.role, target.generation))
    });
    role.unwrap_or_default()
}

/// Fails unless the topic has been writable during the whole verification.
///
/// The coordinator's confirmation is valid until the transaction's marker arrives, and only a
/// writable partition stores every marker.
fn stayed_writable/*>check_stayed_writable*/(before: Target, now: Target) -> Result<(), Fault> {
    if before == now && now.0 == Role::Writable {
        return Ok(());
    }
    let changing = Error::ReadOnly("its role in mirroring is changing".into());
    Err(Fault::from(&changing))
}

/// Queries the partitions, and then the coordinator for each batch that would open a transaction.
/// Returns the verification state or the error of each batch.
async fn judge/*>verify_batches*/(
    broker: &Broker,
    transactional_id: &str,
    protocol: Protocol,
    batches: &[Batch],
) -> Vec<Result<Verified, Fault>> {
    let parts = batches.iter().map(|batch| StandingPart {
        key: batch.key,
        producer: batch.producer.id,
        epoch: batch.producer.epoch,
    });
    let states = broker.standings(parts.collect()).await;
    let results = states.iter().map(|state| known(protocol, state));
    let mut results: Vec<Result<Verified, Fault>> = results.collect();
    // Only the first batch of a transaction in a partition needs the coordinator.
    let mut first_batches: BTreeMap<Producer, Vec<usize>> = BTreeMap::new();
    for (index, (batch, result)) in batches.iter().zip(&results).enumerate() {
        if !matches!(result, Ok(Verified::No) | Err(_)) {
            first_batches.entry(batch.producer).or_default().push(index);
        }
    }
    for (producer, indexes) in first_batches {
        let partitions = indexes.iter().map(|index| {
            let batch = &batches[*index];
            (batch.topic.clone(), batch.key.partition.0)
        });
        let transaction = Transaction {
            id: transactional_id,
            producer,
            protocol,
        };
        let outcomes = transaction.include(broker, partitions).await;
        for (index, outcome) in indexes.into_iter().zip(outcomes) {
            let batch = &batches[index];
            if let Err(error) = outcome {
                results[index] = Err(error.into());
            } else if let Err(api_error) = stayed_writable(batch.target, target(broker, batch.key)) {
                results[index] = Err(api_error);
            }
        }
    }
    results
}

/// Derives a batch's verification from the transaction's state in its partition. Any result but
/// [`Verified::No`] is only valid once the coordinator confirms it.
fn known/*>tentative_verification*/(protocol: Protocol, state: &Result<Standing, Error>) -> Result<Verified, Fault> {
    match state {
        Ok(Standing::Closed { .. }) if protocol == Protocol::Epochs => Ok(Verified::ByEpoch),
        Ok(Standing::Closed { ended }) => Ok(Verified::After(*ended)),
        // A new leader is still learning what is committed. It would hold the batch until then, and
        // refuse it permanently as unverified. Return a retriable error instead.
        Err(error @ Error::NotLeader { leader: None, .. }) => Err(Fault::from(error)),
        // The same would happen on a mirror topic that is promoted before the batch arrives.
        Err(error @ Error::ReadOnly(_)) => Err(Fault::from(error)),
        // An open transaction needs no verification. The partition itself refuses the batch if the
        // producer is fenced or another node leads.
        Ok(Standing::Open | Standing::Fenced) | Err(_) => Ok(Verified::No),
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{LeaderEpoch, NodeId, Offset};
    use corelog_wire::kafka::ErrorCode;

    use super::*;

    #[test]
    fn a_verification_does_not_outlast_a_fence() {
        let first = Target::default();
        let fenced = (Role::Fenced, 1);
        let lifted = (Role::Writable, 2);
        assert!(stayed_writable(first, first).is_ok() && stayed_writable(lifted, lifted).is_ok());
        for (before, now) in [(first, lifted), (fenced, fenced), (fenced, lifted)] {
            let api_error = stayed_writable(before, now).unwrap_err();
            assert_eq!(api_error.code, ErrorCode::KAFKA_STORAGE_ERROR);
        }
    }

    #[test]
    fn what_a_new_leader_does_not_know_yet_is_asked_again/*>a_new_leader_that_is_not_ready_causes_a_retriable_error*/() {
        let moved = |leader| Error::NotLeader {
            leader,
            epoch: LeaderEpoch(2),
        };
        let api_error = known(Protocol::Classic, &Err(moved(None))).unwrap_err();
        assert_eq!(api_error.code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        // The partition names the leader itself.
        let elsewhere = known(Protocol::Classic, &Err(moved(Some(NodeId(2)))));
        assert_eq!(elsewhere.unwrap(), Verified::No);
        let ended = Some(Offset(7));
        for (protocol, expected) in [
            (Protocol::Classic, Verified::After(ended)),
            (Protocol::Epochs, Verified::ByEpoch),
        ] {
            let closed = known(protocol, &Ok(Standing::Closed { ended }));
            assert_eq!(closed.unwrap(), expected);
        }
    }
}
