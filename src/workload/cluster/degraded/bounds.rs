//! How much disk and memory a node may take, however much is written.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use corelog_rt::{Runtime, Shared};
use corelog_sim::SimRuntime;

use crate::cluster::node::Node;
use crate::cluster::topics::RETENTION_BYTES;
use crate::placement::DIR;

/// What each partition gets while the fault lasts.
pub(super) const WRITTEN_BYTES: u64 = 24 * RETENTION_BYTES;
/// The retention, and what producers write in 11 s. Deletion waits for a segment's end, for a round of upkeep, for a
/// permit and for other replicas, about a second each. An election may come in between.
const REPLICA_BYTES_MAX: u64 = 8 * RETENTION_BYTES;
/// The largest journal that a core may choose: four files of 2 MiB.
const JOURNAL_BYTES_MAX: u64 = 8 << 20;
/// Per core: unsettled records (2 MiB), caches, buffers of the journal and of connections.
const MEMORY_BYTES_MAX: u64 = 6 << 20;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Looks at all disks for ever. `largest` is the most that one replica has taken.
pub(super) async fn watch_disks(rt: SimRuntime, nodes: Vec<Node>, largest: Shared<u64>) {
    loop {
        rt.sleep(LOOK_EVERY).await;
        for node in &nodes {
            for (folder, bytes) in folders(node) {
                let bytes_max = match folder.starts_with("journal") {
                    true => JOURNAL_BYTES_MAX,
                    false => {
                        largest.with(|largest| *largest = bytes.max(*largest));
                        REPLICA_BYTES_MAX
                    }
                };
                let (id, now) = (node.id, rt.now().0 as f64 / 1e9);
                assert!(
                    bytes <= bytes_max,
                    "node {id} has {bytes} bytes in {folder} at {now:.1} s: {:?}",
                    files(node, &folder)
                );
            }
        }
    }
}

/// The bytes of each journal, and of each replica together with the logs that are set aside or rebuilt beside it.
fn folders(node: &Node) -> BTreeMap<String, u64> {
    let mut folders = BTreeMap::new();
    for (path, bytes) in node.host.disk(|disk| disk.files()) {
        let folder = path.strip_prefix(DIR).ok().and_then(Path::parent);
        let folder = folder.unwrap_or(&path).to_string_lossy();
        let name = folder.split('.').next().unwrap_or_default();
        *folders.entry(name.to_owned()).or_default() += bytes;
    }
    folders
}

/// The name and the length of each file in one of these folders.
fn files(node: &Node, folder: &str) -> Vec<(String, u64)> {
    let all = node.host.disk(|disk| disk.files()).into_iter();
    let named = all
        .filter_map(|(path, bytes)| Some((path.to_str()?.split_once(folder)?.1.to_owned(), bytes)));
    named.collect()
}

/// Kills a node's process, and gives the memory that this frees per core. So nothing that the process holds is overlooked.
pub(super) fn kill_and_weigh(node: &Node, held_bytes: fn() -> isize) -> u64 {
    let cores = node.brokers().len().max(1) as u64;
    let before = held_bytes();
    node.kill();
    let bytes = u64::try_from(before - held_bytes()).unwrap_or(0) / cores;
    assert!(
        bytes <= MEMORY_BYTES_MAX,
        "node {} holds {bytes} bytes per core",
        node.id
    );
    bytes
}
