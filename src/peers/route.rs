//! The way of a frame that is sent: onto this core's own link, or to a carrier (see [`crate::relay`]).

use std::rc::Rc;

use corelog_base::{Gathered, NodeId};

use crate::link::Link;
use crate::outgoing::Target;
use crate::peers::Inner;
use crate::receiver::{Dropped, Sent};
use crate::relay::{Parcel, Passed, Relays};

impl Inner {
    pub(crate) fn route(self: &Rc<Self>, to: Target, parts: Gathered) -> Sent {
        let bytes_max = self.nodes.with(|nodes| nodes.frame_bytes_max(to));
        let Some(bytes) = u32::try_from(parts.bytes())
            .ok()
            .filter(|n| *n <= bytes_max)
        else {
            return Sent::Dropped(Dropped::TooLong);
        };
        let from = self.me.core;
        let parcel = Parcel {
            from,
            to,
            parts,
            bytes,
        };
        let relay = self.relays.get();
        let relay = relay.and_then(|relays| Some((relays, relays.carrier(from, to.core)?)));
        let Some((relays, carrier)) = relay else {
            return self.enqueue(parcel);
        };
        if let Err(why) = self.keep_in_touch(to.node) {
            return Sent::Dropped(why);
        }
        match relays.pass(carrier, parcel, self.options.queue_bytes_max) {
            Passed::Queued => Sent::Queued,
            Passed::Full => Sent::Dropped(Dropped::Full),
            Passed::Closed(parcel) => self.enqueue(parcel),
        }
    }

    /// A core whose frames all go by carriers must still learn when the node comes and goes.
    fn keep_in_touch(self: &Rc<Self>, node: NodeId) -> Result<(), Dropped> {
        if self.nodes.with(|nodes| !nodes.closed && nodes.is_up(node)) {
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

    fn enqueue(self: &Rc<Self>, parcel: Parcel) -> Sent {
        let link = match self.link(parcel.to) {
            Ok(link) => link,
            Err(why) => return Sent::Dropped(why),
        };
        if parcel.from != self.me.core {
            // The sender may have heard of the node's return, and this core not. It was told that the frame is queued.
            link.revive_if_idle();
        }
        link.send(parcel.from, parcel.parts, parcel.bytes)
    }

    /// Sends the frames of other cores. Never returns.
    pub(crate) async fn carry(self: &Rc<Self>, relays: &Relays) {
        loop {
            for parcel in relays.take(self.me.core).await {
                let from = parcel.from;
                let node = parcel.to.node;
                if let Sent::Dropped(why) = self.enqueue(parcel) {
                    self.dropped(node, 1, why);
                    relays.doubt(from, node);
                }
            }
            // Other cores may fill the mailbox as fast as this one empties it.
            self.rt.yield_now().await;
        }
    }

    /// Frames that this core has carried to a node may be lost.
    pub(crate) fn doubt_carried(&self, node: NodeId) {
        let Some(relays) = self.relays.get() else {
            return;
        };
        let links: Vec<Link> = self
            .nodes
            .with(|nodes| nodes.node(node).links.values().cloned().collect());
        let senders = links.iter().flat_map(Link::senders);
        for sender in senders.filter(|sender| *sender != self.me.core) {
            relays.doubt(sender, node);
        }
    }

    /// Tells the receiver what carriers have lost of this core's frames.
    pub(crate) fn report_doubts(&self) {
        if let (Some(relays), Some(receiver)) = (self.relays.get(), self.receiver()) {
            let doubted = relays.take_doubted(self.me.core);
            doubted.into_iter().for_each(|node| receiver.lost(node));
        }
    }

    /// From now on other cores connect by themselves.
    pub(crate) fn stop_carrying(&self) {
        if let Some(relays) = self.relays.get() {
            for parcel in relays.close(self.me.core) {
                relays.doubt(parcel.from, parcel.to.node);
            }
            let nodes: Vec<NodeId> = self.nodes.with(|all| all.nodes.keys().copied().collect());
            nodes.into_iter().for_each(|node| self.doubt_carried(node));
        }
    }
}
