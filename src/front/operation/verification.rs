//! Batches in transactions: what their coordinator says of them before they are appended.
//!
//! A partition takes batches of a transaction that is open there. A first batch is verified: older
//! clients have named its partition to the coordinator, newer ones (KIP-890) leave that to the
//! broker. So no batch that comes late, after its transaction has ended, opens one that nobody ends.

use std::collections::BTreeMap;

use corelog_base::Role;
use corelog_broker::{Broker, Error, PartitionKey, Standing, StandingPart, Verified};
use corelog_coordinator::Producer;
use corelog_coordinator::transactions::Protocol;

use super::accept::{Accepted, Batches};
use super::fault::Fault;
use super::transactions::Transaction;

/// A batch in a transaction, and the name of its topic.
struct Batch {
    /// Among those that were accepted.
    place: usize,
    key: PartitionKey,
    topic: String,
    producer: Producer,
    /// Of its topic, before anybody was asked.
    target: Target,
}

/// A topic's role in mirroring, and its generation.
type Target = (Role, u32);

impl Batches {
    /// Takes out the batches that their coordinator refuses. Gives for each place until now the new one, or the refusal.
    /// The connection's next request must not start before this ends, or its batches could overtake these.
    pub(crate) async fn verify(
        &mut self,
        broker: &Broker,
        id: &str,
        protocol: Protocol,
    ) -> Vec<Result<usize, Fault>> {
        let all = self.accepted.iter().enumerate();
        let batches: Vec<Batch> = all
            .filter_map(|(place, accepted)| Batch::of(broker, place, accepted))
            .collect();
        let mut places: Vec<Result<usize, Fault>> = (0..self.accepted.len()).map(Ok).collect();
        if batches.is_empty() {
            return places;
        }
        let found = judge(broker, id, protocol, &batches).await;
        for (batch, found) in batches.iter().zip(found) {
            match found {
                Ok(verified) => self.accepted[batch.place].verified = verified,
                Err(fault) => places[batch.place] = Err(fault),
            }
        }
        for (new, place) in places.iter_mut().flatten().enumerate() {
            *place = new;
        }
        let mut stays = places.iter().map(Result::is_ok);
        self.accepted.retain(|_| stays.next() == Some(true));
        places
    }
}

impl Batch {
    /// None for a batch that is in no transaction.
    fn of(broker: &Broker, place: usize, accepted: &Accepted) -> Option<Self> {
        let key = accepted.key;
        let header = &accepted.header;
        if !header.attributes.is_transactional() {
            return None;
        }
        Some(Self {
            place,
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

fn target(broker: &Broker, key: PartitionKey) -> Target {
    let found = broker.image(|image| {
        let target = image.topic(key.topic)?.mirror()?;
        Some((target.role, target.generation))
    });
    found.unwrap_or_default()
}

/// The coordinator's answer holds until the transaction's marker comes. Only a writable partition stores each marker.
fn stayed_writable(before: Target, now: Target) -> Result<(), Fault> {
    if before == now && now.0 == Role::Writable {
        return Ok(());
    }
    let changing = Error::ReadOnly("its role in mirroring is changing".into());
    Err(Fault::from(&changing))
}

/// What is known of each batch's transaction, or why the batch is refused.
async fn judge(
    broker: &Broker,
    id: &str,
    protocol: Protocol,
    batches: &[Batch],
) -> Vec<Result<Verified, Fault>> {
    let parts = batches.iter().map(|batch| StandingPart {
        key: batch.key,
        producer: batch.producer.id,
        epoch: batch.producer.epoch,
    });
    let standings = broker.standings(parts.collect()).await;
    let found = standings.iter().map(|found| known(protocol, found));
    let mut found: Vec<Result<Verified, Fault>> = found.collect();
    let mut first: BTreeMap<Producer, Vec<usize>> = BTreeMap::new();
    for (place, (batch, found)) in batches.iter().zip(&found).enumerate() {
        if !matches!(found, Ok(Verified::No) | Err(_)) {
            first.entry(batch.producer).or_default().push(place);
        }
    }
    for (producer, places) in first {
        let named = places.iter().map(|place| {
            let batch = &batches[*place];
            (batch.topic.clone(), batch.key.partition.0)
        });
        let transaction = Transaction {
            id,
            producer,
            protocol,
        };
        let outcomes = transaction.include(broker, named).await;
        for (place, outcome) in places.into_iter().zip(outcomes) {
            let batch = &batches[place];
            if let Err(error) = outcome {
                found[place] = Err(error.into());
            } else if let Err(fault) = stayed_writable(batch.target, target(broker, batch.key)) {
                found[place] = Err(fault);
            }
        }
    }
    found
}

/// What is known of a batch where its partition says this; more than nothing if its coordinator agrees.
fn known(protocol: Protocol, standing: &Result<Standing, Error>) -> Result<Verified, Fault> {
    match standing {
        Ok(Standing::Closed { .. }) if protocol == Protocol::Epochs => Ok(Verified::ByEpoch),
        Ok(Standing::Closed { ended }) => Ok(Verified::After(*ended)),
        // The leader learns just now what is committed. It would keep the batch until it knows, and then
        // refuse it for good, because nobody has verified it.
        Err(error @ Error::NotLeader { leader: None, .. }) => Err(Fault::from(error)),
        // So would a mirror that is promoted before the batch comes.
        Err(error @ Error::ReadOnly(_)) => Err(Fault::from(error)),
        // What is open goes on; what is fenced or led elsewhere is refused by the partition itself.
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
            let fault = stayed_writable(before, now).unwrap_err();
            assert_eq!(fault.code, ErrorCode::KAFKA_STORAGE_ERROR);
        }
    }

    #[test]
    fn what_a_new_leader_does_not_know_yet_is_asked_again() {
        let moved = |leader| Error::NotLeader {
            leader,
            epoch: LeaderEpoch(2),
        };
        let fault = known(Protocol::Classic, &Err(moved(None))).unwrap_err();
        assert_eq!(fault.code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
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
