//! The cluster metadata that a client's tasks share, and the opening of connections to its nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use corelog_base::{ColdSort, CoreId, NodeId, entropy};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::metadata_update::MetadataUpdate;
use super::nodes::NodeTable;
use super::routes::{RouteTable, TopicMetadata};
use crate::connection::Connection;
use crate::link::Link;
use crate::options::ClientOptions;
use crate::topics::{LeaderCore, Topic};
use crate::{Error, Kind};

/// A client's shared view of its cluster: nodes, routes of watched topics, and open connections.
pub(crate) struct ClusterView {
    pub options: ClientOptions,
    pub runtime: Handle,
    state: Mutex<ClusterState>,
    /// Signals that the nodes, or the set of watched topics, may have changed.
    changed: watch::Sender<()>,
}

/// The mutable part of a [`ClusterView`], behind its lock.
#[derive(Default)]
struct ClusterState {
    /// The node that serves metadata requests. `None` before the first connection.
    home: Option<HomeNode>,
    nodes: NodeTable,
    routes: RouteTable,
    /// All connections, so that those to a hung node can be closed.
    links: Vec<(NodeId, Weak<Link>)>,
}

/// The node to which the client sends the requests that any node can serve.
#[derive(Clone, Copy)]
struct HomeNode {
    node: NodeId,
    cluster_id: [u8; 16],
}

/// The destination of a new connection: a known node, or a bootstrap address.
pub(super) enum ConnectTarget {
    Node(NodeId),
    Bootstrap(String),
}

/// A handle to a topic's routes, which are kept up to date until the handle is dropped.
pub(crate) struct WatchedTopic {
    cluster: Arc<ClusterView>,
    name: String,
    /// Receives each new version of the topic's partitions and leaders.
    topic: watch::Receiver<Topic>,
}

impl ClusterView {
    pub(crate) fn new(options: ClientOptions) -> Self {
        Self {
            options,
            runtime: Handle::current(),
            state: Mutex::default(),
            changed: watch::Sender::new(()),
        }
    }

    fn lock_state(&self) -> MutexGuard<'_, ClusterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a receiver that is notified when the nodes or the set of watched topics may have
    /// changed.
    pub(super) fn subscribe_changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Applies `change` under the lock, closes the connections to nodes that are down as a result,
    /// and notifies subscribers.
    ///
    /// Such a node may hang with its sockets open, so its pending requests would otherwise wait for
    /// their timeouts.
    fn update(&self, change: impl FnOnce(&mut ClusterState)) {
        let mut state = self.lock_state();
        let down_before = state.nodes.down_nodes();
        change(&mut state);

        let newly_down: BTreeSet<NodeId> = &state.nodes.down_nodes() - &down_before;
        let links = state.links.extract_if(.., |(node, _)| newly_down.contains(node));
        let links: Vec<_> = links.collect();

        // Closing a link runs the callbacks of its pending requests, so unlock first.
        drop(state);
        for (node, link) in links {
            link.upgrade().inspect(|link| link.close(node_down_error(node)));
        }

        self.changed.send_replace(());
    }

    /// Returns `HOST:PORT` for each core of the home node.
    pub(crate) fn home_addresses(&self) -> Vec<String> {
        let state = self.lock_state();
        let home = state.home.map(|home| state.nodes.addresses(home.node));
        home.unwrap_or_default()
    }

    /// Returns `HOST:PORT` of a core, or a retriable error if the address is not known.
    pub(crate) fn address(&self, leader: LeaderCore) -> Result<String, Error> {
        self.lock_state().nodes.address(leader)
    }

