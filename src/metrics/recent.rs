//! The metrics of one node, aggregated over the last few seconds.

use serde::{Deserialize, Serialize};

use crate::mirror::MirrorMetrics;
use crate::throttling::LimitedClient;
use crate::tier::TieredTopicMetrics;

/// A node's rates and latencies over about the last ten seconds, with its current disk usage and
/// lags. The fields marked as derived are filled in by [`crate::NodeMonitor`].
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentMetrics {
    pub cores: Vec<CoreUtilization>,
    /// The rate of bytes from producers. Replication is not included.
    pub in_bytes_per_second: u64,
    pub in_records_per_second: u64,
    /// The rate of bytes to consumers.
    pub out_bytes_per_second: u64,
    /// The total latency of produce requests.
    pub produce: LatencyPercentiles,
    pub phases: ProducePhaseLatencies,
    /// The slowest timed produce requests, slowest first, for `corelog top` and the status page.
    /// There is at most one from each second, so that one stall does not fill the list.
    pub slowest_produces: Vec<SlowProduce>,
    /// The latency of journal flushes.
    pub flush: LatencyPercentiles,
    pub flush_mean_us: u64,
    /// The median flush latency while the disk was not slow (derived).
    pub usual_flush_us: Option<u64>,
    /// The bytes for the journals and the segments per 100 bytes of entries. `None` if there were
    /// hardly any entries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_percent: Option<u64>,
    /// The rate at which this node stores entries, if its disk has been the limit all the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_limit_bytes_per_second: Option<u64>,
    pub disk: DiskSpaceMetrics,
    pub topics: Vec<TopicLoad>,
    /// The consumer groups that this node coordinates.
    pub groups: Vec<ConsumerGroupMetrics>,
    pub clients: Vec<ClientRates>,
    /// The clients that quotas throttle, and those with a quota that consume in a group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limited_clients: Vec<LimitedClient>,
    pub mirrors: Vec<MirrorMetrics>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tiered_topics: Vec<TieredTopicMetrics>,
}

/// The recent utilization of one core, and its main cause.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct CoreUtilization {
    pub busy_percent: u8,
    /// The topic that caused the most work, or `None` if no topic had traffic.
    pub busiest: Option<BusiestTopic>,
}

/// The topic that causes the most work on a core.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct BusiestTopic {
    pub topic: String,
    /// The partition that causes more than two thirds of the topic's work on the core, if there is
    /// one.
    pub partition: Option<i32>,
    /// The topic's share of the core's work for partitions. If `partition` is set, the share of
    /// that partition alone.
    pub percent: u8,
    /// The share of `partition` in the topic's writes. Set only if this node leads the partition,
    /// and has replicas of several other partitions of the topic to compare it with.
    pub skew: Option<PartitionSkew>,
}

/// The write rate of one partition, compared with its topic.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionSkew {
    pub in_bytes_per_second: u64,
    /// The partition's share of the bytes written to all replicas of its topic on this node.
    pub percent: u8,
}

/// The time that one slow produce request spent in each phase, up to its commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowProduce {
    pub node: i32,
    /// The end of the interval in which the request was committed, in milliseconds since 1970.
    pub at_ms: i64,
    pub total_us: u64,
    pub queue_us: u64,
    /// The time until the core that owns the partition had appended the batch.
    pub hop_us: u64,
    pub flush_us: u64,
    pub replication_us: u64,
}

/// The median and the 99th percentile of an operation's latency.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct LatencyPercentiles {
    /// The number of measurements. The percentiles are meaningless if it is 0.
    pub count: u64,
    pub p50_us: u64,
    pub p99_us: u64,
}

/// The 99th percentile of the time that produce requests spend in each [`crate::RequestPhase`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ProducePhaseLatencies {
    pub queue_us: u64,
    /// The time until the core that owns the partition has appended the batch.
    pub hop_us: u64,
    pub flush_us: u64,
    pub replication_us: u64,
    pub send_us: u64,
}

/// The size and free space of the file system that holds a node's data directory.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskSpaceMetrics {
    /// The size of the file system, or 0 if it is not known yet.
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// The free space below which the node refuses records.
    pub reserve_bytes: u64,
    /// The estimated time until only the reserve is free, or `None` if the disk is not filling up
    /// (derived).
    pub full_in_seconds: Option<u64>,
}

