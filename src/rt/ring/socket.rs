//! Connected sockets on the ring.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};

use super::driver::Driver;
use super::ops::{self, Expect};
use crate::executor::Core;
use crate::{Stream, sys};

/// A connected socket on a ring.
#[derive(Clone)]
pub(crate) struct RingStream(Rc<Socket>);

/// The socket that all clones of a [`RingStream`] share.
struct Socket/*>RingConnection*/ {
    core: Rc<Core<Driver>>,
    fd: Rc<OwnedFd>,
    peer: SocketAddr,
    expect/*>receive_hint*/: Cell<Expect>,
}

impl RingStream {
    /// Wraps a socket that is connected to `peer`, and sets TCP_NODELAY.
    pub(super) fn new(
        core: Rc<Core<Driver>>,
        fd: Rc<OwnedFd>,
        peer: SocketAddr,
    ) -> io::Result<Self> {
        sys::set_nodelay(&fd)?;
        Ok(Self(Rc::new(Socket {
            core,
            fd,
            peer,
            expect: Cell::new(Expect::Silence),
        })))
    }

    /// Opens a TCP connection to `address`.
    #[expect(
        clippy::manual_async_fn,
        reason = "an async fn would hold its arguments twice"
    )]
    pub(super) fn connect(
        core: Rc<Core<Driver>>,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Self>> {
        async move {
            let fd = Rc::new(sys::tcp_socket(address)?);
            ops::connect(core.reactor(), &fd, address).await?;
            Self::new(core, fd, address)
        }
    }
}

impl Stream for RingStream {
    fn peer_addr(&self) -> SocketAddr {
        self.0.peer
    }

    fn recv(&self, buf: BytesMut) -> impl Future<Output = (io::Result<usize>, BytesMut)> + 'static {
        let socket = Rc::clone(&self.0);
        async move {
            let hint = socket.expect.get();
            let (result, buf, hint) =
                ops::receive(socket.core.reactor(), &socket.fd, buf, hint).await;
            socket.expect.set(hint);
            (result, buf)
        }
    }

    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + 'static {
        let socket = Rc::clone(&self.0);
        async move { ops::send(socket.core.reactor(), &socket.fd, parts).await }
    }

    fn close(&self) {
        sys::shutdown(&*self.0.fd);
    }
}