    /// Returns the targets to try as the next home node, in order. The previous home has just
    /// failed, so it comes last.
    pub(super) fn home_candidates(&self) -> Vec<ConnectTarget> {
        let state = self.lock_state();
        let (last, others): (Vec<_>, Vec<_>) = rotate_randomly(state.nodes.usable_nodes())
            .into_iter()
            .partition(|node| state.home.is_some_and(|home| home.node == *node));

        let bootstrap = self.options.bootstrap.iter().cloned().map(ConnectTarget::Bootstrap);
        let targets = others.into_iter().map(ConnectTarget::Node).chain(bootstrap);
        targets.chain(last.into_iter().map(ConnectTarget::Node)).collect()
    }

    /// Returns the nodes that may push metadata to this client, the home node first.
    pub(super) fn watch_candidates(&self) -> Vec<NodeId> {
        let state = self.lock_state();
        let mut nodes = rotate_randomly(state.nodes.usable_nodes());
        nodes.cold_sort_by_key(|node| state.home.is_none_or(|home| home.node != *node));
        nodes
    }

    /// Opens a new connection to a core. Fails if another node responds there, or if the node goes
    /// down meanwhile.
    pub(crate) async fn connect_to_core(&self, leader: LeaderCore) -> Result<Connection, Error> {
        let node = leader.node;
        let address = self.address(leader)?;
        let connection = tokio::select! {
            connection = self.connect_to_address(&address) => connection?,
            () = self.wait_until_down(node) => return Err(node_down_error(node)),
        };

        if connection.hello().node != node || !self.register_connection(&connection) {
            let context = format!(
                "connect to node {node} at {address}: another node answers there. \
                 Check native.listen and native.advertise on node {node}"
            );
            return Err(Error::new(Kind::Connect, context));
        }
        Ok(connection)
    }

    /// Opens a new connection to a random core of `node`, so that clients spread over the cores.
    pub(super) async fn connect_to_node(&self, node: NodeId) -> Result<Connection, Error> {
        let cores = self.lock_state().nodes.addresses(node).len().max(1) as u64;
        let core = CoreId(u16::try_from(entropy() % cores).unwrap_or(0));
        self.connect_to_core(LeaderCore { node, core }).await
    }

    /// Opens a new connection to `address`, without checking which node responds.
    pub(super) async fn connect_to_address(&self, address: &str) -> Result<Connection, Error> {
        Connection::open(address, &self.options, &self.runtime).await
    }

    /// Waits until `node` changes from up to down. A node that is down already must come up first.
    async fn wait_until_down(&self, node: NodeId) {
        let is_down = || self.lock_state().nodes.down_nodes().contains(&node);
        let mut changes = self.subscribe_changes();
        let mut was_down = is_down();

        while changes.changed().await.is_ok() {
            let is_down = is_down();
            if is_down && !was_down {
                return;
            }
            was_down = is_down;
        }
    }

    /// Records a new connection, and the addresses from its Hello. Returns false, and records
    /// nothing, if the node belongs to another cluster.
    fn register_connection(&self, connection: &Connection) -> bool {
        let hello = connection.hello();
        let mut is_same_cluster = false;
        self.update(|state| {
            is_same_cluster = state.home.is_some_and(|home| home.cluster_id == hello.cluster_id);
            if is_same_cluster {
                state.nodes.record_hello(hello, connection.address());
                state.links.retain(|(_, link)| link.strong_count() > 0);
                state.links.push((hello.node, connection.weak_link()));
            }
        });
        is_same_cluster
    }

    /// Makes the node of this connection the home node.
    ///
    /// If the node belongs to another cluster, the client switches to that cluster: a bootstrap
    /// address led there, and no node of the previous cluster responded first.
    pub(super) fn set_home(&self, connection: &Connection) {
        let hello = connection.hello();
        let home = HomeNode { node: hello.node, cluster_id: hello.cluster_id };

        let mut state = self.lock_state();
        let previous = state.home.replace(home);
        let mut links = Vec::new();
        if previous.is_some_and(|previous| previous.cluster_id != home.cluster_id) {
            state.nodes = NodeTable::default();
            state.routes.reset_for_new_cluster();
            links = std::mem::take(&mut state.links);
        }
        drop(state);

        let error =
            Error::new(Kind::Disconnected, "a bootstrap address now leads to another cluster");
        let links = links.iter().filter_map(|(_, link)| link.upgrade());
        links.for_each(|link| link.close(error.clone()));

        self.register_connection(connection);
    }

