//! Two cores of this machine as two nodes, over real sockets and either runtime.

use std::net::SocketAddr;
use std::sync::{Arc, Barrier, Mutex};
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{CoreId, NodeId};
use corelog_peers::{Frame, Lane, Me, Options, Peers, Place, Reach, Receiver, Sent};
use corelog_rt::{CorePlan, Notify, Runtime, RuntimeKind, Shared, timeout};

use crate::world::{me, number, payload};

const FRAMES: u64 = 2000;
/// The time limit of each wait. It is far more than anything here takes on a loaded machine.
const PATIENCE/*>WAIT_MAX*/: Duration = Duration::from_secs(60);

/// The last frame number of each traffic class, and the other node's reachability.
#[derive(Default)]
struct Seen/*>Observed*/ {
    urgent: u64,
    bulk: u64,
    reach: Option<Reach>,
}

#[derive(Clone)]
struct Watcher {
    seen: Shared<Seen>,
    news/*>updated*/: Notify,
}

impl Receiver for Watcher {
    fn receive(&self, frame: Frame) {
        self.seen.with(|seen| {
            let last = match frame.lane {
                Lane::Urgent => &mut seen.urgent,
                Lane::Bulk => &mut seen.bulk,
            };
            *last += 1;
            assert_eq!(number(&frame), *last);
        });
        self.news.notify();
    }

    fn changed(&self, _: NodeId, reach: Reach) {
        self.seen.with(|seen| seen.reach = Some(reach));
        self.news.notify();
    }

    fn lost(&self, _: NodeId) {}
}

impl Watcher {
    async fn until(&self, rt: &Runtime, condition: impl Fn(&mut Seen) -> bool) {
        let waiting = async {
            while !self.seen.with(|seen| condition(seen)) {
                self.news.notified().await;
            }
        };
        assert!(timeout(rt, PATIENCE, waiting).await.is_ok());
    }
}

/// Lets the two nodes learn each other's address once both listen.
struct Meeting/*>AddressExchange*/ {
    addresses: Mutex<[Option<SocketAddr>; 2]>,
    both/*>barrier*/: Barrier,
}

async fn node/*>run_node*/(rt: Runtime, exchange: Arc<Meeting>) {
    let local_id = rt.core().0;
    let other = 1 - rt.core().0;
    let watcher = Watcher {
        seen: Shared::new(Seen::default()),
        news: Notify::new(),
    };
    let local = Me {
        core: CoreId(0),
        ..me(i32::from(local_id), 0)
    };
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    let peers = Peers::open(rt.clone(), local, listen, Options::default());
    let peers = peers.await.unwrap();
    peers.attach(watcher.clone());
    exchange.addresses.lock().unwrap()[usize::from(local_id)] = Some(peers.address());
    exchange.both.wait();
    let address = exchange.addresses.lock().unwrap()[usize::from(other)].unwrap();
    let to = NodeId(i32::from(other));
    let core = CoreId(0);
    let location = Place {
        address,
        cores: 1,
        incarnation: 100 + u64::from(other),
    };
    peers.know(to, location);
    if local_id == 0 {
        for round in 1..=FRAMES {
            let bytes = if round % 500 == 0 {
                2 << 20
            } else {
                round as usize
            };
            let bulk = peers.send(to, core, Lane::Bulk, payload(round, bytes));
            let urgent = peers.send(to, core, Lane::Urgent, payload(round, 100));
            assert_eq!((bulk, urgent), (Sent::Queued, Sent::Queued));
        }
        watcher.until(&rt, |seen| seen.urgent == 1).await;
        peers.close().await;
    } else {
        let has_all = |seen: &mut Seen| seen.urgent == FRAMES && seen.bulk == FRAMES;
        watcher.until(&rt, has_all).await;
        let ack: Vec<Bytes> = payload(1, 10);
        assert_eq!(peers.send(to, core, Lane::Urgent, ack), Sent::Queued);
        watcher
            .until(&rt, |seen| seen.reach == Some(Reach::Lost))
            .await;
        peers.close().await;
    }
}

fn check(kind: RuntimeKind) {
    let exchange = Arc::new(Meeting {
        addresses: Mutex::default(),
        both: Barrier::new(2),
    });
    let plans = [0, 1].map(|core| CorePlan {
        core: CoreId(core),
        cpu: None,
    });
    let main = move |rt| node(rt, Arc::clone(&exchange));
    let cores = corelog_rt::start(kind, plans.to_vec(), corelog_rt::Options::default(), main);
    cores.unwrap().join();
}

#[test]
fn frames_arrive_on_the_ring() {
    check(RuntimeKind::Ring);
}

#[test]
fn frames_arrive_on_epoll() {
    check(RuntimeKind::Epoll);
}

#[test]
fn frames_arrive_on_glommio() {
    check(RuntimeKind::Glommio);
}
