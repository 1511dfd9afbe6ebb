//! The two ways of a connection, each with a sender, a receiver, and bytes on their way.
//!
//! What a machine's kernel does for TCP happens here: it sends again what was lost, ever more seldom;
//! it answers with a reset what comes for a connection that it does not know. A machine that loses its
//! power says nothing, so the other end takes the connection for open.

use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::Monotonic;
use corelog_rt::{Shared, WeakShared};

use crate::executor::Sim;
use crate::world::{Event, Queue, World};

/// What both ends buffer for one way.
const PIPE_BYTES: usize = 256 << 10;
/// What a sender has on its way before the first acknowledgement.
const WINDOW_BYTES: usize = 64 << 10;
/// When a kernel first sends again; the wait doubles each time.
const AGAIN_MIN: Duration = Duration::from_millis(200);
const AGAIN_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(crate) struct Pipe {
    from: usize,
    to: usize,
    /// Sent and not arrived; None is the end.
    underway: Queue<Option<Bytes>>,
    underway_bytes: usize,
    /// How much of it is there as soon as the way is open.
    due: usize,
    /// The wait before it is sent again, while the way is not open.
    again: Option<Duration>,
    /// Arrived while no acknowledgement came back.
    unacknowledged: usize,
    /// When all that was sent has left, at the pace of the way.
    left_at: Monotonic,
    /// When the last of it arrives.
    arrives_at: Monotonic,
    arrived: BytesMut,
    sender_closed: bool,
    /// The end has arrived.
    ended: bool,
    receiver_closed: bool,
    /// The sender knows that the receiver has closed.
    refused: bool,
    /// The receiver's machine lost its power, and knows nothing of this connection.
    forgotten: bool,
    /// Both ends know that the connection is broken.
    reset: bool,
    sender: Option<Waker>,
    receiver: Option<Waker>,
}

impl Pipe {
    fn room(&self) -> usize {
        PIPE_BYTES.saturating_sub(self.underway_bytes + self.arrived.len())
    }

    fn wakers(&mut self) -> [Option<Waker>; 2] {
        [self.sender.take(), self.receiver.take()]
    }

    /// What a receive gets: bytes, the end, or an error.
    pub(crate) fn receive(&mut self, cx: &Context<'_>, most: usize) -> Poll<io::Result<BytesMut>> {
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
        let count = self.arrived.len().min(most);
        Poll::Ready(Ok(self.arrived.split_to(count)))
    }

    /// Whoever waits for room.
    pub(crate) fn sender(&mut self) -> Option<Waker> {
        self.sender.take()
    }
}

pub(crate) fn wake(wakers: impl IntoIterator<Item = Option<Waker>>) {
    for waker in wakers.into_iter().flatten() {
        waker.wake();
    }
}

/// A connection as the network knows it, to break it.
pub(crate) struct Wire([WeakShared<Pipe>; 2]);

/// One end of a connection.
#[derive(Clone)]
pub(crate) struct End {
    pub(crate) sim: Sim,
    out: Shared<Pipe>,
    pub(crate) into: Shared<Pipe>,
    /// Of the process that it belongs to.
    life: u64,
}

impl End {
    /// Both ends of a connection between two hosts.
    pub(crate) fn pair(sim: &Sim, hosts: [usize; 2]) -> [Self; 2] {
        let pipe = |from, to| {
            Shared::new(Pipe {
                from,
                to,
                ..Pipe::default()
            })
        };
        let there = pipe(hosts[0], hosts[1]);
        let back = pipe(hosts[1], hosts[0]);
        let lives = sim.0.with(|world| {
            let wires = &mut world.links.wires;
            wires.retain(|wire| wire.0[0].upgrade().is_some());
            wires.push(Wire([there.downgrade(), back.downgrade()]));
            hosts.map(|host| world.hosts[host].life)
        });
        let end = |out: &Shared<Pipe>, into: &Shared<Pipe>, life| Self {
            sim: sim.clone(),
            out: out.clone(),
            into: into.clone(),
            life,
        };
        [end(&there, &back, lives[0]), end(&back, &there, lives[1])]
    }

    pub(crate) fn close(&self) {
        let host = self.out.with(|pipe| pipe.from);
        let dark = self.sim.0.with(|world| {
            let host = world.host(host);
            host.dark && host.life != self.life
        });
        if dark {
            // Nobody is left to say anything, or to send again what was on its way.
            self.out.with(|pipe| pipe.underway.clear());
            self.into.with(|pipe| pipe.forgotten = true);
            return;
        }
        let first = self.out.with(|pipe| {
            let first = !std::mem::replace(&mut pipe.sender_closed, true);
            if first {
                pipe.underway.push_back(None);
            }
            first
        });
        let out = self.out.with(Pipe::wakers);
        let into = self.into.with(|pipe| {
            pipe.receiver_closed = true;
            pipe.receiver.take()
        });
        if first {
            self.carry(0);
            self.other().carry(0);
        }
        wake(out.into_iter().chain([into]));
    }

