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
use crate::world::{Event, Queue, World};

/// The combined size of the send and receive buffers of one direction.
const PIPE_BYTES/*>PIPE_CAPACITY_BYTES*/: usize = 256 << 10;
/// The TCP window: the bytes that can be delivered without an acknowledgement.
const WINDOW_BYTES: usize = 64 << 10;
/// The maximum number of bytes that one write accepts.
const WRITE_BYTES_MAX: usize = 64 << 10;
/// The probability that a write accepts at most [`SHORT_WRITE_BYTES_MAX`] bytes.
const SHORT_WRITE_PER_MILLE: u64 = 100;
const SHORT_WRITE_BYTES_MAX: u64 = 1000;
/// The delay before the first retransmission. It doubles with each further one.
const AGAIN_MIN/*>RETRANSMIT_DELAY_MIN*/: Duration = Duration::from_millis(200);
const AGAIN_MAX/*>RETRANSMIT_DELAY_MAX*/: Duration = Duration::from_secs(120);

/// One direction of a simulated TCP connection.
#[derive(Default)]
pub(crate) struct Pipe {
    /// The index of the sending host.
    from: usize,
    /// The index of the receiving host.
    to: usize,
    /// The chunks that were sent and have not arrived yet. `None` marks the end of the stream
    /// (FIN).
    underway/*>in_flight*/: Queue<Option<Bytes>>,
    underway_bytes/*>in_flight_bytes*/: usize,
    /// The number of chunks whose travel time has passed. They arrive as soon as the link allows.
    due/*>due_chunks*/: usize,
    /// The current retransmission backoff, while delivery is blocked.
    again/*>retransmit_delay*/: Option<Duration>,
    /// The bytes that were delivered while the reverse link was cut.
    unacknowledged/*>unacknowledged_bytes*/: usize,
    /// When the last chunk has left the sender, given the bandwidth of the link.
    left_at/*>last_departure*/: Monotonic,
    /// When the last chunk is due at the receiver.
    arrives_at/*>last_arrival*/: Monotonic,
    /// The bytes that have arrived and are not read yet.
    arrived/*>receive_buffer*/: BytesMut,
    sender_closed: bool,
    /// Whether the end of the stream has reached the receiver.
    ended/*>fin_received*/: bool,
    receiver_closed: bool,
    /// Whether the receiver's close has reached the sender, so that writes fail with `BrokenPipe`.
    refused/*>is_broken*/: bool,
    /// Whether the receiver's machine has lost power, and with it the state of this connection.
    forgotten/*>receiver_lost_power*/: bool,
    /// Whether the connection was reset, which both ends see as an error.
    reset/*>is_reset*/: bool,
    /// The task that waits for buffer space.
    sender/*>sender_waker*/: Option<Waker>,
    /// The task that waits for data.
    receiver/*>receiver_waker*/: Option<Waker>,
}

impl Pipe {
    /// Returns how many more bytes the pipe can buffer.
    fn room/*>free_bytes*/(&self) -> usize {
        PIPE_BYTES.saturating_sub(self.underway_bytes + self.arrived.len())
    }

    /// Takes the wakers of the blocked sender and the blocked receiver.
    fn wakers/*>take_wakers*/(&mut self) -> [Option<Waker>; 2] {
        [self.sender.take(), self.receiver.take()]
    }

