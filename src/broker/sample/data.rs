//! The samples of a core. Counts are those since its last sample.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{IdMap, NodeId, Offset, TopicId};
use corelog_cluster::Image;
use corelog_consensus::ElectionReason;
use corelog_coordinator::Progress;
use corelog_log::{FlushTimes, WorkKind, WorkSample};

use crate::api::{PartitionKey, ReplicaTraffic};

#[derive(Debug, Default)]
pub struct CoreSample {
    pub replicas: Vec<ReplicaSample>,
    /// Bytes of records that this core's connections were given, whichever core has read them.
    pub delivered: IdMap<PartitionKey, u64>,
    /// Of the partitions that this core leads. A node that lacks nothing is not named.
    pub lags: BTreeMap<NodeId, PeerLag>,
    pub commits: Vec<CommitTime>,
    pub flushes: FlushTimes,
    /// The disk's background work, in the order of [`WorkKind::ALL`].
    pub background: [WorkSample; WorkKind::ALL.len()],
    /// Leaderships won.
    pub elections: BTreeMap<ElectionReason, u64>,
    /// Only from the metadata's core.
    pub cluster: Option<ClusterSample>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaSample {
    pub key: PartitionKey,
    pub leads: bool,
    /// It is in the ISR, so its high watermark is about that of the partition.
    pub is_in_sync: bool,
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// After the last record that is no transaction marker. None if none was committed since the start.
    pub records_end: Option<Offset>,
    pub size_bytes: u64,
    pub traffic: ReplicaTraffic,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerLag {
    /// Estimated from the mean size of each log's entries.
    pub bytes: u64,
    /// The longest.
    pub time: Duration,
    /// The node gets what it lacks more slowly, for the sake of producers.
    pub is_yielding: bool,
}

/// The way of a request's first batch from the socket to its commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommitTime {
    /// For how many it stands.
    pub weight: u64,
    /// Behind earlier requests of its connection.
    pub queue: Duration,
    /// Until the core that owns its partition appended it.
    pub hop: Duration,
    /// Until it was durable here, or committed without that.
    pub flush: Duration,
    /// The rest.
    pub replication: Duration,
}

/// The cluster as this node sees it by itself.
#[derive(Debug, Default)]
pub struct ClusterSample {
    pub image: Arc<Image>,
    /// If it can be reached together with a quorum.
    pub controller: Option<NodeId>,
    /// A majority of the controller quorum can be reached.
    pub has_quorum: bool,
    /// A voter of the controller quorum is out of sync.
    pub is_metadata_under_replicated: bool,
    /// With how long that has been so.
    pub unreachable: BTreeMap<NodeId, Duration>,
    /// How many replicas of each node are not in their ISR.
    pub out_of_sync: BTreeMap<NodeId, u32>,
    /// Partitions that this node leads.
    pub led: u32,
    /// Only topics that have such partitions.
    pub degraded: BTreeMap<TopicId, Degraded>,
}

/// Counts of partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Degraded {
    pub offline: u32,
    pub under_replicated: u32,
    pub below_min_isr: u32,
}

/// The groups whose coordinators live on a core.
#[derive(Debug, Default)]
pub struct GroupsSample {
    pub pages: Vec<Vec<Progress>>,
    /// The high watermarks of their partitions that have no in-sync replica on this node, as far as the leaders have told.
    pub ends: BTreeMap<PartitionKey, Offset>,
    /// Their log start offsets.
    pub starts: BTreeMap<PartitionKey, Offset>,
}
