//! Collects one sample per core, and computes the node's metrics for that interval.

use std::time::Duration;

use corelog_admin::{BatchTimestamps, PartitionBreakdown};
use corelog_base::{CoreId, NodeId, Offset};
use corelog_broker::PartitionKey;
use corelog_broker::sample::{ClusterSample, CoreSample};
use corelog_log::{WorkKind, WorkSample};
use corelog_metrics::{
    BackgroundWorkMetrics, CoreMetrics, DiskSpaceMetrics, DiskWriteTotals, IntervalMetrics,
    LatencyRecorder, LimitedClient, MirrorMetrics,
};

use super::clients::ClientAggregator;
use super::groups::{GroupLagTracker, SampleTime};
use super::sampling::{IntervalSample, MetricsSample};
use super::tier::{self, TierAggregator};
use super::topics::{TopicAggregator, partition_breakdown};
use super::{cluster, requests};

/// After this long without new metrics, they are computed even if no core has sent a sample.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Combines the samples of all cores into the node's metrics, about once per second.
pub struct MetricsCollector {
    node: NodeId,
    /// The last sample of each core. Its counters are reset once they are used, and its gauges
    /// stay.
    cores: Vec<IntervalSample>,
    /// For each core, whether its last sample is still unused.
    is_fresh: Vec<bool>,
    /// The latest sample of the cluster's state.
    cluster: ClusterSample,
    /// When metrics were last computed, measured from the start of the collector.
    computed_at: Duration,
    topics: TopicAggregator,
    groups: GroupLagTracker,
    clients: ClientAggregator,
    tier: TierAggregator,
    /// The per-partition details of the last interval.
    breakdown: PartitionBreakdown,
}

impl MetricsCollector {
    pub fn new(node: NodeId, cores: u16) -> Self {
        let count = usize::from(cores);
        Self {
            node,
            cores: (0..count).map(|_| IntervalSample::default()).collect(),
            is_fresh: vec![false; count],
            cluster: ClusterSample::default(),
            computed_at: Duration::ZERO,
            topics: TopicAggregator::new(),
            groups: GroupLagTracker::new(count),
            clients: ClientAggregator::new(),
            tier: TierAggregator::default(),
            breakdown: PartitionBreakdown::default(),
        }
    }

    /// Stores a sample. Returns new metrics once every core has sent one, or when a core sends its
    /// second while another is stuck. `now` is measured from the start of the collector.
    pub fn add_sample(
        &mut self,
        now: Duration,
        core: CoreId,
        sample: MetricsSample,
    ) -> Option<IntervalMetrics> {
        let core = usize::from(core.0);
        let mut interval = match sample {
            MetricsSample::Interval(interval) => *interval,
            MetricsSample::Groups(sample) => {
                let time = SampleTime { seconds: now.as_secs_f64(), wall_ms: wall_clock_ms() };
                self.groups.add_sample(time, core, sample);
                return None;
            }
        };

        // Use this core's previous sample before it is overwritten.
        let overdue = self.is_fresh[core].then(|| self.finish_interval(now)).flatten();
        if let Some(cluster) = interval.broker.cluster.take() {
            self.cluster = cluster;
        }

        self.cores[core] = interval;
        self.is_fresh[core] = true;
        if self.is_fresh.iter().all(|is_fresh| *is_fresh) {
            self.finish_interval(now)
        } else {
            overdue
        }
    }

    /// Returns new metrics if none were computed for `SILENCE_MAX`.
    pub fn finish_if_overdue(&mut self, now: Duration) -> Option<IntervalMetrics> {
        let is_due = now.saturating_sub(self.computed_at) >= SILENCE_MAX;
        is_due.then(|| self.finish_interval(now)).flatten()
    }

    /// Takes the per-partition traffic, sizes and lags of the last interval.
    pub fn take_breakdown(&mut self) -> PartitionBreakdown {
        std::mem::take(&mut self.breakdown)
    }

    /// Returns the offsets whose timestamps the lags in time need now. The caller reads them, and
    /// passes the results to [`Self::add_timestamps`].
    pub fn take_due_timestamp_reads(&mut self, now: Duration) -> Vec<(PartitionKey, Offset)> {
        self.groups.unmeasured.take_due_reads(now.as_secs_f64())
    }

    /// Stores timestamps of records, which count from the next interval on.
    pub fn add_timestamps(&mut self, timestamps: &BatchTimestamps) {
        self.groups.unmeasured.add_timestamps(timestamps);
    }

