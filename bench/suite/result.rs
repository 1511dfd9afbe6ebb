//! The content of suite.json, from which all tables and charts of a suite are drawn.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::time::Duration;

use corelog_metrics::humanize::{format_bytes, format_count};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::plan::SuitePlan;
use super::steps::{SuiteLoad, SuiteStep};
use crate::cluster::NOT_REPORTED;
use crate::output::files;
use crate::output::report::{HOST_FACTS, select_facts};
use crate::output::table::{LATENCY_HEADERS, MISSING, latency_cells};
use crate::{
    BrokerPhases, ClusterDescription, Error, LatencySummary, ProduceRate, RunOutcome, TextTable,
    clock,
};

pub(super) const SUITE_FILE: &str = "suite.json";
/// The format version of suite.json. Readers refuse a higher one.
const SUITE_FORMAT: u32 = 1;
/// The share of `--duration` or `--warmup` below which a run counts as shortened.
const FULL_DURATION_SHARE_MIN: f64 = 0.99;
/// The steal above which a p99 may show the hypervisor instead of the broker.
const STEAL_PERCENT_MAX: f64 = 1.0;
/// The condition that states whether the generator reached the cluster over loopback. It does so
/// for each address of its own machine.
const ON_LOOPBACK: &str = "generator: on loopback";
/// The condition that states how long the warm-up has run.
const WARM_UP: &str = "seconds of warm-up";
/// The condition with the niceness of the generator's producing threads.
const NICENESS: &str = "generator: niceness";

/// The results of one suite.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SuiteResult {
    pub format: u32,
    /// The cluster's name in tables and charts.
    pub name: String,
    /// When the suite began, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    pub command: Vec<String>,
    pub cluster: ClusterDescription,
    /// The durability settings that the cluster reported, by name.
    pub durability: BTreeMap<String, String>,
    /// The suite's settings and the generator's host, as text. A fair comparison has the same ones.
    pub conditions: BTreeMap<String, String>,
    /// The settings that the user gave to all topics.
    pub topic_configs: BTreeMap<String, String>,
    /// The seconds for which the warm-up ran. Earlier versions didn't record them.
    #[serde(default)]
    pub warm_up_s: f64,
    /// The seconds of `--warmup`.
    #[serde(default)]
    pub requested_warm_up_s: f64,
    /// The measured runs, in their order.
    pub runs: Vec<SuiteRun>,
    /// The reasons why the suite ended early, or left topics.
    pub failures: Vec<String>,
}

/// The main results of one run. Its directory, `runs/NAME`, has all of them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SuiteRun {
    pub name: String,
    pub load: SuiteLoad,
    /// The partitions, records and connections, as text.
    pub shape: String,
    /// The scheduled records per second, or `None` in a closed loop.
    pub requested_rate_per_s: Option<f64>,
    /// The acknowledged records per second.
    pub rate_per_s: f64,
    /// The acknowledged bytes of keys and values per second.
    pub bytes_per_s: f64,
    pub measured_s: f64,
    /// Whether the limit on disk space ended the run before its time.
    #[serde(default)]
    pub shortened: bool,
    /// Whether producers and consumers kept up without errors. Otherwise the run has no latencies,
    /// because they would only show how long it lasted.
    pub held: bool,
    /// Whether the rate was held, and the generator was on time too.
    pub valid: bool,
    /// The reasons why the run is not valid.
    pub reasons: Vec<String>,
    pub publish_latency_us: Option<LatencySummary>,
    pub end_to_end_latency_us: Option<LatencySummary>,
    pub broker_phases_p99: Option<BrokerPhases>,
    pub catch_up: Option<CatchUpResult>,
    /// The share of CPU time that a hypervisor took from the generator's machine.
    pub steal_percent: Option<f64>,
}

/// The facts about a run that the suite has, besides the run's own outcome.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunContext {
    /// The measured time of a run that the limit on disk space doesn't shorten.
    pub full_duration: Duration,
    pub steal_percent: Option<f64>,
    pub catch_up: Option<CatchUpResult>,
}

