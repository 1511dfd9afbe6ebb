//! How long producers wait when one node after the other goes and comes back.

use std::time::Duration;

use corelog_sim::Simulated;

use super::node::Node;
use super::run::Cluster;
use super::steady::{Felt, Load, on_three_nodes};

/// Longer than any election takes.
const AWAY_FOR: Duration = Duration::from_secs(3);
/// Until a node that is whole leads its partitions again.
const RETURN: Duration = Duration::from_secs(6);

/// How a node goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// In order, as by SIGTERM.
    Restart,
    Kill,
    /// As by SIGSTOP.
    Hang,
    /// Clients reach it, and other nodes don't.
    Cut,
}

/// # Panics
/// If a record is refused, or a node leads nothing when its turn comes.
pub fn pause(seed: u64, loss: Loss) -> Felt {
    on_three_nodes(seed, async move |cluster, keys| {
        let load = Load::new(&cluster, &keys, 8);
        let rounds = async {
            for node in &cluster.nodes {
                let leads = |key| load.leader(key).is_some_and(|leader| leader.id == node.id);
                assert!(keys.iter().copied().any(leads), "node {} leads", node.id);
                lose(&cluster, node, loss).await;
                node.ready(&cluster.rt).await;
                node.hears_that_all_is_well(&cluster.rt).await;
                cluster.rt.sleep(RETURN).await;
            }
        };
        load.during(rounds).await;
        load.felt()
    })
}

/// Until it is there again.
async fn lose(cluster: &Cluster, node: &Node, loss: Loss) {
    let rt = &cluster.rt;
    match loss {
        Loss::Restart => assert!(node.stop(rt).await),
        Loss::Kill => {
            node.kill();
        }
        Loss::Hang => node.host.pause(AWAY_FOR),
        Loss::Cut => {
            let nodes = cluster.nodes.len();
            let side = [node.host.index()];
            rt.sim().links(|links| links.split(nodes, &side));
        }
    }
    rt.sleep(AWAY_FOR).await;
    rt.sim().links(|links| links.heal());
    if !node.is_running() {
        node.start(1, rt);
    }
}
