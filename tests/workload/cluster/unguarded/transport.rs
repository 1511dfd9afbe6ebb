//! One core's end of the product's transport, wired as `corelog_node` does it: with the incarnations of data
//! directories, and with the counters by which these prove their age.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use corelog_base::{CoreId, Gathered, NodeId};
use corelog_broker::Traffic;
use corelog_peers::{
    AgeKeeper, Directories, Lane, Me, Options, Peers, Place, Quorum, Secret, Sent,
};
use corelog_rt::{Runtime, Shared};
use corelog_sim::Simulated;

use crate::cluster::node::Directory;
use crate::cluster::transport::{Ear, name};
use crate::placement::DIR;

/// What all cores of a process share.
#[derive(Clone)]
pub(super) struct Process {
    pub cluster: [u8; 16],
    pub incarnation: u64,
    pub cores: u16,
    pub id: [u8; 3],
    pub directories: Directories,
}

#[derive(Clone)]
pub(super) struct Transport {
    me: NodeId,
    peers: Peers,
    ear: Ear,
    /// The incarnation of each other node, as it was told last.
    known: Shared<BTreeMap<NodeId, u64>>,
    /// On core 0, once the start has compared.
    age_keeper: Shared<Option<AgeKeeper>>,
}

fn address(node: NodeId) -> SocketAddr {
    name(node).parse().expect("names are addresses")
}

impl Transport {
    pub(super) async fn open(rt: &Runtime, process: &Process, directory: Directory) -> Self {
        let (node, core) = (NodeId(rt.host().index() as i32), rt.core());
        let me = Me {
            cluster: process.cluster,
            node,
            incarnation: process.incarnation,
            core,
            cores: process.cores,
            process: process.id,
            versions: corelog_cluster::LEVELS,
            secret: Secret::new("simulated"),
        };
        let mut listen = address(node);
        listen.set_port(listen.port() + core.0);
        let peers = Peers::open(rt.clone(), me, listen, Options::default()).await;
        let peers = peers.expect("nobody else listens there");
        peers.share(&process.directories);
        Self {
            me: node,
            peers,
            ear: Ear::of(rt, directory),
            known: Shared::new(BTreeMap::new()),
            age_keeper: Shared::new(None),
        }
    }

    /// Housekeeping has heard of a node. The metadata is on its first core, and tells of the others.
    pub(super) fn meet(&self, node: NodeId, incarnation: u64) {
        if self.known.with(|known| known.insert(node, incarnation)) != Some(incarnation) {
            self.place(node, incarnation, 1);
        }
    }

    fn place(&self, node: NodeId, incarnation: u64, cores: u16) {
        let place = Place {
            address: address(node),
            cores,
            incarnation,
        };
        if node != self.me {
            self.peers.know(node, place);
        }
    }

    pub(super) async fn prove_age(&self, quorum: Quorum) -> Result<AgeKeeper, String> {
        let keeper = AgeKeeper::prove(&self.peers, Path::new(DIR), quorum).await?;
        Ok(self.age_keeper.with(|slot| slot.insert(keeper).clone()))
    }

    /// Lets other nodes in: the directory has this core's broker now.
    pub(super) fn attach(&self) {
        self.peers.attach(self.ear.clone());
    }

    pub(super) async fn close(&self) {
        if let Some(keeper) = self.age_keeper.with(|keeper| keeper.clone()) {
            keeper.stop().await;
        }
        self.peers.close().await;
    }
}

impl corelog_broker::Peers for Transport {
    fn send(&self, to: NodeId, core: CoreId, traffic: Traffic, frame: Gathered) -> bool {
        let lane = match traffic {
            Traffic::Urgent => Lane::Urgent,
            Traffic::Bulk => Lane::Bulk,
        };
        self.peers.send(to, core, lane, frame) == Sent::Queued
    }

    fn know(&self, node: &corelog_cluster::Node) {
        self.known.with(|known| {
            known.entry(node.id).or_insert(node.incarnation);
        });
        self.place(node.id, node.incarnation, node.cores);
    }
}
