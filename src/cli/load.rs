//! The load that `corelog bench run` and `bench sweep` share.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use corelog_bench::{
    Acks, Arrivals, Driver, During, Load, Mode, Rate, Settings, Target, parse_cpus,
};
use corelog_record::Codec;

use super::address::{KAFKA_PORT, NATIVE_PORT, addresses};
use super::common::{BOOTSTRAP_ALIASES, Failure};
use super::credentials::{Brokers, Credentials, Route};
use super::quantity::{parse_duration, parse_size};

#[derive(Args)]
pub(crate) struct LoadArgs {
    /// What speaks to the brokers: kafka, or client with --during.
    #[arg(long, value_enum)]
    driver: Option<DriverArg>,
    /// Bootstrap brokers, as HOST:PORT, separated by commas. Without it: CORELOG_BOOTSTRAP,
    /// bootstrap.servers of the client settings, or 127.0.0.1:9092; for the native driver CORELOG_NATIVE_BOOTSTRAP or 127.0.0.1:9192.
    #[arg(short, long, visible_alias = "bootstrap-server", aliases = BOOTSTRAP_ALIASES, value_delimiter = ',', value_name = "HOST:PORT")]
    bootstrap: Vec<String>,
    #[command(flatten)]
    credentials: Credentials,
    /// The topic, which is created if it does not exist.
    #[arg(long)]
    topic: String,
    /// Partitions that are used, and created if need be.
    #[arg(long, value_name = "N", default_value_t = 1)]
    partitions: i32,
    /// The replication factor that the topic must have. Without it, a new topic gets the cluster's default.
    #[arg(long, visible_alias = "replication-factor", value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// After so long without an answer, the client driver asks again; also the native one with --during.
    #[arg(long, value_parser = parse_duration, default_value = "30s")]
    request_timeout: Duration,
    /// The size of a record's value, such as 100 or 1KiB; 16 bytes or more.
    #[arg(long, alias = "record-size", value_name = "BYTES", value_parser = parse_size, default_value_t = 1024)]
    size: usize,
    /// The size of a record's key; 0 is no key.
    #[arg(long, value_name = "BYTES", value_parser = parse_size, default_value_t = 0)]
    key_bytes: usize,
    /// Records of a batch; a request carries one batch.
    #[arg(long, value_name = "N", default_value_t = 1)]
    batch: usize,
    /// How batches are compressed.
    #[arg(long, value_parser = codec, default_value = "none", value_name = "none|gzip|snappy|lz4|zstd")]
    compression: Codec,
    /// Which replicas must have a record before it counts as written; -1 is all.
    #[arg(long, value_enum, default_value = "all", allow_negative_numbers = true)]
    acks: AcksArg,
    /// How long is measured, such as 10s, 500ms or 2m.
    #[arg(long, value_parser = parse_duration, default_value = "10s")]
    pub(crate) duration: Duration,
    /// How long the load runs before the measured time.
    #[arg(long, value_parser = parse_duration, default_value = "2s")]
    warmup: Duration,
    /// How the starts of requests are spaced.
    #[arg(long, value_enum, default_value = "uniform")]
    arrivals: ArrivalsArg,
    /// What is measured: both, or produce with the client driver.
    #[arg(long, value_enum)]
    mode: Option<ModeArg>,
    /// Connections that produce.
    #[arg(long, value_name = "C", default_value_t = 1)]
    connections: usize,
    /// Requests in flight on each connection at rate max.
    #[arg(long, value_name = "N", default_value_t = 16)]
    in_flight: usize,
    /// Connections that consume.
    #[arg(long, value_name = "C", default_value_t = 1)]
    consumers: usize,
    /// CPUs for the threads of the benchmark, round-robin, such as 0,2-3.
    #[arg(long, value_name = "CPUS", value_parser = cpus)]
    pin: Option<Cpus>,
}

#[derive(Clone, Copy, ValueEnum)]
enum DriverArg {
    /// Any broker that speaks Kafka's protocol. The run ends where a connection does.
    Kafka,
    /// corelog's own protocol, to the node and core that lead each partition. With --during and a rate,
    /// by the client library, which follows new leaders.
    Native,
    /// Kafka's protocol as applications speak it: finds new leaders and tries again. Only produces,
    /// and at a rate.
    Client,
}

