//! The metrics that one node has measured in one interval of about a second.
//!
//! Counts cover the interval; they are not totals since the start. All other values describe the
//! state at the end of the interval.

use crate::throttling::LimitedClient;
use crate::{
    BackgroundWorkMetrics, ConsumerGroupMetrics, DiskSpaceMetrics, Hint, LatencyHistogram,
    MirrorMetrics, SampledFinding, SlowProduce, TierMetrics,
};

/// The number of topics, of groups and of clients that get a row of their own. The rest of each
/// list is summed into one row.
pub const NAMED_ROWS_MAX: usize = 1_000;
/// The length to which group names are truncated. Groups that then have the same name share a row.
pub const GROUP_NAME_BYTES_MAX: usize = 256;
/// The number of busiest partitions that a node lists.
pub const HOT_PARTITIONS_MAX: usize = 20;
/// The name of the row that sums up all items without a row of their own. It is not a valid topic
/// name.
pub const OTHER_ROW_NAME: &str = "(other)";

/// Everything that one node has measured in one interval of about a second.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct IntervalMetrics {
    pub node: i32,
    /// The id of the node's cluster, or `None` before that is formed.
    pub cluster_id: Option<String>,
    /// The end of the interval, in milliseconds since 1970.
    pub end_ms: i64,
    /// The length of the interval.
    pub seconds: f64,
    pub cluster: ClusterMetrics,
    /// The other nodes, ordered by id.
    pub peers: Vec<PeerMetrics>,
    pub cores: Vec<CoreMetrics>,
    /// The request metrics of each API that was used in the interval.
    pub requests: Vec<ApiMetrics>,
    /// The slowest of the timed produce requests that were committed in the interval.
    pub slowest_produce: Option<SlowProduce>,
    pub disk: DiskSpaceMetrics,
    /// The durations of the journal flushes of all cores.
    pub flushes: LatencyHistogram,
    /// The age of the oldest flush that is still in progress.
    pub flush_running_seconds: f64,
    pub disk_writes: DiskWriteTotals,
    pub background: Vec<BackgroundWorkMetrics>,
    /// The named topics, largest first, followed by the row [`OTHER_ROW_NAME`].
    pub topics: Vec<TopicMetrics>,
    /// The partitions that this node leads and that had traffic, busiest first.
    pub hot_partitions: Vec<PartitionMetrics>,
    /// The consumer groups that this node coordinates, largest lag first, followed by the row
    /// [`OTHER_ROW_NAME`].
    pub groups: Vec<ConsumerGroupMetrics>,
    /// The topics that the row [`OTHER_ROW_NAME`] sums up. They appear in the status, but have no
    /// Prometheus series.
    pub other_topics: Vec<TopicMetrics>,
    /// The groups that the row [`OTHER_ROW_NAME`] sums up. They appear in the status, but have no
    /// Prometheus series.
    pub other_groups: Vec<ConsumerGroupMetrics>,
    /// The named clients, ordered by their cost in the last minutes with the highest first,
    /// followed by the row [`OTHER_ROW_NAME`].
    pub clients: Vec<ClientMetrics>,
    /// The clients that were throttled, or that have a quota and consume in a group.
    pub limited_clients: Vec<LimitedClient>,
    /// The mirrored partitions that this node leads, summed by topic, worst state first.
    pub mirrors: Vec<MirrorMetrics>,
    pub tier: TierMetrics,
    /// The findings that may become hints, at most one per kind and topic. Those about mirrors are
    /// not listed, because they follow from `mirrors`.
    pub findings: Vec<SampledFinding>,
    /// The node's active hints. [`crate::NodeMonitor`] fills them in.
    pub hints: Vec<Hint>,
}

/// What the logs of all cores have written since the node's start, and whether the disk limits
/// them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskWriteTotals {
    /// The data of all entries. Each of them goes into a segment once.
    pub entry_bytes: u64,
    pub journal_bytes: u64,
    /// Writes have queued at the disk for seconds.
    pub is_saturated: bool,
}

/// The state of the cluster as this node sees it. It needs no request to another node, so it is
/// current even without a quorum.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClusterMetrics {
    /// The number of nodes, including this one.
    pub nodes: u32,
    /// The node id of the active controller, or `None` if this node can't reach one.
    pub controller: Option<i32>,
    /// Whether this node can reach a majority of the controller quorum.
    pub has_quorum: bool,
    pub partitions: u32,
    /// The number of partitions that this node leads.
    pub leader_partitions: u32,
    pub degraded: DegradedPartitionCounts,
    /// The leader elections that this node has won in the interval, by reason: `start`, `transfer`,
    /// `leader_lost`, `timeout`.
    pub elections: Vec<NamedCount>,
    /// The number of partitions that are being reassigned, by reason: `requested`, `drain`,
    /// `replicas`, `balance`.
    pub moving: Vec<NamedCount>,
}

/// The number of partitions in each degraded state. A partition is either offline or
/// under-replicated, and may also be below `min.insync.replicas`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DegradedPartitionCounts {
    pub offline: u32,
    pub under_replicated: u32,
    pub below_min_isr: u32,
}

/// A count with a label, such as the name of an error or the reason for an election.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NamedCount {
    pub name: String,
    pub count: u64,
}

/// The reachability and replication lag of another node, as this node sees them.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct PeerMetrics {
    pub node: i32,
    pub is_reachable: bool,
    /// The bytes that the peer has yet to replicate from the partitions that this node leads,
    /// estimated from their mean batch size.
    pub lag_bytes: u64,
    /// The longest time since the peer was last caught up with the committed records of a partition
    /// that this node leads.
    pub lag_seconds: f64,
    /// The number of the peer's replicas that are not in the ISR, whichever node leads them.
    pub out_of_sync: u32,
    /// Whether this node slows down the peer's catch-up, to protect the latency of producers.
    pub is_repair_yielding: bool,
}

