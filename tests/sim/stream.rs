//! Connected TCP sockets of the simulator.

use std::future::{Future, poll_fn};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use corelog_rt::Stream;

use crate::pipe::{Pipe, TcpEndpoint, wake_all};
use crate::runtime::SimRuntime;

/// The probability that a receive returns at most [`SHORT_READ_BYTES_MAX`] bytes.
const SHORT_READ_PER_MILLE: u64 = 100;
const SHORT_READ_BYTES_MAX: usize = 7;

/// The state that the clones of a stream share. Dropping it closes the connection.
struct ConnectedSocket {
    endpoint: TcpEndpoint,
    peer: SocketAddr,
}

/// A simulated TCP stream. The connection closes when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct SimStream(Rc<ConnectedSocket>);

impl SimStream {
    /// Creates a connection from the host of `rt` to `address` on `host`. Returns the client's
    /// stream and the server's stream.
    pub(crate) fn pair(rt: &SimRuntime, host: usize, address: SocketAddr) -> (Self, Self) {
        let [client, server] = TcpEndpoint::pair(&rt.sim, [rt.host, host]);

        let client_port = rt.sim.0.with(|world| world.random.below(20_000)) as u16 + 1024;
        let client_ip =
            if address.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { host_address(rt.host) };

        let socket = |endpoint, peer| Self(Rc::new(ConnectedSocket { endpoint, peer }));
        let server = socket(server, SocketAddr::from((client_ip, client_port)));
        (socket(client, address), server)
    }
}

/// Returns the IP address of the host with this index. Host 0 has 10.0.0.1.
pub(crate) fn host_address(host: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(u32::from_be_bytes([10, 0, 0, 1]) + host as u32)
}

impl Drop for ConnectedSocket {
    fn drop(&mut self) {
        self.endpoint.close();
    }
}

impl Stream for SimStream {
    fn peer_addr(&self) -> SocketAddr {
        self.0.peer
    }

    fn recv(
        &self,
        mut buf: BytesMut,
    ) -> impl Future<Output = (io::Result<usize>, BytesMut)> + 'static {
        let endpoint = self.0.endpoint.clone();
        async move {
            let spare_bytes = buf.capacity() - buf.len();
            assert!(spare_bytes > 0, "the receive buffer is full");

            let bytes_max =
                if endpoint.sim.0.with(|world| world.random.chance(SHORT_READ_PER_MILLE)) {
                    spare_bytes.min(SHORT_READ_BYTES_MAX)
                } else {
                    spare_bytes
                };

            let received =
                poll_fn(|cx| endpoint.incoming.with(|pipe| pipe.poll_receive(cx, bytes_max))).await;

            // The read may have freed buffer space for a blocked sender.
            wake_all([endpoint.incoming.with(Pipe::take_sender_waker)]);
            let count = received.map(|received| {
                buf.put_slice(&received);
                received.len()
            });
            (count, buf)
        }
    }

    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + 'static {
        // Clone the endpoint and not the stream, so that a blocked send does not keep the socket
        // open.
        let endpoint = self.0.endpoint.clone();
        endpoint.count_send();
        async move {
            for mut part in parts {
                while !part.is_empty() {
                    poll_fn(|cx| endpoint.poll_send(&mut part, cx)).await?;
                }
            }

            Ok(())
        }
    }

    fn acknowledged_bytes(&self) -> Option<u64> {
        Some(self.0.endpoint.delivered_bytes())
    }

    fn has_peer_closed(&self) -> bool {
        self.0.endpoint.has_peer_closed()
    }

    fn close(&self) {
        self.0.endpoint.close();
    }
}
