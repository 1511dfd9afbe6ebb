//! What a producer asks of the coordinator of its transactions, and offsets in a transaction.

use std::collections::BTreeSet;

use corelog_base::{PartitionIndex, ProducerEpoch, ProducerId};
use corelog_broker::{Broker, PartitionKey, Standing, StandingPart, Verified};
use corelog_coordinator::groups::{self, Commit, TransactionalCommit};
use corelog_coordinator::transactions::{
    Add, End, Init, Partitions, Protocol, Reply, Request, Verify,
};
use corelog_coordinator::{Error, Kind, Producer, Reply as Answer, Request as Asked};
use corelog_wire::kafka::ErrorCode;

use super::error::coordinator_code;
use super::groups::ANSWER_MAX;
use super::rights::Rights;

/// There is no producer id to be had, whatever the reason. As with Kafka: producers wait for this one, and older ones
/// end with most others.
pub(crate) const NO_ID: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;

/// The last epoch that a client gets; one that ends a transaction in it needs another producer id.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// As a request names it.
#[derive(Clone, Copy)]
pub(crate) struct Transaction<'a> {
    pub(crate) id: &'a str,
    pub(crate) producer: Producer,
    pub(crate) protocol: Protocol,
}

/// The partition of a group's offsets is in a producer's transaction.
pub(crate) struct Joined {
    producer: Producer,
    partition: PartitionKey,
    verified: Verified,
}

impl Transaction<'_> {
    /// Commits or aborts, if the ACLs allow it. Gives the producer of the next transaction.
    pub(crate) async fn end(
        self,
        rights: &Rights<'_>,
        committed: bool,
    ) -> Result<Producer, ErrorCode> {
        rights.transactional_id(self.id)?;
        let fresh = match (self.protocol, self.producer.epoch.0) {
            (Protocol::Epochs, EPOCH_MAX..) => Some(fresh_id(rights.broker).await?),
            _ => None,
        };
        let end = Request::End(End {
            id: self.id.to_owned(),
            producer: self.producer,
            protocol: self.protocol,
            committed,
            fresh,
        });
        match ask(rights.broker, self.id, end).await {
            Ok(Reply::Producer(next)) => Ok(next),
            Ok(_) => unreachable!("an end is answered by a producer"),
            Err(error) => Err(coordinator_code(error)),
        }
    }

    /// Makes sure that the partition of a group's offsets is in the transaction. The caller has checked the ACLs.
    pub(crate) async fn join(self, broker: &Broker, group: &str) -> Result<Joined, Error> {
        let partition = group_partition(broker, group).await?;
        let verified = self.standing(broker, partition).await?;
        let named = [(Kind::Groups.topic().to_owned(), partition.partition.0)];
        for outcome in self.include(broker, named.into_iter()).await {
            outcome?;
        }
        Ok(Joined {
            producer: self.producer,
            partition,
            verified,
        })
    }

    /// Asks the coordinator whether these partitions are in the transaction, or under KIP-890 tells it so.
    pub(super) async fn include(
        self,
        broker: &Broker,
        named: impl ExactSizeIterator<Item = (String, i32)>,
    ) -> Vec<Result<(), Error>> {
        let id = self.id.to_owned();
        let producer = self.producer;
        let count = named.len();
        let request = match self.protocol {
            Protocol::Epochs => {
                let mut partitions = Partitions::new();
                for (topic, index) in named {
                    partitions.entry(topic).or_default().insert(index);
                }
                Request::Add(Add {
                    id,
                    producer,
                    protocol: Protocol::Epochs,
                    partitions,
                })
            }
            Protocol::Classic => Request::Verify(Verify {
                id,
                producer,
                partitions: named.collect(),
            }),
        };
        match ask(broker, self.id, request).await {
            Ok(Reply::Partitions(outcomes)) => outcomes,
            Ok(_) => vec![Ok(()); count],
            Err(error) => vec![Err(error); count],
        }
    }

    /// What counts as verified if the transaction's coordinator agrees. The partition is asked before that coordinator,
    /// so that it can tell a marker that comes in between.
    async fn standing(self, broker: &Broker, key: PartitionKey) -> Result<Verified, Error> {
        if self.protocol == Protocol::Epochs {
            return Ok(Verified::ByEpoch);
        }
        let part = StandingPart {
            key,
            producer: self.producer.id,
            epoch: self.producer.epoch,
        };
        match broker.standings(vec![part]).await.pop() {
            Some(Ok(Standing::Closed { ended })) => Ok(Verified::After(ended)),
            Some(Ok(Standing::Open | Standing::Fenced)) => Ok(Verified::No),
            // The group's coordinator lives where the partition is led.
            Some(Err(_)) | None => Err(Error::NotCoordinator),
        }
    }
}

impl Joined {
    /// The offsets count once the transaction is committed.
    pub(crate) async fn commit(
        self,
        broker: &Broker,
        commit: Commit,
    ) -> Result<groups::Reply, ErrorCode> {
        let producer = self.producer;
        let commit = TransactionalCommit { producer, commit };
        let answer = broker.commit_offsets(self.partition, commit, self.verified, ANSWER_MAX);
        answer.await.map_err(coordinator_code)
    }
}

/// The producer of a transactional id, with an epoch above all others, if the ACLs allow it. `current` is of a producer
/// that goes on (KIP-360).
pub(crate) async fn init(
    rights: &Rights<'_>,
    id: &str,
    timeout_ms: i32,
    current: Option<Producer>,
) -> Result<Producer, ErrorCode> {
    rights.transactional_id(id)?;
    if id.is_empty() || current.is_some_and(|producer| producer.id.0 < 0 || producer.epoch.0 < 0) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let fresh = fresh_id(rights.broker).await?;
    let init = Request::Init(Init {
        id: id.to_owned(),
        timeout_ms,
        current,
        fresh,
    });
    match ask(rights.broker, id, init).await {
        Ok(Reply::Producer(producer)) => Ok(producer),
        Ok(_) => unreachable!("a producer gets its id"),
        Err(Error::TimedOut) => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
        Err(error) => Err(coordinator_code(error)),
    }
}

/// Asks the coordinator of a transactional id.
pub async fn ask(broker: &Broker, id: &str, request: Request) -> Result<Reply, Error> {
    if id.is_empty() {
        return Err(Error::InvalidRequest);
    }
    let request = Asked::Transaction(request);
    let answer = broker.coordinate(Kind::Transactions, id, request, ANSWER_MAX);
    match answer.await? {
        Answer::Transaction(reply) => Ok(reply),
        _ => unreachable!("a coordinator of transactions answers about them"),
    }
}

pub(crate) fn producer(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    }
}

/// The partition of `__consumer_offsets` that holds a group's offsets.
pub(crate) async fn offsets_partition(broker: &Broker, group: &str) -> Result<Partitions, Error> {
    let PartitionIndex(index) = group_partition(broker, group).await?.partition;
    let topic = Kind::Groups.topic().to_owned();
    Ok([(topic, BTreeSet::from([index]))].into())
}

async fn group_partition(broker: &Broker, group: &str) -> Result<PartitionKey, Error> {
    if group.is_empty() {
        return Err(Error::InvalidGroupId);
    }
    broker.coordinator_partition(Kind::Groups, group).await
}

async fn fresh_id(broker: &Broker) -> Result<ProducerId, ErrorCode> {
    let (id, _) = broker.producer_id().await.map_err(|_| NO_ID)?;
    Ok(id)
}
