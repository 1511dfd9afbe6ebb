//! The workload `yielding`: a node receives much data without a throttle, while producers write. It
//! measures their latency and the rate of the transfer.
//!
//! The nodes have the log's default options. Each has a disk like a small cloud volume, whose reads
//! and writes share one bandwidth.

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
/// The factor by which the disks are slowed, so that a flush takes 0.4 to 4 ms.
const SLOWNESS/*>DISK_SLOWDOWN*/: u32 = 8;
const PARTITIONS/*>PARTITION_COUNT*/: usize = 3;
/// The size of the records that fill the topic before the transfer.
const FILL_BYTES/*>FILL_RECORD_BYTES*/: usize = 40_000;
/// How long the topic is filled, which yields 96 MB.
const FILL_FOR/*>FILL_DURATION*/: Duration = Duration::from_secs(6);
/// The size of the records whose latency is measured.
const RECORD_BYTES: usize = 1_000;
/// How long the latency is measured before the transfer.
const BEFORE/*>BASELINE_DURATION*/: Duration = Duration::from_secs(4);
const LOOK_EVERY/*>POLL_INTERVAL*/: Duration = Duration::from_millis(50);

/// The reason why node 1 receives a topic's data, and where producers write meanwhile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Copying/*>TransferScenario*/ {
    /// The node has lost its disk. Producers write to the partitions that it receives, so they
    /// depend on the senders.
    NewDisk,
    /// The node gets new replicas. Producers write to another topic, which only this node has.
    Move,
    /// Like `Move`, but the topic is compacted, so the data arrives as the segments of a snapshot.
    Segments/*>SnapshotSegments*/,
    /// Like `Move`, but the node's flushes become four times slower, whatever the senders do.
    SlowerDisk,
    /// Like `Move`, but without producers.
    Unwatched/*>NoProducers*/,
    /// The node was cut off, and the quorum now needs it. Producers write to another topic, which
    /// only this node has.
    Needed/*>NeededForQuorum*/,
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

/// The measurements of one transfer of replicas to a node.
#[derive(Clone, Copy, Debug)]
pub struct Copied/*>TransferReport*/ {
    /// The produce latency before and during the transfer. `None` without producers.
    pub felt/*>latencies*/: Option<[Felt; 2]>,
    /// The rate at which the node received data, as a percentage of its disk's bandwidth.
    pub rate_percent: u64,
    /// The rate at which the node wrote, as a percentage of its disk's bandwidth. Small batches are
    /// written twice.
    pub written_percent: u64,
    /// Whether the sender's metrics ever showed that the transfer yields to producers.
    pub has_yielded: bool,
    /// The percentage of the received data that was appended, through the journal or in bulk. The
    /// rest arrived as segments.
    pub appended_percent: u64,
}

/// Transfers a filled topic to node 1, and measures how the transfer yields to producers.
///
/// # Panics
/// If a record is refused, or the replicas never get in sync.
pub fn yielding/*>measure_yielding*/(seed: u64, scenario: Copying) -> Copied {
    let configure = |node: &mut Node| {
        node.log = Some(Options {
            dir: DIR.into(),
            tail_cache_bytes_max: 1 << 20,
            ..Options::default()
        });
    };
    on_three_nodes_with(seed, configure, async move |cluster, _| {
        let keys = prepare(&cluster, scenario).await;
        for node in &cluster.nodes {
            node.host.disk(|disk| {
                disk.bandwidth = Some(Bandwidth::new(DISK_BYTES_PER_SECOND));
                disk.latency_max = Some(Duration::from_micros(500));
                disk.faults.slowness = SLOWNESS;
            });
        }
        let loads = [(); 2].map(|()| Load::new(&cluster, &keys, RECORD_BYTES));
        let mut report = None;
        let work = async { report = Some(copy(&cluster, scenario).await) };
        let has_producers = scenario != Copying::Unwatched;
        if has_producers {
            twice(&cluster, &loads[0], cluster.rt.sleep(BEFORE)).await;
            twice(&cluster, &loads[1], work).await;
        } else {
            work.await;
        }
        if scenario != Copying::Needed {
            let healthy = cluster.nodes[0].hears_that_all_is_well(&cluster.rt);
            let healthy = timeout(&cluster.rt, HEALED_WITHIN, healthy).await;
            healthy.expect("the replicas get in sync");
        }
        Copied {
            felt: has_producers.then(|| loads.map(|load| load.felt())),
            ..report.expect("the work has ended")
        }
    })
}

/// Runs two producers of `load`, half an interval apart, until `work` completes.
async fn twice/*>produce_at_double_rate*/(cluster: &Cluster, load: &Load, work: impl Future<Output = ()>) {
    let second = async {
        cluster.rt.sleep(RECORD_EVERY / 2).await;
        load.during(work).await;
    };
    load.during(second).await;
}

