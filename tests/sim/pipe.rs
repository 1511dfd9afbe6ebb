//! Simulated TCP connections. Each direction is a pipe with a sender, a receiver, and bytes in
//! flight.
//!
//! This module does the work of the kernel. It retransmits lost data with exponential backoff, and
//! responds with a reset to data for an unknown connection. A machine that loses power sends
//! nothing, so its connections stay half open.

use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::Monotonic;
use corelog_rt::{Shared, WeakShared};

use crate::executor::Sim;
use crate::world::{Queue, ScheduledEvent, World};

/// The combined size of the send and receive buffers of one direction.
const PIPE_CAPACITY_BYTES: usize = 256 << 10;
/// The TCP window: the bytes that can be delivered without an acknowledgement.
const WINDOW_BYTES: usize = 64 << 10;
/// The maximum number of bytes that one write accepts.
const WRITE_BYTES_MAX: usize = 64 << 10;
/// The probability that a write accepts at most [`SHORT_WRITE_BYTES_MAX`] bytes.
const SHORT_WRITE_PER_MILLE: u64 = 100;
const SHORT_WRITE_BYTES_MAX: u64 = 1000;
/// The delay before the first retransmission. It doubles with each further one.
const RETRANSMIT_DELAY_MIN: Duration = Duration::from_millis(200);
const RETRANSMIT_DELAY_MAX: Duration = Duration::from_secs(120);

/// One direction of a simulated TCP connection.
#[derive(Default)]
pub(crate) struct Pipe {
    /// The index of the sending host.
    from: usize,
    /// The index of the receiving host.
    to: usize,
    /// The chunks that were sent and have not arrived yet. `None` marks the end of the stream
    /// (FIN).
    in_flight: Queue<Option<Bytes>>,
    in_flight_bytes: usize,
    /// The number of chunks whose travel time has passed. They arrive as soon as the link allows.
    due_chunks: usize,
    /// The current retransmission backoff, while delivery is blocked.
    retransmit_delay: Option<Duration>,
    /// The bytes that were delivered while the reverse link was cut.
    unacknowledged_bytes: usize,
    /// The bytes that have reached the receiver so far.
    delivered_bytes: u64,
    /// When the last chunk has left the sender, given the bandwidth of the link.
    last_departure: Monotonic,
    /// When the last chunk is due at the receiver.
    last_arrival: Monotonic,
    /// The bytes that have arrived and are not read yet.
    receive_buffer: BytesMut,
    sender_closed: bool,
    /// Whether the end of the stream has reached the receiver.
    fin_received: bool,
    receiver_closed: bool,
    /// Whether the receiver's close has reached the sender, so that writes fail with `BrokenPipe`.
    is_broken: bool,
    /// Whether the receiver's machine has lost power, and with it the state of this connection.
    receiver_lost_power: bool,
    /// Whether the connection was reset, which both ends see as an error.
    is_reset: bool,
    /// The task that waits for buffer space.
    sender_waker: Option<Waker>,
    /// The task that waits for data.
    receiver_waker: Option<Waker>,
}

impl Pipe {
    /// Returns how many more bytes the pipe can buffer.
    fn free_bytes(&self) -> usize {
        PIPE_CAPACITY_BYTES.saturating_sub(self.in_flight_bytes + self.receive_buffer.len())
    }

    /// Takes the wakers of the blocked sender and the blocked receiver.
    fn take_wakers(&mut self) -> [Option<Waker>; 2] {
        [self.sender_waker.take(), self.receiver_waker.take()]
    }

    /// Takes up to `bytes_max` bytes that have arrived. An empty buffer means the end of the
    /// stream.
    pub(crate) fn poll_receive(
        &mut self,
        cx: &Context<'_>,
        bytes_max: usize,
    ) -> Poll<io::Result<BytesMut>> {
        if self.receiver_closed {
            return Poll::Ready(Ok(BytesMut::new()));
        }

        if self.receive_buffer.is_empty() && !self.fin_received {
            if self.is_reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            self.receiver_waker = Some(cx.waker().clone());
            return Poll::Pending;
        }

        let count = self.receive_buffer.len().min(bytes_max);
        Poll::Ready(Ok(self.receive_buffer.split_to(count)))
    }

    /// Takes the waker of the task that waits for buffer space.
    pub(crate) fn take_sender_waker(&mut self) -> Option<Waker> {
        self.sender_waker.take()
    }
}

pub(crate) fn wake_all(wakers: impl IntoIterator<Item = Option<Waker>>) {
    for waker in wakers.into_iter().flatten() {
        waker.wake();
    }
}

/// Weak references to both directions of a connection, through which the network can reset it.
pub(crate) struct WeakConnection([WeakShared<Pipe>; 2]);

/// One end of a simulated TCP connection.
#[derive(Clone)]
pub(crate) struct TcpEndpoint {
    pub(crate) sim: Sim,
    outgoing: Shared<Pipe>,
    pub(crate) incoming: Shared<Pipe>,
    /// The generation of the process that owns this end.
    generation: u64,
}

