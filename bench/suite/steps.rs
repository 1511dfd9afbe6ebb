//! The suite's loads, and the runs that they consist of.

use std::path::PathBuf;
use std::time::Duration;

use corelog_connect::Security;
use corelog_record::{BatchHeader, Codec};
use serde::{Deserialize, Serialize};

use crate::{Acks, Arrivals, BenchTarget, Driver, LoadSettings, ProduceRate, RunMode, RunSettings};

/// The standard rates of the latency load, in records per second: 10 MB/s to 5 GB/s.
const LADDER: [u32; 14] = [
    10_000, 25_000, 50_000, 100_000, 150_000, 200_000, 300_000, 500_000, 750_000, 1_000_000,
    1_500_000, 2_000_000, 3_000_000, 5_000_000,
];
/// The request rate of a load at a fixed rate. Its batches grow with the rate, as those of a
/// lingering producer do. So 40 seconds yield the 100,000 samples of a p99.9 at every rate.
const REQUESTS_PER_S: u32 = 2_500;
/// The most records in a batch. Beyond it, the request rate grows instead.
const BATCH_RECORDS_MAX: usize = 100;
/// An upper bound on the bytes that a record takes in a batch besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 12;
/// A run's measured time, divided by the time for which it runs unmeasured before.
const LEAD_IN_DIVISOR: u32 = 10;
/// The lead-in of a closed loop is so short that only this speed would use up its disk space.
const BYTES_PER_S_MAX: f64 = 20e9;
/// The default number of partitions, unless the cluster reports more cores.
pub(super) const PARTITIONS_MIN: i32 = 64;

/// The configuration of a suite.
#[derive(Clone, Debug)]
pub struct SuiteSettings {
    pub bootstrap: Vec<String>,
    pub security: Security,
    /// The cluster's name in reports. The default is the name of the directory `out`.
    pub name: Option<String>,
    /// The replication factor. The default is 3, or the number of brokers if that is lower.
    pub replicas: Option<i16>,
    /// The partitions of the loads that have no fixed number. The default is one for each of the
    /// cluster's cores, but at least 64.
    pub partitions: Option<i32>,
    /// Settings for all topics of the suite.
    pub topic_configs: Vec<(String, String)>,
    /// The loads to run, or none for all.
    pub only: Vec<SuiteLoad>,
    /// The rates of the latency load in records per second, or none for the standard ones.
    pub rates: Vec<u32>,
    /// The measured time of each run, unless `disk_bytes` shortens it.
    pub duration: Duration,
    /// The length of the warm-up that precedes all loads.
    pub warmup: Duration,
    /// The most bytes that the suite's topics hold at any time, before replication.
    pub disk_bytes: u64,
    /// The CPUs for the generator's threads, or none to leave them unpinned.
    pub pin: Vec<usize>,
    /// The commands that start the generators, as in [`RunSettings::generators`].
    pub generators: Vec<String>,
    pub out: PathBuf,
}

/// One of the standard loads. They run in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SuiteLoad {
    Latency,
    Openmessaging,
    MaxRate,
    Keys,
    CatchUp,
}

/// One run of the suite, on a topic of its own.
#[derive(Clone, Debug)]
pub(super) struct SuiteStep {
    /// The name of the run's directory, and the end of its topic's name.
    pub name: String,
    /// The load that the run belongs to, or `None` if the run is not measured.
    pub load: Option<SuiteLoad>,
    pub settings: RunSettings,
    /// The most requests that the run sends.
    pub requests_max: u64,
    /// The run that first writes the records which this run's consumer reads.
    pub backlog: Option<Box<SuiteStep>>,
}

impl SuiteSettings {
    /// Returns the runs in their order. The names of their topics begin with `topic_prefix`.
    pub(super) fn steps(&self, topic_prefix: &str) -> Vec<SuiteStep> {
        let builder = StepBuilder { suite: self, topic_prefix };
        let mut rates = if self.rates.is_empty() { LADDER.to_vec() } else { self.rates.clone() };
        rates.sort_unstable();
        rates.dedup();

        let mut steps = builder.warm_up();
        steps.extend(rates.into_iter().map(|rate| builder.latency(rate)));
        steps.extend([
            builder.openmessaging(),
            builder.max_rate(),
            builder.keys(),
            builder.catch_up(),
        ]);

        if !self.only.is_empty() {
            steps.retain(|step| step.load.is_none_or(|load| self.only.contains(&load)));
        }
        steps
    }

