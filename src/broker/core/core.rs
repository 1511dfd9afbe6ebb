//! One core of the broker. It runs the steps of its shard, and sends requests to other cores. Its
//! state never leaves its thread.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId, TypedRequest};
use corelog_cluster::StaticBrokerConfig;
use corelog_log::Log;
use corelog_rt::mesh::Mesh;
use corelog_rt::{Credit, Credits, Gate, Notify, Runtime, Shared};

use super::lookups::PublishedStatus;
use super::peer_response::{response_traffic, to_peer_response};
use super::pending::{PendingReply, PendingRequests};
use super::raft_sender::RaftSendBuffers;
use super::tier::CoreTier;
use super::transport::BrokerTransport;
use crate::fetch::CursorSet;
use crate::metadata::ProducerIdBlock;
use crate::remote::{Frame, PeerResponse};
use crate::shard::Shard;
use crate::step::effects::Effects;
use crate::step::message::{MeshMessage, ReplyTo, ShardReply, ShardRequest};
use crate::util::fair_semaphore::FairSemaphore;
use crate::util::id_table::IdTable;
use crate::view::View;
use crate::{Error, Result};

/// The maximum number of requests in transit from one core to another.
pub(crate) const CHANNEL_CREDITS: u64 = 1024;

/// The broker's state on one CPU core: its shard, its log, and its connections to other cores and
/// nodes.
pub(crate) struct Core {
    pub(crate) rt: Runtime,
    /// The id of the local node.
    pub(crate) node: NodeId,
    /// This node's own configuration, which is one layer of every topic's settings.
    pub(crate) local_config: Arc<StaticBrokerConfig>,
    /// The number of cores of this node.
    pub(crate) core_count: u16,
    pub(crate) log: Log,
    /// The replicas, coordinators and metadata of this core. Never borrowed across an await.
    pub(crate) shard: Shared<Shard>,
    /// The channels to the other cores. `None` until the core has started.
    pub(super) mesh: Shared<Option<Mesh<MeshMessage>>>,
    /// The number of messages that this core has sent to other cores.
    pub(crate) mesh_messages: Cell<u64>,
    /// The requests that this core has sent and that still wait for a reply.
    pub(crate) pending: PendingRequests,
    /// The fetchers of this core's consumers, by id. Bounded by the connections and subscriptions.
    pub(crate) fetchers: Shared<IdTable<FetcherState>>,
    /// The credits that bound the requests in transit to each other core, indexed by that core.
    pub(super) channel_credits: Vec<Credits>,
    /// The transport to other nodes.
    pub(super) peers: Box<dyn BrokerTransport>,
    pub(super) raft_send_buffers: Cell<RaftSendBuffers>,
    /// The nodes that have been sent all of this core's leader announcements.
    pub(super) informed_nodes: Shared<BTreeSet<NodeId>>,
    /// The metrics and the lookup handlers that this node offers to other nodes.
    pub(crate) published_status: Shared<PublishedStatus>,
    /// The producer ids that this core has reserved and not assigned yet.
    pub(crate) producer_ids: Shared<ProducerIdBlock>,
    /// Wakes the task that flushes consensus, when Raft groups have new proposals.
    pub(super) proposals_ready: Notify,
    /// Limits the concurrent disk reads for clients, in total and per partition.
    pub(super) disk_turns: FairSemaphore<GroupId>,
    /// Limits the concurrent disk reads for other replicas, in total and per node.
    pub(super) replication_turns: FairSemaphore<NodeId>,
    /// The bucket, and the state of the tasks that use it.
    pub(crate) tier: CoreTier,
    /// Tracks the work in flight that a shutdown waits for. Closed once the node is stopping.
    pub(crate) gate: Gate,
    /// Executes the effects of a step. This is a pointer to avoid a cycle between modules: effects
    /// start jobs, and jobs run steps.
    pub(super) execute_effects: fn(&Rc<Self>, &mut Effects),
    /// An empty list of effects that each step reuses, to save allocations. `None` during a step.
    pub(super) spare_effects: Cell<Option<Box<Effects>>>,
}

/// The part of a fetcher that notices reach, also while no fetch is running.
#[derive(Clone)]
pub(crate) struct FetcherState {
    pub(crate) cursors: Shared<CursorSet>,
    /// Wakes the fetch that waits, if there is one.
    pub(crate) notice_arrived: Notify,
}

/// The permission to send one request to a core.
pub(crate) enum SendPermit {
    /// A request to the local core needs no credit.
    LocalCore,
    /// The destination, and a credit of its mesh channel.
    OtherCore(CoreId, Credit),
}

impl Core {
    /// Returns the core that owns `group` on this node.
    pub(crate) fn owner(&self, group: GroupId) -> CoreId {
        corelog_cluster::core_of(group, self.core_count)
    }

