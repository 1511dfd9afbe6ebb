//! What a real machine says of names and addresses.

use std::future::ready;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};

use crate::backend::Boxed;

/// A route is looked up for a port, and any will do.
const PORT: u16 = 9292;

/// A name server may take seconds. So each look-up has a thread of its own, and one that hangs delays nothing else.
pub(crate) fn resolve(host: &str) -> Boxed<io::Result<Vec<IpAddr>>> {
    if let Ok(address) = host.parse() {
        return Box::pin(ready(Ok(vec![address])));
    }
    let host = host.to_owned();
    let (answer, answered) = flume::bounded(1);
    let thread = std::thread::Builder::new().name("resolver".into());
    // The caller may have given up.
    let started = thread.spawn(move || drop(answer.send((host, 0).to_socket_addrs())));
    Box::pin(async move {
        started?;
        let found = answered.recv_async().await.map_err(io::Error::other)??;
        Ok(found.map(|address| address.ip()).collect())
    })
}

pub(crate) fn source_address(to: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = match to {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((to, PORT))?;
    Ok(socket.local_addr()?.ip())
}

/// With `ip_nonlocal_bind`, any address can be bound. But IPv4 has no route from an address of another machine, and
/// IPv6 reaches an own address from that same address. A socket for datagrams takes no port from anybody.
pub(crate) fn has_address(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok_and(|socket| match address {
        _ if address.is_loopback() => true,
        IpAddr::V4(_) => socket.connect((address, PORT)).is_ok(),
        IpAddr::V6(_) => source_address(address).is_ok_and(|from| from == address),
    })
}
