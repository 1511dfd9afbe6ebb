//! `corelog bench suite`, and `corelog bench compare` for two suites.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use corelog_bench::{Driver, StopSignal, SuiteLoad, SuitePlan, SuiteSettings, TextTable};

use super::invocation::{
    print_report_path, redacted_command_line, to_command_error, with_security_fallback,
};
use super::load::{GeneratorArgs, resolve_driver_route};
use crate::connection::credentials::CredentialArgs;
use crate::connection::flags::BOOTSTRAP_ALIASES;
use crate::output::error::CommandError;
use crate::output::print::{OutputFormat, print, print_json, print_stderr};
use crate::output::terminal::{escape_line, format_table};
use crate::process::stop_signals::StopSignals;
use crate::values::quantity::{parse_duration, parse_size};

const TABLE_NOTE: &str =
    "(latencies in ms; a dash means not measured, not held, or too few samples)\n";

/// Run the standard loads against any broker that speaks Kafka's protocol. Prints the time and disk
/// space that it needs, uses topics of its own, and deletes them. Exits with 1 if it ends early, or
/// if no run holds its rate.
#[derive(Args)]
pub(super) struct BenchSuiteArgs {
    /// Bootstrap brokers, as HOST:PORT, separated by commas. Default: CORELOG_BOOTSTRAP,
    /// bootstrap.servers of the client settings, or 127.0.0.1:9092.
    #[arg(short, long, visible_alias = "bootstrap-server", aliases = BOOTSTRAP_ALIASES, value_delimiter = ',', value_name = "HOST:PORT")]
    bootstrap: Vec<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// The directory for the results. An earlier result moves to earlier/N in it.
    #[arg(long, value_name = "DIR", required_unless_present = "dry")]
    out: Option<PathBuf>,
    /// Only print the runs, and the time and disk space that they need.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    /// The cluster's name in tables and charts. Default: the name of the directory.
    #[arg(long)]
    name: Option<String>,
    /// The loads to run, separated by commas. Default: all.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "LOAD,..")]
    only: Vec<LoadArg>,
    /// The rates of the latency load, in records per second, separated by commas. Default: 14 rates
    /// from 10000 to 5000000.
    #[arg(long, value_delimiter = ',', value_name = "PER_S,..", value_parser = clap::value_parser!(u32).range(1..=1_000_000_000))]
    rates: Vec<u32>,
    /// The measured time of each run. A p99 needs 5s, and a p99.9 needs 41s.
    #[arg(long, value_parser = parse_duration, default_value = "45s")]
    duration: Duration,
    /// How long the brokers are warmed up before all loads, so that a JVM compiles its code.
    #[arg(long, value_parser = parse_duration, default_value = "120s")]
    warmup: Duration,
    /// The most data that the topics hold at once, before replication. A run that would write more
    /// is shortened.
    #[arg(long, value_name = "BYTES", value_parser = parse_size, default_value = "16GB")]
    disk: usize,
    /// The replication factor. Default: 3, or the number of brokers if that is lower.
    #[arg(long, visible_alias = "replication-factor", value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// The partitions of the loads latency, max-rate and keys. Default: one for each core that the
    /// cluster reports, but at least 64.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// A setting for all topics, such as flush.messages=1. May be repeated.
    #[arg(short = 'c', long, value_name = "KEY=VALUE", value_parser = parse_topic_config)]
    topic_config: Vec<(String, String)>,
    #[command(flatten)]
    generators: GeneratorArgs,
}

/// The values of `--only`.
#[derive(Clone, Copy, ValueEnum)]
enum LoadArg {
    /// Latency at rising rates, until two in a row are not held.
    Latency,
    /// OpenMessaging's usual shape: 100 partitions and records of 1 KiB.
    Openmessaging,
    /// The highest rate with large batches.
    MaxRate,
    /// The highest rate of 256 producers of single records with keys.
    Keys,
    /// A consumer reads a backlog, while producers write and retention deletes.
    CatchUp,
}

impl From<LoadArg> for SuiteLoad {
    fn from(load: LoadArg) -> Self {
        match load {
            LoadArg::Latency => Self::Latency,
            LoadArg::Openmessaging => Self::Openmessaging,
            LoadArg::MaxRate => Self::MaxRate,
            LoadArg::Keys => Self::Keys,
            LoadArg::CatchUp => Self::CatchUp,
        }
    }
}

