//! The cluster metadata that a client's tasks share, and the opening of connections to its nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use corelog_base::{ColdSort, CoreId, NodeId, entropy};
use corelog_wire::native::Api;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::answer::Answer;
use super::nodes::Nodes;
use super::routes::{Routes, Told};
use crate::connection::Connection;
use crate::link::Link;
use crate::options::Options;
use crate::topics::{Leader, Topic};
use crate::{Error, Kind};

/// A client's shared view of its cluster: nodes, routes of watched topics, and open connections.
pub(crate) struct Cluster/*>ClusterView*/ {
    pub options: Options,
    pub runtime: Handle,
    known/*>state*/: Mutex<Known>,
    /// Signals that the nodes, or the set of watched topics, may have changed.
    changed: watch::Sender<()>,
}

/// The mutable part of a [`Cluster`], behind its lock.
#[derive(Default)]
struct Known/*>ClusterState*/ {
    /// The node that serves metadata requests. `None` before the first connection.
    home: Option<Home>,
    nodes: Nodes,
    routes: Routes,
    /// All connections, so that those to a hung node can be closed.
    links: Vec<(NodeId, Weak<Link>)>,
}

/// The node to which the client sends the requests that any node can serve.
#[derive(Clone, Copy)]
struct Home/*>HomeNode*/ {
    node: NodeId,
    cluster/*>cluster_id*/: [u8; 16],
    /// Whether its Metadata responses include the addresses of the other nodes.
    lists_nodes: bool,
}

/// The destination of a new connection: a known node, or a bootstrap address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Target/*>ConnectTarget*/ {
    Node(NodeId),
    Bootstrap(String),
}

/// A handle to a topic's routes, which are kept up to date until the handle is dropped.
pub(crate) struct Followed/*>WatchedTopic*/ {
    cluster: Arc<Cluster>,
    name: String,
    /// Receives each new version of the topic's partitions and leaders.
    topic: watch::Receiver<Topic>,
}

impl Cluster {
    pub(crate) fn new(options: Options) -> Self {
        Self {
            options,
            runtime: Handle::current(),
            known: Mutex::default(),
            changed: watch::Sender::new(()),
        }
    }

