//! The listener of one core: its accept loop, its table of connections, its sweep, its drain.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Add;
use std::rc::Rc;

use corelog_rt::{Gate, Listener, Notify, Runtime, Shared, Stream, TcpStream};
use corelog_tls_stream::MaybeTls;
use futures_lite::future::or;

use super::budget::Budget;
use super::connection::Connection;
use super::frames::{Frames, Framing};
use super::lane::{End, Lane, Pressed};
use super::options::{ACCEPT_PAUSE_MAX, ACCEPT_PAUSE_MIN, Options, SWEEP_EVERY};
use super::service::Service;
use super::session::Session;
use super::stopwatch::Stopwatch;
use super::ticket::Ticket;
use crate::tls::{Accepted, Handshakes};

/// What the listener has done on this core, for metrics.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counters {
    pub connections_open: u64,
    pub connections_accepted: u64,
    /// Above the cap.
    pub connections_refused: u64,
    /// Idle, or too slow in sending or receiving.
    pub connections_expired: u64,
    pub requests: u64,
    pub received_bytes: u64,
    pub responses: u64,
    pub sent_bytes: u64,
}

impl Add for Counters {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            connections_open: self.connections_open + other.connections_open,
            connections_accepted: self.connections_accepted + other.connections_accepted,
            connections_refused: self.connections_refused + other.connections_refused,
            connections_expired: self.connections_expired + other.connections_expired,
            requests: self.requests + other.requests,
            received_bytes: self.received_bytes + other.received_bytes,
            responses: self.responses + other.responses,
            sent_bytes: self.sent_bytes + other.sent_bytes,
        }
    }
}

impl Counters {
    pub(crate) fn received(&mut self, bytes: u64) {
        self.requests += 1;
        self.received_bytes += bytes;
    }

    pub(crate) fn sent(&mut self, responses: u64, bytes: u64) {
        self.responses += responses;
        self.sent_bytes += bytes;
    }
}

/// Makes what a connection's requests are given to.
pub(crate) type Services = Box<dyn Fn(Session) -> Box<dyn Service>>;

/// One core's listener. Clones share it.
pub struct Door(Rc<Inner>);

impl Clone for Door {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

struct Inner {
    rt: Runtime,
    options: Rc<Options>,
    address: SocketAddr,
    budget: Budget,
    framing: Framing,
    services: Services,
    /// None without TLS.
    handshakes: Option<Handshakes>,
    /// Bounded by `connections_max`.
    open: Shared<BTreeMap<u64, (Lane, TcpStream, Session)>>,
    counters: Shared<Counters>,
    /// Every connection is inside.
    gate: Gate,
    stop_accepting: Notify,
    stop_sweeping: Notify,
}

impl Door {
    /// Listens and starts to serve.
    ///
    /// # Errors
    /// What listening says.
    ///
    /// # Panics
    /// If the memory for frames cannot hold one of the largest size.
    pub(crate) async fn listen(
        rt: Runtime,
        address: SocketAddr,
        options: Options,
        budget: Budget,
        framing: Framing,
        services: Services,
    ) -> io::Result<Self> {
        assert!(budget.pools.frames.total() >= u64::from(options.request_bytes_max));
        let listener = rt.listen(address).await?;
        let door = Self(Rc::new(Inner {
            address: listener.local_addr()?,
            handshakes: options.tls.clone().map(Handshakes::new),
            rt,
            options: Rc::new(options),
            budget,
            framing,
            services,
            open: Shared::new(BTreeMap::new()),
            counters: Shared::new(Counters::default()),
            gate: Gate::new(),
            stop_accepting: Notify::new(),
            stop_sweeping: Notify::new(),
        }));
        let inner = Rc::clone(&door.0);
        door.0.rt.spawn(async move {
            or(inner.accept(&listener), inner.stop_accepting.notified()).await;
        });
        let inner = Rc::clone(&door.0);
        door.0.rt.spawn(async move {
            or(inner.sweep(), inner.stop_sweeping.notified()).await;
        });
        Ok(door)
    }

    /// Where it listens; the port that was given if 0 was asked for.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.address
    }

    /// Bytes of the frames' memory that nobody holds, for metrics.
    pub fn free_frame_bytes(&self) -> u64 {
        self.0.budget.pools.frames.free()
    }

    /// The memory for frames, for decoding and for records. Tests look for leaks in it.
    pub fn pools(&self) -> [corelog_rt::Credits; 3] {
        let pools = &self.0.budget.pools;
        [&pools.frames, &pools.work, &pools.records].map(Clone::clone)
    }

    /// Bytes of the streams' memory that nobody holds.
    pub fn stream_bytes_free(&self) -> u64 {
        self.0.budget.pools.streams.free()
    }

    /// All listeners of a core share it.
    pub fn meter(&self) -> &super::Meter {
        &self.0.budget.meter
    }

    pub fn counters(&self) -> Counters {
        self.0.counters.with(|counters| *counters)
    }

