//! Reports to the metadata that the data directory is a copy, and ends the reports of other members
//! for which this node is a witness. See [`corelog_cluster::DirectoryCopies`].

use std::time::Duration;

use corelog_broker::{Broker, Error as BrokerError};
use corelog_cluster::{CopyCause, ErrorKind, MetadataImage, PolicyRequest};
use corelog_node_error::{Context, Error};

/// How long one change of the metadata may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a node looks for the reports of others, and the pause before a report is repeated.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a start waits for a witness to end its report, before it warns.
const WITNESS_WAIT_MAX: Duration = Duration::from_secs(2);

/// Commits the report that this node's directory is a copy. It must precede the node's first client
/// and [`spawn_witness`]. `members` are the incarnations of the cluster's members.
///
/// # Errors
/// If the controller refuses the report for good.
pub(super) async fn report_copy(
    broker: &Broker,
    incarnation: u64,
    members: &[u64],
) -> Result<(), Error> {
    let rt = broker.runtime();
    while let Some(request) = broker.image(|image| report_request(image, incarnation, members)) {
        match commit(broker, request).await {
            Ok(()) => break,
            Err(BrokerError::Cluster(error)) if error.kind != ErrorKind::Conflict => {
                return Err(error).context("report the copy of the data directory");
            }
            Err(error) => tracing::info!("retrying the report of a copied directory: {error}"),
        }
        rt.sleep(POLL_INTERVAL).await;
    }

    let has_witness =
        |image: &MetadataImage| members.iter().any(|member| is_witness(image, *member));
    let deadline = rt.now() + WITNESS_WAIT_MAX;
    while broker.image(has_witness) && rt.now() < deadline {
        rt.sleep(POLL_INTERVAL).await;
    }

    if broker.image(|image| image.directory_copies().is_unconfirmed()) {
        tracing::warn!(
            "this is a copy of the data directory. The node serves, but commits of the producers \
             that have kept running and deletions in the bucket wait for 'corelog cluster confirm'"
        );
    }
    Ok(())
}

/// Spawns the task that ends each report for which this node is a witness.
pub(super) fn spawn_witness(broker: &Broker, incarnation: u64) {
    let task_broker = broker.clone();
    broker.runtime().spawn(async move {
        loop {
            task_broker.runtime().sleep(POLL_INTERVAL).await;
            let request = task_broker.image(|image| {
                is_witness(image, incarnation).then(|| {
                    let moved = image.directory_copies().confirmed(CopyCause::Moved);
                    image.directory_copies_request(&moved)
                })
            });

            // The next poll repeats a change that has failed.
            if let Some(request) = request
                && commit(&task_broker, request).await.is_ok()
            {
                tracing::info!(
                    "a member has started from a copy of its data directory. That needs no \
                     confirmation, because this node has kept its own"
                );
            }
        }
    });
}

/// Returns the request that reports a copy, or `None` while some node would ignore it. A node must
/// always leave the witnesses of an earlier report.
fn report_request(
    image: &MetadataImage,
    incarnation: u64,
    members: &[u64],
) -> Option<PolicyRequest> {
    let copies = image.directory_copies();
    let is_needed = image.notices_directory_copies() || copies.is_unconfirmed();
    is_needed.then(|| image.directory_copies_request(&copies.reported(incarnation, members)))
}

fn is_witness(image: &MetadataImage, incarnation: u64) -> bool {
    image.directory_copies().is_witness(incarnation, image.nodes().count())
}

async fn commit(broker: &Broker, request: PolicyRequest) -> Result<(), BrokerError> {
    broker.change_policy(request, CHANGE_TIMEOUT).await.into_iter().collect()
}
