//! Requests from the housekeeping thread and the registry's thread to core 0.
//! Only a core can call the broker.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{Monotonic, NodeId, Offset, TopicId};
use corelog_broker::{Broker, ClusterHealth, OffsetQuery, PartitionKey, Result, admin_requests};
use corelog_cluster::{MetadataImage, PolicyRequest, TopicSpec};
use corelog_metrics::{Finding, FindingKind, FindingSubject, FindingSummary};
use tokio::sync::{mpsc, oneshot};

use super::group_snapshot::{GroupLookupOutcome, describe_local_group};
use super::log_extents::{LogExtent, local_extents};
use super::transactions::{TransactionOutcome, TransactionalBatch, local_outcomes};

/// The maximum number of requests that wait for core 0.
const QUEUED_REQUESTS_MAX: usize = 256;
/// How long the controller may take for a change of the metadata.
const METADATA_CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// A call of the broker that core 0 makes for the housekeeping thread, with the channel for its
/// reply. If no reply comes, the housekeeping thread gives up at its deadline.
pub(crate) enum StatusCoreRequest {
    /// Sets the encoded report that other nodes get from this one.
    PublishReport(Bytes),
    /// Sets or clears a health finding.
    PutFinding(FindingKind, FindingSubject, Option<Finding>),
    /// Returns the current metadata image.
    Image(oneshot::Sender<Arc<MetadataImage>>),
    /// Returns the time on the clock that quotas use.
    Now(oneshot::Sender<Monotonic>),
    /// Fetches the encoded reports of the other nodes.
    PeerReports(oneshot::Sender<Vec<(NodeId, Bytes)>>),
    /// Sends an encoded lookup to the other nodes, and returns their responses.
    Lookup(Bytes, oneshot::Sender<Vec<(NodeId, Bytes)>>),
    /// Describes the group with this id, if this node coordinates it.
    DescribeGroup(String, oneshot::Sender<corelog_coordinator::Result<GroupLookupOutcome>>),
    /// Returns the cluster's health, according to the updates that core 0 has received.
    Health(oneshot::Sender<ClusterHealth>),
    /// Collects the health findings of all nodes.
    Findings(oneshot::Sender<Vec<FindingSummary>>),
    /// Returns a partition's leader and out-of-sync replicas.
    Replicas(PartitionKey, oneshot::Sender<ReplicaOverview>),
    /// Looks up an offset at a partition's leader.
    QueryOffset(PartitionKey, OffsetQuery, oneshot::Sender<Result<Offset>>),
    /// Reads record batches from a partition's leader, starting at an offset.
    ReadBatches(PartitionKey, Offset, oneshot::Sender<Result<Bytes>>),
    /// Appends a batch of the schema registry, on the conditions of [`Broker::append_schemas`].
    AppendSchemas(PartitionKey, u32, BytesMut, oneshot::Sender<Result<()>>),
    /// Returns whether a controller quorum has confirmed that this node's metadata is current.
    ConfirmMetadata(oneshot::Sender<bool>),
    /// Compares and sets a security entry.
    ChangePolicy(PolicyRequest, oneshot::Sender<Result<()>>),
    CreateTopic(TopicSpec, oneshot::Sender<Result<()>>),
    /// Starts the moves that give the topic with this name that many replicas.
    SetReplicationFactor(&'static str, u16, oneshot::Sender<Result<()>>),
    /// Returns the extents of those partitions in a range that this node leads.
    Extents(TopicId, Range<i32>, oneshot::Sender<BTreeMap<i32, LogExtent>>),
    /// Returns the outcomes of transactional batches in the partitions that this node leads.
    Outcomes(
        TopicId,
        Vec<TransactionalBatch>,
        oneshot::Sender<Vec<(TransactionalBatch, TransactionOutcome)>>,
    ),
}

/// The leader and the out-of-sync replicas of one partition.
pub(crate) struct ReplicaOverview {
    /// The leader, or `None` if the partition is offline.
    pub(super) leader: Option<NodeId>,
    /// The nodes whose replicas lack records or are unreachable.
    pub(super) out_of_sync: Vec<NodeId>,
}

/// Why a request to core 0 got no reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CoreRequestError {
    /// Core 0 has not started to execute requests.
    NotServing,
    /// Core 0 has dropped the request, because the node is stopping.
    Stopping,
    /// No reply arrived within this time.
    TimedOut(Duration),
}

impl fmt::Display for CoreRequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotServing => f.write_str("this node is not serving yet"),
            Self::Stopping => f.write_str("this node is stopping"),
            Self::TimedOut(timeout) => write!(f, "no response within {timeout:?}"),
        }
    }
}

/// The bounded queue of requests from the housekeeping thread to core 0.
pub(crate) struct CoreRequestQueue {
    sender: mpsc::Sender<StatusCoreRequest>,
    /// The receiving end, until core 0 takes it.
    receiver: Mutex<Option<mpsc::Receiver<StatusCoreRequest>>>,
}

impl Default for CoreRequestQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let receiver = Mutex::new(Some(receiver));
        Self { sender, receiver }
    }
}

impl CoreRequestQueue {
    /// Spawns a task on the broker's core that executes queued requests concurrently, until the
    /// core stops. Further calls do nothing.
    pub(crate) fn spawn_worker(&self, broker: &Broker) {
        let Some(mut receiver) = self.receiver().take() else {
            return;
        };
        let core = broker.clone();
        broker.runtime().spawn(async move {
            while let Some(request) = receiver.recv().await {
                core.runtime().spawn(execute_request(core.clone(), request));
            }
        });
    }

