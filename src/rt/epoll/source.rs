//! A socket that the core's poller watches, and calls on it that never block.

use std::io;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use super::poller::{Direction, Poller, Readiness};

pub(super) struct Source<S: AsRawFd> {
    socket: S,
    poller: Rc<Poller>,
    key: usize,
    readiness: Rc<Readiness>,
    /// Per turn and direction.
    calls_max: u32,
}

impl<S: AsRawFd> Source<S> {
    pub(super) fn new(poller: &Rc<Poller>, socket: S, calls_max: u32) -> io::Result<Self> {
        let (key, readiness) = poller.add(&socket)?;
        Ok(Self {
            socket,
            poller: Rc::clone(poller),
            key,
            readiness,
            calls_max,
        })
    }

    pub(super) fn socket(&self) -> &S {
        &self.socket
    }

    pub(super) fn poller(&self) -> &Rc<Poller> {
        &self.poller
    }

    pub(super) fn readiness(&self) -> &Readiness {
        &self.readiness
    }

    /// Makes a call that takes from the socket. `WouldBlock` makes the task wait for more to arrive.
    pub(super) fn poll_input<T>(
        &self,
        cx: &mut Context<'_>,
        call: impl FnMut(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        self.poll(&self.readiness.input, cx, call)
    }

    /// Makes a call that gives to the socket. `WouldBlock` makes the task wait for room.
    pub(super) fn poll_output<T>(
        &self,
        cx: &mut Context<'_>,
        call: impl FnMut(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        self.poll(&self.readiness.output, cx, call)
    }

    fn poll<T>(
        &self,
        direction: &Direction,
        cx: &mut Context<'_>,
        mut call: impl FnMut(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            ready!(direction.poll_call(self.poller.turn(), self.calls_max, cx));
            match call(&self.socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => direction.block(),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                outcome => return Poll::Ready(outcome),
            }
        }
    }
}

impl<S: AsRawFd> Drop for Source<S> {
    fn drop(&mut self) {
        self.poller.remove(&self.socket, self.key);
    }
}
