//! The settings of a benchmark run, and their validation.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use corelog_connect::Security;
use corelog_record::Codec;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Driver, Error};

/// The smallest size of a record's value, which must hold the run id and the send time.
pub(crate) const VALUE_BYTES_MIN: usize = 16;
/// The limit on a key, on a value, and on all keys and values of a batch together.
const PAYLOAD_BYTES_MAX: usize = 64 << 20;
/// The highest rate that may be requested, in records per second.
const RATE_MAX: f64 = 1e9;
/// The limit on a run's length, including its warm-up.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);

/// The configuration of one benchmark run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RunSettings {
    pub target: BenchTarget,
    pub load: LoadSettings,
    pub mode: RunMode,
    /// The length of the measurement window, which follows the warm-up.
    #[serde(rename = "duration_s", with = "seconds")]
    pub duration: Duration,
    /// The time at the start during which requests are sent but not measured.
    #[serde(rename = "warmup_s", with = "seconds")]
    pub warmup: Duration,
    /// The CPUs to which the generator's threads are pinned, round-robin. If empty, they are not
    /// pinned.
    pub pin: Vec<usize>,
    /// The shell commands that start corelog on the machines which share the load, such as `ssh a
    /// corelog`. If empty, this process generates it.
    #[serde(skip)]
    pub generators: Vec<String>,
    /// A command that disturbs the cluster during the measurement.
    #[serde(skip_deserializing)]
    pub during: Option<DuringCommand>,
    /// The directory for the results. It is created if it is missing.
    pub out: PathBuf,
}

/// The cluster and topic to measure, and how to connect to them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BenchTarget {
    pub driver: Driver,
    pub bootstrap: Vec<String>,
    pub topic: String,
    /// The number of partitions to use, counted from partition 0. A missing topic is created with
    /// this many.
    pub partitions: i32,
    /// The replication factor that the topic must have, or is created with. `None` accepts any.
    pub replicas: Option<i16>,
    /// How long a client library waits for a response before it retries.
    #[serde(rename = "request_timeout_s", with = "seconds")]
    pub request_timeout: Duration,
    /// The TLS and SASL settings. Reports show only the name of the security protocol.
    #[serde(
        rename = "security_protocol",
        serialize_with = "serialize_security_protocol",
        skip_deserializing
    )]
    pub security: Security,
}

impl BenchTarget {
    /// Returns the same target with `count` partitions in use.
    pub(crate) fn with_partitions(&self, count: usize) -> Self {
        Self { partitions: i32::try_from(count).unwrap_or(i32::MAX), ..self.clone() }
    }

    /// Refuses a topic that has too few partitions or a different replication factor than
    /// requested. `replicas` is `None` if the cluster doesn't report it.
    pub(crate) fn check_topic(
        &self,
        partitions: usize,
        replicas: Option<i16>,
    ) -> Result<(), Error> {
        let difference = match replicas.zip(self.replicas) {
            _ if i32::try_from(partitions).is_ok_and(|actual| actual < self.partitions) => {
                format!("{partitions} partitions, not {}", self.partitions)
            }
            Some((actual, requested)) if actual != requested => {
                format!("a replication factor of {actual}, not {requested}")
            }
            _ => return Ok(()),
        };

        let name = &self.topic;
        Err(Error::usage(format!("topic '{name}' has {difference}: name a new topic with --topic")))
    }
}

fn serialize_security_protocol<S: serde::Serializer>(
    security: &Security,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&security.protocol())
}

/// The shape of the load: rate, record sizes, batching and connections.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoadSettings {
    pub rate: ProduceRate,
    pub arrivals: Arrivals,
    pub acks: Acks,
    /// The size of a record's value in bytes, at least 16.
    pub size: usize,
    /// The size of a record's key, or 0 for no key.
    pub key_bytes: usize,
    /// The number of records per batch. A request carries one batch.
    pub batch: usize,
    #[serde(with = "codec_name")]
    pub compression: Codec,
    /// The number of producing connections. Each broker that leads a partition gets at least one.
    pub connections: usize,
    /// The number of requests in flight per connection when the rate is `max`.
    pub in_flight: usize,
    /// The number of consuming connections. Each broker that leads a partition gets at least one.
    pub consumers: usize,
}

