//! Routes requests to the group, transaction and share coordinators. A coordinator runs on the core
//! that leads its partition of an internal topic.

use std::time::Duration;

use corelog_base::{GroupId, PartitionIndex, TypedRequest};
use corelog_cluster::TopicSpec;
use corelog_coordinator::groups::{self, TransactionalCommit};
use corelog_coordinator::{
    CoordinatorKind, CoordinatorReply, CoordinatorRequest, Error, Result, coordinator_requests,
    group_requests,
};
use corelog_rt::Credit;

use crate::api::{Leadership, PartitionKey, TransactionVerification, admin_requests};
use crate::core::{peers, remote_leader, route};
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{ShardCoordinatorRequest, ShardReply, ShardRequest};
use crate::{Broker, Error as BrokerError};

/// How long to wait for the creation of an internal topic. Clients retry after a timeout.
const CREATE_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long to wait for a repeatable request to a coordinator on another node. After this time, the
/// request or its response counts as lost. It is much shorter than a share group's locks and than a
/// client's timeout, because other requests wait for the same response, and so does a stop.
const REPEATABLE_WAIT_MAX: Duration = Duration::from_secs(3);

impl Broker {
    /// Sends a request to the coordinator of `key`, and waits at most `wait_max` for the reply.
    /// Creates the internal topic if it does not exist.
    ///
    /// The coordinator must be on this node, except for the requests that partition leaders send.
    /// Dropping the future discards the reply, but does not cancel the request.
    ///
    /// # Errors
    /// The coordinator's error, or `Loading`, `NotCoordinator`, `Unavailable` or `TimedOut`.
    pub async fn call_coordinator<R: TypedRequest<CoordinatorRequest>>(
        &self,
        kind: CoordinatorKind,
        key: &str,
        request: R,
        wait_max: Duration,
    ) -> Result<R::Reply> {
        self.call_coordinator_with_credits(kind, key, request, wait_max, Vec::new()).await
    }

    /// Calls a coordinator like [`Broker::call_coordinator`], for a reply that may take long.
    /// Releases `credits` as soon as the coordinator has accepted the request, so a request that
    /// waits for one of them is ordered after this one.
    ///
    /// # Errors
    /// As [`Broker::call_coordinator`].
    pub async fn call_coordinator_with_credits<R: TypedRequest<CoordinatorRequest>>(
        &self,
        kind: CoordinatorKind,
        key: &str,
        request: R,
        wait_max: Duration,
        credits: Vec<Credit>,
    ) -> Result<R::Reply> {
        let partition = self.coordinator_partition(kind, key).await?;
        self.send_to_coordinator(
            partition,
            request.into_enum(),
            TransactionVerification::ByEpoch,
            wait_max,
            credits,
        )
        .await
        .map(R::unpack_reply)
    }

    /// Sends a request to the coordinator of this partition of an internal topic, and waits for the
    /// reply. Transactional offsets are checked only by their producer's epoch: see
    /// [`Broker::commit_transactional_offsets`].
    ///
    /// # Errors
    /// As [`Broker::call_coordinator`].
    pub async fn call_coordinator_at<R: TypedRequest<CoordinatorRequest>>(
        &self,
        partition: PartitionKey,
        request: R,
        wait_max: Duration,
    ) -> Result<R::Reply> {
        self.send_to_coordinator(
            partition,
            request.into_enum(),
            TransactionVerification::ByEpoch,
            wait_max,
            Vec::new(),
        )
        .await
        .map(R::unpack_reply)
    }

    /// Sends a group's transactional offset commit to the coordinator of `partition`. `verified` is
    /// the transaction coordinator's verification, as for a produced batch.
    ///
    /// # Errors
    /// `NotInTransaction` if the transaction has ended in the partition since; those of
    /// [`Broker::call_coordinator`].
    pub async fn commit_transactional_offsets(
        &self,
        partition: PartitionKey,
        commit: TransactionalCommit,
        verified: TransactionVerification,
        wait_max: Duration,
    ) -> Result<Vec<Result<()>>> {
        let request = CoordinatorRequest::Group(groups::GroupRequest::TransactionalCommit(commit));
        self.send_to_coordinator(partition, request, verified, wait_max, Vec::new())
            .await
            .map(coordinator_requests::Group::unpack_reply)
            .map(group_requests::TransactionalCommit::unpack_reply)
    }