    /// Computes the metrics from the stored samples, and resets their counters. Returns `None`
    /// before the first sample of the cluster, because zeros would look like a lost quorum.
    fn finish_interval(&mut self, now: Duration) -> Option<IntervalMetrics> {
        self.cluster.image.node(self.node)?;

        let elapsed = now.saturating_sub(std::mem::replace(&mut self.computed_at, now));
        // Take the shortest length, because a core that was stuck reports several intervals at
        // once.
        let lengths = self.cores.iter().map(|core| core.length);
        let length = lengths.filter(|length| !length.is_zero()).min();
        let now = now.as_secs_f64();
        let seconds = length.unwrap_or(elapsed).as_secs_f64();

        let traffic = self.topics.aggregate(seconds, &self.cores, &self.cluster);
        let cores =
            (0..).zip(&self.cores).zip(traffic.core_shares).map(|((core, interval), topics)| {
                CoreMetrics {
                    core,
                    // The lower bound avoids a division by zero for a core without a new sample.
                    busy_fraction: (interval.busy.as_secs_f64()
                        / interval.length.as_secs_f64().max(0.001))
                    .min(1.0),
                    topics,
                }
            });
        let cores = cores.collect();
        let (groups, other_groups) =
            self.groups.aggregate(now, seconds, &self.cores, &self.cluster.image);

        let metrics = IntervalMetrics {
            node: self.node.0,
            cluster_id: self.cluster.image.cluster_id().map(|id| id.to_string()),
            end_ms: wall_clock_ms(),
            seconds,
            cluster: cluster::cluster_metrics(&self.cluster, &self.cores),
            peers: cluster::peer_metrics(self.node, &self.cluster, &self.cores),
            cores,
            requests: requests::request_metrics(&self.cores),
            slowest_produce: requests::slowest_produce(&self.cores),
            topics: traffic.topics,
            hot_partitions: traffic.hot_partitions,
            other_topics: traffic.other_topics,
            groups,
            other_groups,
            clients: self.clients.aggregate(seconds, &self.cores),
            limited_clients: LimitedClient::merge(
                self.cores.iter().flat_map(|core| &core.requests.limited_clients),
            ),
            mirrors: MirrorMetrics::merge_by_topic(
                self.cores.iter().flat_map(|core| &core.mirrors),
            ),
            tier: self.tier.aggregate(&self.cores, &self.cluster.image),
            findings: tier::sample_findings(&self.cores, &self.cluster.image),
            ..self.disk_metrics()
        };
        self.breakdown = PartitionBreakdown {
            seconds,
            lags: self.groups.partition_lags(),
            ..partition_breakdown(&self.cores)
        };

        self.is_fresh.fill(false);
        self.cores.iter_mut().for_each(reset_counters);
        Some(metrics)
    }

    /// Returns metrics in which only the disk's space, writes, flush times and background work are
    /// set.
    fn disk_metrics(&self) -> IntervalMetrics {
        let mut longest_running = None;
        let mut flushes = LatencyRecorder::default();
        for core in &self.cores {
            let times = &core.broker.flushes;
            times.durations.iter().for_each(|duration| flushes.record(*duration, 1));
            longest_running =
                times.running_since.map(|began| core.sampled_at.since(began)).max(longest_running);
        }

        let with_disk_size = self.cores.iter().filter(|core| core.log.disk_bytes > 0);
        let disk = with_disk_size.max_by_key(|core| core.sampled_at).map(|core| DiskSpaceMetrics {
            total_bytes: core.log.disk_bytes,
            free_bytes: core.log.disk_free_bytes,
            reserve_bytes: core.log.disk_reserve_bytes,
            full_in_seconds: None,
        });

        IntervalMetrics {
            disk: disk.unwrap_or_default(),
            flushes: flushes.to_histogram(),
            flush_running_seconds: longest_running.unwrap_or_default().as_secs_f64(),
            disk_writes: DiskWriteTotals {
                entry_bytes: self.cores.iter().map(|core| core.log.entry_bytes).sum(),
                journal_bytes: self.cores.iter().map(|core| core.log.journal_bytes_written).sum(),
                is_saturated: self.cores.iter().any(|core| core.log.disk_limit.is_saturated),
            },
            background: WorkKind::ALL.map(|kind| self.background_metrics(kind)).into(),
            ..IntervalMetrics::default()
        }
    }

    /// Sums one kind of background work over all cores.
    fn background_metrics(&self, kind: WorkKind) -> BackgroundWorkMetrics {
        let samples = || self.cores.iter().map(|core| &core.broker.background[kind as usize]);

        // A recorder costs thousands of instructions, and most kinds have no work.
        let mut steps: Option<LatencyRecorder> = None;
        for (duration, count) in samples().flat_map(|sample| &sample.steps) {
            steps.get_or_insert_default().record(*duration, *count);
        }

        BackgroundWorkMetrics {
            kind: kind.name(),
            backlog_bytes: samples().map(|sample| sample.backlog_bytes).sum(),
            done_bytes: samples().map(|sample| sample.done_bytes).sum(),
            starved_reader_count: samples().map(|sample| sample.starved_reader_count).sum(),
            steps: steps.map(|steps| steps.to_histogram()).unwrap_or_default(),
        }
    }
}

/// Clears the counters of a used sample. It keeps sizes, offsets and lags, which are the best
/// estimate if the core sends no further sample.
fn reset_counters(interval: &mut IntervalSample) {
    let mut used = std::mem::take(interval);
    for replica in &mut used.broker.replicas {
        replica.traffic = Default::default();
    }

    interval.sampled_at = used.sampled_at;
    interval.log = used.log;
    interval.mirrors = used.mirrors;
    interval.tier = used.tier;
    interval.bucket_totals = used.bucket_totals;

    interval.broker = CoreSample {
        replicas: used.broker.replicas,
        follower_lags: used.broker.follower_lags,
        background: used
            .broker
            .background
            .map(|work| WorkSample { backlog_bytes: work.backlog_bytes, ..WorkSample::default() }),
        ..CoreSample::default()
    };
}

/// Returns the milliseconds since the Unix epoch.
fn wall_clock_ms() -> i64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
