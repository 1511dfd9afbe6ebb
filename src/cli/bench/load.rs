//! The flags that describe the load of `corelog bench run` and `bench sweep`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use corelog_bench::{
    Acks, Arrivals, BenchTarget, Driver, DuringCommand, LoadSettings, ProduceRate, RunMode,
    RunSettings, parse_cpus,
};
use corelog_record::Codec;

use crate::connection::credentials::{BootstrapBrokers, ClusterRoute, CredentialArgs};
use crate::connection::flags::BOOTSTRAP_ALIASES;
use crate::output::error::CommandError;
use crate::values::address::{KAFKA_PORT, NATIVE_PORT, parse_addresses};
use crate::values::quantity::{parse_duration, parse_size};

/// The flags that `bench run` and `bench sweep` share: the target, and the shape of the load.
#[derive(Args)]
pub(crate) struct BenchLoadArgs {
    /// The client that generates the load. Default: kafka, or client with --during.
    #[arg(long, value_enum)]
    driver: Option<DriverArg>,
    /// Bootstrap brokers, as HOST:PORT, separated by commas. Default: CORELOG_BOOTSTRAP,
    /// bootstrap.servers of the client settings, or 127.0.0.1:9092; for the native driver
    /// CORELOG_NATIVE_BOOTSTRAP or 127.0.0.1:9192.
    #[arg(short, long, visible_alias = "bootstrap-server", aliases = BOOTSTRAP_ALIASES, value_delimiter = ',', value_name = "HOST:PORT")]
    bootstrap: Vec<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// The topic, which is created if it does not exist. It stays afterwards. A run does not write
    /// to a topic that has records of another program.
    #[arg(long)]
    topic: String,
    /// The number of partitions to use. They are created if needed.
    #[arg(long, value_name = "N", default_value_t = 1)]
    partitions: i32,
    /// The replication factor that the topic must have. Without it, a new topic gets the cluster's
    /// default.
    #[arg(long, visible_alias = "replication-factor", value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// The time without a response after which the client driver retries. With --during, the native
    /// driver does too.
    #[arg(long, value_parser = parse_duration, default_value = "30s")]
    request_timeout: Duration,
    /// The size of a record's value, such as 100 or 1KiB; 16 bytes or more.
    #[arg(long, alias = "record-size", value_name = "BYTES", value_parser = parse_size, default_value_t = 1024)]
    size: usize,
    /// The size of a record's key; 0 is no key.
    #[arg(long, value_name = "BYTES", value_parser = parse_size, default_value_t = 0)]
    key_bytes: usize,
    /// Records per batch; a request carries one batch.
    #[arg(long, value_name = "N", default_value_t = 1)]
    batch: usize,
    /// How batches are compressed.
    #[arg(long, value_parser = parse_codec, default_value = "none", value_name = "none|gzip|snappy|lz4|zstd")]
    compression: Codec,
    /// Which replicas must have a record before it counts as written; -1 is all.
    #[arg(long, value_enum, default_value = "all", allow_negative_numbers = true)]
    acks: AcksArg,
    /// The duration of the measurement, such as 10s, 500ms or 2m.
    #[arg(long, value_parser = parse_duration, default_value = "10s")]
    pub(crate) duration: Duration,
    /// How long the load runs before the measurement starts.
    #[arg(long, value_parser = parse_duration, default_value = "2s")]
    warmup: Duration,
    /// How the starts of requests are spaced.
    #[arg(long, value_enum, default_value = "uniform")]
    arrivals: ArrivalsArg,
    /// The workload to measure. Default: both, or produce with the client driver.
    #[arg(long, value_enum)]
    mode: Option<ModeArg>,
    /// The number of producer connections.
    #[arg(long, value_name = "C", default_value_t = 1)]
    connections: usize,
    /// Requests in flight per connection with --rate max.
    #[arg(long, value_name = "N", default_value_t = 16)]
    in_flight: usize,
    /// The number of consumer connections.
    #[arg(long, value_name = "C", default_value_t = 1)]
    consumers: usize,
    #[command(flatten)]
    generators: GeneratorArgs,
}

/// The flags that say where a load is generated.
#[derive(Args)]
pub(super) struct GeneratorArgs {
    /// CPUs for the threads of the benchmark, round-robin, such as 0,2-3.
    #[arg(long, value_name = "CPUS", value_parser = parse_cpu_list)]
    pin: Option<CpuList>,
    /// A shell command that runs corelog on a machine that generates the load, such as
    /// 'ssh load1 corelog'. Repeat it to divide the rate, the partitions and the connections among
    /// several. Each logs in with the client settings of its own machine.
    #[arg(long = "generator", value_name = "COMMAND")]
    pub(super) commands: Vec<String>,
}

impl GeneratorArgs {
    pub(super) fn pinned_cpus(&self) -> Vec<usize> {
        self.pin.clone().map(|cpus| cpus.0).unwrap_or_default()
    }
}

