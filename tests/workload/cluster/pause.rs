//! The workloads `restart`, `kill`, `stop` and `split`: they measure produce latency while each
//! node in turn has an outage.

use std::time::Duration;

use corelog_sim::Simulated;

use super::node::Node;
use super::run::Cluster;
use super::steady::{Felt, Load, on_three_nodes};

/// How long a node is unavailable, which is longer than any election takes.
const AWAY_FOR/*>OUTAGE_DURATION*/: Duration = Duration::from_secs(3);
/// The time for a node that is back in sync to lead its partitions again.
const RETURN/*>LEADER_RETURN_WAIT*/: Duration = Duration::from_secs(6);

/// The way in which a node becomes unavailable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss/*>OutageKind*/ {
    /// The process stops cleanly, as by SIGTERM, and starts again.
    Restart,
    /// The process is killed, and starts again.
    Kill,
    /// The process is paused, as by SIGSTOP.
    Hang,
    /// The node is cut off from the other nodes. Clients still reach it.
    Cut,
}

/// Takes each of three nodes out in turn, and returns the produce latency over the entire run.
///
/// # Panics
/// If a record is refused, or a node leads no partition when its turn comes.
pub fn pause/*>measure_outages*/(seed: u64, kind: Loss) -> Felt {
    on_three_nodes(seed, async move |cluster, keys| {
        let load = Load::new(&cluster, &keys, 8);
        let rounds = async {
            for node in &cluster.nodes {
                let leads = |key| load.leader(key).is_some_and(|leader| leader.id == node.id);
                assert!(keys.iter().copied().any(leads), "node {} leads no partition", node.id);
                lose(&cluster, node, kind).await;
                node.ready(&cluster.rt).await;
                node.hears_that_all_is_well(&cluster.rt).await;
                cluster.rt.sleep(RETURN).await;
            }
        };
        load.during(rounds).await;
        load.felt()
    })
}

/// Makes a node unavailable for [`AWAY_FOR`], and then reconnects or starts it.
async fn lose/*>run_outage*/(cluster: &Cluster, node: &Node, kind: Loss) {
    let rt = &cluster.rt;
    match kind {
        Loss::Restart => assert!(node.stop(rt).await),
        Loss::Kill => {
            node.kill();
        }
        Loss::Hang => node.host.pause(AWAY_FOR),
        Loss::Cut => {
            let node_count = cluster.nodes.len();
            let side = [node.host.index()];
            rt.sim().links(|links| links.split(node_count, &side));
        }
    }
    rt.sleep(AWAY_FOR).await;
    rt.sim().links(|links| links.heal());
    if !node.is_running() {
        node.start(1, rt);
    }
}
