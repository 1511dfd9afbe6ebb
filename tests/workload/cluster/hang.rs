//! The workload `hang`: measures produce latency while one disk of the cluster hangs.

use std::time::Duration;

use super::steady::{CALM, Felt, Load, on_three_nodes};

/// How long each disk hangs.
const HANGS_FOR/*>HANG_DURATION*/: Duration = Duration::from_secs(1);
/// The factor by which a hanging disk is slower. Operations that usually take a fraction of a
/// millisecond then take about as long as the hang.
const SLOWNESS/*>DISK_SLOWDOWN*/: u32 = 6_000;

/// Makes the disk of each of three nodes hang in turn, and returns the produce latency during the
/// hangs.
///
/// # Panics
/// If a record is refused.
pub fn hang/*>measure_disk_hang*/(seed: u64) -> Felt {
    on_three_nodes(seed, async |cluster, keys| {
        let load = Load::new(&cluster, &keys, 8);
        for node in &cluster.nodes {
            node.host.disk(|disk| disk.faults.slowness = SLOWNESS);
            let hangs = async {
                cluster.rt.sleep(HANGS_FOR).await;
                node.host.disk(|disk| disk.faults.slowness = 1);
            };
            load.during(hangs).await;
            // An operation that was submitted during the hang may take far longer than the hang.
            cluster.rt.sleep(CALM).await;
        }
        load.felt()
    })
}
