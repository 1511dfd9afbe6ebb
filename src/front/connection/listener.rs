//! A listener on one core: accepts connections, adopts those of other cores, closes those that miss
//! a deadline, and drains them at shutdown.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Add;
use std::rc::Rc;

use corelog_rt::{Gate, GatePass, Listener, Notify, Runtime, Shared, Stream, TcpStream};
use corelog_tls_stream::MaybeTls;
use futures_lite::future::or;

use super::budget::ListenerBudget;
use super::connection::{ReadStage, ServerConnection};
use super::deferred::DeferredRequests;
use super::frame_reader::{FrameReader, Framing};
use super::lender::LendingCounters;
use super::mover::{ConnectionMover, ConnectionSnapshot, MoveOutcome};
use super::options::{ACCEPT_BACKOFF_MAX, ACCEPT_BACKOFF_MIN, ListenerOptions, SWEEP_INTERVAL};
use super::permit::ConnectionPermit;
use super::pipeline::{CloseReason, RequestPipeline};
use super::request_reader::RequestReader;
use super::request_timer::RequestTimer;
use super::service::{RequestService, ServiceSnapshot, Task};
use super::session::ClientSession;
use super::sweep::{OpenConnection, find_expired};
use crate::tls::{AcceptedStream, HandshakeLimiter};

/// The connection and traffic counters of one listener on one core, for metrics.
#[derive(Clone, Copy, Default, Debug)]
pub struct ListenerCounters {
    pub connections_open: u64,
    pub connections_accepted: u64,
    /// The number of connections that have moved to this core from the one that accepted them.
    pub connections_adopted: u64,
    /// The number of connections that were closed on arrival, because a limit was reached.
    pub connections_refused: u64,
    /// The number of connections that were closed as idle, or as too slow in sending or receiving.
    pub connections_expired: u64,
    /// The number of requests received.
    pub requests: u64,
    pub received_bytes: u64,
    /// The number of responses sent.
    pub responses: u64,
    pub sent_bytes: u64,
}

impl Add for ListenerCounters {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            connections_open: self.connections_open + other.connections_open,
            connections_accepted: self.connections_accepted + other.connections_accepted,
            connections_adopted: self.connections_adopted + other.connections_adopted,
            connections_refused: self.connections_refused + other.connections_refused,
            connections_expired: self.connections_expired + other.connections_expired,
            requests: self.requests + other.requests,
            received_bytes: self.received_bytes + other.received_bytes,
            responses: self.responses + other.responses,
            sent_bytes: self.sent_bytes + other.sent_bytes,
        }
    }
}

impl ListenerCounters {
    /// Counts one received request of this size.
    pub(crate) fn count_request(&mut self, bytes: u64) {
        self.requests += 1;
        self.received_bytes += bytes;
    }

    /// Counts sent responses and their total size.
    pub(crate) fn count_responses(&mut self, responses: u64, bytes: u64) {
        self.responses += responses;
        self.sent_bytes += bytes;
    }
}

/// Creates the service that handles the requests of a new or adopted connection.
type ServiceFactory = Box<dyn Fn(ClientSession, &ServiceSnapshot) -> Rc<dyn TypeErasedService>>;

/// A [`RequestService`] whose type is hidden from the listener, and known to its connection's task.
trait TypeErasedService: RequestService {
    /// Returns the future that serves `connection`, which has this service.
    fn serve(
        self: Rc<Self>,
        connection: ServerConnection,
        reader: RequestReader<MaybeTls<TcpStream>>,
        stage: ReadStage,
    ) -> Task<()>;
}

impl<S: RequestService> TypeErasedService for S {
    fn serve(
        self: Rc<Self>,
        connection: ServerConnection,
        reader: RequestReader<MaybeTls<TcpStream>>,
        stage: ReadStage,
    ) -> Task<()> {
        Box::pin(connection.serve(self, reader, stage))
    }
}

/// Accepts and serves client connections at one address, on one core. Clones share the listener.
pub struct ClientListener(Rc<ListenerState>);

