//! The knowledge that a client's tasks share, and the connections to nodes that it vouches for.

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

pub(crate) struct Cluster {
    pub options: Options,
    pub runtime: Handle,
    known: Mutex<Known>,
    /// Tells that the nodes, or the topics that are followed, may have changed.
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct Known {
    /// None before the first connection.
    home: Option<Home>,
    nodes: Nodes,
    routes: Routes,
    /// All connections, so that those to a node that hangs can be ended.
    links: Vec<(NodeId, Weak<Link>)>,
}

/// The node that answers requests which any node could answer.
#[derive(Clone, Copy)]
struct Home {
    node: NodeId,
    cluster: [u8; 16],
    /// Whether it tells the addresses of other nodes.
    lists_nodes: bool,
}

/// Where a connection is to go.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Target {
    Node(NodeId),
    Bootstrap(String),
}

/// A topic whose routes are kept up to date for as long as this lives.
pub(crate) struct Followed {
    cluster: Arc<Cluster>,
    name: String,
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

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Changes what is known of nodes. A node that is down from now on may hang with its sockets open, so all who wait for
    /// it are told.
    fn change(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.known();
        let before = known.nodes.down();
        change(&mut known);
        let lost: BTreeSet<NodeId> = &known.nodes.down() - &before;
        let links = known.links.extract_if(.., |(node, _)| lost.contains(node));
        let links: Vec<_> = links.collect();
        drop(known);
        for (node, link) in links {
            link.upgrade().inspect(|link| link.end(is_down(node)));
        }
        self.changed.send_replace(());
    }

    /// The address of each core of the home node.
    pub(crate) fn home_addresses(&self) -> Vec<String> {
        let known = self.known();
        let home = known.home.map(|home| known.nodes.addresses(home.node));
        home.unwrap_or_default()
    }

    pub(crate) fn address(&self, leader: Leader) -> Result<String, Error> {
        self.known().nodes.address(leader)
    }

    /// Where to look for a home, in order. The last home has just failed, so it comes last.
    pub(super) fn homes(&self) -> Vec<Target> {
        let known = self.known();
        let (last, others): (Vec<_>, Vec<_>) = shuffled(known.nodes.usable())
            .into_iter()
            .partition(|node| known.home.is_some_and(|home| home.node == *node));
        let all = others.into_iter().map(Target::Node).chain(self.bootstrap());
        all.chain(last.into_iter().map(Target::Node)).collect()
    }

    /// The nodes that may push to this client, the home first. Where no node tells the others' addresses, also the
    /// bootstrap addresses: each node tells its own.
    pub(super) fn sources(&self) -> Vec<Target> {
        let known = self.known();
        let mut nodes = shuffled(known.nodes.usable());
        nodes.cold_sort_by_key(|node| known.home.is_none_or(|home| home.node != *node));
        let is_told = known.nodes.are_listed() || known.home.is_some_and(|home| home.lists_nodes);
        let has_more = !is_told && self.options.bootstrap.len() > 1;
        let bootstrap = self.bootstrap().filter(|_| has_more);
        let nodes = nodes.into_iter().map(Target::Node);
        nodes.chain(bootstrap).collect()
    }

    fn bootstrap(&self) -> impl Iterator<Item = Target> {
        let addresses = self.options.bootstrap.iter().cloned();
        addresses.map(Target::Bootstrap)
    }

    /// A new connection to the core that leads.
    pub(crate) async fn open(&self, leader: Leader) -> Result<Connection, Error> {
        let node = leader.node;
        let address = self.address(leader)?;
        let open = tokio::select! {
            open = self.dial(&address) => open?,
            () = self.until_lost(node) => return Err(is_down(node)),
        };
        if open.hello().node != node || !self.meet(&open) {
            let why = format!(
                "connect to node {node} at {address}: another node answers there. \
                 Check native.listen and native.advertise on node {node}"
            );
            return Err(Error::new(Kind::Connect, why));
        }
        Ok(open)
    }

    /// To any core of a node, so that clients spread over them.
    pub(super) async fn open_any(&self, node: NodeId) -> Result<Connection, Error> {
        let cores = self.known().nodes.addresses(node).len().max(1) as u64;
        let core = CoreId(u16::try_from(entropy() % cores).unwrap_or(0));
        self.open(Leader { node, core }).await
    }

