//! A handle to a connection that can be sent to another core.

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, OwnedFd};

/// A second handle to a connected socket, which belongs to no core.
///
/// [`Runtime::export_socket`](crate::Runtime::export_socket) creates it, and
/// [`Runtime::import_socket`](crate::Runtime::import_socket) turns it into a stream of another
/// core. The connection stays open until it is closed, or until all its handles are dropped.
pub struct PortableSocket(Box<dyn Any + Send>);

/// The content of a [`PortableSocket`] on a real host.
pub(crate) struct SocketDescriptor {
    pub(crate) fd: OwnedFd,
    pub(crate) peer: SocketAddr,
}

impl PortableSocket {
    /// Wraps a backend's own representation of a socket.
    pub fn new(socket: impl Any + Send) -> Self {
        Self(Box::new(socket))
    }

    /// Returns the value that was passed to [`PortableSocket::new`].
    ///
    /// # Errors
    /// `InvalidInput` if the value has another type, because another backend has exported it.
    pub fn downcast<T: Any>(self) -> io::Result<T> {
        match self.0.downcast() {
            Ok(socket) => Ok(*socket),
            Err(_) => Err(io::ErrorKind::InvalidInput.into()),
        }
    }

    /// Duplicates the descriptor of a socket that is connected to `peer`.
    pub(crate) fn duplicate(fd: BorrowedFd<'_>, peer: SocketAddr) -> io::Result<Self> {
        let fd = fd.try_clone_to_owned()?;
        Ok(Self::new(SocketDescriptor { fd, peer }))
    }
}