    /// Takes up to `bytes_max` bytes that have arrived. An empty buffer means the end of the
    /// stream.
    pub(crate) fn receive/*>poll_receive*/(&mut self, cx: &Context<'_>, bytes_max: usize) -> Poll<io::Result<BytesMut>> {
        if self.receiver_closed {
            return Poll::Ready(Ok(BytesMut::new()));
        }
        if self.arrived.is_empty() && !self.ended {
            if self.reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            self.receiver = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = self.arrived.len().min(bytes_max);
        Poll::Ready(Ok(self.arrived.split_to(count)))
    }

    /// Takes the waker of the task that waits for buffer space.
    pub(crate) fn sender/*>take_sender_waker*/(&mut self) -> Option<Waker> {
        self.sender.take()
    }
}

pub(crate) fn wake/*>wake_all*/(wakers: impl IntoIterator<Item = Option<Waker>>) {
    for waker in wakers.into_iter().flatten() {
        waker.wake();
    }
}

/// Weak references to both directions of a connection, through which the network can reset it.
pub(crate) struct Wire/*>WeakConnection*/([WeakShared<Pipe>; 2]);

/// One end of a simulated TCP connection.
#[derive(Clone)]
pub(crate) struct End/*>TcpEndpoint*/ {
    pub(crate) sim: Sim,
    out/*>outgoing*/: Shared<Pipe>,
    pub(crate) into/*>incoming*/: Shared<Pipe>,
    /// The generation of the process that owns this end.
    life/*>generation*/: u64,
}

impl End {
    /// Creates a connection between two hosts, and returns their ends in the same order.
    pub(crate) fn pair(sim: &Sim, hosts: [usize; 2]) -> [Self; 2] {
        let pipe = |from, to| {
            Shared::new(Pipe {
                from,
                to,
                ..Pipe::default()
            })
        };
        let forward = pipe(hosts[0], hosts[1]);
        let reverse = pipe(hosts[1], hosts[0]);
        let generations = sim.0.with(|world| {
            let connections = &mut world.links.wires;
            // Prune the connections that no longer exist.
            connections.retain(|connection| connection.0[0].upgrade().is_some());
            connections.push(Wire([forward.downgrade(), reverse.downgrade()]));
            hosts.map(|host| world.hosts[host].life)
        });
        let end = |outgoing: &Shared<Pipe>, incoming: &Shared<Pipe>, generation| Self {
            sim: sim.clone(),
            out: outgoing.clone(),
            into: incoming.clone(),
            life: generation,
        };
        [end(&forward, &reverse, generations[0]), end(&reverse, &forward, generations[1])]
    }

    /// Closes both directions, and notifies the peer unless this host has lost power.
    pub(crate) fn close(&self) {
        let host = self.out.with(|pipe| pipe.from);
        let lost_power = self.sim.0.with(|world| {
            let host = world.host(host);
            host.dark && host.life != self.life
        });
        if lost_power {
            // A machine without power sends no FIN, and does not retransmit what was in flight.
            self.out.with(|pipe| pipe.underway.clear());
            self.into.with(|pipe| pipe.forgotten = true);
            return;
        }
        let is_first_close = self.out.with(|pipe| {
            let is_first_close = !std::mem::replace(&mut pipe.sender_closed, true);
            if is_first_close {
                pipe.underway.push_back(None);
            }
            is_first_close
        });
        let outgoing = self.out.with(Pipe::wakers);
        let incoming = self.into.with(|pipe| {
            pipe.receiver_closed = true;
            pipe.receiver.take()
        });
        if is_first_close {
            // The first arrival carries the FIN. The second makes the peer's writes fail.
            self.carry(0);
            self.other().carry(0);
        }
        wake(outgoing.into_iter().chain([incoming]));
    }

