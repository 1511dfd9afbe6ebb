//! What one node has measured in the last few seconds.

use serde::{Deserialize, Serialize};

use crate::mirror::Mirror;

/// The fields that say "derived" are filled in by [`crate::Monitor`].
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentFigures {
    pub cores: Vec<Core>,
    /// From producers, not from other nodes.
    pub in_bytes_per_second: u64,
    pub in_records_per_second: u64,
    /// To consumers.
    pub out_bytes_per_second: u64,
    pub produce: Timing,
    pub phases: Phases,
    /// The slowest first, and one per second at most.
    pub slowest_produces: Vec<SlowProduce>,
    pub flush: Timing,
    pub flush_mean_us: u64,
    /// Derived: the median flush while the disk was well, in microseconds.
    pub usual_flush_us: Option<u64>,
    pub disk: Disk,
    pub topics: Vec<TopicLoad>,
    /// Those that this node coordinates.
    pub groups: Vec<Group>,
    pub clients: Vec<Client>,
    pub mirrors: Vec<Mirror>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Core {
    pub busy_percent: u8,
    /// None if no topic had traffic.
    pub busiest: Option<Busiest>,
}

/// The topic that costs a core most.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Busiest {
    pub topic: String,
    /// Only if this partition has more than two thirds of the topic's share. The percentage is then the partition's.
    pub partition: Option<i32>,
    /// Of the core's work for partitions.
    pub percent: u8,
    /// Only if `partition` is led here, and several other partitions of the topic have replicas here to compare it with.
    pub skew: Option<Skew>,
}

/// What is written to one partition.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Skew {
    pub in_bytes_per_second: u64,
    /// Of what is written to all replicas of its topic on this node.
    pub percent: u8,
}

/// The phases of one produce request, up to its commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowProduce {
    pub node: i32,
    /// The end of its interval.
    pub at_ms: i64,
    pub total_us: u64,
    pub queue_us: u64,
    pub hop_us: u64,
    pub flush_us: u64,
    pub replication_us: u64,
}

/// How long something took.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Timing {
    /// How often it was measured. The times mean nothing if this is 0.
    pub count: u64,
    pub p50_us: u64,
    pub p99_us: u64,
}

/// Where a produce request spends its time: the 99th percentile of each phase.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Phases {
    pub queue_us: u64,
    pub hop_us: u64,
    pub flush_us: u64,
    pub replication_us: u64,
    pub send_us: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// 0 if it is not known yet.
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// The node takes no records once less than this is free.
    pub reserve_bytes: u64,
    /// Derived. None if it doesn't fill.
    pub full_in_seconds: Option<u64>,
}

/// A topic on one node. Most of many topics are idle, and a report leaves their rates out.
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
    /// Of all its replicas on this node.
    pub size_bytes: u64,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    pub id: String,
    /// None for a share group.
    pub members: Option<u32>,
    pub lag_records: u64,
    /// The age of the oldest record that it has not committed. At most as long as this node has watched the partition.
    pub lag_seconds: u64,
    /// The present end of a partition is unknown, so the lag may be larger.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_lag_partial: bool,
    /// The longest time for which records have waited in a partition without any commit there. 0 for a share group.
    pub uncommitted_seconds: u64,
    /// In milliseconds since 1970. None before the first commit, and for a share group.
    pub last_commit_ms: Option<i64>,
    /// The topic in which it lags most.
    pub topic: Option<String>,
    /// Derived: how fast the lag grows. None during the first seconds.
    pub trend_records_per_minute: Option<i64>,
}

/// All connections with one client id and one principal.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    pub id: String,
    pub principal: String,
    /// Of one of its connections.
    pub address: String,
    pub connections: u64,
    /// The time that cores work for it, in thousandths of one core.
    pub busy_per_mille: u64,
    pub requests_per_second: u64,
    pub produces_per_second: u64,
    /// Of its produce requests.
    pub in_bytes_per_second: u64,
    pub out_bytes_per_second: u64,
}

fn is_zero(rate: &u64) -> bool {
    *rate == 0
}

/// So many slow requests are listed.
const SLOWEST_MAX: usize = 3;

pub(crate) fn slowest(all: impl Iterator<Item = SlowProduce>) -> Vec<SlowProduce> {
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|one| std::cmp::Reverse(one.total_us));
    all.truncate(SLOWEST_MAX);
    all
}

impl Disk {
    /// What records may still take.
    pub fn usable_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    /// Of the space outside the reserve, rounded down. So records are refused at 100.
    pub fn used_percent(&self) -> u64 {
        let used = self.total_bytes.saturating_sub(self.free_bytes);
        used.saturating_mul(100) / (used + self.usable_bytes()).max(1)
    }
}

impl Client {
    /// The mean size of a produce request. None if it sends none.
    pub fn produce_bytes(&self) -> Option<u64> {
        self.in_bytes_per_second
            .checked_div(self.produces_per_second)
    }

    /// To sort by.
    pub(crate) fn cost(&self) -> (u64, u64) {
        (self.busy_per_mille, self.requests_per_second)
    }
}
