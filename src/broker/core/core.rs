//! One core of the broker: it runs the steps of its shard, and asks other cores. Everything that it has lives on this core.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::Local;
use corelog_log::Log;
use corelog_rt::local::Receiver;
use corelog_rt::mesh::Mesh;
use corelog_rt::{Credit, Credits, Gate, Notify, Runtime, Shared};

use super::answer::{answer, response_traffic};
use super::bulletin::Published;
use super::pending::Pending;
use super::transport::Peers;
use crate::metadata::ProducerIds;
use crate::remote::{Frame, PeerResponse};
use crate::shard::Shard;
use crate::shard::requests::handle;
use crate::step::effects::Effects;
use crate::step::message::{Message, Reply, ReplyTo, Request};
use crate::util::turns::Turns;
use crate::view::View;
use crate::{Error, Result};

/// How many requests of a core may be on their way to one other core.
pub(crate) const LANE_CREDITS: u64 = 1024;

/// One core: its shard, its log, and the ways to all others.
pub(crate) struct Core {
    pub(crate) rt: Runtime,
    pub(crate) node: NodeId,
    pub(crate) local: Arc<Local>,
    pub(crate) cores: u16,
    pub(crate) log: Log,
    pub(crate) shard: Shared<Shard>,
    pub(super) mesh: Shared<Option<Mesh<Message>>>,
    pub(crate) pending: Shared<Pending>,
    /// By destination core.
    pub(super) lane_credits: Vec<Credits>,
    pub(super) peers: Box<dyn Peers>,
    /// The nodes that know which partitions are led here.
    pub(super) told: Shared<BTreeSet<NodeId>>,
    /// What other nodes get who ask for this one's figures.
    pub(crate) bulletin: Shared<Published>,
    pub(crate) producer_ids: Shared<ProducerIds>,
    /// Proposals wait in the groups for the flush task.
    pub(super) proposals: Notify,
    /// Turns for clients' reads from the disk, by partition.
    pub(super) disk_turns: Turns<GroupId>,
    /// The same for reads on behalf of other replicas, by their nodes.
    pub(super) replication_turns: Turns<NodeId>,
    /// Work in flight: jobs, and requests from the listeners.
    pub(crate) gate: Gate,
    /// `effects::carry_out`. Effects start jobs and jobs run steps, so naming it here would make all of them one circle.
    pub(super) carry_out: fn(&Rc<Self>, &mut Effects),
    /// Empty, with the capacity that earlier steps have needed. None during a step.
    pub(super) effects: Cell<Option<Box<Effects>>>,
}

/// A request's place in the lane to another core. One for the own core needs none.
pub(crate) struct Admitted(Option<(CoreId, Credit)>);

/// See [`Core::closing`].
pub(crate) struct Closing<'a> {
    core: &'a Core,
    slot: u64,
}

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.core.close_slot(self.slot);
    }
}

impl Core {
    /// The core that owns a group on this node.
    pub(crate) fn owner(&self, group: GroupId) -> CoreId {
        corelog_cluster::core_of(group, self.cores)
    }

    pub(crate) fn stopping(&self) -> bool {
        self.gate.is_closed()
    }

    pub(crate) fn post(&self, to: CoreId, message: Message) {
        let mesh = self.mesh.with(|mesh| mesh.clone());
        mesh.expect("the mesh is attached at start")
            .post(to, message);
    }

    pub(crate) fn post_to_others(&self, make: impl Fn() -> Message) {
        let me = self.rt.core();
        for core in (0..self.cores).map(CoreId).filter(|core| *core != me) {
            self.post(core, make());
        }
    }

    /// Asks the core `to`. Waits for a credit of its lane, in order; once this returns, the
    /// request is on its way, behind all that was asked of that core before.
    pub(crate) async fn ask(self: &Rc<Self>, to: CoreId, request: Request) -> Receiver<Reply> {
        let admitted = match self.admit(to) {
            Some(admitted) => admitted,
            None => Admitted(Some((
                to,
                self.lane_credits[usize::from(to.0)].take(1).await,
            ))),
        };
        self.send(admitted, request)
    }

    /// None if a request for that core would have to wait.
    pub(crate) fn admit(&self, to: CoreId) -> Option<Admitted> {
        Some(Admitted(if to == self.rt.core() {
            None
        } else {
            Some((to, self.lane_credits[usize::from(to.0)].try_take(1)?))
        }))
    }

