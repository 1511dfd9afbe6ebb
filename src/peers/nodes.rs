//! One core's table of the other nodes, and of its connections with them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use corelog_base::{CoreId, NodeId};
use corelog_rt::{Credits, Notify, Shared};

use crate::directories::Directories;
use crate::hello::Hello;
use crate::ledger::{Ledger, Told};
use crate::link::Link;
use crate::options::Options;
use crate::outgoing::Target;
use crate::place::Place;
use crate::pulse::Pulse;
use crate::receiver::{Dropped, Lane, Reach};
use crate::refusal::Refusal;

/// The side that has opened a connection, which is also the side that sends frames on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Way/*>ConnectionDirection*/ {
    /// This core has connected.
    Out,
    /// The peer has connected.
    In,
}

/// Identifies a connection by its remote core, class and direction. At most one is open per key.
pub(crate) type Key/*>ConnectionKey*/ = (NodeId, CoreId, Lane, Way);

/// An authenticated connection with a remote core.
struct Connection/*>OpenConnection*/ {
    /// Distinguishes this connection from earlier and later ones with the same key.
    id: u64,
    /// The incarnation in the peer's hello.
    incarnation: u64,
    /// The process id in the peer's hello.
    process: [u8; 3],
    pulse/*>liveness*/: Pulse,
}

/// One core's state for another node: its addresses, links, memory budget and reachability.
pub(crate) struct Node/*>RemoteNode*/ {
    /// The node's address and core count. `None` until they are reported.
    pub(crate) place/*>location*/: Option<Place>,
    /// Other addresses at which the node's core 0 may listen.
    pub(crate) alternatives/*>alternative_addresses*/: Vec<SocketAddr>,
    /// The address of core 0 with which this core last connected successfully.
    pub(crate) reached_at/*>last_good_address*/: Option<SocketAddr>,
    /// The highest protocol version in the node's last hello.
    version/*>version_max*/: u16,
    /// The number of cores in the node's last hello.
    cores: u16,
    pub(crate) links: BTreeMap<(CoreId, Lane), Link>,
    /// The bytes of bulk frames from this node that this core may hold.
    pub(crate) memory/*>bulk_budget*/: Credits,
    pub(crate) ledger/*>traffic*/: Shared<Ledger>,
    /// The last known reachability. `None` before the first connection or failed attempt.
    reach/*>reachability*/: Option<Reach>,
    /// The number of this core's open connections with the node.
    up/*>connection_count*/: u32,
}

impl Node {
    /// Returns the address of core 0 to dial after this many failures in a row. Every second
    /// attempt goes to the likeliest one, so that wrong addresses delay the return of a node only a
    /// little.
    pub(crate) fn address/*>address_to_dial*/(&self, failures: usize) -> Option<SocketAddr> {
        let primary = self.place?.address;
        let candidates = || [primary].into_iter().chain(self.alternatives.iter().copied());
        let likeliest = candidates()
            .find(|address| Some(*address) == self.reached_at)
            .unwrap_or(primary);
        let turn = (failures / 2).checked_rem(self.alternatives.len());
        let other = turn.and_then(|turn| candidates().filter(|address| *address != likeliest).nth(turn));
        Some(other.filter(|_| failures % 2 == 1).unwrap_or(likeliest))
    }

    /// Stores the reachability, and returns it if it has changed.
    fn reaches/*>set_reachability*/(&mut self, reachability: Reach) -> Option<Reach> {
        (self.reach.replace(reachability) != Some(reachability)).then_some(reachability)
    }
}

/// One core's state of all other nodes and of all its connections.
pub(crate) struct Nodes/*>PeerTable*/ {
    options: Options,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    connections: BTreeMap<Key, Connection>,
    /// The number of open connections that peers have made.
    incoming/*>incoming_count*/: u32,
    next_id: u64,
    /// The incoming connections that are not authenticated yet, oldest first: each one's address,
    /// and the signal that closes it.
    pub(crate) strangers/*>pending_handshakes*/: BTreeMap<u64, (IpAddr, Notify)>,
    pub(crate) told/*>logged_refusals*/: Told,
    pub(crate) directories/*>registry*/: Directories,
    pub(crate) closed/*>is_closed*/: bool,
}

