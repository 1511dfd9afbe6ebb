//! The registry of one node: its parts, and its connection to the broker.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use corelog_base::NodeId;
use corelog_broker::Broker;
use corelog_cluster::MetadataImage;
use corelog_front::NamedLocks;
use corelog_front::{AccessControl, ClientIdentity};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::task::JoinHandle;

use crate::audit::PendingAudit;
use crate::checker::SchemaChecker;
use crate::error::{RefusalCode, Result};
use crate::follower::TopicFollower;
use crate::permissions::Caller;
use crate::reads::RenderedTexts;
use crate::state::STORED_BYTES_MAX;
use crate::worker::WORKER_BYTES_MAX;
use crate::writer::{Change, TopicWriter, WriteView};

/// The memory that a node plans for its registry: the child process, the schemas, and 256 MiB for
/// indexes, connections, requests and responses.
pub const MEMORY_BYTES: u64 = WORKER_BYTES_MAX + STORED_BYTES_MAX as u64 + (256 << 20);
/// The most requests at a time that hold the references of schemas. Further ones wait.
const RESOLVING_REQUESTS_MAX: usize = 64;
/// The most lists of schemas that are built at a time. Each holds megabytes while it waits for the
/// child process.
const LISTING_REQUESTS_MAX: usize = 4;
/// How long the report that the registry is off may take, before it is repeated.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The schema registry of a node. Clones share it.
#[derive(Clone)]
pub struct Registry(Arc<RegistryParts>);

struct RegistryParts {
    /// The runtime of the registry's thread.
    runtime: Handle,
    /// This node's id and access control. Empty until [`Registry::attach`].
    broker_context: OnceLock<(NodeId, AccessControl)>,
    follower: TopicFollower,
    writer: TopicWriter,
    checker: SchemaChecker,
    subject_locks: NamedLocks,
    resolving_permits: Arc<Semaphore>,
    listing_permits: Semaphore,
    rendered_texts: Mutex<RenderedTexts>,
}

impl Registry {
    /// Creates a registry whose tasks will run on `runtime`.
    pub(crate) fn new(runtime: Handle) -> Self {
        Self(Arc::new(RegistryParts {
            runtime,
            broker_context: OnceLock::new(),
            follower: TopicFollower::default(),
            writer: TopicWriter::new(),
            checker: SchemaChecker::new(),
            subject_locks: NamedLocks::default(),
            resolving_permits: Arc::new(Semaphore::new(RESOLVING_REQUESTS_MAX)),
            listing_permits: Semaphore::new(LISTING_REQUESTS_MAX),
            rendered_texts: Mutex::default(),
        }))
    }

    /// Connects the registry to the broker, and starts to read its topic. Call it on core 0, once
    /// the node is registered and enforces its ACLs.
    pub fn attach(&self, broker: &Broker, access: &AccessControl) {
        self.0.follower.core.spawn_worker(broker);
        self.0.broker_context.get_or_init(|| (broker.node(), access.clone()));

        let registry = self.clone();
        self.spawn(async move {
            // The cores have their CPUs only now.
            corelog_rt::place_background_thread(0);
            tokio::join!(registry.follower().run(), registry.run_upkeep());
        });
    }

    /// Returns the client of a request with the current ACLs.
    pub(crate) async fn caller(&self, client: ClientIdentity) -> Result<Caller> {
        let access = self.broker_context()?.1.clone();
        Ok(Caller { client, access, image: self.0.follower.image().await? })
    }

    /// Appends what `decide` returns for the current state: see [`TopicWriter::write`]. The
    /// change is audited if it has an `author`.
    pub(crate) async fn write<T>(
        &self,
        author: Option<&Caller>,
        decide: impl Fn(&WriteView<'_>) -> Result<Change<T>>,
    ) -> Result<T> {
        self.0.writer.write(&self.0.follower, self.node()?, PendingAudit::new(author), decide).await
    }

    /// Runs a task on the registry's thread.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.0.runtime.spawn(task)
    }

    pub(crate) fn node(&self) -> Result<NodeId> {
        Ok(self.broker_context()?.0)
    }

    pub(crate) fn follower(&self) -> &TopicFollower {
        &self.0.follower
    }

    pub(crate) fn checker(&self) -> &SchemaChecker {
        &self.0.checker
    }

    pub(crate) fn rendered_texts(&self) -> &Mutex<RenderedTexts> {
        &self.0.rendered_texts
    }

    pub(crate) fn subject_lock(&self, subject: &str) -> Arc<tokio::sync::Mutex<()>> {
        self.0.subject_locks.get(subject)
    }

    /// Waits until a request may resolve the references of its schema.
    pub(crate) async fn wait_to_resolve(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0.resolving_permits).acquire_owned().await.ok()
    }

    /// Waits until a request may build a list of schemas.
    pub(crate) async fn wait_to_list(&self) -> Option<SemaphorePermit<'_>> {
        self.0.listing_permits.acquire().await.ok()
    }

    fn broker_context(&self) -> Result<&(NodeId, AccessControl)> {
        let context = self.0.broker_context.get();
        context.ok_or_else(|| RefusalCode::Unavailable.because("this node is not serving yet"))
    }
}

/// Withdraws this node's report that it runs the registry, if there is one. `_schemas` becomes an
/// ordinary topic with the last such report. Call it on core 0, once the node is registered.
pub fn report_registry_off(broker: &Broker) {
    let is_reported = |broker: &Broker| broker.image(|image| image.runs_registry(broker.node()));
    if !is_reported(broker) {
        return;
    }

    let task_broker = broker.clone();
    broker.runtime().spawn(async move {
        while is_reported(&task_broker) {
            let request = MetadataImage::registry_end_request(task_broker.node());
            drop(task_broker.change_policy(request, REPORT_TIMEOUT).await);
            task_broker.runtime().sleep(Duration::from_secs(1)).await;
        }
    });
}