    /// To whoever answers.
    pub(super) async fn dial(&self, address: &str) -> Result<Connection, Error> {
        Connection::open(address, &self.options, &self.runtime).await
    }

    async fn until_lost(&self, node: NodeId) {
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

    /// Learns where a node listens. False if it belongs to another cluster.
    pub(super) fn meet(&self, open: &Connection) -> bool {
        let hello = open.hello();
        let mut is_ours = false;
        self.change(|known| {
            is_ours = known.home.is_some_and(|home| home.cluster == hello.cluster);
            if is_ours {
                known.nodes.meet(hello, open.address());
                known.links.retain(|(_, link)| link.strong_count() > 0);
                known.links.push((hello.node, open.link()));
            }
        });
        is_ours
    }

    /// This node is the home from now on. If it is of another cluster, that one is the client's from now on: a bootstrap
    /// address led there, and no node of the last cluster has answered first.
    pub(super) fn move_home(&self, open: &Connection) {
        let hello = open.hello();
        let home = Home {
            node: hello.node,
            cluster: hello.cluster,
            lists_nodes: hello
                .version(Api::Metadata)
                .is_ok_and(|version| version > 1),
        };
        let mut known = self.known();
        let last = known.home.replace(home);
        let mut links = Vec::new();
        if last.is_some_and(|last| last.cluster != home.cluster) {
            known.nodes = Nodes::default();
            known.routes.change_cluster();
            links = std::mem::take(&mut known.links);
        }
        drop(known);
        let error = Error::new(Kind::Disconnected, "another cluster answers now");
        let links = links.iter().filter_map(|(_, link)| link.upgrade());
        links.for_each(|link| link.end(error.clone()));
        self.meet(open);
    }

    /// The answer to a question.
    pub(crate) fn hear_answer(&self, answer: &Answer) {
        self.change(|known| {
            known.nodes.list(&answer.nodes);
            let topics = answer.topics.iter();
            topics.for_each(|told| known.routes.hear_answer(told));
        });
    }

    /// A frame of a watch.
    pub(super) fn hear_push(&self, from: NodeId, answer: &Answer) {
        if !answer.nodes.is_empty() {
            self.change(|known| {
                known.nodes.list(&answer.nodes);
                known.nodes.report(from, &answer.nodes);
            });
        }
        let mut known = self.known();
        let now = Instant::now();
        let topics = answer.topics.iter();
        topics.for_each(|told| known.routes.hear_push(told, now));
    }

    /// A node's watch has ended.
    pub(super) fn lose_pushes(&self, from: NodeId) {
        self.change(|known| {
            known.nodes.forget_report(from);
            if !known.nodes.are_watched() {
                known.routes.lose_pushes();
            }
        });
    }

    /// `told` is a node's whole answer, without an error.
    pub(crate) fn follow(self: &Arc<Self>, told: &Told) -> Followed {
        let topic = self.known().routes.follow(told);
        self.changed.send_replace(());
        Followed {
            cluster: Arc::clone(self),
            name: told.topic.name.clone(),
            topic,
        }
    }

    /// The names of the topics that are followed, with a number that rises when they change.
    pub(super) fn followed(&self) -> (Vec<String>, u64) {
        let known = self.known();
        (known.routes.names(), known.routes.revision())
    }

    pub(super) fn followed_revision(&self) -> u64 {
        self.known().routes.revision()
    }

    /// See [`Routes::must_ask`].
    pub(crate) fn must_ask(&self, name: &str) -> bool {
        self.known().routes.must_ask(name, Instant::now())
    }
}

impl Followed {
    pub(crate) fn latest(&mut self) -> Topic {
        self.topic.borrow_and_update().clone()
    }

    /// Waits until the topic is not as [`Followed::latest`] last gave it.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut topic = self.topic.clone();
        // It fails only once this `Followed` is gone, and then nobody listens.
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

fn is_down(node: NodeId) -> Error {
    let context = format!("the other nodes say that node {node} is down");
    Error::new(Kind::Disconnected, context)
}

/// Starts at a random one, so that clients spread over the nodes.
fn shuffled(mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    let by = entropy() % nodes.len().max(1) as u64;
    nodes.rotate_left(usize::try_from(by).unwrap_or(0));
    nodes
}
