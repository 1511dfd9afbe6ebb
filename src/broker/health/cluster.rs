//! Findings about the entire cluster. The node that handles the health request derives them from
//! the metadata and from all nodes' reports.

use std::collections::BTreeMap;

use corelog_base::NodeId;
use corelog_cluster::{MetadataImage, NodeEndpoint};
use corelog_metrics::{Finding, FindingKind, FindingSubject, FindingSummary, Findings};

use super::reassignments::METADATA_BEHIND;
use super::summaries::report_findings;
use super::{NodeReports, controller};
use crate::view::View;

/// The problem that several nodes advertise the same address to clients.
const SHARED_ADDRESS: FindingKind = FindingKind::problem("shared_address");
/// The warning that several nodes advertise the same loopback address on one of their listeners.
const SHARED_LOOPBACK: FindingKind = FindingKind::warning("shared_loopback");
/// The warning that native clients on other machines reach only some of the nodes.
const NATIVE_UNREACHABLE: FindingKind = FindingKind::warning("native_unreachable");
/// The problem that a topic validates schemas, and no node runs the registry.
const NO_REGISTRY: FindingKind = FindingKind::problem("no_registry");
/// The warning that a partition has two replicas, and so tolerates no failure.
const TWO_REPLICAS: FindingKind = FindingKind::warning("two_replicas");
/// The warning that replicas of a partition share a rack although another rack is available.
const SHARED_RACK: FindingKind = FindingKind::warning("shared_rack");

/// The warning that a partition has no leader although all its nodes respond.
const NO_ELECTION: FindingKind = FindingKind::warning("no_election");

/// The warning that the cluster runs on a copy of a data directory, whose cause is not confirmed.
const COPIED_DIRECTORY: FindingKind = FindingKind::warning("copied_directory");

/// Returns the findings that concern the cluster rather than one node. `unresponsive` lists the
/// reachable nodes that did not respond to the health request.
pub(crate) fn cluster_findings(
    view: &View<'_>,
    reports: &NodeReports<'_>,
    unresponsive: &[NodeId],
) -> Vec<FindingSummary> {
    let mut findings = Findings::default();
    if let Some((kind, message)) = controller::check_quorum(view, reports, unresponsive) {
        findings.set(kind, FindingSubject::Cluster, Finding::new(message));
    }

    let image = view.image;
    for kind in [SHARED_ADDRESS, SHARED_LOOPBACK] {
        findings.set_or_clear(kind, FindingSubject::Cluster, check_shared_addresses(image, kind));
    }

    let native_addresses: Vec<_> =
        image.nodes().filter_map(|node| Some((node.id, node.native.as_ref()?))).collect();
    let finding = check_native_addresses(&native_addresses).map(Finding::new);
    findings.set_or_clear(NATIVE_UNREACHABLE, FindingSubject::Cluster, finding);

    findings.set_or_clear(
        METADATA_BEHIND,
        FindingSubject::Cluster,
        controller::check_metadata_term(view, reports).map(Finding::new),
    );

    findings.set_or_clear(COPIED_DIRECTORY, FindingSubject::Cluster, check_copies(image));

    add_stalled_elections(reports, &mut findings);
    super::recoveries::add_findings(reports, &mut findings);
    add_two_replica_warnings(image, &mut findings);
    add_missing_registry(image, &mut findings);
    super::acls::add_findings(view, reports, &mut findings);
    add_shared_rack_warnings(image, &mut findings);
    super::machines::add_shared_machine_warnings(image, &mut findings);
    super::machines::add_missing_machines_warning(view, &mut findings);
    super::machines::add_maintenance_warning(image, &mut findings);

    report_findings(&findings, view.node, image)
        .into_iter()
        .map(|entry| FindingSummary { node: None, ..entry.into() })
        .collect()
}

/// Returns the finding that names the operator's two answers, while a copy is unconfirmed.
fn check_copies(image: &MetadataImage) -> Option<Finding> {
    let message = "a node has started from a copy of its data directory, so commits of the producers that have \
        kept running and deletions in the bucket wait. Unless this is a clone for a rehearsal, answer with \
        'corelog cluster confirm moved' if the original has not run since it was copied, or with \
        'corelog cluster confirm restored' if a backup has replaced it for good";

    let is_unconfirmed = image.directory_copies().is_unconfirmed();
    is_unconfirmed.then(|| Finding::new(message).with_command("corelog cluster confirm --help"))
}

/// Returns whether an advertised host leads each client to its own machine.
fn is_loopback(host: &str) -> bool {
    matches!(host, "localhost" | "::1") || host.starts_with("127.")
}

/// Returns a warning if some native listeners serve other machines, while others advertise loopback
/// or share an address. Loopback on all nodes is the default, and gets no warning.
fn check_native_addresses(advertised: &[(NodeId, &NodeEndpoint)]) -> Option<String> {
    if advertised.iter().all(|(_, address)| is_loopback(&address.host)) {
        return None;
    }

    let mut unreachable = Vec::new();
    for (node, address) in advertised {
        let is_shared = advertised
            .iter()
            .any(|(other_node, other_address)| other_node != node && other_address == address);
        if is_shared || is_loopback(&address.host) {
            unreachable.push(format!("node {node} at {address}"));
        }
    }
    if unreachable.is_empty() {
        return None;
    }

    Some(format!(
        "native clients on other machines cannot reach {}: restart each with --listen-native 0.0.0.0:PORT \
         and --advertise-native with its own host name",
        unreachable.join(", ")
    ))
}

