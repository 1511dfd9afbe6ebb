//! Name resolution and local addresses on a real machine.

use std::future::ready;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};

use crate::backend::Boxed;

/// The port to which a UDP socket connects to look up a route. Any port would do.
const ROUTE_LOOKUP_PORT: u16 = 9292;

/// Resolves a host name or a literal IP address. A name server may take seconds, so each lookup has
/// its own thread, and one that hangs delays nothing else.
pub(crate) fn resolve(host: &str) -> Boxed<io::Result<Vec<IpAddr>>> {
    if let Ok(address) = host.parse() {
        return Box::pin(ready(Ok(vec![address])));
    }

    let host = host.to_owned();
    let (sender, receiver) = flume::bounded(1);
    let thread = std::thread::Builder::new().name("resolver".into());
    // The caller may have given up.
    let started = thread.spawn(move || drop(sender.send((host, 0).to_socket_addrs())));

    Box::pin(async move {
        started?;
        let addresses = receiver.recv_async().await.map_err(io::Error::other)??;
        Ok(addresses.map(|address| address.ip()).collect())
    })
}

/// Returns the local address from which this machine reaches `destination`.
pub(crate) fn source_address(destination: IpAddr) -> io::Result<IpAddr> {
    let unspecified: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };

    let socket = UdpSocket::bind((unspecified, 0))?;
    // Connecting a UDP socket selects a route and sends nothing.
    socket.connect((destination, ROUTE_LOOKUP_PORT))?;
    Ok(socket.local_addr()?.ip())
}

/// Whether `address` belongs to this machine.
///
/// A bind alone proves nothing, because `ip_nonlocal_bind` allows any address. But IPv4 has no
/// route from another machine's address, and IPv6 reaches a local address from that same address.
/// The UDP socket takes no port from any listener.
pub(crate) fn has_address(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok_and(|socket| match address {
        _ if address.is_loopback() => true,
        IpAddr::V4(_) => socket.connect((address, ROUTE_LOOKUP_PORT)).is_ok(),
        IpAddr::V6(_) => source_address(address).is_ok_and(|from| from == address),
    })
}
