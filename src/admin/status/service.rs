//! The status service, to which the node publishes its stats and from which the listeners get the
//! cluster's status.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use corelog_base::{NodeId, Principal};
use corelog_broker::Broker;
use corelog_cluster::{AclFilter, MetadataImage, Permission, ResourceType};
use corelog_front::{AccessControl, ClientIdentity, QuotaLedger};
use corelog_metrics::{ClusterMetrics, MetricsReport, StatusDetail};
use corelog_rt::Runtime;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::sleep;

use super::audited_reads::AuditedReads;
use super::breakdown::{BreakdownHistory, PartitionBreakdown};
use super::collector::{StatusCollector, StatusSnapshot};
use super::decoding::FieldDecoder;
use super::error::StatusError;
use super::findings::FindingsCache;
use super::health::status_with_health;
use super::permission::ViewerPermissions;
use super::record_ages::TimestampReads;
use super::scrapes::IncompleteScrapes;
use crate::core_calls::{CoreCallError, CoreCallQueue};

/// The maximum number of status requests from cores that wait for the housekeeping thread.
const QUEUED_STATUS_REQUESTS_MAX: usize = 64;
/// How long a core waits for the housekeeping thread to return the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the other nodes' reports are collected, even without a viewer. When a node dies, its
/// part of the history is at most this old.
const REPORT_COLLECTION_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum number of requests for partitions or records in progress. Each may hold a large
/// batch.
const CONCURRENT_BROWSES_MAX: usize = 2;
/// The maximum number of lookups that this node has in flight. Each holds a response from every
/// node.
const CONCURRENT_LOOKUPS_MAX: usize = 8;

/// Serves the cluster's status, topics, groups and records to the status page and `corelog top`.
///
/// A node has one service. Clones share it, on any thread.
#[derive(Clone, Default)]
pub struct StatusService(pub(super) Arc<StatusServiceState>);

/// The state that all clones of a [`StatusService`] share.
pub(super) struct StatusServiceState {
    /// The node's id, access control and quotas. Empty until [`StatusService::attach`].
    broker_context: OnceLock<BrokerContext>,
    pub(super) core_calls: CoreCallQueue,
    /// Bounds the concurrent requests for partitions and records.
    pub(super) browse_permits: Semaphore,
    pub(super) audited_reads: AuditedReads,
    /// Bounds the concurrent lookups that this node sends to the others.
    pub(super) lookup_permits: Semaphore,
    pub(super) incomplete_scrapes: Mutex<IncompleteScrapes>,
    breakdowns: Mutex<BreakdownHistory>,
    /// The tokio runtime on which other nodes' lookups are handled. Empty until
    /// [`StatusService::start`].
    housekeeping_runtime: OnceLock<Handle>,
    collector: StatusCollector,
    findings: FindingsCache,
    pub(super) timestamp_reads: TimestampReads,
    /// The schema registry. Empty while it is off on this node.
    pub(super) field_decoder: OnceLock<Box<dyn FieldDecoder>>,
    /// Carries status requests from the cores to the housekeeping thread.
    request_sender: mpsc::Sender<StatusRequest>,
    /// The receiver of the cores' status requests, until the housekeeping thread takes it.
    request_receiver: Mutex<Option<mpsc::Receiver<StatusRequest>>>,
}

/// The parts of the running broker that the status service gets when core 0 attaches.
pub(super) struct BrokerContext {
    pub(super) local_node: NodeId,
    access: AccessControl,
    /// The quota usage of this node's clients, which viewers share.
    pub(super) ledger: QuotaLedger,
}

/// A core's request to the housekeeping thread for the status, on behalf of a Kafka client.
struct StatusRequest {
    viewer: ClientIdentity,
    detail: StatusDetail,
    /// Receives the status as JSON.
    reply_to: oneshot::Sender<Result<String, StatusError>>,
}

impl Default for StatusServiceState {
    fn default() -> Self {
        let (request_sender, request_receiver) = mpsc::channel(QUEUED_STATUS_REQUESTS_MAX);
        Self {
            broker_context: OnceLock::new(),
            core_calls: CoreCallQueue::default(),
            browse_permits: Semaphore::new(CONCURRENT_BROWSES_MAX),
            audited_reads: AuditedReads::default(),
            lookup_permits: Semaphore::new(CONCURRENT_LOOKUPS_MAX),
            incomplete_scrapes: Mutex::default(),
            breakdowns: Mutex::default(),
            housekeeping_runtime: OnceLock::new(),
            collector: StatusCollector::default(),
            findings: FindingsCache::default(),
            timestamp_reads: TimestampReads::default(),
            field_decoder: OnceLock::new(),
            request_sender,
            request_receiver: Mutex::new(Some(request_receiver)),
        }
    }
}

impl fmt::Debug for StatusService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StatusService")
    }
}

impl StatusService {
    /// Connects the service to the broker: this core starts to execute the service's requests, and
    /// to pass on other nodes' lookups. Call this on core 0, once it has the metadata.
    pub fn attach(&self, broker: &Broker, access: &AccessControl, ledger: &QuotaLedger) {
        self.0.broker_context.get_or_init(|| BrokerContext {
            local_node: broker.node(),
            access: access.clone(),
            ledger: ledger.clone(),
        });
        self.0.core_calls.spawn_worker(broker);

        let service = self.clone();
        broker.set_lookup_handler(corelog_broker::LookupService::StatusPage, move |request| {
            let runtime = service.0.housekeeping_runtime.get();
            let task =
                runtime.map(|runtime| runtime.spawn(service.clone().handle_peer_lookup(request)));
            Box::pin(async move { task?.await.ok() })
        });
    }

