//! The state that the handlers of one listener share on one core, and the brokers' addresses.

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

/// The state that all connections of one Kafka listener share on one core.
pub struct Context/*>KafkaContext*/ {
    /// The node's authorization settings and audit log.
    pub access: Access,
    pub broker: Broker,
    pub(super) apis: &'static ApiTable,
    /// The provider of the cluster's status. `None` if no housekeeping thread runs.
    pub status: Option<Box<dyn StatusSource>>,
    pub(super) sessions/*>fetch_sessions*/: Shared<Sessions>,
    pub(super) shares/*>share_sessions*/: Shared<ShareSessions>,
    /// The node's quota buckets, which all cores share.
    pub(super) ledger/*>quota_ledger*/: Ledger,
    /// Checks which other nodes are alive before a response names leaders.
    pub(super) roll_calls/*>liveness_probe*/: RollCalls,
    /// Counts this core's requests and errors for metrics.
    pub(super) meter: Meter,
    /// The value of `socket.request.max.bytes`. It also limits the size of a decompressed batch.
    pub(super) request_bytes_max: u32,
    /// The name and addresses of the listener that these clients have connected to.
    pub(super) listener: Listener,
    /// The listener's name in the audit log.
    pub(super) label/*>audit_label*/: String,
}

/// The address and rack of a broker, as they are advertised to clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint/*>BrokerEndpoint*/ {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl Endpoint {
    /// Converts the endpoint to its form in Kafka's responses.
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
    /// Returns the endpoints of the brokers that are up, sorted by node id. Returns all registered
    /// brokers unless more than half of them are up.
    pub fn endpoints/*>live_endpoints*/(&self) -> Vec<Endpoint> {
        let registered = self.registered();
        let live = registered
            .iter()
            .filter(|endpoint| self.broker.is_up(endpoint.node));
        let live: Vec<Endpoint> = live.cloned().collect();
        // A broker that reaches no majority may itself be cut off. Its clients may still reach the
        // other brokers, but only if the response lists them.
        if live.len() > registered.len() / 2 { live } else { registered }
    }

    /// Returns the endpoints of all registered brokers for clients of this listener, sorted by node
    /// id. As in Kafka, a broker without a listener of this name is left out.
    pub fn registered/*>registered_endpoints*/(&self) -> Vec<Endpoint> {
        let local_node = self.broker.node();
        let endpoint = |node: &Node| {
            let (host, port) = if node.id == local_node {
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

    /// Returns the entries of [`Context::endpoints`] that belong to `nodes`, without duplicates.
    pub(super) fn endpoints_of(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<Endpoint> {
        let node_ids: BTreeSet<NodeId> = nodes.collect_tree();
        if node_ids.is_empty() {
            return Vec::new();
        }
        let mut endpoints = self.endpoints();
        endpoints.retain(|endpoint| node_ids.contains(&endpoint.node));
        endpoints
    }
}

/// Returns the host and port that another node advertises for the listener with this name. Returns
/// `None` if all of its listeners have other names.
fn told/*>advertised_address*/<'n>(node: &'n Node, listener: &str) -> Option<(&'n str, u16)> {
    let first_address = (node.host.as_str(), node.port);
    let named_addresses = node.listeners.iter();
    let mut named_addresses = named_addresses.map(|listener| (&listener.name, (listener.host.as_str(), listener.port)));
    if let Some((_, matching)) = named_addresses.clone().find(|(name, _)| *name == listener) {
        return Some(matching);
    }
    // If the node's first listener has no name, it may be the requested one.
    let is_first_named = named_addresses.any(|(_, address)| address == first_address);
    (!is_first_named).then_some(first_address)
}

#[cfg(test)]
mod tests {
    use corelog_cluster::ListenerAddress;

    use super::*;

    #[test]
    fn clients_are_told_no_address_of_another_listener/*>clients_get_no_address_of_another_listener*/() {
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
            let advertised_host = told(&node, listener).map(|(host, _)| host);
            assert_eq!(advertised_host, expected, "{names:?} {listener}");
        };
        check(&["INSIDE", "OUTSIDE"], "INSIDE", Some("inside"));
        check(&["INSIDE", "OUTSIDE"], "OUTSIDE", Some("outside"));
        check(&["INSIDE", "OUTSIDE"], "OTHER", None);
        check(&[], "OUTSIDE", Some("inside"));
        check(&["OUTSIDE"], "INSIDE", Some("inside"));
    }
}
