//! Runs any number of seeds of a workload: `just sim --workload three --seeds 1000 --seed 7`.

use std::fmt;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use corelog_history::excuses::ExcuseCounts;
use corelog_workload::cluster::{OutageKind, RepairLimit, TransferScenario};
use corelog_workload::{cluster, compact, log, run_seeds};

/// Counts allocations, so that the workload `degraded` can measure the memory of nodes.
#[global_allocator]
static ALLOCATOR: corelog_fuzz::CountingAllocator = corelog_fuzz::CountingAllocator;

/// The workloads that run under faults, with a checker for what the clients observed.
const CHECKED_WORKLOADS: [&str; 16] = [
    "log",
    "moved",
    "ways",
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
    "recovery",
    "switch",
];
/// The workloads that return measurements. The tests define their limits.
const MEASURED_WORKLOADS: [&str; 9] =
    ["hang", "cut", "restart", "kill", "stop", "split", "repair", "chase", "yielding"];

/// The value of `--with` that selects the seeds with tiered topics.
const WITH_BUCKET: &str = "Bucket";
/// The number of seeds among which one must have the steps that `--with` names.
const SEARCHED_SEEDS_MAX: usize = 20_000;
/// The time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Each seed's report is printed only if at most this many seeds run.
const PRINTED_REPORTS_MAX: u64 = 20;

/// The parsed command line.
struct Arguments {
    workload: String,
    seed_count: u64,
    first_seed: u64,
    /// The number of failed seeds after which no more are started.
    failures_max: usize,
    /// The values of `--with`. A seed of `unguarded` runs only if its plan contains all of them.
    required_steps: Vec<String>,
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
    last_printed: Instant,
}

impl Totals {
    fn new() -> Self {
        Self { seeds: 0, power_losses: 0, kills: 0, acknowledged: 0, last_printed: Instant::now() }
    }

    /// Adds one of `seed_count` seeds, and prints a progress line if one is due.
    fn add(&mut self, counts: SeedCounts, seed_count: u64) {
        self.seeds += 1;
        self.power_losses += u64::from(counts.power_losses);
        self.kills += u64::from(counts.kills);
        self.acknowledged += counts.acknowledged;

        if self.last_printed.elapsed() >= PROGRESS_INTERVAL {
            self.last_printed = Instant::now();
            eprintln!("{} of {seed_count} seeds, {self}", self.seeds);
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { power_losses, kills, acknowledged, .. } = self;
        write!(f, "{power_losses} power losses, {kills} kills, {acknowledged} acknowledged")
    }
}

/// Parses the command line. Returns `None` if it is invalid.
fn parse_arguments() -> Option<Arguments> {
    let mut parsed = Arguments {
        workload: "log".into(),
        seed_count: 200,
        first_seed: 0,
        failures_max: 10,
        required_steps: Vec::new(),
    };

    let mut words = std::env::args().skip(1);
    while let Some(flag) = words.next() {
        let value = words.next()?;
        match flag.as_str() {
            "--workload" => parsed.workload = value,
            "--seeds" => parsed.seed_count = value.parse().ok()?,
            "--seed" => parsed.first_seed = value.parse().ok()?,
            "--failures" => parsed.failures_max = value.parse().ok()?,
            "--with" => parsed.required_steps.push(value),
            _ => return None,
        }
    }

    let name = parsed.workload.as_str();
    let is_known = CHECKED_WORKLOADS.contains(&name) || MEASURED_WORKLOADS.contains(&name);
    let can_select =
        |words: &String| name == "unguarded" || name == "mirror" && words == WITH_BUCKET;
    (is_known && parsed.required_steps.iter().all(can_select)).then_some(parsed)
}

/// Runs one seed of a workload in [`MEASURED_WORKLOADS`], and returns its measurements as text.
fn measure(name: &str, seed: u64) -> String {
    let pause = |kind| format!("{:?}", cluster::measure_outages(seed, kind));
    let repair = |limit| format!("{:?}", cluster::measure_repair(seed, limit));

    match name {
        "hang" => format!("{:?}", cluster::measure_disk_hang(seed)),
        "cut" => format!("{:?}", cluster::measure_cut_recovery(seed)),
        "restart" => pause(OutageKind::Restart),
        "kill" => pause(OutageKind::Kill),
        "stop" => pause(OutageKind::Hang),
        "split" => pause(OutageKind::Cut),
        "yielding" => format!(
            "{:?}",
            TransferScenario::ALL
                .map(|scenario| (scenario, cluster::measure_yielding(seed, scenario)))
        ),
        "repair" => repair(RepairLimit::Throttle),
        _ => repair(RepairLimit::NetworkWithRetention),
    }
}

/// Runs one seed of the workload `name`, and returns its report as text. Passes the seed's counts
/// to `add_counts`, if the workload has any.
fn run_seed(name: &str, seed: u64, add_counts: &dyn Fn(SeedCounts)) -> String {
    let add = |power_losses, kills, acknowledged| {
        add_counts(SeedCounts { power_losses, kills, acknowledged });
    };
    let node_count = match name {
        "one" => 1,
        "five" => 5,
        _ => 3,
    };

    match name {
        _ if MEASURED_WORKLOADS.contains(&name) => measure(name, seed),
        "log" | "moved" | "ways" => {
            let options = log::LogRunOptions {
                changes_alignment: name == "moved",
                changes_ways: name == "ways",
                has_bit_rot: name == "ways" && seed.is_multiple_of(4),
                ..log::LogRunOptions::default()
            };
            let report = log::run(seed, &options);
            add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}")
        }
        "compact" => {
            let report = compact::run(seed, &compact::CompactionRunOptions::default());
            add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}")
        }
        "unguarded" => {
            let report = cluster::unguarded(seed);
            add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}")
        }
        "mirror" => {
            let (report, mirrored) = cluster::mirrored(seed, cluster::FeederMode::StopOnDivergence);
            add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}, {mirrored:?}")
        }
        "recovery" => {
            let report = cluster::recoveries(seed);
            add(report.power_losses, report.kills, report.acknowledged);
            format!("{report:?}")
        }
        "switch" => {
            let report = cluster::switches(seed);
            let faults = &report.faults;
            add(faults.power_losses, faults.kills, report.acknowledged);
            format!("{report:?}")
        }
        "degraded" => {
            let report = cluster::degraded(seed, corelog_fuzz::held_bytes);
            add(0, 0, report.acknowledged as u64);
            format!("{report:?}")
        }
        "absence" => format!("in sync after {:?}", cluster::run_absence(seed)),
        _ => {
            let options = match name {
                "written" => cluster::ClusterRunOptions::written(seed),
                "rotten" => cluster::ClusterRunOptions::rotten(),
                "members" => cluster::ClusterRunOptions::members(),
                _ => cluster::ClusterRunOptions::new(node_count),
            };
            let report = cluster::run(seed, &options);
            let faults = &report.fault_counts;
            let acknowledged = report.counts.acknowledged as u64;
            add(faults.power_losses, faults.kills, acknowledged);
            format!("{report:?}")
        }
    }
}

