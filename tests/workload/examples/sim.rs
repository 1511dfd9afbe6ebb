//! Runs any number of seeds of a workload: `just sim --workload three --seeds 1000 --seed 7`.

use std::fmt;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use corelog_workload::cluster::{Copying, Loss, Repair};
use corelog_workload::{cluster, compact, log, seeds};

/// Counts allocations, so that the workload `degraded` can measure the memory of nodes.
#[global_allocator]
static ALLOCATOR: corelog_fuzz::Counting = corelog_fuzz::Counting;

/// The workloads that run under faults, with a checker for what the clients observed.
const CHECKED/*>CHECKED_WORKLOADS*/: [&str; 14] = [
    "log",
    "moved",
    "compact",
    "one",
    "three",
    "five",
    "written",
    "rotten",
    "members",
    "absence",
    "degraded",
    "unguarded",
    "mirror",
    "switch",
];
/// The workloads that return measurements. The tests define their limits.
const MEASURED/*>MEASURED_WORKLOADS*/: [&str; 9] = [
    "hang", "cut", "restart", "kill", "stop", "split", "repair", "chase", "yielding",
];

/// The number of seeds among which one must have the steps that `--with` names.
const SEARCHED_MAX/*>SEARCHED_SEEDS_MAX*/: usize = 20_000;
/// The time between two progress lines.
const SAY_EVERY/*>PROGRESS_INTERVAL*/: Duration = Duration::from_secs(10);
/// Each seed's report is printed only if at most this many seeds run.
const PRINTED_REPORTS_MAX: u64 = 20;

/// The parsed command line.
struct Arguments {
    workload: String,
    seeds/*>seed_count*/: u64,
    first/*>first_seed*/: u64,
    /// The number of failed seeds after which no more are started.
    failures_max: usize,
    /// The values of `--with`. A seed of `unguarded` runs only if its plan contains all of them.
    with/*>required_steps*/: Vec<String>,
}

/// The faults and the acknowledged writes of one seed.
#[derive(Clone, Copy)]
struct SeedCounts {
    power_losses: u32,
    kills: u32,
    acknowledged: u64,
}

/// The sums over all finished seeds, for the progress lines and the summary.
struct Totals {
    seeds: u64,
    power_losses: u64,
    kills: u64,
    acknowledged: u64,
    said/*>last_printed*/: Instant,
}

impl Totals {
    fn new() -> Self {
        Self {
            seeds: 0,
            power_losses: 0,
            kills: 0,
            acknowledged: 0,
            said: Instant::now(),
        }
    }

        /// Adds one of `seed_count` seeds, and prints a progress line if one is due.
        fn add(&mut self, counts: SeedCounts, seed_count: u64) {
            self.seeds += 1;
            self.power_losses += u64::from(counts.power_losses);
            self.kills += u64::from(counts.kills);
            self.acknowledged += counts.acknowledged;
        if self.said.elapsed() >= SAY_EVERY {
            self.said = Instant::now();
            eprintln!("{} of {seed_count} seeds, {self}", self.seeds);
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            power_losses,
            kills,
            acknowledged,
            ..
        } = self;
        write!(
            f,
            "{power_losses} power losses, {kills} kills, {acknowledged} acknowledged"
        )
    }
}

/// Parses the command line. Returns `None` if it is invalid.
fn arguments/*>parse_arguments*/() -> Option<Arguments> {
    let mut parsed = Arguments {
        workload: "log".into(),
        seeds: 200,
        first: 0,
        failures_max: 10,
        with: Vec::new(),
    };
    let mut words = std::env::args().skip(1);
    while let Some(flag) = words.next() {
        let value = words.next()?;
        match flag.as_str() {
            "--workload" => parsed.workload = value,
            "--seeds" => parsed.seeds = value.parse().ok()?,
            "--seed" => parsed.first = value.parse().ok()?,
            "--failures" => parsed.failures_max = value.parse().ok()?,
            "--with" => parsed.with.push(value),
            _ => return None,
        }
    }
    let name = parsed.workload.as_str();
    let is_known = CHECKED.contains(&name) || MEASURED.contains(&name);
    (is_known && (parsed.with.is_empty() || name == "unguarded")).then_some(parsed)
}

