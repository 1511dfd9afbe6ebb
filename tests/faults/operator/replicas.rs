//! Each replica is read by itself, from the files of its stopped node. Clients only ever see the leader's.

use std::fs;
use std::path::Path;
use std::time::Duration;

use corelog_client::{Isolation, OffsetAt, TopicFilter};
use corelog_record::{batches, records};

use super::healing::{Commands, heal};
use super::site::Site;
use crate::Run;
use crate::{Bench, Kind, Op, Seen, pause, remove, value_of};

/// A follower counts as in sync a moment before it has the last records. So a short replica is read again.
const TRIES: u32 = 3;
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

struct Replica {
    topic: Bench,
    partition: i32,
    /// Behind the last offset, as the leader says.
    end: i64,
    /// Its node's id, and its folder in what `log salvage` writes.
    node: String,
    folder: String,
    records: Vec<Seen>,
}

/// Stops a whole cluster that has no load, adds a whole read of each replica to the histories, and starts the cluster
/// again. Gives the number of replicas.
///
/// # Errors
/// If a node doesn't stop or come back, or its files are corrupt.
pub(crate) async fn read_each_replica(run: &mut Run, site: &mut Site) -> Result<u64, String> {
    let mut replicas = Vec::new();
    for tried in 0..TRIES {
        pause(Duration::from_secs(2) * tried).await;
        replicas = locate(site).await?;
        let notes = site.notes();
        for member in &mut site.members {
            member.node.drain(&notes).await?;
        }
        for at in 0..site.nodes() {
            salvage(site, at, &mut replicas)?;
        }
        site.start_all()?;
        heal(run, site, Commands::ForUnchecked).await?;
        let end_of = |replica: &Replica| replica.records.last().map_or(0, |seen| seen.offset + 1);
        if replicas.iter().all(|one| end_of(one) == one.end) {
            break;
        }
    }
    let count = u64::try_from(replicas.len()).unwrap_or(u64::MAX);
    replicas.into_iter().for_each(add_to_history);
    Ok(count)
}

/// All replicas of the checked topics, without their records.
async fn locate(site: &Site) -> Result<Vec<Replica>, String> {
    let failed = |e: corelog_client::Error| format!("look for the replicas: {e}");
    let client = site.notes().client(Duration::from_secs(30)).await;
    let client = client.map_err(failed)?;
    let topics = client.topics(TopicFilter::All).await.map_err(failed)?;
    let mut replicas = Vec::new();
    for bench in &site.topics {
        let topic = topics.get(&bench.topic);
        let topic = topic.ok_or_else(|| format!("topic {} is gone", bench.topic))?;
        for (partition, placed) in &topic.partitions {
            let asked = vec![(bench.partition(partition.0), OffsetAt::Latest)];
            let mut end = 0;
            for (_, found) in client.list_offsets(asked, Isolation::Uncommitted).await {
                end = found.map_err(failed)?.offset.unwrap_or_default().0;
            }
            replicas.extend(placed.replicas.iter().map(|node| Replica {
                topic: bench.clone(),
                partition: partition.0,
                end,
                node: node.to_string(),
                folder: format!("{}-{partition}", topic.id),
                records: Vec::new(),
            }));
        }
    }
    Ok(replicas)
}

/// Reads the replicas of one stopped node.
fn salvage(site: &Site, at: usize, replicas: &mut [Replica]) -> Result<(), String> {
    let data = &site.members[at].setup().data;
    let id = site.members[at].id()?;
    let out = data.with_extension("salvaged");
    remove(&out)?;
    let ended = site.corelog([Path::new("log"), Path::new("salvage"), data, &out])?;
    if !ended.status.success() {
        let said = [ended.stdout, ended.stderr].concat();
        let said = String::from_utf8_lossy(&said);
        return Err(format!("log salvage {}: {said}", data.display()));
    }
    for replica in replicas.iter_mut().filter(|replica| replica.node == id) {
        let folder = out.join(&replica.folder);
        let read = read_segments(&folder);
        replica.records = read.map_err(|e| format!("read {}: {e}", folder.display()))?;
    }
    remove(&out)
}

fn read_segments(folder: &Path) -> Result<Vec<Seen>, Box<dyn std::error::Error>> {
    // A replica without records has no folder.
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut segments: Vec<_> = entries.map(|entry| entry.path()).collect();
    segments.sort();
    let mut seen = Vec::new();
    for segment in segments {
        for batch in batches(&fs::read(segment)?) {
            for record in records(batch?.1, DECOMPRESSED_BYTES_MAX)?.iter() {
                let record = record?;
                seen.push(Seen {
                    offset: record.offset.0,
                    value: record.value.and_then(value_of),
                });
            }
        }
    }
    Ok(seen)
}

fn add_to_history(replica: Replica) {
    let Replica {
        topic,
        partition,
        end,
        node,
        records,
        ..
    } = replica;
    let process = topic.process();
    topic.fault(format!("process {process} reads the files of node {node}"));
    let mut history = topic.history();
    history.add(process, Kind::Invoke, Op::Whole { partition, end: 0 });
    let offset = 0;
    history.add(process, Kind::Ok, Op::Assign { partition, offset });
    history.add(process, Kind::Ok, Op::Poll { partition, records });
    history.add(process, Kind::Ok, Op::Whole { partition, end });
}
