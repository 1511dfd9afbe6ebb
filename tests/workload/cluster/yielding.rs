//! Much data comes to a node while producers write, and nobody has set a limit: what they feel, and how fast it goes.
//!
//! The nodes have the log's default options. Each has a disk like a small cloud volume, whose bandwidth all share.

use std::time::Duration;

use corelog_base::{NodeId, PartitionIndex};
use corelog_broker::{AdminRequest, PartitionKey};
use corelog_log::Options;
use corelog_rt::timeout;
use corelog_sim::{Bandwidth, Simulated};

use super::node::{Handle, Node};
use super::run::{Cluster, HEALED_WITHIN};
use super::steady::{Felt, Load, RECORD_EVERY, create_topic, on_three_nodes_with};
use crate::placement::DIR;

const DISK_BYTES_PER_SECOND: u64 = 100_000_000;
/// A flush takes 0.4 to 4 ms.
const SLOWNESS: u32 = 8;
const PARTITIONS: usize = 3;
/// Of the batches that the topic is filled with, and for how long: 96 MB.
const FILL_BYTES: usize = 40_000;
const FILL_FOR: Duration = Duration::from_secs(6);
/// Of the records that are written meanwhile.
const RECORD_BYTES: usize = 1_000;
const BEFORE: Duration = Duration::from_secs(4);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Why node 1 gets the data, and who produces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Copying {
    /// It has lost its disk. Producers write to the partitions that it gets, so they wait for the senders.
    NewDisk,
    /// It gets new replicas. Producers write to another topic, which only this node has.
    Move,
    /// The same, but the topic is compacted: the data comes as a snapshot's segments.
    Segments,
    /// As `Move`, but its flushes take four times as long from then on, whatever the senders do.
    SlowerDisk,
    /// As `Move`, but nobody produces.
    Unwatched,
    /// It was away, and is now needed for the quorum. Producers write to another topic, which only this node has.
    Needed,
}

impl Copying {
    pub const ALL: [Self; 6] = [
        Self::NewDisk,
        Self::Move,
        Self::Segments,
        Self::SlowerDisk,
        Self::Unwatched,
        Self::Needed,
    ];
}

#[derive(Clone, Copy, Debug)]
pub struct Copied {
    /// Before and meanwhile. None if nobody has produced.
    pub felt: Option<[Felt; 2]>,
    /// What the node has got per second, of its disk's bandwidth.
    pub rate_percent: u64,
    /// What it has written per second, of the same. Small batches are written twice.
    pub written_percent: u64,
    /// Some sender's metrics have said that it yields.
    pub has_yielded: bool,
    /// What went through the node's journal or around it, of all that it has got. The rest came as segments.
    pub appended_percent: u64,
}

/// # Panics
/// If a record is refused, or the replicas never get in sync.
pub fn yielding(seed: u64, copying: Copying) -> Copied {
    let equip = |node: &mut Node| {
        node.log = Some(Options {
            dir: DIR.into(),
            tail_cache_bytes_max: 1 << 20,
            ..Options::default()
        });
    };
    on_three_nodes_with(seed, equip, async move |cluster, _| {
        let keys = prepare(&cluster, copying).await;
        for node in &cluster.nodes {
            node.host.disk(|disk| {
                disk.bandwidth = Some(Bandwidth::new(DISK_BYTES_PER_SECOND));
                disk.latency_max = Some(Duration::from_micros(500));
                disk.faults.slowness = SLOWNESS;
            });
        }
        let loads = [(); 2].map(|()| Load::new(&cluster, &keys, RECORD_BYTES));
        let mut copied = None;
        let work = async { copied = Some(copy(&cluster, copying).await) };
        let has_producers = copying != Copying::Unwatched;
        if has_producers {
            twice(&cluster, &loads[0], cluster.rt.sleep(BEFORE)).await;
            twice(&cluster, &loads[1], work).await;
        } else {
            work.await;
        }
        if copying != Copying::Needed {
            let well = cluster.nodes[0].hears_that_all_is_well(&cluster.rt);
            let well = timeout(&cluster.rt, HEALED_WITHIN, well).await;
            well.expect("the replicas get in sync");
        }
        Copied {
            felt: has_producers.then(|| loads.map(|load| load.felt())),
            ..copied.expect("the work has ended")
        }
    })
}

/// Two producers write by turns during some work.
async fn twice(cluster: &Cluster, load: &Load, work: impl Future<Output = ()>) {
    let second = async {
        cluster.rt.sleep(RECORD_EVERY / 2).await;
        load.during(work).await;
    };
    load.during(second).await;
}