#[derive(Clone, Copy, ValueEnum)]
enum AcksArg {
    #[value(name = "0")]
    None,
    #[value(name = "1")]
    Leader,
    #[value(name = "all", alias = "-1")]
    All,
}

#[derive(Clone, Copy, ValueEnum)]
enum ArrivalsArg {
    /// Evenly spaced.
    Uniform,
    /// Exponential gaps, as independent callers make.
    Poisson,
}

#[derive(Clone, Copy, ValueEnum)]
enum ModeArg {
    /// Write only.
    Produce,
    /// Read what the topic holds, once, as fast as can be.
    Consume,
    /// Write, and read at the end of the log.
    Both,
    /// Read at the end of the log what another run of this host writes.
    Tail,
    /// Write, and read what the topic held before.
    CatchUp,
}

/// A list, which clap would otherwise take for repeated values.
#[derive(Clone)]
struct Cpus(Vec<usize>);

fn cpus(text: &str) -> Result<Cpus, String> {
    parse_cpus(text).map(Cpus)
}

fn codec(text: &str) -> Result<Codec, String> {
    text.parse()
        .map_err(|_| "give none, gzip, snappy, lz4 or zstd".to_owned())
}

impl LoadArgs {
    pub(crate) fn settings(
        self,
        rate: Rate,
        out: PathBuf,
        during: Option<During>,
    ) -> Result<(Settings, Route), Failure> {
        let by_default = match during {
            Some(_) => DriverArg::Client,
            None => DriverArg::Kafka,
        };
        let driver = match self.driver.unwrap_or(by_default) {
            DriverArg::Kafka => Driver::Kafka,
            DriverArg::Native => Driver::Native,
            DriverArg::Client => Driver::Client,
        };
        let route = route(self.bootstrap, driver, &self.credentials)?;
        let settings = Settings {
            target: Target {
                driver,
                bootstrap: route.addresses.clone(),
                security: route.security(),
                topic: self.topic,
                partitions: self.partitions,
                replicas: self.replicas,
                request_timeout: self.request_timeout,
            },
            load: Load {
                rate,
                arrivals: match self.arrivals {
                    ArrivalsArg::Uniform => Arrivals::Uniform,
                    ArrivalsArg::Poisson => Arrivals::Poisson,
                },
                acks: match self.acks {
                    AcksArg::None => Acks::None,
                    AcksArg::Leader => Acks::Leader,
                    AcksArg::All => Acks::All,
                },
                size: self.size,
                key_bytes: self.key_bytes,
                batch: self.batch,
                compression: self.compression,
                connections: self.connections,
                in_flight: self.in_flight,
                consumers: self.consumers,
            },
            mode: match self.mode {
                Some(ModeArg::Produce) => Mode::Produce,
                Some(ModeArg::Consume) => Mode::Consume,
                Some(ModeArg::Both) => Mode::Both,
                Some(ModeArg::Tail) => Mode::Tail,
                Some(ModeArg::CatchUp) => Mode::CatchUp,
                None if driver == Driver::Client => Mode::Produce,
                None => Mode::Both,
            },
            duration: self.duration,
            warmup: self.warmup,
            pin: self.pin.map(|cpus| cpus.0).unwrap_or_default(),
            during,
            out,
        };
        Ok((settings, route))
    }
}

/// The variable that names brokers for a driver, and the port of its protocol.
fn defaults(driver: Driver) -> (&'static str, u16) {
    match driver {
        Driver::Kafka | Driver::Client => ("CORELOG_BOOTSTRAP", KAFKA_PORT),
        Driver::Native => ("CORELOG_NATIVE_BOOTSTRAP", NATIVE_PORT),
    }
}

/// Brokers with the port of the driver's protocol.
pub(crate) fn brokers(given: &[String], driver: Driver) -> Result<Vec<String>, Failure> {
    addresses(given, defaults(driver).1)
}

fn route(
    mut given: Vec<String>,
    driver: Driver,
    credentials: &Credentials,
) -> Result<Route, Failure> {
    let (variable, port) = defaults(driver);
    if let Some(list) = std::env::var_os(variable).filter(|_| given.is_empty()) {
        given = list
            .to_string_lossy()
            .split(',')
            .map(str::to_owned)
            .collect();
    }
    credentials.route(&Brokers {
        given: &given,
        port,
    })
}