/// The values of `--driver`.
#[derive(Clone, Copy, ValueEnum)]
enum DriverArg {
    /// Kafka's protocol, for any broker. The run ends if a connection closes.
    Kafka,
    /// corelog's own protocol, to the node and core that lead each partition. With --during and a
    /// fixed rate, it uses the client library, which follows new leaders.
    Native,
    /// Kafka's protocol as applications use it: finds new leaders and retries. It only produces,
    /// and only at a fixed rate.
    Client,
}

/// The values of `--acks`.
#[derive(Clone, Copy, ValueEnum)]
enum AcksArg {
    #[value(name = "0")]
    None,
    #[value(name = "1")]
    Leader,
    #[value(name = "all", alias = "-1")]
    All,
}

/// The values of `--arrivals`.
#[derive(Clone, Copy, ValueEnum)]
enum ArrivalsArg {
    /// Evenly spaced.
    Uniform,
    /// Exponentially distributed gaps, as with independent callers.
    Poisson,
}

/// The values of `--mode`.
#[derive(Clone, Copy, ValueEnum)]
enum ModeArg {
    /// Write only.
    Produce,
    /// Read the topic's existing records once, as fast as possible.
    Consume,
    /// Write, and read at the end of the log.
    Both,
    /// Read at the end of the log, while another run on this host writes.
    Tail,
    /// Write, and read the records that the topic had before the run.
    CatchUp,
}

/// The CPUs of `--pin`. It is a newtype, because clap would take a `Vec` for a repeated flag.
#[derive(Clone)]
struct CpuList(Vec<usize>);

fn parse_cpu_list(text: &str) -> Result<CpuList, String> {
    parse_cpus(text).map(CpuList)
}

fn parse_codec(text: &str) -> Result<Codec, String> {
    text.parse().map_err(|_| "give none, gzip, snappy, lz4 or zstd".to_owned())
}

impl BenchLoadArgs {
    /// Converts the flags into the benchmark's settings, and resolves the route to the brokers.
    pub(crate) fn into_settings(
        self,
        rate: ProduceRate,
        out: PathBuf,
        during: Option<DuringCommand>,
    ) -> Result<(RunSettings, ClusterRoute), CommandError> {
        let default_driver = match during {
            Some(_) => DriverArg::Client,
            None => DriverArg::Kafka,
        };
        let driver = match self.driver.unwrap_or(default_driver) {
            DriverArg::Kafka => Driver::Kafka,
            DriverArg::Native => Driver::Native,
            DriverArg::Client => Driver::Client,
        };

        let route = resolve_driver_route(self.bootstrap, driver, &self.credentials)?;
        let settings = RunSettings {
            target: BenchTarget {
                driver,
                bootstrap: route.addresses.clone(),
                security: route.preferred_security(),
                topic: self.topic,
                partitions: self.partitions,
                replicas: self.replicas,
                request_timeout: self.request_timeout,
            },
            load: LoadSettings {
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
                Some(ModeArg::Produce) => RunMode::Produce,
                Some(ModeArg::Consume) => RunMode::Consume,
                Some(ModeArg::Both) => RunMode::Both,
                Some(ModeArg::Tail) => RunMode::Tail,
                Some(ModeArg::CatchUp) => RunMode::CatchUp,
                None if driver == Driver::Client => RunMode::Produce,
                None => RunMode::Both,
            },
            duration: self.duration,
            warmup: self.warmup,
            pin: self.generators.pinned_cpus(),
            generators: self.generators.commands,
            during,
            out,
        };
        Ok((settings, route))
    }
}

/// Returns the environment variable that names a driver's brokers, and the default port of its
/// protocol.
fn bootstrap_defaults(driver: Driver) -> (&'static str, u16) {
    match driver {
        Driver::Kafka | Driver::Client => ("CORELOG_BOOTSTRAP", KAFKA_PORT),
        Driver::Native => ("CORELOG_NATIVE_BOOTSTRAP", NATIVE_PORT),
    }
}

/// Normalizes broker addresses, with the default port of the driver's protocol.
pub(crate) fn parse_driver_addresses(
    given: &[String],
    driver: Driver,
) -> Result<Vec<String>, CommandError> {
    parse_addresses(given, bootstrap_defaults(driver).1)
}

/// Resolves the route to the given brokers, or else to those in the driver's environment variable.
pub(super) fn resolve_driver_route(
    mut given: Vec<String>,
    driver: Driver,
    credentials: &CredentialArgs,
) -> Result<ClusterRoute, CommandError> {
    let (variable, port) = bootstrap_defaults(driver);
    if given.is_empty()
        && let Some(list) = std::env::var_os(variable)
        && !list.is_empty()
    {
        given = list.to_string_lossy().split(',').map(str::to_owned).collect();
    }

    credentials.resolve_route(&BootstrapBrokers { given: &given, default_port: port })
}
