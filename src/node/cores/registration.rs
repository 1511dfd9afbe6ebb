//! A starting node tells the metadata who it is.

use std::time::Duration;

use corelog_broker::{AdminReply, AdminRequest, Broker, Error as BrokerError};

use crate::cores::plan::Plan;
use crate::error::{Context, Error};

/// How long the registration of this node may take at boot.
const REGISTER_WAIT_MAX: Duration = Duration::from_secs(30);
/// Between two tries in a cluster.
const REGISTER_EVERY: Duration = Duration::from_millis(200);

/// Writes who this node is into the metadata, if it is not there just so. Where others decide with this node,
/// their majority may be gone at any time, and comes back.
pub(super) async fn register(broker: &Broker, plan: &Plan) -> Result<(), Error> {
    let request = AdminRequest::RegisterNode {
        cluster: plan.cluster,
        node: plan.node.clone(),
    };
    let is_alone = broker.image(|image| {
        plan.voters
            .iter()
            .chain(image.voters())
            .all(|voter| voter.node == plan.node.id)
    });
    let done = loop {
        match broker.admin(request.clone(), REGISTER_WAIT_MAX).await {
            Err(error @ (BrokerError::TimedOut | BrokerError::NotController { .. }))
                if !is_alone || broker.stats().log.disk_full =>
            {
                tracing::info!("register this node again: {error}");
                broker.runtime().sleep(REGISTER_EVERY).await;
            }
            done => break done,
        }
    };
    let context = || format!("register node {}", plan.node.id);
    match done.with_context(context)? {
        AdminReply::Done(parts) => match parts.into_iter().find_map(Result::err) {
            Some(error) => Err(error).with_context(context),
            None => Ok(()),
        },
        _ => unreachable!("a registration is done or not"),
    }
}

/// Whether the committed metadata has dropped this node's replica.
pub(super) fn is_delisted(broker: &Broker, plan: &Plan) -> bool {
    let mut replicas = plan.voters.iter().chain(&plan.learners);
    let mine = replicas.find(|replica| replica.node == plan.node.id);
    broker.image(|image| {
        let mut listed = image.voters().iter().chain(image.learners());
        mine.is_some_and(|mine| mine.id < image.next_replica() && !listed.any(|one| one == mine))
    })
}