    /// The second half of [`Core::ask`].
    pub(crate) fn send(
        self: &Rc<Self>,
        Admitted(lane): Admitted,
        request: Request,
    ) -> Receiver<Reply> {
        let to = lane.as_ref().map(|(to, _)| *to);
        let (slot, receiver) = self.pending.with(|pending| pending.open(lane));
        let Some(to) = to else {
            let reply_to = ReplyTo::here(self.rt.core(), slot);
            self.run(|shard, fx| handle(shard, reply_to, request, fx));
            return receiver;
        };
        self.post(to, Message::Request { slot, request });
        if self.lane_credits[usize::from(to.0)].free() == 0 {
            self.post(to, Message::Probe { slot });
        }
        receiver
    }

    /// Asks and waits for the answer, at most for `limit`.
    pub(crate) async fn ask_within(
        self: &Rc<Self>,
        to: CoreId,
        request: Request,
        limit: Duration,
    ) -> Result<Reply> {
        let answered = async { self.ask(to, request).await.await };
        self.answer(answered, limit).await
    }

    /// Waits for an answer, at most for `limit`.
    pub(crate) async fn answer(
        &self,
        answered: impl Future<Output = Option<Reply>>,
        limit: Duration,
    ) -> Result<Reply> {
        match corelog_rt::timeout(&self.rt, limit, answered).await {
            Ok(Some(reply)) => Ok(reply),
            Ok(None) => Err(Error::Stopping),
            Err(_) => Err(Error::TimedOut),
        }
    }

    /// Opens a slot for a message that may come later; `close` it when it is no longer wanted.
    pub(crate) fn open_slot(&self) -> (ReplyTo, Receiver<Reply>) {
        let core = self.rt.core();
        let (slot, receiver) = self.pending.with(|pending| pending.open(None));
        (ReplyTo::here(core, slot), receiver)
    }

    pub(crate) fn close_slot(&self, slot: u64) {
        drop(self.pending.with(|pending| pending.take(slot)));
    }

    /// Closes a slot when this is dropped: nobody waits for the answer any more.
    pub(crate) fn closing(&self, slot: u64) -> Closing<'_> {
        Closing { core: self, slot }
    }

    /// One step of the shard, then its effects.
    pub(crate) fn run<O>(self: &Rc<Self>, step: impl FnOnce(&mut Shard, &mut Effects) -> O) -> O {
        let mut effects = self.effects.take().unwrap_or_default();
        let out = self.shard.with(|shard| shard.run(&mut effects, step));
        (self.carry_out)(self, &mut effects);
        self.effects.set(Some(effects));
        out
    }

    /// Reads the shard.
    pub(crate) fn view<O>(&self, look: impl FnOnce(&View<'_>) -> O) -> O {
        self.shard.with(|shard| look(&shard.view()))
    }

    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        self.view(|view| view.other_nodes())
    }

    pub(crate) fn can_reach(&self, node: NodeId) -> bool {
        self.view(|view| view.can_reach(node))
    }

    pub(crate) fn deliver(&self, to: ReplyTo, reply: Reply) {
        if to.node.is_some() {
            if let Some(response) = self.shard.with(|shard| answer(shard, reply)) {
                self.respond_to_peer(to, response);
            }
            return;
        }
        if to.core != self.rt.core() {
            let slot = to.slot;
            self.post(to.core, Message::Reply { slot, reply });
            return;
        }
        if let Some(sender) = self.pending.with(|pending| pending.take(to.slot)) {
            // The asker may have gone: nobody wants the reply then.
            drop(sender.send(reply));
        }
    }

    /// Sends a response to the broker that `to` names. If the response is lost, that broker repeats
    /// its request or gives up.
    pub(super) fn respond_to_peer(&self, to: ReplyTo, response: PeerResponse) {
        let node = to.node.expect("the request came from another broker");
        let traffic = response_traffic(&response);
        let frame = Frame::Response {
            slot: to.slot,
            response,
        };
        self.peers.send(node, to.core, traffic, frame.encode());
    }

    /// Nobody waits for this reply any more, as far as this core knows.
    pub(crate) fn is_abandoned(&self, to: ReplyTo) -> bool {
        let is_own = to.node.is_none() && to.core == self.rt.core();
        is_own && self.pending.with(|pending| pending.is_abandoned(to.slot))
    }

    /// A fetch does not wait here any more.
    pub(crate) fn disarm(&self, wait: u64) {
        self.shard.with(|shard| shard.disarm(wait));
    }
}
