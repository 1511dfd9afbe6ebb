//! The machine on which each node runs. A server with several drives has one node per drive, and
//! these nodes fail together.
//!
//! A node reports its machine in a security entry, which version 0.6 stores and ignores. A node
//! without an entry counts as a machine of its own.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::NodeId;

use super::MetadataImage;
use crate::policy::{PolicyChange, PolicyRequest, SecurityEntry};
use crate::record::MetadataRecord;

/// The prefix of the entry with the name of a node's machine. The node's id follows it.
const KEY_PREFIX: &str = "node.machine/";

/// What tells the machines of a cluster apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MachineKey<'a> {
    Named(&'a str),
    /// The unknown machine of this node.
    OfNode(NodeId),
}

impl MetadataImage {
    /// Returns the machine on which a node runs.
    pub fn machine_of(&self, node: NodeId) -> MachineKey<'_> {
        self.machines.get(&node).map_or(MachineKey::OfNode(node), |name| MachineKey::Named(name))
    }

    /// Returns whether two different nodes run on one machine.
    pub fn share_machine(&self, first: NodeId, second: NodeId) -> bool {
        first != second && self.machine_of(first) == self.machine_of(second)
    }

    /// Returns whether the registered nodes run on more than one machine.
    pub fn has_several_machines(&self) -> bool {
        BTreeSet::from_iter(self.nodes().map(|node| self.machine_of(node.id))).len() > 1
    }

    /// Returns the name of the machine that has several of `nodes`, and with them their majority.
    pub fn machine_with_majority(&self, nodes: &[NodeId]) -> Option<&str> {
        nodes.iter().find_map(|node| {
            let count = 1 + nodes.iter().filter(|other| self.share_machine(*node, **other)).count();
            self.machines
                .get(node)
                .filter(|_| count > 1 && 2 * count > nodes.len())
                .map(String::as_str)
        })
    }

    /// Returns the request with which `node` reports its machine, unless this image has that.
    pub fn machine_report(&self, node: NodeId, name: Option<&str>) -> Option<PolicyRequest> {
        let key = machine_key(node);
        let (stored, wanted) = (self.security_entries().get(&key), name.map(str::as_bytes));
        (stored != wanted).then(|| {
            PolicyRequest::set_entry(&key, stored.map(<[u8]>::to_vec), wanted.map(<[u8]>::to_vec))
        })
    }

    /// Plans the records that delete the machines of removed nodes.
    pub(crate) fn plan_machine_removals(&self) -> Vec<MetadataRecord> {
        // A new node reports its machine before it registers.
        let members = || self.voters().iter().chain(self.learners());
        let is_removed =
            |node: &&NodeId| self.node(**node).is_none() && members().all(|m| m.node != **node);

        let removal = |node: &NodeId| {
            let entry = SecurityEntry { key: machine_key(*node), value: None };
            MetadataRecord::Policy(PolicyChange::Entry(entry))
        };
        self.machines.keys().filter(is_removed).map(removal).collect()
    }

    /// Derives the machines from the security entries, after these have changed.
    pub(super) fn update_machines(&mut self) {
        let parse = |(key, name): (&str, &[u8])| {
            let node = NodeId(key.strip_prefix(KEY_PREFIX)?.parse().ok()?);
            Some((node, String::from_utf8_lossy(name).into_owned()))
        };
        self.machines =
            BTreeMap::from_iter(self.security_entries().with_prefix(KEY_PREFIX).filter_map(parse));
    }
}

/// Returns the key of the security entry with a node's machine.
fn machine_key(node: NodeId) -> String {
    format!("{KEY_PREFIX}{}", node.0)
}

/// Returns whether a key of the security entries holds a node's machine.
pub(crate) fn is_machine_key(key: &str) -> bool {
    key.starts_with(KEY_PREFIX)
}
