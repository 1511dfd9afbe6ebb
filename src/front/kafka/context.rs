//! The state that the handlers of one listener share on one core, and the brokers' addresses.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, NodeId};
use corelog_broker::Broker;
use corelog_cluster::NodeRegistration;
use corelog_rt::Shared;
use corelog_wire::kafka::NodeEndpoint;

use super::api::ApiTable;
use super::fetch_sessions::FetchSessionCache;
use super::listener::KafkaListenerConfig;
use super::share_sessions::ShareSessionCache;
use super::status_source::StatusSource;
use crate::access::AccessControl;
use crate::connection::{CheckLender, RequestMeter};
use crate::operation::{LivenessProbe, SchemaVerifier};
use crate::quota::QuotaLedger;

/// The state that all connections of one Kafka listener share on one core.
pub struct KafkaContext {
    /// The node's authorization settings and audit log.
    pub access: AccessControl,
    pub broker: Broker,
    pub(super) apis: &'static ApiTable,
    /// The provider of the cluster's status. `None` if no housekeeping thread runs.
    pub status: Option<Box<dyn StatusSource>>,
    pub(super) fetch_sessions: Shared<FetchSessionCache>,
    pub(super) share_sessions: Shared<ShareSessionCache>,
    /// The node's quota buckets, which all cores share.
    pub(super) quota_ledger: QuotaLedger,
    /// Checks which other nodes are alive before a response names leaders.
    pub(super) liveness_probe: LivenessProbe,
    /// Lends the checks of large compressed batches to other cores.
    pub(super) lender: CheckLender,
    /// Checks the schemas of batches for topics that validate them.
    pub(super) schemas: SchemaVerifier,
    /// Counts this core's requests and errors for metrics.
    pub(super) meter: RequestMeter,
    /// The value of `socket.request.max.bytes`. It also limits the size of a decompressed batch.
    pub(super) request_bytes_max: u32,
    /// The name and addresses of the listener that these clients have connected to.
    pub(super) listener: KafkaListenerConfig,
    /// The listener's name in the audit log.
    pub(super) audit_label: String,
}

/// The address and rack of a broker, as they are advertised to clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerEndpoint {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl BrokerEndpoint {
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

impl KafkaContext {
    /// Returns the endpoints of the brokers that are up, sorted by node id. Returns all registered
    /// brokers unless more than half of them are up.
    pub fn live_endpoints(&self) -> Vec<BrokerEndpoint> {
        let registered = self.registered_endpoints();
        let live: Vec<BrokerEndpoint> = registered
            .iter()
            .filter(|endpoint| self.broker.is_node_up(endpoint.node))
            .cloned()
            .collect();

        // A broker that reaches no majority may itself be cut off. Its clients may still reach the
        // other brokers, but only if the response lists them.
        if live.len() > registered.len() / 2 { live } else { registered }
    }

    /// Returns the endpoints of all registered brokers for clients of this listener, sorted by node
    /// id. As in Kafka, a broker without a listener of this name is left out.
    pub fn registered_endpoints(&self) -> Vec<BrokerEndpoint> {
        self.broker.image(|image| image.nodes().filter_map(|node| self.endpoint_of(node)).collect())
    }

    /// Returns a broker's endpoint for clients of this listener, if it has one.
    fn endpoint_of(&self, node: &NodeRegistration) -> Option<BrokerEndpoint> {
        let listener = &self.listener;
        let (host, port) = if node.id == self.broker.node() {
            (listener.advertised_host.as_str(), listener.advertised_port)
        } else {
            advertised_address(node, &listener.name)?
        };

        Some(BrokerEndpoint { node: node.id, host: host.to_owned(), port, rack: node.rack.clone() })
    }

    /// Returns the listener's name as operators see it. A listener without a name of its own is
    /// called after its protocol.
    pub fn listener_label(&self) -> &str {
        &self.audit_label
    }

    /// Returns the entries of [`KafkaContext::live_endpoints`] that belong to `nodes`, without
    /// duplicates.
    pub(super) fn endpoints_of(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<BrokerEndpoint> {
        let node_ids: BTreeSet<NodeId> = nodes.collect_tree();
        if node_ids.is_empty() {
            return Vec::new();
        }

        let mut endpoints = self.live_endpoints();
        endpoints.retain(|endpoint| node_ids.contains(&endpoint.node));
        endpoints
    }
}

/// Returns the host and port that another node advertises for the listener with this name. Returns
/// `None` if all of its listeners have other names.
fn advertised_address<'n>(node: &'n NodeRegistration, listener: &str) -> Option<(&'n str, u16)> {
    if let Some(named) = node.listeners.iter().find(|named| named.name == listener) {
        return Some((&named.host, named.port));
    }

    // If the node's first listener has no name, it may be the requested one.
    let is_first_named =
        node.listeners.iter().any(|named| named.host == node.host && named.port == node.port);
    if is_first_named { None } else { Some((&node.host, node.port)) }
}

#[cfg(test)]
mod tests {
    use corelog_cluster::ListenerAddress;

    use super::*;

    #[test]
    fn clients_get_no_address_of_another_listener() {
        let check = |names: &[&str], listener: &str, expected: Option<&str>| {
            let address = |name: &&str| ListenerAddress {
                name: (*name).to_owned(),
                host: name.to_lowercase(),
                port: 1,
            };
            let node = NodeRegistration {
                host: "inside".into(),
                port: 1,
                listeners: names.iter().map(address).collect(),
                ..NodeRegistration::default()
            };

            let advertised_host = advertised_address(&node, listener).map(|(host, _)| host);
            assert_eq!(advertised_host, expected, "{names:?} {listener}");
        };

        check(&["INSIDE", "OUTSIDE"], "INSIDE", Some("inside"));
        check(&["INSIDE", "OUTSIDE"], "OUTSIDE", Some("outside"));
        check(&["INSIDE", "OUTSIDE"], "OTHER", None);
        check(&[], "OUTSIDE", Some("inside"));
        check(&["OUTSIDE"], "INSIDE", Some("inside"));
    }
}
