//! One core's end of the way to other nodes.

use std::cell::OnceCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_base::{CoreId, Gathered, NodeId};
use corelog_rt::{BoxFuture, Gate, Notify, Runtime, Shared};
use futures_lite::future::or;

use crate::age::Age;
use crate::credentials::explain_handshake;
use crate::directories::Directories;
use crate::hello::Hello;
use crate::ledger::Counts;
use crate::link::Link;
use crate::mutual_tls::MutualTls;
use crate::nodes::{Key, Nodes, Way};
use crate::options::Options;
use crate::outgoing::Target;
use crate::place::{Me, Place};
use crate::pulse::{Pulse, SWEEP};
use crate::question::Introduction;
use crate::receiver::{Dropped, Lane, Reach, Receiver, Sent};
use crate::refusal::Refusal;
use crate::relay::Relays;

/// Clones are the same end.
pub struct Peers(pub(crate) Rc<Inner>);

impl Clone for Peers {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

pub(crate) struct Inner {
    pub(crate) rt: Runtime,
    pub(crate) me: Me,
    pub(crate) options: Options,
    /// None before [`Peers::attach`]; then nobody is let in.
    receiver: Shared<Option<Rc<dyn Receiver>>>,
    /// No borrow of it is held while the receiver is called.
    pub(crate) nodes: Shared<Nodes>,
    /// Empty if this core connects to all cores by itself.
    pub(crate) relays: OnceCell<Relays>,
    /// Empty if this node has no certificate.
    pub(crate) tls: OnceCell<MutualTls>,
    listening: SocketAddr,
    /// End what runs as long as this end is open.
    no_accepts: Notify,
    no_sweeps: Notify,
    no_carrying: Notify,
    gate: Gate,
}

/// The receiver may own this end. So it goes with the end's tasks, also if a simulated kill drops them.
struct Detaches(Rc<Inner>);

impl Drop for Detaches {
    fn drop(&mut self) {
        drop(self.0.receiver.with(Option::take));
    }
}

impl Peers {
    /// Listens until [`Peers::close`]. This core can send and answer questions at once; other nodes are
    /// let in from [`Peers::attach`] on.
    ///
    /// # Errors
    /// If the address cannot be listened on.
    pub fn open(
        rt: Runtime,
        me: Me,
        listen: SocketAddr,
        options: Options,
    ) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let listener = rt.listen(listen).await?;
            let inner = Rc::new(Inner {
                rt,
                me,
                options,
                receiver: Shared::new(None),
                nodes: Shared::new(Nodes::new(options)),
                listening: listener.local_addr()?,
                no_accepts: Notify::new(),
                no_sweeps: Notify::new(),
                no_carrying: Notify::new(),
                relays: OnceCell::new(),
                tls: OnceCell::new(),
                gate: Gate::new(),
            });
            let accepting = Rc::clone(&inner);
            inner.spawn(async move {
                or(accepting.no_accepts.notified(), accepting.accept(&listener)).await;
            });
            let detaches = Detaches(Rc::clone(&inner));
            inner.spawn(async move {
                let Detaches(sweeping) = &detaches;
                or(sweeping.no_sweeps.notified(), sweeping.sweep()).await;
            });
            Ok(Self(inner))
        })
    }

    /// Lets other nodes in. The receiver is told what they send, and first which nodes can be reached
    /// already. It may own this end: [`Peers::close`] lets it go.
    pub fn attach(&self, receiver: impl Receiver) {
        let receiver: Rc<dyn Receiver> = Rc::new(receiver);
        self.0.receiver.with(|slot| *slot = Some(receiver));
        let known = self.0.nodes.with(|nodes| nodes.reaches());
        for (node, reach) in known {
            self.0.changed(node, Some(reach));
        }
    }

    /// Where this core listens.
    pub fn address(&self) -> SocketAddr {
        self.0.listening
    }

    /// Where a node is; replaces what was known, but for the incarnation if that one took the place of this one.
    /// Connections of another incarnation end.
    pub fn know(&self, node: NodeId, place: Place) {
        self.know_any_of(node, place, Vec::new());
    }

    /// As [`Peers::know`], for a node that may listen at one of the `alternatives` instead. All are tried in turn.
    pub fn know_any_of(&self, node: NodeId, place: Place, alternatives: Vec<SocketAddr>) {
        let (outdated, links) = self.0.nodes.with(|nodes| {
            nodes.node(node).alternatives = alternatives;
            let outdated = nodes.know(node, place);
            let links: Vec<Link> = nodes.node(node).links.values().cloned().collect();
            (outdated, links)
        });
        outdated.iter().for_each(|pulse| pulse.stop.notify());
        links.iter().for_each(Link::revive);
    }

    /// Takes part in what the node's other cores know. Called before this core knows anybody.
    pub fn share(&self, directories: &Directories) {
        let directories = directories.clone();
        self.0.nodes.with(|nodes| nodes.directories = directories);
    }

    /// Gives this core the node's certificate. Called right after [`Peers::open`], before anything is awaited.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn secure(&self, tls: &MutualTls) {
        assert!(self.0.tls.set(tls.clone()).is_ok());
    }

    /// Shares connections with the node's other cores, which are given the same `relays`.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn relay(&self, relays: &Relays) {
        assert!(self.0.relays.set(relays.clone()).is_ok());
        relays.open(self.0.me.core);
        let inner = Rc::clone(&self.0);
        let relays = relays.clone();
        self.0.spawn(async move {
            or(inner.no_carrying.notified(), inner.carry(&relays)).await;
        });
    }

    /// Whether the last attempt to connect with some core of a node has failed: the node may be elsewhere.
    pub fn fails(&self, node: NodeId) -> bool {
        self.0.nodes.with(|nodes| {
            let node = nodes.nodes.get(&node);
            node.is_some_and(|node| node.links.values().any(Link::fails))
        })
    }

    /// See [`Directories::introduce`].
    pub fn introduce(&self, about: Introduction) {
        self.0
            .nodes
            .with(|nodes| nodes.directories.introduce(about));
    }

    /// Sends the parts as one frame to a core of another node. Never blocks. What is dropped is
    /// counted, and the log says when that begins and when it ends.
    pub fn send(&self, to: NodeId, core: CoreId, lane: Lane, parts: impl Into<Gathered>) -> Sent {
        let target = Target {
            node: to,
            core,
            lane,
        };
        let sent = self.0.route(target, parts.into());
        if let Sent::Dropped(why) = sent {
            self.0.dropped(to, 1, why);
        }
        sent
    }

    /// What has travelled to and from each node that this core has heard of.
    pub fn counts(&self) -> Vec<(NodeId, Counts)> {
        self.0.nodes.with(|nodes| {
            let counts = |node: &crate::nodes::Node| node.ledger.with(|ledger| ledger.counts);
            let nodes = nodes.nodes.iter();
            nodes.map(|(id, node)| (*id, counts(node))).collect()
        })
    }

    /// Ends all connections and waits until they have ended. What waits to be sent is dropped, and
    /// the receiver is told nothing more.
    pub async fn close(&self) {
        let (links, strangers, pulses) = self.0.nodes.with(|nodes| {
            nodes.closed = true;
            let all = nodes.nodes.values().flat_map(|node| node.links.values());
            let links: Vec<Link> = all.cloned().collect();
            let strangers: Vec<Notify> = nodes
                .strangers
                .values()
                .map(|(_, stop)| stop.clone())
                .collect();
            (links, strangers, nodes.pulses())
        });
        self.0.stop_carrying();
        self.0.no_carrying.notify();
        links.iter().for_each(Link::close);
        strangers.iter().for_each(Notify::notify);
        pulses.iter().for_each(|(_, pulse)| pulse.stop.notify());
        self.0.no_accepts.notify();
        self.0.no_sweeps.notify();
        self.0.gate.close().await;
    }
}

