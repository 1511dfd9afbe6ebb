//! The status service, to which the node publishes its stats and from which the listeners get the
//! cluster's status.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use corelog_base::{NodeId, Principal};
use corelog_broker::Broker;
use corelog_cluster::{AclFilter, Image, Permission, ResourceType};
use corelog_front::Ledger;
use corelog_front::{Access, Viewer};
use corelog_metrics::{ClusterFigures, Detail, Report, Status};
use corelog_rt::Runtime;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::sleep;

use super::breakdown::{Breakdown, Breakdowns};
use super::errand::{CoreRequestError, Errands};
use super::permission::Permissions;
use super::readers::Readers;
use super::refusal::Refusal;
use super::survey::Survey;

/// The maximum number of status requests from cores that wait for the housekeeping thread.
const INQUIRIES_MAX/*>QUEUED_STATUS_REQUESTS_MAX*/: usize = 64;
/// How long a core waits for the housekeeping thread to return the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the other nodes' reports are collected, even without a viewer. When a node dies, its
/// part of the history is at most this old.
const COLLECT_EVERY/*>REPORT_COLLECTION_INTERVAL*/: Duration = Duration::from_secs(30);
/// The maximum number of requests for partitions or records in progress. Each may hold a large
/// batch.
const BROWSERS_MAX/*>CONCURRENT_BROWSES_MAX*/: usize = 2;
/// The maximum number of lookups that this node has in flight. Each holds a response from every
/// node.
const LOOKUPS_MAX/*>CONCURRENT_LOOKUPS_MAX*/: usize = 8;

/// Serves the cluster's status, topics, groups and records to the status page and `corelog top`.
///
/// A node has one service. Clones share it, on any thread.
#[derive(Clone, Default)]
pub struct Desk/*>StatusService*/(pub(super) Arc<Shared>);

/// The state that all clones of a [`Desk`] share.
pub(super) struct Shared/*>StatusServiceState*/ {
    /// The node's id, access control and quotas. Empty until [`Desk::attach`].
    attached/*>broker_context*/: OnceLock<Attached>,
    pub(super) errands/*>core_requests*/: Errands,
    /// Bounds the concurrent requests for partitions and records.
    pub(super) browsers/*>browse_permits*/: Semaphore,
    pub(super) readers/*>audited_reads*/: Readers,
    /// Bounds the concurrent lookups that this node sends to the others.
    pub(super) lookups/*>lookup_permits*/: Semaphore,
    breakdowns: Mutex<Breakdowns>,
    /// The tokio runtime on which other nodes' lookups are handled. Empty until [`Desk::open`].
    housekeeping/*>housekeeping_runtime*/: OnceLock<Handle>,
    survey/*>collector*/: Survey,
    /// Carries status requests from the cores to the housekeeping thread.
    inquiries/*>request_sender*/: mpsc::Sender<Inquiry>,
    /// The receiver of the cores' status requests, until the housekeeping thread takes it.
    inquired/*>request_receiver*/: Mutex<Option<mpsc::Receiver<Inquiry>>>,
}

/// The parts of the running broker that the status service gets when core 0 attaches.
pub(super) struct Attached/*>BrokerContext*/ {
    pub(super) node/*>local_node*/: NodeId,
    access: Access,
    /// The quota usage of this node's clients, which viewers share.
    pub(super) ledger: Ledger,
}

/// A core's request to the housekeeping thread for the status, on behalf of a Kafka client.
struct Inquiry/*>StatusRequest*/ {
    viewer: Viewer,
    detail: Detail,
    /// Receives the status as JSON.
    answer/*>reply_to*/: oneshot::Sender<Result<String, Refusal>>,
}

impl Default for Shared {
    fn default() -> Self {
        let (request_sender, request_receiver) = mpsc::channel(INQUIRIES_MAX);
        Self {
            attached: OnceLock::new(),
            errands: Errands::default(),
            browsers: Semaphore::new(BROWSERS_MAX),
            readers: Readers::default(),
            lookups: Semaphore::new(LOOKUPS_MAX),
            breakdowns: Mutex::default(),
            housekeeping: OnceLock::new(),
            survey: Survey::default(),
            inquiries: request_sender,
            inquired: Mutex::new(Some(request_receiver)),
        }
    }
}

impl fmt::Debug for Desk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StatusService")
    }
}

impl Desk {
    /// Connects the service to the broker: this core starts to execute the service's requests, and
    /// to pass on other nodes' lookups. Call this on core 0, once it has the metadata.
    pub fn attach(&self, broker: &Broker, access: &Access, ledger: &Ledger) {
        self.0.attached.get_or_init(|| Attached {
            node: broker.node(),
            access: access.clone(),
            ledger: ledger.clone(),
        });
        self.0.errands.run_on(broker);
        let service = self.clone();
        broker.answer_lookups(move |request| {
            let runtime = service.0.housekeeping.get();
            let task = runtime.map(|runtime| runtime.spawn(service.clone().answer_lookup(request)));
            Box::pin(async move { task?.await.ok() })
        });
    }

