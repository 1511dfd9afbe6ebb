//! A producer's requests to its transaction coordinator, and transactional offset commits.

use std::collections::BTreeSet;

use corelog_base::{PartitionIndex, ProducerEpoch, ProducerId};
use corelog_broker::{Broker, PartitionKey, Standing, StandingPart, Verified};
use corelog_coordinator::groups::{self, Commit, TransactionalCommit};
use corelog_coordinator::transactions::{
    Add, End, Init, Partitions, Protocol, Reply, Request, Verify,
};
use corelog_coordinator::{Error, Kind, Producer, Reply as CoordinatorReply, Request as CoordinatorRequest};
use corelog_wire::kafka::ErrorCode;

use super::error::coordinator_code;
use super::groups::ANSWER_MAX;
use super::rights::Rights;

/// The error code for any failure to allocate a producer id, as in Kafka. Producers retry this
/// code, while older ones treat most others as fatal.
pub(crate) const NO_ID/*>PRODUCER_ID_UNAVAILABLE*/: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;

/// The highest epoch that a producer gets. A producer that ends a transaction in this epoch needs a
/// new producer id.
const EPOCH_MAX/*>PRODUCER_EPOCH_MAX*/: i16 = i16::MAX - 1;

/// Identifies a producer's current transaction, as a request names it.
#[derive(Clone, Copy)]
pub(crate) struct Transaction/*>TransactionRef*/<'a> {
    pub(crate) id/*>transactional_id*/: &'a str,
    pub(crate) producer: Producer,
    /// Whether the client uses classic transactions, or one epoch per transaction (KIP-890).
    pub(crate) protocol: Protocol,
}

/// Proof that the `__consumer_offsets` partition of a group is part of a producer's transaction.
pub(crate) struct Joined/*>VerifiedOffsetsPartition*/ {
    producer: Producer,
    partition: PartitionKey,
    /// The result of the verification, with which the partition detects that the transaction has
    /// ended since.
    verified: Verified,
}

impl Transaction<'_> {
    /// Checks the ACLs, and commits or aborts the transaction. Returns the producer id and epoch
    /// for the next transaction.
    pub(crate) async fn end(
        self,
        authorizer: &Rights<'_>,
        committed: bool,
    ) -> Result<Producer, ErrorCode> {
        authorizer.transactional_id(self.id)?;
        // With KIP-890 each end raises the epoch. After the last epoch, the coordinator needs a new
        // id.
        let new_producer_id = match (self.protocol, self.producer.epoch.0) {
            (Protocol::Epochs, EPOCH_MAX..) => Some(fresh_id(authorizer.broker).await?),
            _ => None,
        };
        let end = Request::End(End {
            id: self.id.to_owned(),
            producer: self.producer,
            protocol: self.protocol,
            committed,
            fresh: new_producer_id,
        });
        match ask(authorizer.broker, self.id, end).await {
            Ok(Reply::Producer(next)) => Ok(next),
            Ok(_) => unreachable!("unexpected reply to the end of a transaction"),
            Err(error) => Err(coordinator_code(error)),
        }
    }

    /// Ensures that the partition with a group's offsets is part of the transaction. The caller
    /// must have checked the ACLs.
    pub(crate) async fn join/*>include_offsets_partition*/(self, broker: &Broker, group: &str) -> Result<Joined, Error> {
        let partition = group_partition(broker, group).await?;
        let verified = self.standing(broker, partition).await?;
        let partitions = [(Kind::Groups.topic().to_owned(), partition.partition.0)];
        for outcome in self.include(broker, partitions.into_iter()).await {
            outcome?;
        }
        Ok(Joined {
            producer: self.producer,
            partition,
            verified,
        })
    }

    /// Verifies with the coordinator that these partitions are in the transaction, or adds them
    /// under KIP-890. Returns one outcome per partition.
    pub(super) async fn include/*>verify_or_add_partitions*/(
        self,
        broker: &Broker,
        topic_partitions: impl ExactSizeIterator<Item = (String, i32)>,
    ) -> Vec<Result<(), Error>> {
        let id = self.id.to_owned();
        let producer = self.producer;
        let count = topic_partitions.len();
        let request = match self.protocol {
            Protocol::Epochs => {
                let mut partitions = Partitions::new();
                for (topic, index) in topic_partitions {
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
                partitions: topic_partitions.collect(),
            }),
        };
        match ask(broker, self.id, request).await {
            Ok(Reply::Partitions(outcomes)) => outcomes,
            Ok(_) => vec![Ok(()); count],
            Err(error) => vec![Err(error); count],
        }
    }

    /// Returns the verification state that applies to a partition once the coordinator has
    /// confirmed the transaction.
    ///
    /// The partition is queried before the coordinator, so that it can detect a marker that arrives
    /// in between.
    async fn standing/*>begin_verification*/(self, broker: &Broker, key: PartitionKey) -> Result<Verified, Error> {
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
            // The group's coordinator is the leader of this partition.
            Some(Err(_)) | None => Err(Error::NotCoordinator),
        }
    }
}

