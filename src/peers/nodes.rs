//! What a core knows of other nodes, and its connections with them.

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

/// Which side of a connection this core is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Way {
    Out,
    In,
}

/// There is at most one connection of each kind that is up.
pub(crate) type Key = (NodeId, CoreId, Lane, Way);

struct Connection {
    id: u64,
    incarnation: u64,
    process: [u8; 3],
    pulse: Pulse,
}

/// Another node, from when it is first heard of.
pub(crate) struct Node {
    pub(crate) place: Option<Place>,
    /// Where else its core 0 may listen.
    pub(crate) alternatives: Vec<SocketAddr>,
    /// Where this core has reached it last.
    pub(crate) reached_at: Option<SocketAddr>,
    /// The highest that it knows, as it said itself when it was last greeted.
    version: u16,
    /// On how many cores it runs, as it said itself when it was last greeted.
    cores: u16,
    pub(crate) links: BTreeMap<(CoreId, Lane), Link>,
    /// What this core may hold of its bulk frames.
    pub(crate) memory: Credits,
    pub(crate) ledger: Shared<Ledger>,
    /// None until something is known.
    reach: Option<Reach>,
    /// How many connections with it are up.
    up: u32,
}

impl Node {
    /// The address of core 0 to dial after so many failures in a row. Every other attempt goes to the likeliest one, so
    /// that wrong addresses don't delay the return of a node by much.
    pub(crate) fn address(&self, failures: usize) -> Option<SocketAddr> {
        let first = self.place?.address;
        let all = || [first].into_iter().chain(self.alternatives.iter().copied());
        let likeliest = all()
            .find(|at| Some(*at) == self.reached_at)
            .unwrap_or(first);
        let turn = (failures / 2).checked_rem(self.alternatives.len());
        let other = turn.and_then(|turn| all().filter(|at| *at != likeliest).nth(turn));
        Some(other.filter(|_| failures % 2 == 1).unwrap_or(likeliest))
    }

    /// The reach, if it has changed.
    fn reaches(&mut self, reach: Reach) -> Option<Reach> {
        (self.reach.replace(reach) != Some(reach)).then_some(reach)
    }
}

pub(crate) struct Nodes {
    options: Options,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    connections: BTreeMap<Key, Connection>,
    /// Of those that are up, how many others have made.
    incoming: u32,
    next_id: u64,
    /// What ends those who are being greeted.
    pub(crate) strangers: BTreeMap<u64, (IpAddr, Notify)>,
    pub(crate) told: Told,
    pub(crate) directories: Directories,
    pub(crate) closed: bool,
}

/// What a connection that is up changes. The caller acts on it outside of the state.
pub(crate) struct Risen {
    /// Names the connection when it ends.
    pub(crate) id: u64,
    pub(crate) reach: Option<Reach>,
    /// An older connection of the same kind, which its peer has given up.
    pub(crate) replaced: Option<Pulse>,
    /// The ways to this node, which lives.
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

    pub(crate) fn node(&mut self, node: NodeId) -> &mut Node {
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

    /// The way to a core, and whether it is new: then somebody must drive it.
    pub(crate) fn link(&mut self, to: Target) -> Result<(Link, bool), Dropped> {
        if self.closed {
            return Err(Dropped::Closed);
        }
        let bytes_max = self.options.queue_bytes_max;
        let node = self.nodes.get_mut(&to.node).ok_or(Dropped::Unknown)?;
        if let Some(link) = node.links.get(&(to.core, to.lane)) {
            return Ok((link.clone(), false));
        }
        // Either may be out of date: a node that was started anew has told it here, or to the cluster.
        let cores = node.place.ok_or(Dropped::Unknown)?.cores.max(node.cores);
        if to.core.0 >= cores {
            return Err(Dropped::Unknown);
        }
        let link = Link::new(bytes_max);
        node.links.insert((to.core, to.lane), link.clone());
        Ok((link, true))
    }

    pub(crate) fn frame_bytes_max(&self, to: Target) -> u32 {
        let version = self.nodes.get(&to.node).map_or(0, |node| node.version);
        self.options.frame_bytes_max_with(version, to.lane)
    }

    /// Returns the connections that are out of date now.
    pub(crate) fn know(&mut self, node: NodeId, place: Place) -> Vec<Pulse> {
        self.node(node).place = Some(place);
        let incarnation = self.directories.know(node, place.incarnation);
        let connections = self.connections.iter();
        let outdated = connections
            .filter(|(key, connection)| key.0 == node && connection.incarnation != incarnation);
        outdated.map(|(_, c)| c.pulse.clone()).collect()
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Takes the connections with an earlier process of a node that was greeted. They have ended, whether
    /// that is noticed already or not; so the node is lost, and found again.
    pub(crate) fn outlived(&mut self, hello: &Hello) -> Vec<Pulse> {
        let is_told = |process| process != [0; 3];
        let connections = self.connections.iter();
        let earlier = connections.filter(|(key, connection)| {
            let process = connection.process;
            let is_known = is_told(process) && is_told(hello.process);
            key.0 == hello.node && is_known && process != hello.process
        });
        let earlier: Vec<Key> = earlier.map(|(key, _)| *key).collect();
        let taken = earlier.into_iter().filter_map(|key| self.take(key));
        taken.map(|connection| connection.pulse).collect()
    }

    /// A connection with a node that was greeted is up.
    pub(crate) fn up(&mut self, hello: &Hello, way: Way, pulse: Pulse) -> Result<Risen, Refusal> {
        let key = (hello.node, hello.core, hello.lane, way);
        let is_new = !self.connections.contains_key(&key);
        if self.closed {
            return Err(Refusal::Starting);
        }
        let comes_in = way == Way::In && is_new;
        if comes_in && self.incoming >= self.options.connections_max {
            return Err(Refusal::Full);
        }
        if !self.directories.rise(hello.node, hello.incarnation) {
            return Err(Refusal::Incarnation);
        }
        self.incoming += u32::from(comes_in);
        let id = self.next_id();
        let connection = Connection {
            id,
            incarnation: hello.incarnation,
            process: hello.process,
            pulse,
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

    /// A connection has ended; nothing happens if another one has replaced it.
    pub(crate) fn down(&mut self, key: Key, id: u64) -> Option<Reach> {
        if self.connections.get(&key)?.id != id {
            return None;
        }
        self.take(key);
        self.missed(key.0)
    }

    fn take(&mut self, key: Key) -> Option<Connection> {
        let connection = self.connections.remove(&key)?;
        self.directories.fall(key.0);
        self.incoming -= u32::from(key.3 == Way::In);
        self.node(key.0).up -= 1;
        Some(connection)
    }

    /// The nodes of which something is known.
    pub(crate) fn reaches(&self) -> Vec<(NodeId, Reach)> {
        let nodes = self.nodes.iter();
        let known = nodes.filter_map(|(id, node)| Some((*id, node.reach?)));
        known.collect()
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.up > 0)
    }

    /// The node is lost if no other connection with it is up.
    pub(crate) fn missed(&mut self, node: NodeId) -> Option<Reach> {
        if self.is_up(node) {
            None
        } else {
            self.node(node).reaches(Reach::Lost)
        }
    }

    pub(crate) fn pulses(&self) -> Vec<(Key, Pulse)> {
        let connections = self.connections.iter();
        connections
            .map(|(key, c)| (*key, c.pulse.clone()))
            .collect()
    }
}

#[cfg(test)]
#[path = "nodes_test.rs"]
mod tests;
