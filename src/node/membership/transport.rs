//! One core's connections to other nodes: adapts `corelog-peers` to the broker, and resolves the nodes' names.
//!
//! The transport opens before the broker, because the broker sends from its first moment. Other nodes
//! are let in once the broker hears them: news is told only once.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use corelog_base::{CoreId, Gathered, NodeId};
use corelog_broker::{Broker, Traffic};
use corelog_cluster::{ClusterId, Endpoint, LEVEL_OF_SAFETY_RULES, Node};
use corelog_peers::{
    AgeKeeper, Credentials, Directories, Frame, Lane, Me, Peers, Place, Quorum, Reach, Receiver,
    Relays, Sent,
};
use corelog_rt::{Runtime, Shared};
use futures_lite::future::zip;

use crate::config::peer_name::PeerName;
use crate::error::Error;
use crate::host::resolver::Resolver;

/// How often a node that isn't reached is looked for under its name.
const LOOK_UP_EVERY: Duration = Duration::from_secs(1);
/// How often core 0 looks for members that its metadata doesn't have yet.
const MEET_EVERY: Duration = Duration::from_millis(500);

/// What all cores of a node know about reaching other nodes.
#[derive(Clone)]
pub(crate) struct TransportPlan {
    /// Where each core listens for other nodes.
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) incarnation: u64,
    pub(crate) process: [u8; 3],
    pub(crate) versions: RangeInclusive<u16>,
    pub(crate) credentials: Credentials,
    /// Who decides on the metadata with this node, and where they were last: the metadata itself
    /// says it later.
    pub(crate) known: Vec<(Node, Option<SocketAddr>)>,
    /// With which data directories they take part, and what this node answers to those that look for their
    /// cluster.
    pub(crate) directories: Directories,
    pub(crate) resolver: Resolver,
    pub(crate) relays: Relays,
}

/// Clones share the connections.
pub(crate) struct Transport {
    rt: Runtime,
    me: NodeId,
    peers: Peers,
    resolver: Resolver,
    directories: Directories,
    /// As they were told last.
    nodes: Shared<BTreeMap<NodeId, Node>>,
    /// On core 0, once the start has compared.
    age_keeper: Shared<Option<AgeKeeper>>,
}

impl Clone for Transport {
    fn clone(&self) -> Self {
        Self {
            rt: self.rt.clone(),
            me: self.me,
            peers: self.peers.clone(),
            resolver: self.resolver.clone(),
            directories: self.directories.clone(),
            nodes: self.nodes.clone(),
            age_keeper: self.age_keeper.clone(),
        }
    }
}

impl Transport {
    /// Listens for other nodes, and knows those that were there last.
    ///
    /// # Errors
    /// If this core's address cannot be listened on.
    pub(crate) async fn open(
        rt: &Runtime,
        transport_plan: &TransportPlan,
        cluster: ClusterId,
        node: &Node,
    ) -> io::Result<Self> {
        let core = rt.core();
        let me = Me {
            cluster: cluster.0,
            node: node.id,
            incarnation: transport_plan.incarnation,
            core,
            cores: node.cores,
            process: transport_plan.process,
            versions: transport_plan.versions.clone(),
            secret: transport_plan.credentials.secret.clone(),
        };
        let listen = transport_plan.listen[usize::from(core.0)];
        let options = corelog_peers::Options {
            long_frames_version: Some(LEVEL_OF_SAFETY_RULES),
            ..Default::default()
        };
        let peers = Peers::open(rt.clone(), me, listen, options).await?;
        if let Some(tls) = &transport_plan.credentials.tls {
            peers.secure(tls);
        }
        peers.share(&transport_plan.directories);
        peers.relay(&transport_plan.relays);
        let transport = Self {
            rt: rt.clone(),
            me: node.id,
            peers,
            resolver: transport_plan.resolver.clone(),
            directories: transport_plan.directories.clone(),
            nodes: Shared::new(BTreeMap::new()),
            age_keeper: Shared::new(None),
        };
        for (node, last) in &transport_plan.known {
            if let Some(address) = last {
                transport.peers.know(node.id, place(node, *address));
            }
            corelog_broker::Peers::know(&transport, node);
        }
        if core == CoreId(0) {
            let transport = transport.clone();
            rt.spawn(async move { transport.meet().await });
        }
        Ok(transport)
    }

