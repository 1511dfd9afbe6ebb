//! The ACLs that keep clients without a login working while a running cluster turns security on.
//! They are ordinary ACLs: the operator sees them, and deletes them once all clients log in.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corelog_broker::Broker;
use corelog_cluster::{
    Acl, AclOperation, CLUSTER_RESOURCE, PatternType, Permission, PolicyRequest, ResourceType,
};

/// How long one attempt to create the ACLs may take.
const CREATE_TIMEOUT: Duration = Duration::from_secs(20);

/// The id of an attempt to create the ACLs, and its outcome once it has finished.
type CreateAttempt = (u64, Option<Result<(), String>>);

/// Makes core 0 create the ACLs that allow `User:ANONYMOUS` everything. Clones share their state.
#[derive(Clone)]
pub(crate) struct AnonymousAclCreator {
    latest_attempt: Arc<Mutex<Option<CreateAttempt>>>,
    /// Carries the ids of new attempts to core 0.
    sender: flume::Sender<u64>,
    receiver: flume::Receiver<u64>,
}

impl AnonymousAclCreator {
    pub(super) fn new() -> Self {
        let (sender, receiver) = flume::bounded(1);
        Self { latest_attempt: Arc::default(), sender, receiver }
    }

    /// Starts the attempt with this id unless it is already started. Returns its outcome, or `None`
    /// until it has finished.
    pub(super) fn poll_create(&self, attempt: u64) -> Option<Result<(), String>> {
        let mut latest = self.latest_attempt.lock().unwrap_or_else(PoisonError::into_inner);
        match &*latest {
            Some((id, outcome)) if *id == attempt => return outcome.clone(),
            _ if self.sender.try_send(attempt).is_ok() => *latest = Some((attempt, None)),
            // Another attempt is still queued. The caller polls again.
            _ => {}
        }
        None
    }

    /// Spawns the task that runs the attempts. Core 0 calls it once it has the metadata.
    pub(crate) fn spawn_worker(&self, broker: &Broker) {
        let this = self.clone();
        let task_broker = broker.clone();
        broker.runtime().spawn(async move {
            while let Ok(attempt) = this.receiver.recv_async().await {
                let created = task_broker
                    .change_policy(PolicyRequest::CreateAcls(anonymous_acls()), CREATE_TIMEOUT);
                let failed = created.await.into_iter().find_map(Result::err);
                let outcome = failed.map_or(Ok(()), |error| Err(error.to_string()));
                if outcome.is_ok() {
                    tracing::info!("created ACLs that allow User:ANONYMOUS everything");
                }

                let mut latest = this.latest_attempt.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some((_, slot)) = latest.as_mut().filter(|(id, _)| *id == attempt) {
                    *slot = Some(outcome);
                }
            }
        });
    }
}

/// Returns the ACLs that allow `User:ANONYMOUS` every operation on every resource.
fn anonymous_acls() -> Vec<Acl> {
    let allow = |(resource_type, name): (ResourceType, &str)| Acl {
        resource_type,
        pattern_type: PatternType::Literal,
        name: name.to_owned(),
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::All,
        permission: Permission::Allow,
    };

    let resources = [
        (ResourceType::Topic, "*"),
        (ResourceType::Group, "*"),
        (ResourceType::TransactionalId, "*"),
        (ResourceType::Cluster, CLUSTER_RESOURCE),
    ];
    resources.map(allow).into()
}