/// Fills the topic that is to be copied. Gives the partitions for the producers.
async fn prepare(cluster: &Cluster, copying: Copying) -> Vec<PartitionKey> {
    let rt = &cluster.rt;
    let receiver = &cluster.nodes[1];
    let (nodes, configs): (&[i32], &[_]) = match copying {
        Copying::NewDisk | Copying::Needed => (&[0, 2, 1], &[]),
        Copying::Segments => (
            &[0],
            &[
                ("cleanup.policy", "compact"),
                ("segment.ms", "1000"),
                ("min.cleanable.dirty.ratio", "0"),
            ],
        ),
        Copying::Move | Copying::SlowerDisk | Copying::Unwatched => (&[0], &[]),
    };
    let filled = create(cluster, "filled", nodes, configs).await;
    let produced = match copying {
        Copying::NewDisk => filled.clone(),
        _ => create(cluster, "other", &[1], &[]).await,
    };
    if copying == Copying::Needed {
        cluster.rt.sim().links(|links| links.cut(0, 1));
        cluster.rt.sim().links(|links| links.cut(1, 0));
    }
    let mut fill = Load::new(cluster, &filled, FILL_BYTES);
    fill.has_unique_keys = true;
    // Segments come faster, and a percentile needs enough records.
    let halves = if copying == Copying::Segments { 3 } else { 2 };
    twice(cluster, &fill, rt.sleep(FILL_FOR / 2 * halves)).await;
    if copying == Copying::NewDisk {
        receiver.kill();
        receiver.replace_disk();
    }
    // Until compaction has ended.
    rt.sleep(Duration::from_secs(10)).await;
    produced
}

/// Starts the copy, and waits until node 1 has four fifths of the data in its segments. The rest may be in its journal.
async fn copy(cluster: &Cluster, copying: Copying) -> Copied {
    let rt = &cluster.rt;
    let receiver = &cluster.nodes[1];
    let wanted = segment_bytes(&cluster.nodes[0]) / 5 * 4;
    match copying {
        Copying::NewDisk => {
            receiver.start(1, rt);
            receiver.ready(rt).await;
        }
        Copying::Needed => {
            cluster.nodes[2].kill();
            cluster.rt.sim().links(|links| links.heal());
        }
        _ => {
            let request = AdminRequest::Reassign {
                partitions: (0..PARTITIONS as i32).map(to_both).collect(),
                keeps_count: false,
            };
            cluster.admin(request).await;
        }
    }
    if copying == Copying::SlowerDisk {
        receiver.host.disk(|disk| disk.faults.slowness *= 4);
    }
    let written = || receiver.host.disk(|disk| disk.written_bytes);
    let at_first = segment_bytes(receiver);
    let mut began = None;
    let mut has_yielded = false;
    let until = rt.now() + HEALED_WITHIN;
    while segment_bytes(receiver) < at_first + wanted {
        assert!(rt.now() < until, "the copy starves");
        rt.sleep(LOOK_EVERY).await;
        if segment_bytes(receiver) > at_first + wanted / 10 {
            began.get_or_insert((rt.now(), segment_bytes(receiver), written()));
            has_yielded |= yields(cluster, &cluster.nodes[0]).await;
        }
    }
    let (began, held, had_written) = began.expect("it has begun");
    let possible = DISK_BYTES_PER_SECOND * rt.now().since(began).as_millis() as u64 / 1_000;
    let log = receiver.broker(0).expect("it serves").stats().log;
    let appended_bytes = log.settled_bytes_written + log.bulk_bytes_written;
    Copied {
        appended_percent: 100 * appended_bytes / segment_bytes(receiver),
        felt: None,
        rate_percent: 100 * (segment_bytes(receiver) - held) / possible,
        written_percent: 100 * (written() - had_written) / possible,
        has_yielded,
    }
}

fn to_both(partition: i32) -> corelog_cluster::Reassignment {
    corelog_cluster::Reassignment {
        topic: "filled".into(),
        partition: PartitionIndex(partition),
        nodes: Some(vec![NodeId(0), NodeId(1)]),
    }
}

async fn yields(cluster: &Cluster, sender: &Node) -> bool {
    let ask = |broker: Handle| async move { broker.sample().await };
    let sample = sender.call(&cluster.rt, HEALED_WITHIN, ask).await;
    let lags = sample.expect("the sender lives").lags;
    lags.get(&NodeId(1)).is_some_and(|lag| lag.is_yielding)
}

fn segment_bytes(node: &Node) -> u64 {
    let files = node.host.disk(|disk| disk.files()).into_iter();
    let segments = files.filter(|(path, _)| path.extension().is_some_and(|end| end == "log"));
    segments.map(|(_, bytes)| bytes).sum()
}

async fn create(
    cluster: &Cluster,
    name: &str,
    nodes: &[i32],
    configs: &[(&str, &str)],
) -> Vec<PartitionKey> {
    let nodes: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
    create_topic(cluster, name, vec![nodes; PARTITIONS], configs).await
}
