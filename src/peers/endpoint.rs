//! One core's endpoint of the transport between nodes.

use std::cell::OnceCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use corelog_base::{CoreId, GatheredBytes, NodeId};
use corelog_rt::{BoxFuture, Gate, Notify, Runtime, Shared};
use futures_lite::future::or;

use crate::age::AgeTracker;
use crate::credentials::explain_handshake;
use crate::hello::Hello;
use crate::identity::{LocalNode, PeerLocation};
use crate::link::OutgoingLink;
use crate::liveness::{ConnectionLiveness, TICK_INTERVAL};
use crate::member_registry::MemberRegistry;
use crate::mutual_tls::MutualTls;
use crate::options::TransportOptions;
use crate::outgoing::LinkTarget;
use crate::peer_table::{ConnectionDirection, ConnectionKey, PeerTable};
use crate::query::Introduction;
use crate::receiver::{DropReason, FrameReceiver, PeerReachability, SendOutcome, TrafficClass};
use crate::refusal::PeerRefusal;
use crate::relay::RelayMailboxes;
use crate::send_queue::SendQueue;
use crate::traffic::TrafficCounters;

/// One core's endpoint for exchanging frames with the cores of other nodes. Clones share it.
pub struct PeerEndpoint(pub(crate) Rc<EndpointInner>);

impl Clone for PeerEndpoint {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

/// The state of a [`PeerEndpoint`], which its tasks share.
pub(crate) struct EndpointInner {
    pub(crate) rt: Runtime,
    pub(crate) local: LocalNode,
    pub(crate) options: TransportOptions,
    /// The consumer of received frames. `None` before [`PeerEndpoint::attach`], and peers are
    /// refused until then.
    receiver: Shared<Option<Rc<dyn FrameReceiver>>>,
    /// The state of other nodes and connections. It is never borrowed while the receiver is called.
    pub(crate) table: Shared<PeerTable>,
    /// The mailboxes for sharing connections among local cores. Empty if this core always connects
    /// directly.
    pub(crate) relays: OnceCell<RelayMailboxes>,
    /// The node's TLS state. Empty if it has no certificate.
    pub(crate) tls: OnceCell<MutualTls>,
    listen_address: SocketAddr,
    /// Ends the task that accepts connections.
    stop_accepting: Notify,
    /// Ends the task that schedules heartbeats.
    stop_ticking: Notify,
    /// Ends the task that sends the frames of other cores.
    stop_relaying: Notify,
    /// Tracks the tasks that [`PeerEndpoint::close`] waits for.
    gate: Gate,
}

/// Drops the receiver together with the endpoint's tasks, even on a simulated kill. The receiver
/// may own the endpoint, which would be a reference cycle.
struct DetachOnDrop(Rc<EndpointInner>);

impl Drop for DetachOnDrop {
    fn drop(&mut self) {
        drop(self.0.receiver.with(Option::take));
    }
}

impl PeerEndpoint {
    /// Starts to listen, until [`PeerEndpoint::close`]. The core can send and respond to queries at
    /// once. It accepts frames only after [`PeerEndpoint::attach`].
    ///
    /// # Errors
    /// If the address cannot be listened on.
    pub fn open(
        rt: Runtime,
        local: LocalNode,
        listen: SocketAddr,
        options: TransportOptions,
    ) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let listener = rt.listen(listen).await?;
            let inner = Rc::new(EndpointInner {
                rt,
                local,
                options,
                receiver: Shared::new(None),
                table: Shared::new(PeerTable::new(options)),
                listen_address: listener.local_addr()?,
                stop_accepting: Notify::new(),
                stop_ticking: Notify::new(),
                stop_relaying: Notify::new(),
                relays: OnceCell::new(),
                tls: OnceCell::new(),
                gate: Gate::new(),
            });

            let accepting = Rc::clone(&inner);
            inner.spawn(async move {
                or(accepting.stop_accepting.notified(), accepting.accept_loop(&listener)).await;
            });

            let guard = DetachOnDrop(Rc::clone(&inner));
            inner.spawn(async move {
                let DetachOnDrop(ticking) = &guard;
                or(ticking.stop_ticking.notified(), ticking.tick_loop()).await;
            });

