//! Detects full disks, which would stall a switch after it has fenced the producers.

use crate::cluster::ClusterClient;
use crate::{ClusterPair, Difference, DifferenceKind, Severity};

/// The kind under which `cluster health` reports a full disk.
const DISK_FULL: &str = "disk_full";

/// Returns a difference for each node with a full disk. Kafka reports none: the partitions of a
/// full broker go offline.
pub(super) async fn differences(sides: &ClusterPair) -> Vec<Difference> {
    let mut differences =
        full_disk_differences(ClusterClient::destination(&sides.destination)).await;
    if sides.source_has_roles {
        differences.extend(full_disk_differences(ClusterClient::source(&sides.source)).await);
    }
    differences
}

/// Returns a difference for each full disk of one cluster, or a warning if its health is unknown.
async fn full_disk_differences(cluster: ClusterClient<'_>) -> Vec<Difference> {
    let side = cluster.side;
    let problems = match cluster.client.health().await {
        Ok(health) => health.problems,
        Err(error) => {
            let message = format!("it is not known whether a disk of the {side} is full: {error}");
            let unknown = Difference::new(DifferenceKind::Partitions, Severity::Warning, message);
            return vec![unknown.with_remedy("Check 'corelog cluster health' there.")];
        }
    };

    let full = problems.iter().filter(|problem| problem.kind == DISK_FULL);
    full.map(|problem| {
        let node = problem.node.map_or("a node".to_owned(), |node| format!("node {node}"));
        let message = format!(
            "the disk of {node} at the {side} is full, so the switch may fail after producers are fenced"
        );
        Difference::new(DifferenceKind::Partitions, Severity::Blocking, message).with_remedy(
            "Free space there. To leave a full primary, run 'corelog mirror failover' at its standby.",
        )
    })
    .collect()
}