impl TcpEndpoint {
    /// Creates a connection between two hosts, and returns their ends in the same order.
    pub(crate) fn pair(sim: &Sim, hosts: [usize; 2]) -> [Self; 2] {
        let pipe = |from, to| Shared::new(Pipe { from, to, ..Pipe::default() });
        let forward = pipe(hosts[0], hosts[1]);
        let reverse = pipe(hosts[1], hosts[0]);

        let generations = sim.0.with(|world| {
            let connections = &mut world.links.connections;
            // Prune the connections that no longer exist.
            connections.retain(|connection| connection.0[0].upgrade().is_some());
            connections.push(WeakConnection([forward.downgrade(), reverse.downgrade()]));
            hosts.map(|host| world.hosts[host].generation)
        });

        let end = |outgoing: &Shared<Pipe>, incoming: &Shared<Pipe>, generation| Self {
            sim: sim.clone(),
            outgoing: outgoing.clone(),
            incoming: incoming.clone(),
            generation,
        };
        [end(&forward, &reverse, generations[0]), end(&reverse, &forward, generations[1])]
    }

    /// Adds one send to the work of this end's host.
    pub(crate) fn count_send(&self) {
        let host = self.outgoing.with(|pipe| pipe.from);
        self.sim.0.with(|world| world.host(host).work.sends += 1);
    }

    /// Closes both directions, and notifies the peer unless this host has lost power.
    pub(crate) fn close(&self) {
        let host = self.outgoing.with(|pipe| pipe.from);
        let lost_power = self.sim.0.with(|world| {
            let host = world.host(host);
            host.lost_power && host.generation != self.generation
        });
        if lost_power {
            // A machine without power sends no FIN, and does not retransmit what was in flight.
            self.outgoing.with(|pipe| pipe.in_flight.clear());
            self.incoming.with(|pipe| pipe.receiver_lost_power = true);
            return;
        }

        let is_first_close = self.outgoing.with(|pipe| {
            let is_first_close = !std::mem::replace(&mut pipe.sender_closed, true);
            if is_first_close {
                pipe.in_flight.push_back(None);
            }
            is_first_close
        });

        let outgoing = self.outgoing.with(Pipe::take_wakers);
        let incoming = self.incoming.with(|pipe| {
            pipe.receiver_closed = true;
            pipe.receiver_waker.take()
        });

        if is_first_close {
            // The first arrival carries the FIN. The second makes the peer's writes fail.
            self.schedule_arrival(0);
            self.reversed().schedule_arrival(0);
        }

        wake_all(outgoing.into_iter().chain([incoming]));
    }

    /// Sends a prefix of `part`, and removes that prefix from `part`. Pending while the buffer is
    /// full.
    pub(crate) fn poll_send(&self, part: &mut Bytes, cx: &Context<'_>) -> Poll<io::Result<()>> {
        let bytes_max = self.sim.0.with(|world| {
            if world.random.chance(SHORT_WRITE_PER_MILLE) {
                1 + world.random.below(SHORT_WRITE_BYTES_MAX) as usize
            } else {
                WRITE_BYTES_MAX
            }
        });

        let accepted = self.outgoing.with(|pipe| {
            if pipe.is_reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if pipe.sender_closed || pipe.is_broken {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }

            let count = pipe.free_bytes().min(part.len()).min(bytes_max);
            if count == 0 {
                pipe.sender_waker = Some(cx.waker().clone());
                return Poll::Pending;
            }

            // Copy the bytes as a kernel does, so that the pipe holds no reference to the sender's
            // buffer.
            let chunk = Bytes::copy_from_slice(&part.split_to(count));
            pipe.in_flight_bytes += count;
            pipe.in_flight.push_back(Some(chunk));
            Poll::Ready(Ok(count))
        });

        accepted.map_ok(|count| self.schedule_arrival(count))
    }

    /// Returns how many of the bytes that this end has sent have reached the peer.
    pub(crate) fn delivered_bytes(&self) -> u64 {
        self.outgoing.with(|pipe| pipe.delivered_bytes)
    }

    /// Returns whether the end of the peer's stream, or a reset, has reached this end.
    pub(crate) fn has_peer_closed(&self) -> bool {
        self.incoming.with(|pipe| pipe.fin_received || pipe.is_reset)
    }

    /// Returns this end with its two directions swapped, to act on the peer's outgoing pipe.
    fn reversed(&self) -> Self {
        Self {
            sim: self.sim.clone(),
            outgoing: self.incoming.clone(),
            incoming: self.outgoing.clone(),
            generation: self.generation,
        }
    }

    /// Schedules the arrival of the next chunk, which has a size of `bytes`. It never overtakes an
    /// earlier chunk.
    fn schedule_arrival(&self, bytes: usize) {
        let (from, to) = self.outgoing.with(|pipe| (pipe.from, pipe.to));
        let (departure, arrival) =
            self.outgoing.with(|pipe| (pipe.last_departure, pipe.last_arrival));

        let end = self.clone();
        let (departure, arrival) = self.sim.0.with(|world| {
            let departure =
                departure.max(world.now) + world.links.transmission_time(from, to, bytes);
            let latency =
                world.latency(5, 60) + world.links.packet_delay(from, to, &mut world.random);
            let arrival = arrival.max(departure + latency);
            let arrive = Box::new(move |_: &Sim| end.handle_arrival());
            world.schedule_at(arrival, ScheduledEvent::Call(arrive));
            (departure, arrival)
        });

        self.outgoing.with(|pipe| {
            pipe.last_departure = departure;
            pipe.last_arrival = arrival;
        });
    }

