//! Nodes on which the cluster's users and ACLs may not hold.

use corelog_base::{GroupId, NodeId};
use corelog_cluster::{AclScope, AclStance, Image};

use super::Answers;
use super::cluster::listed;
use crate::status::findings::{Finding, FindingKind, Findings, Subject};
use crate::view::View;

const ENFORCEMENT: FindingKind = FindingKind::warning("acl_enforcement");
const REVOCATIONS: FindingKind = FindingKind::warning("revocations_delayed");

pub(super) fn find(view: &View<'_>, answers: &Answers<'_>, found: &mut Findings) {
    found.put(ENFORCEMENT, Subject::Cluster, enforcement(view.image));
    found.put(REVOCATIONS, Subject::Cluster, revocations(view, answers));
}

fn enforcement(image: &Image) -> Option<Finding> {
    let [open, enforcing] =
        [AclStance::Open, AclStance::Enforcing].map(|stance| listed(&image.nodes_with(stance)));
    match image.acl_scope() {
        Some(AclScope::PerNode) => Some(
            Finding::new("a node that starts without ACLs would open the whole cluster")
                .with_command("corelog acl enforcement cluster"),
        ),
        _ if open.is_empty() => None,
        Some(AclScope::Cluster) => Some(Finding::new(format!(
            "the cluster enforces ACLs also on these nodes, whose own settings don't, and whose clients are \
             User:ANONYMOUS: {open}. Restart them with logins, or see docs/authorization.md to turn ACLs off"
        ))),
        None if enforcing.is_empty() => None,
        None => Some(Finding::new(format!(
            "only some nodes enforce ACLs. Every client of these nodes may do everything, and can make itself an \
             administrator of the others: {open}. Restart them with logins, or with acl.enforce = true"
        ))),
    }
}

fn revocations(view: &View<'_>, answers: &Answers<'_>) -> Option<Finding> {
    let image = view.image;
    if image.acl_scope().is_none() && image.nodes_with(AclStance::Enforcing).is_empty() {
        return None;
    }
    let late: Vec<NodeId> = match answers.led(GroupId::METADATA) {
        Some(led) => {
            let is_late = |node: &NodeId| {
                !view.can_reach(*node) || led.out_of_sync.iter().any(|behind| behind.node == *node)
            };
            image.nodes().map(|node| node.id).filter(is_late).collect()
        }
        None => vec![view.node],
    };
    (!late.is_empty()).then(|| {
        Finding::new(format!(
            "these nodes may lack the latest users and ACLs: {}. If they run, revoked clients can still use them: stop \
             them if that matters",
            listed(&late)
        ))
    })
}
