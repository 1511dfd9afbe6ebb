//! `corelog bench`: runs the benchmarks of `corelog_bench`, and prints their results.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use corelog_bench::{
    BrokerPhases, Comparison, DuringCommand, Error, Estimate, LatencySummary, ProduceRate,
    RunOutcome, RunSettings, StopSignal, SuiteResult, SweepPoint, SweepRates,
};

use super::generator::BenchGeneratorArgs;
use super::invocation::{
    print_report_path, redacted_command_line, to_command_error, with_security_fallback,
};
use super::load::{BenchLoadArgs, parse_driver_addresses};
use super::suite::{BenchSuiteArgs, compare_suites};
use crate::connection::credentials::ClusterRoute;
use crate::output::error::CommandError;
use crate::output::print::{OutputFormat, print, print_json, print_stderr};
use crate::output::terminal::format_table;
use crate::process::runtime::run;
use crate::values::quantity::parse_duration;

const BYTES_PER_MB: f64 = 1e6;
/// The headers of the figures in a [`latency_row`].
const LATENCY_COLUMNS: [&str; 7] = ["P50", "P90", "P99", "P99.9", "P99.99", "MAX", "SAMPLES"];

/// Benchmark a broker in an open loop: latency counts from a request's scheduled start.
#[derive(Args)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
}

/// The subcommands of `corelog bench`.
#[derive(Subcommand)]
enum BenchCommand {
    Suite(BenchSuiteArgs),
    Run(BenchRunArgs),
    Sweep(BenchSweepArgs),
    Compare(BenchCompareArgs),
    Floor(BenchFloorArgs),
    Env(BenchEnvArgs),
    Generator(BenchGeneratorArgs),
}

/// Measure latency at several rates. Without --rates, the rate starts at --from and doubles until
/// the broker cannot keep up. The sweep then narrows down the highest sustainable rate.
#[derive(Args)]
struct BenchSweepArgs {
    #[command(flatten)]
    load: BenchLoadArgs,
    /// The initial rate, in records per second.
    #[arg(long, value_name = "PER_S", value_parser = parse_numeric_rate, default_value_t = 1000.0)]
    from: f64,
    /// The rates to measure, in records per second, separated by commas.
    #[arg(
        long,
        value_name = "PER_S,..",
        value_delimiter = ',',
        value_parser = parse_numeric_rate,
        conflicts_with = "from"
    )]
    rates: Vec<f64>,
    /// The directory for the results, with one subdirectory per run.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

/// Put two suites on one page, or report whether the runs of B differ from those of A. Runs get
/// confidence intervals, which work best with five or more alternating runs on each side. Exits
/// with 1 if such a run is not valid, or if a suite did not finish.
#[derive(Args)]
struct BenchCompareArgs {
    /// The results of A: the directory of a suite or a run, or a directory of runs.
    a: PathBuf,
    /// The results of B, in the same form.
    b: PathBuf,
    /// The directory for compare.json and a report. Default for suites: A-vs-B.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
}

/// Print the properties of this host that affect a benchmark. Every run saves them in env.json.
#[derive(Args)]
struct BenchEnvArgs {
    /// A directory on the disk to inspect.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

/// Measure the limits of this machine: write and flush, loopback, and the load generator alone.
/// Compare them only with runs of the same hour.
#[derive(Args)]
struct BenchFloorArgs {
    /// A directory on the disk that the broker writes to.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
}

/// Measure one run at one rate. Writes result.json, histograms and a report to a directory. Exits
/// with 1 if the run is not valid.
#[derive(Args)]
struct BenchRunArgs {
    #[command(flatten)]
    load: BenchLoadArgs,
    /// Records per second, or max: as many as the broker accepts, in a closed loop.
    #[arg(long, value_name = "PER_S|max")]
    rate: ProduceRate,
    /// The directory for the results. An earlier result moves to earlier/N in it.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// A shell command that disrupts the cluster during the run, such as 'kill -9 1234'. The
    /// resulting pause of the producers is printed. The command gets the brokers in
    /// CORELOG_BOOTSTRAP.
    #[arg(long, value_name = "COMMAND")]
    during: Option<String>,
    /// When the command starts, counted from the start of the measurement. Default: the time of
    /// --every, or else halfway through.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "during")]
    at: Option<Duration>,
    /// Repeat the command, with this time between its starts.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "during")]
    every: Option<Duration>,
    /// Brokers of a second cluster to compare with. The two clusters get the same load in
    /// alternating runs. In the output, the second cluster is A and the first is B.
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT")]
    against: Vec<String>,
    /// The number of runs on each of the two clusters.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 5,
        value_parser = clap::value_parser!(u8).range(1..),
        requires = "against"
    )]
    rounds: u8,
}

