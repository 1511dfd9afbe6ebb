//! Requests for coordinators: to the core that leads the partition of the internal topic.

use std::time::Duration;

use corelog_base::{GroupId, PartitionIndex};
use corelog_cluster::TopicSpec;
use corelog_coordinator::groups::{self, TransactionalCommit};
use corelog_coordinator::{Error, Kind, Reply as Answer, Request as Asked, Result};
use corelog_rt::Credit;

use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::{Leadership, PartitionKey, Verified};
use crate::core::{led_elsewhere, peers, route};
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{CoordinateVisit, Reply, Request};
use crate::{Broker, Error as BrokerError};

/// How long the making of an internal topic may take; clients ask again.
const CREATE_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long another node may take for an answer for which it stores nothing. Later than that, the question or its
/// answer got lost. Much shorter than a share group's locks: others wait for the same answer.
const READ_WAIT_MAX: Duration = Duration::from_secs(3);

impl Broker {
    /// Asks the coordinator of `key`, and waits at most `limit`. It lives on this node, but for what leaders of
    /// partitions ask. Makes the internal topic if it is not there. Dropping the future abandons the answer, not the request.
    ///
    /// # Errors
    /// What the coordinator says, and `Loading`, `NotCoordinator`, `Unavailable` and `TimedOut`.
    pub async fn coordinate(
        &self,
        kind: Kind,
        key: &str,
        request: Asked,
        limit: Duration,
    ) -> Result<Answer> {
        self.coordinate_with(kind, key, request, limit, Vec::new())
            .await
    }

    /// As [`Broker::coordinate`], for an answer that may take long. `credits` go back as soon as the coordinator has the
    /// request, so a request that waits for one of them comes after it.
    ///
    /// # Errors
    /// As [`Broker::coordinate`].
    pub async fn coordinate_with(
        &self,
        kind: Kind,
        key: &str,
        request: Asked,
        limit: Duration,
        credits: Vec<Credit>,
    ) -> Result<Answer> {
        let partition = self.coordinator_partition(kind, key).await?;
        self.visit(partition, request, Verified::ByEpoch, limit, credits)
            .await
    }

    /// Asks the coordinator that lives in a partition of an internal topic. Offsets in a transaction are guarded by
    /// their producer's epoch alone: see [`Broker::commit_offsets`].
    ///
    /// # Errors
    /// As [`Broker::coordinate`].
    pub async fn coordinate_at(
        &self,
        partition: PartitionKey,
        request: Asked,
        limit: Duration,
    ) -> Result<Answer> {
        self.visit(partition, request, Verified::ByEpoch, limit, Vec::new())
            .await
    }

    /// Gives a group's offsets in a transaction to the coordinator that lives in `partition`. `verified` is what the
    /// transaction's coordinator has said, as for a produced batch.
    ///
    /// # Errors
    /// `NotInTransaction` if the transaction has ended in the partition since; those of [`Broker::coordinate`].
    pub async fn commit_offsets(
        &self,
        partition: PartitionKey,
        commit: TransactionalCommit,
        verified: Verified,
        limit: Duration,
    ) -> Result<groups::Reply> {
        let request = Asked::Group(groups::Request::TransactionalCommit(commit));
        match self
            .visit(partition, request, verified, limit, Vec::new())
            .await?
        {
            Answer::Group(reply) => Ok(reply),
            _ => unreachable!("a coordinator of groups answers about groups"),
        }
    }

