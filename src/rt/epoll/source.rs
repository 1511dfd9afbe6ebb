//! A socket that is registered with the core's poller, and non-blocking calls on it.

use std::io;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use super::poller::{Direction, Poller, Readiness};

/// A socket that is registered with a [`Poller`] until it is dropped.
pub(super) struct Source/*>RegisteredSocket*/<S: AsRawFd> {
    socket: S,
    poller: Rc<Poller>,
    /// The socket's token in the poller.
    key: usize,
    readiness: Rc<Readiness>,
    /// The most system calls per turn in each direction.
    calls_max/*>calls_per_turn_max*/: u32,
}

impl<S: AsRawFd> Source<S> {
    pub(super) fn new(poller: &Rc<Poller>, socket: S, calls_per_turn_max: u32) -> io::Result<Self> {
        let (key, readiness) = poller.add(&socket)?;
        Ok(Self {
            socket,
            poller: Rc::clone(poller),
            key,
            readiness,
            calls_max: calls_per_turn_max,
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

    /// Runs a receive or accept once the socket is readable. On `WouldBlock`, the task waits again.
    pub(super) fn poll_input<T>(
        &self,
        cx: &mut Context<'_>,
        call: impl FnMut(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        self.poll(&self.readiness.input, cx, call)
    }

    /// Runs a call once the socket is writable. On `WouldBlock`, the task waits again.
    pub(super) fn poll_output<T>(
        &self,
        cx: &mut Context<'_>,
        call: impl FnMut(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        self.poll(&self.readiness.output, cx, call)
    }

    /// Runs `call` once `direction` is ready, and retries it after `WouldBlock` or a signal.
    fn poll/*>poll_io*/<T>(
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
