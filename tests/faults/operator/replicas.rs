//! Reads each replica from the files of its stopped node, because clients see only the leader's.

use std::fs;
use std::path::Path;
use std::time::Duration;

use corelog_client::{Isolation, OffsetAt, TopicFilter};
use corelog_record::{batches, records};

use super::healing::{Commands, heal};
use super::site::Site;
use crate::Run;
use crate::{Bench, Kind, Op, Seen, pause, remove, value_of};

/// How often the replicas are read while one of them ends early. A follower counts as in sync a
/// moment before it has the last records.
const TRIES/*>READ_ATTEMPTS_MAX*/: u32 = 3;
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// One replica of a checked partition, with the records that `log salvage` found in its files.
struct Replica/*>SalvagedReplica*/ {
    topic: Bench,
    partition: i32,
    /// The offset after the last record, according to the leader.
    end/*>end_offset*/: i64,
    node/*>node_id*/: String,
    /// The name of the replica's directory in the output of `log salvage`.
    folder/*>dir_name*/: String,
    records: Vec<Seen>,
}

/// Stops a healthy cluster that has no load, adds a full read of each replica to the histories, and
/// restarts the cluster. Returns the number of replicas.
///
/// # Errors
/// If a node does not stop or restart, or its files are corrupt.
pub(crate) async fn read_each_replica(run: &mut Run, cluster: &mut Site) -> Result<u64, String> {
    let mut replicas = Vec::new();
    for attempt in 0..TRIES {
        pause(Duration::from_secs(2) * attempt).await;
        replicas = locate(cluster).await?;
        let history = cluster.notes();
        for member in &mut cluster.members {
            member.node.drain(&history).await?;
        }
        for index in 0..cluster.nodes() {
            salvage(cluster, index, &mut replicas)?;
        }
        cluster.start_all()?;
        heal(run, cluster, Commands::ForUnchecked).await?;
        let end_of = |replica: &Replica| replica.records.last().map_or(0, |record| record.offset + 1);
        if replicas.iter().all(|replica| end_of(replica) == replica.end) {
            break;
        }
    }
    let count = u64::try_from(replicas.len()).unwrap_or(u64::MAX);
    replicas.into_iter().for_each(add_to_history);
    Ok(count)
}

/// Lists all replicas of the checked topics, with their end offsets but without records.
async fn locate/*>list_replicas*/(cluster: &Site) -> Result<Vec<Replica>, String> {
    let failed = |e: corelog_client::Error| format!("list the replicas: {e}");
    let client = cluster.notes().client(Duration::from_secs(30)).await;
    let client = client.map_err(failed)?;
    let topics = client.topics(TopicFilter::All).await.map_err(failed)?;
    let mut replicas = Vec::new();
    for checked in &cluster.topics {
        let topic = topics.get(&checked.topic);
        let topic = topic.ok_or_else(|| format!("topic {} is gone", checked.topic))?;
        for (partition, metadata) in &topic.partitions {
            let request = vec![(checked.partition(partition.0), OffsetAt::Latest)];
            let mut end = 0;
            for (_, result) in client.list_offsets(request, Isolation::Uncommitted).await {
                end = result.map_err(failed)?.offset.unwrap_or_default().0;
            }
            replicas.extend(metadata.replicas.iter().map(|node| Replica {
                topic: checked.clone(),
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

/// Runs `log salvage` on the stopped member at `index`, and fills in the records of its replicas.
fn salvage/*>salvage_node*/(cluster: &Site, index: usize, replicas: &mut [Replica]) -> Result<(), String> {
    let data_dir = &cluster.members[index].setup().data;
    let id = cluster.members[index].id()?;
    let salvage_dir = data_dir.with_extension("salvaged");
    remove(&salvage_dir)?;
    let output = cluster.corelog([Path::new("log"), Path::new("salvage"), data_dir, &salvage_dir])?;
    if !output.status.success() {
        let message = [output.stdout, output.stderr].concat();
        let message = String::from_utf8_lossy(&message);
        return Err(format!("log salvage {}: {message}", data_dir.display()));
    }
    for replica in replicas.iter_mut().filter(|replica| replica.node == id) {
        let dir = salvage_dir.join(&replica.folder);
        let read = read_segments(&dir);
        replica.records = read.map_err(|e| format!("read {}: {e}", dir.display()))?;
    }
    remove(&salvage_dir)
}

/// Reads the records of all segment files in `dir`, in offset order.
fn read_segments(dir: &Path) -> Result<Vec<Seen>, Box<dyn std::error::Error>> {
    // A replica without records has no directory.
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut segments: Vec<_> = entries.map(|entry| entry.path()).collect();
    segments.sort();
    let mut salvaged = Vec::new();
    for segment in segments {
        for batch in batches(&fs::read(segment)?) {
            for record in records(batch?.1, DECOMPRESSED_BYTES_MAX)?.iter() {
                let record = record?;
                salvaged.push(Seen {
                    offset: record.offset.0,
                    value: record.value.and_then(value_of),
                });
            }
        }
    }
    Ok(salvaged)
}

/// Adds the replica's records to its topic's history, as a full read by a new consumer.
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