    /// Takes some of `part` on its way; what was taken is cut off.
    pub(crate) fn push(&self, part: &mut Bytes, cx: &Context<'_>) -> Poll<io::Result<()>> {
        let most = self.sim.0.with(|world| {
            if world.random.chance(100) {
                1 + world.random.below(1000) as usize
            } else {
                64 << 10
            }
        });
        let taken = self.out.with(|pipe| {
            if pipe.reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if pipe.sender_closed || pipe.refused {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            let count = pipe.room().min(part.len()).min(most);
            if count == 0 {
                pipe.sender = Some(cx.waker().clone());
                return Poll::Pending;
            }
            // Copied, as a kernel does: the sender's parts are its own again.
            let chunk = Bytes::copy_from_slice(&part.split_to(count));
            pipe.underway_bytes += count;
            pipe.underway.push_back(Some(chunk));
            Poll::Ready(Ok(count))
        });
        taken.map_ok(|count| self.carry(count))
    }

    fn other(&self) -> Self {
        Self {
            sim: self.sim.clone(),
            out: self.into.clone(),
            into: self.out.clone(),
            life: self.life,
        }
    }

    /// The next thing underway, of so many bytes, arrives after a while, and not before what was sent
    /// earlier.
    fn carry(&self, bytes: usize) {
        let (from, to) = self.out.with(|pipe| (pipe.from, pipe.to));
        let (left_at, arrives_at) = self.out.with(|pipe| (pipe.left_at, pipe.arrives_at));
        let end = self.clone();
        let (left_at, arrives_at) = self.sim.0.with(|world| {
            let left_at = left_at.max(world.now) + world.links.pace(from, to, bytes);
            let travel = world.latency(5, 60) + world.links.delay(from, to, &mut world.random);
            let arrives_at = arrives_at.max(left_at + travel);
            let arrive = Box::new(move |_: &Sim| end.arrive());
            world.at(arrives_at, Event::Call(arrive));
            (left_at, arrives_at)
        });
        self.out.with(|pipe| {
            pipe.left_at = left_at;
            pipe.arrives_at = arrives_at;
        });
    }

    fn arrive(&self) {
        let waits = self.out.with(|pipe| {
            pipe.due += 1;
            pipe.again.is_some()
        });
        if !waits {
            self.deliver();
        }
    }

    /// All that is due arrives, or is sent again later.
    fn deliver(&self) {
        while self.deliver_next() {}
    }

    /// Whether more is due, and may arrive now.
    fn deliver_next(&self) -> bool {
        let (from, to, unacknowledged) = self.out.with(|pipe| {
            let next = pipe.underway.front().and_then(Option::as_ref);
            let next = next.map_or(0, Bytes::len);
            (pipe.from, pipe.to, pipe.unacknowledged + next)
        });
        let (passes, acknowledged) = self.sim.0.with(|world| {
            let back = !world.links.is_cut(to, from);
            let there = !world.links.is_cut(from, to) && is_up(world, to);
            (there && (back || unacknowledged <= WINDOW_BYTES), back)
        });
        if !passes {
            self.send_again();
            return false;
        }
        if self.out.with(|pipe| pipe.forgotten) {
            reset([&self.out, &self.into]);
            return false;
        }
        let (wakers, is_more) = self.out.with(|pipe| {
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
        is_more
    }

    fn send_again(&self) {
        let wait = self.out.with(|pipe| {
            let wait = pipe
                .again
                .map_or(AGAIN_MIN, |wait| (wait * 2).min(AGAIN_MAX));
            pipe.again = Some(wait);
            wait
        });
        let end = self.clone();
        let again = Event::Call(Box::new(move |_: &Sim| end.deliver()));
        self.sim.0.with(|world| world.after(wait, again));
    }
}

/// Whether a machine has power: one that lost it is up again with the next process.
pub(crate) fn is_up(world: &World, host: usize) -> bool {
    let life = world.hosts[host].life;
    let mut cores = world.cores.iter();
    !world.hosts[host].dark || cores.any(|core| core.host == host && core.life == life)
}

fn reset(pipes: [&Shared<Pipe>; 2]) {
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
    /// Breaks the connections between two hosts, as a firewall does that has forgotten them: each
    /// end gets an error, and what was on its way is lost.
    pub fn reset_streams(&self, one: usize, other: usize) {
        let wires = self.links(|links| {
            let wires = links.wires.iter();
            let wires =
                wires.filter_map(|Wire([there, back])| Some([there.upgrade()?, back.upgrade()?]));
            wires.collect::<Vec<_>>()
        });
        for [there, back] in &wires {
            let hosts = there.with(|pipe| [pipe.from, pipe.to]);
            if hosts == [one, other] || hosts == [other, one] {
                reset([there, back]);
            }
        }
    }
}
