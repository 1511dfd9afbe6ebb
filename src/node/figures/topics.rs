//! The figures of topics and of the busiest partitions, and which topics keep each core busy.

use std::cmp::Reverse;
use std::collections::HashMap;

use corelog_admin::Breakdown;
use corelog_base::TopicId;
use corelog_broker::PartitionKey;
use corelog_broker::sample::{ClusterSample, ReplicaSample};
use corelog_cluster::Image;
use corelog_metrics::{
    HOT_PARTITIONS_MAX, NAMED_MAX, PartitionFigures, REST, Ranked, Ranking, TopicFigures,
    TopicShare, Traffic,
};

use super::cluster::degraded;
use super::sampling::Interval;

/// A core works about as long for a batch as for so many of its bytes.
const BATCH_BYTES: u64 = 8 << 10;
/// A byte that is read costs a part of one that is written: it is neither checked nor copied to the disk.
const READS_PER_WRITE: u64 = 2;
/// So many topics are named for each core.
const SHARES_MAX: usize = 5;

pub(super) struct Topics(Ranking<TopicId>);

pub(super) struct TopicsFigures {
    pub(super) topics: Vec<TopicFigures>,
    pub(super) others: Vec<TopicFigures>,
    pub(super) hot: Vec<PartitionFigures>,
    /// By core.
    pub(super) shares: Vec<Vec<TopicShare>>,
}

/// A replica that had something to do.
struct Active<'a> {
    replica: &'a ReplicaSample,
    traffic: Traffic,
    /// An estimate, in bytes written.
    work: u64,
}

impl Topics {
    pub(super) fn new() -> Self {
        Self(Ranking::new(NAMED_MAX))
    }

    pub(super) fn figures(
        &mut self,
        seconds: f64,
        cores: &[Interval],
        cluster: &ClusterSample,
    ) -> TopicsFigures {
        let mut delivered: HashMap<PartitionKey, u64> = HashMap::new();
        let mut sums: HashMap<TopicId, TopicFigures> = HashMap::new();
        for (key, bytes) in cores.iter().flat_map(|core| &core.broker.delivered) {
            *delivered.entry(*key).or_default() += bytes;
            sums.entry(key.topic).or_default().traffic.out_bytes += bytes;
        }
        let mut hot = Vec::new();
        let mut shares = Vec::new();
        for (core, interval) in (0..).zip(cores) {
            let mut active = Vec::new();
            for replica in &interval.broker.replicas {
                add_replica(sums.entry(replica.key.topic).or_default(), replica);
                active.extend(Active::of(replica, delivered.get(&replica.key).copied()));
            }
            active.sort_by_key(|one| (Reverse(one.work), one.replica.key));
            let all = active.iter().map(|one| one.work).sum::<u64>() as f64;
            let led = active.iter().filter(|one| one.replica.leads);
            let led =
                led.filter_map(|one| Some((one.work, one.figures(core, all, &cluster.image)?)));
            hot.extend(led.take(HOT_PARTITIONS_MAX));
            shares.push(core_shares(&active, all, &cluster.image));
        }
        hot.sort_by_key(|(work, _)| Reverse(*work));
        hot.truncate(HOT_PARTITIONS_MAX);
        let (topics, others) = self.rank(seconds, sums, cluster);
        TopicsFigures {
            topics,
            others,
            hot: hot.into_iter().map(|(_, partition)| partition).collect(),
            shares,
        }
    }

    /// The named topics and the others. Every topic of the cluster has a row, also if this node has no replica of it.
    fn rank(
        &mut self,
        seconds: f64,
        mut sums: HashMap<TopicId, TopicFigures>,
        cluster: &ClusterSample,
    ) -> (Vec<TopicFigures>, Vec<TopicFigures>) {
        let rows = cluster.image.topics().map(|topic| {
            let mut sum = sums.remove(&topic.id).unwrap_or_default();
            sum.name.clone_from(&topic.name);
            sum.partitions = topic.partition_count();
            sum.degraded = cluster
                .degraded
                .get(&topic.id)
                .map(degraded)
                .unwrap_or_default();
            Ranked {
                key: topic.id,
                size: sum.size_bytes as f64,
                activity: (sum.written_bytes + sum.traffic.out_bytes) as f64,
                row: sum,
            }
        });
        let (mut named, others) = self.0.split(seconds, rows);
        named.extend((!others.is_empty()).then(|| TopicFigures {
            name: REST.to_owned(),
            ..others.iter().fold(TopicFigures::default(), merge)
        }));
        (named, others)
    }
}

