//! This node's figures per partition. They are too many for its report, so other nodes look up those that a viewer wants.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use corelog_base::{Offset, TopicId};
use corelog_broker::PartitionKey;
use corelog_metrics::Traffic;
use serde::{Deserialize, Serialize};

/// Rates are the mean of so many intervals, as those of topics are.
const INTERVALS_MAX: usize = 10;

/// Of one interval.
#[derive(Default)]
pub struct Breakdown {
    pub seconds: f64,
    /// A partition may have several items, and an idle one has none.
    pub traffic: Vec<(PartitionKey, Traffic)>,
    /// In bytes, of the partitions that this node leads.
    pub sizes: Vec<(PartitionKey, u64)>,
    /// By core. They add up to the lags in the node's report.
    pub lags: Vec<Arc<[PartitionLag]>>,
}

/// One group in one partition.
pub struct PartitionLag {
    pub group: Arc<str>,
    pub key: PartitionKey,
    pub committed: Option<Offset>,
    /// None if nobody tells the present high watermark. The lag is then unknown too.
    pub end: Option<Offset>,
    pub lag: Backlog,
}

/// A lag. The default is unknown.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Backlog {
    pub lag_records: Option<u64>,
    pub lag_seconds: Option<u64>,
}

/// Of one partition. Rates are per second.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) in_bytes: f64,
    pub(super) in_records: f64,
    pub(super) out_bytes: f64,
    /// Only the leader tells it.
    pub(super) size_bytes: Option<u64>,
}

/// The newest first. Only that one has sizes and lags.
#[derive(Default)]
pub(super) struct Breakdowns(VecDeque<Breakdown>);

impl Backlog {
    pub(super) const ZERO: Self = Self {
        lag_records: Some(0),
        lag_seconds: Some(0),
    };

    /// A sum with an unknown part is unknown.
    pub(super) fn plus(self, other: Self) -> Self {
        let records = self.lag_records.zip(other.lag_records);
        let seconds = self.lag_seconds.zip(other.lag_seconds);
        Self {
            lag_records: records.map(|(a, b)| a.saturating_add(b)),
            lag_seconds: seconds.map(|(a, b)| a.max(b)),
        }
    }
}

impl Breakdowns {
    pub(super) fn add(&mut self, latest: Breakdown) {
        if let Some(before) = self.0.front_mut() {
            (before.sizes, before.lags) = (Vec::new(), Vec::new());
        }
        self.0.push_front(latest);
        self.0.truncate(INTERVALS_MAX);
    }

    pub(super) fn lags(&self) -> impl Iterator<Item = &PartitionLag> {
        let cores = self.0.iter().flat_map(|interval| &interval.lags);
        cores.flat_map(|rows| rows.iter())
    }

    pub(super) fn loads(&self, topic: TopicId, partitions: &Range<i32>) -> BTreeMap<i32, Load> {
        let is_wanted =
            |key: &PartitionKey| key.topic == topic && partitions.contains(&key.partition.0);
        let seconds = self.0.iter().map(|one| one.seconds).sum::<f64>().max(0.001);
        let mut loads = BTreeMap::<i32, Load>::new();
        for interval in &self.0 {
            for (key, traffic) in interval.traffic.iter().filter(|(key, _)| is_wanted(key)) {
                let load = loads.entry(key.partition.0).or_default();
                load.in_bytes += traffic.in_bytes as f64 / seconds;
                load.in_records += traffic.in_records as f64 / seconds;
                load.out_bytes += traffic.out_bytes as f64 / seconds;
            }
            for (key, bytes) in interval.sizes.iter().filter(|(key, _)| is_wanted(key)) {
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
        let mut all = Breakdowns::default();
        let key = |index| PartitionKey {
            topic,
            partition: PartitionIndex(index),
        };
        for second in 0..20 {
            let traffic = Traffic {
                in_bytes: second * 10,
                in_records: 20,
                ..Traffic::default()
            };
            all.add(Breakdown {
                seconds: 1.0,
                traffic: vec![(key(0), traffic), (key(1), traffic)],
                sizes: vec![(key(1), second)],
                lags: Vec::new(),
            });
        }
        let expected = Load {
            in_bytes: 145.0,
            in_records: 20.0,
            out_bytes: 0.0,
            size_bytes: Some(19),
        };
        assert_eq!(all.loads(topic, &(1..9)), BTreeMap::from([(1, expected)]));
    }
}