/// Creates and fills the topic to transfer, and sets up the scenario's fault. Returns the
/// partitions for the producers.
async fn prepare/*>prepare_topics*/(cluster: &Cluster, scenario: Copying) -> Vec<PartitionKey> {
    let rt = &cluster.rt;
    let receiver = &cluster.nodes[1];
    let (nodes, configs): (&[i32], &[_]) = match scenario {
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
    let produced = match scenario {
        Copying::NewDisk => filled.clone(),
        _ => create(cluster, "other", &[1], &[]).await,
    };
    if scenario == Copying::Needed {
        cluster.rt.sim().links(|links| links.cut(0, 1));
        cluster.rt.sim().links(|links| links.cut(1, 0));
    }
    let mut fill = Load::new(cluster, &filled, FILL_BYTES);
    fill.has_unique_keys = true;
    // Segments transfer faster, so fill for longer: a percentile needs enough records.
    let halves = if scenario == Copying::Segments { 3 } else { 2 };
    twice(cluster, &fill, rt.sleep(FILL_FOR / 2 * halves)).await;
    if scenario == Copying::NewDisk {
        receiver.kill();
        receiver.replace_disk();
    }
    // Wait for compaction to finish.
    rt.sleep(Duration::from_secs(10)).await;
    produced
}

/// Starts the transfer, and measures it until node 1 has four fifths of the data in its segments.
/// The rest may be in its journal.
async fn copy/*>run_transfer*/(cluster: &Cluster, scenario: Copying) -> Copied {
    let rt = &cluster.rt;
    let receiver = &cluster.nodes[1];
    let target_bytes = segment_bytes(&cluster.nodes[0]) / 5 * 4;
    match scenario {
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
    if scenario == Copying::SlowerDisk {
        receiver.host.disk(|disk| disk.faults.slowness *= 4);
    }
    let written = || receiver.host.disk(|disk| disk.written_bytes);
    let initial_bytes = segment_bytes(receiver);
    let mut measurement_start = None;
    let mut has_yielded = false;
    let deadline = rt.now() + HEALED_WITHIN;
    while segment_bytes(receiver) < initial_bytes + target_bytes {
        assert!(rt.now() < deadline, "the transfer does not finish");
        rt.sleep(LOOK_EVERY).await;
        // The measurement leaves out the first tenth of the transfer.
        if segment_bytes(receiver) > initial_bytes + target_bytes / 10 {
            measurement_start.get_or_insert((rt.now(), segment_bytes(receiver), written()));
            has_yielded |= yields(cluster, &cluster.nodes[0]).await;
        }
    }
    let (started_at, bytes_at_start, written_at_start) = measurement_start.expect("the measurement has started");
    let bandwidth_bytes = DISK_BYTES_PER_SECOND * rt.now().since(started_at).as_millis() as u64 / 1_000;
    let log_stats = receiver.broker(0).expect("the node is serving").stats().log;
    let appended_bytes = log_stats.settled_bytes_written + log_stats.bulk_bytes_written;
    Copied {
        appended_percent: 100 * appended_bytes / segment_bytes(receiver),
        felt: None,
        rate_percent: 100 * (segment_bytes(receiver) - bytes_at_start) / bandwidth_bytes,
        written_percent: 100 * (written() - written_at_start) / bandwidth_bytes,
        has_yielded,
    }
}

/// Returns the reassignment of a partition of the filled topic to the nodes 0 and 1.
fn to_both/*>reassignment_to_both_nodes*/(partition: i32) -> corelog_cluster::Reassignment {
    corelog_cluster::Reassignment {
        topic: "filled".into(),
        partition: PartitionIndex(partition),
        nodes: Some(vec![NodeId(0), NodeId(1)]),
    }
}

/// Returns whether the sender's metrics show that its transfer to node 1 yields to producers.
async fn yields/*>is_yielding*/(cluster: &Cluster, sender: &Node) -> bool {
    let request = |broker: Handle| async move { broker.sample().await };
    let sample = sender.call(&cluster.rt, HEALED_WITHIN, request).await;
    let lags = sample.expect("the sender is running").lags;
    lags.get(&NodeId(1)).is_some_and(|lag| lag.is_yielding)
}

/// Returns the total size of the node's segment files.
fn segment_bytes(node: &Node) -> u64 {
    let files = node.host.disk(|disk| disk.files()).into_iter();
    let segments = files.filter(|(path, _)| path.extension().is_some_and(|extension| extension == "log"));
    segments.map(|(_, bytes)| bytes).sum()
}

/// Creates a topic whose partitions all have their replicas on `nodes`. Returns the partitions.
async fn create/*>create_topic_on*/(
    cluster: &Cluster,
    name: &str,
    nodes: &[i32],
    configs: &[(&str, &str)],
) -> Vec<PartitionKey> {
    let nodes: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
    create_topic(cluster, name, vec![nodes; PARTITIONS], configs).await
}