    /// Spawns the tasks that serve the cores' status requests, refresh findings and collect
    /// reports. Call this on the housekeeping thread. Further calls do nothing.
    pub fn start(&self) {
        let request_receiver = self.0.request_receiver.lock();
        let Some(mut request_receiver) =
            request_receiver.unwrap_or_else(PoisonError::into_inner).take()
        else {
            return;
        };

        self.0.housekeeping_runtime.get_or_init(Handle::current);
        let service = self.clone();
        tokio::spawn(async move {
            while let Some(StatusRequest { viewer, detail, reply_to }) =
                request_receiver.recv().await
            {
                // Skip the work if the core has stopped waiting.
                if !reply_to.is_closed() {
                    drop(reply_to.send(service.visible_status_json(&viewer, detail).await));
                }
            }
        });

        let shared = Arc::clone(&self.0);
        tokio::spawn(async move { shared.findings.run_refresh(&shared.core_calls).await });

        let service = self.clone();
        tokio::spawn(async move {
            let shared = &service.0;
            loop {
                sleep(REPORT_COLLECTION_INTERVAL).await;
                service.publish_scrape_warning();
                shared.collector.refresh_reports(&shared.core_calls).await;
            }
        });
    }

    /// Lets the status page decode records with the schemas of this node's registry.
    pub fn set_field_decoder(&self, decoder: Box<dyn FieldDecoder>) {
        self.0.field_decoder.get_or_init(|| decoder);
    }

    /// Publishes this node's latest report to viewers and to the other nodes.
    pub fn publish_report(&self, report: MetricsReport, cluster: &ClusterMetrics) {
        if cluster.nodes > 1 {
            // A report that is dropped, because core 0 hangs, is followed by the next in a second.
            let encoded = report.clone().encode().into();
            self.0.core_calls.post(|broker| broker.publish_status_report(encoded));
        }
        self.0.collector.set_local_report(report);
    }

    /// Returns the part of the cluster's status that the viewer's ACLs allow, as JSON. Runs on the
    /// housekeeping thread.
    pub(crate) async fn visible_status_json(
        &self,
        viewer: &ClientIdentity,
        detail: StatusDetail,
    ) -> Result<String, StatusError> {
        let snapshot = self.status_snapshot().await?;
        let permissions = self.permissions(&snapshot.image, viewer)?;
        permissions.require_describe_cluster("/api/status")?;

        let visible =
            || snapshot.status.for_viewer(detail, &|resource| permissions.may_describe(resource));
        if detail != StatusDetail::Everything {
            return Ok(visible().to_json());
        }

        // Wait first, so that the waiting viewers don't each hold a copy of the status.
        let round = self.0.findings.current(&snapshot).await;
        Ok(status_with_health(visible(), &snapshot, round, &permissions).to_string())
    }

    /// Returns the cluster's status, not filtered by ACLs.
    pub(super) async fn status_snapshot(&self) -> Result<Arc<StatusSnapshot>, StatusError> {
        let node = self.broker_context()?.local_node;
        let snapshot = self.0.collector.status(node, &self.0.core_calls).await;
        snapshot.map_err(|error| StatusError::core_unavailable(node, error))
    }

    /// Records the per-partition stats of the sampling interval that has just ended.
    pub fn add_breakdown(&self, latest: PartitionBreakdown) {
        self.breakdowns().add(latest);
    }

    /// Locks the per-partition stats of the recent intervals.
    pub(super) fn breakdowns(&self) -> MutexGuard<'_, BreakdownHistory> {
        self.0.breakdowns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether an ACL allows `User:ANONYMOUS` any operation on the cluster. An ACL for
    /// `User:*` doesn't count, because it may be meant for authenticated users.
    pub(crate) async fn has_anonymous_acl(&self) -> Result<bool, StatusError> {
        self.broker_context()?;

        let anonymous = Principal::anonymous();
        let filter = AclFilter {
            principal: Some(anonymous.as_str()),
            resource_type: Some(ResourceType::Cluster),
            permission: Some(Permission::Allow),
            ..AclFilter::default()
        };
        Ok(!self.fetch_image().await?.acls().matching(&filter).is_empty())
    }

    /// Has the housekeeping thread run [`StatusService::visible_status_json`], and waits for the
    /// JSON. Call this from a core. Fails if the queue is full or the request times out.
    pub(crate) async fn request_status(
        &self,
        rt: &Runtime,
        viewer: ClientIdentity,
        detail: StatusDetail,
    ) -> Result<String, StatusError> {
        let (reply_to, reply) = oneshot::channel();
        let sent = self.0.request_sender.try_send(StatusRequest { viewer, detail, reply_to });
        sent.map_err(|_| StatusError::unavailable("too many status requests wait on this node"))?;

        match corelog_rt::timeout(rt, STATUS_TIMEOUT, reply).await {
            Ok(Ok(status)) => status,
            _ => Err(StatusError::Unavailable(format!(
                "the status was not ready within {STATUS_TIMEOUT:?}"
            ))),
        }
    }

    /// Returns the node's id, access control and quotas. Fails until core 0 has attached.
    pub(super) fn broker_context(&self) -> Result<&BrokerContext, StatusError> {
        let context = self.0.broker_context.get();
        context.ok_or_else(|| StatusError::unavailable(CoreCallError::NotServing))
    }

    /// Returns the checker of the viewer's ACLs in `image`.
    pub(super) fn permissions<'a>(
        &'a self,
        image: &'a MetadataImage,
        viewer: &'a ClientIdentity,
    ) -> Result<ViewerPermissions<'a>, StatusError> {
        let access = &self.broker_context()?.access;
        Ok(ViewerPermissions { access, image, viewer })
    }
}
