//! The metrics of topics and of the busiest partitions, and each topic's share of a core's load.

use std::cmp::Reverse;
use std::collections::HashMap;

use corelog_admin::PartitionBreakdown;
use corelog_base::TopicId;
use corelog_broker::PartitionKey;
use corelog_broker::sample::{ClusterSample, ReplicaSample};
use corelog_cluster::MetadataImage;
use corelog_metrics::{
    ClientTraffic, HOT_PARTITIONS_MAX, NAMED_ROWS_MAX, OTHER_ROW_NAME, PartitionMetrics, Ranking,
    RankingCandidate, TopicCoreShare, TopicMetrics,
};

use super::cluster::degraded_counts;
use super::sampling::IntervalSample;

/// The fixed CPU cost of a batch, expressed in written bytes.
const BATCH_OVERHEAD_BYTES: u64 = 8 << 10;
/// How many bytes read cost as much as one byte written. A read is neither validated nor copied to
/// the disk.
const READS_PER_WRITE: u64 = 2;
/// How many of a core's busiest topics are reported.
const TOPICS_PER_CORE_MAX: usize = 5;

/// Sums the samples of replicas per topic, and selects the topics that get their own row.
pub(super) struct TopicAggregator(Ranking<TopicId>);

/// The metrics of all topics and of the busiest partitions in one interval.
pub(super) struct TopicSummary {
    /// The largest and busiest topics, and one row that sums the rest.
    pub(super) topics: Vec<TopicMetrics>,
    /// The individual topics of that rest.
    pub(super) other_topics: Vec<TopicMetrics>,
    /// The busiest partitions that this node leads, busiest first.
    pub(super) hot_partitions: Vec<PartitionMetrics>,
    /// The busiest topics of each core.
    pub(super) core_shares: Vec<Vec<TopicCoreShare>>,
}

/// A replica that had traffic in the interval.
struct ActiveReplica<'a> {
    replica: &'a ReplicaSample,
    traffic: ClientTraffic,
    /// The estimated CPU cost, expressed in written bytes.
    work: u64,
}

impl TopicAggregator {
    pub(super) fn new() -> Self {
        Self(Ranking::new(NAMED_ROWS_MAX))
    }

    /// Computes the metrics of topics and partitions for an interval of `seconds`.
    pub(super) fn aggregate(
        &mut self,
        seconds: f64,
        cores: &[IntervalSample],
        cluster: &ClusterSample,
    ) -> TopicSummary {
        let mut delivered: HashMap<PartitionKey, u64> = HashMap::new();
        let mut sums: HashMap<TopicId, TopicMetrics> = HashMap::new();
        for (key, bytes) in cores.iter().flat_map(|core| &core.broker.delivered_bytes) {
            *delivered.entry(*key).or_default() += bytes;
            sums.entry(key.topic).or_default().traffic.out_bytes += bytes;
        }

        let mut hot = Vec::new();
        let mut shares = Vec::new();
        for (core, interval) in (0..).zip(cores) {
            let mut active = Vec::new();
            for replica in &interval.broker.replicas {
                add_replica(sums.entry(replica.key.topic).or_default(), replica);
                active.extend(ActiveReplica::new(replica, delivered.get(&replica.key).copied()));
            }
            active.sort_by_key(|entry| (Reverse(entry.work), entry.replica.key));

            let core_work = active.iter().map(|entry| entry.work).sum::<u64>() as f64;
            let led = active.iter().filter(|entry| entry.replica.is_leader).filter_map(|entry| {
                Some((entry.work, entry.to_row(core, core_work, &cluster.image)?))
            });
            hot.extend(led.take(HOT_PARTITIONS_MAX));
            shares.push(core_shares(&active, core_work, &cluster.image));
        }

        hot.sort_by_key(|(work, _)| Reverse(*work));
        hot.truncate(HOT_PARTITIONS_MAX);
        let (topics, others) = self.rank(seconds, sums, cluster);
        TopicSummary {
            topics,
            other_topics: others,
            hot_partitions: hot.into_iter().map(|(_, partition)| partition).collect(),
            core_shares: shares,
        }
    }

    /// Returns the top topics with one row for the rest, and then the topics of that rest. Every
    /// topic of the cluster is included, even if this node has no replica of it.
    fn rank(
        &mut self,
        seconds: f64,
        mut sums: HashMap<TopicId, TopicMetrics>,
        cluster: &ClusterSample,
    ) -> (Vec<TopicMetrics>, Vec<TopicMetrics>) {
        let rows = cluster.image.topics().map(|topic| {
            let mut sum = sums.remove(&topic.id).unwrap_or_default();
            sum.name.clone_from(&topic.name);
            sum.partitions = topic.partition_count();
            sum.degraded = cluster.degraded.get(&topic.id).map(degraded_counts).unwrap_or_default();
            RankingCandidate {
                key: topic.id,
                size: sum.size_bytes as f64,
                activity: (sum.written_bytes + sum.traffic.out_bytes) as f64,
                row: sum,
            }
        });

        let (mut named, others) = self.0.split(seconds, rows);
        named.extend((!others.is_empty()).then(|| TopicMetrics {
            name: OTHER_ROW_NAME.to_owned(),
            ..others.iter().fold(TopicMetrics::default(), merge_topics)
        }));
        (named, others)
    }
}