    fn known/*>lock_state*/(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a receiver that is notified when the nodes or the set of watched topics may have
    /// changed.
    pub(super) fn changes/*>subscribe_changes*/(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Applies `change` under the lock, closes the connections to nodes that are down as a result,
    /// and notifies subscribers.
    ///
    /// Such a node may hang with its sockets open, so its pending requests would otherwise wait for
    /// their timeouts.
    fn change/*>update*/(&self, change: impl FnOnce(&mut Known)) {
        let mut state = self.known();
        let down_before = state.nodes.down();
        change(&mut state);
        let newly_down: BTreeSet<NodeId> = &state.nodes.down() - &down_before;
        let links = state.links.extract_if(.., |(node, _)| newly_down.contains(node));
        let links: Vec<_> = links.collect();
        // Closing a link runs the callbacks of its pending requests, so unlock first.
        drop(state);
        for (node, link) in links {
            link.upgrade().inspect(|link| link.end(is_down(node)));
        }
        self.changed.send_replace(());
    }

    /// Returns `HOST:PORT` for each core of the home node.
    pub(crate) fn home_addresses(&self) -> Vec<String> {
        let state = self.known();
        let home = state.home.map(|home| state.nodes.addresses(home.node));
        home.unwrap_or_default()
    }

    /// Returns `HOST:PORT` of a core, or a retriable error if the address is not known.
    pub(crate) fn address(&self, leader: Leader) -> Result<String, Error> {
        self.known().nodes.address(leader)
    }

    /// Returns the targets to try as the next home node, in order. The previous home has just
    /// failed, so it comes last.
    pub(super) fn homes/*>home_candidates*/(&self) -> Vec<Target> {
        let state = self.known();
        let (last, others): (Vec<_>, Vec<_>) = shuffled(state.nodes.usable())
            .into_iter()
            .partition(|node| state.home.is_some_and(|home| home.node == *node));
        let targets = others.into_iter().map(Target::Node).chain(self.bootstrap());
        targets.chain(last.into_iter().map(Target::Node)).collect()
    }

    /// Returns the nodes that may push metadata to this client, the home node first.
    ///
    /// If no node lists the others, the bootstrap addresses are included: each node reports its own
    /// address in its Hello.
    pub(super) fn sources/*>watch_candidates*/(&self) -> Vec<Target> {
        let state = self.known();
        let mut nodes = shuffled(state.nodes.usable());
        nodes.cold_sort_by_key(|node| state.home.is_none_or(|home| home.node != *node));
        let has_node_list = state.nodes.are_listed() || state.home.is_some_and(|home| home.lists_nodes);
        let needs_bootstrap = !has_node_list && self.options.bootstrap.len() > 1;
        let bootstrap = self.bootstrap().filter(|_| needs_bootstrap);
        let nodes = nodes.into_iter().map(Target::Node);
        nodes.chain(bootstrap).collect()
    }

    fn bootstrap/*>bootstrap_targets*/(&self) -> impl Iterator<Item = Target> {
        let addresses = self.options.bootstrap.iter().cloned();
        addresses.map(Target::Bootstrap)
    }

    /// Opens a new connection to a core. Fails if another node responds there, or if the node goes
    /// down meanwhile.
    pub(crate) async fn open/*>connect_to_core*/(&self, leader: Leader) -> Result<Connection, Error> {
        let node = leader.node;
        let address = self.address(leader)?;
        let connection = tokio::select! {
            connection = self.dial(&address) => connection?,
            () = self.until_lost(node) => return Err(is_down(node)),
        };
        if connection.hello().node != node || !self.meet(&connection) {
            let context = format!(
                "connect to node {node} at {address}: another node answers there. \
                 Check native.listen and native.advertise on node {node}"
            );
            return Err(Error::new(Kind::Connect, context));
        }
        Ok(connection)
    }

    /// Opens a new connection to a random core of `node`, so that clients spread over the cores.
    pub(super) async fn open_any/*>connect_to_node*/(&self, node: NodeId) -> Result<Connection, Error> {
        let cores = self.known().nodes.addresses(node).len().max(1) as u64;
        let core = CoreId(u16::try_from(entropy() % cores).unwrap_or(0));
        self.open(Leader { node, core }).await
    }

    /// Opens a new connection to `address`, without checking which node responds.
    pub(super) async fn dial/*>connect_to_address*/(&self, address: &str) -> Result<Connection, Error> {
        Connection::open(address, &self.options, &self.runtime).await
    }

    /// Waits until `node` changes from up to down. A node that is down already must come up first.
    async fn until_lost/*>wait_until_down*/(&self, node: NodeId) {
        let is_down = || self.known().nodes.down().contains(&node);
        let mut changes = self.changes();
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
    pub(super) fn meet/*>register_connection*/(&self, connection: &Connection) -> bool {
        let hello = connection.hello();
        let mut is_same_cluster = false;
        self.change(|state| {
            is_same_cluster = state.home.is_some_and(|home| home.cluster == hello.cluster);
            if is_same_cluster {
                state.nodes.meet(hello, connection.address());
                state.links.retain(|(_, link)| link.strong_count() > 0);
                state.links.push((hello.node, connection.link()));
            }
        });
        is_same_cluster
    }

    /// Makes the node of this connection the home node.
    ///
    /// If the node belongs to another cluster, the client switches to that cluster: a bootstrap
    /// address led there, and no node of the previous cluster responded first.
    pub(super) fn move_home/*>set_home*/(&self, connection: &Connection) {
        let hello = connection.hello();
        let home = Home {
            node: hello.node,
            cluster: hello.cluster,
            lists_nodes: hello
                .version(Api::Metadata)
                .is_ok_and(|version| version > 1),
        };
        let mut state = self.known();
        let previous = state.home.replace(home);
        let mut links = Vec::new();
        if previous.is_some_and(|previous| previous.cluster != home.cluster) {
            state.nodes = Nodes::default();
            state.routes.change_cluster();
            links = std::mem::take(&mut state.links);
        }
        drop(state);
        let error = Error::new(Kind::Disconnected, "a bootstrap address now leads to another cluster");
        let links = links.iter().filter_map(|(_, link)| link.upgrade());
        links.for_each(|link| link.end(error.clone()));
        self.meet(connection);
    }

    /// Merges the response to a Metadata request into the known nodes and routes.
    pub(crate) fn hear_answer/*>apply_response*/(&self, update: &Answer) {
        self.change(|state| {
            state.nodes.list(&update.nodes);
            let topics = update.topics.iter();
            topics.for_each(|metadata| state.routes.hear_answer(metadata));
        });
    }

    /// Merges metadata that node `from` has pushed, including its report of which nodes are down.
    pub(super) fn hear_push/*>apply_push*/(&self, from: NodeId, update: &Answer) {
        if !update.nodes.is_empty() {
            self.change(|state| {
                state.nodes.list(&update.nodes);
                state.nodes.report(from, &update.nodes);
            });
        }
        let mut state = self.known();
        let now = Instant::now();
        let topics = update.topics.iter();
        topics.for_each(|metadata| state.routes.hear_push(metadata, now));
    }

    /// Discards the liveness report of a node whose watch has ended. After the last watch, routes
    /// no longer count as pushed.
    pub(super) fn lose_pushes/*>handle_watch_ended*/(&self, from: NodeId) {
        self.change(|state| {
            state.nodes.forget_report(from);
            if !state.nodes.are_watched() {
                state.routes.lose_pushes();
            }
        });
    }

    /// Starts to keep a topic's routes up to date. `metadata` must be complete, and have no error.
    pub(crate) fn follow/*>watch_topic*/(self: &Arc<Self>, metadata: &Told) -> Followed {
        let topic = self.known().routes.follow(metadata);
        self.changed.send_replace(());
        Followed {
            cluster: Arc::clone(self),
            name: metadata.topic.name.clone(),
            topic,
        }
    }

    /// Returns the names of the watched topics, and the revision of that set.
    pub(super) fn followed/*>watched_topics*/(&self) -> (Vec<String>, u64) {
        let state = self.known();
        (state.routes.names(), state.routes.revision())
    }

    /// Returns a number that increases whenever the set of watched topics changes.
    pub(super) fn followed_revision/*>watched_topics_revision*/(&self) -> u64 {
        self.known().routes.revision()
    }

    /// Returns whether to request a topic's metadata now, rather than wait for a push. See
    /// [`Routes::must_ask`].
    pub(crate) fn must_ask/*>should_refresh*/(&self, name: &str) -> bool {
        self.known().routes.must_ask(name, Instant::now())
    }
}

impl Followed {
    /// Returns the topic's current routes, and marks them as seen.
    pub(crate) fn latest(&mut self) -> Topic {
        self.topic.borrow_and_update().clone()
    }

    /// Waits until the routes differ from those that [`Followed::latest`] last returned.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut topic = self.topic.clone();
        // `changed` fails only after this handle was dropped, when the result no longer matters.
        async move { drop(topic.changed().await) }
    }
}

impl Clone for Followed {
    fn clone(&self) -> Self {
        self.cluster.known().routes.add_follower(&self.name);
        Self {
            cluster: Arc::clone(&self.cluster),
            name: self.name.clone(),
            topic: self.topic.clone(),
        }
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.cluster.known().routes.unfollow(&self.name);
        self.cluster.changed.send_replace(());
    }
}

/// Returns the error for requests to a node that the other nodes report as down.
fn is_down/*>node_down_error*/(node: NodeId) -> Error {
    let context = format!("the other nodes report that node {node} is down");
    Error::new(Kind::Disconnected, context)
}

/// Rotates the list to start at a random node, so that clients spread over the nodes.
fn shuffled/*>rotate_randomly*/(mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    let shift = entropy() % nodes.len().max(1) as u64;
    nodes.rotate_left(usize::try_from(shift).unwrap_or(0));
    nodes
}
