//! The unfinished handshakes of one listener on one core. No address can take all of the thread that computes them.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use corelog_base::TimestampMs;
use corelog_rt::{Credits, Runtime, Shared, Stream, TcpStream};
use corelog_tls_stream::Host;

use super::listener::{Accepted, ListenerTls};
use crate::audit::Audit;

/// Unfinished handshakes of one address. All clients may be behind one proxy, and connect at once after a restart.
const UNFINISHED_MAX: usize = 512;
/// Of those, the ones that have a step in the thread's queue. The others wait here, so another address waits for no more
/// than these. A client that is slow to send takes no turn meanwhile.
const TURNS_MAX: u64 = 2;

pub(crate) struct Handshakes {
    tls: ListenerTls,
    by_address: Shared<BTreeMap<IpAddr, Unfinished>>,
}

struct Unfinished {
    count: usize,
    turns: Credits,
}

/// One handshake. It is counted until this is dropped.
struct Entry<'a> {
    home: &'a Handshakes,
    rt: &'a Runtime,
    address: IpAddr,
    turns: Credits,
}

impl Handshakes {
    pub(crate) fn new(tls: ListenerTls) -> Self {
        let by_address = Shared::new(BTreeMap::new());
        Self { tls, by_address }
    }

    /// As [`ListenerTls::accept`].
    pub(crate) async fn accept(
        &self,
        rt: &Runtime,
        socket: TcpStream,
        wait: Duration,
        audit: &Audit,
    ) -> Option<Accepted<TcpStream>> {
        let peer = socket.peer_addr();
        let Some(entry) = self.enter(rt, peer.ip()) else {
            self.tls.note_flood(peer, UNFINISHED_MAX, rt.wall());
            socket.close();
            return None;
        };
        self.tls.accept(&entry, socket, wait, audit).await
    }

    fn enter<'a>(&'a self, rt: &'a Runtime, address: IpAddr) -> Option<Entry<'a>> {
        let turns = self.by_address.with(|all| {
            let unfinished = all.entry(address).or_insert_with(|| Unfinished {
                count: 0,
                turns: Credits::new(TURNS_MAX),
            });
            (unfinished.count < UNFINISHED_MAX).then(|| {
                unfinished.count += 1;
                unfinished.turns.clone()
            })
        })?;
        Some(Entry {
            home: self,
            rt,
            address,
            turns,
        })
    }
}

impl Host for Entry<'_> {
    async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let _turn = self.turns.take(1).await;
        self.rt.crypto(work).await
    }

    fn pause(&self, duration: Duration) -> impl Future<Output = ()> {
        self.rt.sleep(duration)
    }

    fn wall_clock(&self) -> TimestampMs {
        self.rt.wall()
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.home.by_address.with(|all| {
            let unfinished = all.get_mut(&self.address).expect("an entry is counted");
            unfinished.count -= 1;
            if unfinished.count == 0 {
                all.remove(&self.address);
            }
        });
    }
}
