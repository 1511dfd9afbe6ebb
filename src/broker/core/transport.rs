//! The interface between the broker and the connections to other nodes.

use std::time::Duration;

use corelog_base::{CoreId, GatheredBytes, NodeId};
use corelog_cluster::NodeRegistration;

/// The traffic class of a frame to another node, which decides whether it may queue behind records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FramePriority {
    /// Small frames that must not wait: votes, heartbeats, and most requests and responses.
    Urgent,
    /// Large frames: appends, and pieces of segments.
    Bulk,
    /// A follower's responses to its leader. They are urgent, and return on the connection of the
    /// appends. They may arrive at another core of the leader's node.
    FollowerResponse,
}

/// The transport over which a core sends frames to other brokers. No method blocks.
pub trait BrokerTransport: 'static {
    /// Sends a frame to a core of another broker. Returns `false` if it was certainly not sent.
    fn send(&self, to: NodeId, core: CoreId, traffic: FramePriority, frame: GatheredBytes) -> bool;

    /// Passes a node's new or changed address from the metadata to the transport.
    fn update_node(&self, node: &NodeRegistration);

    /// Returns whether this core has an open connection for sending to `node`. A node also counts
    /// as reachable if only its own connections to this node work.
    fn has_connection_to(&self, _node: NodeId) -> bool {
        true
    }

    /// Returns the time within which any node that considers this node its peer connects to it.
    /// Zero if no node can connect.
    fn redial_interval(&self) -> Duration {
        Duration::ZERO
    }
}

/// The transport of a single-node cluster. It panics on any attempt to send.
pub struct NoPeers;

impl BrokerTransport for NoPeers {
    fn send(
        &self,
        to: NodeId,
        _core: CoreId,
        _traffic: FramePriority,
        _frame: GatheredBytes,
    ) -> bool {
        panic!("a cluster of one sends nothing, but a message was made for node {to}");
    }

    fn update_node(&self, _node: &NodeRegistration) {}
}
