//! What the handlers of one core share.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, NodeId};
use corelog_broker::Broker;
use corelog_cluster::Node;
use corelog_rt::Shared;
use corelog_wire::kafka::NodeEndpoint;

use super::api::ApiTable;
use super::door::Listener;
use super::sessions::Sessions;
use super::share_sessions::ShareSessions;
use super::status_source::StatusSource;
use crate::access::Access;
use crate::connection::Meter;
use crate::operation::RollCalls;
use crate::quota::Ledger;

/// One a core, shared by its connections.
pub struct Context {
    pub access: Access,
    pub broker: Broker,
    pub(super) apis: &'static ApiTable,
    /// None where no housekeeping thread runs.
    pub status: Option<Box<dyn StatusSource>>,
    pub(super) sessions: Shared<Sessions>,
    pub(super) shares: Shared<ShareSessions>,
    pub(super) ledger: Ledger,
    pub(super) roll_calls: RollCalls,
    pub(super) meter: Meter,
    /// `socket.request.max.bytes`: decompressed batches are bounded by it too.
    pub(super) request_bytes_max: u32,
    /// By which the clients of these handlers have come.
    pub(super) listener: Listener,
    /// The listener's name in the audit log.
    pub(super) label: String,
}

/// Where a broker can be reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl Endpoint {
    pub(super) fn to_wire(&self) -> NodeEndpoint<'_> {
        NodeEndpoint {
            node_id: self.node.0,
            host: &self.host,
            port: i32::from(self.port),
            rack: self.rack.as_deref(),
        }
    }
}

impl Context {
    /// Where clients of this listener can go, by id: to the brokers that are up.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let all = self.registered();
        let up = all
            .iter()
            .filter(|endpoint| self.broker.is_up(endpoint.node));
        let up: Vec<Endpoint> = up.cloned().collect();
        // A broker that misses half of the others may be cut off itself. Its clients may still reach them, and would
        // not find them without being told.
        if up.len() > all.len() / 2 { up } else { all }
    }

    /// The brokers that are registered, by id, as clients of this listener reach them. As in Kafka, one that
    /// has no listener of this name is left out.
    pub fn registered(&self) -> Vec<Endpoint> {
        let me = self.broker.node();
        let endpoint = |node: &Node| {
            let (host, port) = if node.id == me {
                (self.listener.host.as_str(), self.listener.port)
            } else {
                told(node, &self.listener.name)?
            };
            Some(Endpoint {
                node: node.id,
                host: host.to_owned(),
                port,
                rack: node.rack.clone(),
            })
        };
        self.broker
            .image(|image| image.nodes().filter_map(endpoint).collect())
    }

    /// The brokers among `nodes`, each once.
    pub(super) fn endpoints_of(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<Endpoint> {
        let wanted: BTreeSet<NodeId> = nodes.collect_tree();
        if wanted.is_empty() {
            return Vec::new();
        }
        let mut endpoints = self.endpoints();
        endpoints.retain(|endpoint| wanted.contains(&endpoint.node));
        endpoints
    }
}

/// What clients of a listener are told of another node; none if it has several, and none of this name.
fn told<'n>(node: &'n Node, listener: &str) -> Option<(&'n str, u16)> {
    let first = (node.host.as_str(), node.port);
    let all = node.listeners.iter();
    let mut all = all.map(|listener| (&listener.name, (listener.host.as_str(), listener.port)));
    if let Some((_, same)) = all.clone().find(|(name, _)| *name == listener) {
        return Some(same);
    }
    // Otherwise the first listener has no name, and may be the one that is meant.
    let is_first_named = all.any(|(_, address)| address == first);
    (!is_first_named).then_some(first)
}

#[cfg(test)]
mod tests {
    use corelog_cluster::ListenerAddress;

    use super::*;

    #[test]
    fn clients_are_told_no_address_of_another_listener() {
        let check = |names: &[&str], listener: &str, expected: Option<&str>| {
            let address = |name: &&str| ListenerAddress {
                name: (*name).to_owned(),
                host: name.to_lowercase(),
                port: 1,
            };
            let node = Node {
                host: "inside".into(),
                port: 1,
                listeners: names.iter().map(address).collect(),
                ..Node::default()
            };
            let found = told(&node, listener).map(|(host, _)| host);
            assert_eq!(found, expected, "{names:?} {listener}");
        };
        check(&["INSIDE", "OUTSIDE"], "INSIDE", Some("inside"));
        check(&["INSIDE", "OUTSIDE"], "OUTSIDE", Some("outside"));
        check(&["INSIDE", "OUTSIDE"], "OTHER", None);
        check(&[], "OUTSIDE", Some("inside"));
        check(&["OUTSIDE"], "INSIDE", Some("inside"));
    }
}
