//! Connected sockets.

use std::future::{Future, poll_fn};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use corelog_rt::Stream;

use crate::pipe::{End, Pipe, wake};
use crate::runtime::SimRuntime;

/// What handles share; the last one closes the end.
struct Socket {
    end: End,
    peer: SocketAddr,
}

#[derive(Clone)]
pub(crate) struct SimStream(Rc<Socket>);

impl SimStream {
    /// Both ends: of the one who connects, and of the host that listens.
    pub(crate) fn pair(rt: &SimRuntime, host: usize, address: SocketAddr) -> (Self, Self) {
        let [near, far] = End::pair(&rt.sim, [rt.host, host]);
        let port = rt.sim.0.with(|world| world.random.below(20_000)) as u16 + 1024;
        let ip = if address.ip().is_loopback() {
            Ipv4Addr::LOCALHOST
        } else {
            host_address(rt.host)
        };
        let socket = |end, peer| Self(Rc::new(Socket { end, peer }));
        let far = socket(far, SocketAddr::from((ip, port)));
        (socket(near, address), far)
    }
}

/// 10.0.0.1 is the first host.
pub(crate) fn host_address(host: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(u32::from_be_bytes([10, 0, 0, 1]) + host as u32)
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.end.close();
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
        let end = self.0.end.clone();
        async move {
            let room = buf.capacity() - buf.len();
            assert!(room > 0, "a receive needs room");
            let most = if end.sim.0.with(|world| world.random.chance(100)) {
                room.min(7)
            } else {
                room
            };
            let got = poll_fn(|cx| end.into.with(|pipe| pipe.receive(cx, most))).await;
            wake([end.into.with(Pipe::sender)]);
            let count = got.map(|got| {
                buf.put_slice(&got);
                got.len()
            });
            (count, buf)
        }
    }

    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> + 'static {
        // Not a handle: a send that hangs does not keep the socket open.
        let end = self.0.end.clone();
        async move {
            for mut part in parts {
                while !part.is_empty() {
                    poll_fn(|cx| end.push(&mut part, cx)).await?;
                }
            }
            Ok(())
        }
    }

    fn close(&self) {
        self.0.end.close();
    }
}
