//! Drains that wait for disk space. Only the controller knows the disks, so it names them.

use corelog_cluster::{Image, Observed, drains_without_space};

use crate::status::findings::{Finding, FindingKind, Findings, Subject};

const DRAIN_WAITS: FindingKind = FindingKind::warning("drain_without_space");

pub(crate) fn find(image: &Image, observed: &Observed, found: &mut Findings) {
    let waiting = drains_without_space(image, observed).into_iter();
    let waiting = waiting.map(|(node, count)| format!("{count} on node {node}"));
    let waiting: Vec<String> = waiting.collect();
    if !waiting.is_empty() {
        let why = format!(
            "a drain waits, because no other disk has room for its replicas ({}): free space, shorten retention or add \
             a node",
            waiting.join(", ")
        );
        found.set(DRAIN_WAITS, Subject::Cluster, Finding::new(why));
    }
}