/// The work of the consumer and of retention during the catch-up.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CatchUpResult {
    pub backlog_bytes: u64,
    /// The bytes of values that the consumer read per second.
    pub read_bytes_per_s: f64,
    /// The records that retention was seen to delete, or `None` if it could not be watched.
    pub retention_deleted_records: Option<u64>,
}

impl SuiteResult {
    /// Creates the result of a suite that begins now.
    pub(super) fn new(plan: &SuitePlan, command: &[String], environment: &Value) -> Self {
        let settings = &plan.settings;
        let pinned =
            if settings.pin.is_empty() { "no".to_owned() } else { format!("{:?}", settings.pin) };
        let on_loopback = if !settings.generators.is_empty() {
            "not known"
        } else if settings.bootstrap.iter().any(|address| names_this_machine(address)) {
            "yes"
        } else {
            "no"
        };
        let conditions = [
            ("acks", "all".to_owned()),
            ("compression", "none".to_owned()),
            ("security protocol", settings.security.protocol().to_string()),
            ("seconds per run", settings.duration.as_secs_f64().to_string()),
            (WARM_UP, "0".to_owned()),
            ("disk limit", format_bytes(settings.disk_bytes)),
            ("generators", settings.generators.len().max(1).to_string()),
            ("generator: pinned", pinned),
            (ON_LOOPBACK, on_loopback.to_owned()),
            ("generator: version", env!("CARGO_PKG_VERSION").to_owned()),
        ];
        let mut conditions =
            BTreeMap::from(conditions.map(|(name, value)| (name.to_owned(), value)));
        conditions.extend(host_conditions(environment));

        Self {
            format: SUITE_FORMAT,
            name: settings.name.clone().unwrap_or_else(|| dir_name(&settings.out)),
            started_ms: clock::unix_ms(),
            command: command.to_vec(),
            cluster: plan.cluster.clone(),
            durability: BTreeMap::new(),
            conditions,
            topic_configs: settings.topic_configs.iter().cloned().collect(),
            warm_up_s: 0.0,
            requested_warm_up_s: settings.warmup.as_secs_f64(),
            runs: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Returns whether `dir` holds the results of a suite.
    pub fn exists_in(dir: &Path) -> bool {
        dir.join(SUITE_FILE).exists()
    }

    /// Reads the suite.json in `dir`.
    pub(super) fn read(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(SUITE_FILE);
        let invalid = |reason: &str| Error::usage(format!("{}: {reason}", path.display()));
        if !path.exists() {
            return Err(invalid("no such file: compare a suite with another suite"));
        }

        let text = files::read_result_file(&path)?;
        let json: Value = serde_json::from_slice(&text).map_err(|_| invalid("not JSON"))?;
        if json["format"].as_u64() > Some(SUITE_FORMAT.into()) {
            return Err(invalid("written by a newer version"));
        }
        serde_json::from_value(json)
            .map_err(|error| invalid(&format!("not the result of a suite: {error}")))
    }

    /// Adds the outcome of `step`. Of a warm-up, only the length counts.
    pub(super) fn add(&mut self, step: &SuiteStep, mut outcome: RunOutcome, context: RunContext) {
        let Some(load) = step.load else {
            return self.add_warm_up(outcome.measured_s);
        };

        // A node that has just started reports its version and cores only after a second.
        if outcome.cluster.cores.len() > self.cluster.cores.len() {
            self.cluster = outcome.cluster;
        }
        self.durability.extend(outcome.durability);
        self.conditions.insert(NICENESS.to_owned(), outcome.generator.niceness.to_string());
        if let Some(first) = outcome.generators.first() {
            self.conditions.extend(host_conditions(&first.environment));
        }

        if !outcome.held {
            outcome.publish_latency_us = None;
            outcome.end_to_end_latency_us = None;
        }
        let mut reasons = outcome.reasons;
        if outcome.consumers_lagged {
            reasons.push("the consumers did not keep up".to_owned());
        }

        self.runs.push(SuiteRun {
            name: step.name.clone(),
            load,
            shape: step.shape(),
            requested_rate_per_s: match step.settings.load.rate {
                ProduceRate::PerSecond(rate) => Some(rate),
                ProduceRate::Max => None,
            },
            rate_per_s: outcome.rate_per_s,
            bytes_per_s: outcome.bytes_per_s,
            measured_s: outcome.measured_s,
            shortened: outcome.held
                && outcome.measured_s
                    < FULL_DURATION_SHARE_MIN * context.full_duration.as_secs_f64(),
            held: outcome.held,
            valid: reasons.is_empty(),
            reasons,
            publish_latency_us: outcome.publish_latency_us,
            end_to_end_latency_us: outcome.end_to_end_latency_us,
            broker_phases_p99: outcome.broker_phases_p99,
            catch_up: context.catch_up,
            steal_percent: context.steal_percent,
        });
    }

    /// Adds a part of the warm-up. A complete warm-up is stated with its requested length, so that
    /// the conditions of two suites don't differ by milliseconds.
    pub(super) fn add_warm_up(&mut self, seconds: f64) {
        self.warm_up_s += seconds;

        let stated = if self.is_warm_up_shortened() {
            format!("{:.1}", self.warm_up_s)
        } else {
            self.requested_warm_up_s.to_string()
        };
        self.conditions.insert(WARM_UP.to_owned(), stated);
    }

    fn is_warm_up_shortened(&self) -> bool {
        self.warm_up_s < FULL_DURATION_SHARE_MIN * self.requested_warm_up_s
    }

    /// Returns a sentence about the warm-up, if that was shorter than requested.
    pub(super) fn warm_up_caveat(&self) -> Option<String> {
        if !self.is_warm_up_shortened() {
            return None;
        }
        Some(format!(
            "the warm-up ended after {:.1} of {} s, so a JVM may have been cold: raise --disk",
            self.warm_up_s, self.requested_warm_up_s
        ))
    }

    /// Returns a sentence for each measured run that was shorter than requested.
    pub(super) fn shortened_runs(&self) -> impl Iterator<Item = String> {
        let runs = self.runs.iter().filter(|run| run.shortened);
        runs.map(|run| format!("{}: --disk ended the run after {:.1} s", run.name, run.measured_s))
    }

    /// Returns a row per run, with latencies in milliseconds.
    pub fn table(&self) -> TextTable {
        let mut table = TextTable::new(&[&["run"], &SuiteRun::headers()[..]].concat());
        for run in &self.runs {
            for (name, cells) in run.rows() {
                table.rows.push([vec![name], cells].concat());
            }
        }
        table
    }

    /// Returns the lines that belong below the table: durability, catch-up, and invalid or
    /// shortened runs.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = vec![self.describe_guarantees()];
        notes.extend(self.machine_caveats());
        notes.extend(self.catch_up().map(CatchUpResult::describe));

        for run in self.runs.iter().filter(|run| !run.valid) {
            notes.push(format!("{}: {}", run.name, run.reasons.join("; ")));
        }
        notes.extend(self.warm_up_caveat());
        notes.extend(self.shortened_runs());
        notes
    }

    /// Returns what an acknowledgement guarantees, in terms that apply to every broker.
    pub(super) fn guarantees(&self) -> [(&'static str, &str); 3] {
        let setting = |name: &str| self.durability.get(name).map(String::as_str);
        // corelog accepts `flush.messages` without effect, so its own setting comes first.
        let flushed = match (setting("topic durability"), setting("topic flush.messages")) {
            (Some("disk"), _) | (None, Some("1")) => "yes",
            (None, None) => NOT_REPORTED,
            _ => "no",
        };

        [
            ("flushed before the acknowledgement", flushed),
            ("replicas", setting("replicas").unwrap_or(NOT_REPORTED)),
            ("min.insync.replicas", setting("topic min.insync.replicas").unwrap_or(NOT_REPORTED)),
        ]
    }

    /// Returns [`Self::guarantees`] as one line.
    pub(super) fn describe_guarantees(&self) -> String {
        self.guarantees().map(|(name, value)| format!("{name}: {value}")).join(", ")
    }

    /// Returns a sentence for each way in which the generator's machine has affected the figures.
    pub(super) fn machine_caveats(&self) -> Vec<String> {
        let condition = |name: &str| self.conditions.get(name).map_or("?", String::as_str);
        let mut caveats = Vec::new();

        if condition(ON_LOOPBACK) == "yes" {
            caveats.push(format!(
                "the generator ran on the brokers' machine, on CPUs {} with niceness {}",
                condition("generator: CPUs allowed"),
                condition(NICENESS)
            ));
        }

        let steals = self.runs.iter().filter_map(|run| run.steal_percent);
        let steal_max = steals.fold(0.0, f64::max);
        if steal_max > STEAL_PERCENT_MAX {
            caveats.push(format!(
                "the hypervisor took up to {steal_max:.0} % of the CPU time (steal), which lengthens the tail"
            ));
        }
        caveats
    }

    pub(super) fn catch_up(&self) -> Option<CatchUpResult> {
        self.runs.iter().find_map(|run| run.catch_up)
    }
}

/// Returns the conditions that describe a generator's host.
fn host_conditions(environment: &Value) -> Vec<(String, String)> {
    let facts = select_facts(environment, &HOST_FACTS).into_iter();
    // The load average always differs. The report of each run has it.
    let lasting = facts.filter(|(name, _)| *name != "load average");
    lasting.map(|(name, value)| (format!("generator: {name}"), value)).collect()
}

impl SuiteRun {
    /// Returns the headers of [`Self::rows`].
    pub(super) fn headers() -> Vec<&'static str> {
        [&["records/s", "MB/s"], &LATENCY_HEADERS[..], &["seconds", "result"]].concat()
    }

    /// Returns the run's rows of a table, each with its name. The consumer of a backlog has its own
    /// row, because a broker that serves it slowly disturbs the producers less.
    pub(super) fn rows(&self) -> Vec<(String, Vec<String>)> {
        let mut rows = vec![(self.name.clone(), self.cells())];
        if let Some(catch_up) = self.catch_up {
            let mut cells =
                vec![MISSING.to_owned(), format!("{:.1}", catch_up.read_bytes_per_s / 1e6)];
            cells.resize(Self::headers().len(), MISSING.to_owned());
            rows.push((format!("{}-reader", self.name), cells));
        }
        rows
    }

    /// Returns the producers' figures as the cells of a table.
    fn cells(&self) -> Vec<String> {
        let result = match (self.valid, self.held, self.requested_rate_per_s) {
            (true, _, _) => "valid",
            (false, true, _) => "generator late",
            (false, false, Some(_)) => "not held",
            (false, false, None) => "failed",
        };

        let mut cells =
            vec![format!("{:.0}", self.rate_per_s), format!("{:.1}", self.bytes_per_s / 1e6)];
        cells.extend(latency_cells(self.publish_latency_us));
        cells.extend(latency_cells(self.end_to_end_latency_us));
        cells.extend([format!("{:.1}", self.measured_s), result.to_owned()]);
        cells
    }
}

impl CatchUpResult {
    fn describe(self) -> String {
        let retention = match self.retention_deleted_records {
            None => "it is not known whether retention deleted meanwhile".to_owned(),
            Some(0) => "retention was not seen to delete meanwhile".to_owned(),
            Some(count) => format!("retention deleted {} records meanwhile", format_count(count)),
        };
        format!(
            "catch-up: a backlog of {} was read at {:.0} MB/s, and {retention}",
            format_bytes(self.backlog_bytes),
            self.read_bytes_per_s / 1e6
        )
    }
}

/// Returns whether `HOST:PORT` is an address of this machine.
pub(super) fn names_this_machine(address: &str) -> bool {
    let Ok(mut resolved) = address.to_socket_addrs() else {
        return false;
    };
    resolved.any(|target| target.ip().is_loopback() || is_own_source(target).unwrap_or(false))
}

/// Returns whether the kernel would send to `target` from the same IP address. Sends nothing.
fn is_own_source(target: SocketAddr) -> io::Result<bool> {
    let socket = if target.is_ipv4() {
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?
    } else {
        UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?
    };
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip() == socket.peer_addr()?.ip())
}

/// Returns the last component of `dir`, also for a path such as `.`.
pub(super) fn dir_name(dir: &Path) -> String {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    dir.file_name().map_or("suite".to_owned(), |name| name.to_string_lossy().into_owned())
}