/// Parses a rate in records per second as `bench run` does, but rejects `max`.
fn parse_numeric_rate(text: &str) -> Result<f64, String> {
    match text.parse()? {
        ProduceRate::PerSecond(rate) => Ok(rate),
        ProduceRate::Max => {
            Err("a sweep needs numbers: 'bench run --rate max' finds the highest rate".into())
        }
    }
}

impl BenchArgs {
    /// Runs the selected `bench` subcommand, and returns its exit code.
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            BenchCommand::Suite(command) => run(run_interruptible(move |stop| command.run(stop))),
            BenchCommand::Run(command) => run(run_interruptible(move |stop| command.run(stop))),
            BenchCommand::Sweep(command) => run(run_interruptible(move |stop| command.run(stop))),
            BenchCommand::Compare(command) => run(async move { command.run() }),
            BenchCommand::Env(command) => {
                run(async move { print_json(&corelog_bench::environment(&command.dir)) })
            }
            BenchCommand::Floor(command) => run(run_interruptible(move |stop| command.run(stop))),
            // Ctrl-C is meant for the command that started the generator, which then stops it.
            BenchCommand::Generator(command) => run(run_interruptible(move |_| command.run())),
        }
    }
}

/// Runs a measurement on a blocking thread. Ctrl-C requests it to stop, and the results so far are
/// kept.
async fn run_interruptible(
    work: impl FnOnce(&StopSignal) -> Result<(), CommandError> + Send + 'static,
) -> Result<(), CommandError> {
    let stop = StopSignal::default();
    let worker_stop = stop.clone();
    let mut worker = tokio::task::spawn_blocking(move || work(&worker_stop));

    let result = tokio::select! {
        result = &mut worker => result,
        _ = tokio::signal::ctrl_c() => {
            stop.request();
            worker.await
        }
    };
    result.unwrap_or_else(|error| Err(CommandError::refused(error.to_string())))
}

impl BenchRunArgs {
    /// Runs the benchmark once, or alternately on two clusters with `--against`, and prints the
    /// results.
    fn run(self, stop: &StopSignal) -> Result<(), CommandError> {
        let duration = self.load.duration;
        let during = self.during.map(|command| DuringCommand {
            command,
            delay: self.at.or(self.every).unwrap_or(duration / 2),
            period: self.every,
        });
        let (settings, route) = self.load.into_settings(self.rate, self.out, during)?;
        let out_dir = settings.out.clone();

        if !self.against.is_empty() {
            let other_brokers = parse_driver_addresses(&self.against, settings.target.driver)?;
            let rounds = usize::from(self.rounds);
            let comparison = measure_with_fallback(&route, settings, |settings| {
                corelog_bench::run_against(
                    settings,
                    &other_brokers,
                    rounds,
                    &redacted_command_line(),
                    stop,
                    &mut print_stderr,
                )
            });
            return print_comparison(&comparison?, OutputFormat::Text, Some(&out_dir));
        }

        let outcome = measure_with_fallback(&route, settings, |settings| {
            corelog_bench::run(settings, &redacted_command_line(), stop, &mut print_stderr)
        })?;

        print(&format_outcome(&outcome))?;
        print_report_path(&out_dir)?;
        print(&format!("{}\n", out_dir.join("result.json").display()))?;
        check_run_valid(&outcome)
    }
}

