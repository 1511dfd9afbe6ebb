//! The warnings about machines that have several nodes, and about nodes in maintenance.

use corelog_base::NodeId;
use corelog_cluster::{LEVEL_OF_MACHINES, MetadataImage};
use corelog_metrics::{Finding, FindingKind, FindingSubject, Findings};

use super::cluster::format_node_list;

/// The warning that the loss of one machine would lose acknowledged records, although the cluster
/// has several.
const SHARED_MACHINE: FindingKind = FindingKind::warning("shared_machine");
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
        Finding::new(format!("{subject} in maintenance, so the other nodes lead the partitions"))
            .with_command(format!("corelog cluster maintenance disable {ids}"));
    findings.set(MAINTENANCE, FindingSubject::Cluster, finding);
}