/// The consequences of a new connection. The caller acts on them after it has released the table.
pub(crate) struct Risen/*>ConnectionAdded*/ {
    /// The id to pass to [`Nodes::down`] when the connection closes.
    pub(crate) id: u64,
    /// The node's new reachability, if it has changed.
    pub(crate) reach/*>reachability*/: Option<Reach>,
    /// An older connection with the same key, which its peer has abandoned.
    pub(crate) replaced: Option<Pulse>,
    /// All links to the node, whose failures can be cleared because it is alive.
    pub(crate) links: Vec<Link>,
}

impl Nodes {
    pub(crate) fn new(options: Options) -> Self {
        Self {
            options,
            nodes: BTreeMap::new(),
            connections: BTreeMap::new(),
            incoming: 0,
            strangers: BTreeMap::new(),
            next_id: 0,
            told: Told::default(),
            directories: Directories::default(),
            closed: false,
        }
    }

    /// Returns the state of `node`, and creates it at the first use.
    pub(crate) fn node/*>entry*/(&mut self, node: NodeId) -> &mut Node {
        let options = self.options;
        self.nodes.entry(node).or_insert_with(|| Node {
            place: None,
            alternatives: Vec::new(),
            reached_at: None,
            version: 0,
            cores: 0,
            links: BTreeMap::new(),
            memory: Credits::new(options.held_bytes_max),
            ledger: Shared::new(Ledger::default()),
            reach: None,
            up: 0,
        })
    }

    /// Returns the link to a core, and whether it is new. The caller must spawn the task of a new
    /// link.
    pub(crate) fn link/*>get_or_create_link*/(&mut self, to: Target) -> Result<(Link, bool), Dropped> {
        if self.closed {
            return Err(Dropped::Closed);
        }
        let bytes_max = self.options.queue_bytes_max;
        let node = self.nodes.get_mut(&to.node).ok_or(Dropped::Unknown)?;
        if let Some(link) = node.links.get(&(to.core, to.lane)) {
            return Ok((link.clone(), false));
        }
        // Either count may be stale: a restarted node reports it in its hello and in the metadata.
        let cores = node.place.ok_or(Dropped::Unknown)?.cores.max(node.cores);
        if to.core.0 >= cores {
            return Err(Dropped::Unknown);
        }
        let link = Link::new(bytes_max);
        node.links.insert((to.core, to.lane), link.clone());
        Ok((link, true))
    }

    /// Returns the size of the largest frame that the target's version accepts.
    pub(crate) fn frame_bytes_max(&self, to: Target) -> u32 {
        let version = self.nodes.get(&to.node).map_or(0, |node| node.version);
        self.options.frame_bytes_max_with(version, to.lane)
    }

    /// Stores a node's location. Returns its connections whose incarnation is no longer valid.
    pub(crate) fn know/*>set_location*/(&mut self, node: NodeId, location: Place) -> Vec<Pulse> {
        self.node(node).place = Some(location);
        let incarnation = self.directories.know(node, location.incarnation);
        let connections = self.connections.iter();
        let outdated = connections
            .filter(|(key, connection)| key.0 == node && connection.incarnation != incarnation);
        outdated.map(|(_, connection)| connection.pulse.clone()).collect()
    }

