//! A core's epoll instance: waits for sockets, for the timer and for other threads, and wakes the tasks that can go on.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use corelog_base::Monotonic;
use slab::Slab;

use super::syscalls::{self, Event, Wait};
use crate::sys;

/// Events that one turn takes. The others stay in the kernel for the next turn.
const EVENTS_MAX: usize = 512;
/// The tokens of the timer and of the bell. Any other token is the key of a socket.
const TIMER: u64 = u64::MAX;
const BELL: u64 = u64::MAX - 1;

/// After an error or a hang-up, a call in either direction returns at once.
const FAILED: i32 = libc::EPOLLERR | libc::EPOLLHUP;
/// A receive stops short of the end of the stream and of urgent data, and no further event tells of them.
const BOUNDARY: i32 = FAILED | libc::EPOLLRDHUP | libc::EPOLLPRI;

pub(super) struct Poller {
    epoll: OwnedFd,
    /// Ends a park. The limit of `epoll_wait` counts only milliseconds, and seccomp profiles that refuse io_uring may
    /// refuse `epoll_pwait2` too.
    timer: OwnedFd,
    /// When the timer expires. None once its event has been seen.
    alarm: Cell<Option<Monotonic>>,
    /// Bounded by the descriptors of the process.
    sockets: RefCell<Slab<Rc<Readiness>>>,
    events: RefCell<Vec<Event>>,
    /// So many of `events` are not dispatched yet.
    fetched: Cell<usize>,
    turn: Cell<u64>,
}

/// What epoll has said of one socket.
#[derive(Default)]
pub(super) struct Readiness {
    pub(super) input: Direction,
    pub(super) output: Direction,
    has_boundary: Cell<bool>,
}

/// Receiving, or sending. One task waits for it at a time.
#[derive(Default)]
pub(super) struct Direction {
    /// A call would find nothing to do, and epoll will tell when that changes.
    is_blocked: Cell<bool>,
    waker: Cell<Option<Waker>>,
    /// The last turn that had calls, and how many.
    calls: Cell<(u64, u32)>,
}

impl Poller {
    /// Also returns the bell: a signal to it ends a park. The poller hears it for as long as it is open.
    pub(super) fn new() -> io::Result<(Self, OwnedFd)> {
        let epoll = syscalls::epoll()?;
        let timer = syscalls::timer()?;
        let bell = sys::event()?;
        // Neither is ever read: each expiry and each signal is an edge of its own.
        syscalls::watch(&epoll, &timer, libc::EPOLLIN, TIMER)?;
        syscalls::watch(&epoll, &bell, libc::EPOLLIN, BELL)?;
        let poller = Self {
            epoll,
            timer,
            alarm: Cell::new(None),
            sockets: RefCell::default(),
            events: RefCell::new(vec![Event { events: 0, u64: 0 }; EVENTS_MAX]),
            fetched: Cell::new(0),
            turn: Cell::new(0),
        };
        Ok((poller, bell))
    }

    /// Returns the key for [`Self::remove`].
    pub(super) fn add(&self, socket: &impl AsRawFd) -> io::Result<(usize, Rc<Readiness>)> {
        let mut sockets = self.sockets.borrow_mut();
        let interest = libc::EPOLLIN | libc::EPOLLOUT | BOUNDARY;
        syscalls::watch(&self.epoll, socket, interest, sockets.vacant_key() as u64)?;
        let readiness = Rc::new(Readiness::default());
        Ok((sockets.insert(Rc::clone(&readiness)), readiness))
    }

    /// Closing the socket would not be enough: a child process may share it until its `exec`.
    pub(super) fn remove(&self, socket: &impl AsRawFd, key: usize) {
        let removed = syscalls::unwatch(&self.epoll, socket);
        assert!(removed.is_ok(), "the socket was watched: {removed:?}");
        let readiness = self.sockets.borrow_mut().remove(key);
        drop(readiness);
    }

    /// Counts the calls of [`Self::dispatch`].
    pub(super) fn turn(&self) -> u64 {
        self.turn.get()
    }

    /// Fetches events without waiting.
    pub(super) fn poll(&self) {
        self.fetch(Wait::No);
    }

    /// Waits for an event, at most for `limit`. An earlier alarm is left as it is: it costs one idle turn, where setting
    /// the timer for each park would cost a system call per request.
    pub(super) fn park(&self, limit: Duration) {
        let deadline = sys::monotonic() + limit;
        if self.alarm.get().is_none_or(|alarm| alarm > deadline) {
            if let Err(error) = syscalls::set_timer(&self.timer, limit) {
                panic!("the timer of a core failed: {error}");
            }
            self.alarm.set(Some(deadline));
        }
        self.fetch(Wait::Yes);
    }

    fn fetch(&self, wait: Wait) {
        assert_eq!(self.fetched.get(), 0, "an edge is told only once");
        match syscalls::fetch(&self.epoll, &mut self.events.borrow_mut(), wait) {
            Ok(count) => self.fetched.set(count),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => panic!("the epoll instance of a core failed: {error}"),
        }
    }

    /// Wakes the tasks that wait for the fetched events. Returns the number of events.
    pub(super) fn dispatch(&self) -> usize {
        self.turn.set(self.turn.get() + 1);
        let count = self.fetched.take();
        for event in &self.events.borrow()[..count] {
            match event.u64 {
                TIMER => self.alarm.set(None),
                BELL => {}
                key => {
                    // A waker may drop a socket, so the slab is not borrowed while one runs.
                    let readiness = self.sockets.borrow().get(key as usize).cloned();
                    if let Some(readiness) = readiness {
                        readiness.note(event.events.cast_signed());
                    }
                }
            }
        }
        count
    }

    #[cfg(test)]
    pub(super) fn socket_count(&self) -> usize {
        self.sockets.borrow().len()
    }
}

impl Readiness {
    fn note(&self, events: i32) {
        if events & BOUNDARY != 0 {
            self.has_boundary.set(true);
        }
        if events & (libc::EPOLLIN | BOUNDARY) != 0 {
            self.input.unblock();
        }
        if events & (libc::EPOLLOUT | FAILED) != 0 {
            self.output.unblock();
        }
    }

    /// A receive has left room in its buffer. That saves the call which would find the socket empty.
    pub(super) fn note_short_receive(&self) {
        if !self.has_boundary.get() {
            self.input.block();
        }
    }
}

impl Direction {
    /// Ready if a call is worth making now. After `calls_max` in this turn, the task waits for the next turn. Otherwise
    /// a peer that never pauses would keep the core to itself.
    pub(super) fn poll_call(&self, turn: u64, calls_max: u32, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_blocked.get() {
            let known = self
                .waker
                .take()
                .filter(|known| known.will_wake(cx.waker()));
            self.waker.set(known.or_else(|| Some(cx.waker().clone())));
            return Poll::Pending;
        }
        let (last, calls) = self.calls.get();
        let calls = if last == turn { calls } else { 0 };
        if calls >= calls_max {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.calls.set((turn, calls + 1));
        Poll::Ready(())
    }

    pub(super) fn block(&self) {
        self.is_blocked.set(true);
    }

    fn unblock(&self) {
        self.is_blocked.set(false);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