    /// Tells the transport where a node is, and again when it has moved: machines that start together get
    /// their names late, and a node may come back with another address.
    ///
    /// It is looked for under its registered name, and under the one that it has announced: see `sightings.rs`.
    async fn find(&self, node: &Node) {
        let announced = || {
            let mut members = self.directories.members().into_iter();
            let member = members.find(|member| member.node == node.id.0)?;
            let name = reached(node.id, &member.name, member.incarnation)?.peers;
            name.filter(|name| Some(name) != node.peers.as_ref())
        };
        let found = Shared::new([Vec::new(), Vec::new()]);
        // Each by itself, because the old name may hang in the resolver.
        let registered = self.track(node, (&found, 0), || node.peers.clone());
        zip(registered, self.track(node, (&found, 1), announced)).await;
    }

    /// Keeps the addresses of one name in its slot of `found`, until the metadata has news of the node.
    async fn track(
        &self,
        node: &Node,
        (found, slot): (&Shared<[Vec<SocketAddr>; 2]>, usize),
        name: impl Fn() -> Option<Endpoint>,
    ) {
        let is_latest = || self.nodes.with(|nodes| nodes.get(&node.id) == Some(node));
        while is_latest() {
            let is_missing = found.with(|found| found[0].is_empty());
            if (is_missing || self.peers.fails(node.id))
                && let Some(Endpoint { host, port }) = name()
            {
                let addresses = self.resolver.addresses(&self.rt, &host).await.into_iter();
                let addresses: Vec<_> = addresses.map(|at| SocketAddr::new(at, port)).collect();
                let is_news = found.with(|found| found[slot] != addresses);
                if is_news && !addresses.is_empty() && is_latest() {
                    let mut all = found.with(|found| {
                        found[slot] = addresses;
                        found.concat()
                    });
                    let first = place(node, all.remove(0));
                    self.peers.know_any_of(node.id, first, all);
                }
            }
            self.rt.sleep(LOOK_UP_EVERY).await;
        }
    }

    /// Gets to know the members that the housekeeping thread has heard of. Until this node has the latest metadata,
    /// nobody else says where they are. Never returns.
    async fn meet(&self) {
        loop {
            for member in self.directories.members() {
                let id = NodeId(member.node);
                let is_known = self.nodes.with(|nodes| nodes.contains_key(&id));
                if let (false, Some(node)) =
                    (is_known, reached(id, &member.name, member.incarnation))
                {
                    corelog_broker::Peers::know(self, &node);
                }
            }
            self.rt.sleep(MEET_EVERY).await;
        }
    }

    /// See [`AgeKeeper::prove`].
    pub(crate) async fn prove_age(&self, dir: &Path, quorum: Quorum) -> Result<AgeKeeper, Error> {
        let keeper = AgeKeeper::prove(&self.peers, dir, quorum).await?;
        Ok(self.age_keeper.with(|slot| slot.insert(keeper).clone()))
    }

    pub(crate) fn age_keeper(&self) -> Option<AgeKeeper> {
        self.age_keeper.with(|keeper| keeper.clone())
    }

    /// From now on the broker hears what comes.
    pub(crate) fn attach(&self, broker: &Broker) {
        self.peers.attach(BrokerReceiver(broker.clone()));
    }