/// Returns the kind of finding for a `host` that several nodes advertise. A loopback address among
/// several listeners is only a warning, because it may be meant for local tools.
fn shared_address_kind(host: &str, listener_count: usize) -> FindingKind {
    if is_loopback(host) && listener_count > 1 { SHARED_LOOPBACK } else { SHARED_ADDRESS }
}

/// Returns a finding for the first address of this `kind` that several nodes advertise. Clients
/// that are directed to one of those nodes may reach another.
fn check_shared_addresses(image: &MetadataImage, kind: FindingKind) -> Option<Finding> {
    let mut nodes_by_address: BTreeMap<(&str, u16), Vec<NodeId>> = BTreeMap::new();
    for node in image.nodes() {
        let listener_addresses =
            node.listeners.iter().map(|listener| (listener.host.as_str(), listener.port));
        for address in listener_addresses.chain([(node.host.as_str(), node.port)]) {
            if shared_address_kind(address.0, node.listeners.len()) != kind {
                continue;
            }

            let nodes = nodes_by_address.entry(address).or_default();
            if !nodes.contains(&node.id) {
                nodes.push(node.id);
            }
        }
    }

    let ((host, port), nodes) = nodes_by_address.iter().find(|(_, nodes)| nodes.len() > 1)?;
    Some(Finding::new(format!(
        "nodes {} advertise the same address, {host}:{port}, so clients reach only one of them there: restart each \
         with an advertised address of its own",
        format_node_list(nodes)
    )))
}

/// Adds a warning for each partition that has no leader although all its nodes respond.
fn add_stalled_elections(reports: &NodeReports<'_>, findings: &mut Findings) {
    let message = "the partition is offline although all its nodes respond. If this lasts and no other finding explains it, \
               its replicas can't elect a leader";

    let partitions = reports.image.topics().flat_map(|topic| topic.partitions());
    for partition in partitions.filter(|partition| reports.is_election_stalled(partition)) {
        // The command is safe whatever the cause: it lists what each replica has, and changes
        // nothing while an election is possible.
        let finding = Finding::new(message).with_command("corelog cluster recover");
        findings.set(NO_ELECTION, FindingSubject::Group(partition.group), finding);
    }
}

/// Adds a problem for each partition that accepts no schema, because no registry can confirm one.
fn add_missing_registry(image: &MetadataImage, findings: &mut Findings) {
    if image.has_registry() {
        return;
    }

    let finding = Finding::new(
        "the topic validates schemas, but no node runs the schema registry, so its producers wait: \
         set registry.listen on a node, or turn the validation off",
    );
    let topics = image.topics().filter(|topic| topic.settings().schema_validation.is_on());
    for partition in topics.flat_map(|topic| topic.partitions()) {
        findings.set(NO_REGISTRY, FindingSubject::Group(partition.group), finding.clone());
    }
}

/// Adds a warning for each partition whose target assignment has exactly two replicas.
fn add_two_replica_warnings(image: &MetadataImage, findings: &mut Findings) {
    let message = "a partition with two replicas needs both for a quorum, so it is offline while either node is stopped";
    let finding = match image.nodes().count() {
        ..3 => Finding::new(format!("{message}: add a third node")),
        _ => Finding::new(message).with_command("corelog topic alter {topic} --replicas 3"),
    };

    for partition in image.topics().flat_map(|topic| topic.partitions()) {
        if partition.target().len() == 2 {
            let subject = FindingSubject::Group(partition.group);
            findings.set(TWO_REPLICAS, subject, finding.clone());
        }
    }
}

/// Adds a warning for each partition whose replicas share a rack needlessly. The planner resolves
/// this automatically, unless the topic is pinned or the other racks lack space.
fn add_shared_rack_warnings(image: &MetadataImage, findings: &mut Findings) {
    let message = "several replicas are in one rack although another rack could have one";
    for topic in image.topics() {
        let finding = if topic.allows_balancing() {
            Finding::new(format!("{message}: one moves there once a node in that rack has room"))
        } else {
            Finding::new(format!("{message}, and the topic's replicas don't move by themselves"))
                .with_command("corelog topic alter {topic} -s corelog.balance.enable=true")
        };

        for partition in topic.partitions() {
            if image.shares_rack_needlessly(&partition.target_nodes()) {
                findings.set(SHARED_RACK, FindingSubject::Group(partition.group), finding.clone());
            }
        }
    }
}

/// Formats node ids as a comma-separated list.
pub(super) fn format_node_list(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    nodes.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn native_listeners_serve_other_machines_on_all_nodes_or_on_none() {
        for (hosts, expected) in [
            (["127.0.0.1", "127.0.0.1"], None),
            (["a", "b"], None),
            (["a", "localhost"], Some("node 2 at localhost:9192")),
            (["a", "a"], Some("node 1 at a:9192, node 2 at a:9192")),
        ] {
            let addresses = hosts.map(|host| NodeEndpoint { host: host.into(), port: 9192 });
            let warning =
                check_native_addresses(&Vec::from_iter((1..).map(NodeId).zip(&addresses)));

            let listed =
                warning.as_ref().and_then(|text| text.split_once("reach ")?.1.split(": ").next());
            assert_eq!(listed, expected);
        }
    }

    #[test]
    fn a_shared_loopback_listener_beside_others_is_only_a_warning() {
        assert_eq!(shared_address_kind("localhost", 2), SHARED_LOOPBACK);
        assert_eq!(shared_address_kind("127.0.0.1", 2), SHARED_LOOPBACK);
        assert_eq!(shared_address_kind("127.0.0.1", 0), SHARED_ADDRESS);
        assert_eq!(shared_address_kind("broker", 2), SHARED_ADDRESS);
    }
}
