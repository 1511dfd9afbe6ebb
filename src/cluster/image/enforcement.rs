//! Which nodes enforce ACLs by their settings, and whether all have to. Both are security entries.
//!
//! ```text
//! no scope ──all nodes enforce──> Cluster <──a command──> PerNode ──a node is open──> no scope
//! ```

use corelog_base::NodeId;

use super::Image;
use crate::policy::{PolicyChange, PolicyRequest, SecurityEntry};
use crate::record::{LEVEL_OF_ENFORCEMENT, LEVEL_OF_POLICY, LEVELS, Node, Record};

/// In UpdateFeatures, level 1 asks for [`AclScope::Cluster`] and 0 for [`AclScope::PerNode`]. It is also the entry's key.
pub const ACL_SCOPE_FEATURE: &str = "corelog.acl.enforcement";
/// The node's id follows.
const STANCE_PREFIX: &str = "acl.node/";

/// Who decides whether a node enforces ACLs. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclScope {
    /// An administrator lets nodes start without ACLs, and none has yet.
    PerNode = 0,
    /// ACLs hold on every node, whatever its settings say.
    Cluster = 1,
}

/// What a node's own settings say. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclStance {
    Open = 0,
    Enforcing = 1,
}

impl Image {
    /// Without one, each node goes by its settings.
    pub fn acl_scope(&self) -> Option<AclScope> {
        match self.security_entries().get(ACL_SCOPE_FEATURE)? {
            [0] => Some(AclScope::PerNode),
            _ => Some(AclScope::Cluster),
        }
    }

    /// None if the node has not reported, or has gone back to a version that doesn't report.
    pub fn acl_stance(&self, node: NodeId) -> Option<AclStance> {
        self.node(node).filter(|node| reports(node))?;
        match self.security_entries().get(&stance_key(node))? {
            [0] => Some(AclStance::Open),
            _ => Some(AclStance::Enforcing),
        }
    }

    /// The nodes that have reported this stance.
    pub fn nodes_with(&self, stance: AclStance) -> Vec<NodeId> {
        let nodes = self.nodes().map(|node| node.id);
        nodes
            .filter(|node| self.acl_stance(*node) == Some(stance))
            .collect()
    }

    /// What a node has yet to tell the controller. A cluster in which no node has ever enforced ACLs stores nothing.
    pub fn stance_report(&self, node: NodeId, stance: AclStance) -> Option<PolicyRequest> {
        let is_due = self.level() >= LEVEL_OF_POLICY
            && (stance == AclStance::Enforcing || self.has_stances())
            && self.node(node).is_some_and(reports)
            && self.acl_stance(node) != Some(stance);
        is_due.then(|| self.set_entry(&stance_key(node), stance as u8))
    }

    pub fn scope_request(&self, scope: AclScope) -> PolicyRequest {
        self.set_entry(ACL_SCOPE_FEATURE, scope as u8)
    }

    /// The records that follow from the nodes' stances.
    pub fn plan_acl_scope(&self) -> Vec<Record> {
        if self.level() < LEVEL_OF_ENFORCEMENT || !self.has_stances() {
            return Vec::new();
        }
        let record = |key: &str, value| {
            Record::Policy(PolicyChange::Entry(SecurityEntry {
                key: key.to_owned(),
                value,
            }))
        };
        let members: Vec<String> = self.nodes().map(|node| stance_key(node.id)).collect();
        let stances = self.security_entries().with_prefix(STANCE_PREFIX);
        let removed = stances.filter(|(key, _)| members.iter().all(|member| member != key));
        let mut records: Vec<Record> = removed.map(|(key, _)| record(key, None)).collect();
        match self.acl_scope() {
            None if self.nodes_with(AclStance::Enforcing).len() == members.len() => {
                records.push(record(
                    ACL_SCOPE_FEATURE,
                    Some(vec![AclScope::Cluster as u8]),
                ));
            }
            Some(AclScope::PerNode) if !self.nodes_with(AclStance::Open).is_empty() => {
                records.push(record(ACL_SCOPE_FEATURE, None));
            }
            _ => {}
        }
        records
    }

    /// The cluster is new, and gets its feature level once all its nodes have registered.
    pub fn is_forming(&self) -> bool {
        self.level() <= *LEVELS.start()
            && self
                .nodes()
                .all(|node| *node.versions.end() >= LEVEL_OF_POLICY)
    }

    /// False while some node may still bring the first administrator. Such a node reports its stance only afterwards.
    pub fn are_users_known(&self) -> bool {
        let is_awaited = |node: &Node| {
            self.level() >= LEVEL_OF_POLICY && reports(node) && self.acl_stance(node.id).is_none()
        };
        self.users().has_ever_had_user()
            || self.acl_scope().is_some()
            || !(self.is_forming() || self.nodes().any(is_awaited))
    }

    fn has_stances(&self) -> bool {
        self.security_entries()
            .with_prefix(STANCE_PREFIX)
            .next()
            .is_some()
    }

    fn set_entry(&self, key: &str, value: u8) -> PolicyRequest {
        let expected = self.security_entries().get(key).map(<[u8]>::to_vec);
        PolicyRequest::set_entry(key, expected, Some(vec![value]))
    }
}

fn reports(node: &Node) -> bool {
    *node.versions.end() >= LEVEL_OF_ENFORCEMENT
}

fn stance_key(node: NodeId) -> String {
    format!("{STANCE_PREFIX}{node}")
}