impl Inner {
    /// Runs a task that [`Peers::close`] waits for; dropped if that was called.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        if let Some(pass) = self.gate.enter() {
            self.rt.spawn(async move {
                task.await;
                drop(pass);
            });
        }
    }

    /// Who is told what happens; none before this core lets others in.
    pub(crate) fn receiver(&self) -> Option<Rc<dyn Receiver>> {
        self.receiver.with(|receiver| receiver.clone())
    }

    /// See [`Directories::age`].
    pub(crate) fn age<O>(&self, visit: impl FnOnce(&mut Age) -> O) -> Option<O> {
        self.nodes.with(|nodes| nodes.directories.age(visit))
    }

    /// See [`Age::is_overtaken`].
    pub(crate) fn is_overtaken(&self) -> bool {
        self.age(|age| age.is_overtaken()) == Some(true)
    }

    /// The way to a core, made when it is first needed.
    pub(crate) fn link(self: &Rc<Self>, to: Target) -> Result<Link, Dropped> {
        let (link, is_new) = self.nodes.with(|nodes| nodes.link(to))?;
        if is_new {
            let driving = Rc::clone(self).drive(to, link.clone());
            self.spawn(driving);
        }
        Ok(link)
    }

    /// A connection with a core that has proven itself is up. Returns its number.
    pub(crate) fn rise(&self, hello: &Hello, way: Way, pulse: &Pulse) -> Result<u64, Refusal> {
        let (outlived, reach) = self.nodes.with(|nodes| {
            let outlived = nodes.outlived(hello);
            let reach = if outlived.is_empty() {
                None
            } else {
                nodes.missed(hello.node)
            };
            (outlived, reach)
        });
        outlived.iter().for_each(|pulse| pulse.stop.notify());
        self.changed(hello.node, reach);
        let risen = self
            .nodes
            .with(|nodes| nodes.up(hello, way, pulse.clone()))?;
        // A link replaces its own connection, and has one `stop` for both.
        if let (Some(replaced), Way::In) = (risen.replaced, way) {
            replaced.stop.notify();
        }
        risen.links.iter().for_each(Link::revive);
        self.changed(hello.node, risen.reach);
        Ok(risen.id)
    }

    /// A connection has ended.
    pub(crate) fn fall(self: &Rc<Self>, key: Key, id: u64) {
        let reach = self.nodes.with(|nodes| nodes.down(key, id));
        if reach.is_some() {
            self.look_for(key.0);
        }
        self.changed(key.0, reach);
    }

    /// Nothing connects this core with a node. It tries the first core there, which every node has.
    pub(crate) fn look_for(self: &Rc<Self>, node: NodeId) {
        // A node that nobody has told the place of is not looked for.
        if let Ok(link) = self.link(Target::first(node)) {
            link.want();
        }
    }

    pub(crate) fn changed(&self, node: NodeId, reach: Option<Reach>) {
        if let Some(reach) = reach
            && !self.nodes.with(|nodes| nodes.closed)
            && let Some(receiver) = self.receiver()
        {
            tracing::debug!(%node, ?reach, "a peer");
            receiver.changed(node, reach);
        }
    }

    /// Frames for a node were queued, and may not arrive. So many have surely not left.
    pub(crate) fn lost(&self, node: NodeId, frames: u64) {
        self.dropped(node, frames, Dropped::Unreachable);
        self.doubt_carried(node);
        if !self.nodes.with(|nodes| nodes.closed)
            && let Some(receiver) = self.receiver()
        {
            receiver.lost(node);
        }
    }

    /// Counts what was not sent.
    pub(crate) fn dropped(&self, node: NodeId, frames: u64, why: Dropped) {
        let ledger = self.nodes.with(|nodes| nodes.node(node).ledger.clone());
        if ledger.with(|ledger| ledger.dropped(frames)) {
            tracing::info!(%node, ?why, "messages for a node are dropped from now on");
        }
    }

    /// Says why two nodes do not talk, once for each cause.
    pub(crate) fn tell_refusal(
        &self,
        address: Option<SocketAddr>,
        node: Option<NodeId>,
        why: Refusal,
    ) {
        let Some(address) = address else {
            return;
        };
        if why == Refusal::Starting {
            // Every restart has such a moment.
            return tracing::debug!(%address, "no connection with a peer yet: {why}");
        }
        let is_news = self
            .nodes
            .with(|nodes| nodes.told.tell(address.ip(), node, why));
        match node {
            _ if !is_news => {}
            Some(node) => tracing::warn!(%address, %node, "no connection with a peer: {why}"),
            None => tracing::warn!(%address, "no connection with a peer: {why}"),
        }
    }

    /// Says why a handshake has failed, once for each address.
    pub(crate) fn tell_failed_handshake(
        &self,
        address: SocketAddr,
        node: Option<NodeId>,
        error: &io::Error,
    ) {
        let is_news = self
            .nodes
            .with(|nodes| nodes.told.tell(address.ip(), node, Refusal::Certificate));
        if is_news {
            let why = explain_handshake(error);
            tracing::warn!(%address, node = node.map(|node| node.0), "no TLS with a peer: {why}");
        }
    }

    /// Makes beats due and looks for silence. Never returns.
    async fn sweep(&self) {
        loop {
            self.rt.sleep(SWEEP).await;
            self.report_doubts();
            let (pulses, ledgers) = self.nodes.with(|nodes| {
                let nodes_ = nodes.nodes.iter();
                let ledgers = nodes_.map(|(id, node)| (*id, node.ledger.clone()));
                (nodes.pulses(), ledgers.collect::<Vec<_>>())
            });
            let is_overtaken = self.is_overtaken();
            for ((node, core, lane, way), pulse) in pulses {
                if is_overtaken {
                    pulse.stop.notify();
                } else if pulse.sweep() {
                    tracing::info!(%node, %core, ?lane, ?way, "a peer is silent: closed");
                }
            }
            for (node, ledger) in ledgers {
                if let Some(dropped) = ledger.with(|ledger| ledger.sweep()) {
                    tracing::info!(%node, dropped, "messages for a node are sent again");
                }
            }
        }
    }
}
