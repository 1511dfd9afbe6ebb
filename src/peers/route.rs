//! Routes an outgoing frame to this core's own link, to a carrier core (see [`crate::relay`]), or
//! to a connection that the peer has opened.

use std::rc::Rc;

use corelog_base::{GatheredBytes, NodeId};

use crate::endpoint::EndpointInner;
use crate::link::OutgoingLink;
use crate::outgoing::LinkTarget;
use crate::receiver::{DropReason, SendOutcome, TrafficClass};
use crate::relay::{OutgoingFrame, RelayMailboxes, RelayOutcome};

impl EndpointInner {
    /// Checks a frame's size, and queues it on this core's link or at its carrier core.
    pub(crate) fn route(self: &Rc<Self>, to: LinkTarget, parts: GatheredBytes) -> SendOutcome {
        let Some(bytes) = self.checked_length(to.class, &parts) else {
            return SendOutcome::Dropped(DropReason::TooLong);
        };

        let from = self.local.core;
        let frame = OutgoingFrame { from, to, parts, bytes };
        let relay = self.relays.get();
        let relay = relay.and_then(|relays| Some((relays, relays.carrier(from, to.core)?)));
        let Some((relays, carrier)) = relay else {
            return self.enqueue(frame);
        };

        if let Err(reason) = self.ensure_connected(to.node) {
            return SendOutcome::Dropped(reason);
        }
        match relays.push(carrier, frame, self.options.queue_bytes_max) {
            RelayOutcome::Queued => SendOutcome::Queued,
            RelayOutcome::Full => SendOutcome::Dropped(DropReason::Full),
            RelayOutcome::Closed(frame) => self.enqueue(frame),
        }
    }

    /// Queues a frame on the connection that brings the target's bulk frames. Without one, or if
    /// this node can't connect to the target, routes it like any other frame.
    ///
    /// A leader that no node can connect to must lose its quorum, because it gets no requests.
    pub(crate) fn route_response(
        self: &Rc<Self>,
        to: LinkTarget,
        parts: GatheredBytes,
    ) -> SendOutcome {
        let path = self.table.with(|table| {
            if table.is_closed {
                None
            } else {
                table.response_path(to.node, to.core, self.local.core)
            }
        });
        let path = path.filter(|_| self.keep_own_connection(to));
        let (Some((queue, wake)), Some(bytes)) = (path, self.checked_length(to.class, &parts))
        else {
            return self.route(to, parts);
        };

        if !queue.with(|queue| queue.push(parts, bytes)) {
            return SendOutcome::Dropped(DropReason::Full);
        }
        wake.notify();
        SendOutcome::Queued
    }

    /// Keeps a connection to the target open, which a candidate needs at once for its vote
    /// requests. A core whose frames are relayed connects to core 0. Returns `false` if the last
    /// attempt has failed.
    fn keep_own_connection(self: &Rc<Self>, to: LinkTarget) -> bool {
        let carrier = self.relays.get().and_then(|relays| relays.carrier(self.local.core, to.core));
        let target = if carrier.is_some() { LinkTarget::core_zero(to.node) } else { to };

        self.link(target).is_ok_and(|link| {
            if link.is_idle() {
                link.request_connection();
            }
            !link.has_failed()
        })
    }

    /// Returns the length of a frame, or `None` if it is too long for its class.
    fn checked_length(&self, class: TrafficClass, parts: &GatheredBytes) -> Option<u32> {
        let bytes_max = self.options.frame_bytes_max(class);
        u32::try_from(parts.total_bytes()).ok().filter(|length| *length <= bytes_max)
    }

    /// Dials core 0 of `node` unless a connection is open, and fails if the last attempt has
    /// failed. A core whose frames are all relayed must still learn whether the node is reachable.
    fn ensure_connected(self: &Rc<Self>, node: NodeId) -> Result<(), DropReason> {
        if self.table.with(|table| !table.is_closed && table.is_connected(node)) {
            return Ok(());
        }

        let link = self.link(LinkTarget::core_zero(node))?;
        link.request_connection();
        if link.has_failed() { Err(DropReason::Unreachable) } else { Ok(()) }
    }

    /// Queues a frame on this core's own link to the target.
    fn enqueue(self: &Rc<Self>, frame: OutgoingFrame) -> SendOutcome {
        let link = match self.link(frame.to) {
            Ok(link) => link,
            Err(reason) => return SendOutcome::Dropped(reason),
        };
        if frame.from != self.local.core {
            // The sender may have seen the node return while this core has not, and it already got
            // `Queued` for the frame.
            link.clear_failure_if_idle();
        }
        link.send(frame.from, frame.parts, frame.bytes)
    }

    /// Sends the frames of other cores. Never returns.
    pub(crate) async fn relay_loop(self: &Rc<Self>, relays: &RelayMailboxes) {
        loop {
            for frame in relays.receive(self.local.core).await {
                let from = frame.from;
                let node = frame.to.node;
                if let SendOutcome::Dropped(reason) = self.enqueue(frame) {
                    self.record_dropped(node, 1, reason);
                    relays.record_loss(from, node);
                }
            }

            // Other cores may fill the mailbox as fast as this one empties it.
            self.rt.yield_now().await;
        }
    }

    /// Notifies the other cores that have sent to `node` through this core that frames may be lost.
    pub(crate) fn report_relay_loss(&self, node: NodeId) {
        let Some(relays) = self.relays.get() else {
            return;
        };

        let links: Vec<OutgoingLink> =
            self.table.with(|table| table.entry(node).links.values().cloned().collect());
        let senders = links.iter().flat_map(OutgoingLink::senders);
        for sender in senders.filter(|sender| *sender != self.local.core) {
            relays.record_loss(sender, node);
        }
    }

    /// Notifies the receiver of the nodes for which carriers may have lost this core's frames.
    pub(crate) fn deliver_relay_losses(&self) {
        if let (Some(relays), Some(receiver)) = (self.relays.get(), self.receiver()) {
            let affected = relays.take_losses(self.local.core);
            affected.into_iter().for_each(|node| receiver.on_frames_lost(node));
        }
    }

    /// Stops relaying, and reports pending frames as lost. The other cores connect directly from
    /// now on.
    pub(crate) fn close_relay(&self) {
        if let Some(relays) = self.relays.get() {
            for frame in relays.close(self.local.core) {
                relays.record_loss(frame.from, frame.to.node);
            }

            let nodes: Vec<NodeId> = self.table.with(|table| table.nodes.keys().copied().collect());
            nodes.into_iter().for_each(|node| self.report_relay_loss(node));
        }
    }
}
