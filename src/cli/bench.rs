//! `corelog bench`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use corelog_bench::{
    Comparison, During, Error, Estimate, Kind, Outcome, Rate, Rates, Settings, Stop, Summary,
};

use super::common::{
    EXIT_REFUSED, EXIT_UNREACHABLE, EXIT_USAGE, Failure, Format, hint_for, print, print_json, run,
    say, table,
};
use super::credentials::{Route, without_secret};
use super::load::{LoadArgs, brokers};
use super::quantity::parse_duration;

/// Measure a broker, in an open loop: latencies count from when a request was meant to start.
#[derive(Args)]
pub(crate) struct Bench {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Run(Run),
    Sweep(Sweep),
    Compare(Compare),
    Floor(Floor),
    Env(Env),
}

/// Measure latency at several rates. Without --rates, the rate doubles from --from on until the broker
/// cannot follow, and then closes in on the highest rate that it can.
#[derive(Args)]
struct Sweep {
    #[command(flatten)]
    load: LoadArgs,
    /// Records per second to begin with.
    #[arg(long, value_name = "PER_S", value_parser = per_second, default_value_t = 1000.0)]
    from: f64,
    /// Records per second, separated by commas.
    #[arg(
        long,
        value_name = "PER_S,..",
        value_delimiter = ',',
        value_parser = per_second,
        conflicts_with = "from"
    )]
    rates: Vec<f64>,
    /// Where the results go, a folder for each run.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

/// Say whether B differs from A, with confidence intervals. Best with five runs or more on each side that took
/// turns. Exits with 1 if a run is not valid.
#[derive(Args)]
struct Compare {
    /// The folder of a run, or a folder of such folders.
    a: PathBuf,
    /// The same for the other side.
    b: PathBuf,
    /// Where compare.json and a report go.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

/// Print what matters of this host, as every run keeps it in env.json.
#[derive(Args)]
struct Env {
    /// A folder on the disk that is looked at.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

/// Measure the limits of this machine: write and flush, loopback, and the load generator alone. Compare
/// them only with runs of the same hour.
#[derive(Args)]
struct Floor {
    /// A folder on the disk that the broker writes to.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

/// Measure one run at one rate. Leaves result.json, histograms and a report in a folder. Exits with 1 if
/// the run is not valid.
#[derive(Args)]
struct Run {
    #[command(flatten)]
    load: LoadArgs,
    /// Records per second, or max: as many as the broker takes, in a closed loop.
    #[arg(long, value_name = "PER_S|max")]
    rate: Rate,
    /// Where the results go.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// A shell command that disturbs the cluster, such as 'kill -9 1234'. The pause that producers
    /// felt is printed. CORELOG_BOOTSTRAP names the brokers to the command.
    #[arg(long, value_name = "COMMAND")]
    during: Option<String>,
    /// When the command starts, since the measured time began. Without it: in the middle.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "during")]
    at: Option<Duration>,
    /// Runs the command again and again, with this time between the starts.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "during")]
    every: Option<Duration>,
    /// Brokers of another cluster, which gets the same load in turns with the first. It is A in
    /// what is printed, and the first is B.
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT")]
    against: Vec<String>,
    /// How many turns each of the two clusters gets.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 5,
        value_parser = clap::value_parser!(u8).range(1..),
        requires = "against"
    )]
    rounds: u8,
}

/// A rate as `run` takes it, but not `max`.
fn per_second(text: &str) -> Result<f64, String> {
    match text.parse()? {
        Rate::PerSecond(rate) => Ok(rate),
        Rate::Max => {
            Err("a sweep needs numbers: 'bench run --rate max' finds the highest rate".into())
        }
    }
}

impl Bench {
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            Command::Run(command) => run(measuring(move |stop| command.run(stop))),
            Command::Sweep(command) => run(measuring(move |stop| command.run(stop))),
            Command::Compare(command) => run(async move { command.run() }),
            Command::Env(command) => {
                run(async move { print_json(&corelog_bench::environment(&command.dir)) })
            }
            Command::Floor(command) => run(measuring(move |stop| command.run(stop))),
        }
    }
}

