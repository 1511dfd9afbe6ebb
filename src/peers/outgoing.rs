//! Connections that this core makes: one task for each link, as long as this end is open.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{CoreId, NodeId};
use corelog_rt::{Runtime, Shared, Stream, timeout};
use futures_lite::future::or;

use crate::frame::{beat, counter_beat};
use crate::greet::{Failed, GREET_WAIT};
use crate::hello::Hello;
use crate::ledger::Ledger;
use crate::link::Link;
use crate::nodes::Way;
use crate::peers::Inner;
use crate::pulse::Pulse;
use crate::receiver::Lane;

/// The rest after a failed attempt; it doubles with each further one.
const REST_MIN: Duration = Duration::from_millis(1);
const REST_MAX: Duration = Duration::from_millis(250);
/// A connection that lived for so long was no failed attempt.
const STEADY: Duration = Duration::from_secs(1);
/// The kernel asks again after a second, and then ever more seldom: it is faster to start anew.
const CONNECT_WAIT: Duration = Duration::from_secs(1);
/// A node that has something to send dials an address again within this time, also while the machine there is off.
pub const REDIAL_MAX: Duration = CONNECT_WAIT.saturating_add(REST_MAX);

/// Where a link leads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) node: NodeId,
    pub(crate) core: CoreId,
    pub(crate) lane: Lane,
}

impl Target {
    /// Every node has this core.
    pub(crate) fn first(node: NodeId) -> Self {
        Self {
            node,
            core: CoreId(0),
            lane: Lane::Urgent,
        }
    }

    /// Where the core listens if core 0 does at `first`.
    fn at(self, mut first: SocketAddr) -> Option<SocketAddr> {
        first.set_port(first.port().checked_add(self.core.0)?);
        Some(first)
    }
}

impl<R: Runtime> Inner<R> {
    /// Connects whenever somebody wants to send, until the link is closed.
    pub(crate) async fn drive(self: Rc<Self>, to: Target, link: Link) {
        // The log has a line for the present series of failed attempts.
        let mut is_logged = false;
        let (mut rest, mut failures) = (REST_MIN, 0);
        while link.wanted().await {
            let closed = async {
                link.stop.notified().await;
                None
            };
            let (first, alternatives) = self.nodes.with(|nodes| {
                let node = nodes.node(to.node);
                (node.address(failures), node.alternatives.len())
            });
            let address = first.and_then(|first| to.at(first));
            let lived = match or(closed, async { Some(self.reach(to, address).await) }).await {
                None => continue,
                Some(Ok((stream, hello))) => {
                    (failures, is_logged) = (0, false);
                    self.nodes
                        .with(|nodes| nodes.node(to.node).reached_at = first);
                    self.hold(to, &link, stream, &hello).await
                }
                Some(Err(why)) => {
                    failures += 1;
                    is_logged = is_logged || log_failure(to, address, &why);
                    self.failed(to, address, &link, &why);
                    // Each address gets its turn, also if nothing more is sent.
                    if failures < 2 * alternatives {
                        link.want();
                    }
                    Duration::ZERO
                }
            };
            if lived >= STEADY {
                rest = REST_MIN;
                continue;
            }
            link.rest(self.rt.sleep(rest)).await;
            rest = (rest * 2).min(REST_MAX);
        }
    }

    async fn reach(
        &self,
        to: Target,
        address: Option<SocketAddr>,
    ) -> Result<(R::Stream, Hello), Failed> {
        let nowhere = io::Error::from(io::ErrorKind::AddrNotAvailable);
        let address = address.ok_or(nowhere)?;
        let late = |_| io::Error::from(io::ErrorKind::TimedOut);
        let connecting = timeout(&self.rt, CONNECT_WAIT, self.rt.connect(address));
        let stream = connecting.await.map_err(late)??;
        let greeting = self.greet(&stream, (to.node, to.core), to.lane);
        let hello = timeout(&self.rt, GREET_WAIT, greeting)
            .await
            .map_err(late)??;
        Ok((stream, hello))
    }

    fn failed(self: &Rc<Self>, to: Target, address: Option<SocketAddr>, link: &Link, why: &Failed) {
        match why {
            Failed::Refused(node, why) => self.tell_refusal(address, *node, *why),
            Failed::Io(error) => tracing::debug!(?to, %error, "connect to a peer"),
        }
        match link.fail() {
            // Whoever sent since the attempt before was told at once.
            0 => {}
            frames => self.lost(to.node, frames),
        }
        if to.core == CoreId(0) {
            let reach = self.nodes.with(|nodes| nodes.missed(to.node));
            self.changed(to.node, reach);
        } else if !self.nodes.with(|nodes| nodes.is_up(to.node)) {
            // The node may run on fewer cores than before.
            self.look_for(to.node);
        }
    }

    /// Sends what comes, until the connection ends. Returns how long it was up.
    async fn hold(
        self: &Rc<Self>,
        to: Target,
        link: &Link,
        stream: R::Stream,
        hello: &Hello,
    ) -> Duration {
        let began = self.rt.now();
        let pulse = Pulse::new(link.wake.clone(), link.stop.clone());
        link.up();
        if let Ok(id) = self.rise(hello, Way::Out, &pulse) {
            let ledger = self.nodes.with(|nodes| nodes.node(to.node).ledger.clone());
            let beat = || {
                let counter = self.age(|age| age.counter_for(to.node));
                counter.flatten().map_or_else(beat, counter_beat)
            };
            let sending = send(&stream, link, &pulse, &ledger, beat);
            let ending = or(link.stop.notified(), listen(&stream, &pulse));
            or(ending, sending).await;
            stream.close();
            self.lost(to.node, link.down());
            self.fall((to.node, to.core, to.lane, Way::Out), id);
        }
        self.rt.now().since(began)
    }
}

/// Names the address and port that can't be reached, which a firewall may close for one core only. False if there
/// was nothing to say: refusals have lines of their own, and the bulk lane uses the same port.
fn log_failure(to: Target, address: Option<SocketAddr>, why: &Failed) -> bool {
    let (Failed::Io(error), Some(address), Lane::Urgent) = (why, address, to.lane) else {
        return false;
    };
    tracing::info!(node = %to.node, %address, "cannot connect to a peer: {error}");
    true
}

/// Sends all that has gathered, again and again, until that fails.
async fn send<S: Stream>(
    stream: &S,
    link: &Link,
    pulse: &Pulse,
    ledger: &Shared<Ledger>,
    beat: impl Fn() -> Bytes,
) {
    loop {
        let mut parts = link.take();
        if pulse.take_beat() {
            parts.push(beat());
        }
        if parts.is_empty() {
            link.wake.notified().await;
            continue;
        }
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        if stream.send(parts).await.is_err() {
            return;
        }
        let frames = link.sent();
        ledger.with(|ledger| {
            ledger.counts.sent_frames += frames;
            ledger.counts.sent_bytes += bytes as u64;
        });
    }
}

/// Nothing but beats comes back. Returns once the peer has closed.
async fn listen<S: Stream>(stream: &S, pulse: &Pulse) {
    let mut buf = BytesMut::with_capacity(64);
    loop {
        buf.clear();
        let (received, back) = stream.recv(buf).await;
        buf = back;
        if !matches!(received, Ok(1..)) {
            return;
        }
        pulse.heard();
    }
}