    /// Returns a new id for a connection or a pending handshake.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Removes and returns the connections with an earlier process of the node that has sent
    /// `hello`. They are dead even if that is not noticed yet. So the node is reported as lost, and
    /// then as connected.
    pub(crate) fn outlived/*>remove_stale_connections*/(&mut self, hello: &Hello) -> Vec<Pulse> {
        let is_set = |process| process != [0; 3];
        let connections = self.connections.iter();
        let earlier = connections.filter(|(key, connection)| {
            let process = connection.process;
            let is_known = is_set(process) && is_set(hello.process);
            key.0 == hello.node && is_known && process != hello.process
        });
        let earlier: Vec<Key> = earlier.map(|(key, _)| *key).collect();
        let taken = earlier.into_iter().filter_map(|key| self.take(key));
        taken.map(|connection| connection.pulse).collect()
    }

    /// Registers an authenticated connection. Fails if the endpoint is closed or full, or if the
    /// incarnation was replaced.
    pub(crate) fn up/*>add_connection*/(&mut self, hello: &Hello, direction: Way, liveness: Pulse) -> Result<Risen, Refusal> {
        let key = (hello.node, hello.core, hello.lane, direction);
        let is_new = !self.connections.contains_key(&key);
        if self.closed {
            return Err(Refusal::Starting);
        }
        let is_new_incoming = direction == Way::In && is_new;
        if is_new_incoming && self.incoming >= self.options.connections_max {
            return Err(Refusal::Full);
        }
        if !self.directories.rise(hello.node, hello.incarnation) {
            return Err(Refusal::Incarnation);
        }
        self.incoming += u32::from(is_new_incoming);
        let id = self.next_id();
        let connection = Connection {
            id,
            incarnation: hello.incarnation,
            process: hello.process,
            pulse: liveness,
        };
        let replaced = self.connections.insert(key, connection);
        if replaced.is_some() {
            self.directories.fall(hello.node);
        }
        self.told.forget(hello.node);
        let node = self.node(hello.node);
        node.cores = hello.cores;
        node.version = *hello.versions.end();
        node.up += u32::from(is_new);
        Ok(Risen {
            id,
            reach: node.reaches(Reach::Connected),
            replaced: replaced.map(|connection| connection.pulse),
            links: node.links.values().cloned().collect(),
        })
    }

    /// Removes a closed connection, unless a newer one has replaced it. Returns the node's
    /// reachability if that has changed.
    pub(crate) fn down/*>on_connection_closed*/(&mut self, key: Key, id: u64) -> Option<Reach> {
        if self.connections.get(&key)?.id != id {
            return None;
        }
        self.take(key);
        self.missed(key.0)
    }

    /// Removes a connection, and updates all counts of connections.
    fn take/*>remove_connection*/(&mut self, key: Key) -> Option<Connection> {
        let connection = self.connections.remove(&key)?;
        self.directories.fall(key.0);
        self.incoming -= u32::from(key.3 == Way::In);
        self.node(key.0).up -= 1;
        Some(connection)
    }

    /// Returns each node whose reachability is known.
    pub(crate) fn reaches/*>reachabilities*/(&self) -> Vec<(NodeId, Reach)> {
        let nodes = self.nodes.iter();
        let known = nodes.filter_map(|(id, node)| Some((*id, node.reach?)));
        known.collect()
    }

    /// Returns whether this core has an open connection with `node`.
    pub(crate) fn is_up/*>is_connected*/(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.up > 0)
    }

    /// Marks a node as lost unless a connection with it is open. Returns the reachability if it has
    /// changed.
    pub(crate) fn missed/*>mark_lost_if_disconnected*/(&mut self, node: NodeId) -> Option<Reach> {
        if self.is_up(node) {
            None
        } else {
            self.node(node).reaches(Reach::Lost)
        }
    }

    /// Returns the key and the liveness handle of each open connection.
    pub(crate) fn pulses/*>liveness_handles*/(&self) -> Vec<(Key, Pulse)> {
        let connections = self.connections.iter();
        connections
            .map(|(key, connection)| (*key, connection.pulse.clone()))
            .collect()
    }
}

#[cfg(test)]
#[path = "nodes_test.rs"]
mod tests;