/// Prints how often each excuse was used, and the reports if there are only a few seeds.
fn print_reports(reports: &[(u64, (String, ExcuseCounts))], seed_count: u64) {
    let mut total = ExcuseCounts::default();
    for (seed, (report, excuses)) in reports {
        if seed_count <= PRINTED_REPORTS_MAX {
            println!("seed {seed}: {report}");
        }
        total.add(excuses);
    }

    print!("{total}");
}

fn main() -> ExitCode {
    let Some(arguments) = parse_arguments() else {
        let names = [&CHECKED_WORKLOADS[..], &MEASURED_WORKLOADS].concat().join("|");
        eprintln!("usage: sim [--workload {names}] [--seeds N] [--seed FIRST] [--failures MAX]");
        eprintln!(
            "`unguarded` also takes --with WORDS, to run only seeds that draw such a step: --with Clock --with Restore"
        );
        eprintln!(
            "`unguarded` and `mirror` take --with Bucket, to run only seeds with tiered topics"
        );
        return ExitCode::from(2);
    };

    let name = arguments.workload.as_str();
    let started_at = Instant::now();

    let has_steps = |seed: &u64| {
        arguments.required_steps.iter().all(|words| match words.as_str() {
            WITH_BUCKET => cluster::has_bucket(*seed),
            _ => cluster::unguarded_plan(*seed).contains(words),
        })
    };
    if !(arguments.first_seed..).take(SEARCHED_SEEDS_MAX).any(|seed| has_steps(&seed)) {
        eprintln!(
            "no seed has {:?}. A plan looks like this: {}",
            arguments.required_steps,
            cluster::unguarded_plan(0)
        );
        return ExitCode::from(2);
    }

    let selected_seeds =
        (arguments.first_seed..).filter(has_steps).take(arguments.seed_count as usize);
    let totals = Mutex::new(Totals::new());
    let add = |counts| {
        if let Ok(mut totals) = totals.lock() {
            totals.add(counts, arguments.seed_count);
        }
    };

    let (reports, failures) = run_seeds(name, selected_seeds, arguments.failures_max, |seed| {
        ExcuseCounts::of_run(|| run_seed(name, seed, &add))
    });

    print_reports(&reports, arguments.seed_count);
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
