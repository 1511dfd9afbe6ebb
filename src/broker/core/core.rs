//! One core of the broker: it runs steps of its shard and carries out their effects, and asks other
//! cores. Everything that it has lives on this core.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::Local;
use corelog_consensus::{In, PeerMessage};
use corelog_log::Log;
use corelog_rt::local::Receiver;
use corelog_rt::mesh::Mesh;
use corelog_rt::{Credits, Gate, Notify, Runtime, Shared};

use super::follow::{applied, follow};
use super::pace::Paces;
use super::peers::{Peers, Told};
use super::pending::Pending;
use super::window::Windows;
use super::{copies, jobs, peers};
use crate::effects::Effects;
use crate::message::{Message, Reply, ReplyTo, Request};
use crate::requests::handle;
use crate::shard::Shard;
use crate::survey::Survey;
use crate::{Error, Result};

/// How many requests of a core may wait for one other core's replies.
pub(crate) const LANE_CREDITS: u64 = 1024;

/// One core: its shard, its log, and the ways to all others.
pub(crate) struct Core<R: Runtime> {
    pub(crate) rt: R,
    pub(crate) node: NodeId,
    pub(crate) local: Arc<Local>,
    pub(crate) cores: u16,
    pub(crate) log: Log<R>,
    pub(crate) shard: Shared<Shard<R>>,
    pub(crate) mesh: Shared<Option<Mesh<Message>>>,
    pub(crate) pending: Shared<Pending>,
    /// By destination core.
    pub(crate) reply_credits: Vec<Credits>,
    pub(crate) peers: Box<dyn Peers>,
    /// The nodes that know which partitions are led here.
    pub(crate) told: Shared<Told>,
    /// What is known of other nodes, and of copies that are behind.
    pub(crate) survey: Shared<Survey>,
    /// Of what is sent to copies that catch up.
    pub(super) paces: Shared<Paces>,
    /// What is on its way to them.
    pub(super) windows: Shared<Windows>,
    /// Proposals wait in the groups for the flush task.
    pub(crate) proposals: Notify,
    /// Turns for reads from the disk.
    pub(crate) disk_turns: Credits,
    /// The same for copies that lag.
    pub(crate) copy_turns: Credits,
    /// Work in flight: jobs, and requests from the doors.
    pub(crate) gate: Gate,
}

/// See [`Core::closing`].
pub(crate) struct Closing<'a, R: Runtime> {
    core: &'a Core<R>,
    slot: u64,
}

impl<R: Runtime> Drop for Closing<'_, R> {
    fn drop(&mut self) {
        self.core.close_slot(self.slot);
    }
}