/// The utilization of one core in one interval, and the topics that caused it.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CoreMetrics {
    pub core: u16,
    /// The fraction of the interval in which the core worked, from 0 to 1. Spinning doesn't count.
    pub busy_fraction: f64,
    /// The five topics that caused most of the core's work, largest share first.
    pub topics: Vec<TopicCoreShare>,
}

/// The share of one core's work that a topic caused.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct TopicCoreShare {
    pub topic: String,
    /// The topic's fraction of the core's work for partitions, from 0 to 1. It is estimated from
    /// batches, reads and bytes.
    pub share: f64,
    /// The topic's partition that caused the most work on this core, as leader or follower.
    pub partition: i32,
    /// The fraction of the core's work for partitions that `partition` alone caused.
    pub partition_share: f64,
}

/// A stage in the processing of a request, whose duration is measured.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RequestPhase {
    /// The request has been read, and waits behind earlier requests of its connection.
    Queue,
    /// The time from leaving the queue until the response is ready. A fetch waits for records here.
    Handle,
    /// The first part of `Handle` for a produce: until the core that owns the partition has
    /// appended the batch.
    Hop,
    /// The second part of `Handle` for a produce: from the append until the batch is durable on the
    /// leader.
    Flush,
    /// The third part of `Handle` for a produce: from the leader's flush until a quorum has the
    /// batch.
    Replication,
    /// The time from when the response is ready until the socket has accepted it.
    Send,
    /// `Queue`, `Handle` and `Send` together.
    Total,
}

/// The request count, errors and latencies of one API in one interval.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ApiMetrics {
    /// The API's name in Kafka, such as `Produce`. Requests of the native protocol with the same
    /// name are included.
    pub api: String,
    pub count: u64,
    /// The number of responses with an error, by the name of their first error, such as
    /// `NOT_LEADER_OR_FOLLOWER`.
    pub errors: Vec<NamedCount>,
    /// The durations of the request phases that ended in the interval.
    pub phases: Vec<(RequestPhase, LatencyHistogram)>,
}

/// The data that clients have produced to (`in`) and consumed from (`out`) this node. Replication
/// is not included, so the sum over all nodes is the cluster's traffic.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClientTraffic {
    pub in_bytes: u64,
    pub in_records: u64,
    pub in_batches: u64,
    pub out_bytes: u64,
}

/// The traffic, size and health of one topic on this node in one interval.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct TopicMetrics {
    pub name: String,
    /// The number of the topic's partitions in the whole cluster.
    pub partitions: u32,
    pub degraded: DegradedPartitionCounts,
    pub traffic: ClientTraffic,
    /// The bytes that this node's replicas have committed, as leaders or followers. Disk usage
    /// grows by this amount.
    pub written_bytes: u64,
    /// The number of the topic's partitions that have a replica on this node.
    pub replicas: u32,
    /// The total size of the topic's replicas on this node.
    pub size_bytes: u64,
}

/// The traffic and CPU share of one busy partition in one interval.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct PartitionMetrics {
    pub topic: String,
    pub partition: i32,
    /// The core that owns the partition.
    pub core: u16,
    pub traffic: ClientTraffic,
    /// The partition's fraction of its core's work, estimated like [`TopicCoreShare::share`].
    pub core_share: f64,
}

/// The activity of one client in one interval. A client is a principal together with a client id.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClientMetrics {
    /// The principal, including the prefix `User:`.
    pub principal: String,
    /// The `client.id`, which can be any text, truncated to 128 bytes.
    pub client_id: String,
    /// The IP address of one of the client's connections.
    pub address: String,
    /// The number of the client's open connections to this node.
    pub connections: u32,
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// The number of produce requests, which `requests` includes.
    pub produce_requests: u64,
    /// The size of the produce requests, which `received_bytes` includes.
    pub produce_bytes: u64,
    /// The time that the cores of the client's connections have spent on its requests. Waiting
    /// doesn't count.
    pub busy_seconds: f64,
}

impl IntervalMetrics {
    /// Returns the metrics of the API with this name, or `None` if it was not used in the interval.
    pub fn api_metrics(&self, api: &str) -> Option<&ApiMetrics> {
        self.requests.iter().find(|request| request.api == api)
    }

    /// Returns the client traffic, summed over all topics.
    pub fn total_traffic(&self) -> ClientTraffic {
        let mut total = ClientTraffic::default();
        for topic in &self.topics {
            total += topic.traffic;
        }
        total
    }
}

impl ApiMetrics {
    /// Returns the durations of `phase`, if any were recorded.
    pub fn phase(&self, phase: RequestPhase) -> Option<&LatencyHistogram> {
        let entry = self.phases.iter().find(|(candidate, _)| *candidate == phase);
        entry.map(|(_, latencies)| latencies)
    }
}

impl RequestPhase {
    /// Returns the value of the Prometheus label `phase`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Handle => "handle",
            Self::Hop => "hop",
            Self::Flush => "flush",
            Self::Replication => "replication",
            Self::Send => "send",
            Self::Total => "total",
        }
    }
}

impl std::ops::AddAssign for ClientTraffic {
    fn add_assign(&mut self, other: Self) {
        self.in_bytes += other.in_bytes;
        self.in_records += other.in_records;
        self.in_batches += other.in_batches;
        self.out_bytes += other.out_bytes;
    }
}

impl std::ops::AddAssign for DegradedPartitionCounts {
    fn add_assign(&mut self, other: Self) {
        self.offline += other.offline;
        self.under_replicated += other.under_replicated;
        self.below_min_isr += other.below_min_isr;
    }
}
