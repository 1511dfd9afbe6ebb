//! This node's stats per partition. They are too many for the node's report, so other nodes look up
//! only those that a viewer requests.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use corelog_base::{Offset, TopicId};
use corelog_broker::PartitionKey;
use corelog_metrics::ClientTraffic;
use serde::{Deserialize, Serialize};

/// The number of sampling intervals over which a partition's rates are averaged, as for topics.
const INTERVALS_MAX: usize = 10;

/// The lower bound of the time by which rates are divided, which prevents a division by zero.
const WINDOW_SECONDS_MIN: f64 = 0.001;

/// The traffic, sizes and consumer lags per partition that this node measured in one sampling
/// interval.
#[derive(Default)]
pub struct PartitionBreakdown {
    /// The length of the interval.
    pub seconds: f64,
    /// The traffic during the interval. A partition may have several entries, and an idle one has
    /// none.
    pub traffic: Vec<(PartitionKey, ClientTraffic)>,
    /// The size in bytes of each partition that this node leads.
    pub sizes: Vec<(PartitionKey, u64)>,
    /// The consumer lags, as one slice per core. They add up to the lags in the node's report.
    pub lags: Vec<Arc<[PartitionLag]>>,
}

/// The committed offset and the lag of one group in one partition.
pub struct PartitionLag {
    pub group: Arc<str>,
    pub key: PartitionKey,
    /// The group's committed offset, if it has one.
    pub committed: Option<Offset>,
    /// The partition's high watermark. `None` if no node reports a current one, in which case the
    /// lag is unknown too.
    pub end: Option<Offset>,
    pub lag: ConsumerLag,
}

/// How far a group is behind, in records and in seconds. `None`, the default, means unknown.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ConsumerLag {
    pub lag_records: Option<u64>,
    pub lag_seconds: Option<u64>,
    /// Whether `lag_seconds` is only a lower bound.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_age_partial: bool,
}

/// The throughput and size of one partition on one node.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct PartitionLoad {
    /// Produced bytes per second.
    pub(super) in_bytes: f64,
    /// Produced records per second.
    pub(super) in_records: f64,
    /// Fetched bytes per second.
    pub(super) out_bytes: f64,
    /// The size of the partition. Only its leader reports this.
    pub(super) size_bytes: Option<u64>,
}

/// The per-partition stats of the most recent intervals, newest first. Only the newest keeps its
/// sizes and lags.
#[derive(Default)]
pub(super) struct BreakdownHistory(VecDeque<PartitionBreakdown>);

impl ConsumerLag {
    /// The lag of a group that is known to have caught up.
    pub(super) const ZERO: Self =
        Self { lag_records: Some(0), lag_seconds: Some(0), is_age_partial: false };

    /// Combines two lags into the sum of their records and the maximum of their seconds. A value is
    /// unknown if it is unknown in either.
    pub(super) fn combine(self, other: Self) -> Self {
        let records = self.lag_records.zip(other.lag_records);
        let seconds = self.lag_seconds.zip(other.lag_seconds);
        Self {
            lag_records: records.map(|(a, b)| a.saturating_add(b)),
            lag_seconds: seconds.map(|(a, b)| a.max(b)),
            is_age_partial: self.is_age_partial || other.is_age_partial,
        }
    }
}

impl BreakdownHistory {
    /// Adds the newest interval, and drops the oldest beyond [`INTERVALS_MAX`].
    pub(super) fn add(&mut self, latest: PartitionBreakdown) {
        if let Some(previous) = self.0.front_mut() {
            previous.sizes = Vec::new();
            previous.lags = Vec::new();
        }
        self.0.push_front(latest);
        self.0.truncate(INTERVALS_MAX);
    }

    /// Returns the latest lag of each group in each partition.
    pub(super) fn lags(&self) -> impl Iterator<Item = &PartitionLag> {
        self.0.iter().flat_map(|interval| &interval.lags).flat_map(|rows| rows.iter())
    }

    /// Returns the mean rates and the latest size of a range of a topic's partitions, by partition
    /// index.
    pub(super) fn loads(
        &self,
        topic: TopicId,
        partitions: &Range<i32>,
    ) -> BTreeMap<i32, PartitionLoad> {
        let is_requested =
            |key: &PartitionKey| key.topic == topic && partitions.contains(&key.partition.0);
        let seconds =
            self.0.iter().map(|interval| interval.seconds).sum::<f64>().max(WINDOW_SECONDS_MIN);

        let mut loads = BTreeMap::<i32, PartitionLoad>::new();
        for interval in &self.0 {
            for (key, traffic) in interval.traffic.iter().filter(|(key, _)| is_requested(key)) {
                let load = loads.entry(key.partition.0).or_default();
                load.in_bytes += traffic.in_bytes as f64 / seconds;
                load.in_records += traffic.in_records as f64 / seconds;
                load.out_bytes += traffic.out_bytes as f64 / seconds;
            }

            for (key, bytes) in interval.sizes.iter().filter(|(key, _)| is_requested(key)) {
                loads.entry(key.partition.0).or_default().size_bytes = Some(*bytes);
            }
        }

        loads
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::PartitionIndex;

    use super::*;

    #[test]
    fn a_partition_has_the_mean_of_ten_intervals_and_its_latest_size() {
        let topic = TopicId([1; 16]);
        let mut history = BreakdownHistory::default();
        let key = |index| PartitionKey { topic, partition: PartitionIndex(index) };

        for second in 0..20 {
            let traffic =
                ClientTraffic { in_bytes: second * 10, in_records: 20, ..ClientTraffic::default() };
            history.add(PartitionBreakdown {
                seconds: 1.0,
                traffic: vec![(key(0), traffic), (key(1), traffic)],
                sizes: vec![(key(1), second)],
                lags: Vec::new(),
            });
        }

        let expected = PartitionLoad {
            in_bytes: 145.0,
            in_records: 20.0,
            out_bytes: 0.0,
            size_bytes: Some(19),
        };
        assert_eq!(history.loads(topic, &(1..9)), BTreeMap::from([(1, expected)]));
    }
}