impl Clone for ClientListener {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

/// The state that a listener's handles and tasks share.
pub(super) struct ListenerState {
    rt: Runtime,
    options: Rc<ListenerOptions>,
    /// The address to which the socket is bound.
    address: SocketAddr,
    budget: ListenerBudget,
    framing: Framing,
    service_factory: ServiceFactory,
    /// Runs and limits the TLS handshakes. `None` without TLS.
    handshakes: Option<HandshakeLimiter>,
    /// Moves new connections to other cores. `None` if they stay on this core.
    mover: RefCell<Option<ConnectionMover>>,
    /// The id of the newest connection.
    last_connection_id: Cell<u64>,
    /// The open connections by id, bounded by `connections_max`.
    connections: Shared<BTreeMap<u64, OpenConnection>>,
    counters: Shared<ListenerCounters>,
    /// Held by every connection's task, so that a drain can wait for all of them.
    gate: Gate,
    /// Stops the accept loop.
    stop_accepting: Notify,
    /// Stops the loop that checks deadlines.
    stop_sweeping: Notify,
}

impl ClientListener {
    /// Binds `address`, and spawns the tasks that accept connections and check their deadlines.
    ///
    /// # Errors
    /// If the address can't be bound.
    ///
    /// # Panics
    /// If the frame pool can't hold one request of the largest size.
    pub(crate) async fn listen<S: RequestService>(
        rt: Runtime,
        address: SocketAddr,
        options: ListenerOptions,
        budget: ListenerBudget,
        framing: Framing,
        new_service: impl Fn(ClientSession, &ServiceSnapshot) -> S + 'static,
    ) -> io::Result<Self> {
        assert!(budget.pools.frames.memory.total() >= u64::from(options.request_bytes_max));

        let socket = rt.listen(address).await?;
        let listener = Self(Rc::new(ListenerState {
            address: socket.local_addr()?,
            handshakes: options.tls.clone().map(HandshakeLimiter::new),
            rt,
            options: Rc::new(options),
            budget,
            framing,
            service_factory: Box::new(move |session, snapshot| {
                Rc::new(new_service(session, snapshot))
            }),
            mover: RefCell::new(None),
            last_connection_id: Cell::new(0),
            connections: Shared::new(BTreeMap::new()),
            counters: Shared::new(ListenerCounters::default()),
            gate: Gate::new(),
            stop_accepting: Notify::new(),
            stop_sweeping: Notify::new(),
        }));

        if let Some(mesh) = &listener.0.budget.mesh
            && framing.is_produce_or_fetch.is_some()
        {
            let registry = &listener.0.options.connection_registry;
            let mover = ConnectionMover::register(mesh, Rc::downgrade(&listener.0), registry);
            listener.0.mover.replace(Some(mover));
        }

        let inner = Rc::clone(&listener.0);
        listener.0.rt.spawn(async move {
            or(inner.accept_loop(&socket), inner.stop_accepting.notified()).await;
        });

        let inner = Rc::clone(&listener.0);
        listener.0.rt.spawn(async move {
            or(inner.sweep_loop(), inner.stop_sweeping.notified()).await;
        });
        Ok(listener)
    }

    /// Returns the bound address, with the assigned port if port 0 was requested.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.address
    }

    /// Returns the free bytes of the core's pool for request frames, for metrics.
    pub fn free_frame_bytes(&self) -> u64 {
        self.0.budget.pools.frames.memory.free()
    }

    /// Returns the memory pools for frames, for decoding and for responses. Tests check them for
    /// leaks.
    pub fn pools(&self) -> [corelog_rt::Credits; 3] {
        let pools = &self.0.budget.pools;
        [&pools.frames.memory, &pools.work, &pools.responses.memory].map(Clone::clone)
    }

    /// Returns the free bytes of the core's pool for subscriptions.
    pub fn free_stream_bytes(&self) -> u64 {
        self.0.budget.pools.streams.free()
    }

    /// Returns the request metrics that all listeners of the core share.
    pub fn meter(&self) -> &super::RequestMeter {
        &self.0.budget.meter
    }

    /// Returns the current values of the listener's counters.
    pub fn counters(&self) -> ListenerCounters {
        self.0.counters.with(|counters| *counters)
    }

    /// Returns the numbers of checks that the core has lent and borrowed, for all its listeners.
    pub fn lending_counters(&self) -> LendingCounters {
        let Some(mesh) = &self.0.budget.mesh else {
            return LendingCounters::default();
        };
        mesh.local.lending.with(|lending| lending.counters)
    }

    /// Keeps all connections that this listener accepts from now on at its core. Tests use it to
    /// make clients compete for one core's budgets.
    pub fn pin_new_connections(&self) {
        self.0.mover.take();
    }

