//! One core's connections to other nodes: adapts `corelog-peers` to the broker, and resolves the
//! nodes' names.
//!
//! The transport opens before the broker, because the broker sends as soon as it starts. Peers are
//! accepted only once the broker is attached, because each event is delivered only once.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use corelog_base::{CoreId, GatheredBytes, NodeId};
use corelog_broker::{Broker, FramePriority};
use corelog_cluster::{ClusterId, NodeEndpoint, NodeRegistration};
use corelog_config::PeerName;
use corelog_host::resolver::Resolver;
use corelog_node_error::Error;
use corelog_peers::{
    AgeQuorum, DataDirAgeMonitor, FrameReceiver, LocalNode, MemberRegistry, PeerCredentials,
    PeerEndpoint, PeerLocation, PeerReachability, ReceivedFrame, RelayMailboxes, SendOutcome,
    TrafficClass,
};
use corelog_rt::{Runtime, Shared};
use futures_lite::future::zip;

/// How often the name of an unreachable node is resolved again.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);
/// How often core 0 checks for members that its metadata doesn't have yet.
const NEW_MEMBER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The slot for the addresses of the name that a node has registered in the metadata.
const REGISTERED_SLOT: usize = 0;
/// The slot for the addresses of the name that a node has announced since it registered.
const ANNOUNCED_SLOT: usize = 1;

/// The settings and shared state with which each core opens its connections to other nodes.
#[derive(Clone)]
pub struct PeerTransportConfig {
    /// The address on which each core listens for other nodes.
    pub listen: Vec<SocketAddr>,
    /// The incarnation of this node's data directory.
    pub(crate) incarnation: u64,
    /// Random bytes that identify this process, so that peers notice a restart.
    pub(crate) process_nonce: [u8; 3],
    /// The versions of the protocol between nodes that this release supports.
    pub(crate) versions: RangeInclusive<u16>,
    pub credentials: PeerCredentials,
    /// The other members from `member.json`, each with its last address. They apply until the
    /// metadata is available.
    pub(crate) initial_peers: Vec<(NodeRegistration, Option<SocketAddr>)>,
    /// The members' incarnations and this node's response to queries, shared by all cores.
    pub directories: MemberRegistry,
    pub(crate) resolver: Resolver,
    pub(crate) relays: RelayMailboxes,
}

/// One core's connections to the other nodes. Clones share the connections.
pub struct PeerTransport {
    rt: Runtime,
    local_node: NodeId,
    peers: PeerEndpoint,
    resolver: Resolver,
    /// The members and their incarnations, which the housekeeping thread keeps current.
    directories: MemberRegistry,
    /// The latest description of each other node.
    nodes: Shared<BTreeMap<NodeId, NodeRegistration>>,
    /// The keeper of the counter that reveals a restored directory. It is set on core 0, after the
    /// check at startup.
    age_keeper: Shared<Option<DataDirAgeMonitor>>,
}

impl Clone for PeerTransport {
    fn clone(&self) -> Self {
        Self {
            rt: self.rt.clone(),
            local_node: self.local_node,
            peers: self.peers.clone(),
            resolver: self.resolver.clone(),
            directories: self.directories.clone(),
            nodes: self.nodes.clone(),
            age_keeper: self.age_keeper.clone(),
        }
    }
}

impl PeerTransport {
    /// Listens for other nodes, and registers the members from `member.json` as peers.
    ///
    /// # Errors
    /// If this core's address cannot be listened on.
    pub async fn open(
        rt: &Runtime,
        config: &PeerTransportConfig,
        cluster: ClusterId,
        node: &NodeRegistration,
    ) -> io::Result<Self> {
        let core = rt.core();
        let local_node = LocalNode {
            cluster: cluster.0,
            node: node.id,
            incarnation: config.incarnation,
            core,
            cores: node.cores,
            process: config.process_nonce,
            versions: config.versions.clone(),
            secret: config.credentials.secret.clone(),
        };
        let listen = config.listen[usize::from(core.0)];
        let options = corelog_peers::TransportOptions::default();

        let peers = PeerEndpoint::open(rt.clone(), local_node, listen, options).await?;
        if let Some(tls) = &config.credentials.tls {
            peers.set_tls(tls);
        }
        peers.set_registry(&config.directories);
        peers.set_relays(&config.relays);

        let transport = Self {
            rt: rt.clone(),
            local_node: node.id,
            peers,
            resolver: config.resolver.clone(),
            directories: config.directories.clone(),
            nodes: Shared::new(BTreeMap::new()),
            age_keeper: Shared::new(None),
        };
        for (node, last_address) in &config.initial_peers {
            if let Some(address) = last_address {
                transport.peers.set_location(node.id, peer_location(node, *address));
            }
            corelog_broker::BrokerTransport::update_node(&transport, node);
        }

        if core == CoreId(0) {
            let transport = transport.clone();
            rt.spawn(async move { transport.register_new_members().await });
        }

        Ok(transport)
    }

