//! Findings about the cluster as a whole. They follow from the metadata and from the nodes' answers, so the node that
//! is asked makes them.

use std::collections::BTreeMap;

use corelog_base::NodeId;
use corelog_cluster::{Image, LEVEL_OF_SAFETY_RULES};

use super::reassignments::METADATA_BEHIND;
use super::{Answers, controller};
use crate::status::findings::{Finding, FindingKind, Findings, Subject, Summary};
use crate::view::View;

const SHARED_ADDRESS: FindingKind = FindingKind::problem("shared_address");
const SHARED_LOOPBACK: FindingKind = FindingKind::warning("shared_loopback");
const NOT_FINALIZED: FindingKind = FindingKind::warning("level_not_finalized");
const TWO_REPLICAS: FindingKind = FindingKind::warning("two_replicas");
const SHARED_RACK: FindingKind = FindingKind::warning("shared_rack");

const NO_ELECTION: FindingKind = FindingKind::warning("no_election");

const FINALIZE: &str = "corelog cluster upgrade finalize";

/// `silent` are the nodes that can be reached, were asked, and have not answered.
pub(crate) fn find(view: &View<'_>, answers: &Answers<'_>, silent: &[NodeId]) -> Vec<Summary> {
    let mut found = Findings::default();
    if let Some((kind, why)) = controller::trouble(view, answers, silent) {
        found.set(kind, Subject::Cluster, Finding::new(why));
    }
    let image = view.image;
    for kind in [SHARED_ADDRESS, SHARED_LOOPBACK] {
        found.put(kind, Subject::Cluster, shared_addresses(image, kind));
    }
    let level = not_finalized(image).map(|why| Finding::new(why).with_command(FINALIZE));
    found.put(NOT_FINALIZED, Subject::Cluster, level);
    found.put(
        METADATA_BEHIND,
        Subject::Cluster,
        controller::unheard(view, answers).map(Finding::new),
    );
    no_election(answers, &mut found);
    two_replicas(image, &mut found);
    super::acls::find(view, answers, &mut found);
    shared_racks(image, &mut found);
    let reported = found.report(view.node, image);
    let summaries = reported.into_iter().map(|reported| Summary {
        node: None,
        ..reported.into()
    });
    summaries.collect()
}

/// The log line that says that the feature level is not finalized. None while the metadata is not current.
pub(crate) fn level_warning(view: &View<'_>) -> Option<String> {
    let why = not_finalized(view.image).filter(|_| view.boot.is_complete())?;
    Some(format!("{why}; run '{FINALIZE}'"))
}

fn not_finalized(image: &Image) -> Option<String> {
    let old = image.nodes();
    let old = old.filter(|node| *node.versions.end() < LEVEL_OF_SAFETY_RULES);
    let old: Vec<NodeId> = old.map(|node| node.id).collect();
    if image.level() >= LEVEL_OF_SAFETY_RULES || image.is_forming() {
        return None;
    }
    // A single node lacks no rule: its file and its clock are the cluster's.
    if image.nodes().count() < 2 {
        return Some(format!(
            "feature level {LEVEL_OF_SAFETY_RULES} is not finalized, so no other node can join"
        ));
    }
    let first = if old.is_empty() {
        String::new()
    } else {
        format!(
            ". First upgrade these nodes, which also don't notice a data directory that was restored from a backup: {}",
            listed(&old)
        )
    };
    Some(format!(
        "feature level {LEVEL_OF_SAFETY_RULES} is not finalized, so these rules don't protect yet: deleting needs a \
         permit of the controller quorum; retention and durability are settings of the cluster, not of each node's \
         file and clock. No new node can join{first}"
    ))
}

/// One of several listeners may be meant for the tools on the node's own machine.
fn kind_if_shared(host: &str, listeners: usize) -> FindingKind {
    let is_loopback = matches!(host, "localhost" | "::1") || host.starts_with("127.");
    if is_loopback && listeners > 1 {
        SHARED_LOOPBACK
    } else {
        SHARED_ADDRESS
    }
}

/// Clients that are sent to one of these nodes reach another one.
fn shared_addresses(image: &Image, kind: FindingKind) -> Option<Finding> {
    let mut users: BTreeMap<(&str, u16), Vec<NodeId>> = BTreeMap::new();
    for node in image.nodes() {
        let named = node.listeners.iter().map(|at| (at.host.as_str(), at.port));
        for address in named.chain([(node.host.as_str(), node.port)]) {
            if kind_if_shared(address.0, node.listeners.len()) != kind {
                continue;
            }
            let nodes = users.entry(address).or_default();
            if !nodes.contains(&node.id) {
                nodes.push(node.id);
            }
        }
    }
    let ((host, port), nodes) = users.iter().find(|(_, nodes)| nodes.len() > 1)?;
    Some(Finding::new(format!(
        "nodes {} advertise the same address, {host}:{port}, so clients reach only one of them there: restart each \
         with an advertised address of its own",
        listed(nodes)
    )))
}

/// Whatever the cause is, the command says what each replica has, and changes nothing while an election is possible.
fn no_election(answers: &Answers<'_>, found: &mut Findings) {
    let why = "the partition is offline although all its nodes answer. If this lasts and no other finding explains it, \
               its replicas can't elect a leader";
    let partitions = answers.image.topics().flat_map(|topic| topic.partitions());
    for partition in partitions.filter(|partition| answers.is_unled(partition)) {
        let finding = Finding::new(why).with_command("corelog cluster recover");
        found.set(NO_ELECTION, Subject::Group(partition.group), finding);
    }
}

fn two_replicas(image: &Image, found: &mut Findings) {
    let why = "a partition with two replicas needs both for a quorum, so it is offline while either node is stopped";
    let finding = match image.nodes().count() {
        ..3 => Finding::new(format!("{why}: add a third node")),
        _ => Finding::new(why).with_command("corelog topic alter {topic} --replicas 3"),
    };
    for partition in image.topics().flat_map(|topic| topic.partitions()) {
        if partition.target().len() == 2 {
            let subject = Subject::Group(partition.group);
            found.set(TWO_REPLICAS, subject, finding.clone());
        }
    }
}

/// The planner ends this by itself, unless the topic is pinned or the other racks have no room.
fn shared_racks(image: &Image, found: &mut Findings) {
    let why = "several replicas are in one rack although another rack could have one";
    for topic in image.topics() {
        let finding = if topic.is_balanced() {
            Finding::new(format!(
                "{why}: one moves there once a node in that rack has room"
            ))
        } else {
            Finding::new(format!(
                "{why}, and the topic's replicas don't move by themselves"
            ))
            .with_command("corelog topic alter {topic} -s corelog.balance.enable=true")
        };
        for partition in topic.partitions() {
            if image.shares_rack_needlessly(&partition.target_nodes()) {
                found.set(
                    SHARED_RACK,
                    Subject::Group(partition.group),
                    finding.clone(),
                );
            }
        }
    }
}

pub(super) fn listed(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    nodes.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_loopback_listener_beside_others_is_only_a_warning() {
        assert_eq!(kind_if_shared("localhost", 2), SHARED_LOOPBACK);
        assert_eq!(kind_if_shared("127.0.0.1", 2), SHARED_LOOPBACK);
        assert_eq!(kind_if_shared("127.0.0.1", 0), SHARED_ADDRESS);
        assert_eq!(kind_if_shared("broker", 2), SHARED_ADDRESS);
    }
}
