//! Measures how much of a load of large batches bypasses the journals of three nodes.

use std::time::Duration;

use super::node::Node;
use super::repair::make_topic;
use super::steady::{Load, on_three_nodes};

const RECORD_BYTES: u64 = 20_000;
const WRITES_FOR/*>LOAD_DURATION*/: Duration = Duration::from_secs(3);

/// Produces large batches to six partitions, one batch at a time. Returns, per node, the percentage
/// of the bytes that it wrote in bulk as a leader or follower.
///
/// # Panics
/// If a record is refused.
pub fn bulk_percent(seed: u64) -> Vec<u64> {
    on_three_nodes(seed, async |cluster, _| {
        let keys = make_topic(&cluster).await;
        let load = Load::new(&cluster, &keys, RECORD_BYTES as usize);
        load.during(cluster.rt.sleep(WRITES_FOR)).await;
        let percent = |node: &Node| 100 * node.bulk_counts().bytes / (load.count() * RECORD_BYTES);
        cluster.nodes.iter().map(percent).collect()
    })
}