    /// Merges the response to a Metadata request into the known nodes and routes.
    pub(crate) fn apply_response(&self, update: &MetadataUpdate) {
        self.update(|state| {
            state.nodes.record_members(&update.nodes);
            update.topics.iter().for_each(|metadata| state.routes.apply_response(metadata));
        });
    }

    /// Merges metadata that node `from` has pushed, including its report of which nodes are down.
    pub(super) fn apply_push(&self, from: NodeId, update: &MetadataUpdate) {
        if !update.nodes.is_empty() {
            self.update(|state| {
                state.nodes.record_members(&update.nodes);
                state.nodes.record_down_report(from, &update.nodes);
            });
        }

        let mut state = self.lock_state();
        let now = Instant::now();
        update.topics.iter().for_each(|metadata| state.routes.apply_push(metadata, now));
    }

    /// Discards the liveness report of a node whose watch has ended. After the last watch, routes
    /// no longer count as pushed.
    pub(super) fn handle_watch_ended(&self, from: NodeId) {
        self.update(|state| {
            state.nodes.remove_down_report(from);
            if !state.nodes.has_watches() {
                state.routes.mark_unpushed();
            }
        });
    }

    /// Starts to keep a topic's routes up to date. `metadata` must be complete, and have no error.
    pub(crate) fn watch_topic(self: &Arc<Self>, metadata: &TopicMetadata) -> WatchedTopic {
        let topic = self.lock_state().routes.watch_topic(metadata);
        self.changed.send_replace(());
        WatchedTopic { cluster: Arc::clone(self), name: metadata.topic.name.clone(), topic }
    }

    /// Returns the names of the watched topics, and the revision of that set.
    pub(super) fn watched_topics(&self) -> (Vec<String>, u64) {
        let state = self.lock_state();
        (state.routes.topic_names(), state.routes.revision())
    }

    /// Returns a number that increases whenever the set of watched topics changes.
    pub(super) fn watched_topics_revision(&self) -> u64 {
        self.lock_state().routes.revision()
    }

    /// Returns whether to request a topic's metadata now, rather than wait for a push. See
    /// [`RouteTable::should_refresh`].
    pub(crate) fn should_refresh(&self, name: &str) -> bool {
        self.lock_state().routes.should_refresh(name, Instant::now())
    }
}

impl WatchedTopic {
    /// Returns the topic's current routes, and marks them as seen.
    pub(crate) fn latest(&mut self) -> Topic {
        self.topic.borrow_and_update().clone()
    }

    /// Waits until the routes differ from those that [`WatchedTopic::latest`] last returned.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut topic = self.topic.clone();
        // `changed` fails only after this handle was dropped, when the result no longer matters.
        async move { drop(topic.changed().await) }
    }
}

impl Clone for WatchedTopic {
    fn clone(&self) -> Self {
        self.cluster.lock_state().routes.add_handle(&self.name);
        Self {
            cluster: Arc::clone(&self.cluster),
            name: self.name.clone(),
            topic: self.topic.clone(),
        }
    }
}

impl Drop for WatchedTopic {
    fn drop(&mut self) {
        self.cluster.lock_state().routes.remove_handle(&self.name);
        self.cluster.changed.send_replace(());
    }
}

/// Returns the error for requests to a node that the other nodes report as down.
fn node_down_error(node: NodeId) -> Error {
    let context = format!("the other nodes report that node {node} is down");
    Error::new(Kind::Disconnected, context)
}

/// Rotates the list to start at a random node, so that clients spread over the nodes.
fn rotate_randomly(mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    let shift = entropy() % nodes.len().max(1) as u64;
    nodes.rotate_left(usize::try_from(shift).unwrap_or(0));
    nodes
}