    /// Queues this node's encoded report for core 0, where other nodes fetch it. The report is
    /// dropped if core 0 hangs and the queue is full. The next one follows within a second.
    pub(super) fn publish_report(&self, report: Bytes) {
        drop(self.sender.try_send(StatusCoreRequest::PublishReport(report)));
    }

    /// Queues a change of a health finding. The change is dropped if the queue is full, so the
    /// caller must repeat it from time to time.
    pub(crate) fn put_finding(
        &self,
        kind: FindingKind,
        subject: FindingSubject,
        finding: Option<Finding>,
    ) {
        drop(self.sender.try_send(StatusCoreRequest::PutFinding(kind, subject, finding)));
    }

    /// Sends core 0 the request that `make_request` builds around a reply channel, and waits for
    /// the reply.
    ///
    /// # Errors
    /// If the node is starting or stopping, or no reply arrives within `timeout`.
    pub(crate) async fn call<T>(
        &self,
        timeout: Duration,
        make_request: impl FnOnce(oneshot::Sender<T>) -> StatusCoreRequest,
    ) -> std::result::Result<T, CoreRequestError> {
        if self.receiver().is_some() {
            return Err(CoreRequestError::NotServing);
        }

        let (reply_to, reply) = oneshot::channel();
        let request = make_request(reply_to);
        let round_trip = async {
            self.sender.send(request).await.ok()?;
            reply.await.ok()
        };

        match tokio::time::timeout(timeout, round_trip).await {
            Ok(Some(reply)) => Ok(reply),
            Ok(None) => Err(CoreRequestError::Stopping),
            Err(_) => Err(CoreRequestError::TimedOut(timeout)),
        }
    }

    /// Locks the receiving end, which is `None` once core 0 has taken it.
    fn receiver(&self) -> std::sync::MutexGuard<'_, Option<mpsc::Receiver<StatusCoreRequest>>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Executes one request of the housekeeping thread on core 0, and sends its reply.
async fn execute_request(broker: Broker, request: StatusCoreRequest) {
    match request {
        StatusCoreRequest::PublishReport(report) => broker.publish_status_report(report),
        StatusCoreRequest::PutFinding(kind, subject, finding) => {
            broker.put_finding(kind, subject, finding)
        }
        StatusCoreRequest::Image(reply_to) => send_reply(reply_to, broker.shared_image()),
        StatusCoreRequest::Now(reply_to) => send_reply(reply_to, broker.runtime().now()),
        StatusCoreRequest::PeerReports(reply_to) => {
            send_reply(reply_to, broker.peer_status_reports().await)
        }
        StatusCoreRequest::Lookup(lookup, reply_to) => {
            send_reply(reply_to, broker.look_up_on_peers(lookup).await)
        }
        StatusCoreRequest::DescribeGroup(group_id, reply_to) => {
            send_reply(reply_to, describe_local_group(&broker, &group_id).await)
        }
        StatusCoreRequest::Health(reply_to) => send_reply(reply_to, broker.cached_health()),
        StatusCoreRequest::Findings(reply_to) => {
            send_reply(reply_to, broker.cluster_findings().await)
        }
        StatusCoreRequest::Replicas(key, reply_to) => {
            let missing = broker.out_of_sync_replicas(key).into_iter();
            let replicas = ReplicaOverview {
                leader: broker.available_leader(key),
                out_of_sync: missing.map(|replica| replica.node).collect(),
            };
            send_reply(reply_to, replicas);
        }
        StatusCoreRequest::QueryOffset(key, query, reply_to) => {
            send_reply(reply_to, broker.offset_at_leader(key, query).await)
        }
        StatusCoreRequest::ReadBatches(key, offset, reply_to) => {
            send_reply(reply_to, broker.read_at_leader(key, offset).await)
        }
        StatusCoreRequest::AppendSchemas(key, generation, batch, reply_to) => {
            send_reply(reply_to, broker.append_schemas(key, generation, batch).await)
        }
        StatusCoreRequest::ConfirmMetadata(reply_to) => {
            send_reply(reply_to, broker.confirm_metadata().await)
        }
        StatusCoreRequest::ChangePolicy(request, reply_to) => {
            let outcomes = broker.change_policy(request, METADATA_CHANGE_TIMEOUT).await;
            send_reply(reply_to, outcomes.into_iter().collect());
        }
        StatusCoreRequest::CreateTopic(spec, reply_to) => {
            let request = admin_requests::CreateTopics { topics: vec![spec], validate_only: false };
            let outcomes = broker.admin(request, METADATA_CHANGE_TIMEOUT).await;
            let created =
                outcomes.and_then(|all| all.into_iter().try_for_each(|one| one.map(drop)));
            send_reply(reply_to, created);
        }
        StatusCoreRequest::SetReplicationFactor(topic, factor, reply_to) => {
            let request = admin_requests::SetReplicationFactor(vec![(topic.to_owned(), factor)]);
            let outcomes = broker.admin(request, METADATA_CHANGE_TIMEOUT).await;
            send_reply(reply_to, outcomes.and_then(|all| all.into_iter().collect()));
        }
        StatusCoreRequest::Extents(topic, partitions, reply_to) => {
            send_reply(reply_to, local_extents(&broker, topic, partitions).await)
        }
        StatusCoreRequest::Outcomes(topic, batches, reply_to) => {
            send_reply(reply_to, local_outcomes(&broker, topic, batches).await)
        }
    }
}

fn send_reply<T>(reply_to: oneshot::Sender<T>, value: T) {
    // The requester may have timed out.
    drop(reply_to.send(value));
}