    /// Spawns the tasks that serve the cores' status requests, refresh findings and collect
    /// reports. Call this on the housekeeping thread. Further calls do nothing.
    pub fn open/*>start*/(&self) {
        let request_receiver = self.0.inquired.lock();
        let Some(mut request_receiver) = request_receiver.unwrap_or_else(PoisonError::into_inner).take() else {
            return;
        };
        self.0.housekeeping.get_or_init(Handle::current);
        let service = self.clone();
        tokio::spawn(async move {
            while let Some(Inquiry {
                viewer,
                detail,
                answer: reply_to,
            }) = request_receiver.recv().await
            {
                // Skip the work if the core has stopped waiting.
                if !reply_to.is_closed() {
                    drop(reply_to.send(service.status(&viewer, detail).await));
                }
            }
        });
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move { shared.survey.keep_findings(&shared.errands).await });
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            loop {
                sleep(COLLECT_EVERY).await;
                shared.survey.collect(&shared.errands).await;
            }
        });
    }

    /// Publishes this node's latest report to viewers and to the other nodes.
    pub fn set_report/*>publish_report*/(&self, report: Report, cluster: &ClusterFigures) {
        if cluster.nodes > 1 {
            self.0
                .errands
                .publish(report.clone().encode(cluster).into());
        }
        self.0.survey.set_own(report);
    }

    /// Returns the part of the cluster's status that the viewer's ACLs allow, as JSON. Runs on the
    /// housekeeping thread.
    pub(crate) async fn status/*>visible_status_json*/(&self, viewer: &Viewer, detail: Detail) -> Result<String, Refusal> {
        let snapshot = self.surveyed().await?;
        let (status, image) = &*snapshot;
        let permissions = self.permissions(image, viewer)?;
        permissions.describe_cluster("/api/status")?;
        let mut status = status.clone();
        if detail == Detail::Everything {
            status.findings = self.0.survey.findings().await;
        }
        Ok(status
            .shown(detail, &|resource| permissions.may_describe(resource))
            .to_json())
    }

    /// Returns the cluster's status, not filtered by ACLs, and the metadata image from which it was
    /// built.
    pub(super) async fn surveyed/*>status_snapshot*/(&self) -> Result<Arc<(Status, Arc<Image>)>, Refusal> {
        let node = self.attached()?.node;
        let snapshot = self.0.survey.status(node, &self.0.errands).await;
        snapshot.map_err(|error| Refusal::of_core(node, error))
    }

    /// Records the per-partition stats of the sampling interval that has just ended.
    pub fn add_breakdown(&self, latest: Breakdown) {
        self.breakdowns().add(latest);
    }

    /// Locks the per-partition stats of the recent intervals.
    pub(super) fn breakdowns(&self) -> MutexGuard<'_, Breakdowns> {
        self.0
            .breakdowns
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether an ACL allows `User:ANONYMOUS` any operation on the cluster. An ACL for
    /// `User:*` doesn't count, because it may be meant for authenticated users.
    pub(crate) async fn expects_anonymous/*>has_anonymous_acl*/(&self) -> Result<bool, Refusal> {
        self.attached()?;
        let anonymous = Principal::anonymous();
        let filter = AclFilter {
            principal: Some(anonymous.as_str()),
            resource_type: Some(ResourceType::Cluster),
            permission: Some(Permission::Allow),
            ..AclFilter::default()
        };
        Ok(!self.image().await?.acls().matching(&filter).is_empty())
    }

    /// Requires Describe on the cluster for `/metrics`, because metrics name all topics, groups and
    /// clients.
    pub(crate) async fn check_scrape/*>authorize_scrape*/(&self, viewer: &Viewer) -> Result<(), Refusal> {
        let image = self.image().await?;
        self.permissions(&image, viewer)?
            .describe_cluster("/metrics")
    }

    /// Has the housekeeping thread run [`Desk::status`], and waits for the JSON. Call this from a
    /// core. Fails if the queue is full or the request times out.
    pub(crate) async fn inquire/*>request_status*/(
        &self,
        rt: &Runtime,
        viewer: Viewer,
        detail: Detail,
    ) -> Result<String, Refusal> {
        let (reply_to, reply) = oneshot::channel();
        let sent = self.0.inquiries.try_send(Inquiry {
            viewer,
            detail,
            answer: reply_to,
        });
        sent.map_err(|_| Refusal::unavailable("too many status requests wait on this node"))?;
        match corelog_rt::timeout(rt, STATUS_TIMEOUT, reply).await {
            Ok(Ok(status)) => status,
            _ => Err(Refusal::Unavailable(format!(
                "the status was not ready within {STATUS_TIMEOUT:?}"
            ))),
        }
    }

    /// Returns the node's id, access control and quotas. Fails until core 0 has attached.
    pub(super) fn attached/*>broker_context*/(&self) -> Result<&Attached, Refusal> {
        let context = self.0.attached.get();
        context.ok_or_else(|| Refusal::unavailable(CoreRequestError::NotServing))
    }

    /// Returns the checker of the viewer's ACLs in `image`.
    pub(super) fn permissions<'a>(
        &'a self,
        image: &'a Image,
        viewer: &'a Viewer,
    ) -> Result<Permissions<'a>, Refusal> {
        let access = &self.attached()?.access;
        Ok(Permissions {
            access,
            image,
            viewer,
        })
    }
}