    /// Keeps the addresses of `node` current until its description changes.
    ///
    /// The names of machines that start together resolve late, and a node may return with another
    /// address. Both the registered name and an announced one are resolved: see `sightings.rs`.
    async fn track_node_addresses(&self, node: &NodeRegistration) {
        let announced = || {
            let mut members = self.directories.members().into_iter();
            let member = members.find(|member| member.node == node.id.0)?;
            let name = node_from_member(node.id, &member.name, member.incarnation)?.peers;
            name.filter(|name| Some(name) != node.peers.as_ref())
        };

        let resolved = Shared::new([Vec::new(), Vec::new()]);
        // Track the two names independently, because the old one may hang in the resolver.
        let registered = self.track_name(node, &resolved, REGISTERED_SLOT, || node.peers.clone());
        zip(registered, self.track_name(node, &resolved, ANNOUNCED_SLOT, announced)).await;
    }

    /// Resolves one name of `node` while the node is unreachable, and keeps its addresses in
    /// `resolved[slot]`. Returns when the node's description changes.
    async fn track_name(
        &self,
        node: &NodeRegistration,
        resolved: &Shared<[Vec<SocketAddr>; 2]>,
        slot: usize,
        name: impl Fn() -> Option<NodeEndpoint>,
    ) {
        let is_latest = || self.nodes.with(|nodes| nodes.get(&node.id) == Some(node));
        while is_latest() {
            let is_missing = resolved.with(|resolved| resolved[REGISTERED_SLOT].is_empty());
            if (is_missing || self.peers.has_connect_failed(node.id))
                && let Some(NodeEndpoint { host, port }) = name()
            {
                let addresses: Vec<_> = self
                    .resolver
                    .addresses(&self.rt, &host)
                    .await
                    .into_iter()
                    .map(|ip| SocketAddr::new(ip, port))
                    .collect();
                let has_changed = resolved.with(|resolved| resolved[slot] != addresses);

                // Check again, because the description may have changed during the lookup.
                if has_changed && !addresses.is_empty() && is_latest() {
                    let mut candidates = resolved.with(|resolved| {
                        resolved[slot] = addresses;
                        resolved.concat()
                    });
                    let first = peer_location(node, candidates.remove(0));
                    self.peers.set_location_with_alternatives(node.id, first, candidates);
                }
            }

            self.rt.sleep(RESOLVE_INTERVAL).await;
        }
    }

    /// Periodically registers the members that the housekeeping thread has discovered. Never
    /// returns.
    ///
    /// There is no other source for their addresses until this node has the latest metadata.
    async fn register_new_members(&self) {
        loop {
            for member in self.directories.members() {
                let id = NodeId(member.node);
                let is_known = self.nodes.with(|nodes| nodes.contains_key(&id));
                if let (false, Some(node)) =
                    (is_known, node_from_member(id, &member.name, member.incarnation))
                {
                    corelog_broker::BrokerTransport::update_node(self, &node);
                }
            }
            self.rt.sleep(NEW_MEMBER_CHECK_INTERVAL).await;
        }
    }

    /// Compares the data directory's counter with a quorum of peers, and stores the keeper. See
    /// [`DataDirAgeMonitor::check_at_startup`].
    pub(crate) async fn prove_age(
        &self,
        dir: &Path,
        quorum: AgeQuorum,
    ) -> Result<DataDirAgeMonitor, Error> {
        let keeper = DataDirAgeMonitor::check_at_startup(&self.peers, dir, quorum).await?;
        Ok(self.age_keeper.with(|slot| slot.insert(keeper).clone()))
    }