impl<R: Runtime> Core<R> {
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
        let me = self.rt.core();
        if to == me {
            let (slot, receiver) = self.pending.with(|pending| pending.open(None));
            let reply_to = ReplyTo::here(me, slot);
            self.run(|shard, fx| handle(shard, reply_to, request, fx));
            return receiver;
        }
        let credit = self.reply_credits[usize::from(to.0)].take(1).await;
        let (slot, receiver) = self.pending.with(|pending| pending.open(Some(credit)));
        self.post(to, Message::Request { slot, request });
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
    pub(crate) fn closing(&self, slot: u64) -> Closing<'_, R> {
        Closing { core: self, slot }
    }

    /// A message from another broker, for a group of any core.
    pub(crate) fn peer(self: &Rc<Self>, message: PeerMessage) {
        let owner = self.owner(message.group());
        if owner == self.rt.core() {
            self.hear_peer(message);
        } else {
            self.post(owner, Message::Peer(message));
        }
    }

    /// For a group of this core. Entries that find no memory are left out, and the leader sends them again. The rest
    /// of their message is answered: only then does the leader learn where this log ends and say what is committed,
    /// and only committed entries leave the memory. Where the log takes nothing any more, entries would pile up.
    fn hear_peer(self: &Rc<Self>, mut message: PeerMessage) {
        let group = message.group();
        let after = message.appends_after();
        let has_failed = |shard: &mut Shard<R>| shard.conditions.of(group).has_failed();
        if after.is_some() && self.shard.with(has_failed) {
            return;
        }
        let after = after.filter(|_| group != GroupId::METADATA);
        if after.is_some_and(|after| !self.log.may_follow(group, after)) {
            message.drop_entries();
        }
        self.run(|_, fx| fx.inputs.push(In::Peer(message)));
    }

    /// One step of the shard, then its effects.
    pub(crate) fn run<O>(
        self: &Rc<Self>,
        step: impl FnOnce(&mut Shard<R>, &mut Effects) -> O,
    ) -> O {
        let mut effects = Effects::default();
        let out = self.shard.with(|shard| {
            std::mem::swap(&mut effects.inputs, &mut shard.inputs);
            let out = step(shard, &mut effects);
            shard.propose_all(&mut effects);
            std::mem::swap(&mut effects.inputs, &mut shard.inputs);
            out
        });
        self.carry_out(effects);
        out
    }

    fn carry_out(self: &Rc<Self>, effects: Effects) {
        let me = self.rt.core();
        if let Some(why) = effects.fatal
            && !self.stopping()
        {
            panic!("{why}");
        }
        for (to, message) in effects.peers {
            peers::send_raft(self, to, message);
        }
        for node in effects.nodes {
            self.peers.know(&node);
        }
        if !effects.removed.is_empty() || !effects.deleted.is_empty() {
            let (nodes, groups) = (effects.removed, effects.deleted);
            self.survey.with(|survey| survey.forget(&nodes, &groups));
            self.shard.with(|shard| shard.findings.forget(&groups));
        }
        for update in effects.metadata {
            self.post_to_others(|| Message::Metadata(update.clone()));
        }
        if !effects.leaders.is_empty() {
            self.post_to_others(|| Message::Leaders(effects.leaders.clone()));
            peers::tell_nodes(self, &effects.leaders);
            let resigned = effects.resigned;
            if !resigned.is_empty() {
                self.post_to_others(|| Message::Resigned(self.node, resigned.clone()));
                peers::tell_resigned(self, &resigned, &peers::other_nodes(self));
            }
        }
        for (to, version) in effects.applied {
            if to == me {
                self.run(|shard, fx| applied(shard, me, version, fx));
            } else {
                self.post(to, Message::MetadataApplied { version });
            }
        }
        for (to, reply) in effects.replies {
            self.deliver(to, reply);
        }
        for job in effects.jobs {
            jobs::spawn(self, job);
        }
        if effects.flush {
            self.proposals.notify();
        }
    }

    pub(crate) fn deliver(&self, to: ReplyTo, reply: Reply) {
        if let Some(node) = to.node {
            return peers::answer(self, node, to, reply);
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

    /// Nobody waits for this reply any more, as far as this core knows.
    pub(crate) fn is_abandoned(&self, to: ReplyTo) -> bool {
        let is_own = to.node.is_none() && to.core == self.rt.core();
        is_own && self.pending.with(|pending| pending.is_abandoned(to.slot))
    }

    /// A fetch does not wait here any more.
    pub(crate) fn disarm(&self, wait: u64) {
        self.shard
            .with(|shard| shard.waits.disarm(wait, &mut shard.replicas));
    }

    /// A parcel from another core.
    pub(crate) fn receive(self: &Rc<Self>, from: CoreId, parcel: Vec<Message>) {
        for message in parcel {
            match message {
                Message::Request { slot, request } => {
                    let reply_to = ReplyTo::here(from, slot);
                    self.run(|shard, fx| handle(shard, reply_to, request, fx));
                }
                Message::Reply { slot, reply } => {
                    let core = self.rt.core();
                    self.deliver(ReplyTo::here(core, slot), reply);
                }
                Message::Disarm { wait } => self.disarm(wait),
                Message::Metadata(update) => {
                    self.run(|shard, fx| follow(shard, from, &update, fx));
                }
                Message::MetadataApplied { version } => {
                    self.run(|shard, fx| applied(shard, from, version, fx));
                }
                Message::Leaders(leaders) => peers::hear_core(self, leaders),
                Message::Resigned(node, groups) => peers::hear_resigned(self, node, &groups),
                Message::Copies(from, news) => drop(copies::hear_copies(self, from, news)),
                Message::Reach(node, reached) => copies::hear_reach(self, node, reached),
                Message::Peer(message) => self.hear_peer(message),
            }
        }
    }
}
