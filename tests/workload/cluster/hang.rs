//! How long producers wait while one disk of the cluster hangs.

use std::time::Duration;

use super::steady::{CALM, Felt, Load, on_three_nodes};

/// Of one disk after the other.
const HANGS_FOR: Duration = Duration::from_secs(1);
/// Operations that usually take a fraction of a millisecond take about as long as the hang.
const SLOWNESS: u32 = 6_000;

/// # Panics
/// If a record is refused.
pub fn hang(seed: u64) -> Felt {
    on_three_nodes(seed, async |cluster, keys| {
        let load = Load::new(&cluster, &keys, 8);
        for node in &cluster.nodes {
            node.host.disk(|disk| disk.faults.slowness = SLOWNESS);
            let hangs = async {
                cluster.rt.sleep(HANGS_FOR).await;
                node.host.disk(|disk| disk.faults.slowness = 1);
            };
            load.during(hangs).await;
            // What was asked of a disk while it hung may take far longer than the hang.
            cluster.rt.sleep(CALM).await;
        }
        load.felt()
    })
}
