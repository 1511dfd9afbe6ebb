//! Full disks, which would stop a switch behind its fence.

use crate::cluster::Cluster;
use crate::{Difference, DifferenceKind, Severity, Sides};

/// The kind of a finding of `cluster health`.
const DISK_FULL: &str = "disk_full";

/// A difference for each full node. Kafka reports none: a full broker's partitions go offline.
pub(super) async fn differences(sides: &Sides) -> Vec<Difference> {
    let mut found = full_nodes(Cluster::destination(&sides.destination)).await;
    if sides.source_has_roles {
        found.extend(full_nodes(Cluster::source(&sides.source)).await);
    }
    found
}

async fn full_nodes(cluster: Cluster<'_>) -> Vec<Difference> {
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
            "the disk of {node} at the {side} is full, so the switch may fail behind the fence"
        );
        Difference::new(DifferenceKind::Partitions, Severity::Blocking, message).with_remedy(
            "Free space there. To leave a full primary, run 'corelog mirror failover' at its standby.",
        )
    })
    .collect()
}
