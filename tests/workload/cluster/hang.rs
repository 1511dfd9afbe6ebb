//! The workload `hang`: measures produce latency while one disk of the cluster hangs.

use std::time::Duration;

use super::steady_load::{LEADER_BALANCE_WAIT, ProduceLatency, SteadyLoad, on_three_nodes};

/// How long each disk hangs.
const HANG_DURATION: Duration = Duration::from_secs(1);
/// The factor by which a hanging disk is slower. Operations that usually take a fraction of a
/// millisecond then take about as long as the hang.
const DISK_SLOWDOWN: u32 = 6_000;

/// Makes the disk of each of three nodes hang in turn, and returns the produce latency during the
/// hangs.
///
/// # Panics
/// If a record is refused.
pub fn measure_disk_hang(seed: u64) -> ProduceLatency {
    on_three_nodes(seed, async |cluster, keys| {
        let load = SteadyLoad::new(&cluster, &keys, 8);
        for node in &cluster.nodes {
            node.host.disk(|disk| disk.faults.slowness = DISK_SLOWDOWN);
            let hangs = async {
                cluster.rt.sleep(HANG_DURATION).await;
                node.host.disk(|disk| disk.faults.slowness = 1);
            };
            load.produce_during(hangs).await;

            // An operation that was submitted during the hang may take far longer than the hang.
            cluster.rt.sleep(LEADER_BALANCE_WAIT).await;
        }

        load.latency()
    })
}
