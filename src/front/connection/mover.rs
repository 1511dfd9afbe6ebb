//! Moves a connection to a core with few connections that produce or fetch. Among those, it prefers
//! the core that owns the first partition of its first such request.
//!
//! The kernel chooses a connection's first core by a hash, which leaves some cores with several
//! busy clients and others with none. Counting at the accept would not help, because Kafka's
//! clients also open connections that stay idle.
//!
//! The first core sends a snapshot of the connection, and keeps the connection itself untouched
//! until the reply. It then either drops the connection without closing it, or continues to serve
//! it. So exactly one core serves the connection, and each core's drain waits for its part.

use std::rc::Weak;
use std::time::Duration;

use corelog_base::{CoreId, Monotonic};
use corelog_rt::{Credits, PortableSocket, Stream, TcpStream, oneshot, timeout};
use corelog_tls_stream::{MaybeTls, StreamLayer};
use futures_lite::future::or;

use super::connection::ServerConnection;
use super::frame_reader::FrameReader;
use super::limits::{ConnectionRegistry, CorePlacement};
use super::listener::ListenerState;
use super::mesh::{JobContext, ListenerMesh};
use super::permit::NodeWideCounts;
use super::service::ServiceSnapshot;
use super::session::SessionSnapshot;

/// How long a connection waits for its earlier responses to be sent, before it gives up moving. It
/// reads nothing meanwhile, and its client may read no response before it has sent all requests.
const MOVE_WAIT_MAX: Duration = Duration::from_secs(1);
/// The most connections of one listener that leave a core at the same time. Each has a second
/// descriptor meanwhile, for which the node reserves none.
const MOVES_AT_ONCE_MAX: u64 = 2;

/// Chooses the cores for the connections of one listener, and moves the connections there.
#[derive(Clone)]
pub(super) struct ConnectionMover {
    mesh: ListenerMesh,
    /// The listener's index in [`JobContext::listeners`].
    listener_index: usize,
    registry: ConnectionRegistry,
    /// Bounds the moves that are under way.
    turns: Credits,
}

/// The decision to move an idle connection to another core.
pub(super) struct PlannedMove {
    mover: ConnectionMover,
    placement: CorePlacement,
    service: ServiceSnapshot,
}

/// Everything that another core needs to continue a connection.
///
/// After a move, the login keeps its expiry, and the second core checks it for revocation. The
/// audit log repeats no line. The limits per address and principal count the connection once
/// throughout, and the move is not charged to the rate of new connections. Slots and memory are
/// those of the second core.
pub(super) struct ConnectionSnapshot {
    pub(super) socket: PortableSocket,
    pub(super) layer: StreamLayer,
    /// The bytes that were received and not consumed. They begin with the first produce or fetch.
    pub(super) unread: Vec<u8>,
    /// The time until which a response has throttled the connection.
    pub(super) muted_until: Monotonic,
    pub(super) session: SessionSnapshot,
    pub(super) service: ServiceSnapshot,
    pub(super) counts: NodeWideCounts,
    pub(super) placement: CorePlacement,
}

/// The result of an attempt to move a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub(super) enum MoveOutcome {
    /// The other core serves the connection. This core must neither use nor close its stream.
    Moved,
    /// This core continues to serve the connection.
    ///
    /// That happens if the other core is draining or has no free slot, because a move evicts no
    /// connection. A connection also stays if the process has no descriptor left, if it is closing,
    /// or during a SASL exchange.
    Stayed,
}

impl ConnectionMover {
    /// Lets `listener` adopt connections from other cores, and returns the mover for its own.
    pub(super) fn register(
        mesh: &ListenerMesh,
        listener: Weak<ListenerState>,
        registry: &ConnectionRegistry,
    ) -> Self {
        let listener_index = mesh.local.listeners.with(|listeners| {
            listeners.push(listener);
            listeners.len() - 1
        });
        Self {
            mesh: mesh.clone(),
            listener_index,
            registry: registry.clone(),
            turns: Credits::new(MOVES_AT_ONCE_MAX),
        }
    }

    /// Chooses the core of a connection whose next request is its first produce or fetch, for a
    /// partition of the core `owner`. Returns `None` if the connection stays. The other loops of
    /// the connection must run meanwhile.
    pub(super) async fn plan(
        self,
        connection: &ServerConnection,
        owner: Option<CoreId>,
    ) -> Option<PlannedMove> {
        let pipeline = &connection.pipeline;
        let ended = async {
            pipeline.ended().await;
        };
        let answered = or(pipeline.wait_until_flushed(), ended);
        let _ = pipeline.wait_for_node(timeout(&connection.rt, MOVE_WAIT_MAX, answered)).await;

        let service = if pipeline.is_idle() { connection.service.snapshot() } else { None };
        let Some(service) = service else {
            self.keep(connection);
            return None;
        };

        let core = self.mesh.core();
        let placement = self.registry.place(core, self.mesh.core_count(), owner);
        if placement.core() == core {
            connection.permit.set_placement(placement);
            return None;
        }
        Some(PlannedMove { mover: self, placement, service })
    }

    /// Counts a connection that can't move on this core.
    fn keep(&self, connection: &ServerConnection) {
        let placement = self.registry.place_on(self.mesh.core());
        connection.permit.set_placement(placement);
    }
}

impl PlannedMove {
    /// Offers the connection to the chosen core, and waits for the reply. No loop of the connection
    /// may run meanwhile.
    ///
    /// Not cancel-safe: the other core may be serving the connection already.
    pub(super) async fn execute(
        self,
        connection: &ServerConnection,
        frames: &FrameReader<MaybeTls<TcpStream>>,
    ) -> MoveOutcome {
        let mover = self.mover.clone();
        let pipeline = &connection.pipeline;
        pipeline.reset_idle_timer();
        let _turn = pipeline.wait_for_node(mover.turns.take(1)).await;
        let outcome = pipeline.wait_for_node(self.offer(connection, frames)).await;

        if outcome == MoveOutcome::Stayed {
            mover.keep(connection);
        }
        outcome
    }

    /// Sends a snapshot of the connection to the chosen core, and returns its reply.
    async fn offer(
        self,
        connection: &ServerConnection,
        frames: &FrameReader<MaybeTls<TcpStream>>,
    ) -> MoveOutcome {
        let (socket, layer) = connection.stream.split_layers();
        let socket = match connection.rt.export_socket(socket) {
            Ok(socket) => socket,
            Err(error) => {
                tracing::debug!(peer = %socket.peer_addr(), %error, "a connection cannot leave its core");
                return MoveOutcome::Stayed;
            }
        };
        let core = self.placement.core();
        let snapshot = ConnectionSnapshot {
            socket,
            layer,
            unread: frames.unread().to_vec(),
            muted_until: connection.pipeline.muted_until(),
            session: connection.session.snapshot(),
            service: self.service,
            counts: connection.permit.node_wide_counts(),
            placement: self.placement,
        };

        let index = self.mover.listener_index;
        let adopt = move |context: &JobContext| {
            let listener = context.listeners.with(|all| all.get(index)?.upgrade());
            match listener {
                Some(listener) => listener.adopt(snapshot),
                None => MoveOutcome::Stayed,
            }
        };
        let (sender, reply) = oneshot();
        self.mover.mesh.call(core, adopt, move |outcome| {
            // The receiver is gone only while this core shuts down.
            let _ = sender.send(outcome);
        });
        reply.await.expect("the mesh outlives its calls")
    }
}
