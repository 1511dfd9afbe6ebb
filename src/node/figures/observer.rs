//! Gathers a sample of each core, and makes the figures of that interval.

use std::time::Duration;

use corelog_admin::Breakdown;
use corelog_base::{CoreId, NodeId};
use corelog_broker::sample::{ClusterSample, CoreSample};
use corelog_log::{WorkKind, WorkSample};
use corelog_metrics::{BackgroundFigures, CoreFigures, Disk, Figures, Mirror, Recorder};

use super::clients::Clients;
use super::groups::Groups;
use super::sampling::{Interval, Sample};
use super::topics::{Topics, breakdown};
use super::{cluster, requests};

/// Without a sample of any core for so long, figures are made all the same.
const SILENCE_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Observer {
    node: NodeId,
    /// The last sample of each core. Its counts are gone once figures were made of it, and its state stays.
    cores: Vec<Interval>,
    /// Which of them have not been used yet.
    fresh: Vec<bool>,
    cluster: ClusterSample,
    /// When the last figures were made, since the observer began.
    made: Duration,
    topics: Topics,
    groups: Groups,
    clients: Clients,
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

    /// Gives figures once each core has sent a sample, or one sends its second while another one is stuck. `now` counts
    /// from when the observer began.
    pub(crate) fn take(&mut self, now: Duration, core: CoreId, sample: Sample) -> Option<Figures> {
        let core = usize::from(core.0);
        let mut interval = match sample {
            Sample::Interval(interval) => *interval,
            Sample::Groups(sample) => {
                self.groups
                    .take((now.as_secs_f64(), wall_ms()), core, sample);
                return None;
            }
        };
        let overdue = self.fresh[core].then(|| self.figures(now)).flatten();
        if let Some(cluster) = interval.broker.cluster.take() {
            self.cluster = cluster;
        }
        (self.cores[core], self.fresh[core]) = (interval, true);
        if self.fresh.iter().all(|is_fresh| *is_fresh) {
            self.figures(now)
        } else {
            overdue
        }
    }

    /// Gives figures if the cores have long been silent.
    pub(crate) fn look(&mut self, now: Duration) -> Option<Figures> {
        let is_due = now.saturating_sub(self.made) >= SILENCE_MAX;
        is_due.then(|| self.figures(now)).flatten()
    }

    /// Of the interval of the last figures.
    pub(crate) fn take_breakdown(&mut self) -> Breakdown {
        std::mem::take(&mut self.breakdown)
    }

    /// None before the metadata's core has told of the cluster: a figure of 0 would look like a lost quorum.
    fn figures(&mut self, now: Duration) -> Option<Figures> {
        self.cluster.image.node(self.node)?;
        let waited = now.saturating_sub(std::mem::replace(&mut self.made, now));
        // A core that was stuck tells of several intervals at once.
        let lengths = self.cores.iter().map(|core| core.length);
        let length = lengths.filter(|length| !length.is_zero()).min();
        let now = now.as_secs_f64();
        let seconds = length.unwrap_or(waited).as_secs_f64();
        let traffic = self.topics.figures(seconds, &self.cores, &self.cluster);
        let cores = (0..).zip(&self.cores).zip(traffic.shares);
        let cores = cores.map(|((core, interval), topics)| CoreFigures {
            core,
            busy: (interval.busy.as_secs_f64() / interval.length.as_secs_f64().max(0.001)).min(1.0),
            topics,
        });
        let cores = cores.collect();
        let (groups, other_groups) =
            self.groups
                .figures((now, seconds), &self.cores, &self.cluster.image);
        let figures = Figures {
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
        Some(figures)
    }

    fn disk_figures(&self) -> Figures {
        let mut running = None;
        let mut flushes = Recorder::default();
        for core in &self.cores {
            let times = &core.broker.flushes;
            times.ended.iter().for_each(|took| flushes.record(*took, 1));
            running = times.running.map(|began| core.at.since(began)).max(running);
        }
        let known = self.cores.iter().filter(|core| core.log.disk_bytes > 0);
        let disk = known.max_by_key(|core| core.at).map(|core| Disk {
            total_bytes: core.log.disk_bytes,
            free_bytes: core.log.disk_free_bytes,
            reserve_bytes: core.log.disk_reserve_bytes,
            full_in_seconds: None,
        });
        Figures {
            disk: disk.unwrap_or_default(),
            flushes: flushes.finish(),
            flush_running_seconds: running.unwrap_or_default().as_secs_f64(),
            background: WorkKind::ALL
                .map(|kind| self.background_figures(kind))
                .into(),
            ..Figures::default()
        }
    }

    fn background_figures(&self, kind: WorkKind) -> BackgroundFigures {
        let samples = || {
            self.cores
                .iter()
                .map(|core| &core.broker.background[kind as usize])
        };
        // A recorder costs thousands of instructions, and most kinds have no work.
        let mut steps: Option<Recorder> = None;
        for (held, count) in samples().flat_map(|sample| &sample.steps) {
            steps.get_or_insert_default().record(*held, *count);
        }
        BackgroundFigures {
            kind: kind.name(),
            backlog_bytes: samples().map(|sample| sample.backlog_bytes).sum(),
            done_bytes: samples().map(|sample| sample.done_bytes).sum(),
            steps: steps.map(|steps| steps.finish()).unwrap_or_default(),
        }
    }
}

/// Keeps the sizes, ends and lags, which are the best that is known if the core sends no further sample.
fn forget_counts(interval: &mut Interval) {
    let mut used = std::mem::take(interval);
    for replica in &mut used.broker.replicas {
        replica.traffic = Default::default();
    }
    (interval.at, interval.log) = (used.at, used.log);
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

fn wall_ms() -> i64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