    /// Returns whether this core has begun to shut down, and refuses new work.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.gate.is_closed()
    }

    /// Queues a message for another core. Never waits.
    pub(crate) fn post(&self, to: CoreId, message: MeshMessage) {
        self.mesh_messages.set(self.mesh_messages.get() + 1);
        let mesh = self.mesh.with(|mesh| mesh.clone());
        mesh.expect("the mesh is attached at start").post(to, message);
    }

    /// Queues one message for each other core of this node.
    pub(crate) fn post_to_other_cores(&self, make_message: impl Fn() -> MeshMessage) {
        let local_core = self.rt.core();
        for core_id in (0..self.core_count).map(CoreId) {
            if core_id != local_core {
                self.post(core_id, make_message());
            }
        }
    }

    /// Sends a request to the core `to`, which may be this one, and returns the receiver of the
    /// reply.
    ///
    /// Waits in FIFO order for a credit of the mesh channel. On return, the request is queued
    /// behind all earlier requests to that core.
    pub(crate) async fn send_request(
        self: &Rc<Self>,
        to: CoreId,
        request: ShardRequest,
    ) -> PendingReply {
        let permit = match self.try_reserve(to) {
            Some(permit) => permit,
            None => {
                let credit = self.channel_credits[usize::from(to.0)].take(1).await;
                SendPermit::OtherCore(to, credit)
            }
        };
        self.send_reserved(permit, request)
    }

    /// Reserves capacity for one request to the core `to`. Returns `None` if its mesh channel has
    /// no free credit.
    pub(crate) fn try_reserve(&self, to: CoreId) -> Option<SendPermit> {
        if to == self.rt.core() {
            return Some(SendPermit::LocalCore);
        }

        let credit = self.channel_credits[usize::from(to.0)].try_take(1)?;
        Some(SendPermit::OtherCore(to, credit))
    }

    /// Sends a request for which [`Core::try_reserve`] has reserved capacity, and returns the
    /// receiver of the reply. A request to the local core runs at once.
    pub(crate) fn send_reserved(
        self: &Rc<Self>,
        permit: SendPermit,
        request: ShardRequest,
    ) -> PendingReply {
        let SendPermit::OtherCore(to, credit) = permit else {
            let (reply_to, receiver) = self.open_slot();
            self.run(|shard, effects| shard.handle_request(reply_to, request, effects));
            return receiver;
        };

        let (slot, receiver) = self.pending.open(Some((to, credit)));
        self.post(to, MeshMessage::Request { slot, request });

        // Replies return the credits, but a reply may wait long for a commit. A probe frees the
        // credits of all requests that the other core has received.
        if self.channel_credits[usize::from(to.0)].free() == 0 {
            self.post(to, MeshMessage::CreditProbe { slot });
        }

        receiver
    }

    /// Sends a request to the core `to`, and waits at most `wait_max` for the reply.
    pub(crate) async fn call<R: TypedRequest<ShardRequest>>(
        self: &Rc<Self>,
        to: CoreId,
        request: R,
        wait_max: Duration,
    ) -> Result<R::Reply> {
        // The first await sends the request, and the second receives the reply.
        let reply = async { self.send_request(to, request.into_enum()).await.await };
        self.wait_for_reply(reply, wait_max).await.map(R::unpack_reply)
    }

    /// Waits at most `wait_max` for a reply.
    ///
    /// # Errors
    /// `TimedOut`, or `Stopping` if the slot was closed without a reply.
    pub(crate) async fn wait_for_reply(
        &self,
        receiver: impl Future<Output = Option<ShardReply>>,
        wait_max: Duration,
    ) -> Result<ShardReply> {
        match corelog_rt::timeout(&self.rt, wait_max, receiver).await {
            Ok(Some(reply)) => Ok(reply),
            Ok(None) => Err(Error::Stopping),
            Err(_) => Err(Error::TimedOut),
        }
    }

    /// Opens a slot for a reply from this core, and returns its address and its receiver.
    pub(crate) fn open_slot(&self) -> (ReplyTo, PendingReply) {
        let core_id = self.rt.core();
        let (slot, receiver) = self.pending.open(None);
        (ReplyTo::local(core_id, slot), receiver)
    }

    /// Runs one step on the shard, and then executes the step's effects.
    pub(crate) fn run<O>(self: &Rc<Self>, step: impl FnOnce(&mut Shard, &mut Effects) -> O) -> O {
        // An effect may run a nested step, which finds the cell empty and allocates its own list.
        let mut effects = self.spare_effects.take().unwrap_or_default();
        let output = self.shard.with(|shard| shard.run(&mut effects, step));
        (self.execute_effects)(self, &mut effects);
        self.spare_effects.set(Some(effects));
        output
    }

    /// Calls `read` with a read-only view of the shard.
    pub(crate) fn view<O>(&self, read: impl FnOnce(&View<'_>) -> O) -> O {
        self.shard.with(|shard| read(&shard.view()))
    }

    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        self.view(|view| view.other_nodes())
    }

    /// Returns whether `node` is reachable, by this core's latest information.
    pub(crate) fn can_reach(&self, node: NodeId) -> bool {
        self.view(|view| view.can_reach(node))
    }

    /// Delivers a reply to its requester, which may be on this core, another core or another node.
    pub(crate) fn deliver_reply(&self, to: ReplyTo, reply: ShardReply) {
        if to.node.is_some() {
            let response = self.shard.with(|shard| to_peer_response(shard, reply));
            return self.respond_to_peer(to, response);
        }

        if to.core != self.rt.core() {
            let slot = to.slot;
            self.post(to.core, MeshMessage::Reply { slot, reply });
            return;
        }

        self.pending.deliver(to.slot, reply);
    }

    /// Sends a response to the broker that `to` names. If the response is lost, that broker repeats
    /// its request or gives up.
    pub(super) fn respond_to_peer(&self, to: ReplyTo, response: PeerResponse) {
        let node = to.node.expect("the request came from another broker");
        let traffic = response_traffic(&response);
        let frame = Frame::Response { slot: to.slot, response };
        self.peers.send(node, to.core, traffic, frame.encode());
    }

    /// Returns whether the requester has stopped waiting for this reply. Always `false` for a
    /// requester on another core or node.
    pub(crate) fn is_abandoned(&self, to: ReplyTo) -> bool {
        let is_local = to.node.is_none() && to.core == self.rt.core();
        is_local && self.pending.is_abandoned(to.slot)
    }
}