/// A shell command that runs during the measurement, once or periodically (`--during`).
#[derive(Clone, Debug, Serialize)]
pub struct DuringCommand {
    /// The command line for `sh`. The environment variable `CORELOG_BOOTSTRAP` lists the measured
    /// brokers.
    pub command: String,
    /// The time from the start of the measurement window to the first execution.
    #[serde(rename = "at_s", with = "seconds")]
    pub delay: Duration,
    /// The time between two starts, or `None` to run once. Starts are skipped while the command is
    /// still running.
    #[serde(rename = "every_s", serialize_with = "serialize_optional_seconds")]
    pub period: Option<Duration>,
}

/// How fast the benchmark produces.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum ProduceRate {
    /// A fixed number of records per second (open loop).
    PerSecond(f64),
    /// The highest rate that the broker accepts with a fixed number of requests in flight (closed
    /// loop).
    Max,
}

impl FromStr for ProduceRate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "max" {
            return Ok(Self::Max);
        }

        let rate: f64 = text
            .replace('_', "")
            .parse()
            .map_err(|_| "give records per second, or max".to_owned())?;
        if rate > 0.0 && rate <= RATE_MAX {
            Ok(Self::PerSecond(rate))
        } else {
            Err(format!("a rate must be above 0 and at most {RATE_MAX}"))
        }
    }
}

impl fmt::Display for ProduceRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PerSecond(rate) => rate.fmt(f),
            Self::Max => f.write_str("max"),
        }
    }
}

impl Serialize for ProduceRate {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::PerSecond(rate) => serializer.serialize_f64(*rate),
            Self::Max => serializer.serialize_str("max"),
        }
    }
}

impl<'de> Deserialize<'de> for ProduceRate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let rate = serde_json::Value::deserialize(deserializer)?;
        rate.as_str().map_or(rate.to_string(), str::to_owned).parse().map_err(D::Error::custom)
    }
}

/// The distribution of the gaps between the starts of requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Arrivals {
    /// Equal gaps.
    Uniform,
    /// Exponentially distributed gaps, as from independent callers.
    Poisson,
}

/// The producer's `acks` setting, which decides when the broker acknowledges a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Acks {
    #[serde(rename = "0")]
    None,
    #[serde(rename = "1")]
    Leader,
    #[serde(rename = "all")]
    All,
}

impl Acks {
    /// Returns the value of the `acks` field in a Produce request.
    pub(crate) fn wire_value(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// Selects whether a run produces, consumes or both, and which records it consumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunMode {
    /// Producers only.
    Produce,
    /// Consumers only. They read the topic's existing records once, as fast as they can.
    Consume,
    /// Producers, and consumers that follow the end of the log.
    Both,
    /// Consumers only. They follow the end of the log, while a run in another process produces.
    Tail,
    /// Producers, and consumers that read the records that existed when the run started.
    CatchUp,
}

impl RunMode {
    pub(crate) fn produces(self) -> bool {
        matches!(self, Self::Produce | Self::Both | Self::CatchUp)
    }

    pub(crate) fn consumes(self) -> bool {
        self != Self::Produce
    }

    /// Returns whether consumers read the records that existed when the run started, instead of new
    /// ones.
    pub(crate) fn reads_history(self) -> bool {
        matches!(self, Self::Consume | Self::CatchUp)
    }
}

impl RunSettings {
    /// Checks that all settings are in range and compatible.
    ///
    /// # Errors
    /// `Usage`, with the first rule that is violated.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let load = &self.load;
        let sizes = VALUE_BYTES_MIN..=PAYLOAD_BYTES_MAX;
        let record_bytes = load.size.saturating_add(load.key_bytes);

