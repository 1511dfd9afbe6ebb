//! Registers a starting node in the cluster's metadata.

use std::time::Duration;

use corelog_broker::{Broker, Error as BrokerError, admin_requests};
use corelog_cluster::MetadataImage;
use corelog_membership::raising::older_node_error;
use corelog_node_error::{Context, Error};
use futures_lite::future::or;

use crate::cores::plan::NodePlan;

/// How long one attempt to register this node may take.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two attempts to register.
const REGISTER_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long one report of this node's machine may take, and the pause before the next.
const MACHINE_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const MACHINE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often a starting node checks whether it follows a controller that raises no feature level.
const RAISE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the broker has the metadata, and has started its replicas.
///
/// # Errors
/// If the feature level needs a raise, and the controller is of a release that doesn't make it.
pub(super) async fn wait_until_ready(broker: &Broker) -> Result<(), Error> {
    let ready = async {
        broker.ready().await;
        Ok(())
    };
    // A controller of this version lets no node catch up before it has raised the level.
    let refused = async {
        loop {
            broker.runtime().sleep(RAISE_POLL_INTERVAL).await;
            if broker.image(MetadataImage::needs_raise)
                && broker.describe_quorum().await.is_ok()
                && broker.catch_up_metadata().await
            {
                check_raised(broker)?;
            }
        }
    };
    or(ready, refused).await
}

/// Fails if the metadata, which must be current, has a feature level at which this node doesn't
/// serve.
fn check_raised(broker: &Broker) -> Result<(), Error> {
    if !broker.image(MetadataImage::needs_raise) {
        return Ok(());
    }

    let level = broker.image(MetadataImage::feature_level);
    Err(older_node_error("the controller", level))
}

/// Writes this node's addresses and properties to the metadata, unless they are already there. It
/// retries while the disk is full, or if there are other voters, because a majority can be lost at
/// any time and come back.
pub(super) async fn register_node(broker: &Broker, plan: &NodePlan) -> Result<(), Error> {
    let request = admin_requests::RegisterNode { cluster: plan.cluster, node: plan.node.clone() };
    let is_only_voter = broker.image(|image| {
        plan.voters.iter().chain(image.voters()).all(|voter| voter.node == plan.node.id)
    });

    // A new node would count as a machine of its own until its report, and attract replicas.
    if broker.image(|image| image.cluster_id().is_some() && image.node(plan.node.id).is_none()) {
        try_report_machine(broker, plan.machine.as_deref()).await;
    }

    let result = loop {
        match broker.admin(request.clone(), REGISTER_TIMEOUT).await {
            Err(error @ (BrokerError::TimedOut | BrokerError::NotController { .. }))
                if !is_only_voter || broker.stats().log.disk_full =>
            {
                tracing::info!("retrying the registration of this node: {error}");
                broker.runtime().sleep(REGISTER_RETRY_DELAY).await;
            }
            result => break result,
        }
    };

    let context = || format!("register node {}", plan.node.id);
    let outcomes = result.with_context(context)?;
    match outcomes.into_iter().find_map(Result::err) {
        Some(error) => Err(error).with_context(context),
        // A controller of the previous release forms a cluster at a lower level.
        None => check_raised(broker),
    }
}

/// Makes the metadata name this node's machine, in the background. No start waits for it, because a
/// full disk may keep the controller from writing.
pub(super) fn spawn_machine_report(broker: &Broker, plan: &NodePlan) {
    let (task_broker, name) = (broker.clone(), plan.machine.clone());
    if broker.image(|image| image.machine_report(broker.node(), name.as_deref())).is_none() {
        return;
    }

    broker.runtime().spawn(async move {
        while !try_report_machine(&task_broker, name.as_deref()).await {
            task_broker.runtime().sleep(MACHINE_RETRY_DELAY).await;
        }
    });
}

/// Reports this node's machine once. Returns whether the metadata has it now.
async fn try_report_machine(broker: &Broker, name: Option<&str>) -> bool {
    let Some(report) = broker.image(|image| image.machine_report(broker.node(), name)) else {
        return true;
    };
    broker.change_policy(report, MACHINE_REPORT_TIMEOUT).await.iter().all(Result::is_ok)
}

/// Returns whether the committed metadata has removed this node from its voters and learners.
pub(super) fn is_removed_from_metadata(broker: &Broker, plan: &NodePlan) -> bool {
    let mut replicas = plan.voters.iter().chain(&plan.learners);
    let local = replicas.find(|replica| replica.node == plan.node.id);

    broker.image(|image| {
        let mut listed = image.voters().iter().chain(image.learners());
        // An id from `next_replica` on was not removed: this image is from before the node joined.
        local.is_some_and(|local| {
            local.id < image.next_replica() && !listed.any(|member| member == local)
        })
    })
}