    pub(crate) async fn close(&self) {
        if let Some(keeper) = self.age_keeper() {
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

    fn redial_interval(&self) -> Duration {
        corelog_peers::REDIAL_MAX
    }

    fn know(&self, node: &Node) {
        if node.id == self.me || node.peers.is_none() {
            return;
        }
        let before = self.nodes.with(|nodes| nodes.insert(node.id, node.clone()));
        if before.as_ref() != Some(node) {
            let transport = self.clone();
            let node = node.clone();
            self.rt.spawn(async move { transport.find(&node).await });
        }
    }
}

/// What is known of a member without the metadata; None if its name leads nowhere.
pub(crate) fn reached(id: NodeId, name: &str, incarnation: u64) -> Option<Node> {
    let PeerName { host, port } = name.parse().ok()?;
    Some(Node {
        id,
        // The metadata is on the first core. What else there is, it tells itself.
        cores: 1,
        peers: Some(Endpoint { host, port }),
        incarnation,
        ..Node::default()
    })
}

fn place(node: &Node, address: SocketAddr) -> Place {
    Place {
        address,
        cores: node.cores,
        incarnation: node.incarnation,
    }
}

/// What the transport tells.
struct BrokerReceiver(Broker);

impl Receiver for BrokerReceiver {
    fn receive(&self, frame: Frame) {
        self.0.peer_frame(frame.from, frame.bytes);
    }

    fn changed(&self, node: NodeId, reach: Reach) {
        self.0.peer_changed(node, reach == Reach::Connected);
    }

    fn lost(&self, node: NodeId) {
        self.0.peer_lost(node);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, TcpListener};
    use std::sync::atomic::{AtomicBool, Ordering};

    use corelog_broker::Peers as _;
    use corelog_rt::{CorePlan, RuntimeKind, timeout};
    use futures_lite::future::{or, pending};

    use super::*;

    const RETRY: Duration = Duration::from_millis(10);
    /// Far more than it takes on a loaded machine.
    const PATIENCE: Duration = Duration::from_secs(60);

    fn transport_plan(resolver: Resolver) -> TransportPlan {
        TransportPlan {
            listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
            incarnation: 1,
            process: [1; 3],
            versions: 1..=1,
            credentials: Credentials::default(),
            known: Vec::new(),
            resolver,
            relays: Relays::new(1),
            directories: Directories::default(),
        }
    }

    fn node(id: i32, port: u16) -> Node {
        Node {
            id: NodeId(id),
            cores: 1,
            peers: Some(Endpoint {
                host: "b".into(),
                port,
            }),
            ..Node::default()
        }
    }

    /// Node 1 connects with node 2, which listens `there`, once `know` has told it of that node.
    fn check<F: Future<Output = ()>>(
        transport_plan: &TransportPlan,
        there: TcpListener,
        know: impl Fn(Transport) -> F + Clone + Send + Sync + 'static,
    ) {
        let (found, end) = flume::bounded::<()>(1);
        let transport_plan = transport_plan.clone();
        let main = move |rt: Runtime| {
            let transport_plan = transport_plan.clone();
            let end = end.clone();
            let know = know.clone();
            async move {
                let transport =
                    Transport::open(&rt, &transport_plan, ClusterId([7; 16]), &node(1, 1)).await;
                let transport = transport.unwrap();
                let seeking = async {
                    while timeout(&rt, RETRY, end.recv_async()).await.is_err() {
                        transport.send(NodeId(2), CoreId(0), Traffic::Urgent, Gathered::default());
                    }
                };
                let knowing = async {
                    know(transport.clone()).await;
                    pending().await
                };
                let found = timeout(&rt, PATIENCE, or(seeking, knowing)).await;
                assert!(found.is_ok(), "nobody finds the node");
                transport.close().await;
            }
        };
        let plan = CorePlan {
            core: CoreId(0),
            cpu: None,
        };
        let options = corelog_rt::Options::default();
        let cores = corelog_rt::start(RuntimeKind::Ring, vec![plan], options, main).unwrap();
        std::thread::spawn(move || {
            there.accept().unwrap();
            found.send(()).unwrap();
        });
        cores.join();
    }

    #[test]
    fn a_node_is_found_where_it_has_moved() {
        let there = TcpListener::bind("127.0.0.2:0").unwrap();
        let port = there.local_addr().unwrap().port();
        // The first answer is the address that it had before.
        let moved = AtomicBool::new(false);
        let find = move || {
            if moved.swap(true, Ordering::Relaxed) {
                vec![IpAddr::from([127, 0, 0, 2])]
            } else {
                vec![IpAddr::from([127, 0, 0, 1])]
            }
        };
        let transport_plan = transport_plan(Resolver::answering(Duration::ZERO, find));
        check(&transport_plan, there, move |transport| async move {
            transport.know(&node(2, port));
        });
    }

    #[test]
    fn a_node_is_found_at_the_last_of_its_addresses() {
        let there = TcpListener::bind("127.0.0.3:0").unwrap();
        let port = there.local_addr().unwrap().port();
        let find = || [1, 2, 3].map(|n| IpAddr::from([127, 0, 0, n])).to_vec();
        let transport_plan = transport_plan(Resolver::answering(Duration::ZERO, find));
        check(&transport_plan, there, move |transport| async move {
            transport.know(&node(2, port));
        });
    }

    #[test]
    fn a_member_that_others_tell_of_is_found_without_the_metadata() {
        let there = TcpListener::bind("127.0.0.1:0").unwrap();
        let name = there.local_addr().unwrap().to_string();
        let find = || vec![IpAddr::from([127, 0, 0, 1])];
        let transport_plan = transport_plan(Resolver::answering(Duration::ZERO, find));
        let about = format!(
            r#"{{"incarnation":1,"name":"a","join":[],"cores":1,"versions":{{"start":1,"end":1}},"founded":
            {{"cluster":{:?},"members":[{{"node":2,"name":"{name}","incarnation":2}}]}}}}"#,
            [7; 16]
        );
        transport_plan
            .directories
            .introduce(serde_json::from_str(&about).unwrap());
        check(&transport_plan, there, |_| async {});
    }
}
