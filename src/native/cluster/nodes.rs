//! The nodes of the cluster: where each listens, and which are down. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::NodeId;
use corelog_wire::kafka::ErrorCode;

use crate::hello::Hello;
use crate::topics::Leader;
use crate::{Error, Kind};

/// A node in another one's list.
pub(super) struct Listed {
    pub id: NodeId,
    pub host: String,
    /// One per core; none without a native listener.
    pub ports: Vec<u16>,
    pub is_up: bool,
}

#[derive(Default)]
pub(super) struct Nodes {
    /// From lists, and from the Hello of each connection. A node stays, because a list without it may be an old one.
    all: BTreeMap<NodeId, Listener>,
    /// Those of the last list. None as long as only nodes from before 0.2.0 have answered.
    members: Option<BTreeSet<NodeId>>,
    /// For each node that pushes to this client: the nodes that it says are down.
    reports: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

struct Listener {
    host: String,
    ports: Vec<u16>,
}

impl Nodes {
    /// A node has said where it listens, on a connection to `address`.
    pub(super) fn meet(&mut self, hello: &Hello, address: &str) {
        let host = match hello.host.as_str() {
            "" => address.rsplit_once(':').map_or(address, |(host, _)| host),
            host => host,
        };
        self.put(hello.node, host, &hello.ports);
    }

    pub(super) fn list(&mut self, nodes: &[Listed]) {
        if nodes.is_empty() {
            return;
        }
        for node in nodes {
            self.put(node.id, &node.host, &node.ports);
        }
        self.members = Some(nodes.iter().map(|node| node.id).collect());
    }

    fn put(&mut self, id: NodeId, host: &str, ports: &[u16]) {
        let host = host.trim_matches(['[', ']']).to_owned();
        let ports = ports.to_vec();
        self.all.insert(id, Listener { host, ports });
    }

    /// A node has pushed its list.
    pub(super) fn report(&mut self, from: NodeId, nodes: &[Listed]) {
        if !nodes.is_empty() {
            let down = nodes.iter().filter(|node| !node.is_up);
            self.reports
                .insert(from, down.map(|node| node.id).collect());
        }
    }

    /// A node pushes no more.
    pub(super) fn forget_report(&mut self, from: NodeId) {
        self.reports.remove(&from);
    }

    /// Whether any node pushes to this client.
    pub(super) fn are_watched(&self) -> bool {
        !self.reports.is_empty()
    }

    pub(super) fn are_listed(&self) -> bool {
        self.members.is_some()
    }

    /// The nodes that all others agree on. One alone may only have lost its link. A node that hangs has said last that
    /// it is up, so its own word doesn't count.
    pub(super) fn down(&self) -> BTreeSet<NodeId> {
        let is_agreed = |node: &NodeId| {
            let mut others = self.reports.iter().filter(|(from, _)| *from != node);
            others.all(|(_, down)| down.contains(node))
        };
        let named = self.reports.values().flatten().copied();
        named.filter(is_agreed).collect()
    }

    /// The members that have a native listener and are not down.
    pub(super) fn usable(&self) -> Vec<NodeId> {
        let down = self.down();
        let is_member = |id| self.members.as_ref().is_none_or(|all| all.contains(id));
        let all = self.all.iter().filter(|(_, at)| !at.ports.is_empty());
        let all = all.filter(|(id, _)| is_member(id) && !down.contains(id));
        all.map(|(id, _)| *id).collect()
    }

    /// Of each core of a node.
    pub(super) fn addresses(&self, node: NodeId) -> Vec<String> {
        let at = self.all.get(&node).into_iter();
        let each = at.flat_map(|at| at.ports.iter().map(|port| address(&at.host, *port)));
        each.collect()
    }

    /// # Errors
    /// It is not known. That may pass: the node may be restarted with a listener, or be upgraded.
    pub(super) fn address(&self, Leader { node, core }: Leader) -> Result<String, Error> {
        let why = match self.all.get(&node) {
            Some(at) if at.ports.is_empty() => {
                format!("node {node} has no native listener: set native.listen there")
            }
            Some(at) => match at.ports.get(usize::from(core.0)) {
                Some(port) => return Ok(address(&at.host, *port)),
                // The route is older than the node's last start.
                None => format!("core {core} of node {node} has no port"),
            },
            None if self.are_listed() => format!("the address of node {node} is not known yet"),
            None => format!(
                "the address of node {node} is not known: brokers before 0.2.0 don't tell it, \
                 so give every node as a bootstrap address"
            ),
        };
        Err(Error::new(
            Kind::Broker(ErrorCode::LEADER_NOT_AVAILABLE),
            why,
        ))
    }
}

fn address(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::CoreId;

    use super::*;

    /// Nodes 1 to 3. Node 3 has no native listener.
    fn list(down: &[i32]) -> Vec<Listed> {
        let each = [
            (1, "a", vec![10, 11]),
            (2, "[::1]", vec![20]),
            (3, "", vec![]),
        ];
        let each = each.map(|(id, host, ports)| Listed {
            id: NodeId(id),
            host: host.into(),
            ports,
            is_up: !down.contains(&id),
        });
        each.into()
    }

    #[test]
    fn a_node_is_down_once_all_others_say_so() {
        let mut nodes = Nodes::default();
        nodes.list(&list(&[]));
        (1..=3).for_each(|from| nodes.report(NodeId(from), &list(&[])));
        nodes.report(NodeId(2), &list(&[1]));
        assert!(nodes.down().is_empty());
        nodes.report(NodeId(3), &list(&[1]));
        assert_eq!(nodes.down(), [NodeId(1)].into());
        assert_eq!(nodes.usable(), [NodeId(2)]);
        [2, 3]
            .into_iter()
            .for_each(|from| nodes.forget_report(NodeId(from)));
        assert_eq!(nodes.usable(), [NodeId(1), NodeId(2)]);
    }

    #[test]
    fn an_address_that_is_missing_says_why() {
        let check = |nodes: &Nodes, node, core, expected: &str| {
            let node = NodeId(node);
            let core = CoreId(core);
            let told = nodes.address(Leader { node, core });
            assert!(told.as_ref().err().is_none_or(Error::is_retriable));
            let told = told.unwrap_or_else(|error| error.context);
            assert!(told.contains(expected), "{told}");
        };
        let mut nodes = Nodes::default();
        check(&nodes, 1, 0, "give every node as a bootstrap address");
        nodes.list(&list(&[]));
        check(&nodes, 1, 1, "a:11");
        check(&nodes, 2, 0, "[::1]:20");
        check(&nodes, 2, 1, "core 1 of node 2 has no port");
        check(&nodes, 3, 0, "set native.listen there");
        check(&nodes, 4, 0, "not known yet");
    }
}
