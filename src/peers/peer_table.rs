//! One core's table of the other nodes, and of its connections with them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use corelog_base::{CoreId, NodeId};
use corelog_rt::{Credits, Notify, Shared};

use crate::hello::Hello;
use crate::identity::PeerLocation;
use crate::link::OutgoingLink;
use crate::liveness::ConnectionLiveness;
use crate::member_registry::MemberRegistry;
use crate::options::TransportOptions;
use crate::outgoing::LinkTarget;
use crate::receiver::{DropReason, PeerReachability, TrafficClass};
use crate::refusal::PeerRefusal;
use crate::relay::carrier_of;
use crate::send_queue::SendQueue;
use crate::traffic::{LoggedRefusals, TrafficTracker};

/// The side that has opened a connection. The other side sends only responses on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ConnectionDirection {
    /// This core has connected.
    Out,
    /// The peer has connected.
    In,
}

/// Identifies a connection by its remote core, class and direction. At most one is open per key.
pub(crate) type ConnectionKey = (NodeId, CoreId, TrafficClass, ConnectionDirection);

/// An authenticated connection with a remote core.
struct OpenConnection {
    /// Distinguishes this connection from earlier and later ones with the same key.
    id: u64,
    /// The incarnation in the peer's hello.
    incarnation: u64,
    /// The process id in the peer's hello.
    process: [u8; 3],
    liveness: ConnectionLiveness,
    /// The frames that this core has yet to send on the connection.
    queue: Shared<SendQueue>,
}

/// One core's state for another node: its addresses, links, memory budget and reachability.
pub(crate) struct RemoteNode {
    /// The node's address and core count. `None` until they are reported.
    pub(crate) location: Option<PeerLocation>,
    /// Other addresses at which the node's core 0 may listen.
    pub(crate) alternative_addresses: Vec<SocketAddr>,
    /// The address of core 0 with which this core last connected successfully.
    pub(crate) last_good_address: Option<SocketAddr>,
    /// The number of cores in the node's last hello.
    cores: u16,
    pub(crate) links: BTreeMap<(CoreId, TrafficClass), OutgoingLink>,
    /// The bytes of bulk frames from this node that this core may hold.
    pub(crate) bulk_budget: Credits,
    pub(crate) traffic: Shared<TrafficTracker>,
    /// The last known reachability. `None` before the first connection or failed attempt.
    reachability: Option<PeerReachability>,
    /// The number of this core's open connections with the node.
    connection_count: u32,
}

impl RemoteNode {
    /// Returns the address of core 0 to dial after this many failures in a row. Every second
    /// attempt goes to the likeliest one, so that wrong addresses delay the return of a node only a
    /// little.
    pub(crate) fn address_to_dial(&self, failures: usize) -> Option<SocketAddr> {
        let primary = self.location?.address;
        let candidates = || [primary].into_iter().chain(self.alternative_addresses.iter().copied());
        let likeliest = candidates()
            .find(|address| Some(*address) == self.last_good_address)
            .unwrap_or(primary);

        let turn = (failures / 2).checked_rem(self.alternative_addresses.len());
        let other =
            turn.and_then(|turn| candidates().filter(|address| *address != likeliest).nth(turn));
        Some(other.filter(|_| failures % 2 == 1).unwrap_or(likeliest))
    }

    /// Stores the reachability, and returns it if it has changed.
    fn set_reachability(&mut self, reachability: PeerReachability) -> Option<PeerReachability> {
        (self.reachability.replace(reachability) != Some(reachability)).then_some(reachability)
    }
}

/// One core's state of all other nodes and of all its connections.
pub(crate) struct PeerTable {
    options: TransportOptions,
    pub(crate) nodes: BTreeMap<NodeId, RemoteNode>,
    connections: BTreeMap<ConnectionKey, OpenConnection>,
    /// The number of open connections that peers have made.
    incoming_count: u32,
    next_id: u64,
    /// The incoming connections that are not authenticated yet, oldest first: each one's address,
    /// and the signal that closes it.
    pub(crate) pending_handshakes: BTreeMap<u64, (IpAddr, Notify)>,
    pub(crate) logged_refusals: LoggedRefusals,
    pub(crate) registry: MemberRegistry,
    pub(crate) is_closed: bool,
}