            Ok(Self(inner))
        })
    }

    /// Starts to accept frames, and delivers them to `receiver`. It first reports each node whose
    /// reachability is known. The receiver may own this endpoint: [`PeerEndpoint::close`] drops it.
    pub fn attach(&self, receiver: impl FrameReceiver) {
        let receiver: Rc<dyn FrameReceiver> = Rc::new(receiver);
        self.0.receiver.with(|slot| *slot = Some(receiver));
        let known = self.0.table.with(|table| table.reachabilities());
        for (node, reachability) in known {
            self.0.notify_reachability(node, Some(reachability));
        }
    }

    /// Returns the address on which this core listens.
    pub fn address(&self) -> SocketAddr {
        self.0.listen_address
    }

    /// Replaces a node's address, core count and incarnation. A known later incarnation is kept.
    /// Connections with any other incarnation are closed.
    pub fn set_location(&self, node: NodeId, location: PeerLocation) {
        self.set_location_with_alternatives(node, location, Vec::new());
    }

    /// Like [`PeerEndpoint::set_location`], for a node that may listen at one of the `alternatives`
    /// instead. All addresses are tried in turn.
    pub fn set_location_with_alternatives(
        &self,
        node: NodeId,
        location: PeerLocation,
        alternatives: Vec<SocketAddr>,
    ) {
        let (outdated, links) = self.0.table.with(|table| {
            table.entry(node).alternative_addresses = alternatives;
            let outdated = table.set_location(node, location);
            let links: Vec<OutgoingLink> = table.entry(node).links.values().cloned().collect();
            (outdated, links)
        });

        outdated.iter().for_each(|liveness| liveness.stop.notify());
        links.iter().for_each(OutgoingLink::clear_failure);
    }

    /// Makes this core use the registry that the node's cores share. Call it before any location is
    /// set.
    pub fn set_registry(&self, registry: &MemberRegistry) {
        let registry = registry.clone();
        self.0.table.with(|table| table.registry = registry);
    }

    /// Sets the node's TLS state. Call it right after [`PeerEndpoint::open`], before any await.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn set_tls(&self, tls: &MutualTls) {
        assert!(self.0.tls.set(tls.clone()).is_ok());
    }

    /// Shares connections with the node's other cores, which are given the same `relays`.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn set_relays(&self, relays: &RelayMailboxes) {
        assert!(self.0.relays.set(relays.clone()).is_ok());
        relays.open(self.0.local.core);
        let inner = Rc::clone(&self.0);
        let relays = relays.clone();
        self.0.spawn(async move {
            or(inner.stop_relaying.notified(), inner.relay_loop(&relays)).await;
        });
    }

    /// Returns whether this core has an open connection for sending to `node`.
    pub fn has_connection_to(&self, node: NodeId) -> bool {
        self.0.table.with(|table| table.has_connection_to(node))
    }

    /// Returns whether the last attempt to connect to some core of `node` has failed. The node may
    /// have moved.
    pub fn has_connect_failed(&self, node: NodeId) -> bool {
        self.0.table.with(|table| {
            let node = table.nodes.get(&node);
            node.is_some_and(|node| node.links.values().any(OutgoingLink::has_failed))
        })
    }

    /// Sets this node's response to identity queries. See [`MemberRegistry::set_introduction`].
    pub fn set_introduction(&self, introduction: Introduction) {
        self.0.table.with(|table| table.registry.set_introduction(introduction));
    }

    /// Sends `parts` as one frame to a core of another node. Never blocks. Dropped frames are
    /// counted, and the start and end of an outage are logged.
    pub fn send(
        &self,
        to: NodeId,
        core: CoreId,
        class: TrafficClass,
        parts: impl Into<GatheredBytes>,
    ) -> SendOutcome {
        let target = LinkTarget { node: to, core, class };
        self.0.count_if_dropped(to, self.0.route(target, parts.into()))
    }

    /// Sends an urgent frame on the connection that brings the bulk frames of that core, so that
    /// TCP's acknowledgements travel with both. Without such a connection, or while attempts to
    /// connect to that core fail, it is like [`PeerEndpoint::send`]. The frame may arrive at
    /// another core of the node.
    ///
    /// Version 0.6 discards these frames.
    pub fn send_response(
        &self,
        to: NodeId,
        core: CoreId,
        parts: impl Into<GatheredBytes>,
    ) -> SendOutcome {
        let target = LinkTarget { node: to, core, class: TrafficClass::Urgent };
        self.0.count_if_dropped(to, self.0.route_response(target, parts.into()))
    }

    /// Returns this core's traffic counters for each known node.
    pub fn traffic(&self) -> Vec<(NodeId, TrafficCounters)> {
        self.0.table.with(|table| {
            let counts = |node: &crate::peer_table::RemoteNode| {
                node.traffic.with(|traffic| traffic.counters)
            };
            table.nodes.iter().map(|(id, node)| (*id, counts(node))).collect()
        })
    }

    /// Closes all connections, and waits for their tasks. Queued frames are dropped, and the
    /// receiver gets no more calls.
    pub async fn close(&self) {
        let (links, handshakes, connections) = self.0.table.with(|table| {
            table.is_closed = true;
            let all_links = table.nodes.values().flat_map(|node| node.links.values());
            let links: Vec<OutgoingLink> = all_links.cloned().collect();
            let handshakes: Vec<Notify> =
                table.pending_handshakes.values().map(|(_, stop)| stop.clone()).collect();
            (links, handshakes, table.liveness_handles())
        });

        self.0.close_relay();
        self.0.stop_relaying.notify();
        links.iter().for_each(OutgoingLink::close);
        handshakes.iter().for_each(Notify::notify);
        connections.iter().for_each(|(_, liveness)| liveness.stop.notify());
        self.0.stop_accepting.notify();
        self.0.stop_ticking.notify();

        self.0.gate.close().await;
    }
}