    /// Returns the keeper of the directory's counter. Only core 0 has one, after
    /// `PeerTransport::prove_age`.
    pub fn age_keeper(&self) -> Option<DataDirAgeMonitor> {
        self.age_keeper.with(|keeper| keeper.clone())
    }

    /// Starts to deliver received frames and connection events to `broker`.
    pub fn attach(&self, broker: &Broker) {
        self.peers.attach(BrokerReceiver {
            broker: broker.clone(),
            directories: self.directories.clone(),
            incarnations: Shared::new(BTreeMap::new()),
        });
    }

    /// Stops the directory's counter, and closes all connections.
    pub async fn close(&self) {
        if let Some(keeper) = self.age_keeper() {
            keeper.stop().await;
        }
        self.peers.close().await;
    }
}

impl corelog_broker::BrokerTransport for PeerTransport {
    fn send(&self, to: NodeId, core: CoreId, traffic: FramePriority, frame: GatheredBytes) -> bool {
        let outcome = match traffic {
            FramePriority::Urgent => self.peers.send(to, core, TrafficClass::Urgent, frame),
            FramePriority::Bulk => self.peers.send(to, core, TrafficClass::Bulk, frame),
            FramePriority::FollowerResponse => self.peers.send_response(to, core, frame),
        };
        outcome == SendOutcome::Queued
    }

    fn has_connection_to(&self, node: NodeId) -> bool {
        self.peers.has_connection_to(node)
    }

    fn redial_interval(&self) -> Duration {
        corelog_peers::REDIAL_INTERVAL_MAX
    }

    fn update_node(&self, node: &NodeRegistration) {
        if node.id == self.local_node || node.peers.is_none() {
            return;
        }

        let before = self.nodes.with(|nodes| nodes.insert(node.id, node.clone()));
        if before.as_ref() != Some(node) {
            let transport = self.clone();
            let node = node.clone();
            self.rt.spawn(async move { transport.track_node_addresses(&node).await });
        }
    }
}

/// Describes a member well enough to connect to it without the metadata. Returns `None` if `name`
/// is not a valid `host:port`.
pub(crate) fn node_from_member(
    id: NodeId,
    name: &str,
    incarnation: u64,
) -> Option<NodeRegistration> {
    let PeerName { host, port } = name.parse().ok()?;
    Some(NodeRegistration {
        id,
        // The metadata is on core 0, and supplies the real number of cores later.
        cores: 1,
        peers: Some(NodeEndpoint { host, port }),
        incarnation,
        ..NodeRegistration::default()
    })
}

/// Returns what the transport needs in order to dial `node` at `address`.
fn peer_location(node: &NodeRegistration, address: SocketAddr) -> PeerLocation {
    PeerLocation { address, cores: node.cores, incarnation: node.incarnation }
}

/// Forwards the transport's frames and connection events to the broker.
struct BrokerReceiver {
    broker: Broker,
    directories: MemberRegistry,
    /// The incarnation with which each node last connected to this core.
    incarnations: Shared<BTreeMap<NodeId, u64>>,
}

impl FrameReceiver for BrokerReceiver {
    fn receive(&self, frame: ReceivedFrame) {
        self.broker.handle_peer_frame(frame.from, frame.bytes);
    }

    fn on_reachability_changed(&self, node: NodeId, reach: PeerReachability) {
        let is_connected = reach == PeerReachability::Connected;
        if is_connected
            && let Some(current) = self.directories.incarnation(node)
            && let Some(previous) = self.incarnations.with(|seen| seen.insert(node, current))
            && previous != current
        {
            self.broker.handle_replaced_directory(node);
        }
        self.broker.set_peer_reachable(node, is_connected);
    }

    fn on_frames_lost(&self, node: NodeId) {
        self.broker.handle_lost_frames(node);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, TcpListener};
    use std::sync::atomic::{AtomicBool, Ordering};

    use corelog_broker::BrokerTransport as _;
    use corelog_rt::{CorePlan, RuntimeKind, timeout};
    use futures_lite::future::{or, pending};

    use super::*;

