//! Routes an outgoing frame to this core's own link, or to a carrier core (see [`crate::relay`]).

use std::rc::Rc;

use corelog_base::{Gathered, NodeId};

use crate::link::Link;
use crate::outgoing::Target;
use crate::peers::Inner;
use crate::receiver::{Dropped, Sent};
use crate::relay::{Parcel, Passed, Relays};

impl Inner {
    /// Checks a frame's size, and queues it on this core's link or at its carrier core.
    pub(crate) fn route(self: &Rc<Self>, to: Target, parts: Gathered) -> Sent {
        let bytes_max = self.nodes.with(|table| table.frame_bytes_max(to));
        let Some(bytes) = u32::try_from(parts.bytes())
            .ok()
            .filter(|length| *length <= bytes_max)
        else {
            return Sent::Dropped(Dropped::TooLong);
        };
        let from = self.me.core;
        let frame = Parcel {
            from,
            to,
            parts,
            bytes,
        };
        let relay = self.relays.get();
        let relay = relay.and_then(|relays| Some((relays, relays.carrier(from, to.core)?)));
        let Some((relays, carrier)) = relay else {
            return self.enqueue(frame);
        };
        if let Err(reason) = self.keep_in_touch(to.node) {
            return Sent::Dropped(reason);
        }
        match relays.pass(carrier, frame, self.options.queue_bytes_max) {
            Passed::Queued => Sent::Queued,
            Passed::Full => Sent::Dropped(Dropped::Full),
            Passed::Closed(frame) => self.enqueue(frame),
        }
    }

    /// Dials core 0 of `node` unless a connection is open, and fails if the last attempt has
    /// failed. A core whose frames are all relayed must still learn whether the node is reachable.
    fn keep_in_touch/*>ensure_connected*/(self: &Rc<Self>, node: NodeId) -> Result<(), Dropped> {
        if self.nodes.with(|table| !table.closed && table.is_up(node)) {
            return Ok(());
        }
        let link = self.link(Target::first(node))?;
        link.want();
        if link.fails() {
            Err(Dropped::Unreachable)
        } else {
            Ok(())
        }
    }

    /// Queues a frame on this core's own link to the target.
    fn enqueue(self: &Rc<Self>, frame: Parcel) -> Sent {
        let link = match self.link(frame.to) {
            Ok(link) => link,
            Err(reason) => return Sent::Dropped(reason),
        };
        if frame.from != self.me.core {
            // The sender may have seen the node return while this core has not, and it already got
            // `Queued` for the frame.
            link.revive_if_idle();
        }
        link.send(frame.from, frame.parts, frame.bytes)
    }

    /// Sends the frames of other cores. Never returns.
    pub(crate) async fn carry/*>relay_loop*/(self: &Rc<Self>, relays: &Relays) {
        loop {
            for frame in relays.take(self.me.core).await {
                let from = frame.from;
                let node = frame.to.node;
                if let Sent::Dropped(reason) = self.enqueue(frame) {
                    self.dropped(node, 1, reason);
                    relays.doubt(from, node);
                }
            }
            // Other cores may fill the mailbox as fast as this one empties it.
            self.rt.yield_now().await;
        }
    }

    /// Notifies the other cores that have sent to `node` through this core that frames may be lost.
    pub(crate) fn doubt_carried/*>report_relay_loss*/(&self, node: NodeId) {
        let Some(relays) = self.relays.get() else {
            return;
        };
        let links: Vec<Link> = self
            .nodes
            .with(|table| table.node(node).links.values().cloned().collect());
        let senders = links.iter().flat_map(Link::senders);
        for sender in senders.filter(|sender| *sender != self.me.core) {
            relays.doubt(sender, node);
        }
    }

    /// Notifies the receiver of the nodes for which carriers may have lost this core's frames.
    pub(crate) fn report_doubts/*>deliver_relay_losses*/(&self) {
        if let (Some(relays), Some(receiver)) = (self.relays.get(), self.receiver()) {
            let affected = relays.take_doubted(self.me.core);
            affected.into_iter().for_each(|node| receiver.lost(node));
        }
    }

    /// Stops relaying, and reports pending frames as lost. The other cores connect directly from
    /// now on.
    pub(crate) fn stop_carrying/*>close_relay*/(&self) {
        if let Some(relays) = self.relays.get() {
            for frame in relays.close(self.me.core) {
                relays.doubt(frame.from, frame.to.node);
            }
            let nodes: Vec<NodeId> = self.nodes.with(|table| table.nodes.keys().copied().collect());
            nodes.into_iter().for_each(|node| self.doubt_carried(node));
        }
    }
}
