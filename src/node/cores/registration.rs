//! A starting node tells the metadata who it is.

use std::time::Duration;

use corelog_base::NodeId;
use corelog_broker::{AdminReply, AdminRequest, Broker, Error};

use crate::cores::plan::Plan;

/// How long the registration of this node may take at boot.
const REGISTER_WAIT_MAX: Duration = Duration::from_secs(30);
/// Between two tries in a cluster.
const REGISTER_EVERY: Duration = Duration::from_millis(200);

/// Writes who this node is into the metadata, if it is not there just so. Where others decide with this node,
/// their majority may be gone at any time, and comes back.
pub(super) async fn register(broker: &Broker, plan: &Plan) -> Result<(), String> {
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
            Err(error @ (Error::TimedOut | Error::NotController { .. }))
                if !is_alone || broker.stats().log.disk_full =>
            {
                tracing::info!("register this node again: {error}");
                broker.runtime().sleep(REGISTER_EVERY).await;
            }
            done => break done,
        }
    };
    match done.map_err(|e| format!("register node {}: {e}", NodeId(plan.node.id.0)))? {
        AdminReply::Done(parts) => match parts.into_iter().find_map(Result::err) {
            Some(error) => Err(format!("register node {}: {error}", plan.node.id)),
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
