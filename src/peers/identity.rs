//! The identity of the local core, and the location of other nodes.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use corelog_base::{CoreId, NodeId};

use crate::secret::ClusterSecret;

/// The identity that this core presents to its peers.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub cluster: [u8; 16],
    pub node: NodeId,
    /// The random number that was drawn when the data directory was created.
    pub incarnation: u64,
    pub core: CoreId,
    /// How many cores the node runs on.
    pub cores: u16,
    /// The random id of this process, the same on all cores. Peers detect a restart by it. Zeros
    /// mean unknown.
    pub process: [u8; 3],
    /// The versions of the frames' contents that this node reads and writes.
    pub versions: RangeInclusive<u16>,
    pub secret: ClusterSecret,
}

/// The address, core count and data directory of another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerLocation {
    /// The peer address of core 0. Core n listens on that port plus n.
    pub address: SocketAddr,
    pub cores: u16,
    /// The node's valid incarnation. Connections with another one are refused.
    pub incarnation: u64,
}
