//! Works out how much time and disk space a suite needs on one cluster, without changing it.

use std::time::Duration;

use corelog_base::entropy;
use corelog_metrics::humanize::{format_bytes, format_quantity, format_seconds};

use super::steps::{PARTITIONS_MIN, SuiteLoad, SuiteSettings, SuiteStep};
use super::topics::DiskAccount;
use crate::driver::kafka::{DELETE_DELAY_SETTING, KafkaAdmin, RETENTION_CHECK_SETTING};
use crate::settings::DURATION_MAX;
use crate::{ClusterDescription, Error, ErrorKind, TextTable};

const DISK_BYTES_MIN: u64 = 10_000_000;
const DEFAULT_REPLICAS: i16 = 3;
/// Apache Kafka's default time until it removes the files of a deleted topic.
const DEFAULT_DELETE_DELAY: Duration = Duration::from_secs(60);
/// The speed that is assumed for removing files, after which the disk is idle again. A disk that
/// is told of freed blocks was seen to take them at 0.7 GB/s.
const REMOVED_BYTES_PER_S: f64 = 0.6e9;
/// The estimated time per run for creating its topic, connecting, and the last responses.
const STEP_OVERHEAD: Duration = Duration::from_secs(3);

/// The runs of a suite on one cluster.
#[derive(Debug)]
pub struct SuitePlan {
    /// The suite's settings, in which the replication factor and the partitions are set.
    pub(super) settings: SuiteSettings,
    pub(super) cluster: ClusterDescription,
    pub(super) steps: Vec<SuiteStep>,
    /// The start of all topic names. It is random, so the suite never meets an existing topic.
    pub(super) topic_prefix: String,
    /// The free disk space of the broker that has least.
    pub(super) free_bytes: Option<u64>,
}

impl SuitePlan {
    /// Inspects the cluster, and plans the runs.
    ///
    /// # Errors
    /// `Usage` for settings out of range. Also if the cluster is unreachable, or would refuse the
    /// suite's topics.
    pub fn new(mut settings: SuiteSettings) -> Result<Self, Error> {
        validate(&settings)?;
        let topic_prefix = format!("corelog-bench-{:08x}-", entropy() >> 32);
        let probe_topic = format!("{topic_prefix}plan");

        let admin = KafkaAdmin::connect(&settings.target(probe_topic.clone()))?;
        let cluster = admin.describe_cluster()?;
        let nodes = i16::try_from(cluster.node_count.unwrap_or(1)).unwrap_or(i16::MAX);
        settings.replicas.get_or_insert(nodes.clamp(1, DEFAULT_REPLICAS));
        settings.partitions.get_or_insert(default_partitions(&cluster));
        admin.validate_topic(&settings.target(probe_topic), &settings.topic_configs)?;

        let steps = settings.steps(&topic_prefix);
        steps.iter().try_for_each(|step| step.settings.validate())?;
        Ok(Self { settings, cluster, steps, topic_prefix, free_bytes: admin.free_bytes_min() })
    }

    /// Returns a row for each run, with its limits.
    pub fn table(&self) -> TextTable {
        let mut table = TextTable::new(&["run", "seconds", "writes", "shape"]);
        for step in &self.steps {
            table.rows.push(vec![
                step.name.clone(),
                format!("{:.1}", step.duration_max().as_secs_f64()),
                format_bytes(step.bytes_max()),
                step.shape(),
            ]);
        }
        table
    }

    /// Returns sentences on the time, the disk space, and the broker's settings that interfere.
    pub fn summary(&self) -> Vec<String> {
        let (duration, _) = self.needs();
        let mut lines = vec![
            format!("The suite takes up to about {}.", format_seconds(duration.as_secs())),
            format!(
                "Its records need up to {} of disk per node, with {} on {}.",
                format_bytes(self.bytes_per_node()),
                format_quantity(self.replicas(), "replica"),
                format_quantity(self.nodes(), "node")
            ),
            format!("It creates and deletes the topics {}*.", self.topic_prefix),
        ];

        if self.cluster.is_corelog {
            lines.push(
                "Besides, each core's journal may grow to its limit, by default 1 GiB.".to_owned(),
            );
        }
        if self.delete_delay() > STEP_OVERHEAD {
            lines.push(format!(
                "Whenever it needs disk space back, it waits {} for {DELETE_DELAY_SETTING}.",
                format_seconds(self.delete_delay().as_secs())
            ));
        }
        if let Some(step) = self.steps.iter().find(|step| step.backlog.is_some())
            && let Some(interval) = self.broker_duration(RETENTION_CHECK_SETTING)
            && interval > step.settings.duration / 2
        {
            lines.push(format!(
                "Retention may delete nothing during the catch-up: lower {RETENTION_CHECK_SETTING}, \
                 which is {}.",
                interval.as_millis()
            ));
        }
        lines
    }

