//! The way to other nodes: the product's transport, over simulated sockets.

use std::io;
use std::net::SocketAddr;

use corelog_base::{CoreId, Gathered, NodeId};
use corelog_broker::Traffic;
use corelog_peers::{Frame, Lane, Me, Options, Peers, Place, Reach, Receiver, Secret, Sent};
use corelog_rt::Runtime;
use corelog_sim::Simulated;

use super::node::{Directory, Handle};

/// No node of the simulation runs on more.
pub(super) const CORES_MAX: u16 = 3;

#[derive(Clone)]
pub(super) struct Way {
    peers: Peers,
    ear: Ear,
}

impl Way {
    /// Listens on this core, and knows where all nodes are.
    pub(super) async fn open(
        rt: &Runtime,
        cores: u16,
        process: [u8; 3],
        nodes: usize,
        directory: Directory,
    ) -> io::Result<Self> {
        let host = rt.host().index();
        let (node, core) = (NodeId(host as i32), rt.core());
        let me = Me {
            cluster: [7; 16],
            node,
            incarnation: incarnation(node),
            core,
            cores,
            process,
            versions: 1..=1,
            secret: Secret::new("simulated"),
        };
        let mut listen = place(node, cores).address;
        listen.set_port(listen.port() + core.0);
        let ear = Ear::of(rt, directory);
        let peers = Peers::open(rt.clone(), me, listen, Options::default()).await?;
        let others = (0..nodes as i32).map(NodeId).filter(|other| *other != node);
        others.for_each(|other| peers.know(other, place(other, CORES_MAX)));
        Ok(Self { peers, ear })
    }

    /// Lets other nodes in: the directory has this core's broker now.
    pub(super) fn attach(&self) {
        self.peers.attach(self.ear.clone());
    }

    /// No other node is heard any more.
    pub(super) async fn close(&self) {
        self.peers.close().await;
    }
}

/// Nodes are the first hosts, and the first host has the address 10.0.0.1.
fn place(node: NodeId, cores: u16) -> Place {
    Place {
        address: SocketAddr::from(([10, 0, 0, node.0 as u8 + 1], 9300)),
        cores,
        incarnation: incarnation(node),
    }
}

/// A machine keeps its number when its disk is replaced: no process of it outlives the disk.
pub(super) fn incarnation(node: NodeId) -> u64 {
    100 + node.0 as u64
}

/// Where others reach a node.
pub(super) fn name(node: NodeId) -> String {
    place(node, 1).address.to_string()
}

impl corelog_broker::Peers for Way {
    fn send(&self, to: NodeId, core: CoreId, traffic: Traffic, frame: Gathered) -> bool {
        let lane = match traffic {
            Traffic::Urgent => Lane::Urgent,
            Traffic::Bulk => Lane::Bulk,
        };
        self.peers.send(to, core, lane, frame) == Sent::Queued
    }

    fn know(&self, node: &corelog_cluster::Node) {
        self.peers.know(node.id, place(node.id, node.cores));
    }
}

/// Hears for one core. It finds the broker where all others find it: a node that is killed closes
/// nothing, so a transport that owned its broker would stay for ever.
#[derive(Clone)]
pub(super) struct Ear {
    directory: Directory,
    host: usize,
    core: CoreId,
}

impl Ear {
    pub(super) fn of(rt: &Runtime, directory: Directory) -> Self {
        Self {
            directory,
            host: rt.host().index(),
            core: rt.core(),
        }
    }

    fn broker(&self) -> Option<Handle> {
        let (host, core) = (self.host, usize::from(self.core.0));
        self.directory.with(|nodes| nodes[host].get(core).cloned())
    }
}

impl Receiver for Ear {
    fn receive(&self, frame: Frame) {
        if let Some(broker) = self.broker() {
            broker.peer_frame(frame.from, frame.bytes);
        }
    }

    fn changed(&self, node: NodeId, reach: Reach) {
        if let Some(broker) = self.broker() {
            broker.peer_changed(node, reach == Reach::Connected);
        }
    }

    fn lost(&self, node: NodeId) {
        if let Some(broker) = self.broker() {
            broker.peer_lost(node);
        }
    }
}