impl<'a> ActiveReplica<'a> {
    /// Estimates the work of a replica that has delivered `out_bytes`. `None` if it was idle.
    fn new(replica: &'a ReplicaSample, out_bytes: Option<u64>) -> Option<Self> {
        let counters = replica.traffic;
        let out_bytes = out_bytes.unwrap_or(0);
        // Batches that don't commit are work too.
        let bytes = counters.written_bytes.max(counters.in_bytes);
        let batches = counters.written_batches.max(counters.in_batches);
        let work = bytes + batches * BATCH_OVERHEAD_BYTES + out_bytes.div_ceil(READS_PER_WRITE);

        (work > 0).then(|| Self {
            replica,
            traffic: ClientTraffic { out_bytes, ..produce_traffic(replica) },
            work,
        })
    }

    /// Builds the partition's row of metrics. `core_work` is the total work of its core. `None` if
    /// the topic is not in the metadata.
    fn to_row(&self, core: u16, core_work: f64, image: &MetadataImage) -> Option<PartitionMetrics> {
        Some(PartitionMetrics {
            topic: image.topic(self.replica.key.topic)?.name.clone(),
            partition: self.replica.key.partition.0,
            core,
            traffic: self.traffic,
            core_share: self.work as f64 / core_work,
        })
    }
}

/// Returns the traffic and the size of each partition.
pub(super) fn partition_breakdown(cores: &[IntervalSample]) -> PartitionBreakdown {
    let replicas = cores.iter().flat_map(|core| &core.broker.replicas);
    let written = replicas.clone().filter(|replica| replica.traffic.in_bytes > 0);
    let read = cores.iter().flat_map(|core| &core.broker.delivered_bytes);
    let read = read
        .map(|(&key, &out_bytes)| (key, ClientTraffic { out_bytes, ..ClientTraffic::default() }));
    let led = replicas.filter(|replica| replica.is_leader);

    PartitionBreakdown {
        traffic: written
            .map(|replica| (replica.key, produce_traffic(replica)))
            .chain(read)
            .collect(),
        sizes: led.map(|replica| (replica.key, replica.size_bytes)).collect(),
        ..PartitionBreakdown::default()
    }
}

/// Returns the traffic that producers have sent to a replica.
fn produce_traffic(replica: &ReplicaSample) -> ClientTraffic {
    ClientTraffic {
        in_bytes: replica.traffic.in_bytes,
        in_records: replica.traffic.in_records,
        in_batches: replica.traffic.in_batches,
        out_bytes: 0,
    }
}

/// Adds a replica's incoming traffic and size to the totals of its topic.
fn add_replica(sum: &mut TopicMetrics, replica: &ReplicaSample) {
    sum.traffic += produce_traffic(replica);
    sum.written_bytes += replica.traffic.written_bytes;
    sum.replicas += 1;
    sum.size_bytes += replica.size_bytes;
}

/// Adds the counts, traffic and size of `other` to `sum`.
fn merge_topics(mut sum: TopicMetrics, other: &TopicMetrics) -> TopicMetrics {
    sum.partitions += other.partitions;
    sum.replicas += other.replicas;
    sum.degraded += other.degraded;
    sum.traffic += other.traffic;
    sum.written_bytes += other.written_bytes;
    sum.size_bytes += other.size_bytes;
    sum
}

/// Returns the busiest topics of one core, each with its share of `core_work` and its busiest
/// partition. `active` must be sorted busiest first.
fn core_shares(
    active: &[ActiveReplica<'_>],
    core_work: f64,
    image: &MetadataImage,
) -> Vec<TopicCoreShare> {
    let mut topics: HashMap<TopicId, (u64, &ActiveReplica<'_>)> = HashMap::new();
    for entry in active {
        topics.entry(entry.replica.key.topic).or_insert((0, entry)).0 += entry.work;
    }

    let mut topics: Vec<_> = topics.into_iter().collect();
    topics.sort_unstable_by_key(|(id, (work, _))| (Reverse(*work), *id));
    let shares = topics.into_iter().filter_map(|(id, (work, busiest))| {
        Some(TopicCoreShare {
            topic: image.topic(id)?.name.clone(),
            share: work as f64 / core_work,
            partition: busiest.replica.key.partition.0,
            partition_share: busiest.work as f64 / core_work,
        })
    });
    shares.take(TOPICS_PER_CORE_MAX).collect()
}