impl EndpointInner {
    /// Spawns a task that [`PeerEndpoint::close`] waits for. After the close, the task is dropped
    /// instead.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        if let Some(pass) = self.gate.enter() {
            self.rt.spawn(async move {
                task.await;
                drop(pass);
            });
        }
    }

    /// Returns the receiver, or `None` before [`PeerEndpoint::attach`].
    pub(crate) fn receiver(&self) -> Option<Rc<dyn FrameReceiver>> {
        self.receiver.with(|receiver| receiver.clone())
    }

    /// Calls `visit` with the node's age counters. `None` until they are loaded.
    pub(crate) fn with_age<O>(&self, visit: impl FnOnce(&mut AgeTracker) -> O) -> Option<O> {
        self.table.with(|table| table.registry.with_age(visit))
    }

    /// Returns whether the data directory was found outdated after startup.
    pub(crate) fn needs_restart(&self) -> bool {
        self.with_age(|age| age.needs_restart()) == Some(true)
    }

    /// Returns the link to a core. At the first use, it creates the link and spawns its task.
    pub(crate) fn link(self: &Rc<Self>, to: LinkTarget) -> Result<OutgoingLink, DropReason> {
        let (link, is_new) = self.table.with(|table| table.get_or_create_link(to))?;
        if is_new {
            let task = Rc::clone(self).run_link(to, link.clone());
            self.spawn(task);
        }
        Ok(link)
    }

    /// Registers an authenticated connection, closes those that it supersedes, and reports the node
    /// as connected. Returns the connection's id.
    pub(crate) fn register_connection(
        &self,
        hello: &Hello,
        direction: ConnectionDirection,
        liveness: &ConnectionLiveness,
        queue: &Shared<SendQueue>,
    ) -> Result<u64, PeerRefusal> {
        let (stale, reachability) = self.table.with(|table| {
            let stale = table.remove_stale_connections(hello);
            let reachability =
                if stale.is_empty() { None } else { table.mark_lost_if_disconnected(hello.node) };
            (stale, reachability)
        });
        stale.iter().for_each(|liveness| liveness.stop.notify());
        self.notify_reachability(hello.node, reachability);

        let added = self.table.with(|table| {
            table.add_connection(hello, direction, liveness.clone(), queue.clone())
        })?;
        // Don't stop a replaced outgoing connection: its link has one `stop` for the old and the
        // new one.
        if let (Some(replaced), ConnectionDirection::In) = (added.replaced, direction) {
            replaced.stop.notify();
        }
        added.links.iter().for_each(OutgoingLink::clear_failure);

        self.notify_reachability(hello.node, added.reachability);
        Ok(added.id)
    }

    /// Removes a closed connection. If it was the node's last, reports the node as lost and
    /// redials.
    pub(crate) fn unregister_connection(self: &Rc<Self>, key: ConnectionKey, id: u64) {
        let reachability = self.table.with(|table| table.on_connection_closed(key, id));
        if reachability.is_some() {
            self.probe(key.0);
        }
        self.notify_reachability(key.0, reachability);
    }

    /// Requests a connection to core 0 of `node`, to find out whether the node is reachable.
    pub(crate) fn probe(self: &Rc<Self>, node: NodeId) {
        // A node without a known address can't be probed.
        if let Ok(link) = self.link(LinkTarget::core_zero(node)) {
            link.request_connection();
        }
    }

    /// Passes a change of reachability, if there is one, to the receiver.
    pub(crate) fn notify_reachability(&self, node: NodeId, reachability: Option<PeerReachability>) {
        if let Some(reachability) = reachability
            && !self.table.with(|table| table.is_closed)
            && let Some(receiver) = self.receiver()
        {
            tracing::debug!(%node, reach = ?reachability, "a peer's reachability has changed");
            receiver.on_reachability_changed(node, reachability);
        }
    }

    /// Notifies all senders that frames queued for `node` may not arrive. `frames` is the number
    /// that were certainly not sent.
    pub(crate) fn report_lost_frames(&self, node: NodeId, frames: u64) {
        self.record_dropped(node, frames, DropReason::Unreachable);
        self.report_relay_loss(node);
        if !self.table.with(|table| table.is_closed)
            && let Some(receiver) = self.receiver()
        {
            receiver.on_frames_lost(node);
        }
    }

    /// Passes the outcome of a send through, and counts its frame if that was dropped.
    fn count_if_dropped(&self, node: NodeId, outcome: SendOutcome) -> SendOutcome {
        if let SendOutcome::Dropped(reason) = outcome {
            self.record_dropped(node, 1, reason);
        }
        outcome
    }

    /// Counts frames that were not sent, and logs the start of an outage.
    pub(crate) fn record_dropped(&self, node: NodeId, frames: u64, reason: DropReason) {
        let traffic = self.table.with(|table| table.entry(node).traffic.clone());
        if traffic.with(|traffic| traffic.record_dropped(frames)) {
            tracing::info!(%node, why = ?reason, "messages for a node are dropped from now on");
        }
    }

    /// Logs a refused connection, once per address, node and reason.
    pub(crate) fn log_refusal(
        &self,
        address: Option<SocketAddr>,
        node: Option<NodeId>,
        refusal: PeerRefusal,
    ) {
        let Some(address) = address else {
            return;
        };
        if refusal == PeerRefusal::Starting {
            // This happens briefly at every restart.
            return tracing::debug!(%address, "no connection with a peer yet: {refusal}");
        }

        let is_new =
            self.table.with(|table| table.logged_refusals.insert(address.ip(), node, refusal));
        match node {
            _ if !is_new => {}
            Some(node) => tracing::warn!(%address, %node, "no connection with a peer: {refusal}"),
            None => tracing::warn!(%address, "no connection with a peer: {refusal}"),
        }
    }

    /// Logs a failed TLS handshake, once per address.
    pub(crate) fn log_tls_failure(
        &self,
        address: SocketAddr,
        node: Option<NodeId>,
        error: &io::Error,
    ) {
        let is_new = self.table.with(|table| {
            table.logged_refusals.insert(address.ip(), node, PeerRefusal::WrongCertificate)
        });
        if is_new {
            let reason = explain_handshake(error);
            tracing::warn!(%address, node = node.map(|node| node.0), "no TLS with a peer: {reason}");
        }
    }

    /// Schedules heartbeats, closes silent connections, and reports losses and the ends of outages.
    /// Never returns.
    async fn tick_loop(&self) {
        loop {
            self.rt.sleep(TICK_INTERVAL).await;
            self.deliver_relay_losses();

            let (connections, trackers) = self.table.with(|table| {
                let trackers = table.nodes.iter().map(|(id, node)| (*id, node.traffic.clone()));
                (table.liveness_handles(), trackers.collect::<Vec<_>>())
            });

            let needs_restart = self.needs_restart();
            for ((node, core, class, direction), liveness) in connections {
                if needs_restart {
                    liveness.stop.notify();
                } else if liveness.tick() {
                    tracing::info!(%node, %core, lane = ?class, way = ?direction, "closed a connection on which the peer sends no heartbeats");
                }
            }

            for (node, traffic) in trackers {
                if let Some(dropped) = traffic.with(|traffic| traffic.tick()) {
                    tracing::info!(%node, dropped, "messages for a node are sent again");
                }
            }
        }
    }
}
