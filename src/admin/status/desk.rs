//! Where the node leaves its figures, and where listeners ask for the status.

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
use super::errand::Errands;
use super::permission::Permissions;
use super::readers::Readers;
use super::refusal::Refusal;
use super::survey::Survey;

/// Inquiries of cores that wait for the housekeeping thread.
const INQUIRIES_MAX: usize = 64;
/// How long a core waits for the housekeeping thread.
const INQUIRY_MAX: Duration = Duration::from_secs(10);
/// Reports are collected so often while nobody looks. When a node dies, its part of the history is at most this old.
const COLLECT_EVERY: Duration = Duration::from_secs(30);
/// Requests for partitions and records that are worked on at a time. Each may hold a large batch.
const BROWSERS_MAX: usize = 2;
/// Lookups that this node has under way at a time. Each holds an answer of every node.
const LOOKUPS_MAX: usize = 8;

/// One per node. Clones share it, on any thread.
#[derive(Clone, Default)]
pub struct Desk(pub(super) Arc<Shared>);

pub(super) struct Shared {
    attached: OnceLock<Attached>,
    pub(super) errands: Errands,
    pub(super) browsers: Semaphore,
    pub(super) readers: Readers,
    pub(super) lookups: Semaphore,
    breakdowns: Mutex<Breakdowns>,
    housekeeping: OnceLock<Handle>,
    survey: Survey,
    inquiries: mpsc::Sender<Inquiry>,
    /// Until the housekeeping thread takes it.
    inquired: Mutex<Option<mpsc::Receiver<Inquiry>>>,
}

/// What is known once core 0 runs errands.
pub(super) struct Attached {
    pub(super) node: NodeId,
    access: Access,
    pub(super) ledger: Ledger,
}

struct Inquiry {
    viewer: Viewer,
    detail: Detail,
    answer: oneshot::Sender<Result<String, Refusal>>,
}

impl Default for Shared {
    fn default() -> Self {
        let (inquiries, inquired) = mpsc::channel(INQUIRIES_MAX);
        Self {
            attached: OnceLock::new(),
            errands: Errands::default(),
            browsers: Semaphore::new(BROWSERS_MAX),
            readers: Readers::default(),
            lookups: Semaphore::new(LOOKUPS_MAX),
            breakdowns: Mutex::default(),
            housekeeping: OnceLock::new(),
            survey: Survey::default(),
            inquiries,
            inquired: Mutex::new(Some(inquired)),
        }
    }
}

impl fmt::Debug for Desk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Desk")
    }
}

impl Desk {
    /// For core 0, once it has the metadata.
    pub fn attach(&self, broker: &Broker, access: &Access, ledger: &Ledger) {
        self.0.attached.get_or_init(|| Attached {
            node: broker.node(),
            access: access.clone(),
            ledger: ledger.clone(),
        });
        self.0.errands.run_on(broker);
        let desk = self.clone();
        broker.answer_lookups(move |question| {
            let thread = desk.0.housekeeping.get();
            let task = thread.map(|thread| thread.spawn(desk.clone().answer_lookup(question)));
            Box::pin(async move { task?.await.ok() })
        });
    }

    /// Starts its tasks on the housekeeping thread.
    pub fn open(&self) {
        let inquired = self.0.inquired.lock();
        let Some(mut inquired) = inquired.unwrap_or_else(PoisonError::into_inner).take() else {
            return;
        };
        self.0.housekeeping.get_or_init(Handle::current);
        let desk = self.clone();
        tokio::spawn(async move {
            while let Some(Inquiry {
                viewer,
                detail,
                answer,
            }) = inquired.recv().await
            {
                if !answer.is_closed() {
                    drop(answer.send(desk.status(&viewer, detail).await));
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

    /// What this node tells viewers and other nodes from now on.
    pub fn set_report(&self, report: Report, cluster: &ClusterFigures) {
        if cluster.nodes > 1 {
            self.0
                .errands
                .publish(report.clone().encode(cluster).into());
        }
        self.0.survey.set_own(report);
    }

    /// What a viewer may see of the status, as JSON. For the housekeeping thread.
    pub(crate) async fn status(&self, viewer: &Viewer, detail: Detail) -> Result<String, Refusal> {
        let surveyed = self.surveyed().await?;
        let (status, image) = &*surveyed;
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

    /// The whole status, with the metadata by which it was made.
    pub(super) async fn surveyed(&self) -> Result<Arc<(Status, Arc<Image>)>, Refusal> {
        let node = self.attached()?.node;
        let surveyed = self.0.survey.status(node, &self.0.errands).await;
        surveyed.map_err(|why| Refusal::of_core(node, &why))
    }

    /// Called once per interval.
    pub fn add_breakdown(&self, latest: Breakdown) {
        self.breakdowns().add(latest);
    }

    pub(super) fn breakdowns(&self) -> MutexGuard<'_, Breakdowns> {
        self.0
            .breakdowns
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an ACL allows `User:ANONYMOUS` something on the cluster. One for `User:*` may be meant for those who log in.
    pub(crate) async fn expects_anonymous(&self) -> Result<bool, Refusal> {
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

    /// Metrics name all topics, groups and clients.
    pub(crate) async fn check_scrape(&self, viewer: &Viewer) -> Result<(), Refusal> {
        let image = self.image().await?;
        self.permissions(&image, viewer)?
            .describe_cluster("/metrics")
    }

    /// As [`Desk::status`], for a core.
    pub(crate) async fn inquire(
        &self,
        rt: &Runtime,
        viewer: Viewer,
        detail: Detail,
    ) -> Result<String, Refusal> {
        let (answer, answered) = oneshot::channel();
        let sent = self.0.inquiries.try_send(Inquiry {
            viewer,
            detail,
            answer,
        });
        sent.map_err(|_| Refusal::unavailable("too many clients ask this node for the status"))?;
        match corelog_rt::timeout(rt, INQUIRY_MAX, answered).await {
            Ok(Ok(status)) => status,
            _ => Err(Refusal::Unavailable(format!(
                "the status was not ready within {INQUIRY_MAX:?}"
            ))),
        }
    }

    pub(super) fn attached(&self) -> Result<&Attached, Refusal> {
        let attached = self.0.attached.get();
        attached.ok_or_else(|| Refusal::unavailable("this node does not serve yet"))
    }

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