/// Works on a thread of its own; Ctrl-C asks it to stop, and what it measured is kept.
async fn measuring(
    work: impl FnOnce(&Stop) -> Result<(), Failure> + Send + 'static,
) -> Result<(), Failure> {
    let stop = Stop::default();
    let told = stop.clone();
    let mut work = tokio::task::spawn_blocking(move || work(&told));
    let ended = tokio::select! {
        ended = &mut work => ended,
        _ = tokio::signal::ctrl_c() => {
            stop.request();
            work.await
        }
    };
    ended.unwrap_or_else(|error| Err(Failure::refused(error.to_string())))
}

impl Run {
    fn run(self, stop: &Stop) -> Result<(), Failure> {
        let duration = self.load.duration;
        let during = self.during.map(|command| During {
            command,
            at: self.at.or(self.every).unwrap_or(duration / 2),
            every: self.every,
        });
        let (settings, route) = self.load.settings(self.rate, self.out, during)?;
        let out = settings.out.clone();
        if !self.against.is_empty() {
            let other = brokers(&self.against, settings.target.driver)?;
            let rounds = usize::from(self.rounds);
            let compared = by_route(&route, settings, |settings| {
                corelog_bench::against(settings, &other, rounds, &command(), stop, &mut say)
            });
            return tell(&compared?, Format::Text, Some(&out));
        }
        let outcome = by_route(&route, settings, |settings| {
            corelog_bench::run(settings, &command(), stop, &mut say)
        })?;
        print(&text(&outcome))?;
        name_report(&out)?;
        print(&format!("{}\n", out.join("result.json").display()))?;
        judge(&outcome)
    }
}

