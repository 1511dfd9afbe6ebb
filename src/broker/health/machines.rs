//! The warnings about machines that have several nodes, and about nodes in maintenance.

use std::collections::BTreeSet;

use corelog_base::NodeId;
use corelog_cluster::{LEVEL_OF_MACHINES, MetadataImage};
use corelog_metrics::{Finding, FindingKind, FindingSubject, Findings};

use super::cluster::format_node_list;
use crate::view::View;

/// The warning that the loss of one machine would lose acknowledged records, although the cluster
/// has several.
const SHARED_MACHINE: FindingKind = FindingKind::warning("shared_machine");
/// The warning that no record expires, because too few machines run to agree on the time.
const MACHINES_MISSING: FindingKind = FindingKind::warning("machines_missing");
/// The warning that nodes are in maintenance, which an operator may have forgotten.
const MAINTENANCE: FindingKind = FindingKind::warning("maintenance");

/// Adds a warning for each Raft group whose majority stays on one of several machines.
pub(super) fn add_shared_machine_warnings(image: &MetadataImage, findings: &mut Findings) {
    // A node of version 0.6 reports no machine, so one laptop would look like several.
    if image.feature_level() < LEVEL_OF_MACHINES || !image.has_several_machines() {
        return;
    }

    let voters = Vec::from_iter(image.voters().iter().map(|voter| voter.node));
    if let Some(machine) = image.machine_with_majority(&voters) {
        let message = format!(
            "the majority of the controller quorum is on the machine {machine}. It spreads by \
             itself once three machines have a running node"
        );
        findings.set(SHARED_MACHINE, FindingSubject::Cluster, Finding::new(message));
    }

    for topic in image.topics() {
        for partition in topic.partitions() {
            let Some(machine) = image.machine_with_majority(&partition.target_nodes()) else {
                continue;
            };

            let message = format!("the majority of the replicas is on the machine {machine}");
            let finding = if topic.allows_balancing() {
                Finding::new(format!("{message}: they spread once a further machine has room"))
            } else {
                Finding::new(format!(
                    "{message}, and the topic's replicas don't move by themselves"
                ))
                .with_command("corelog topic alter {topic} -s corelog.balance.enable=true")
            };
            findings.set(SHARED_MACHINE, FindingSubject::Group(partition.group), finding);
        }
    }
}

/// Adds a warning if most nodes are reachable, but no more than half of the machines. Such a
/// cluster may accept writes, and never delete them.
pub(super) fn add_missing_machines_warning(view: &View<'_>, findings: &mut Findings) {
    let all = Vec::from_iter(view.image.nodes().map(|node| node.id));
    let mut reachable = all.clone();
    reachable.retain(|node| view.status.unreachable_since(*node).is_none());
    let [total, running] = [&all, &reachable].map(|nodes| {
        BTreeSet::from_iter(nodes.iter().map(|node| view.image.machine_of(*node))).len()
    });

    if 2 * reachable.len() > all.len() && 2 * running <= total {
        let message = format!(
            "only {running} of {total} machines can confirm the time, so retention may delete \
             nothing: start the missing nodes, or remove them"
        );
        findings.set(MACHINES_MISSING, FindingSubject::Cluster, Finding::new(message));
    }
}

/// Adds one warning that names the nodes in maintenance, if there are any.
pub(super) fn add_maintenance_warning(image: &MetadataImage, findings: &mut Findings) {
    let nodes = image.nodes_in_maintenance();
    let subject = match nodes[..] {
        [] => return,
        [node] => format!("node {node} is"),
        _ => format!("nodes {} are", format_node_list(&nodes)),
    };

    let ids = Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(" ");
    let finding =
        Finding::new(format!("{subject} in maintenance, so other nodes lead wherever they can"))
            .with_command(format!("corelog cluster maintenance disable {ids}"));
    findings.set(MAINTENANCE, FindingSubject::Cluster, finding);
}
