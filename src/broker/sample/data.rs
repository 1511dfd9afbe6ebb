//! The data of a core's samples. All counts cover the time since the previous sample.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{IdMap, NodeId, Offset, TopicId};
use corelog_cluster::MetadataImage;
use corelog_consensus::ElectionReason;
use corelog_coordinator::GroupPartitionProgress;
use corelog_log::{FlushTimes, WorkKind, WorkSample};

use crate::api::{PartitionKey, ReplicaTraffic};

/// One core's measurements for metrics: its current state, and its counts since the previous
/// sample.
#[derive(Debug, Default)]
pub struct CoreSample {
    pub replicas: Vec<ReplicaSample>,
    /// The bytes of records sent to this core's connections, by partition, whichever core has read
    /// them.
    pub delivered_bytes: IdMap<PartitionKey, u64>,
    /// The replication lag of each node, over the partitions that this core leads. Nodes without
    /// lag are absent.
    pub follower_lags: BTreeMap<NodeId, PeerLag>,
    /// The latencies of the timed produce requests that have committed.
    pub commits: Vec<CommitLatency>,
    /// The durations of the log's flushes.
    pub flushes: FlushTimes,
    /// The disk's background work, in the order of [`WorkKind::ALL`].
    pub background: [WorkSample; WorkKind::ALL.len()],
    /// The number of elections that this core's replicas have won, by reason.
    pub elections: BTreeMap<ElectionReason, u64>,
    /// The state of the whole cluster. Only the metadata core samples it.
    pub cluster: Option<ClusterSample>,
}

/// The offsets, size and traffic of one local replica, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaSample {
    pub key: PartitionKey,
    pub is_leader: bool,
    /// Whether the replica is in the ISR, so that its high watermark is close to the leader's.
    pub is_in_sync: bool,
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The offset after the last record that is not a transaction marker. `None` if no such record
    /// was committed since the node started.
    pub records_end: Option<Offset>,
    pub size_bytes: u64,
    /// The bytes and batches that the replica has received since the previous sample.
    pub traffic: ReplicaTraffic,
}

/// The replication lag of one node's followers, over the partitions that one core leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerLag {
    /// The total bytes that the followers lack, estimated from the mean entry size of each log.
    pub bytes: u64,
    /// The longest time for which one of the followers has lagged.
    pub time: Duration,
    /// Whether the node's catch-up is slowed down in favour of producers.
    pub is_yielding: bool,
}

/// The latency of a produce request's first batch from the socket to its commit, split into stages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommitLatency {
    /// The number of requests that this measurement represents.
    pub weight: u64,
    /// The time spent behind earlier requests of the same connection.
    pub queue: Duration,
    /// The time from the start of handling until the partition's core appended the batch.
    pub hop: Duration,
    /// The time from the append until the batch was durable on this node, or committed if that came
    /// first.
    pub flush: Duration,
    /// The time from the local flush until the commit.
    pub replication: Duration,
}

/// The state of the cluster as this node sees it, without querying other nodes.
#[derive(Debug, Default)]
pub struct ClusterSample {
    pub image: Arc<MetadataImage>,
    /// The controller's node, if it and a quorum are reachable.
    pub controller: Option<NodeId>,
    /// Whether a majority of the controller quorum is reachable.
    pub has_quorum: bool,
    /// Whether a voter of the controller quorum is out of sync.
    pub is_metadata_under_replicated: bool,
    /// The unreachable nodes, each with the time since it was lost.
    pub unreachable: BTreeMap<NodeId, Duration>,
    /// The number of each node's replicas that are not in their ISR.
    pub out_of_sync: BTreeMap<NodeId, u32>,
    /// The number of partitions that this node leads.
    pub leader_count: u32,
    /// The counts of unhealthy partitions, for each topic that has any.
    pub degraded: BTreeMap<TopicId, DegradedPartitions>,
}

/// The numbers of a topic's partitions in each unhealthy state. A partition may count in several.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DegradedPartitions {
    /// The number of partitions without a reachable leader and majority.
    pub offline: u32,
    /// The number of partitions with a replica that is out of sync or missing.
    pub under_replicated: u32,
    /// The number of partitions whose ISR is smaller than `min.insync.replicas`.
    pub below_min_isr: u32,
}

/// The offsets of the consumer and share groups that one core coordinates, for lag metrics.
#[derive(Debug, Default)]
pub struct GroupsSample {
    /// The progress of each group in each partition, in the pages in which it was collected.
    pub pages: Vec<Vec<GroupPartitionProgress>>,
    /// The high watermarks of the consumed partitions that have no in-sync replica on this node, if
    /// their leaders have responded.
    pub remote_high_watermarks: BTreeMap<PartitionKey, Offset>,
    /// The log start offsets of the consumed partitions that have no in-sync replica on this node.
    pub remote_log_starts: BTreeMap<PartitionKey, Offset>,
}
