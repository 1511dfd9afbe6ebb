//! One core's endpoint of the transport between nodes.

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

/// One core's endpoint for exchanging frames with the cores of other nodes. Clones share it.
pub struct Peers/*>PeerEndpoint*/(pub(crate) Rc<Inner>);

impl Clone for Peers {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

/// The state of a [`Peers`], which its tasks share.
pub(crate) struct Inner/*>EndpointInner*/ {
    pub(crate) rt: Runtime,
    pub(crate) me/*>local*/: Me,
    pub(crate) options: Options,
    /// The consumer of received frames. `None` before [`Peers::attach`], and peers are refused
    /// until then.
    receiver: Shared<Option<Rc<dyn Receiver>>>,
    /// The state of other nodes and connections. It is never borrowed while the receiver is called.
    pub(crate) nodes/*>table*/: Shared<Nodes>,
    /// The mailboxes for sharing connections among local cores. Empty if this core always connects
    /// directly.
    pub(crate) relays: OnceCell<Relays>,
    /// The node's TLS state. Empty if it has no certificate.
    pub(crate) tls: OnceCell<MutualTls>,
    listening/*>listen_address*/: SocketAddr,
    /// Ends the task that accepts connections.
    no_accepts/*>stop_accepting*/: Notify,
    /// Ends the task that schedules heartbeats.
    no_sweeps/*>stop_ticking*/: Notify,
    /// Ends the task that sends the frames of other cores.
    no_carrying/*>stop_relaying*/: Notify,
    /// Tracks the tasks that [`Peers::close`] waits for.
    gate: Gate,
}

/// Drops the receiver together with the endpoint's tasks, even on a simulated kill. The receiver
/// may own the endpoint, which would be a reference cycle.
struct Detaches/*>DetachOnDrop*/(Rc<Inner>);

impl Drop for Detaches {
    fn drop(&mut self) {
        drop(self.0.receiver.with(Option::take));
    }
}

impl Peers {
    /// Starts to listen, until [`Peers::close`]. The core can send and respond to queries at once.
    /// It accepts frames only after [`Peers::attach`].
    ///
    /// # Errors
    /// If the address cannot be listened on.
    pub fn open(
        rt: Runtime,
        local: Me,
        listen: SocketAddr,
        options: Options,
    ) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let listener = rt.listen(listen).await?;
            let inner = Rc::new(Inner {
                rt,
                me: local,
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
            let guard = Detaches(Rc::clone(&inner));
            inner.spawn(async move {
                let Detaches(ticking) = &guard;
                or(ticking.no_sweeps.notified(), ticking.sweep()).await;
            });
            Ok(Self(inner))
        })
    }

    /// Starts to accept frames, and delivers them to `receiver`. It first reports each node whose
    /// reachability is known. The receiver may own this endpoint: [`Peers::close`] drops it.
    pub fn attach(&self, receiver: impl Receiver) {
        let receiver: Rc<dyn Receiver> = Rc::new(receiver);
        self.0.receiver.with(|slot| *slot = Some(receiver));
        let known = self.0.nodes.with(|table| table.reaches());
        for (node, reachability) in known {
            self.0.changed(node, Some(reachability));
        }
    }

    /// Returns the address on which this core listens.
    pub fn address(&self) -> SocketAddr {
        self.0.listening
    }

    /// Replaces a node's address, core count and incarnation. A known later incarnation is kept.
    /// Connections with any other incarnation are closed.
    pub fn know/*>set_location*/(&self, node: NodeId, location: Place) {
        self.know_any_of(node, location, Vec::new());
    }

    /// Like [`Peers::know`], for a node that may listen at one of the `alternatives` instead. All
    /// addresses are tried in turn.
    pub fn know_any_of/*>set_location_with_alternatives*/(&self, node: NodeId, location: Place, alternatives: Vec<SocketAddr>) {
        let (outdated, links) = self.0.nodes.with(|table| {
            table.node(node).alternatives = alternatives;
            let outdated = table.know(node, location);
            let links: Vec<Link> = table.node(node).links.values().cloned().collect();
            (outdated, links)
        });
        outdated.iter().for_each(|liveness| liveness.stop.notify());
        links.iter().for_each(Link::revive);
    }

    /// Makes this core use the registry that the node's cores share. Call it before any location is
    /// set.
    pub fn share/*>set_registry*/(&self, registry: &Directories) {
        let registry = registry.clone();
        self.0.nodes.with(|table| table.directories = registry);
    }