impl Joined {
    /// Writes a group's offsets as part of the transaction. They take effect once the transaction
    /// commits.
    pub(crate) async fn commit/*>commit_offsets*/(
        self,
        broker: &Broker,
        commit: Commit,
    ) -> Result<groups::Reply, ErrorCode> {
        let producer = self.producer;
        let commit = TransactionalCommit { producer, commit };
        let reply = broker.commit_offsets(self.partition, commit, self.verified, ANSWER_MAX);
        reply.await.map_err(coordinator_code)
    }
}

/// Checks the ACLs, and returns the producer id of a transactional id with an epoch above all
/// earlier ones. `current` is the id and epoch of a producer that reinitializes (KIP-360).
pub(crate) async fn init/*>init_transactional_producer*/(
    authorizer: &Rights<'_>,
    transactional_id: &str,
    timeout_ms: i32,
    current: Option<Producer>,
) -> Result<Producer, ErrorCode> {
    authorizer.transactional_id(transactional_id)?;
    if transactional_id.is_empty() || current.is_some_and(|producer| producer.id.0 < 0 || producer.epoch.0 < 0) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let new_producer_id = fresh_id(authorizer.broker).await?;
    let init = Request::Init(Init {
        id: transactional_id.to_owned(),
        timeout_ms,
        current,
        fresh: new_producer_id,
    });
    match ask(authorizer.broker, transactional_id, init).await {
        Ok(Reply::Producer(producer)) => Ok(producer),
        Ok(_) => unreachable!("unexpected reply to the initialization of a producer"),
        Err(Error::TimedOut) => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
        Err(error) => Err(coordinator_code(error)),
    }
}

/// Sends a request to the coordinator of a transactional id, and returns the reply. It checks no
/// ACLs.
pub async fn ask/*>send_transaction_request*/(broker: &Broker, transactional_id: &str, request: Request) -> Result<Reply, Error> {
    if transactional_id.is_empty() {
        return Err(Error::InvalidRequest);
    }
    let request = CoordinatorRequest::Transaction(request);
    let pending = broker.coordinate(Kind::Transactions, transactional_id, request, ANSWER_MAX);
    match pending.await? {
        CoordinatorReply::Transaction(reply) => Ok(reply),
        _ => unreachable!("unexpected reply from a transaction coordinator"),
    }
}

/// Wraps the producer id and epoch of a request in their types.
pub(crate) fn producer/*>producer_from_wire*/(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    }
}

/// Returns the `__consumer_offsets` partition of a group, as a set that can be added to a
/// transaction.
pub(crate) async fn offsets_partition(broker: &Broker, group: &str) -> Result<Partitions, Error> {
    let PartitionIndex(index) = group_partition(broker, group).await?.partition;
    let topic = Kind::Groups.topic().to_owned();
    Ok([(topic, BTreeSet::from([index]))].into())
}

/// Returns the key of the `__consumer_offsets` partition of a group. An empty group id is an error.
async fn group_partition(broker: &Broker, group: &str) -> Result<PartitionKey, Error> {
    if group.is_empty() {
        return Err(Error::InvalidGroupId);
    }
    broker.coordinator_partition(Kind::Groups, group).await
}

/// Allocates an unused producer id. Any failure is reported as [`NO_ID`].
async fn fresh_id/*>allocate_producer_id*/(broker: &Broker) -> Result<ProducerId, ErrorCode> {
    let (id, _) = broker.producer_id().await.map_err(|_| NO_ID)?;
    Ok(id)
}
