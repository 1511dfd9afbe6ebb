//! Collects one sample per core, and computes the node's metrics for that interval.

use std::time::Duration;

use corelog_admin::Breakdown;
use corelog_base::{CoreId, NodeId};
use corelog_broker::sample::{ClusterSample, CoreSample};
use corelog_log::{WorkKind, WorkSample};
use corelog_metrics::{BackgroundFigures, CoreFigures, Disk, Figures, Mirror, Recorder};

use super::clients::Clients;
use super::groups::{Groups, SampleTime};
use super::sampling::{Interval, Sample};
use super::topics::{Topics, breakdown};
use super::{cluster, requests};

/// After this long without new metrics, they are computed even if no core has sent a sample.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Combines the samples of all cores into the node's metrics, about once per second.
pub(crate) struct Observer/*>MetricsCollector*/ {
    node: NodeId,
    /// The last sample of each core. Its counters are reset once they are used, and its gauges
    /// stay.
    cores: Vec<Interval>,
    /// For each core, whether its last sample is still unused.
    fresh/*>is_fresh*/: Vec<bool>,
    /// The latest sample of the cluster's state.
    cluster: ClusterSample,
    /// When metrics were last computed, measured from the start of the collector.
    made/*>computed_at*/: Duration,
    topics: Topics,
    groups: Groups,
    clients: Clients,
    /// The per-partition details of the last interval.
    breakdown: Breakdown,
}

impl Observer {
    pub(crate) fn new(node: NodeId, cores: u16) -> Self {
        let count = usize::from(cores);
        Self {
            node,
            cores: (0..count).map(|_| Interval::default()).collect(),
            fresh: vec![false; count],
            cluster: ClusterSample::default(),
            made: Duration::ZERO,
            topics: Topics::new(),
            groups: Groups::new(count),
            clients: Clients::new(),
            breakdown: Breakdown::default(),
        }
    }

    /// Stores a sample. Returns new metrics once every core has sent one, or when a core sends its
    /// second while another is stuck. `now` is measured from the start of the collector.
    pub(crate) fn take/*>add_sample*/(&mut self, now: Duration, core: CoreId, sample: Sample) -> Option<Figures> {
        let core = usize::from(core.0);
        let mut interval = match sample {
            Sample::Interval(interval) => *interval,
            Sample::Groups(sample) => {
                let time = SampleTime {
                    seconds: now.as_secs_f64(),
                    wall_ms: wall_ms(),
                };
                self.groups.take(time, core, sample);
                return None;
            }
        };
        // Use this core's previous sample before it is overwritten.
        let overdue = self.fresh[core].then(|| self.figures(now)).flatten();
        if let Some(cluster) = interval.broker.cluster.take() {
            self.cluster = cluster;
        }
        self.cores[core] = interval;
        self.fresh[core] = true;
        if self.fresh.iter().all(|is_fresh| *is_fresh) {
            self.figures(now)
        } else {
            overdue
        }
    }

    /// Returns new metrics if none were computed for [`SILENCE_MAX`].
    pub(crate) fn look/*>finish_if_overdue*/(&mut self, now: Duration) -> Option<Figures> {
        let is_due = now.saturating_sub(self.made) >= SILENCE_MAX;
        is_due.then(|| self.figures(now)).flatten()
    }

    /// Takes the per-partition traffic, sizes and lags of the last interval.
    pub(crate) fn take_breakdown(&mut self) -> Breakdown {
        std::mem::take(&mut self.breakdown)
    }