impl Sweep {
    fn run(self, stop: &Stop) -> Result<(), Failure> {
        let rates = if self.rates.is_empty() {
            Rates::From(self.from)
        } else {
            Rates::Listed(self.rates)
        };
        // Each run has its own rate.
        let (settings, route) = self.load.settings(Rate::Max, self.out, None)?;
        let out = settings.out.clone();
        let sweep = by_route(&route, settings, |settings| {
            corelog_bench::sweep(settings, &rates, &command(), stop, &mut say)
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
        let head = [
            "RATE",
            "REACHED",
            "P50 US",
            "P99 US",
            "P99.9 US",
            "MAX US",
            "NOT VALID",
        ];
        print(&latencies(&head, &rows))?;
        name_report(&out)?;
        match sweep.highest_valid_rate_per_s {
            Some(rate) => print(&format!(
                "\n{rate:.0} records/s is the highest valid rate\n"
            )),
            None => Err(Failure::refused("no run is valid".to_owned())),
        }
    }
}

impl Compare {
    fn run(self) -> Result<(), Failure> {
        let compared = corelog_bench::compare(&self.a, &self.b, self.out.as_deref());
        let compared = compared.map_err(|error| failure(&error))?;
        tell(&compared, self.format, self.out.as_deref())
    }
}

impl Floor {
    fn run(self, stop: &Stop) -> Result<(), Failure> {
        let floor = corelog_bench::floor(&self.dir, stop).map_err(|error| failure(&error))?;
        if self.format == Format::Json {
            return print_json(&serde_json::json!(floor));
        }
        let cell = |value: Option<f64>| value.map_or("-".to_owned(), |v| format!("{v:.1}"));
        let rows: Vec<Vec<String>> = floor
            .lines
            .iter()
            .map(|line| {
                vec![
                    line.what.to_owned(),
                    cell(line.time_us.p50),
                    cell(line.time_us.p99),
                    format!("{:.0}", line.per_s),
                    format!("{:.1}", line.bytes_per_s / 1e6),
                ]
            })
            .collect();
        print(&latencies(
            &["FLOOR", "P50 US", "P99 US", "PER S", "MB/S"],
            &rows,
        ))
    }
}

/// Measures. If the listener doesn't fit the settings that were found, measures in the route's other way.
fn by_route<T>(
    route: &Route,
    mut settings: Settings,
    measure: impl Fn(&Settings) -> Result<T, Error>,
) -> Result<T, Failure> {
    let mut measured = measure(&settings);
    if let Some(other) = measured
        .as_ref()
        .err()
        .and_then(|error| route.instead(error.mismatch))
    {
        settings.target.security = other;
        measured = measure(&settings);
    }
    measured.map_err(|error| match error.mismatch {
        Some(_) => route.explained(failure(&error), error.mismatch),
        None => failure(&error),
    })
}

/// Prints a comparison, and judges it.
fn tell(compared: &Comparison, format: Format, out: Option<&Path>) -> Result<(), Failure> {
    if format == Format::Json {
        print_json(&serde_json::json!(compared))?;
    } else {
        let cell = |e: &Estimate| format!("{:.1} [{:.1}, {:.1}]", e.value, e.low, e.high);
        let rows: Vec<Vec<String>> = compared
            .lines
            .iter()
            .map(|line| {
                let what = format!("{} ({})", line.what, line.unit);
                let ratio = format!("{:.2}", line.ratio.value);
                vec![
                    what,
                    cell(&line.a),
                    cell(&line.b),
                    line.verdict.clone(),
                    ratio,
                ]
            })
            .collect();
        let head = ["FIGURE", "A", "B", "VERDICT", "B/A"];
        print(&table(&head, &rows))?;
        for warning in &compared.warnings {
            print(&format!("({warning})\n"))?;
        }
        out.map_or(Ok(()), name_report)?;
        print(&format!("\n{}\n", compared.verdict))?;
    }
    if compared.valid {
        Ok(())
    } else {
        Err(Failure::refused("a run is not valid".to_owned()))
    }
}

fn name_report(out: &Path) -> Result<(), Failure> {
    print(&format!("\n{}\n", out.join("report.html").display()))
}

/// A table of percentiles that explains its gaps.
fn latencies(head: &[&str], rows: &[Vec<String>]) -> String {
    let text = table(head, rows);
    if rows.iter().flatten().any(|cell| cell == "-") {
        format!("{text}({})\n", Summary::TOO_FEW_SAMPLES)
    } else {
        text
    }
}

/// What was typed.
fn command() -> Vec<String> {
    let arguments = std::env::args_os();
    arguments
        .map(|a| without_secret(&a.to_string_lossy()))
        .collect()
}

fn judge(outcome: &Outcome) -> Result<(), Failure> {
    if outcome.valid {
        Ok(())
    } else {
        Err(Failure::refused(format!(
            "the run is not valid: {}",
            outcome.reasons.join("; ")
        )))
    }
}

fn failure(error: &Error) -> Failure {
    Failure {
        code: match error.kind {
            Kind::Usage => EXIT_USAGE,
            Kind::Unreachable => EXIT_UNREACHABLE,
            Kind::Refused | Kind::Protocol | Kind::Io => EXIT_REFUSED,
        },
        message: error.to_string(),
        hint: hint_for(&error.to_string()),
    }
}

fn text(outcome: &Outcome) -> String {
    let head = [
        "MICROSECONDS",
        "P50",
        "P90",
        "P99",
        "P99.9",
        "P99.99",
        "MAX",
        "SAMPLES",
    ];
    let lines = [
        ("publish", &outcome.publish_latency_us),
        ("end to end", &outcome.end_to_end_latency_us),
        ("service time", &outcome.service_time_us),
        ("send lag", &outcome.send_lag_us),
        ("fetch", &outcome.fetch_time_us),
    ];
    let rows: Vec<Vec<String>> = lines
        .iter()
        .filter_map(|(name, summary)| Some(row(name, summary.as_ref()?)))
        .collect();
    let mut text = latencies(&head, &rows);
    text += &format!(
        "\n{:.0} records/s, {:.1} MB/s\n",
        outcome.rate_per_s,
        outcome.bytes_per_s / 1e6
    );
    if outcome.counted.records_read > 0 {
        text += &format!(
            "{:.0} records/s read, {:.1} MB/s\n",
            outcome.counted.read_records_per_s,
            outcome.counted.read_bytes_per_s / 1e6
        );
    }
    if let Some(pause) = outcome.longest_pause_ms {
        text += &format!("{pause:.1} ms is the longest pause: a request waited so long\n");
    }
    if let Some(pauses) = outcome.event_pause_ms {
        text += &format!(
            "after an event: p50 {:.1}, p99 {:.1}, max {:.1} ms, of {}\n",
            pauses.p50, pauses.p99, pauses.max, pauses.count
        );
    }
    for note in &outcome.notes {
        text += &format!("({note})\n");
    }
    text
}

fn row(name: &str, summary: &Summary) -> Vec<String> {
    let cell = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.0}"));
    let mut row = vec![name.to_owned()];
    row.extend(summary.percentiles().map(cell));
    row.extend([cell(Some(summary.max)), summary.samples.to_string()]);
    row
}
