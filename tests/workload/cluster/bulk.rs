//! Measures how much of a load of large batches bypasses the journals of three nodes.

use std::time::Duration;

use super::node::ClusterNode;
use super::repair::create_replicated_topic;
use super::steady_load::{SteadyLoad, on_three_nodes};

const RECORD_BYTES: u64 = 20_000;
const LOAD_DURATION: Duration = Duration::from_secs(3);

/// Produces large batches to six partitions, one batch at a time. Returns, per node, the percentage
/// of the bytes that it wrote in bulk as a leader or follower.
///
/// # Panics
/// If a record is refused.
pub fn bulk_percent(seed: u64) -> Vec<u64> {
    on_three_nodes(seed, async |cluster, _| {
        let keys = create_replicated_topic(&cluster).await;
        let load = SteadyLoad::new(&cluster, &keys, RECORD_BYTES as usize);
        load.produce_during(cluster.rt.sleep(LOAD_DURATION)).await;

        let percent = |node: &ClusterNode| {
            100 * node.bulk_counts().bytes / (load.acknowledged_count() * RECORD_BYTES)
        };
        cluster.nodes.iter().map(percent).collect()
    })
}