    /// Sets the node's TLS state. Call it right after [`Peers::open`], before any await.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn secure/*>set_tls*/(&self, tls: &MutualTls) {
        assert!(self.0.tls.set(tls.clone()).is_ok());
    }

    /// Shares connections with the node's other cores, which are given the same `relays`.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn relay/*>set_relays*/(&self, relays: &Relays) {
        assert!(self.0.relays.set(relays.clone()).is_ok());
        relays.open(self.0.me.core);
        let inner = Rc::clone(&self.0);
        let relays = relays.clone();
        self.0.spawn(async move {
            or(inner.no_carrying.notified(), inner.carry(&relays)).await;
        });
    }

    /// Returns whether the last attempt to connect to some core of `node` has failed. The node may
    /// have moved.
    pub fn fails/*>has_connect_failed*/(&self, node: NodeId) -> bool {
        self.0.nodes.with(|table| {
            let node = table.nodes.get(&node);
            node.is_some_and(|node| node.links.values().any(Link::fails))
        })
    }

    /// Sets this node's response to identity queries. See [`Directories::introduce`].
    pub fn introduce/*>set_introduction*/(&self, introduction: Introduction) {
        self.0
            .nodes
            .with(|table| table.directories.introduce(introduction));
    }

    /// Sends `parts` as one frame to a core of another node. Never blocks. Dropped frames are
    /// counted, and the start and end of an outage are logged.
    pub fn send(&self, to: NodeId, core: CoreId, class: Lane, parts: impl Into<Gathered>) -> Sent {
        let target = Target {
            node: to,
            core,
            lane: class,
        };
        let sent = self.0.route(target, parts.into());
        if let Sent::Dropped(reason) = sent {
            self.0.dropped(to, 1, reason);
        }
        sent
    }

    /// Returns this core's traffic counters for each known node.
    pub fn counts/*>traffic*/(&self) -> Vec<(NodeId, Counts)> {
        self.0.nodes.with(|table| {
            let counts = |node: &crate::nodes::Node| node.ledger.with(|traffic| traffic.counts);
            let entries = table.nodes.iter();
            entries.map(|(id, node)| (*id, counts(node))).collect()
        })
    }

    /// Closes all connections, and waits for their tasks. Queued frames are dropped, and the
    /// receiver gets no more calls.
    pub async fn close(&self) {
        let (links, handshakes, connections) = self.0.nodes.with(|table| {
            table.closed = true;
            let all_links = table.nodes.values().flat_map(|node| node.links.values());
            let links: Vec<Link> = all_links.cloned().collect();
            let handshakes: Vec<Notify> = table
                .strangers
                .values()
                .map(|(_, stop)| stop.clone())
                .collect();
            (links, handshakes, table.pulses())
        });
        self.0.stop_carrying();
        self.0.no_carrying.notify();
        links.iter().for_each(Link::close);
        handshakes.iter().for_each(Notify::notify);
        connections.iter().for_each(|(_, liveness)| liveness.stop.notify());
        self.0.no_accepts.notify();
        self.0.no_sweeps.notify();
        self.0.gate.close().await;
    }
}