    /// Stops accepting and reading, and waits until every connection is closed, for about 30
    /// seconds at most. Started requests are still answered, except for those that wait for
    /// records.
    pub async fn drain(&self) {
        self.0.stop_accepting.notify();
        let pipelines: Vec<RequestPipeline> = self
            .0
            .connections
            .with(|open| open.values().map(|connection| connection.pipeline.clone()).collect());

        let closed = self.0.gate.close();
        for pipeline in pipelines {
            pipeline.end(CloseReason::Drained);
        }
        closed.await;
        // Stop the sweep last, so that deadlines still apply during the drain.
        self.0.stop_sweeping.notify();
    }
}

impl ListenerState {
    /// Accepts connections forever, with exponential backoff after errors.
    async fn accept_loop(self: &Rc<Self>, listener: &Listener) {
        let mut backoff = ACCEPT_BACKOFF_MIN;
        loop {
            match listener.accept().await {
                Ok(stream) => {
                    backoff = ACCEPT_BACKOFF_MIN;
                    self.admit(stream);
                }
                // File descriptors or kernel memory have run out. Accepting works again once other
                // connections have closed.
                Err(error) => {
                    tracing::warn!(%error, pause_ms = backoff.as_millis() as u64, "accept failed");
                    self.rt.sleep(backoff).await;
                    backoff = (backoff * 2).min(ACCEPT_BACKOFF_MAX);
                }
            }
        }
    }

    /// Spawns the task that serves a new connection. Closes the connection instead if a limit is
    /// reached, or the listener is draining.
    fn admit(self: &Rc<Self>, stream: TcpStream) {
        let pipeline = RequestPipeline::new(self.rt.now(), &self.options);
        let session =
            ClientSession::new(&self.rt, stream.peer_addr(), Rc::clone(&self.budget.pools));
        let admitted = self.gate.enter().and_then(|gate_guard| {
            let permit =
                ConnectionPermit::acquire(&self.budget, &self.options, &session, &pipeline)?;
            Some((permit, gate_guard))
        });
        let Some((permit, gate_guard)) = admitted else {
            self.counters.with(|counters| counters.connections_refused += 1);
            stream.close();
            return;
        };

        self.counters.with(|counters| counters.connections_accepted += 1);
        let id = self.register(&pipeline, &stream, &session);
        let stage = ReadStage::Accepted(self.mover.borrow().clone());
        let inner = Rc::clone(self);
        self.rt.spawn(async move {
            if !permit.delay.is_zero() {
                inner.rt.sleep(permit.delay).await;
            }

            if let Some(stream) = inner.handshake(stream, &pipeline, &session).await {
                let reader = inner.request_reader(&stream, &pipeline, &session);
                let service = (inner.service_factory)(session.clone(), &ServiceSnapshot::default());
                let connection = inner.connection(stream, pipeline, session, permit, &service);
                service.serve(connection, reader, stage).await;
            }
            inner.unregister(id, gate_guard);
        });
    }

    /// Spawns the task that continues a connection of another core. Leaves the connection to that
    /// core if this listener is draining, or this core has no free slot.
    pub(super) fn adopt(self: Rc<Self>, snapshot: ConnectionSnapshot) -> MoveOutcome {
        let pipeline = RequestPipeline::new(self.rt.now(), &self.options);
        let session =
            ClientSession::from_snapshot(&self.rt, snapshot.session, Rc::clone(&self.budget.pools));
        let admitted = self.gate.enter().and_then(|gate_guard| {
            let permit = ConnectionPermit::acquire_for_move(
                &self.budget,
                &self.options,
                &session,
                &pipeline,
                snapshot.counts,
            )?;
            let socket = self.rt.import_socket(snapshot.socket).ok()?;
            Some((gate_guard, permit, socket))
        });
        let Some((gate_guard, permit, socket)) = admitted else {
            tracing::debug!(peer = %session.peer(), "left a connection on its core, because this one is full or stopping");
            return MoveOutcome::Stayed;
        };

        self.counters.with(|counters| counters.connections_adopted += 1);
        let id = self.register(&pipeline, &socket, &session);
        permit.set_placement(snapshot.placement);
        pipeline.mute(snapshot.muted_until);

        let stream = snapshot.layer.into_stream(socket);
        let mut reader = self.request_reader(&stream, &pipeline, &session);
        reader.frames.restore_unread(&snapshot.unread);
        let service = (self.service_factory)(session.clone(), &snapshot.service);
        let connection = self.connection(stream, pipeline, session, permit, &service);
        let serving = service.serve(connection, reader, ReadStage::Placed);

        self.rt.clone().spawn(async move {
            serving.await;
            self.unregister(id, gate_guard);
        });
        MoveOutcome::Moved
    }

