//! Reserves a port for one process, although each of its cores listens there with SO_REUSEPORT.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use crate::sys;

/// A port that no other process can listen on until this is dropped.
///
/// The cores of this process still can, because the kernel only requires SO_REUSEPORT on both
/// sockets. Another process first tries the port without that option, and fails.
pub struct PortReservation {
    _socket: OwnedFd,
}

impl PortReservation {
    /// Reserves the port of `address` for this process.
    ///
    /// If two processes try at the same moment, the kernel lets only one of them `listen`.
    /// Afterwards the socket stays bound, and accepts no connections.
    ///
    /// # Errors
    /// `AddrInUse` if another socket listens there or reserves the port. Any other error of the
    /// kernel.
    pub fn reserve(address: SocketAddr) -> io::Result<Self> {
        let socket = sys::tcp_socket(address)?;
        // Connections of an earlier process may still linger on the port.
        sys::set_reuse_address(&socket, true)?;
        sys::bind_and_listen(&socket, address)?;
        sys::set_reuse_address(&socket, false)?;

        // Stop listening but stay bound, and only now allow the cores to share the port.
        sys::shutdown(&socket);
        sys::set_reuse_port(&socket)?;
        Ok(Self { _socket: socket })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::sync::Barrier;
    use std::thread;

    use super::*;

    fn free_port() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.local_addr().unwrap()
    }

    #[test]
    fn a_held_port_is_for_the_cores_of_its_holder() {
        let address = free_port();
        let reservation = PortReservation::reserve(address).unwrap();
        assert!(PortReservation::reserve(address).is_err());
        let wildcard = SocketAddr::new([0, 0, 0, 0].into(), address.port());
        assert!(PortReservation::reserve(wildcard).is_err());

        let cores = [(); 2].map(|()| TcpListener::from(sys::listen(address).unwrap()));
        assert!(PortReservation::reserve(address).is_err());

        // The reserving socket takes no connections away from the cores.
        let clients: Vec<_> = (0..8).map(|_| TcpStream::connect(address)).collect();
        let mut accepted = 0;
        for core in &cores {
            core.set_nonblocking(true).unwrap();
            accepted += std::iter::from_fn(|| core.accept().ok()).count();
        }
        assert_eq!(accepted, clients.iter().flatten().count());
        assert_eq!(accepted, 8);

        drop((cores, clients, reservation));
        PortReservation::reserve(address).unwrap();
    }

    #[test]
    fn at_most_one_of_concurrent_reservations_succeeds() {
        let address = free_port();
        for _ in 0..200 {
            let barrier = Barrier::new(3);
            let taken = thread::scope(|scope| {
                let reserve = || {
                    barrier.wait();
                    PortReservation::reserve(address).ok()
                };
                let threads = [(); 3].map(|()| scope.spawn(reserve));
                threads.map(|handle| handle.join().unwrap())
            });
            assert!(taken.iter().flatten().count() <= 1);
        }
    }
}