    /// Accepts and reads nothing more; answers what was started, except for what waits for
    /// records; returns when every connection is closed, after at most a few seconds.
    pub async fn drain(&self) {
        self.0.stop_accepting.notify();
        let lanes: Vec<Lane> = self
            .0
            .open
            .with(|open| open.values().map(|(lane, ..)| lane.clone()).collect());
        let closed = self.0.gate.close();
        for lane in lanes {
            lane.end(End::Drained);
        }
        closed.await;
        self.0.stop_sweeping.notify();
    }
}

impl Inner {
    async fn accept(self: &Rc<Self>, listener: &Listener) {
        let mut pause = ACCEPT_PAUSE_MIN;
        loop {
            match listener.accept().await {
                Ok(stream) => {
                    pause = ACCEPT_PAUSE_MIN;
                    self.admit(stream);
                }
                // No descriptors, or no memory in the kernel: it goes on once others have closed.
                Err(error) => {
                    tracing::warn!(%error, pause_ms = pause.as_millis() as u64, "accept failed");
                    self.rt.sleep(pause).await;
                    pause = (pause * 2).min(ACCEPT_PAUSE_MAX);
                }
            }
        }
    }

    fn admit(self: &Rc<Self>, stream: TcpStream) {
        let lane = Lane::new(self.rt.now(), &self.options);
        let session = Session::new(stream.peer_addr(), Rc::clone(&self.budget.pools));
        let ticket = || Ticket::new(&self.budget, &self.options, &session, &lane);
        let admitted = self.gate.enter().and_then(|pass| Some((ticket()?, pass)));
        let Some((ticket, pass)) = admitted else {
            self.counters
                .with(|counters| counters.connections_refused += 1);
            stream.close();
            return;
        };
        let id = self.counters.with(|counters| {
            counters.connections_open += 1;
            counters.connections_accepted += 1;
            counters.connections_accepted
        });
        self.open
            .with(|open| open.insert(id, (lane.clone(), stream.clone(), session.clone())));
        let inner = Rc::clone(self);
        self.rt.spawn(async move {
            if !ticket.delay.is_zero() {
                inner.rt.sleep(ticket.delay).await;
            }
            if let Some(stream) = inner.secure(stream, &lane, &session).await {
                inner.serve(stream, lane, session, ticket).await;
            }
            inner.open.with(|open| open.remove(&id));
            inner
                .counters
                .with(|counters| counters.connections_open -= 1);
            drop(pass);
        });
    }

    /// Shakes hands if the listener has TLS. None if that fails, or the connection is ended first.
    async fn secure(
        &self,
        socket: TcpStream,
        lane: &Lane,
        session: &Session,
    ) -> Option<MaybeTls<TcpStream>> {
        let Some(handshakes) = &self.handshakes else {
            return Some(MaybeTls::Plain(socket));
        };
        let wait = self.options.frame_wait;
        let audit = self.options.access.audit();
        let shaken = Box::pin(handshakes.accept(&self.rt, socket.clone(), wait, audit));
        let ended = async {
            lane.ended().await;
            socket.close();
            None
        };
        let Accepted { stream, principal } = or(ended, shaken).await?;
        if stream.is_tls() {
            session.has_shown(stream.peer_certificates());
        }
        if let Some(principal) = principal {
            session.authenticated_as(principal);
        }
        Some(stream)
    }

    fn serve(
        &self,
        stream: MaybeTls<TcpStream>,
        lane: Lane,
        session: Session,
        ticket: Ticket,
    ) -> impl Future<Output = ()> {
        let frames = Frames::new(
            stream.clone(),
            lane.clone(),
            self.budget.pools.frames.clone(),
            self.framing,
            self.options.request_bytes_max,
        );
        let meter = self.budget.meter.clone();
        let labels = self.framing.labels;
        let connection = Connection {
            stopwatch: Stopwatch::new(self.rt.clone(), meter, labels, session.clone()),
            rt: self.rt.clone(),
            stream,
            lane,
            service: (self.services)(session),
            counters: self.counters.clone(),
            ticket,
        };
        connection.serve(frames)
    }

    /// Closes what is overdue. One timer a core, instead of several a request.
    async fn sweep(&self) {
        loop {
            self.rt.sleep(SWEEP_EVERY).await;
            let now = self.rt.now();
            self.budget.forget_unused_shares();
            let idle_max = self.options.idle_max;
            let overdue: Vec<_> = self.open.with(|open| {
                let swept = open.values();
                let look = |(lane, stream, session): &(Lane, TcpStream, Session)| {
                    let pools = [&*self.budget.pools, session.pools()];
                    let pressed = Pressed {
                        frames: pools.iter().any(|pools| pools.frames.is_awaited()),
                        any: pools.iter().any(|pools| pools.is_awaited()),
                    };
                    Some((lane.sweep(now, idle_max, pressed)?, stream.clone()))
                };
                swept.filter_map(look).collect()
            });
            for (why, stream) in overdue {
                tracing::debug!(peer = %stream.peer_addr(), ?why, "connection closed");
                self.counters
                    .with(|counters| counters.connections_expired += 1);
                stream.close();
            }
        }
    }
}
