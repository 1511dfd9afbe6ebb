//! Tracks which nodes enforce ACLs by their own settings, and whether enforcement is cluster-wide.
//! Both facts are stored as security entries.
//!
//! ```text
//! no scope ──all nodes enforce──> Cluster <──a command──> PerNode ──a node is open──> no scope
//! ```

use corelog_base::NodeId;

use super::MetadataImage;
use crate::policy::{PolicyChange, PolicyRequest, SecurityEntry};
use crate::record::{MetadataRecord, NodeRegistration};

/// The feature name that sets the [`AclScope`] in UpdateFeatures: level 1 is [`AclScope::Cluster`],
/// and level 0 is [`AclScope::PerNode`]. It is also the key of the security entry.
pub const ACL_SCOPE_FEATURE: &str = "corelog.acl.enforcement";
/// The prefix of the security entry with a node's [`NodeAclMode`]. The node's id follows it.
const ACL_MODE_KEY_PREFIX: &str = "acl.node/";

/// Whether ACL enforcement is cluster-wide or left to each node. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclScope {
    /// An administrator has allowed nodes to start without ACLs, and no node has done so yet.
    PerNode = 0,
    /// Every node enforces ACLs, regardless of its settings.
    Cluster = 1,
}

/// Whether a node's own settings enforce ACLs. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeAclMode {
    Open = 0,
    Enforcing = 1,
}

impl MetadataImage {
    /// Returns the recorded scope of ACL enforcement. If there is none, each node follows its own
    /// settings.
    pub fn acl_scope(&self) -> Option<AclScope> {
        match self.security_entries().get(ACL_SCOPE_FEATURE)? {
            [0] => Some(AclScope::PerNode),
            _ => Some(AclScope::Cluster),
        }
    }

    /// Returns the ACL mode that a node has reported. Returns `None` if it has not reported.
    pub fn node_acl_mode(&self, node: NodeId) -> Option<NodeAclMode> {
        self.node(node)?;
        match self.security_entries().get(&acl_mode_key(node))? {
            [0] => Some(NodeAclMode::Open),
            _ => Some(NodeAclMode::Enforcing),
        }
    }

    /// Returns the nodes that have reported this ACL mode.
    pub fn nodes_with_acl_mode(&self, mode: NodeAclMode) -> Vec<NodeId> {
        let nodes = self.nodes().map(|node| node.id);
        nodes.filter(|node| self.node_acl_mode(*node) == Some(mode)).collect()
    }

    /// Returns the request with which a node reports its ACL mode to the controller, or `None` if
    /// no report is due. A cluster in which no node has ever enforced ACLs stores no modes.
    pub fn acl_mode_report(&self, node: NodeId, mode: NodeAclMode) -> Option<PolicyRequest> {
        let is_due = !self.is_forming()
            && (mode == NodeAclMode::Enforcing || self.has_acl_modes())
            && self.node(node).is_some()
            && self.node_acl_mode(node) != Some(mode);
        is_due.then(|| self.set_entry_request(&acl_mode_key(node), mode as u8))
    }

    /// Returns the request that sets the scope of ACL enforcement.
    pub fn acl_scope_request(&self, scope: AclScope) -> PolicyRequest {
        self.set_entry_request(ACL_SCOPE_FEATURE, scope as u8)
    }

    /// Plans the records that update the [`AclScope`] from the nodes' reported modes, and that
    /// delete the modes of removed nodes.
    pub fn plan_acl_scope(&self) -> Vec<MetadataRecord> {
        if self.is_forming() || !self.has_acl_modes() {
            return Vec::new();
        }

        let record = |key: &str, value| {
            MetadataRecord::Policy(PolicyChange::Entry(SecurityEntry {
                key: key.to_owned(),
                value,
            }))
        };

        let member_keys: Vec<String> = self.nodes().map(|node| acl_mode_key(node.id)).collect();
        let modes = self.security_entries().with_prefix(ACL_MODE_KEY_PREFIX);
        let removed = modes.filter(|(key, _)| member_keys.iter().all(|member| member != key));
        let mut records: Vec<MetadataRecord> = removed.map(|(key, _)| record(key, None)).collect();

        match self.acl_scope() {
            None if self.nodes_with_acl_mode(NodeAclMode::Enforcing).len() == member_keys.len() => {
                records.push(record(ACL_SCOPE_FEATURE, Some(vec![AclScope::Cluster as u8])));
            }
            Some(AclScope::PerNode) if !self.nodes_with_acl_mode(NodeAclMode::Open).is_empty() => {
                records.push(record(ACL_SCOPE_FEATURE, None));
            }
            _ => {}
        }

        records
    }

    /// Returns whether the set of users can be relied on. It can't while some node may still create
    /// the first administrator. Such a node reports its ACL mode only afterwards.
    pub fn are_users_known(&self) -> bool {
        let is_awaited = |node: &NodeRegistration| self.node_acl_mode(node.id).is_none();
        self.users().has_ever_had_user()
            || self.acl_scope().is_some()
            || !(self.is_forming() || self.nodes().any(is_awaited))
    }

    /// Returns whether the ACL mode of any node is stored.
    fn has_acl_modes(&self) -> bool {
        self.security_entries().with_prefix(ACL_MODE_KEY_PREFIX).next().is_some()
    }

    /// Builds a compare-and-set request that replaces the current value of a security entry.
    fn set_entry_request(&self, key: &str, value: u8) -> PolicyRequest {
        let expected = self.security_entries().get(key).map(<[u8]>::to_vec);
        PolicyRequest::set_entry(key, expected, Some(vec![value]))
    }
}

/// Returns the key of the security entry with a node's ACL mode.
fn acl_mode_key(node: NodeId) -> String {
    format!("{ACL_MODE_KEY_PREFIX}{node}")
}
