//! Keeps the listeners of a stopping node open until its clients have heard who leads now.
//!
//! A client that is refused with the new leader's name goes there at once. A client whose connection closes first has to
//! ask another node, and may back off before it does.

use std::time::Duration;

use corelog_broker::Broker;

use crate::Door;

/// The clients have gone once no request has come for so long.
const QUIET: Duration = Duration::from_millis(50);
/// Some clients never go: those of partitions with one replica, or those that ask for metadata.
const LINGER_MAX: Duration = Duration::from_millis(500);

/// After [`Broker::hand_over`] on all cores, and before [`Door::drain`] on any. Returns at once if clients have no other
/// node to go to.
pub async fn linger(broker: &Broker, doors: &[Door]) {
    let nodes: Vec<_> = broker.image(|image| image.nodes().map(|node| node.id).collect());
    let is_other = |node| node != broker.node() && broker.can_reach(node);
    if !nodes.into_iter().any(is_other) {
        return;
    }
    let rt = broker.runtime();
    let until = rt.now() + LINGER_MAX;
    let counters = || doors.iter().map(Door::counters);
    let requests = || counters().map(|counted| counted.requests).sum::<u64>();
    while rt.now() < until && counters().any(|counted| counted.connections_open > 0) {
        let before = requests();
        rt.sleep(QUIET).await;
        if requests() == before {
            return;
        }
    }
}