fn parse_topic_config(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("give KEY=VALUE, such as flush.messages=1".to_owned()),
    }
}

impl BenchSuiteArgs {
    /// Prints the plan, runs it unless `--dry` is given, and prints the results.
    pub(super) fn run(self, stop: &StopSignal) -> Result<(), CommandError> {
        let route = resolve_driver_route(self.bootstrap, Driver::Kafka, &self.credentials)?;
        let out = self.out.unwrap_or_default();
        let plan = with_security_fallback(&route, |security| {
            SuitePlan::new(SuiteSettings {
                bootstrap: route.addresses.clone(),
                security,
                name: self.name.clone(),
                replicas: self.replicas,
                partitions: self.partitions,
                topic_configs: self.topic_config.clone(),
                only: self.only.iter().copied().map(SuiteLoad::from).collect(),
                rates: self.rates.clone(),
                duration: self.duration,
                warmup: self.warmup,
                disk_bytes: self.disk as u64,
                pin: self.generators.pinned_cpus(),
                generators: self.generators.commands.clone(),
                out: out.clone(),
            })
        })?;

        print_table(&plan.table())?;
        print_paragraph("", &plan.summary())?;
        plan.check_disk_space().map_err(|error| to_command_error(&error))?;
        if self.dry {
            return Ok(());
        }

        stop_on_signals(stop.clone())?;
        let result =
            corelog_bench::run_suite(&plan, &redacted_command_line(), stop, &mut print_stderr)
                .map_err(|error| to_command_error(&error))?;

        if !result.runs.is_empty() {
            print("\n")?;
            print_table(&result.table())?;
            print(TABLE_NOTE)?;
            print_paragraph("", &result.notes())?;
            print_report_path(&out)?;
        }

        if !result.failures.is_empty() {
            return Err(CommandError::refused(result.failures.join("; ")));
        }
        if !result.runs.iter().any(|run| run.held) {
            return Err(CommandError::refused("no run held its rate".to_owned()));
        }
        Ok(())
    }
}

/// Compares two suites, and prints their runs side by side. Fails if one of them has failed.
pub(super) fn compare_suites(
    a: &Path,
    b: &Path,
    out: Option<&Path>,
    format: OutputFormat,
) -> Result<(), CommandError> {
    let comparison = corelog_bench::compare_suites(a, b, out, &mut print_stderr)
        .map_err(|error| to_command_error(&error))?;
    let suites = [&comparison.a, &comparison.b];

    if format == OutputFormat::Json {
        print_json(&serde_json::json!(comparison))?;
    } else {
        print_table(&comparison.table())?;
        print(TABLE_NOTE)?;
        for suite in suites {
            print_paragraph(&format!("{}: ", suite.name), &suite.notes())?;
        }
        print_paragraph("warning: ", &comparison.warnings)?;
        print_report_path(&comparison.out)?;
    }

    if suites.iter().any(|suite| !suite.failures.is_empty()) {
        return Err(CommandError::refused("a suite did not finish".to_owned()));
    }
    Ok(())
}

/// Makes SIGTERM and SIGHUP end the suite as Ctrl-C does, so that its topics are deleted.
fn stop_on_signals(stop: StopSignal) -> Result<(), CommandError> {
    let mut signals = StopSignals::listen()
        .map_err(|error| CommandError::refused(format!("listen for signals: {error}")))?;
    tokio::spawn(async move {
        signals.recv().await;
        stop.request();
    });
    Ok(())
}

fn print_table(table: &TextTable) -> Result<(), CommandError> {
    let header = Vec::from_iter(table.header.iter().map(|cell| cell.to_uppercase()));
    let header = Vec::from_iter(header.iter().map(String::as_str));
    print(&format_table(&header, &table.rows))
}

/// Prints a blank line, and then each of `lines` after `prefix`. Prints nothing without lines.
fn print_paragraph(prefix: &str, lines: &[String]) -> Result<(), CommandError> {
    if lines.is_empty() {
        return Ok(());
    }

    let lines = lines.iter().map(|line| escape_line(&format!("{prefix}{line}")));
    print(&format!("\n{}\n", Vec::from_iter(lines).join("\n")))
}
