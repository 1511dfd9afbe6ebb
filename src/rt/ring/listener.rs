//! Listening sockets on the ring, with a multishot accept that is armed on demand.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::driver::RingDriver;
use super::slot::OpId;
use super::socket::RingStream;
use crate::backend::ListenerBackend;
use crate::executor::ExecutorCore;
use crate::sys;

/// A listening socket on a ring. One accept at a time.
pub(crate) struct RingListener(Rc<ListenerState>);

/// The state that a [`RingListener`] shares with its accept futures.
struct ListenerState {
    core: Rc<ExecutorCore<RingDriver>>,
    fd: Rc<OwnedFd>,
    local_addr: SocketAddr,
    /// The multishot accept in flight. It outlives the futures that wait for it, so that a
    /// dropped accept loses no connection.
    accept_op: Cell<Option<OpId>>,
}

impl RingListener {
    /// Listens on `address` with SO_REUSEPORT.
    pub(super) fn bind(
        core: Rc<ExecutorCore<RingDriver>>,
        address: SocketAddr,
    ) -> io::Result<Self> {
        let listener = TcpListener::from(sys::listen(address)?);
        let local_addr = listener.local_addr()?;
        Ok(Self(Rc::new(ListenerState {
            core,
            fd: Rc::new(OwnedFd::from(listener)),
            local_addr,
            accept_op: Cell::new(None),
        })))
    }
}

impl ListenerState {
    /// Polls for the next connection, and arms a multishot accept if none is in flight.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<OwnedFd>> {
        let driver = self.core.reactor();
        loop {
            let op_id = match self.accept_op.get() {
                Some(op_id) => op_id,
                None => match driver.arm_accept(&self.fd) {
                    Some(op_id) => op_id,
                    None => return Poll::Ready(Err(io::ErrorKind::ResourceBusy.into())),
                },
            };
            self.accept_op.set(Some(op_id));

            match driver.poll_accept(op_id, cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(connection)) => return Poll::Ready(connection),
                // The accept has ended with an error that was already returned, or because we
                // cancelled it.
                Poll::Ready(None) => self.accept_op.set(None),
            }
        }
    }
}

impl Drop for ListenerState {
    fn drop(&mut self) {
        if let Some(op_id) = self.accept_op.get() {
            self.core.reactor().abandon_accept(op_id);
        }
    }
}

impl ListenerBackend for RingListener {
    type Stream = RingStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0.local_addr)
    }

    fn accept(&self) -> impl Future<Output = io::Result<RingStream>> + 'static {
        let listening = Rc::clone(&self.0);
        async move {
            loop {
                let fd = poll_fn(|cx| listening.poll_accept(cx)).await?;
                let connection = TcpStream::from(fd);

                // Skip a connection that the peer has already closed.
                let Ok(peer) = connection.peer_addr() else {
                    continue;
                };
                let fd = Rc::new(OwnedFd::from(connection));
                if let Ok(stream) = RingStream::new(Rc::clone(&listening.core), fd, peer) {
                    return Ok(stream);
                }
            }
        }
    }
}