    /// Routes a request to the coordinator of `partition`, and waits for the reply. Releases
    /// `credits` once a local coordinator has accepted the request.
    async fn send_to_coordinator(
        &self,
        partition: PartitionKey,
        request: CoordinatorRequest,
        verified: TransactionVerification,
        wait_max: Duration,
        credits: Vec<Credit>,
    ) -> Result<CoordinatorReply> {
        let core = &self.0;

        if is_write(&request) && super::produce::write_refusal(core).is_some() {
            return Err(Error::Unavailable);
        }

        let (group, owner) =
            route(core, partition).map_err(|error| to_coordinator_error(&error))?;
        if let Some(peer_request) = to_peer_request(group, &request)
            && let Some(leader) = remote_leader(core, partition)
        {
            // Adding a partition to a transaction a second time changes nothing.
            let is_repeatable =
                request.is_read_only() || matches!(request, CoordinatorRequest::Transaction(_));
            let wait_max = if is_repeatable { wait_max.min(REPEATABLE_WAIT_MAX) } else { wait_max };
            let call = peers::call_node(core, leader.node, leader.core, peer_request, wait_max);
            return match call.await {
                Ok(PeerResponse::Transaction(reply)) => reply.map(CoordinatorReply::Transaction),
                Ok(PeerResponse::Share(reply)) => Ok(CoordinatorReply::Share(reply)),
                _ => Err(Error::NotCoordinator),
            };
        }

        let request = ShardCoordinatorRequest { group, request, verified };
        let reply = core.send_request(owner, ShardRequest::Coordinate(request)).await;
        if !credits.is_empty() {
            // The reply may take minutes, as in a rebalance.
            core.send_request(owner, ShardRequest::ConfirmReceipt).await.await;
            drop(credits);
        }

        match corelog_rt::timeout(&core.rt, wait_max, reply).await {
            Ok(Some(ShardReply::CoordinatorResult(reply))) => reply,
            Ok(Some(_)) => unreachable!("only the coordinator replies to this slot"),
            Ok(None) => Err(Error::NotCoordinator),
            Err(_) => Err(Error::TimedOut),
        }
    }

    /// Returns the partitions of the internal topic for `kind`. The list is empty if the topic does
    /// not exist yet.
    pub fn coordinator_partitions(&self, kind: CoordinatorKind) -> Vec<PartitionKey> {
        self.image(|image| {
            let Some(topic) = image.topic_named(kind.topic()) else {
                return Vec::new();
            };

            topic
                .partitions()
                .iter()
                .map(|partition| PartitionKey { topic: topic.id, partition: partition.index })
                .collect()
        })
    }

    /// Returns the leader of the partition that coordinates `key`. Creates the internal topic if it
    /// does not exist.
    ///
    /// # Errors
    /// `Unavailable` if the topic cannot be created.
    pub async fn find_coordinator(&self, kind: CoordinatorKind, key: &str) -> Result<Leadership> {
        let partition = self.coordinator_partition(kind, key).await?;
        Ok(self.leadership(partition))
    }

    /// Returns the partition of the internal topic that coordinates `key`. Creates the topic if it
    /// does not exist.
    ///
    /// # Errors
    /// `Unavailable` if the topic cannot be created.
    pub async fn coordinator_partition(
        &self,
        kind: CoordinatorKind,
        key: &str,
    ) -> Result<PartitionKey> {
        if let Some(partition) = self.find_coordinator_partition(kind, key) {
            return Ok(partition);
        }

        self.create_internal_topic(kind).await?;
        self.find_coordinator_partition(kind, key).ok_or(Error::Unavailable)
    }

    /// Returns the partition of the internal topic that coordinates `key`, or `None` if the topic
    /// does not exist.
    pub fn find_coordinator_partition(
        &self,
        kind: CoordinatorKind,
        key: &str,
    ) -> Option<PartitionKey> {
        self.image(|image| {
            let topic = image.topic_named(kind.topic())?;
            let index = kind.partition_for(key, topic.partition_count())?;
            let index = i32::try_from(index).ok()?;
            Some(PartitionKey { topic: topic.id, partition: PartitionIndex(index) })
        })
    }

    /// Requests the creation of the internal topic for `kind`, with default settings.
    async fn create_internal_topic(&self, kind: CoordinatorKind) -> Result<()> {
        let topic = self.image(|image| TopicSpec::with_defaults(image, kind.topic()));
        let request = admin_requests::CreateTopics { topics: vec![topic], validate_only: false };

        match self.admin(request, CREATE_WAIT_MAX).await {
            // Ignore the topic's outcome. If another connection was faster, the topic exists or
            // soon will.
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Unavailable),
        }
    }
}

/// Returns whether a node that refuses writes must refuse `request`. Such a node still lets groups
/// form, so that consumers can copy its records.
fn is_write(request: &CoordinatorRequest) -> bool {
    match request {
        CoordinatorRequest::Group(group_request) => matches!(
            group_request,
            groups::GroupRequest::Commit(_) | groups::GroupRequest::TransactionalCommit(_)
        ),
        CoordinatorRequest::Transaction(_) => !request.is_read_only(),
        CoordinatorRequest::Share(_) => false,
    }
}

/// Converts a request for forwarding to a coordinator on another node. Only the requests that a
/// partition's leader makes for a client are forwarded. Returns `None` for all others, because
/// clients find their coordinator themselves.
fn to_peer_request(group: GroupId, request: &CoordinatorRequest) -> Option<PeerRequest> {
    match request {
        CoordinatorRequest::Transaction(request) if request.is_sent_by_leaders() => {
            Some(PeerRequest::Transaction(group, request.clone()))
        }
        CoordinatorRequest::Share(request) => Some(PeerRequest::Share(group, request.clone())),
        _ => None,
    }
}

/// Converts a routing error to the error that a coordinator's client expects.
fn to_coordinator_error(error: &BrokerError) -> Error {
    match error {
        BrokerError::Stopping | BrokerError::NotLeader { .. } => Error::NotCoordinator,
        _ => Error::Unavailable,
    }
}