        let refusals = [
            (
                !sizes.contains(&load.size) || load.key_bytes > PAYLOAD_BYTES_MAX,
                "a record's value must have 16 B to 64 MiB, and its key at most 64 MiB",
            ),
            (
                load.batch == 0 || record_bytes.saturating_mul(load.batch) > PAYLOAD_BYTES_MAX,
                "a batch must have at least one record and at most 64 MiB",
            ),
            (
                load.connections == 0 || load.in_flight == 0 || load.consumers == 0,
                "connections, consumers and requests in flight must each be at least 1",
            ),
            (
                self.target.driver == Driver::Native && load.acks == Acks::None,
                "the native protocol acknowledges every request: use --acks 1 or --acks all",
            ),
            (
                self.target.driver == Driver::Client
                    && (self.mode != RunMode::Produce || load.rate == ProduceRate::Max),
                "the client driver only produces, and needs a fixed rate: use --mode produce --rate PER_S",
            ),
            (
                self.during.as_ref().is_some_and(|during| {
                    let never_runs = during.delay >= self.duration || !self.mode.produces();
                    never_runs || during.period.is_some_and(|every| every.is_zero())
                }),
                "--during needs a mode that produces, a start before the run ends, and a period above 0",
            ),
            (self.target.partitions < 1, "a topic needs at least one partition"),
            (
                self.generators.len() > self.target.partitions.unsigned_abs() as usize,
                "each generator needs a partition of its own: raise --partitions",
            ),
            (
                self.duration.is_zero() || self.duration + self.warmup > DURATION_MAX,
                "a run must last more than 0 seconds and at most a day",
            ),
        ];

        match refusals.iter().find(|(refused, _)| *refused) {
            Some((_, message)) => Err(Error::usage(*message)),
            None => Ok(()),
        }
    }

    /// Returns whether a client library carries the load, so that the run survives a leader change.
    ///
    /// A library sends records as they come, so it can't keep a fixed number of requests in flight
    /// at rate `max`.
    pub(crate) fn follows_leaders(&self) -> bool {
        match self.target.driver {
            Driver::Kafka => false,
            Driver::Client => true,
            Driver::Native => self.during.is_some() && self.load.rate != ProduceRate::Max,
        }
    }

    /// Returns the request rate of the open loop, or `None` at rate `max`.
    pub(crate) fn requests_per_s(&self) -> Option<f64> {
        match self.load.rate {
            ProduceRate::PerSecond(rate) => Some(rate / self.load.batch as f64),
            ProduceRate::Max => None,
        }
    }
}

/// Parses a list of CPUs such as `0,2-3`.
///
/// # Errors
/// A message for the user that names the invalid part.
pub fn parse_cpus(text: &str) -> Result<Vec<usize>, String> {
    const CPUS_MAX: usize = 4096;

    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let parse_cpu = |text: &str| {
            let parsed = text.trim().parse::<usize>().ok();
            let parsed = parsed.filter(|cpu| *cpu < CPUS_MAX);
            parsed.ok_or(format!("'{part}' is not a CPU: give a list such as 0,2-3"))
        };

        let first = parse_cpu(first)?;
        let last = parse_cpu(last)?;
        if first > last {
            return Err(format!("'{part}' runs backwards"));
        }
        cpus.extend(first..=last);
    }

    Ok(cpus)
}

/// Serializes a duration as a number of seconds, for serde's `with` attribute.
mod seconds {
    use std::time::Duration;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_f64(time.as_secs_f64())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        Duration::try_from_secs_f64(f64::deserialize(from)?).map_err(Error::custom)
    }
}

/// Serializes a codec as its name, for serde's `with` attribute.
mod codec_name {
    use corelog_record::Codec;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(codec: &Codec, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(codec.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Codec, D::Error> {
        String::deserialize(from)?.parse().map_err(|_| Error::custom("unknown codec"))
    }
}

fn serialize_optional_seconds<S: serde::Serializer>(
    duration: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    duration.map(|duration| duration.as_secs_f64()).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_and_cpus() {
        assert_eq!("max".parse(), Ok(ProduceRate::Max));
        assert_eq!("10_000".parse(), Ok(ProduceRate::PerSecond(10_000.0)));
        for invalid in ["0", "-1", "nan", "inf", "fast"] {
            assert!(invalid.parse::<ProduceRate>().is_err(), "{invalid}");
        }

        assert_eq!(parse_cpus("0,2-4"), Ok(vec![0, 2, 3, 4]));
        for invalid in ["", "a", "3-1", "1,,2", "99999"] {
            assert!(parse_cpus(invalid).is_err(), "{invalid}");
        }
    }
}