    /// Checks that the suite fits on the brokers' disks, as far as they report their space.
    ///
    /// # Errors
    /// `Refused` if the suite would take more than four fifths of a broker's free space.
    pub fn check_disk_space(&self) -> Result<(), Error> {
        match self.free_bytes {
            Some(free) if self.bytes_per_node() > free / 5 * 4 => {
                let message = format!(
                    "a broker has {} free, and the suite would take over four fifths of it: lower --disk",
                    format_bytes(free)
                );
                Err(Error::new(ErrorKind::Refused, message))
            }
            _ => Ok(()),
        }
    }

    /// Returns the time from the deletion of the suite's topics until their space is free.
    pub(super) fn reclaim_time(&self) -> Duration {
        let removal = self.settings.disk_bytes as f64 / REMOVED_BYTES_PER_S;
        self.delete_delay() + Duration::from_secs_f64(removal.max(1.0))
    }

    /// Returns the time if every rate is held, and the most bytes that are stored at once.
    pub(super) fn needs(&self) -> (Duration, u64) {
        let mut account = DiskAccount::new(self.settings.disk_bytes);
        let mut duration = Duration::ZERO;
        let mut peak_bytes = 0;

        for step in &self.steps {
            if !account.fits(step.bytes_max()) {
                account.clear();
                duration += self.reclaim_time();
            }
            peak_bytes = peak_bytes.max(account.add(step.bytes_max()));
            duration += step.duration_max() + STEP_OVERHEAD;
        }
        (duration, peak_bytes)
    }

    /// Returns the disk space of the node with the most replicas, if they are spread evenly.
    fn bytes_per_node(&self) -> u64 {
        let (_, peak_bytes) = self.needs();
        let shares = self.steps.iter().map(|step| {
            let partitions = u64::from(step.settings.target.partitions.unsigned_abs());
            peak_bytes.div_ceil(partitions) * (partitions * self.replicas()).div_ceil(self.nodes())
        });
        shares.max().unwrap_or(0)
    }

    fn replicas(&self) -> u64 {
        self.settings.replicas.unwrap_or(1).unsigned_abs().into()
    }

    fn nodes(&self) -> u64 {
        self.cluster.node_count.unwrap_or(1).max(1) as u64
    }

    /// Returns how long the broker keeps the files of a deleted topic.
    fn delete_delay(&self) -> Duration {
        if self.cluster.is_corelog {
            return Duration::ZERO;
        }
        self.broker_duration(DELETE_DELAY_SETTING).unwrap_or(DEFAULT_DELETE_DELAY)
    }

    /// Returns a broker's setting that is given in milliseconds.
    fn broker_duration(&self, name: &str) -> Option<Duration> {
        let ms = self.cluster.settings.get(name)?.parse().ok()?;
        Some(Duration::from_millis(ms))
    }
}

/// Returns a partition for each of the cluster's cores, but at least [`PARTITIONS_MIN`]. A node
/// that has not reported its cores yet counts as the largest of the others.
pub(super) fn default_partitions(cluster: &ClusterDescription) -> i32 {
    let unreported = cluster.node_count.unwrap_or(0).saturating_sub(cluster.cores.len());
    let largest = cluster.cores.iter().copied().max().unwrap_or(0);
    let cores = cluster.cores.iter().sum::<usize>() + unreported * largest;
    i32::try_from(cores).unwrap_or(i32::MAX).max(PARTITIONS_MIN)
}

/// Checks the settings that need no cluster.
fn validate(settings: &SuiteSettings) -> Result<(), Error> {
    if settings.disk_bytes < DISK_BYTES_MIN {
        return Err(Error::usage("--disk must be at least 10MB: give a size such as 16GB"));
    }
    if settings.duration.is_zero() || settings.duration.max(settings.warmup) > DURATION_MAX {
        return Err(Error::usage("--duration must be above 0, and like --warmup at most a day"));
    }

    let has_latency = settings.only.is_empty() || settings.only.contains(&SuiteLoad::Latency);
    if !settings.rates.is_empty() && !has_latency {
        return Err(Error::usage("--rates applies to the latency load: add it to --only"));
    }
    Ok(())
}
