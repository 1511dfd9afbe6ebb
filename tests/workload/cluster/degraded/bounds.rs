//! How much disk and memory a node may take, however much is written.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Shared;

use super::victim::Victim;
use crate::cluster::client::Context;
use crate::cluster::node::Node;
use crate::cluster::topics::RETENTION_BYTES;
use crate::placement::DIR;

/// What each partition gets while the fault lasts.
pub(super) const WRITTEN_BYTES: u64 = 40 * RETENTION_BYTES;
/// The retention, and what producers write in 9 s, with the segments' maps. Deletion waits for a segment's end, for a
/// round of upkeep, for a permit and for other replicas, about a second each.
const REPLICA_BYTES_MAX: u64 = 8 * RETENTION_BYTES;
/// How long a replica may be larger. With retention, that is the time for an election and for a new controller.
const RETENTION_LATE_MAX: Duration = Duration::from_secs(10);
/// Each pass waits for a replica that copies the segments until the log has doubled, and for at least 10 s. Then it takes
/// about five rounds of upkeep, and a follower is one pass behind its leader.
const COMPACTION_LATE_MAX: Duration = Duration::from_secs(50);
/// The largest journal that a core may choose: four files of 2 MiB.
const JOURNAL_BYTES_MAX: u64 = 8 << 20;
/// Per core: unsettled records (2 MiB), the window of followers that catch up (6 MiB), caches, and the buffers of the
/// journal and of connections. A node of three gets 30 MiB of records.
const MEMORY_BYTES_MAX: u64 = 12 << 20;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Looks at all disks for ever. `largest` is the most that one replica has taken.
pub(super) async fn watch_disks(cx: Context, victim: Rc<Victim>, largest: Shared<u64>) {
    let keys = cx
        .all_keys()
        .into_iter()
        .filter(|key| cx.is_compacted(*key));
    let compacted: Vec<String> = keys
        .map(|key| cx.partition(key).topic.to_string())
        .collect();
    // When each folder was last seen within its bound.
    let mut within: BTreeMap<(i32, String), Monotonic> = BTreeMap::new();
    loop {
        cx.rt.sleep(LOOK_EVERY).await;
        let now = cx.rt.now();
        for node in &cx.nodes {
            // A slow or full disk can't rewrite or delete as fast as others. That harms only its own node.
            let is_excused = victim.has_bad_disk(node);
            for (folder, bytes) in folders(node) {
                let is_compacted = compacted.iter().any(|topic| folder.contains(topic));
                let (bytes_max, late_max) = match folder.starts_with("journal") {
                    true => (JOURNAL_BYTES_MAX, Duration::ZERO),
                    false if is_compacted => (REPLICA_BYTES_MAX, COMPACTION_LATE_MAX),
                    false => (REPLICA_BYTES_MAX, RETENTION_LATE_MAX),
                };
                if bytes_max == REPLICA_BYTES_MAX && !is_excused {
                    largest.with(|largest| *largest = bytes.max(*largest));
                }
                let since = within.entry((node.id.0, folder.clone())).or_insert(now);
                // A node that is down deletes nothing, and gets nothing.
                if bytes <= bytes_max || is_excused || !node.is_running() {
                    *since = now;
                }
                assert!(
                    now.since(*since) <= late_max,
                    "node {} has {bytes} bytes in {folder} at {:.1} s: {:?}",
                    node.id,
                    now.0 as f64 / 1e9,
                    files(node, &folder),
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

/// The name and the length of each file in one of these folders, but for the segments' maps.
fn files(node: &Node, folder: &str) -> Vec<(String, u64)> {
    let all = node.host.disk(|disk| disk.files()).into_iter();
    let all = all.filter(|(path, _)| path.extension().is_none_or(|end| end != "map"));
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