/// The consequences of a new connection. The caller acts on them after it has released the table.
pub(crate) struct ConnectionAdded {
    /// The id to pass to [`PeerTable::on_connection_closed`] when the connection closes.
    pub(crate) id: u64,
    /// The node's new reachability, if it has changed.
    pub(crate) reachability: Option<PeerReachability>,
    /// An older connection with the same key, which its peer has abandoned.
    pub(crate) replaced: Option<ConnectionLiveness>,
    /// All links to the node, whose failures can be cleared because it is alive.
    pub(crate) links: Vec<OutgoingLink>,
}

impl PeerTable {
    pub(crate) fn new(options: TransportOptions) -> Self {
        Self {
            options,
            nodes: BTreeMap::new(),
            connections: BTreeMap::new(),
            incoming_count: 0,
            pending_handshakes: BTreeMap::new(),
            next_id: 0,
            logged_refusals: LoggedRefusals::default(),
            registry: MemberRegistry::default(),
            is_closed: false,
        }
    }

    /// Returns the state of `node`, and creates it at the first use.
    pub(crate) fn entry(&mut self, node: NodeId) -> &mut RemoteNode {
        let options = self.options;
        self.nodes.entry(node).or_insert_with(|| RemoteNode {
            location: None,
            alternative_addresses: Vec::new(),
            last_good_address: None,
            cores: 0,
            links: BTreeMap::new(),
            bulk_budget: Credits::new(options.received_bulk_bytes_max),
            traffic: Shared::new(TrafficTracker::default()),
            reachability: None,
            connection_count: 0,
        })
    }

    /// Returns the link to a core, and whether it is new. The caller must spawn the task of a new
    /// link.
    pub(crate) fn get_or_create_link(
        &mut self,
        to: LinkTarget,
    ) -> Result<(OutgoingLink, bool), DropReason> {
        if self.is_closed {
            return Err(DropReason::Closed);
        }

        let bytes_max = self.options.queue_bytes_max;
        let node = self.nodes.get_mut(&to.node).ok_or(DropReason::Unknown)?;
        if let Some(link) = node.links.get(&(to.core, to.class)) {
            return Ok((link.clone(), false));
        }

        // Either count may be stale: a restarted node reports it in its hello and in the metadata.
        let cores = node.location.ok_or(DropReason::Unknown)?.cores.max(node.cores);
        if to.core.0 >= cores {
            return Err(DropReason::Unknown);
        }

        let link = OutgoingLink::new(bytes_max);
        node.links.insert((to.core, to.class), link.clone());
        Ok((link, true))
    }

    /// Stores a node's location. Returns its connections whose incarnation is no longer valid.
    pub(crate) fn set_location(
        &mut self,
        node: NodeId,
        location: PeerLocation,
    ) -> Vec<ConnectionLiveness> {
        self.entry(node).location = Some(location);
        let incarnation = self.registry.update_incarnation(node, location.incarnation);

        let connections = self.connections.iter();
        let outdated = connections
            .filter(|(key, connection)| key.0 == node && connection.incarnation != incarnation);
        outdated.map(|(_, connection)| connection.liveness.clone()).collect()
    }

    /// Returns a new id for a connection or a pending handshake.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Removes and returns the connections with an earlier process of the node that has sent
    /// `hello`. They are dead even if that is not noticed yet. So the node is reported as lost, and
    /// then as connected.
    pub(crate) fn remove_stale_connections(&mut self, hello: &Hello) -> Vec<ConnectionLiveness> {
        let is_set = |process| process != [0; 3];
        let earlier = self.connections.iter().filter(|(key, connection)| {
            let process = connection.process;
            let is_known = is_set(process) && is_set(hello.process);
            key.0 == hello.node && is_known && process != hello.process
        });
        let earlier: Vec<ConnectionKey> = earlier.map(|(key, _)| *key).collect();

        let taken = earlier.into_iter().filter_map(|key| self.remove_connection(key));
        taken.map(|connection| connection.liveness).collect()
    }