    /// Adds a connection to those that the sweep checks and a drain ends. Returns its id.
    fn register(
        &self,
        pipeline: &RequestPipeline,
        socket: &TcpStream,
        session: &ClientSession,
    ) -> u64 {
        let id = self.last_connection_id.get() + 1;
        self.last_connection_id.set(id);

        self.counters.with(|counters| counters.connections_open += 1);
        let connection = OpenConnection {
            pipeline: pipeline.clone(),
            socket: socket.clone(),
            session: session.clone(),
        };
        self.connections.with(|open| open.insert(id, connection));
        id
    }

    /// Removes a connection that has closed or moved, and then lets a drain continue.
    fn unregister(&self, id: u64, gate_guard: GatePass) {
        self.connections.with(|open| open.remove(&id));
        self.counters.with(|counters| counters.connections_open -= 1);
        drop(gate_guard);
    }

    /// Runs the TLS handshake if the listener has TLS, and stores the client's certificates and
    /// principal in the session. Returns `None` if the handshake fails, or the connection is ended
    /// first.
    async fn handshake(
        &self,
        socket: TcpStream,
        pipeline: &RequestPipeline,
        session: &ClientSession,
    ) -> Option<MaybeTls<TcpStream>> {
        let Some(handshakes) = &self.handshakes else {
            return Some(MaybeTls::Plain(socket));
        };

        let wait = self.options.frame_wait;
        let audit = self.options.access.audit();
        let handshake = Box::pin(handshakes.accept(&self.rt, socket.clone(), wait, audit));
        let ended = async {
            pipeline.ended().await;
            socket.close();
            None
        };
        let AcceptedStream { stream, principal } = or(ended, handshake).await?;

        if stream.is_tls() {
            session.set_certificates(stream.peer_certificates());
        }
        if let Some(principal) = principal {
            session.set_principal(principal);
        }
        Some(stream)
    }

    /// Creates the reader of a connection's requests.
    fn request_reader(
        &self,
        stream: &MaybeTls<TcpStream>,
        pipeline: &RequestPipeline,
        session: &ClientSession,
    ) -> RequestReader<MaybeTls<TcpStream>> {
        let bytes_max = self.options.request_bytes_max;
        let frames = FrameReader::new(stream.clone(), pipeline.clone(), self.framing, bytes_max);
        let pool_bytes = self.budget.pools.frames.memory.total();
        RequestReader::new(frames, pipeline.clone(), session.clone(), pool_bytes)
    }

    /// Assembles an admitted connection, ready to be served.
    fn connection(
        &self,
        stream: MaybeTls<TcpStream>,
        pipeline: RequestPipeline,
        session: ClientSession,
        permit: ConnectionPermit,
        service: &Rc<dyn TypeErasedService>,
    ) -> ServerConnection {
        let meter = self.budget.meter.clone();
        let timer = RequestTimer::new(self.rt.clone(), meter, self.framing.labels, session.clone());
        ServerConnection {
            deferred: DeferredRequests::new(session.clone(), timer.clone()),
            timer,
            rt: self.rt.clone(),
            stream,
            pipeline,
            service: Rc::<dyn TypeErasedService>::clone(service),
            counters: self.counters.clone(),
            permit,
            session,
        }
    }

    /// Periodically closes the connections that have missed a deadline. This needs one timer per
    /// listener instead of several per request.
    async fn sweep_loop(&self) {
        loop {
            self.rt.sleep(SWEEP_INTERVAL).await;
            let now = self.rt.now();
            self.budget.remove_unused_shares();

            // A connection's activity has the time of the sweep before it, so a busy connection
            // seems to have been idle for one interval.
            let idle_max =
                self.options.idle_max.map(|max| max.max(SWEEP_INTERVAL) + SWEEP_INTERVAL);
            let expired =
                self.connections.with(|open| find_expired(open, &self.budget.pools, now, idle_max));
            for (connection, deadline) in expired.into_values() {
                tracing::debug!(peer = %connection.socket.peer_addr(), why = ?deadline, "closed a connection that timed out");
                self.counters.with(|counters| counters.connections_expired += 1);
                connection.pipeline.abort();
                connection.socket.close();
            }
        }
    }
}