impl BenchSweepArgs {
    /// Runs the sweep, and prints a row per rate. Fails if no run is valid.
    fn run(self, stop: &StopSignal) -> Result<(), CommandError> {
        let rates = if self.rates.is_empty() {
            SweepRates::DoublingFrom(self.from)
        } else {
            SweepRates::Listed(self.rates)
        };

        // `ProduceRate::Max` is a placeholder: the sweep sets the rate of each run.
        let (settings, route) = self.load.into_settings(ProduceRate::Max, self.out, None)?;
        let out_dir = settings.out.clone();
        let sweep = measure_with_fallback(&route, settings, |settings| {
            corelog_bench::sweep(
                settings,
                &rates,
                &redacted_command_line(),
                stop,
                &mut print_stderr,
            )
        })?;

        let cell = |value: Option<f64>| value.map_or("-".to_owned(), |v| format!("{v:.0}"));
        let rows: Vec<Vec<String>> = sweep
            .points
            .iter()
            .map(|point| {
                let summary = point.publish_latency_us;
                vec![
                    format!("{:.0}", point.requested_rate_per_s),
                    format!("{:.0}", point.rate_per_s),
                    cell(summary.and_then(|s| s.p50)),
                    cell(summary.and_then(|s| s.p99)),
                    cell(summary.and_then(|s| s.p99_9)),
                    cell(summary.map(|s| s.max)),
                    point.reasons.join("; "),
                ]
            })
            .collect();
        let header = ["RATE", "REACHED", "P50 US", "P99 US", "P99.9 US", "MAX US", "NOT VALID"];
        print(&format_latency_table(&header, &rows))?;
        print(&format_end_to_end_table(&sweep.points))?;
        print_report_path(&out_dir)?;

        match sweep.highest_valid_rate_per_s {
            Some(rate) => print(&format!("\n{rate:.0} records/s is the highest valid rate\n")),
            None => Err(CommandError::refused("no run is valid".to_owned())),
        }
    }
}

impl BenchCompareArgs {
    fn run(self) -> Result<(), CommandError> {
        if SuiteResult::exists_in(&self.a) || SuiteResult::exists_in(&self.b) {
            return compare_suites(&self.a, &self.b, self.out.as_deref(), self.format);
        }

        let comparison = corelog_bench::compare(&self.a, &self.b, self.out.as_deref());
        let comparison = comparison.map_err(|error| to_command_error(&error))?;
        if let Some(message) = &comparison.moved_aside {
            print_stderr(message);
        }
        print_comparison(&comparison, self.format, self.out.as_deref())
    }
}

impl BenchFloorArgs {
    /// Measures the baselines of this machine, and prints them.
    fn run(self, stop: &StopSignal) -> Result<(), CommandError> {
        let floor = corelog_bench::measure_baseline(&self.dir, stop)
            .map_err(|error| to_command_error(&error))?;
        if self.format == OutputFormat::Json {
            return print_json(&serde_json::json!(floor));
        }

        let cell = |value: Option<f64>| value.map_or("-".to_owned(), |v| format!("{v:.1}"));
        let rows: Vec<Vec<String>> = floor
            .lines
            .iter()
            .map(|line| {
                vec![
                    line.name.to_owned(),
                    cell(line.time_us.p50),
                    cell(line.time_us.p99),
                    format!("{:.0}", line.per_s),
                    format!("{:.1}", line.bytes_per_s / BYTES_PER_MB),
                ]
            })
            .collect();
        print(&format_latency_table(&["FLOOR", "P50 US", "P99 US", "PER S", "MB/S"], &rows))
    }
}

/// Calls `measure`. If the security settings don't match the listener, retries once with the
/// fallback settings of `route`.
fn measure_with_fallback<T>(
    route: &ClusterRoute,
    mut settings: RunSettings,
    measure: impl Fn(&RunSettings) -> Result<T, Error>,
) -> Result<T, CommandError> {
    with_security_fallback(route, |security| {
        settings.target.security = security;
        measure(&settings)
    })
}

/// Prints a comparison. Fails if one of its runs is not valid.
fn print_comparison(
    comparison: &Comparison,
    format: OutputFormat,
    out_dir: Option<&Path>,
) -> Result<(), CommandError> {
    if format == OutputFormat::Json {
        print_json(&serde_json::json!(comparison))?;
    } else {
        let cell = |e: &Estimate| format!("{:.1} [{:.1}, {:.1}]", e.value, e.low, e.high);
        let rows: Vec<Vec<String>> = comparison
            .lines
            .iter()
            .map(|line| {
                let label = format!("{} ({})", line.name, line.unit);
                let ratio = format!("{:.2}", line.ratio.value);
                vec![label, cell(&line.a), cell(&line.b), line.verdict.clone(), ratio]
            })
            .collect();
        let header = ["FIGURE", "A", "B", "VERDICT", "B/A"];
        print(&format_table(&header, &rows))?;

        for warning in &comparison.warnings {
            print(&format!("({warning})\n"))?;
        }
        out_dir.map_or(Ok(()), print_report_path)?;
        print(&format!("\n{}\n", comparison.verdict))?;
    }

    if comparison.valid {
        Ok(())
    } else {
        Err(CommandError::refused("a run is not valid".to_owned()))
    }
}

