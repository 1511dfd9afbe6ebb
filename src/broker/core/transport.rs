//! What the broker needs of the connections between nodes.

use std::time::Duration;

use corelog_base::{CoreId, Gathered, NodeId};
use corelog_cluster::Node;

/// Whether a frame may wait behind records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    /// Votes, heartbeats, questions and answers.
    Urgent,
    /// Appends, and pieces of segments.
    Bulk,
}

/// The way to other brokers. Nothing here blocks.
pub trait Peers: 'static {
    /// Sends a frame to a core of another broker. False if it was surely not sent.
    fn send(&self, to: NodeId, core: CoreId, traffic: Traffic, frame: Gathered) -> bool;

    /// The metadata says where a node is.
    fn know(&self, node: &Node);

    /// A node that takes this one for its peer dials it within this time. Zero if no node can.
    fn redial_interval(&self) -> Duration {
        Duration::ZERO
    }
}

/// A cluster of one has nobody to send to.
pub struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, to: NodeId, _core: CoreId, _traffic: Traffic, _frame: Gathered) -> bool {
        panic!("a cluster of one sends nothing, but a message was made for node {to}");
    }

    fn know(&self, _node: &Node) {}
}
