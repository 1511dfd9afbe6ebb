//! Warns about drains that wait for disk space. The controller reports them, because only it tracks
//! all nodes' disks.

use corelog_cluster::{MetadataImage, ObservedState, drains_without_space};

use super::disk::space_remedy;
use crate::status::findings::{Finding, FindingKind, FindingSubject, Findings};

/// The warning that no other disk has space for the replicas of a draining node.
const DRAIN_WITHOUT_SPACE: FindingKind = FindingKind::warning("drain_without_space");

/// Adds a warning if replicas of draining nodes can't move for lack of disk space.
pub(crate) fn add_findings(
    image: &MetadataImage,
    observed: &ObservedState,
    findings: &mut Findings,
) {
    let waiting: Vec<String> = drains_without_space(image, observed)
        .into_iter()
        .map(|(node, count)| format!("{count} on node {node}"))
        .collect();
    if waiting.is_empty() {
        return;
    }

    let message = format!(
        "a drain waits, because no other disk has room for its replicas ({}): add a node, {}",
        waiting.join(", "),
        space_remedy(image)
    );
    findings.set(
        DRAIN_WITHOUT_SPACE,
        FindingSubject::Cluster,
        Finding::new(message),
    );
}
