//! The ACLs that let clients without a login go on while a running cluster turns security on. They are ordinary ACLs:
//! the operator sees them, and deletes them once all clients log in.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use corelog_broker::Broker;
use corelog_cluster::{
    Acl, AclOperation, CLUSTER_RESOURCE, PatternType, Permission, PolicyRequest, ResourceType,
};

const CREATE_WAIT_MAX: Duration = Duration::from_secs(20);

/// The latest attempt, and what has come of it if it has ended.
type Attempt = (u64, Option<Result<(), String>>);

/// The way from a request to core 0. Clones are the same.
#[derive(Clone)]
pub(crate) struct AnonymousAcls {
    latest: Arc<Mutex<Option<Attempt>>>,
    sender: flume::Sender<u64>,
    receiver: flume::Receiver<u64>,
}

impl AnonymousAcls {
    pub(super) fn new() -> Self {
        let (sender, receiver) = flume::bounded(1);
        Self {
            latest: Arc::default(),
            sender,
            receiver,
        }
    }

    /// Starts the attempt unless that was done before. None until it has ended.
    pub(super) fn create(&self, attempt: u64) -> Option<Result<(), String>> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        match &*latest {
            Some((known, outcome)) if *known == attempt => return outcome.clone(),
            _ if self.sender.try_send(attempt).is_ok() => *latest = Some((attempt, None)),
            _ => {}
        }
        None
    }

    /// Runs on core 0 from when it has the metadata until it ends.
    pub(crate) fn run_on_core(&self, broker: &Broker) {
        let this = self.clone();
        let core = broker.clone();
        broker.runtime().spawn(async move {
            while let Ok(attempt) = this.receiver.recv_async().await {
                let created =
                    core.change_policy(PolicyRequest::CreateAcls(acls()), CREATE_WAIT_MAX);
                let failed = created.await.into_iter().find_map(Result::err);
                let outcome = failed.map_or(Ok(()), |error| Err(error.to_string()));
                if outcome.is_ok() {
                    tracing::info!("created ACLs that allow User:ANONYMOUS everything");
                }
                let mut latest = this.latest.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some((_, slot)) = latest.as_mut().filter(|(known, _)| *known == attempt) {
                    *slot = Some(outcome);
                }
            }
        });
    }
}

fn acls() -> Vec<Acl> {
    let allow = |(resource_type, name): (ResourceType, &str)| Acl {
        resource_type,
        pattern_type: PatternType::Literal,
        name: name.to_owned(),
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::All,
        permission: Permission::Allow,
    };
    let all = [
        (ResourceType::Topic, "*"),
        (ResourceType::Group, "*"),
        (ResourceType::TransactionalId, "*"),
        (ResourceType::Cluster, CLUSTER_RESOURCE),
    ];
    all.map(allow).into()
}