    /// Sends a prefix of `part`, and removes that prefix from `part`. Pending while the buffer is
    /// full.
    pub(crate) fn push/*>poll_send*/(&self, part: &mut Bytes, cx: &Context<'_>) -> Poll<io::Result<()>> {
        let bytes_max = self.sim.0.with(|world| {
            if world.random.chance(SHORT_WRITE_PER_MILLE) {
                1 + world.random.below(SHORT_WRITE_BYTES_MAX) as usize
            } else {
                WRITE_BYTES_MAX
            }
        });
        let accepted = self.out.with(|pipe| {
            if pipe.reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if pipe.sender_closed || pipe.refused {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            let count = pipe.room().min(part.len()).min(bytes_max);
            if count == 0 {
                pipe.sender = Some(cx.waker().clone());
                return Poll::Pending;
            }
            // Copy the bytes as a kernel does, so that the pipe holds no reference to the sender's
            // buffer.
            let chunk = Bytes::copy_from_slice(&part.split_to(count));
            pipe.underway_bytes += count;
            pipe.underway.push_back(Some(chunk));
            Poll::Ready(Ok(count))
        });
        accepted.map_ok(|count| self.carry(count))
    }

    /// Returns this end with its two directions swapped, to act on the peer's outgoing pipe.
    fn other/*>reversed*/(&self) -> Self {
        Self {
            sim: self.sim.clone(),
            out: self.into.clone(),
            into: self.out.clone(),
            life: self.life,
        }
    }

    /// Schedules the arrival of the next chunk, which has a size of `bytes`. It never overtakes an
    /// earlier chunk.
    fn carry/*>schedule_arrival*/(&self, bytes: usize) {
        let (from, to) = self.out.with(|pipe| (pipe.from, pipe.to));
        let (departure, arrival) = self.out.with(|pipe| (pipe.left_at, pipe.arrives_at));
        let end = self.clone();
        let (departure, arrival) = self.sim.0.with(|world| {
            let departure = departure.max(world.now) + world.links.pace(from, to, bytes);
            let latency = world.latency(5, 60) + world.links.delay(from, to, &mut world.random);
            let arrival = arrival.max(departure + latency);
            let arrive = Box::new(move |_: &Sim| end.arrive());
            world.at(arrival, Event::Call(arrive));
            (departure, arrival)
        });
        self.out.with(|pipe| {
            pipe.left_at = departure;
            pipe.arrives_at = arrival;
        });
    }

    /// Marks one more chunk as due, and delivers it unless a retransmission is already scheduled.
    fn arrive/*>handle_arrival*/(&self) {
        let awaits_retransmit = self.out.with(|pipe| {
            pipe.due += 1;
            pipe.again.is_some()
        });
        if !awaits_retransmit {
            self.deliver();
        }
    }

    /// Delivers all chunks that are due, or schedules a retransmission if delivery is blocked.
    fn deliver/*>deliver_due*/(&self) {
        while self.deliver_next() {}
    }

    /// Tries to deliver one chunk. Returns true if that succeeded and another chunk is due.
    fn deliver_next(&self) -> bool {
        let (from, to, unacknowledged) = self.out.with(|pipe| {
            let next = pipe.underway.front().and_then(Option::as_ref);
            let next = next.map_or(0, Bytes::len);
            (pipe.from, pipe.to, pipe.unacknowledged + next)
        });
        let (can_deliver, acknowledged) = self.sim.0.with(|world| {
            let reverse = !world.links.is_cut(to, from);
            let forward = !world.links.is_cut(from, to) && is_up(world, to);
            // While the reverse link is cut, no acknowledgements return. Delivery then stops after
            // one window.
            (forward && (reverse || unacknowledged <= WINDOW_BYTES), reverse)
        });
        if !can_deliver {
            self.send_again();
            return false;
        }
        if self.out.with(|pipe| pipe.forgotten) {
            // The receiver has rebooted, and responds to the unknown connection with a reset.
            reset([&self.out, &self.into]);
            return false;
        }
        let (wakers, has_more) = self.out.with(|pipe| {
            pipe.again = None;
            pipe.unacknowledged = if acknowledged { 0 } else { unacknowledged };
            pipe.due = pipe.due.saturating_sub(1);
            match pipe.underway.pop_front() {
                Some(Some(chunk)) => {
                    pipe.underway_bytes -= chunk.len();
                    pipe.arrived.extend_from_slice(&chunk);
                }
                Some(None) => pipe.ended = true,
                None => {}
            }
            pipe.refused |= pipe.receiver_closed;
            let sender = pipe.refused.then(|| pipe.sender.take()).flatten();
            ([sender, pipe.receiver.take()], pipe.due > 0)
        });
        wake(wakers);
        has_more
    }

    /// Schedules another delivery attempt, with exponential backoff.
    fn send_again/*>schedule_retransmit*/(&self) {
        let delay = self.out.with(|pipe| {
            let delay = pipe
                .again
                .map_or(AGAIN_MIN, |delay| (delay * 2).min(AGAIN_MAX));
            pipe.again = Some(delay);
            delay
        });
        let end = self.clone();
        let retransmit = Event::Call(Box::new(move |_: &Sim| end.deliver()));
        self.sim.0.with(|world| world.after(delay, retransmit));
    }
}

/// Returns whether a machine has power. After a power loss, it is up again once its next process
/// starts.
pub(crate) fn is_up/*>has_power*/(world: &World, host: usize) -> bool {
    let generation = world.hosts[host].life;
    let mut cores = world.cores.iter();
    !world.hosts[host].dark || cores.any(|core| core.host == host && core.life == generation)
}

/// Resets both directions of a connection: discards the data in flight, and wakes the blocked
/// tasks.
fn reset/*>reset_connection*/(pipes: [&Shared<Pipe>; 2]) {
    for pipe in pipes {
        let wakers = pipe.with(|pipe| {
            pipe.reset = true;
            pipe.underway.clear();
            pipe.wakers()
        });
        wake(wakers);
    }
}

impl Sim {
    /// Resets all connections between two hosts, like a firewall that has lost its state. Each end
    /// gets an error, and the data in flight is lost.
    pub fn reset_streams(&self, host: usize, peer: usize) {
        let connections = self.links(|links| {
            let connections = links.wires.iter();
            let connections =
                connections.filter_map(|Wire([forward, reverse])| Some([forward.upgrade()?, reverse.upgrade()?]));
            connections.collect::<Vec<_>>()
        });
        for [forward, reverse] in &connections {
            let hosts = forward.with(|pipe| [pipe.from, pipe.to]);
            if hosts == [host, peer] || hosts == [peer, host] {
                reset([forward, reverse]);
            }
        }
    }
}