    /// Computes the metrics from the stored samples, and resets their counters. Returns `None`
    /// before the first sample of the cluster, because zeros would look like a lost quorum.
    fn figures/*>finish_interval*/(&mut self, now: Duration) -> Option<Figures> {
        self.cluster.image.node(self.node)?;
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.made, now));
        // Take the shortest length, because a core that was stuck reports several intervals at
        // once.
        let lengths = self.cores.iter().map(|core| core.length);
        let length = lengths.filter(|length| !length.is_zero()).min();
        let now = now.as_secs_f64();
        let seconds = length.unwrap_or(elapsed).as_secs_f64();
        let traffic = self.topics.figures(seconds, &self.cores, &self.cluster);
        let cores = (0..).zip(&self.cores).zip(traffic.shares);
        let cores = cores.map(|((core, interval), topics)| CoreFigures {
            core,
            // The lower bound avoids a division by zero for a core without a new sample.
            busy: (interval.busy.as_secs_f64() / interval.length.as_secs_f64().max(0.001)).min(1.0),
            topics,
        });
        let cores = cores.collect();
        let (groups, other_groups) =
            self.groups
                .figures(now, seconds, &self.cores, &self.cluster.image);
        let metrics = Figures {
            node: self.node.0,
            at_ms: wall_ms(),
            seconds,
            cluster: cluster::figures(&self.cluster, &self.cores),
            peers: cluster::peers(self.node, &self.cluster, &self.cores),
            cores,
            requests: requests::figures(&self.cores),
            slowest_produce: requests::slowest_produce(&self.cores),
            topics: traffic.topics,
            hot_partitions: traffic.hot,
            other_topics: traffic.others,
            groups,
            other_groups,
            clients: self.clients.figures(seconds, &self.cores),
            mirrors: Mirror::by_topic(self.cores.iter().flat_map(|core| &core.mirrors)),
            ..self.disk_figures()
        };
        self.breakdown = Breakdown {
            seconds,
            lags: self.groups.by_partition(),
            ..breakdown(&self.cores)
        };
        self.fresh.fill(false);
        self.cores.iter_mut().for_each(forget_counts);
        Some(metrics)
    }

    /// Returns metrics in which only disk space, flush times and background work are set.
    fn disk_figures/*>disk_metrics*/(&self) -> Figures {
        let mut longest_running = None;
        let mut flushes = Recorder::default();
        for core in &self.cores {
            let times = &core.broker.flushes;
            times.ended.iter().for_each(|duration| flushes.record(*duration, 1));
            longest_running = times.running.map(|began| core.at.since(began)).max(longest_running);
        }
        let with_disk_size = self.cores.iter().filter(|core| core.log.disk_bytes > 0);
        let disk = with_disk_size.max_by_key(|core| core.at).map(|core| Disk {
            total_bytes: core.log.disk_bytes,
            free_bytes: core.log.disk_free_bytes,
            reserve_bytes: core.log.disk_reserve_bytes,
            full_in_seconds: None,
        });
        Figures {
            disk: disk.unwrap_or_default(),
            flushes: flushes.finish(),
            flush_running_seconds: longest_running.unwrap_or_default().as_secs_f64(),
            background: WorkKind::ALL
                .map(|kind| self.background_figures(kind))
                .into(),
            ..Figures::default()
        }
    }

    /// Sums one kind of background work over all cores.
    fn background_figures/*>background_metrics*/(&self, kind: WorkKind) -> BackgroundFigures {
        let samples = || {
            self.cores
                .iter()
                .map(|core| &core.broker.background[kind as usize])
        };
        // A recorder costs thousands of instructions, and most kinds have no work.
        let mut steps: Option<Recorder> = None;
        for (duration, count) in samples().flat_map(|sample| &sample.steps) {
            steps.get_or_insert_default().record(*duration, *count);
        }
        BackgroundFigures {
            kind: kind.name(),
            backlog_bytes: samples().map(|sample| sample.backlog_bytes).sum(),
            done_bytes: samples().map(|sample| sample.done_bytes).sum(),
            steps: steps.map(|steps| steps.finish()).unwrap_or_default(),
        }
    }
}

/// Clears the counters of a used sample. It keeps sizes, offsets and lags, which are the best
/// estimate if the core sends no further sample.
fn forget_counts/*>reset_counters*/(interval: &mut Interval) {
    let mut used = std::mem::take(interval);
    for replica in &mut used.broker.replicas {
        replica.traffic = Default::default();
    }
    interval.at = used.at;
    interval.log = used.log;
    interval.mirrors = used.mirrors;
    interval.broker = CoreSample {
        replicas: used.broker.replicas,
        lags: used.broker.lags,
        background: used.broker.background.map(|work| WorkSample {
            backlog_bytes: work.backlog_bytes,
            ..WorkSample::default()
        }),
        ..CoreSample::default()
    };
}

/// Returns the milliseconds since the Unix epoch.
fn wall_ms/*>wall_clock_ms*/() -> i64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