    /// Registers an authenticated connection. Fails if the endpoint is closed or full, or if the
    /// incarnation was replaced.
    pub(crate) fn add_connection(
        &mut self,
        hello: &Hello,
        direction: ConnectionDirection,
        liveness: ConnectionLiveness,
        queue: Shared<SendQueue>,
    ) -> Result<ConnectionAdded, PeerRefusal> {
        let key = (hello.node, hello.core, hello.class, direction);
        let is_new = !self.connections.contains_key(&key);
        if self.is_closed {
            return Err(PeerRefusal::Starting);
        }
        let is_new_incoming = direction == ConnectionDirection::In && is_new;
        if is_new_incoming && self.incoming_count >= self.options.connections_max {
            return Err(PeerRefusal::TooManyConnections);
        }
        if !self.registry.add_connection(hello.node, hello.incarnation) {
            return Err(PeerRefusal::WrongIncarnation);
        }

        self.incoming_count += u32::from(is_new_incoming);
        let id = self.next_id();
        let connection = OpenConnection {
            id,
            incarnation: hello.incarnation,
            process: hello.process,
            liveness,
            queue,
        };
        let replaced = self.connections.insert(key, connection);
        if replaced.is_some() {
            self.registry.remove_connection(hello.node);
        }
        self.logged_refusals.forget(hello.node);

        let node = self.entry(hello.node);
        node.cores = hello.cores;
        node.connection_count += u32::from(is_new);

        Ok(ConnectionAdded {
            id,
            reachability: node.set_reachability(PeerReachability::Connected),
            replaced: replaced.map(|connection| connection.liveness),
            links: node.links.values().cloned().collect(),
        })
    }

    /// Removes a closed connection, unless a newer one has replaced it. Returns the node's
    /// reachability if that has changed.
    pub(crate) fn on_connection_closed(
        &mut self,
        key: ConnectionKey,
        id: u64,
    ) -> Option<PeerReachability> {
        if self.connections.get(&key)?.id != id {
            return None;
        }
        self.remove_connection(key);
        self.mark_lost_if_disconnected(key.0)
    }

    /// Removes a connection, and updates all counts of connections.
    fn remove_connection(&mut self, key: ConnectionKey) -> Option<OpenConnection> {
        let connection = self.connections.remove(&key)?;
        self.registry.remove_connection(key.0);
        self.incoming_count -= u32::from(key.3 == ConnectionDirection::In);
        self.entry(key.0).connection_count -= 1;
        Some(connection)
    }

    /// Returns the send queue of the connection that brings the bulk frames of a remote core, and
    /// the signal that wakes its sender. That is the core's own connection, or its carrier's.
    pub(crate) fn response_path(
        &self,
        node: NodeId,
        core: CoreId,
        local_core: CoreId,
    ) -> Option<(Shared<SendQueue>, Notify)> {
        let from =
            |core| self.connections.get(&(node, core, TrafficClass::Bulk, ConnectionDirection::In));
        let connection =
            from(core).or_else(|| from(carrier_of(local_core, self.nodes.get(&node)?.cores)?))?;
        Some((connection.queue.clone(), connection.liveness.wake.clone()))
    }

    /// Returns each node whose reachability is known.
    pub(crate) fn reachabilities(&self) -> Vec<(NodeId, PeerReachability)> {
        let known = self.nodes.iter().filter_map(|(id, node)| Some((*id, node.reachability?)));
        known.collect()
    }

    /// Returns whether this core has an open connection with `node`.
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.connection_count > 0)
    }

    /// Returns whether this core has an open connection to `node` that it has made itself.
    pub(crate) fn has_connection_to(&self, node: NodeId) -> bool {
        let mut keys = self.connections.keys();
        keys.any(|(peer, .., direction)| *peer == node && *direction == ConnectionDirection::Out)
    }

    /// Marks a node as lost unless a connection with it is open. Returns the reachability if it has
    /// changed.
    pub(crate) fn mark_lost_if_disconnected(&mut self, node: NodeId) -> Option<PeerReachability> {
        if self.is_connected(node) {
            None
        } else {
            self.entry(node).set_reachability(PeerReachability::Lost)
        }
    }

    /// Returns the key and the liveness handle of each open connection.
    pub(crate) fn liveness_handles(&self) -> Vec<(ConnectionKey, ConnectionLiveness)> {
        let connections = self.connections.iter();
        connections.map(|(key, connection)| (*key, connection.liveness.clone())).collect()
    }
}

#[cfg(test)]
#[path = "peer_table_test.rs"]
mod tests;