    const RETRY_INTERVAL: Duration = Duration::from_millis(10);
    /// A limit far above the time that a test takes on a loaded machine.
    const TEST_TIMEOUT: Duration = Duration::from_secs(60);

    fn test_config(resolver: Resolver) -> PeerTransportConfig {
        PeerTransportConfig {
            listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
            incarnation: 1,
            process_nonce: [1; 3],
            versions: 1..=1,
            credentials: PeerCredentials::default(),
            initial_peers: Vec::new(),
            resolver,
            relays: RelayMailboxes::new(1),
            directories: MemberRegistry::default(),
        }
    }

    fn node(id: i32, port: u16) -> NodeRegistration {
        NodeRegistration {
            id: NodeId(id),
            cores: 1,
            peers: Some(NodeEndpoint { host: "b".into(), port }),
            ..NodeRegistration::default()
        }
    }

    /// Checks that node 1 connects to node 2 at `listener` once `register` has run.
    fn check<F: Future<Output = ()>>(
        config: &PeerTransportConfig,
        listener: TcpListener,
        register: impl Fn(PeerTransport) -> F + Clone + Send + Sync + 'static,
    ) {
        let (accepted, end) = flume::bounded::<()>(1);
        let config = config.clone();
        let main = move |rt: Runtime| {
            let config = config.clone();
            let end = end.clone();
            let register = register.clone();
            async move {
                let transport =
                    PeerTransport::open(&rt, &config, ClusterId([7; 16]), &node(1, 1)).await;
                let transport = transport.unwrap();

                let sending = async {
                    while timeout(&rt, RETRY_INTERVAL, end.recv_async()).await.is_err() {
                        transport.send(
                            NodeId(2),
                            CoreId(0),
                            FramePriority::Urgent,
                            GatheredBytes::default(),
                        );
                    }
                };
                let registering = async {
                    register(transport.clone()).await;
                    pending().await
                };

                let result = timeout(&rt, TEST_TIMEOUT, or(sending, registering)).await;
                assert!(result.is_ok(), "node 1 did not connect to node 2");
                transport.close().await;
            }
        };

        let plan = CorePlan { core: CoreId(0), cpu: None };
        let options = corelog_rt::RuntimeOptions::default();
        let cores = corelog_rt::start(RuntimeKind::Ring, vec![plan], options, main).unwrap();
        std::thread::spawn(move || {
            listener.accept().unwrap();
            accepted.send(()).unwrap();
        });
        cores.join();
    }

    #[test]
    fn a_node_is_found_where_it_has_moved() {
        let listener = TcpListener::bind("127.0.0.2:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        // The first lookup returns the node's previous address.
        let moved = AtomicBool::new(false);
        let find = move || {
            if moved.swap(true, Ordering::Relaxed) {
                vec![IpAddr::from([127, 0, 0, 2])]
            } else {
                vec![IpAddr::from([127, 0, 0, 1])]
            }
        };

        let config = test_config(Resolver::with_immediate_lookup(Duration::ZERO, find));
        check(&config, listener, move |transport| async move {
            transport.update_node(&node(2, port));
        });
    }

    #[test]
    fn a_node_is_found_at_the_last_of_its_addresses() {
        let listener = TcpListener::bind("127.0.0.3:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let find = || [1, 2, 3].map(|n| IpAddr::from([127, 0, 0, n])).to_vec();
        let config = test_config(Resolver::with_immediate_lookup(Duration::ZERO, find));
        check(&config, listener, move |transport| async move {
            transport.update_node(&node(2, port));
        });
    }

    #[test]
    fn a_member_that_peers_report_is_found_without_the_metadata() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let name = listener.local_addr().unwrap().to_string();
        let find = || vec![IpAddr::from([127, 0, 0, 1])];
        let config = test_config(Resolver::with_immediate_lookup(Duration::ZERO, find));

        let introduction = format!(
            r#"{{"incarnation":1,"name":"a","join":[],"cores":1,"versions":{{"start":1,"end":1}},"founded":
            {{"cluster":{:?},"members":[{{"node":2,"name":"{name}","incarnation":2}}]}}}}"#,
            [7; 16]
        );
        config.directories.set_introduction(serde_json::from_str(&introduction).unwrap());
        check(&config, listener, |_| async {});
    }
}