    /// Returns the cluster with the topic `topic`.
    pub(super) fn target(&self, topic: String) -> BenchTarget {
        BenchTarget {
            driver: Driver::Kafka,
            bootstrap: self.bootstrap.clone(),
            topic,
            partitions: self.partitions.unwrap_or(PARTITIONS_MIN),
            replicas: self.replicas,
            request_timeout: Duration::from_secs(30),
            security: self.security.clone(),
        }
    }
}

/// Builds the runs of each load.
struct StepBuilder<'a> {
    suite: &'a SuiteSettings,
    topic_prefix: &'a str,
}

impl StepBuilder<'_> {
    /// Returns the run from which all others are derived: full batches in a closed loop.
    fn base(&self, name: &str, load: Option<SuiteLoad>) -> SuiteStep {
        let target = self.suite.target(format!("{}{name}", self.topic_prefix));
        // The connections grow with the partitions, so that they fill a larger cluster.
        let scale = target.partitions.max(PARTITIONS_MIN).unsigned_abs() as usize;
        let settings = RunSettings {
            target,
            load: LoadSettings {
                rate: ProduceRate::Max,
                arrivals: Arrivals::Uniform,
                acks: Acks::All,
                size: 1000,
                key_bytes: 0,
                batch: BATCH_RECORDS_MAX,
                compression: Codec::None,
                connections: scale / 2,
                // The default of Java's producer.
                in_flight: 5,
                consumers: scale / 4,
            },
            mode: RunMode::Produce,
            duration: self.suite.duration,
            warmup: Duration::ZERO,
            pin: self.suite.pin.clone(),
            generators: self.suite.generators.clone(),
            during: None,
            out: self.suite.out.join("runs").join(name),
        };
        SuiteStep { name: name.to_owned(), load, settings, requests_max: 0, backlog: None }
    }

    /// A JVM compiles code after a number of calls. So the warm-up sends many small requests, and
    /// takes the paths of both batches and single records with keys, with consumers.
    fn warm_up(&self) -> Vec<SuiteStep> {
        if self.suite.warmup.is_zero() {
            return Vec::new();
        }

        let mut batches = self.base("warm-up-batches", None);
        batches.settings.load.batch = 4;
        let mut records = self.base("warm-up-records", None);
        records.use_keyed_records();

        let steps = [batches, records].map(|mut step| {
            step.settings.mode = RunMode::Both;
            step.settings.duration = self.suite.warmup / 2;
            step.within(self.suite.disk_bytes / 2)
        });
        steps.into()
    }

    fn latency(&self, rate: u32) -> SuiteStep {
        let mut step = self.base(&format!("latency-{rate}"), Some(SuiteLoad::Latency));
        step.use_fixed_rate(rate);
        step.within(self.suite.disk_bytes)
    }

    fn openmessaging(&self) -> SuiteStep {
        let mut step = self.base("openmessaging", Some(SuiteLoad::Openmessaging));
        step.use_fixed_rate(50_000);
        step.settings.target.partitions = 100;
        step.settings.load.size = 1024;
        step.within(self.suite.disk_bytes)
    }

    fn max_rate(&self) -> SuiteStep {
        self.base("max-rate", Some(SuiteLoad::MaxRate)).within(self.suite.disk_bytes)
    }

    fn keys(&self) -> SuiteStep {
        let mut step = self.base("keys", Some(SuiteLoad::Keys));
        step.use_keyed_records();
        step.settings.load.connections = 256;
        step.within(self.suite.disk_bytes)
    }

    /// The backlog has a topic of its own, so that retention can never overtake the consumer.
    fn catch_up(&self) -> SuiteStep {
        let partitions = i32::try_from(self.suite.generators.len()).unwrap_or(i32::MAX).max(8);

        let mut step = self.base("catch-up", Some(SuiteLoad::CatchUp));
        step.use_fixed_rate(25_000);
        step.settings.mode = RunMode::CatchUp;
        step.settings.target.partitions = partitions;
        step.settings.load.consumers = 1;

        let mut backlog = self.base("backlog", None);
        backlog.settings.target.partitions = partitions;
        let backlog_bytes = self.suite.disk_bytes / 4;
        step.backlog = Some(Box::new(backlog.within(backlog_bytes)));
        step.within(self.suite.disk_bytes - backlog_bytes)
    }
}