impl Inner {
    /// Spawns a task that [`Peers::close`] waits for. After the close, the task is dropped instead.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        if let Some(pass) = self.gate.enter() {
            self.rt.spawn(async move {
                task.await;
                drop(pass);
            });
        }
    }

    /// Returns the receiver, or `None` before [`Peers::attach`].
    pub(crate) fn receiver(&self) -> Option<Rc<dyn Receiver>> {
        self.receiver.with(|receiver| receiver.clone())
    }

    /// Calls `visit` with the node's age counters. `None` until they are loaded.
    pub(crate) fn age/*>with_age*/<O>(&self, visit: impl FnOnce(&mut Age) -> O) -> Option<O> {
        self.nodes.with(|table| table.directories.age(visit))
    }

    /// Returns whether the data directory was found outdated after startup.
    pub(crate) fn is_overtaken/*>needs_restart*/(&self) -> bool {
        self.age(|age| age.is_overtaken()) == Some(true)
    }

    /// Returns the link to a core. At the first use, it creates the link and spawns its task.
    pub(crate) fn link(self: &Rc<Self>, to: Target) -> Result<Link, Dropped> {
        let (link, is_new) = self.nodes.with(|table| table.link(to))?;
        if is_new {
            let task = Rc::clone(self).drive(to, link.clone());
            self.spawn(task);
        }
        Ok(link)
    }

    /// Registers an authenticated connection, closes those that it supersedes, and reports the node
    /// as connected. Returns the connection's id.
    pub(crate) fn rise/*>register_connection*/(&self, hello: &Hello, direction: Way, liveness: &Pulse) -> Result<u64, Refusal> {
        let (stale, reachability) = self.nodes.with(|table| {
            let stale = table.outlived(hello);
            let reachability = if stale.is_empty() {
                None
            } else {
                table.missed(hello.node)
            };
            (stale, reachability)
        });
        stale.iter().for_each(|liveness| liveness.stop.notify());
        self.changed(hello.node, reachability);
        let added = self
            .nodes
            .with(|table| table.up(hello, direction, liveness.clone()))?;
        // Don't stop a replaced outgoing connection: its link has one `stop` for the old and the
        // new one.
        if let (Some(replaced), Way::In) = (added.replaced, direction) {
            replaced.stop.notify();
        }
        added.links.iter().for_each(Link::revive);
        self.changed(hello.node, added.reach);
        Ok(added.id)
    }

    /// Removes a closed connection. If it was the node's last, reports the node as lost and
    /// redials.
    pub(crate) fn fall/*>unregister_connection*/(self: &Rc<Self>, key: Key, id: u64) {
        let reachability = self.nodes.with(|table| table.down(key, id));
        if reachability.is_some() {
            self.look_for(key.0);
        }
        self.changed(key.0, reachability);
    }

    /// Requests a connection to core 0 of `node`, to find out whether the node is reachable.
    pub(crate) fn look_for/*>probe*/(self: &Rc<Self>, node: NodeId) {
        // A node without a known address can't be probed.
        if let Ok(link) = self.link(Target::first(node)) {
            link.want();
        }
    }

    /// Passes a change of reachability, if there is one, to the receiver.
    pub(crate) fn changed/*>notify_reachability*/(&self, node: NodeId, reachability: Option<Reach>) {
        if let Some(reachability) = reachability
            && !self.nodes.with(|table| table.closed)
            && let Some(receiver) = self.receiver()
        {
            tracing::debug!(%node, reach = ?reachability, "a peer's reachability has changed");
            receiver.changed(node, reachability);
        }
    }

    /// Notifies all senders that frames queued for `node` may not arrive. `frames` is the number
    /// that were certainly not sent.
    pub(crate) fn lost/*>report_lost_frames*/(&self, node: NodeId, frames: u64) {
        self.dropped(node, frames, Dropped::Unreachable);
        self.doubt_carried(node);
        if !self.nodes.with(|table| table.closed)
            && let Some(receiver) = self.receiver()
        {
            receiver.lost(node);
        }
    }

    /// Counts frames that were not sent, and logs the start of an outage.
    pub(crate) fn dropped/*>record_dropped*/(&self, node: NodeId, frames: u64, reason: Dropped) {
        let traffic = self.nodes.with(|table| table.node(node).ledger.clone());
        if traffic.with(|traffic| traffic.dropped(frames)) {
            tracing::info!(%node, why = ?reason, "messages for a node are dropped from now on");
        }
    }

    /// Logs a refused connection, once per address, node and reason.
    pub(crate) fn tell_refusal/*>log_refusal*/(
        &self,
        address: Option<SocketAddr>,
        node: Option<NodeId>,
        refusal: Refusal,
    ) {
        let Some(address) = address else {
            return;
        };
        if refusal == Refusal::Starting {
            // This happens briefly at every restart.
            return tracing::debug!(%address, "no connection with a peer yet: {refusal}");
        }
        let is_new = self
            .nodes
            .with(|table| table.told.tell(address.ip(), node, refusal));
        match node {
            _ if !is_new => {}
            Some(node) => tracing::warn!(%address, %node, "no connection with a peer: {refusal}"),
            None => tracing::warn!(%address, "no connection with a peer: {refusal}"),
        }
    }

    /// Logs a failed TLS handshake, once per address.
    pub(crate) fn tell_failed_handshake/*>log_tls_failure*/(
        &self,
        address: SocketAddr,
        node: Option<NodeId>,
        error: &io::Error,
    ) {
        let is_new = self
            .nodes
            .with(|table| table.told.tell(address.ip(), node, Refusal::Certificate));
        if is_new {
            let reason = explain_handshake(error);
            tracing::warn!(%address, node = node.map(|node| node.0), "no TLS with a peer: {reason}");
        }
    }

    /// Schedules heartbeats, closes silent connections, and reports losses and the ends of outages.
    /// Never returns.
    async fn sweep/*>tick_loop*/(&self) {
        loop {
            self.rt.sleep(SWEEP).await;
            self.report_doubts();
            let (connections, trackers) = self.nodes.with(|table| {
                let entries = table.nodes.iter();
                let trackers = entries.map(|(id, node)| (*id, node.ledger.clone()));
                (table.pulses(), trackers.collect::<Vec<_>>())
            });
            let needs_restart = self.is_overtaken();
            for ((node, core, class, direction), liveness) in connections {
                if needs_restart {
                    liveness.stop.notify();
                } else if liveness.sweep() {
                    tracing::info!(%node, %core, lane = ?class, way = ?direction, "closed a connection on which the peer sends no heartbeats");
                }
            }
            for (node, traffic) in trackers {
                if let Some(dropped) = traffic.with(|traffic| traffic.sweep()) {
                    tracing::info!(%node, dropped, "messages for a node are sent again");
                }
            }
        }
    }
}
