//! The nodes of the cluster: where each listens, and which are down. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::NodeId;
use corelog_wire::kafka::ErrorCode;

use crate::hello::BrokerInfo;
use crate::topics::LeaderCore;
use crate::{Error, Kind};

/// A node as a Metadata response lists it.
pub(super) struct ListedNode {
    pub id: NodeId,
    pub host: String,
    /// The port of each core. Empty if the node has no native listener.
    pub ports: Vec<u16>,
    /// Whether the responding node considers this node up.
    pub is_up: bool,
}

/// The addresses of the cluster's nodes, and the nodes' reports on which of them are down.
#[derive(Default)]
pub(super) struct NodeTable {
    /// Each node's address, from Metadata and from the Hello of each connection. Entries are never
    /// removed, because a list that lacks a node may be outdated.
    listeners: BTreeMap<NodeId, ListenerAddress>,
    /// The nodes of the latest Metadata response. `None` before the first one.
    members: Option<BTreeSet<NodeId>>,
    /// The nodes that are down, according to each node that pushes to this client.
    down_reports: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

/// The host of a node's native listener, and the port of each core.
struct ListenerAddress {
    host: String,
    ports: Vec<u16>,
}

impl NodeTable {
    /// Records a node's host and ports from its Hello. If that names no host, the host of `address`
    /// is used.
    pub(super) fn record_hello(&mut self, hello: &BrokerInfo, address: &str) {
        let host = match hello.host.as_str() {
            "" => address.rsplit_once(':').map_or(address, |(host, _)| host),
            host => host,
        };
        self.set_address(hello.node, host, &hello.ports);
    }

    /// Replaces the set of members, and records their addresses. An empty list changes nothing.
    pub(super) fn record_members(&mut self, nodes: &[ListedNode]) {
        if nodes.is_empty() {
            return;
        }
        for node in nodes {
            self.set_address(node.id, &node.host, &node.ports);
        }
        self.members = Some(nodes.iter().map(|node| node.id).collect());
    }

    fn set_address(&mut self, id: NodeId, host: &str, ports: &[u16]) {
        let host = host.trim_matches(['[', ']']).to_owned();
        let ports = ports.to_vec();
        self.listeners.insert(id, ListenerAddress { host, ports });
    }

    /// Records which nodes are down according to the list that node `from` has pushed.
    pub(super) fn record_down_report(&mut self, from: NodeId, nodes: &[ListedNode]) {
        if !nodes.is_empty() {
            let down = nodes.iter().filter(|node| !node.is_up);
            self.down_reports.insert(from, down.map(|node| node.id).collect());
        }
    }

    /// Discards the report of a node that no longer pushes.
    pub(super) fn remove_down_report(&mut self, from: NodeId) {
        self.down_reports.remove(&from);
    }

    /// Returns whether any node pushes metadata to this client.
    pub(super) fn has_watches(&self) -> bool {
        !self.down_reports.is_empty()
    }

    /// Returns the nodes that all other reporting nodes consider down.
    ///
    /// A single reporter may only have lost its own link. A node's report on itself is ignored,
    /// because a hung node last reported that it is up.
    pub(super) fn down_nodes(&self) -> BTreeSet<NodeId> {
        let is_agreed = |node: &NodeId| {
            let mut others = self.down_reports.iter().filter(|(from, _)| *from != node);
            others.all(|(_, down)| down.contains(node))
        };
        self.down_reports.values().flatten().copied().filter(is_agreed).collect()
    }

    /// Returns the members that have a native listener and are not down.
    pub(super) fn usable_nodes(&self) -> Vec<NodeId> {
        let down = self.down_nodes();
        let is_member = |id| self.members.as_ref().is_none_or(|members| members.contains(id));

        let nodes = self
            .listeners
            .iter()
            .filter(|(_, listener)| !listener.ports.is_empty())
            .filter(|(id, _)| is_member(id) && !down.contains(id));
        nodes.map(|(id, _)| *id).collect()
    }

    /// Returns `HOST:PORT` for each core of `node`. Empty if the node is unknown.
    pub(super) fn addresses(&self, node: NodeId) -> Vec<String> {
        let listener = self.listeners.get(&node).into_iter();
        let addresses = listener.flat_map(|listener| {
            listener.ports.iter().map(|port| format_address(&listener.host, *port))
        });
        addresses.collect()
    }

    /// Returns `HOST:PORT` of one core of a node.
    ///
    /// # Errors
    /// If the address is not known. The error is retriable: the node may be restarted with a
    /// listener.
    pub(super) fn address(&self, LeaderCore { node, core }: LeaderCore) -> Result<String, Error> {
        let context = match self.listeners.get(&node) {
            Some(listener) if listener.ports.is_empty() => {
                format!("node {node} has no native listener: set native.listen there")
            }
            Some(listener) => match listener.ports.get(usize::from(core.0)) {
                Some(port) => return Ok(format_address(&listener.host, *port)),
                // The route is older than the node's last start.
                None => format!("core {core} of node {node} has no port"),
            },
            None => format!("the address of node {node} is not known yet"),
        };

        Err(Error::new(Kind::Broker(ErrorCode::LEADER_NOT_AVAILABLE), context))
    }
}

/// Formats `HOST:PORT`, with brackets around an IPv6 host.
fn format_address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use corelog_base::CoreId;

    use super::*;

    /// Returns nodes 1 to 3. Node 3 has no native listener.
    fn node_list(down: &[i32]) -> Vec<ListedNode> {
        let nodes = [(1, "a", vec![10, 11]), (2, "[::1]", vec![20]), (3, "", vec![])];
        let nodes = nodes.map(|(id, host, ports)| ListedNode {
            id: NodeId(id),
            host: host.into(),
            ports,
            is_up: !down.contains(&id),
        });
        nodes.into()
    }

    #[test]
    fn a_node_is_down_once_all_others_report_it() {
        let mut nodes = NodeTable::default();
        nodes.record_members(&node_list(&[]));
        (1..=3).for_each(|from| nodes.record_down_report(NodeId(from), &node_list(&[])));

        nodes.record_down_report(NodeId(2), &node_list(&[1]));
        assert!(nodes.down_nodes().is_empty());

        nodes.record_down_report(NodeId(3), &node_list(&[1]));
        assert_eq!(nodes.down_nodes(), [NodeId(1)].into());
        assert_eq!(nodes.usable_nodes(), [NodeId(2)]);

        [2, 3].into_iter().for_each(|from| nodes.remove_down_report(NodeId(from)));
        assert_eq!(nodes.usable_nodes(), [NodeId(1), NodeId(2)]);
    }

    #[test]
    fn a_missing_address_is_reported_with_its_reason() {
        let check = |nodes: &NodeTable, node, core, expected: &str| {
            let node = NodeId(node);
            let core = CoreId(core);
            let outcome = nodes.address(LeaderCore { node, core });
            assert!(outcome.as_ref().err().is_none_or(Error::is_retriable));
            let outcome = outcome.unwrap_or_else(|error| error.context);
            assert!(outcome.contains(expected), "{outcome}");
        };

        let mut nodes = NodeTable::default();
        check(&nodes, 1, 0, "not known yet");

        nodes.record_members(&node_list(&[]));
        check(&nodes, 1, 1, "a:11");
        check(&nodes, 2, 0, "[::1]:20");
        check(&nodes, 2, 1, "core 1 of node 2 has no port");
        check(&nodes, 3, 0, "set native.listen there");
        check(&nodes, 4, 0, "not known yet");
    }
}