impl<'a> Active<'a> {
    fn of(replica: &'a ReplicaSample, out_bytes: Option<u64>) -> Option<Self> {
        let counted = replica.traffic;
        let out_bytes = out_bytes.unwrap_or(0);
        // Batches that don't commit are work too.
        let bytes = counted.written_bytes.max(counted.in_bytes);
        let batches = counted.written_batches.max(counted.in_batches);
        let work = bytes + batches * BATCH_BYTES + out_bytes.div_ceil(READS_PER_WRITE);
        (work > 0).then(|| Self {
            replica,
            traffic: Traffic {
                out_bytes,
                ..produced(replica)
            },
            work,
        })
    }

    /// `all` is the work of its core. None if its topic is not known yet, or no longer.
    fn figures(&self, core: u16, all: f64, image: &Image) -> Option<PartitionFigures> {
        Some(PartitionFigures {
            topic: image.topic(self.replica.key.topic)?.name.clone(),
            partition: self.replica.key.partition.0,
            core,
            traffic: self.traffic,
            core_share: self.work as f64 / all,
        })
    }
}

/// The traffic and the sizes of single partitions.
pub(super) fn breakdown(cores: &[Interval]) -> Breakdown {
    let replicas = cores.iter().flat_map(|core| &core.broker.replicas);
    let written = replicas.clone().filter(|one| one.traffic.in_bytes > 0);
    let read = cores.iter().flat_map(|core| &core.broker.delivered);
    let read = read.map(|(&key, &out_bytes)| {
        (
            key,
            Traffic {
                out_bytes,
                ..Traffic::default()
            },
        )
    });
    let led = replicas.filter(|one| one.leads);
    Breakdown {
        traffic: written
            .map(|one| (one.key, produced(one)))
            .chain(read)
            .collect(),
        sizes: led.map(|one| (one.key, one.size_bytes)).collect(),
        ..Breakdown::default()
    }
}

fn produced(replica: &ReplicaSample) -> Traffic {
    Traffic {
        in_bytes: replica.traffic.in_bytes,
        in_records: replica.traffic.in_records,
        in_batches: replica.traffic.in_batches,
        out_bytes: 0,
    }
}

fn add_replica(sum: &mut TopicFigures, replica: &ReplicaSample) {
    sum.traffic += produced(replica);
    sum.written_bytes += replica.traffic.written_bytes;
    sum.replicas += 1;
    sum.size_bytes += replica.size_bytes;
}

fn merge(mut sum: TopicFigures, other: &TopicFigures) -> TopicFigures {
    sum.partitions += other.partitions;
    sum.replicas += other.replicas;
    sum.degraded += other.degraded;
    sum.traffic += other.traffic;
    sum.written_bytes += other.written_bytes;
    sum.size_bytes += other.size_bytes;
    sum
}

/// `active` has the busiest first, and `all` is their work.
fn core_shares(active: &[Active<'_>], all: f64, image: &Image) -> Vec<TopicShare> {
    let mut topics: HashMap<TopicId, (u64, &Active<'_>)> = HashMap::new();
    for one in active {
        topics.entry(one.replica.key.topic).or_insert((0, one)).0 += one.work;
    }
    let mut topics: Vec<_> = topics.into_iter().collect();
    topics.sort_unstable_by_key(|(id, (work, _))| (Reverse(*work), *id));
    let shares = topics.into_iter().filter_map(|(id, (work, busiest))| {
        Some(TopicShare {
            topic: image.topic(id)?.name.clone(),
            share: work as f64 / all,
            partition: busiest.replica.key.partition.0,
            partition_share: busiest.work as f64 / all,
        })
    });
    shares.take(SHARES_MAX).collect()
}