/// Formats the end-to-end latencies of a sweep, or nothing if it had no consumers.
fn format_end_to_end_table(points: &[SweepPoint]) -> String {
    let rows = Vec::from_iter(points.iter().filter_map(|point| {
        let name = format!("at {:.0}/s", point.requested_rate_per_s);
        Some(latency_row(&name, point.end_to_end_latency_us.as_ref()?))
    }));
    if rows.is_empty() {
        return String::new();
    }

    let header = [&["END TO END, US"], &LATENCY_COLUMNS[..]].concat();
    format!("\n{}", format_table(&header, &rows))
}

/// Formats a table of percentiles, with a footnote if one is missing for lack of samples.
fn format_latency_table(header: &[&str], rows: &[Vec<String>]) -> String {
    let text = format_table(header, rows);
    if rows.iter().flatten().any(|cell| cell == "-") {
        format!("{text}({})\n", LatencySummary::TOO_FEW_SAMPLES)
    } else {
        text
    }
}

/// Fails with the reasons if the benchmark run is not valid.
fn check_run_valid(outcome: &RunOutcome) -> Result<(), CommandError> {
    if outcome.valid {
        Ok(())
    } else {
        Err(CommandError::refused(format!("the run is not valid: {}", outcome.reasons.join("; "))))
    }
}

/// Formats the latencies, throughput, pauses and notes of one run.
fn format_outcome(outcome: &RunOutcome) -> String {
    let header = [&["MICROSECONDS"], &LATENCY_COLUMNS[..]].concat();
    let lines = [
        ("publish", &outcome.publish_latency_us),
        ("end to end", &outcome.end_to_end_latency_us),
        ("service time", &outcome.service_time_us),
        ("send lag", &outcome.send_lag_us),
        ("fetch", &outcome.fetch_time_us),
    ];
    let rows: Vec<Vec<String>> = lines
        .iter()
        .filter_map(|(name, summary)| Some(latency_row(name, summary.as_ref()?)))
        .collect();
    let mut text = format_latency_table(&header, &rows);

    text += &format!(
        "\n{:.0} records/s, {:.1} MB/s\n",
        outcome.rate_per_s,
        outcome.bytes_per_s / BYTES_PER_MB
    );
    if outcome.counted.records_read > 0 {
        text += &format!(
            "{:.0} records/s read, {:.1} MB/s\n",
            outcome.counted.read_records_per_s,
            outcome.counted.read_bytes_per_s / BYTES_PER_MB
        );
    }

    if let Some(pause) = outcome.longest_pause_ms {
        text += &format!("{pause:.1} ms is the longest pause: one request waited this long\n");
    }
    if let Some(pauses) = outcome.event_pause_ms {
        text += &format!(
            "after an event: p50 {:.1}, p99 {:.1}, max {:.1} ms, of {}\n",
            pauses.p50, pauses.p99, pauses.max, pauses.count
        );
    }

    if let Some(phases) = outcome.broker_phases_p99 {
        let named = BrokerPhases::NAMES.iter().zip(phases.micros());
        let list =
            Vec::from_iter(named.map(|(name, micros)| format!("{name} {micros}"))).join(", ");
        text +=
            &format!("p99 in node {} over the last 10 s, in microseconds: {list}\n", phases.node);
    }

    for note in &outcome.notes {
        text += &format!("({note})\n");
    }
    text
}

/// Returns the cells for one kind of latency: its name, percentiles, maximum and sample count.
fn latency_row(name: &str, summary: &LatencySummary) -> Vec<String> {
    let cell = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.0}"));
    let mut row = vec![name.to_owned()];
    row.extend(summary.percentiles().map(cell));
    row.extend([cell(Some(summary.max)), summary.samples.to_string()]);
    row
}