impl SuiteStep {
    /// Makes the run an open loop of `rate` records per second, with consumers.
    fn use_fixed_rate(&mut self, rate: u32) {
        self.settings.mode = RunMode::Both;
        self.settings.load.rate = ProduceRate::PerSecond(rate.into());
        self.settings.load.batch = ((rate / REQUESTS_PER_S) as usize).clamp(1, BATCH_RECORDS_MAX);
    }

    /// Makes each request carry one small record with its producer's key.
    fn use_keyed_records(&mut self) {
        self.settings.load.batch = 1;
        self.settings.load.size = 100;
        self.settings.load.key_bytes = 16;
    }

    /// Limits the run to `bytes`, even if retention deletes nothing. An open loop gets a shorter
    /// schedule, and a closed loop ends after a number of requests.
    fn within(mut self, bytes: u64) -> Self {
        self.requests_max = bytes / self.batch_bytes();
        let settings = &mut self.settings;

        if let Some(per_s) = settings.requests_per_s() {
            // The schedule has one more request than its length times its rate, at time 0.
            let fitting = self.requests_max.saturating_sub(1) as f64 / per_s;
            let wanted = settings.duration + settings.duration / LEAD_IN_DIVISOR;
            let total = Duration::from_secs_f64(fitting.min(wanted.as_secs_f64()));
            settings.warmup = total / (LEAD_IN_DIVISOR + 1);
            settings.duration = total - settings.warmup;
            self.requests_max = (total.as_secs_f64() * per_s) as u64 + 1;
        } else if self.load.is_some() {
            let fitting = Duration::from_secs_f64(bytes as f64 / BYTES_PER_S_MAX);
            settings.warmup = fitting.min(settings.duration / LEAD_IN_DIVISOR);
        }
        self
    }

    /// Returns an upper bound on the size of one batch.
    pub(super) fn batch_bytes(&self) -> u64 {
        let load = &self.settings.load;
        let record_bytes = load.size + load.key_bytes + RECORD_OVERHEAD_BYTES;
        (BatchHeader::BYTES + load.batch * record_bytes) as u64
    }

    /// Returns the most bytes that the run and its backlog write, before replication.
    pub(super) fn bytes_max(&self) -> u64 {
        let backlog = self.backlog.as_ref().map_or(0, |backlog| backlog.bytes_max());
        self.requests_max * self.batch_bytes() + backlog
    }

    /// Returns the longest time for which the run and its backlog send requests.
    pub(super) fn duration_max(&self) -> Duration {
        let backlog = self.backlog.as_ref().map(|backlog| backlog.duration_max());
        self.settings.warmup + self.settings.duration + backlog.unwrap_or_default()
    }

    /// Describes the run's partitions, records and connections in one line.
    pub(super) fn shape(&self) -> String {
        let load = &self.settings.load;
        let mut shape = format!(
            "{} partitions, batches of {} x {} B, {} producers",
            self.settings.target.partitions, load.batch, load.size, load.connections
        );

        if load.key_bytes > 0 {
            shape += &format!(" with keys of {} B", load.key_bytes);
        }
        if load.rate == ProduceRate::Max {
            shape += &format!(", {} requests in flight each", load.in_flight);
        }
        match self.settings.mode {
            RunMode::Both => format!("{shape}, {} consumers", load.consumers),
            RunMode::CatchUp => format!("{shape}, 1 consumer of a backlog"),
            _ => shape,
        }
    }
}