/// The recent traffic and the size of a topic on one node. Rates of 0 are not serialized, because
/// most of a large number of topics are idle.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicLoad {
    pub name: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub in_bytes_per_second: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub in_records_per_second: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub out_bytes_per_second: u64,
    /// The total size of the topic's replicas on this node.
    pub size_bytes: u64,
}

/// The lag and commit activity of a consumer group or share group.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumerGroupMetrics {
    pub id: String,
    /// The number of members, or `None` for a share group.
    pub members: Option<u32>,
    pub lag_records: u64,
    /// The age of the oldest record that the group has not committed.
    pub lag_seconds: u64,
    /// Whether that age is only a lower bound: the record arrived before this node began to
    /// measure, and its timestamp is unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_age_partial: bool,
    /// Whether the real lag may be larger: a partition's end is unknown, or ACLs hide a topic.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_lag_partial: bool,
    /// The longest time for which records have waited in a partition without any commit for that
    /// partition. 0 for a share group.
    pub uncommitted_seconds: u64,
    /// The time of the last offset commit, in milliseconds since 1970. `None` before the first
    /// commit, and for a share group.
    pub last_commit_ms: Option<i64>,
    /// The topic in which the group lags most.
    pub topic: Option<String>,
    /// The rate at which the lag grows, negative if it shrinks (derived). `None` during the first
    /// seconds.
    pub trend_records_per_minute: Option<i64>,
    /// The lag by topic, for applying ACLs. If this is empty, all lag counts as that of `topic`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topic_lags: Vec<GroupTopicLag>,
}

/// The part of a group's lag that is in one topic.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupTopicLag {
    pub topic: String,
    pub records: u64,
    pub seconds: u64,
}

/// The recent request and byte rates of a client: all connections with the same client id and
/// principal.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientRates {
    pub id: String,
    pub principal: String,
    /// The IP address of one of the client's connections.
    pub address: String,
    pub connections: u64,
    /// The CPU time that the client's requests use, in thousandths of one core.
    pub busy_per_mille: u64,
    pub requests_per_second: u64,
    pub produces_per_second: u64,
    /// The rate of bytes in the client's produce requests.
    pub in_bytes_per_second: u64,
    /// The rate of bytes in all responses to the client.
    pub out_bytes_per_second: u64,
}

fn is_zero(rate: &u64) -> bool {
    *rate == 0
}

/// The number of slow produce requests that a report or status lists.
const SLOWEST_PRODUCES_MAX: usize = 3;

/// Returns up to [`SLOWEST_PRODUCES_MAX`] of the requests, slowest first.
pub(crate) fn select_slowest(requests: impl Iterator<Item = SlowProduce>) -> Vec<SlowProduce> {
    let mut requests = Vec::from_iter(requests);
    requests.sort_by_key(|request| std::cmp::Reverse(request.total_us));
    requests.truncate(SLOWEST_PRODUCES_MAX);
    requests
}

impl ConsumerGroupMetrics {
    /// Removes the lag by topic from the row, and returns it. The totals stay.
    pub(crate) fn take_topic_lags(&mut self) -> Vec<GroupTopicLag> {
        match &self.topic {
            Some(topic) if self.topic_lags.is_empty() => vec![GroupTopicLag {
                topic: topic.clone(),
                records: self.lag_records,
                seconds: self.lag_seconds,
            }],
            _ => std::mem::take(&mut self.topic_lags),
        }
    }
}

impl DiskSpaceMetrics {
    /// Returns the free space above the reserve, which records may still use.
    pub fn usable_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    /// Returns the used percentage of the space outside the reserve, rounded down. Records are
    /// refused at 100.
    pub fn used_percent(&self) -> u64 {
        let used = self.total_bytes.saturating_sub(self.free_bytes);
        used.saturating_mul(100) / (used + self.usable_bytes()).max(1)
    }
}

impl ClientRates {
    /// Returns the mean size of the client's produce requests, or `None` if it sends none.
    pub fn mean_produce_bytes(&self) -> Option<u64> {
        self.in_bytes_per_second.checked_div(self.produces_per_second)
    }

    /// Returns a sort key for the load that the client causes: CPU time first, then request rate.
    pub(crate) fn cost(&self) -> (u64, u64) {
        (self.busy_per_mille, self.requests_per_second)
    }
}