    async fn visit(
        &self,
        partition: PartitionKey,
        request: Asked,
        verified: Verified,
        limit: Duration,
        credits: Vec<Credit>,
    ) -> Result<Answer> {
        let here = &self.0;
        // Groups still form, so that consumers can copy records from here.
        let promises = match &request {
            Asked::Group(asked) => matches!(
                asked,
                groups::Request::Commit(_) | groups::Request::TransactionalCommit(_)
            ),
            Asked::Transaction(_) => !request.only_reads(),
            Asked::Share(_) => false,
        };
        if promises && super::produce::write_refusal(here).is_some() {
            return Err(Error::Unavailable);
        }
        let (group, core) = route(here, partition).map_err(|error| refusal(&error))?;
        if let Some(question) = from_leader(group, &request)
            && let Some(leader) = led_elsewhere(here, partition)
        {
            let limit = if request.only_reads() {
                limit.min(READ_WAIT_MAX)
            } else {
                limit
            };
            let asked = peers::call_node(here, leader.node, leader.core, question, limit);
            return match asked.await {
                Ok(PeerResponse::Transaction(answer)) => answer.map(Answer::Transaction),
                Ok(PeerResponse::Share(answer)) => Ok(Answer::Share(answer)),
                _ => Err(Error::NotCoordinator),
            };
        }
        let (answer, receiver) = here.open_slot();
        let slot = here.closing(answer.slot);
        let visit = CoordinateVisit {
            group,
            answer,
            request,
            verified,
        };
        let taken = here.ask(core, Request::Coordinate(visit)).await;
        match taken.await {
            Some(Reply::Coordinating) => {}
            Some(_) => unreachable!("a coordinator takes a request before it answers"),
            None => return Err(Error::NotCoordinator),
        }
        drop(credits);
        let answered = corelog_rt::timeout(&here.rt, limit, receiver).await;
        drop(slot);
        match answered {
            Ok(Some(Reply::Coordinated(answer))) => answer,
            Ok(Some(_)) => unreachable!("a coordinator's answer comes to its slot"),
            Ok(None) => Err(Error::NotCoordinator),
            Err(_) => Err(Error::TimedOut),
        }
    }

    /// The partitions of an internal topic; none if it is not there yet.
    pub fn coordinator_partitions(&self, kind: Kind) -> Vec<PartitionKey> {
        self.image(|image| {
            let topic = image.topic_named(kind.topic());
            topic.map_or_else(Vec::new, |topic| {
                let partitions = topic.partitions().iter();
                partitions
                    .map(|partition| PartitionKey {
                        topic: topic.id,
                        partition: partition.index,
                    })
                    .collect()
            })
        })
    }

    /// Who leads the partition that coordinates `key`. Makes the internal topic if it is not there.
    ///
    /// # Errors
    /// `Unavailable` if it cannot be made.
    pub async fn coordinator(&self, kind: Kind, key: &str) -> Result<Leadership> {
        let partition = self.coordinator_partition(kind, key).await?;
        Ok(self.leadership(partition))
    }

    /// The partition of the internal topic that coordinates `key`. Makes the topic if it is not
    /// there.
    ///
    /// # Errors
    /// `Unavailable` if it cannot be made.
    pub async fn coordinator_partition(&self, kind: Kind, key: &str) -> Result<PartitionKey> {
        if let Some(found) = self.find_coordinator_partition(kind, key) {
            return Ok(found);
        }
        self.make_internal_topic(kind).await?;
        self.find_coordinator_partition(kind, key)
            .ok_or(Error::Unavailable)
    }

    /// As [`Broker::coordinator_partition`], but None if the topic is not there.
    pub fn find_coordinator_partition(&self, kind: Kind, key: &str) -> Option<PartitionKey> {
        self.image(|image| {
            let topic = image.topic_named(kind.topic())?;
            let index = kind.partition_of(key, topic.partition_count())?;
            let index = i32::try_from(index).ok()?;
            Some(PartitionKey {
                topic: topic.id,
                partition: PartitionIndex(index),
            })
        })
    }

    /// Another connection may be quicker: then the topic is there, or about to be.
    async fn make_internal_topic(&self, kind: Kind) -> Result<()> {
        let topic = self.image(|image| TopicSpec::by_default(image, kind.topic()));
        let request = AdminRequest::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        };
        match self.admin(request, CREATE_WAIT_MAX).await {
            Ok(AdminReply::Created(_)) => Ok(()),
            Ok(_) => unreachable!("created topics answer their creation"),
            Err(_) => Err(Error::Unavailable),
        }
    }
}

/// Clients find their coordinator themselves. But what concerns a partition, its leader asks for them.
fn from_leader(group: GroupId, request: &Asked) -> Option<PeerRequest> {
    match request {
        Asked::Transaction(request) if request.comes_from_leaders() => {
            Some(PeerRequest::Transaction(group, request.clone()))
        }
        Asked::Share(request) => Some(PeerRequest::Share(group, request.clone())),
        _ => None,
    }
}

fn refusal(error: &BrokerError) -> Error {
    match error {
        BrokerError::Stopping | BrokerError::NotLeader { .. } => Error::NotCoordinator,
        _ => Error::Unavailable,
    }
}