    /// Marks one more chunk as due, and delivers it unless a retransmission is already scheduled.
    fn handle_arrival(&self) {
        let awaits_retransmit = self.outgoing.with(|pipe| {
            pipe.due_chunks += 1;
            pipe.retransmit_delay.is_some()
        });
        if !awaits_retransmit {
            self.deliver_due();
        }
    }

    /// Delivers all chunks that are due, or schedules a retransmission if delivery is blocked.
    fn deliver_due(&self) {
        while self.deliver_next() {}
    }

    /// Tries to deliver one chunk. Returns true if that succeeded and another chunk is due.
    fn deliver_next(&self) -> bool {
        let (from, to, unacknowledged) = self.outgoing.with(|pipe| {
            let next = pipe.in_flight.front().and_then(Option::as_ref);
            let next = next.map_or(0, Bytes::len);
            (pipe.from, pipe.to, pipe.unacknowledged_bytes + next)
        });

        let (can_deliver, acknowledged) = self.sim.0.with(|world| {
            let reverse = !world.links.is_cut(to, from);
            let forward = !world.links.is_cut(from, to) && has_power(world, to);
            // While the reverse link is cut, no acknowledgements return. Delivery then stops after
            // one window.
            (forward && (reverse || unacknowledged <= WINDOW_BYTES), reverse)
        });

        if !can_deliver {
            self.schedule_retransmit();
            return false;
        }

        if self.outgoing.with(|pipe| pipe.receiver_lost_power) {
            // The receiver has rebooted, and responds to the unknown connection with a reset.
            reset_connection([&self.outgoing, &self.incoming]);
            return false;
        }

        let (wakers, has_more) = self.outgoing.with(|pipe| {
            pipe.retransmit_delay = None;
            pipe.unacknowledged_bytes = if acknowledged { 0 } else { unacknowledged };
            pipe.due_chunks = pipe.due_chunks.saturating_sub(1);

            match pipe.in_flight.pop_front() {
                Some(Some(chunk)) => {
                    pipe.in_flight_bytes -= chunk.len();
                    pipe.delivered_bytes += chunk.len() as u64;
                    pipe.receive_buffer.extend_from_slice(&chunk);
                }
                Some(None) => pipe.fin_received = true,
                None => {}
            }

            pipe.is_broken |= pipe.receiver_closed;
            let sender = pipe.is_broken.then(|| pipe.sender_waker.take()).flatten();
            ([sender, pipe.receiver_waker.take()], pipe.due_chunks > 0)
        });

        wake_all(wakers);
        has_more
    }

    /// Schedules another delivery attempt, with exponential backoff.
    fn schedule_retransmit(&self) {
        let delay = self.outgoing.with(|pipe| {
            let delay = pipe
                .retransmit_delay
                .map_or(RETRANSMIT_DELAY_MIN, |delay| (delay * 2).min(RETRANSMIT_DELAY_MAX));
            pipe.retransmit_delay = Some(delay);
            delay
        });

        let end = self.clone();
        let retransmit = ScheduledEvent::Call(Box::new(move |_: &Sim| end.deliver_due()));
        self.sim.0.with(|world| world.schedule_after(delay, retransmit));
    }
}

/// Returns whether a machine has power. After a power loss, it is up again once its next process
/// starts.
pub(crate) fn has_power(world: &World, host: usize) -> bool {
    let generation = world.hosts[host].generation;
    let mut cores = world.cores.iter();
    !world.hosts[host].lost_power
        || cores.any(|core| core.host == host && core.generation == generation)
}

/// Resets both directions of a connection: discards the data in flight, and wakes the blocked
/// tasks.
fn reset_connection(pipes: [&Shared<Pipe>; 2]) {
    for pipe in pipes {
        let wakers = pipe.with(|pipe| {
            pipe.is_reset = true;
            pipe.in_flight.clear();
            pipe.take_wakers()
        });
        wake_all(wakers);
    }
}

impl Sim {
    /// Resets all connections between two hosts, like a firewall that has lost its state. Each end
    /// gets an error, and the data in flight is lost.
    pub fn reset_streams(&self, host: usize, peer: usize) {
        let connections = self.links(|links| {
            let connections =
                links.connections.iter().filter_map(|WeakConnection([forward, reverse])| {
                    Some([forward.upgrade()?, reverse.upgrade()?])
                });
            connections.collect::<Vec<_>>()
        });

        for [forward, reverse] in &connections {
            let hosts = forward.with(|pipe| [pipe.from, pipe.to]);
            if hosts == [host, peer] || hosts == [peer, host] {
                reset_connection([forward, reverse]);
            }
        }
    }
}