/// Runs one seed of a workload in [`MEASURED`], and returns its measurements as text.
fn measure(name: &str, seed: u64) -> String {
    let pause = |kind| format!("{:?}", cluster::pause(seed, kind));
    let repair = |limit| format!("{:?}", cluster::repair(seed, limit));
    match name {
        "hang" => format!("{:?}", cluster::hang(seed)),
        "cut" => format!("{:?}", cluster::cut(seed)),
        "restart" => pause(Loss::Restart),
        "kill" => pause(Loss::Kill),
        "stop" => pause(Loss::Hang),
        "split" => pause(Loss::Cut),
        "yielding" => format!(
            "{:?}",
            Copying::ALL.map(|scenario| (scenario, cluster::yielding(seed, scenario)))
        ),
        "repair" => repair(Repair::Limited),
        _ => repair(Repair::Chased),
    }
}

/// Runs one seed of the workload `name`, and returns its report as text. Passes the seed's counts
/// to `add_counts`, if the workload has any.
fn run/*>run_seed*/(name: &str, seed: u64, add_counts: &dyn Fn(SeedCounts)) -> String {
    let add = |power_losses, kills, acknowledged| {
        add_counts(SeedCounts {
            power_losses,
            kills,
            acknowledged,
        });
    };
    let node_count = match name {
        "one" => 1,
        "five" => 5,
        _ => 3,
    };
    match name {
        _ if MEASURED.contains(&name) => measure(name, seed),
        "log" | "moved" => {
            let options = log::Setting {
                realigns: name == "moved",
                ..log::Setting::default()
            };
            let report = log::run(seed, &options);
                        add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}")
        }
        "compact" => {
            let report = compact::run(seed, &compact::Setting::default());
                        add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}")
        }
        "unguarded" => {
            let report = cluster::unguarded(seed);
                        add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}")
        }
        "mirror" => {
            let (report, mirrored) = cluster::mirrored(seed, cluster::Feeders::Careful);
                        add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}, {mirrored:?}")
        }
        "switch" => {
            let report = cluster::switches(seed);
                        let faults = &report.harm;
                        add(faults.power_losses, faults.kills, report.acknowledged);
            format!("{report:?}")
        }
        "degraded" => {
            let report = cluster::degraded(seed, corelog_fuzz::held_bytes);
                        add(0, 0, report.acknowledged as u64);
            format!("{report:?}")
        }
        "absence" => format!("in sync after {:?}", cluster::absence(seed)),
        _ => {
            let options = match name {
                "written" => cluster::Setting::written(seed),
                "rotten" => cluster::Setting::rotten(),
                "members" => cluster::Setting::members(),
                _ => cluster::Setting::of(node_count),
            };
            let report = cluster::run(seed, &options);
            let faults = &report.harm;
            let acknowledged = report.counts.acknowledged as u64;
                        add(faults.power_losses, faults.kills, acknowledged);
            format!("{report:?}")
        }
    }
}

fn main() -> ExitCode {
    let Some(arguments) = arguments() else {
        let names = [&CHECKED[..], &MEASURED].concat().join("|");
        eprintln!("usage: sim [--workload {names}] [--seeds N] [--seed FIRST] [--failures MAX]");
        eprintln!(
            "`unguarded` also takes --with WORDS, to run only seeds that draw such a step: --with Clock --with Restore"
        );
        return ExitCode::from(2);
    };
    let name = arguments.workload.as_str();
    let started_at = Instant::now();
    let has_steps = |seed: &u64| {
        arguments
            .with
            .iter()
            .all(|words| cluster::unguarded_plan(*seed).contains(words))
    };
    if !(arguments.first..)
        .take(SEARCHED_MAX)
        .any(|seed| has_steps(&seed))
    {
        eprintln!(
            "no seed has {:?}. A plan looks like this: {}",
            arguments.with,
            cluster::unguarded_plan(0)
        );
        return ExitCode::from(2);
    }
    let selected_seeds = (arguments.first..)
        .filter(has_steps)
        .take(arguments.seeds as usize);
    let totals = Mutex::new(Totals::new());
    let add = |counts| {
        if let Ok(mut totals) = totals.lock() {
            totals.add(counts, arguments.seeds);
        }
    };
    let (reports, failures) = seeds(name, selected_seeds, arguments.failures_max, |seed| {
        run(name, seed, &add)
    });
    if arguments.seeds <= PRINTED_REPORTS_MAX {
        for (seed, report) in &reports {
            println!("seed {seed}: {report}");
        }
    }
    for failure in &failures {
        println!("seed {} FAILED: {}", failure.seed, failure.message);
    }
    let failed = failures.len();
    let seconds = started_at.elapsed().as_secs_f64();
    let passed = reports.len();
    let totals = totals.lock().map(|totals| totals.to_string()).unwrap_or_default();
    println!("{name}: {passed} seeds passed, {failed} failed, {totals}, {seconds:.1} s");
    ExitCode::from(u8::from(failed > 0))
}
